"""Runs a program only as long as it is allowed to, and leaves none of its processes behind.

The command forks a *guardian*, which is the program's parent and takes orders through a pipe. So the program also ends
in time if the command is killed or frozen. Both adopt orphans, so no child escapes by a new session, and each of the
two ends what is left if the other one dies.

Invariant: when `wait` returns, no process of the program is left.
"""

from __future__ import annotations

import ctypes
import os
import select
import signal
import socket
import struct
import subprocess
import sys
import threading
import time
import traceback
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Final

import psutil

from appliance.util.shell import shell_command

EXIT_TIME_IS_UP: Final = os.EX_TEMPFAIL
EXIT_CANNOT_START: Final = 126

_PASSED_ON: Final = (
    signal.SIGHUP, signal.SIGINT, signal.SIGQUIT, signal.SIGTERM, signal.SIGUSR1, signal.SIGUSR2,
)  # fmt: skip
_FROM_KEYBOARD: Final = (signal.SIGINT, signal.SIGQUIT)
_FOR_THE_PROGRAM_ONLY: Final = (signal.SIGUSR1, signal.SIGUSR2)

_PR_SET_PDEATHSIG: Final = 1
_PR_SET_CHILD_SUBREAPER: Final = 36
_SI_KERNEL: Final = 0x80
"""From linux/prctl.h and asm-generic/siginfo.h."""

_ORDER: Final = struct.Struct("Qd?B")
"""A token and the time until which the program may run. Or whether the program has a signal, and that."""

_POLL_S: Final = 0.01

_WITNESS_S: Final = 0.2
"""How long a witness has to end, and so the delay of a SIGINT that only the command has got."""

_SLEEP_S_MAX: Final = 0.1
"""A timeout stands still while the machine is suspended. This is how soon after that the guardian reads the clock."""


class _Witness:
    """An idle process in the command's group, which SIGINT ends. A signal does not say whether a whole group got it."""

    def __init__(self, environment: Mapping[str, str]) -> None:
        self._environment = environment
        self._start()

    def has_seen_sigint(self) -> bool:
        """Return whether the group has got SIGINT since the last call."""
        has_ended = self._has_ended()
        if has_ended:
            self._line.close()
            self._start()
        return has_ended

    def dismiss(self) -> None:
        self._line.shutdown(socket.SHUT_WR)
        if self._has_ended():
            with suppress(ChildProcessError):
                os.waitpid(self._pid, 0)
        self._line.close()

    def _has_ended(self) -> bool:
        return bool(select.select([self._line], [], [], _WITNESS_S)[0])

    def _start(self) -> None:
        # Not a fork, which a signal to all processes of the command's name would reach too.
        self._line, its_end = socket.socketpair()
        with its_end:
            self._pid = os.posix_spawn(
                "/bin/cat",
                ["cat"],
                self._environment,
                file_actions=[(os.POSIX_SPAWN_DUP2, its_end.fileno(), number) for number in (0, 1, 2)],
                setsigmask=set(_PASSED_ON) - {signal.SIGINT},
            )


class Guardian:
    """The command's side. Make it in the main thread before any other thread starts, because it forks."""

    def __init__(
        self,
        words: Sequence[str],
        environment: Mapping[str, str],
        *,
        token_variable: str,
        grace_s: float,
        say: Callable[[str], object],
    ) -> None:
        """Fork the guardian. grace_s: the time between SIGTERM and SIGKILL. say: tells the user something."""
        # A signal that nohup has switched off stays off.
        passed_on = [one for one in _PASSED_ON if signal.getsignal(one) is not signal.SIG_IGN]
        self._signals = {*passed_on, signal.SIGCHLD}
        signal.signal(signal.SIGCHLD, signal.SIG_DFL)
        mask = signal.pthread_sigmask(signal.SIG_BLOCK, self._signals)
        _prctl(_PR_SET_CHILD_SUBREAPER, 1)
        self._say = say
        self._loader_pid = None
        if getattr(sys, "frozen", False):
            # The process that a user knows, and may kill, is the executable's loader. It cannot pass SIGKILL on.
            self._loader_pid = os.getppid()
            _prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)
        orders, self._orders = os.pipe()
        self._pid = os.fork()
        if self._pid:
            os.close(orders)
            # A guardian that is frozen must not hold up its command.
            os.set_blocking(self._orders, False)
            self._witness = _Witness(environment)
            return
        status = 1
        try:
            os.close(self._orders)

            def start(token: int) -> subprocess.Popen[bytes]:
                return _start(words, {**environment, token_variable: str(token)}, mask)

            status = _guard(orders, start, grace_s, say)
        except BaseException:  # noqa: BLE001 - the fork must not return into the command
            traceback.print_exc()
        finally:
            os._exit(status)

    def allow(self, token: int, until_s: float) -> None:
        """Let the program run until this time of CLOCK_BOOTTIME. The first call starts it. Any thread."""
        self._order(token, until_s, False, 0)

    def cancel(self) -> None:
        """End a guardian that has not started its program. Any thread."""
        self._order(0, 0.0, True, signal.SIGTERM)

    def wait(self) -> int:
        """Pass signals on until the program has ended, and return its status as a shell does."""
        received = _received(self._signals, self._loader_pid, self._witness.has_seen_sigint)
        while True:
            number, has_it = next(received)
            if number != signal.SIGCHLD:
                self._order(0, 0.0, has_it, number)
            elif (status := _reap(self._pid)) is not None:
                self._witness.dismiss()
                # Nothing else is left unless the guardian was killed.
                _end_descendants(_now_s(), self._say)
                return status

    def _order(self, *fields: object) -> None:
        with suppress(BrokenPipeError, BlockingIOError):
            os.write(self._orders, _ORDER.pack(*fields))


def _received(
    signals: Iterable[int], loader_pid: int | None, group_has_sigint: Callable[[], bool]
) -> Iterator[tuple[int, bool]]:
    """Yield each signal, and whether the program has it already. A second Ctrl-C would break its clean-up.

    A terminal signals its whole group of processes: the program, the command, and the loader, which passes it on.
    So do some supervisors.
    """
    typed: set[int] = set()
    while True:
        received = signal.sigwaitinfo(signals)
        number = received.si_signo
        is_for_group = number == signal.SIGINT and group_has_sigint()
        if is_for_group or (received.si_code == _SI_KERNEL and number in _FROM_KEYBOARD):
            typed.add(number)
            yield number, True
        elif received.si_pid == loader_pid and number in typed:
            typed.remove(number)
        else:
            yield number, False


def _guard(
    orders: int,
    start: Callable[[int], subprocess.Popen[bytes]],
    grace_s: float,
    say: Callable[[str], object],
) -> int:
    """Do the guardian's work, and return its exit status."""
    _prctl(_PR_SET_CHILD_SUBREAPER, 1)
    while True:
        if not (order := os.read(orders, _ORDER.size)):
            return EXIT_TIME_IS_UP
        token, until_s, _, number = _ORDER.unpack(order)
        if not number:
            break
        if number not in _FOR_THE_PROGRAM_ONLY:
            return int(128 + number)
    if _now_s() >= until_s:
        return EXIT_TIME_IS_UP
    try:
        program = start(token)
    except OSError as error:
        say(f"cannot start {error.filename}: {error.strerror}")
        return EXIT_CANNOT_START
    # The program stays in the command's group, with the terminal. A signal to that group must spare the guardian.
    # In the same session, the program's end could orphan the group, and the kernel would send it SIGHUP.
    group = os.getpgrp()
    os.setsid()
    status, until_s = _follow_orders(orders, program.pid, group, until_s, say)
    out_of_reach = _end_descendants(min(until_s, _now_s()) + grace_s, say)
    if status is not None:
        return status
    # Only now, because a full pipe or a stopped terminal would block.
    if out_of_reach:
        say("the lock is no longer held. The program kept running without it, and has now ended")
    else:
        say("the lock is no longer held, so the program was ended")
    return EXIT_TIME_IS_UP


def _follow_orders(
    orders: int, pid: int, group: int, until_s: float, say: Callable[[str], object]
) -> tuple[int | None, float]:
    """Return the program's status, or None if it must be ended, and the end of the last time that it was given."""
    woken, wake = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
    signal.set_wakeup_fd(wake, warn_on_full_buffer=False)
    signal.signal(signal.SIGCHLD, lambda *_: None)
    signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGCHLD])
    while (status := _reap(pid)) is None:
        ready, _, _ = select.select([orders, woken], [], [], min(max(until_s - _now_s(), 0), _SLEEP_S_MAX))
        if orders in ready:
            if not (order := os.read(orders, _ORDER.size)):
                break
            _, allowed_s, has_it, number = _ORDER.unpack(order)
            if not number:
                # A time that is withdrawn still leaves the program its grace.
                until_s = max(allowed_s, min(until_s, _now_s()))
            elif not has_it or os.getpgid(pid) != group:
                try:
                    os.kill(pid, number)
                except PermissionError:
                    _report_out_of_reach(pid, f"gets no {signal.Signals(number).name}", say)
        elif _now_s() >= until_s:
            break
        else:
            with suppress(BlockingIOError):
                os.read(woken, 4096)
    return status, until_s


def _start(
    words: Sequence[str], environment: Mapping[str, str], mask: set[int | signal.Signals]
) -> subprocess.Popen[bytes]:
    def prepare() -> None:
        # For the case that command and guardian are killed together.
        _prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)

    # The guardian has one thread. The descriptors that the command has inherited are the program's.
    return subprocess.Popen(words, env=environment, close_fds=False, preexec_fn=prepare)  # noqa: PLW1509


def _reap(pid: int) -> int | None:
    """Collect all children that have ended. Return the status of the one with this pid, if it is among them."""
    found = None
    with suppress(ChildProcessError):
        while (ended := os.waitpid(-1, os.WNOHANG))[0]:
            if ended[0] == pid:
                code = os.waitstatus_to_exitcode(ended[1])
                found = code if code >= 0 else 128 - code
    return found


def _end_descendants(kill_s: float, say: Callable[[str], object]) -> set[int]:
    """Send all descendants SIGTERM, and SIGKILL from this time on, until none is left.

    Return the pids of those that were out of reach, and could only be waited for.
    """
    is_warned = False
    reported: set[int] = set()
    while _has_children():
        is_late = _now_s() >= kill_s
        if is_late or not is_warned:
            is_warned = True
            for process in psutil.Process().children(recursive=True):
                try:
                    process.send_signal(signal.SIGKILL if is_late else signal.SIGTERM)
                except psutil.AccessDenied:
                    if process.pid not in reported:
                        reported.add(process.pid)
                        _report_out_of_reach(
                            process.pid, "cannot be ended, and may run beside the next holder", say
                        )
                except psutil.NoSuchProcess:
                    pass
        time.sleep(_POLL_S)
    return reported


def _report_out_of_reach(pid: int, outcome: str, say: Callable[[str], object]) -> None:
    command = shell_command("sudo kill", pid)
    text = f"process {pid} belongs to another user, so it {outcome}. To end it, type: {command}"
    # A full pipe or a stopped terminal would block, and keep the other processes from being ended.
    threading.Thread(target=say, args=(text,), daemon=True).start()


def _has_children() -> bool:
    try:
        while os.waitpid(-1, os.WNOHANG)[0]:
            pass
    except ChildProcessError:
        return False
    return True


def _now_s() -> float:
    return time.clock_gettime(time.CLOCK_BOOTTIME)


def _prctl(option: int, value: int) -> None:
    ctypes.CDLL(None).prctl(option, *map(ctypes.c_ulong, (value, 0, 0, 0)))
