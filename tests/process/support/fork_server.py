"""`python -m tests.process.support.fork_server` imports Raftberry once, and forks a process for each request.

See forks.py.

Standard input is a socket. A request is one packet of JSON, with the descriptors for stdout and stderr. The answers are
the id of the process, and later its exit status.
"""

from __future__ import annotations

import json
import os
import signal
import socket
import sys
import time

from appliance.cli.main import COMMANDS, run

REQUEST_BYTES_MAX = 1 << 20


def serve(control: socket.socket) -> list[str]:
    """Serve requests until the socket is closed, then exit. Return only in a child, with its arguments."""
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    pid = 0
    while True:
        request, outputs, _, _ = socket.recv_fds(control, REQUEST_BYTES_MAX, 2)
        if pid:
            # The child is collected only now, so that a late signal cannot reach another process with its id.
            os.waitpid(pid, 0)
        if not request:
            sys.exit(0)
        pid = os.fork()
        if not pid:
            return _prepare_child(request, outputs)
        for descriptor in outputs:
            os.close(descriptor)
        control.send(b"%d" % pid)
        ended = os.waitid(os.P_PID, pid, os.WEXITED | os.WNOWAIT)
        assert ended is not None
        control.send(b"%d" % (ended.si_status if ended.si_code == os.CLD_EXITED else -ended.si_status))


def _prepare_child(request: bytes, outputs: list[int]) -> list[str]:
    for number, descriptor in enumerate([os.open(os.devnull, os.O_RDONLY), *outputs]):
        os.dup2(descriptor, number)
        os.close(descriptor)
    arguments, environment = json.loads(request)
    os.environ.clear()
    os.environ.update(environment)
    time.tzset()
    signal.signal(signal.SIGINT, signal.default_int_handler)
    return list(arguments)


def main() -> int:
    for name in COMMANDS:
        run([name, "--help"])
        sys.stdout = sys.__stdout__
        sys.stderr = sys.__stderr__
    with socket.socket(fileno=os.dup(0)) as control:
        arguments = serve(control)
    return run(arguments)


if __name__ == "__main__":
    sys.exit(main())
