"""`python -m tests.process.support.other_clock ARGS` runs this tree with a wrong wall clock.

The variable OTHER_CLOCK names a file with the error in seconds. The file may change at any time; while it is missing,
the clock is right.
"""

from __future__ import annotations

import os
import sys
import time
from pathlib import Path

from appliance.times.clock import SystemClock

FILE = Path(os.environ["OTHER_CLOCK"])


def wrong_ns(_: SystemClock) -> int:
    """Return the time of this machine plus the error in the file."""
    return time.time_ns() + (int(FILE.read_text()) * 1_000_000_000 if FILE.exists() else 0)


SystemClock.wall_ns = wrong_ns  # type: ignore[method-assign]

# Imported after the change, so that modules that keep a reference to the function get this one.
from appliance.cli.main import run  # noqa: E402

if __name__ == "__main__":
    sys.exit(run(sys.argv[1:]))
