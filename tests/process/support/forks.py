"""Starts nodes and commands as forks of an interpreter that has imported them. Imports are most of a start's work.

Invariant: no child outlives its fork server, and no fork server outlives the process that started it.
"""

from __future__ import annotations

import json
import os
import select
import signal
import socket
import subprocess
import sys
import threading
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import IO, Any, Final


class Fork:
    """The child of a fork server, with the methods of subprocess.Popen that tests use. Any thread."""

    def __init__(self, answers: socket.socket) -> None:
        self._answers = answers
        self._lock = threading.Lock()
        self._status: int | None = None
        pid, pidfds, _, _ = socket.recv_fds(answers, 32, 1)
        assert pid, "the fork server ended"
        # Unlike the id, a pidfd cannot come to mean another process.
        self.pid, self._pidfd = int(pid), pidfds[0]

    def poll(self, timeout_s: float = 0) -> int | None:
        with self._lock:
            if self._status is None:
                poller = select.poll()
                poller.register(self._answers, select.POLLIN)
                if poller.poll(timeout_s * 1_000):
                    self._status = int(self._answers.recv(32))
                    self._answers.close()
                    os.close(self._pidfd)
            return self._status

    def wait(self, timeout: float) -> int:
        status = self.poll(timeout)
        if status is None:
            raise subprocess.TimeoutExpired(f"process {self.pid}", timeout)
        return status

    def send_signal(self, number: signal.Signals) -> None:
        if self._status is None:
            with suppress(ProcessLookupError):
                signal.pidfd_send_signal(self._pidfd, number)


class Forks:
    """The fork servers of this process. Benchmarks do not open them: they measure real starts and real memory."""

    def __init__(self) -> None:
        self.is_open = False
        self._controls: dict[tuple[str, int], socket.socket] = {}
        self._closing = ExitStack()
        self._lock = threading.Lock()

    @contextmanager
    def opened(self) -> Iterator[None]:
        """Fork within this block. The outermost one ends the servers."""
        was_open, self.is_open = self.is_open, True
        try:
            yield
        finally:
            self.is_open = was_open
            if not was_open:
                self._controls.clear()
                self._closing.close()

    def start(
        self,
        words: Sequence[str],
        root: Path,
        environment: Mapping[str, str],
        outputs: Sequence[IO[Any]],
        server: int,
    ) -> Fork:
        """Start `python -m WORDS`. outputs: the files for stdout and stderr.

        Children with the same module and `server` have the same hash seed.
        """
        module, *arguments = words
        with self._lock:
            if (module, server) not in self._controls:
                self._controls[module, server] = self._start_server(module, root)
        ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
        with theirs:
            request = json.dumps([arguments, environment]).encode()
            descriptors = [theirs.fileno(), *(file.fileno() for file in outputs)]
            socket.send_fds(self._controls[module, server], [request], descriptors)
        return Fork(ours)

    def _start_server(self, module: str, root: Path) -> socket.socket:
        control, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
        command = (sys.executable, "-u", "-m", "tests.process.support.fork_server", module)
        environment = os.environ | {"PYTHONPATH": f"{root}:{root / 'generated'}"}
        with theirs:
            process = subprocess.Popen(
                command, cwd=root, env=environment, stdin=theirs.fileno(), stdout=subprocess.DEVNULL
            )
        self._closing.callback(process.wait)
        return self._closing.enter_context(control)


FORKS: Final = Forks()
