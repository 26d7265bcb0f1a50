"""What a lock must know of a program that is being stopped."""

from __future__ import annotations

import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final

import raftberry_client as base

SIGNAL_POLL_S: Final = 0.25

RELEASE_AFTER_SIGNAL_S: Final = 3.0
"""The time from a signal that all releases share. The rest of UNWIND_S is for the program's `finally` blocks."""


def release_time_left_s() -> float:
    return base.hooks.seconds_left(RELEASE_AFTER_SIGNAL_S)


@contextmanager
def within_release_time(abort: Callable[[], None]) -> Iterator[None]:
    """Call `abort` if the block outlasts the time for releases, also if the signal comes only during the block."""
    is_over = threading.Event()

    def watch() -> None:
        while not is_over.wait(min(release_time_left_s(), SIGNAL_POLL_S)):
            if release_time_left_s() <= 0:
                abort()
                return

    base.start_thread(watch, "raftberry-lock")
    try:
        yield
    finally:
        is_over.set()


def is_interrupted() -> bool:
    """Return whether the calling thread unwinds at a point that the program has not chosen."""
    error = sys.exc_info()[1]
    # Such as KeyboardInterrupt, and the CancelledError by which asyncio reports Ctrl-C.
    return base.hooks.is_signalled or not (error is None or isinstance(error, Exception))


def has_other_threads() -> bool:
    """Return whether a thread of the program besides the calling one may still act."""
    # Not by `is_alive`, which is false for a running thread once an exception has interrupted its `join`.
    return any(one is not threading.current_thread() and not _is_ours(one) for one in threading.enumerate())


def _is_ours(thread: threading.Thread) -> bool:
    # gRPC gives its threads no names.
    module = getattr(getattr(thread, "_target", None), "__module__", None) or ""
    return thread.name.startswith("raftberry") or module.partition(".")[0] == "grpc"
