"""`python -m tests.process.support.sends_old_data KIND ARGS` runs this tree, which then sends old data as 0.8.0 does.

With `log`, a new member gets the entries of an old feature level. With `store`, it gets a snapshot of such a level.
"""

from __future__ import annotations

import sys

from appliance.__main__ import main as run_command
from appliance.daemon import serve


def main() -> None:
    skipped = {"log": "trim_old_raise", "store": "refuse_old_directory"}[sys.argv.pop(1)]
    setattr(serve, skipped, lambda *_: None)
    run_command()


if __name__ == "__main__":
    main()
