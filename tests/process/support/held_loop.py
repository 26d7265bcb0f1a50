"""Runs a node whose event loop stands still from SIGUSR1 until a named pipe is closed. Its other threads go on.

`python -m tests.process.support.held_loop PIPE serve ...`
"""

from __future__ import annotations

import signal
import sys
from pathlib import Path

from appliance.__main__ import main as run_appliance
from appliance.api import server


def main() -> None:
    pipe = Path(sys.argv.pop(1))
    signal.signal(signal.SIGUSR1, lambda *_: pipe.read_bytes())
    # gRPC also cancels a call that has waited for 30 s, which would make a test depend on the machine's speed.
    server._OPTIONS += (("grpc.server_max_unrequested_time_in_server", 3_600),)
    run_appliance()


if __name__ == "__main__":
    main()
