"""Approximate size of the log between two indexes, to decide how much of it to keep.

Entries are counted in buckets of BUCKET_BYTES, so that a gigabyte of log costs 64 kB of memory.
"""

from __future__ import annotations

from array import array
from bisect import bisect_right

from appliance.limits import KIB

BUCKET_BYTES = 256 * KIB
"""The granularity of trimming. Smaller buckets would cost more memory, and more trims that drain the ring."""

ENTRY_OVERHEAD = 64
"""Key, checksum and page overhead of an entry."""


def _interpolate(index: int, begin: tuple[int, int], end: tuple[int, int]) -> int:
    (begin_index, begin_bytes), (end_index, end_bytes) = begin, end
    if index <= begin_index:
        return begin_bytes
    if index >= end_index:
        return end_bytes
    return begin_bytes + (end_bytes - begin_bytes) * (index - begin_index) // (end_index - begin_index)


class LogSizes:
    def __init__(self, *, first_index: int, last_index: int, size_bytes: int) -> None:
        """Start with the log found at startup, whose `size_bytes` are taken as evenly spread over its entries."""
        self._last_indexes = array("q", [0])
        self._ends_bytes = array("q", [0])
        """The last index of each full bucket, and the sum of all sizes up to there. Item 0 is the trimmed log."""

        self._open_bytes = 0
        self._counted_to = first_index - 1
        self._trimmed_index = first_index - 1
        self._added_index = 0
        self._applied_after_index: int | None = None
        self._applied_bytes = 0
        """The index after which entries were applied since the start, and the exact size of those entries."""

        self.total_bytes = 0
        self.add_evenly(last_index, size_bytes)

    def add_evenly(self, last_index: int, size_bytes: int) -> None:
        """Count further entries of the log found at startup, of which only the total size is known."""
        count = last_index - self._counted_to
        if count <= 0:
            return
        steps = max(1, min(count, size_bytes // BUCKET_BYTES))
        begin_bytes = self._ends_bytes[-1]
        for step in range(1, steps + 1):
            self._last_indexes.append(self._counted_to + count * step // steps)
            self._ends_bytes.append(begin_bytes + size_bytes * step // steps)
        self._counted_to = last_index
        self.total_bytes += size_bytes

    def added(self, index: int, size: int) -> None:
        """Count an applied entry, unless it was in the log at the start."""
        if self._applied_after_index is None:
            self._applied_after_index = index - 1
        self._applied_bytes += size
        if index <= self._counted_to:
            return
        self._added_index = index
        self._open_bytes += size + ENTRY_OVERHEAD
        self.total_bytes += size + ENTRY_OVERHEAD
        if self._open_bytes >= BUCKET_BYTES:
            self._last_indexes.append(index)
            self._ends_bytes.append(self._ends_bytes[-1] + self._open_bytes)
            self._open_bytes = 0

    def index_to_trim_to(self, keep_bytes: int) -> int:
        """Return the highest index up to which the log can be trimmed, leaving at least `keep_bytes`. 0: none."""
        return self._last_indexes[self._count_beyond(keep_bytes)]

    def bytes_between(self, after_index: int, last_index: int) -> int:
        """Return the size of the full buckets that end after one index, and up to another."""
        return max(
            self._ends_bytes[self._count_to(last_index)] - self._ends_bytes[self._count_to(after_index)], 0
        )

    def tail_bytes(self, checkpoint_index: int) -> int:
        """Return the size of the log after a checkpoint.

        The entries that the start has found are only estimated, so a few large ones after many small ones would count
        for too little. Their replay corrects that.
        """
        estimate_bytes = self.total_bytes - self.bytes_between(0, checkpoint_index)
        is_checkpoint_of_start = checkpoint_index == self._applied_after_index
        return max(estimate_bytes, self._applied_bytes) if is_checkpoint_of_start else estimate_bytes

    def bytes_after_trim_past(self, index: int) -> int | None:
        """Return the log that the shortest trim past an index would leave. None if no full bucket ends after it."""
        count = self._count_to(index) + 1
        if count == len(self._ends_bytes):
            return None
        return self.total_bytes - (self._ends_bytes[count] - self._ends_bytes[0])

    def offset_of(self, index: int, earlier: tuple[int, int] = (0, 0)) -> int:
        """Estimate the size of all counted entries up to an index, including the trimmed ones.

        The sizes of trimmed entries are forgotten, so they are interpolated from an `earlier` index and its offset.
        """
        count = self._count_to(index)
        begin = max(self._last_indexes[count], self._trimmed_index), self._ends_bytes[count]
        if index < self._trimmed_index:
            return _interpolate(index, earlier, begin)
        if count + 1 < len(self._last_indexes):
            return _interpolate(index, begin, (self._last_indexes[count + 1], self._ends_bytes[count + 1]))
        return _interpolate(index, begin, (self._added_index, self._ends_bytes[-1] + self._open_bytes))

    def next_trim_bytes(self, keep_bytes: int) -> int:
        """Return the log size at which more could next be trimmed while leaving `keep_bytes`."""
        next_bucket_bytes = self.total_bytes - self._open_bytes + BUCKET_BYTES
        following = self._count_beyond(keep_bytes) + 1
        if following == len(self._ends_bytes):
            return next_bucket_bytes
        return min(keep_bytes + self._ends_bytes[following] - self._ends_bytes[0], next_bucket_bytes)

    def trimmed_to(self, index: int) -> None:
        count = self._count_to(index)
        self._trimmed_index = max(self._trimmed_index, self._last_indexes[count])
        self.total_bytes -= self._ends_bytes[count] - self._ends_bytes[0]
        del self._ends_bytes[:count]
        del self._last_indexes[1 : count + 1]

    def _count_to(self, index: int) -> int:
        """Count the buckets that end at or before an index."""
        return bisect_right(self._last_indexes, index, lo=1) - 1

    def _count_beyond(self, keep_bytes: int) -> int:
        """Count the oldest buckets without which the log still has `keep_bytes`."""
        return bisect_right(self._ends_bytes, self._ends_bytes[0] + self.total_bytes - keep_bytes, lo=1) - 1
