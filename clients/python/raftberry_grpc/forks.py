"""Turns the hangs of an old gRPC around a fork into errors.

If a call is in progress at a fork, an old gRPC skips its own preparation. Calls in the child then hang or crash.
With Debian 13's gRPC, the fork itself never returns while a channel is open (github.com/grpc/grpc/issues/31885).
upstream.py avoids that build where it can.
"""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from functools import cache
from typing import Final
from weakref import WeakSet

import grpc

from raftberry_grpc import upstream
from raftberry_grpc.records import log

_FORK_SAFE_VERSION: Final = (1, 80)
_FORK_DELAY_S_MAX: Final = 0.5
_ADVICE: Final = 'Start it by multiprocessing.get_context("spawn"), or fork before the parent makes a client'


class _Calls:
    """The calls that are in progress in this process, or were in an ancestor when it forked."""

    def __init__(self) -> None:
        self.running: set[object] = set()
        self.unasked: dict[object, float] = {}
        """The calls that the program cannot know of, each with the time until which a fork waits for it."""

        self.is_inherited = False
        self.has_connected = self.has_ancestor_connected = False

    def wait_for_unasked(self) -> None:
        while time.monotonic() < max(self.unasked.copy().values(), default=0.0):
            time.sleep(0.001)

    def note_fork(self) -> None:
        self.unasked = {}
        self.is_inherited |= bool(self.running)
        self.has_ancestor_connected = self.has_connected


_calls: Final = _Calls()
if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_calls.wait_for_unasked, after_in_child=_calls.note_fork)


_open_channels: Final[WeakSet[grpc.Channel]] = WeakSet()


def note_opened(channel: grpc.Channel) -> None:
    _guard_against_hanging_forks()
    _open_channels.add(channel)
    _calls.has_connected = True


def note_closed(channel: grpc.Channel) -> None:
    _open_channels.discard(channel)


def _refuse_fork(event: str, _arguments: tuple[object, ...]) -> None:
    if event in ("os.fork", "os.forkpty") and _open_channels:
        raise RuntimeError(f"gRPC {grpc.__version__} would hang for ever while it forks a process. {_ADVICE}")


def _hangs_at_forks() -> bool:
    # Debian 12 has the same version of gRPC, and its build can fork. Their Pythons tell the two apart.
    return grpc.__version__.startswith("1.51.") and sys.version_info >= (3, 13)


@cache
def warn_of_hanging_forks() -> None:
    """Warn once for each process. The guard below does not see the forks of `subprocess` or of C libraries."""
    if _hangs_at_forks():
        log.warning(
            "Debian 13's gRPC %s hangs for good if this program forks, as bluepy and picamera2 do. %s",
            grpc.__version__,
            upstream.remedy(),
        )


@cache
def _guard_against_hanging_forks() -> None:
    if _hangs_at_forks():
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
def delaying_forks() -> Iterator[None]:
    """Let a fork wait briefly for this block. A program that forks between its own calls must get a sound child."""
    mark = object()
    _calls.unasked[mark] = time.monotonic() + _FORK_DELAY_S_MAX
    try:
        yield
    finally:
        _calls.unasked.pop(mark, None)


def check_process() -> None:
    """Raise RuntimeError if gRPC cannot work in this process."""
    version: str = grpc.__version__
    is_old = tuple(map(int, version.split(".")[:2])) < _FORK_SAFE_VERSION
    setting = os.environ.get(upstream.FORK_SUPPORT, "").lower()
    if _calls.has_ancestor_connected and not is_old and setting in ("0", "false", "no"):
        raise RuntimeError(
            f"this process was forked after its parent had connected, and gRPC cannot work in it. {_ADVICE}"
        )
    is_prepared = setting in ("1", "true", "yes")
    if _calls.is_inherited and is_old and not is_prepared:
        raise RuntimeError(
            f"this process was forked during a watch or a call of its parent, and gRPC {version} cannot work in it. "
            f"{_ADVICE}"
        )
