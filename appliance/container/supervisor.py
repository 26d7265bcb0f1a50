"""The event loop of the container's PID 1: it runs the node, receives its sd_notify messages and answers commands.

Invariant: every child is reaped, orphans too. The loop ends only after the node has. It waits for no disk, so the
health check gets its answer while the node hangs.
"""

from __future__ import annotations

import logging
import os
import select
import signal
import socket
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from appliance.container.sockets import bound
from appliance.container.watchdog import WATCHDOG_S, Phase, Watchdog
from appliance.host.container import SUPERVISOR_SOCKET
from appliance.host.journald import configure_logging
from appliance.host.notify import SOCKET_VARIABLE, WATCHDOG_VARIABLE

log = logging.getLogger(__name__)

TICK_S: Final = 0.5
"""The longest wait of the loop, and so the resolution of the watchdog's timers."""

PASSED_S_MAX: Final = 2.0
"""The most time that one iteration counts for the watchdog. While the container was paused, the node could not run."""

MESSAGE_BYTES_MAX: Final = 65_536
"""The size of the receive buffer, far above any notification or command."""

EXIT_WRONG_CONFIGURATION: Final = 2

IN_NO_CLUSTER: Final = (
    "the node is in no cluster: it neither joined nor bootstrapped one, or was removed; the log says why"
)


class Supervisor:
    def __init__(self, folder: Path, *, node: Sequence[str], first_commands: Sequence[str]) -> None:
        """Open the notify and command sockets in `folder`.

        `first_commands` is a command line that runs once, when the command `node` is ready. If it fails, the container
        is unhealthy until `first_commands await-owner` has succeeded.
        """
        self._node_command = node
        self._first_commands = first_commands
        self._notices = bound(folder / "notify.sock", socket.SOCK_DGRAM)
        self._commands = bound(folder / SUPERVISOR_SOCKET, socket.SOCK_STREAM)
        self._environment = {**os.environ, "RUNTIME_DIRECTORY": str(folder)}
        self._watchdog = Watchdog(self._spawn_node, lambda number: os.kill(self._node, number))
        self._node = 0
        self._first_commands_pid = 0
        self._have_first_commands_failed = False
        self._waiting: list[tuple[socket.socket, str]] = []
        self._exit_status: int | None = None
        """The container's exit status, once it is to end."""

    def run(self) -> int:
        """Run the node until SIGTERM or SIGINT, or until its configuration is refused. Return the exit status."""
        configure_logging("info")
        signals, wakeup = socket.socketpair()
        wakeup.setblocking(False)
        signal.set_wakeup_fd(wakeup.fileno())
        for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGCHLD):
            signal.signal(number, lambda *_: None)
        self._watchdog.start()
        last_s = time.monotonic()
        while self._exit_status is None or self._watchdog.phase is not Phase.STOPPED:
            ready, _, _ = select.select([signals, self._notices, self._commands], [], [], TICK_S)
            if self._notices in ready:
                self._watchdog.on_notice(self._notices.recv(MESSAGE_BYTES_MAX).decode(errors="replace"))
            if signals in ready:
                for received in signals.recv(MESSAGE_BYTES_MAX):
                    self._on_signal(received)
            if self._commands in ready:
                self._accept_command()
            now_s = time.monotonic()
            self._watchdog.on_time(min(now_s - last_s, PASSED_S_MAX))
            last_s = now_s
            if self._watchdog.phase is Phase.RUNNING and not self._first_commands_pid:
                self._first_commands_pid = _spawn(self._first_commands, self._environment)
            self._waiting = [one for one in self._waiting if not self._try_answer(*one)]
        return self._exit_status

    def _spawn_node(self) -> None:
        watched = {SOCKET_VARIABLE: self._notices.getsockname(), WATCHDOG_VARIABLE: f"{WATCHDOG_S * 1e6:.0f}"}
        self._node = _spawn(self._node_command, self._environment | watched)

    def _on_signal(self, number: int) -> None:
        if number == signal.SIGCHLD:
            self._reap()
        elif number != signal.SIGHUP:
            self._end(0)
        elif self._watchdog.phase is Phase.RUNNING:
            os.kill(self._node, number)

    def _end(self, status: int) -> None:
        self._exit_status = self._exit_status or status
        self._watchdog.stop()

    def _reap(self) -> None:
        with suppress(ChildProcessError):
            while (ended := os.waitpid(-1, os.WNOHANG))[0]:
                status = os.waitstatus_to_exitcode(ended[1])
                if ended[0] == self._node:
                    self._on_node_ended(status)
                elif ended[0] == self._first_commands_pid:
                    self._on_first_commands_ended(status)

    def _on_first_commands_ended(self, status: int) -> None:
        if status and not self._have_first_commands_failed:
            self._first_commands_pid = _spawn([*self._first_commands, "await-owner"], self._environment)
        self._have_first_commands_failed = status != 0

    def _on_node_ended(self, status: int) -> None:
        self._watchdog.on_exit()
        if status == EXIT_WRONG_CONFIGURATION:
            self._end(status)
        elif self._watchdog.is_wanted:
            log.error("the node has ended, and starts again status=%d", status)
        elif self._exit_status is not None and status not in (0, -signal.SIGTERM):
            self._end(1)

    def _accept_command(self) -> None:
        connection, _ = self._commands.accept()
        connection.settimeout(TICK_S)
        verb = ""
        with suppress(OSError):
            verb = connection.recv(MESSAGE_BYTES_MAX).decode(errors="replace")
        if verb == "stop":
            self._watchdog.stop()
        elif verb == "start" and self._exit_status is None:
            self._watchdog.start()
        self._waiting.append((connection, verb))

    def _try_answer(self, connection: socket.socket, verb: str) -> bool:
        answer = self._answer(verb)
        if answer is not None:
            with connection, suppress(OSError):
                connection.sendall(f"{int(answer[0])} {answer[1]}".encode())
        return answer is not None

    def _answer(self, verb: str) -> tuple[bool, str] | None:
        """Return (success, text) as the reply to a control command, or None while its stop or start is under way."""
        watchdog = self._watchdog
        phase = watchdog.phase
        if verb == "is-active":
            return watchdog.is_wanted, "active" if watchdog.is_wanted else "inactive"
        if verb == "stop":
            is_over = phase is Phase.STOPPED or watchdog.is_wanted
            return (phase is Phase.STOPPED, f"the node {phase.value}") if is_over else None
        if verb == "start":
            return None if phase is Phase.STARTING else (phase is Phase.RUNNING, f"the node {phase.value}")
        return (False, IN_NO_CLUSTER) if self._have_first_commands_failed else watchdog.health()


def _spawn(command: Sequence[str], environment: dict[str, str]) -> int:
    """Start a program in a session of its own, so that a Ctrl-C reaches it once, through this process."""
    return os.posix_spawn(command[0], list(command), environment, setsid=True)
