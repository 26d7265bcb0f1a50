"""Signals, forks and the end of the process."""

from __future__ import annotations

import _thread
import atexit
import contextlib
import enum
import functools
import math
import os
import signal
import sys
import threading
import time
from collections.abc import Callable, Iterator
from types import FrameType
from typing import Protocol


class _Hooked(Protocol):
    """What the hooks need of an `Outbox`, whose module imports this one."""

    def close(self, timeout_s: float) -> None: ...

    def wake_spooler(self) -> None: ...

    def disown(self) -> None: ...


class _Phase(enum.Enum):
    RUNNING = enum.auto()
    SIGNALLED = enum.auto()
    """The main thread finishes a block that no exception may interrupt."""
    UNWINDING = enum.auto()
    ENDING = enum.auto()
    """The outboxes are closed."""


UNWIND_S = 5.0
"""How long a program has to end after a signal. With the last sending, that is within the 10 s of `docker stop`."""

_ENDING_SIGNALS = (signal.SIGTERM, getattr(signal, "SIGHUP", signal.SIGTERM))


class ProcessHooks:
    """Closes the outboxes when the process ends or is told to, and disowns them in a forked child.

    A signal has the readings spooled, and raises SystemExit in the main thread, so that the program's own `with` blocks
    release what it holds. The process then ends by that signal, which systemd takes for a clean stop.
    """

    def __init__(self) -> None:
        self.restart_lock = threading.Lock()
        """Held while a forked child replaces an inherited outbox."""

        self._outboxes: set[_Hooked] = set()
        self._inherited: list[_Hooked] = []
        """Kept from the garbage collector, which would roll back the parent's transaction in a spool."""

        self._pid = os.getpid()
        self._signal = 0
        self._signalled_s = math.inf
        self._phase = _Phase.RUNNING
        self._is_deferring = False
        self._dormant: dict[int, Callable[[], None]] = {}
        """The signals whose handler only Python knows yet, each with the function that gives it to the system."""

        atexit.register(self._at_exit)
        if hasattr(os, "register_at_fork"):
            os.register_at_fork(after_in_child=self._disown_all)
        # The first client may be made in another thread, or while a server such as uvicorn has its own handler, which
        # passes the signal on to the earlier one. Raftberry's node and commands import this file too.
        if not hasattr(sys, "raftberry_handles_signals") and not _may_be_pool_worker():
            # Without ctypes, or outside the main thread, the handler comes with the first client.
            with contextlib.suppress(ImportError, AttributeError, OSError, ValueError):
                self._register_dormant()

    @property
    def is_signalled(self) -> bool:
        return self._phase is not _Phase.RUNNING

    def seconds_left(self, allowed_s: float) -> float:
        """Return how much is left of a time that begins with the signal. It is infinite without one."""
        return self._signalled_s + allowed_s - time.monotonic()

    def add(self, outbox: _Hooked) -> None:
        self._outboxes.add(outbox)
        self._close_at_end_of_child()
        self._close_on_signals()

    def remove(self, outbox: _Hooked) -> None:
        self._outboxes.discard(outbox)

    @contextlib.contextmanager
    def deferring_signals(self) -> Iterator[None]:
        """Let the main thread finish a block before a signal unwinds it."""
        if self._is_deferring or threading.current_thread() is not threading.main_thread():
            yield
            return
        try:
            self._is_deferring = True
            yield
        finally:
            self._is_deferring = False
            if self._phase is _Phase.SIGNALLED:
                self._unwind()

    def _at_exit(self) -> None:
        if self.is_signalled:
            # The signal ends the process before Python would flush it.
            with contextlib.suppress(AttributeError, OSError, ValueError):
                sys.stdout.flush()
        self._close_all()

    def end_now(self) -> None:
        """End a signalled process without waiting for the program or the cluster."""
        self._close_all(0.0)

    def _close_all(self, timeout_s: float = 5.0) -> None:
        try:
            for outbox in list(self._outboxes):
                outbox.close(timeout_s)
        finally:
            if self.is_signalled:
                self._phase = _Phase.ENDING
                _raise_with_default(self._signal)

    def _disown_all(self) -> None:
        self.restart_lock = threading.Lock()
        self._phase, self._is_deferring, self._signalled_s = _Phase.RUNNING, False, math.inf
        while self._outboxes:
            self._inherited.append(self._outboxes.pop())
            self._inherited[-1].disown()
        # A handler in Python does not run while the main thread waits for a semaphore, unless the signal interrupts
        # that very wait. A worker of a Pool would then outlive `terminate`, and its parent would wait for ever.
        for number in _ENDING_SIGNALS:
            if signal.getsignal(number) == self._on_signal:
                signal.signal(number, signal.SIG_DFL)
        self._pid = os.getpid()

    def _close_at_end_of_child(self) -> None:
        """Close the outboxes when a child of multiprocessing ends. It skips atexit, but waits for its threads."""
        name, module = "raftberry-closer", sys.modules.get("multiprocessing")

        def close_last() -> None:
            # It counts as a daemon if a daemon has forked it, as in a Pool.
            threading.main_thread().join()
            while others := [
                t for t in threading.enumerate() if t.is_alive() and not t.daemon and t.name != name
            ]:
                others[0].join()
            self._close_all()

        # A child has no parent_process yet while it imports the main module.
        is_child = module and (module.parent_process() or hasattr(module.current_process(), "_inheriting"))
        if is_child and all(thread.name != name for thread in threading.enumerate()):
            threading.Thread(target=close_last, name=name, daemon=False).start()

    def _register_dormant(self) -> None:
        """Register the handler with Python, which only the main thread may do, but keep the system's default action.

        A handler in Python waits for the end of a long call in C, and a program without a client has to end at once.
        """
        import ctypes  # noqa: PLC0415

        address, integer = ctypes.c_void_p, ctypes.c_int
        get_action = ctypes.PYFUNCTYPE(address, integer)(("PyOS_getsig", ctypes.pythonapi))
        set_action = ctypes.PYFUNCTYPE(address, integer, address)(("PyOS_setsig", ctypes.pythonapi))

        def activate(number: int, action: int) -> None:
            # SIG_DFL is the null pointer. A library in C may have taken the signal meanwhile.
            if not get_action(number):
                set_action(number, action)

        for number in _ENDING_SIGNALS:
            if signal.getsignal(number) == signal.SIG_DFL and not get_action(number):
                signal.signal(number, self._on_signal)
                self._dormant[number] = functools.partial(activate, number, set_action(number, None))

    def _close_on_signals(self) -> None:
        """End in order when systemd stops the program or its terminal hangs up. Keep its handlers and nohup."""
        is_main = threading.current_thread() is threading.main_thread()
        for number in _ENDING_SIGNALS:
            handler, activate = signal.getsignal(number), self._dormant.pop(number, None)
            if is_main and (handler == signal.SIG_DFL or (activate and handler == self._on_signal)):
                signal.signal(number, self._on_signal)
            elif activate and handler == self._on_signal:
                activate()

    def _on_signal(self, number: int, _frame: FrameType | None) -> None:
        if os.getpid() != self._pid or not (self._outboxes or self.is_signalled):
            # Such as a forked helper, which must not unwind through its parent's `with` blocks. A signal can reach it
            # before it has disowned the parent's outboxes.
            _raise_with_default(number)
        elif self._phase is _Phase.ENDING:
            _raise_with_default(self._signal)
        elif self.is_signalled:
            # Under `kv lock`, systemd's signal arrives twice. A second exception would break the clean-up.
            return
        else:
            self._signal, self._phase, self._signalled_s = number, _Phase.SIGNALLED, time.monotonic()
            for outbox in list(self._outboxes):
                outbox.wake_spooler()
            # The signal may have interrupted code that holds a lock of the module threading.
            with contextlib.suppress(RuntimeError):
                _thread.start_new_thread(self._end_late, ())
            if not self._is_deferring:
                self._unwind()

    def _unwind(self) -> None:
        self._phase = _Phase.UNWINDING
        if threading.main_thread().is_alive():
            raise SystemExit(128 + self._signal)
        # The script has ended, and Python waits for its other threads or runs atexit.
        self._close_all()

    def _end_late(self) -> None:
        """End a program that has caught the exception, as a bare `except` does, or whose other threads go on."""
        time.sleep(UNWIND_S)
        self._close_all()


def _raise_with_default(number: int) -> None:
    """Do what the signal does without a handler. That ends any process but the first of a container."""
    # Only the main thread may do this. From another one, the signal brings it here.
    with contextlib.suppress(ValueError):
        signal.signal(number, signal.SIG_DFL)
    os.kill(os.getpid(), number)


def _may_be_pool_worker() -> bool:
    """Return whether a handler might let this process outlive `terminate` of its Pool, as `_disown_all` explains."""
    module = sys.modules.get("multiprocessing.process")
    process = module.current_process() if module else None
    # While a spawned child imports the main module, it does not know yet whether it is a daemon.
    return process is not None and (process.daemon or hasattr(process, "_inheriting"))


hooks = ProcessHooks()
