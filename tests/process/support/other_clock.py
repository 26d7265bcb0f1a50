"""`python -m tests.process.support.other_clock ARGS` runs this tree with a wrong wall clock.

The variable OTHER_CLOCK names a file with the error in seconds, and then the word `synchronized` if a time service
keeps the clock. The file may change at any time; while it is missing, the clock is right and not synchronised.
"""

from __future__ import annotations

import os
import time
from pathlib import Path

from appliance.host import kernel
from appliance.times.clock import SystemClock


def wrong_ns(_: SystemClock) -> int:
    """Return the time of this machine plus the error in the file."""
    return time.time_ns() + int(_words()[0]) * 1_000_000_000


def _words() -> list[str]:
    file = Path(os.environ["OTHER_CLOCK"])
    return file.read_text().split() if file.exists() else ["0"]


SystemClock.wall_ns = wrong_ns  # type: ignore[method-assign]
kernel.is_clock_synchronized = lambda: "synchronized" in _words()

# Imported after the change, so that modules that keep a reference to the function get this one.
from appliance.__main__ import main  # noqa: E402

if __name__ == "__main__":
    main()
