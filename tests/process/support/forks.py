"""Starts nodes and commands as forks of an interpreter that has imported them. Imports are most of a start's work.

Invariant: a fork server has one child at a time. So the nodes of a cluster differ in their hash seeds, as real ones do.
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
from contextlib import contextmanager
from pathlib import Path
from typing import IO, Any, Final


class ForkServer:
    """A process that runs fork_server.py."""

    def __init__(self, root: Path, environment: Mapping[str, str]) -> None:
        self.control, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
        command = (sys.executable, "-u", "-m", "tests.process.support.fork_server")
        with theirs:
            self._process = subprocess.Popen(
                command, cwd=root, env=environment, stdin=theirs.fileno(), stdout=subprocess.DEVNULL
            )

    def read_number(self) -> int:
        answer = self.control.recv(32)
        assert answer, "the fork server ended"
        return int(answer)

    def close(self) -> None:
        self.control.close()
        self._process.wait()


class Fork:
    """The child of a fork server, with the methods of subprocess.Popen that tests use. Any thread."""

    def __init__(self, server: ForkServer, idle: list[ForkServer]) -> None:
        self._server = server
        self._idle = idle
        self._lock = threading.Lock()
        self._status: int | None = None
        self.pid = server.read_number()

    def poll(self, timeout_s: float = 0) -> int | None:
        with self._lock:
            if self._status is None:
                poller = select.poll()
                poller.register(self._server.control, select.POLLIN)
                if poller.poll(timeout_s * 1_000):
                    self._status = self._server.read_number()
                    self._idle.append(self._server)
            return self._status

    def wait(self, timeout: float) -> int:
        status = self.poll(timeout)
        if status is None:
            raise subprocess.TimeoutExpired(f"process {self.pid}", timeout)
        return status

    def send_signal(self, number: signal.Signals) -> None:
        if self._status is None:
            os.kill(self.pid, number)


class Forks:
    """The fork servers of this process. Benchmarks do not open them: they measure real starts and real memory."""

    def __init__(self) -> None:
        self.is_open = False
        self._idle: list[ForkServer] = []

    @contextmanager
    def opened(self) -> Iterator[None]:
        self.is_open = True
        try:
            yield
        finally:
            self.is_open = False
            while self._idle:
                self._idle.pop().close()

    def start(
        self, arguments: Sequence[str], root: Path, environment: Mapping[str, str], outputs: Sequence[IO[Any]]
    ) -> Fork:
        """Start `raftberry ARGUMENTS`. outputs: the files for stdout and stderr."""
        try:
            server = self._idle.pop()
        except IndexError:
            server = ForkServer(root, environment)
        request = json.dumps([arguments, environment]).encode()
        socket.send_fds(server.control, [request], [file.fileno() for file in outputs])
        return Fork(server, self._idle)


FORKS: Final = Forks()
