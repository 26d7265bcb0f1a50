"""`python -m tests.process.support.on_board ROOT ARGS` runs this tree on the board and system that ROOT describes."""

from __future__ import annotations

import sys
from pathlib import Path

from appliance.__main__ import main as run
from appliance.host.machine_id import machine_id


def main() -> None:
    machine_id.__defaults__ = (Path(sys.argv.pop(1)),)
    run()


if __name__ == "__main__":
    main()
