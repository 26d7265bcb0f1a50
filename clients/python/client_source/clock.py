"""The times of readings, also on a machine whose clock is not set, or has started in the past.

An *offset* is a time minus `steady_ns`. It stays the same while its clock runs on, and changes when the clock is set.
"""

from __future__ import annotations

import functools
import math
import os
import sys
import time
from collections.abc import Callable
from typing import NamedTuple

CLOCK_SET_NS = 1_735_689_600 * 10**9
"""The beginning of 2025. A clock that is earlier was never set."""

UNDATED = 0
"""The offset of the times that readings get while the clock is not set: they are those of `steady_ns`."""

CLOCK_ERROR_US_MAX = 16_000_000
"""The largest clock error that counts as synchronised. The nodes and systemd use the same limit."""

KERNEL_CHECK_NS = 100_000_000
"""How long the kernel's answer holds. To ask at each write would slow a fast sensor down."""

SHIFT_NS_MIN = 10**9
"""A smaller difference between two clocks may be the delay of an answer, and no power cut is that short."""

SET_BACK_NS_MIN = 60 * 10**9
"""A node's time that seems further back than this was set back. No answer takes that long."""

ASK_AGAIN_S = 60.0
ASK_AGAIN_WITHOUT_TIME_S = 5.0
"""The intervals between two questions for the cluster's time. A node that reports none may just have started."""


class ClusterTime(NamedTuple):
    time_ns: int
    is_synchronized: bool


class Clock:
    """Gives readings their times, in whole microseconds: finer digits are noise, which a node cannot compress."""

    def __init__(self) -> None:
        self._last_clock_ns = self._last_time_ns = self._checked_ns = 0
        self._offset_ns: int | None = None
        """The offset of the machine's clock, while the kernel says that it is not synchronised."""

        self._first_offset_ns: int | None = None
        """Its offset once it was set. One serves all undated readings, so that those of one call keep one time."""

        self._cluster_offset_ns: int | None = None
        self._ask_s = -math.inf
        # The first call may take a while, and a write must not wait.
        is_clock_unsynchronized()

    def now(self) -> tuple[int, int | None]:
        """Return a time, and the offset of its clock if the time is not final. `shift_ns` then makes it final."""
        clock_ns = time.time_ns()
        offset_ns: int | None
        if clock_ns < CLOCK_SET_NS:
            clock_ns, offset_ns = steady_ns(), UNDATED
        elif 0 <= clock_ns - self._checked_ns < KERNEL_CHECK_NS:
            offset_ns = self._offset_ns
        else:
            offset_ns = self._check(clock_ns)
        clock_ns = clock_ns // 1_000 * 1_000
        # A second reading with the same time would replace the first.
        self._last_time_ns = self._last_time_ns + 1 if clock_ns == self._last_clock_ns else clock_ns
        self._last_clock_ns = clock_ns
        return self._last_time_ns, offset_ns

    def shift_ns(self, offset_ns: int) -> int:
        """Return what to add to the times of a clock with this offset. The machine's clock must be set by now."""
        if offset_ns != UNDATED:
            return self._lag_ns(offset_ns)
        if self._first_offset_ns is None:
            self._first_offset_ns = _offset_of(time.time_ns())
        lag_ns = self._lag_ns(self._first_offset_ns) if is_clock_unsynchronized() else 0
        return self._first_offset_ns + lag_ns

    @property
    def wants_cluster_time(self) -> bool:
        """Whether a node should be asked for its time before readings are shifted."""
        return time.monotonic() >= self._ask_s and is_clock_unsynchronized()

    def follow(self, reported: ClusterTime | None) -> None:
        """Take the time that a node has just reported, if it has one."""
        self._ask_s = time.monotonic() + (ASK_AGAIN_S if reported else ASK_AGAIN_WITHOUT_TIME_S)
        if reported is None:
            return
        offset_ns = _offset_of(reported.time_ns)
        lead_ns = math.inf if self._cluster_offset_ns is None else offset_ns - self._cluster_offset_ns
        # Without a time server, a cluster loses the time for which it was off. New readings must still follow the old.
        if lead_ns >= SHIFT_NS_MIN or (reported.is_synchronized and lead_ns < -SET_BACK_NS_MIN):
            self._cluster_offset_ns = offset_ns

    def _lag_ns(self, offset_ns: int) -> int:
        lag_ns = 0 if self._cluster_offset_ns is None else self._cluster_offset_ns - offset_ns
        return lag_ns if lag_ns >= SHIFT_NS_MIN else 0

    def _check(self, clock_ns: int) -> int | None:
        """Ask the kernel again, and return the clock's offset unless it is synchronised."""
        offset_ns = _offset_of(clock_ns)
        if not is_clock_unsynchronized():
            self._offset_ns = None
        elif self._offset_ns is None or abs(offset_ns - self._offset_ns) >= SHIFT_NS_MIN:
            self._offset_ns = offset_ns
        self._checked_ns = clock_ns
        return self._offset_ns


def _offset_of(time_ns: int) -> int:
    return (time_ns - steady_ns()) // 1_000 * 1_000


def steady_ns() -> int:
    """Return the nanoseconds of a clock that cannot be set and keeps running while the machine sleeps."""
    return (
        time.clock_gettime_ns(time.CLOCK_BOOTTIME) if hasattr(time, "CLOCK_BOOTTIME") else time.monotonic_ns()
    )


def is_clock_unsynchronized() -> bool:
    """Return whether the kernel says that no time service keeps the clock right. False if it cannot say."""
    read_error_us = _clock_error_reader()
    return read_error_us is not None and read_error_us() >= CLOCK_ERROR_US_MAX


@functools.cache
def _clock_error_reader() -> Callable[[], int] | None:
    """Return a function for `maxerror` of adjtimex(2), which gives 0 if that fails. None if it cannot be called."""
    try:
        import ctypes  # noqa: PLC0415 - small builds of Python lack it

        # Unlike CDLL it keeps the GIL, for which a write would else have to wait.
        adjtimex = ctypes.PyDLL(None).adjtimex if _survives_adjtimex() else None
    except (ImportError, OSError, AttributeError):
        return None
    if adjtimex is None:
        return None

    def read_error_us() -> int:
        # struct timex begins with modes, offset, freq and maxerror, each in the space of a long.
        timex = (ctypes.c_long * 128)()
        return int(timex[3]) if adjtimex(timex) >= 0 else 0

    return read_error_us


_ADJTIMEX_PROBE = (
    "import ctypes, resource; resource.setrlimit(resource.RLIMIT_CORE, (0, 0)); "
    "ctypes.CDLL(None).adjtimex(ctypes.create_string_buffer(1024))"
)


def _survives_adjtimex() -> bool:
    """Return whether the call is safe. Under systemd's SystemCallFilter it may kill the process, so a child tries."""
    with open("/proc/self/status", "rb") as status:
        if b"Seccomp:\t2" not in status.read():
            return True
    # In a frozen or embedded program, this would start the program itself.
    if not os.path.basename(sys.executable or "").startswith("python"):
        return False
    child = os.posix_spawn(sys.executable, [sys.executable, "-ISc", _ADJTIMEX_PROBE], os.environ)
    return os.waitpid(child, 0)[1] == 0
