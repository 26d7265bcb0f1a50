"""`python -m tests.process.support.fork_server MODULE` imports Raftberry once, and forks a process for each request.

A child runs `MODULE.main()`. See forks.py.

Standard input is a socket. A request is one packet of JSON, with three descriptors: a socket for the answers, stdout
and stderr. The answers are the id of the process with a pidfd for it, and later its exit status.
"""

from __future__ import annotations

import atexit
import importlib
import json
import os
import select
import signal
import socket
import sys
import time
from contextlib import suppress

REQUEST_BYTES_MAX = 1 << 20


def serve(control: socket.socket) -> None:
    """Serve requests until the socket is closed, then kill the children and exit. Return only in a child."""
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    answers_by_pidfd: dict[int, socket.socket] = {}
    while True:
        ready = select.select([*answers_by_pidfd, control.fileno()], [], [])[0][0]
        if ready in answers_by_pidfd:
            _report_exit(ready, answers_by_pidfd.pop(ready))
            continue
        request, descriptors, _, _ = socket.recv_fds(control, REQUEST_BYTES_MAX, 3)
        if not request:
            for pidfd, answers in answers_by_pidfd.items():
                signal.pidfd_send_signal(pidfd, signal.SIGKILL)
                _report_exit(pidfd, answers)
            sys.exit(0)
        answers, outputs = socket.socket(fileno=descriptors[0]), descriptors[1:]
        pid = os.fork()
        if not pid:
            for pidfd, others in answers_by_pidfd.items():
                os.close(pidfd)
                others.close()
            answers.close()
            _prepare_child(request, outputs)
            return
        for descriptor in outputs:
            os.close(descriptor)
        pidfd = os.pidfd_open(pid)
        answers_by_pidfd[pidfd] = answers
        socket.send_fds(answers, [b"%d" % pid], [pidfd])


def _report_exit(pidfd: int, answers: socket.socket) -> None:
    ended = os.waitid(os.P_PIDFD, pidfd, os.WEXITED)
    assert ended is not None
    os.close(pidfd)
    with answers, suppress(ConnectionError):
        answers.send(b"%d" % (ended.si_status if ended.si_code == os.CLD_EXITED else -ended.si_status))


def _prepare_child(request: bytes, outputs: list[int]) -> None:
    for number, descriptor in enumerate([os.open(os.devnull, os.O_RDONLY), *outputs]):
        os.dup2(descriptor, number)
        os.close(descriptor)
    sys.argv[1:], environment = json.loads(request)
    os.environ.clear()
    os.environ.update(environment)
    time.tzset()
    signal.signal(signal.SIGINT, signal.default_int_handler)


def main() -> None:
    status = 1

    # This runs last, after the interpreter has waited for its threads. Freeing all modules afterwards would copy their
    # pages, which costs five times as much as a command.
    @atexit.register
    def exit_early() -> None:
        sys.stdout.flush()
        sys.stderr.flush()
        os._exit(status)

    # The module comes first, because it may change constants that others copy when they are imported.
    module = importlib.import_module(sys.argv[1])
    commands = importlib.import_module("appliance.cli.main")
    for name in commands.COMMANDS:
        commands.run([name, "--help"])
        sys.stdout = sys.__stdout__
        sys.stderr = sys.__stderr__
    # Each node would compress the dashboard's files anew, and build the descriptor of reflection.
    importlib.import_module("appliance.api.reflection").reflection_handlers(())
    importlib.import_module("appliance.web.views.static_files").load_static()
    try:
        with socket.socket(fileno=os.dup(0)) as control:
            serve(control)
        module.main()
    except SystemExit as end:
        status = int(end.code or 0)


if __name__ == "__main__":
    main()
