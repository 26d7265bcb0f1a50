"""Keeps gRPC usable in a forked child where that is possible, and otherwise turns its hangs into errors.

If a call is in progress at a fork, an old gRPC skips its own preparation. Calls in the child then hang or crash.
With Debian 13's gRPC, the fork itself never returns while a channel is open (github.com/grpc/grpc/issues/31885).
upstream.py avoids that build where it can. With Debian 12's, a fork never returns if a timer fires during it.
"""

from __future__ import annotations

import gc
import os
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import cache
from pathlib import Path
from typing import Final
from weakref import WeakSet

import grpc

from raftberry_grpc import upstream
from raftberry_grpc.channels import RECONNECT_S
from raftberry_grpc.records import log

_FORK_SAFE_VERSION: Final = (1, 80)
GRACE_S: Final = 0.5
CANCEL_S_MAX: Final = 2.0
"""How long a fork waits for a background call before it cancels it, and afterwards."""

SHUTDOWN_S_MAX: Final = 3.0
"""How long a fork waits for gRPC's threads to end, after the last client was closed."""

_GRPC_THREAD_NAMES: Final = (b"event_engine", b"lifeguard", b"grpc")
_ADVICE: Final = (
    'Start it by multiprocessing.get_context("spawn"), or close the parent\'s clients before the fork'
)


class _Calls:
    """The calls that are in progress in this process, or were in an ancestor when it forked."""

    def __init__(self) -> None:
        self.running: set[object] = set()
        self.background: set[Callable[[], None]] = set()
        """The functions that cancel the calls that the program cannot know of."""

        self.changed = threading.Condition()
        self.forking_threads: set[int] = set()
        self.is_inherited = False
        self.is_grpc_running = self.is_grpc_inherited = False
        self.has_awaited_shutdown = False

    def before_fork(self) -> None:
        if _breaks_at_forks_in_calls():
            self._end_background_calls()
        is_unused = not open_clients and not _open_channels
        if _lacks_fork_handlers() and self.is_grpc_running and is_unused:
            # A program that uses gRPC for something else must not wait at each fork.
            if not self.has_awaited_shutdown:
                self.has_awaited_shutdown = True
                _wait_for_shutdown()
            self.is_grpc_running = _has_grpc_threads()

    def after_fork_in_parent(self) -> None:
        with self.changed:
            self.forking_threads.discard(threading.get_ident())
            self.changed.notify_all()

    def after_fork_in_child(self) -> None:
        self.background, self.forking_threads, self.changed = set(), set(), threading.Condition()
        self.is_inherited |= bool(self.running)
        self.is_grpc_inherited |= self.is_grpc_running

    def _end_background_calls(self) -> None:
        with self.changed:
            self.forking_threads.add(threading.get_ident())
            self.changed.wait_for(lambda: not self.background, GRACE_S)
            for cancel in self.background:
                cancel()
            self.changed.wait_for(lambda: not self.background, CANCEL_S_MAX)


class _ReconnectTimers:
    """Keeps forks apart from the timer that gRPC 1.51 starts after each failed attempt to connect.

    One of its fork handlers blocks all callbacks, and the next waits for the thread that runs the timer's callback.
    """

    def __init__(self) -> None:
        self._forking = threading.RLock()
        self._expired_s = 0.0

    def before_connect(self) -> None:
        with self._forking:
            self.expect_timer()

    def expect_timer(self) -> None:
        # A busy machine fires it late.
        self._expired_s = time.monotonic() + 3 * RECONNECT_S

    def before_fork(self) -> None:
        self._forking.acquire()
        while (wait_s := self._expired_s - time.monotonic()) > 0:
            time.sleep(wait_s)

    def after_fork_in_parent(self) -> None:
        self._forking.release()

    def after_fork_in_child(self) -> None:
        self._forking = threading.RLock()


open_clients: Final[WeakSet[object]] = WeakSet()
_open_channels: Final[WeakSet[grpc.Channel]] = WeakSet()
_calls: Final = _Calls()
_timers: Final = _ReconnectTimers()
if hasattr(os, "register_at_fork"):
    if grpc.__version__.startswith("1.51."):
        # The first one registered runs last: a background call must still be able to connect, and so to end.
        os.register_at_fork(
            before=_timers.before_fork,
            after_in_parent=_timers.after_fork_in_parent,
            after_in_child=_timers.after_fork_in_child,
        )
    os.register_at_fork(
        before=_calls.before_fork,
        after_in_parent=_calls.after_fork_in_parent,
        after_in_child=_calls.after_fork_in_child,
    )


def _is_old() -> bool:
    return tuple(map(int, grpc.__version__.split(".")[:2])) < _FORK_SAFE_VERSION


def _breaks_at_forks_in_calls() -> bool:
    return _is_old() and os.environ.get(upstream.FORK_SUPPORT, "").lower() not in ("1", "true", "yes")


def _lacks_fork_handlers() -> bool:
    return not _is_old() and os.environ.get(upstream.FORK_SUPPORT, "").lower() in ("0", "false", "no")


def _wait_for_shutdown() -> None:
    """Wait for gRPC to end its threads, as it does when its last object is gone. A child can then start it anew."""
    deadline_s = time.monotonic() + SHUTDOWN_S_MAX
    pause_s = 0.01
    while _has_grpc_threads() and time.monotonic() < deadline_s:
        # The traceback of a failed call holds gRPC's objects in a cycle.
        gc.collect()
        time.sleep(pause_s)
        pause_s = min(2 * pause_s, deadline_s - time.monotonic(), 0.5)


def _has_grpc_threads() -> bool:
    """Return whether gRPC has threads, or True if there is no /proc to tell. Its Python API does not say."""
    names = []
    with suppress(OSError):
        for task in Path("/proc/self/task").iterdir():
            with suppress(FileNotFoundError, ProcessLookupError):
                names.append((task / "comm").read_bytes())
        return any(name.startswith(_GRPC_THREAD_NAMES) for name in names)
    return True


def note_opened(channel: grpc.Channel) -> None:
    _guard_against_hanging_forks()
    _timers.before_connect()
    _open_channels.add(channel)
    _calls.is_grpc_running, _calls.has_awaited_shutdown = True, False


def note_closed(channel: grpc.Channel) -> None:
    _open_channels.discard(channel)
    _timers.expect_timer()


def _refuse_fork(event: str, _arguments: tuple[object, ...]) -> None:
    if event in ("os.fork", "os.forkpty") and _open_channels:
        raise RuntimeError(f"gRPC {grpc.__version__} would hang for ever while it forks a process. {_ADVICE}")


def _is_debian_13_build() -> bool:
    # Debian 12 has the same version of gRPC, and its build can fork. Their Pythons tell the two apart.
    return grpc.__version__.startswith("1.51.") and sys.version_info >= (3, 13)


@cache
def warn_of_hanging_forks() -> None:
    """Warn once for each process. The guard below does not see the forks of `subprocess` or of C libraries."""
    if _is_debian_13_build():
        log.warning(
            "Debian 13's gRPC %s hangs permanently if this program forks, as bluepy and picamera2 do. %s",
            grpc.__version__,
            upstream.remedy(),
        )


@cache
def _guard_against_hanging_forks() -> None:
    if _is_debian_13_build():
        # Only an audit hook can prevent a fork. Python ignores the errors of `register_at_fork`.
        sys.addaudithook(_refuse_fork)


@contextmanager
def call_in_progress() -> Iterator[None]:
    mark = object()
    _calls.running.add(mark)
    try:
        yield
    finally:
        _calls.running.discard(mark)


@contextmanager
def background_call(cancel: Callable[[], None]) -> Iterator[None]:
    """Keep this block and forks apart. A program that forks between its own calls must get a sound child."""
    with _calls.changed:
        _calls.changed.wait_for(lambda: not _calls.forking_threads)
        _calls.background.add(cancel)
    try:
        yield
    finally:
        with _calls.changed:
            _calls.background.discard(cancel)
            _calls.changed.notify_all()


def check_process() -> None:
    """Raise RuntimeError if gRPC cannot work in this process."""
    version: str = grpc.__version__
    if _is_debian_13_build() and upstream.is_32_bit_arm():
        raise RuntimeError(
            f"Debian 13's gRPC {version} aborts on a 32-bit Pi as soon as it connects. {upstream.remedy()}"
        )
    if _calls.is_grpc_inherited and _lacks_fork_handlers():
        raise RuntimeError(
            f"this process was forked while its parent was using gRPC, which cannot work in it. {_ADVICE}"
        )
    if _calls.is_inherited and _breaks_at_forks_in_calls():
        raise RuntimeError(
            f"this process was forked during a watch or a call of its parent, and gRPC {version} cannot work in it. "
            f"{_ADVICE}"
        )
