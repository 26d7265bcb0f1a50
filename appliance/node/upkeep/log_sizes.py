"""Approximate size of the log between two indexes, to decide how much of it to keep.

Entries are counted in buckets of BUCKET_BYTES, so that a year of log costs a few kilobytes of memory.
"""

from __future__ import annotations

from collections import deque

from appliance.limits import KIB

BUCKET_BYTES = 256 * KIB
"""The granularity of trimming. Smaller buckets would cost more memory and more trims."""

ENTRY_OVERHEAD = 64
"""Key, checksum and page overhead of an entry."""


class LogSizes:
    def __init__(self, *, first_index: int, last_index: int, size_bytes: int) -> None:
        """Start with the log found at startup, whose `size_bytes` are taken as evenly spread over its entries."""
        self._buckets: deque[tuple[int, int]] = deque()
        """The last index and the size of each full bucket, oldest first."""

        self._open_bytes = 0
        self._counted_to = last_index
        self.total_bytes = 0
        count = last_index - first_index + 1
        if count > 0:
            steps = max(1, min(count, size_bytes // BUCKET_BYTES))
            for step in range(1, steps + 1):
                self._buckets.append((first_index - 1 + count * step // steps, size_bytes // steps))
            self.total_bytes = size_bytes

    def added(self, index: int, size: int) -> None:
        """Count an applied entry, unless it was in the log at the start."""
        if index <= self._counted_to:
            return
        self._open_bytes += size + ENTRY_OVERHEAD
        self.total_bytes += size + ENTRY_OVERHEAD
        if self._open_bytes >= BUCKET_BYTES:
            self._buckets.append((index, self._open_bytes))
            self._open_bytes = 0

    def index_to_trim_to(self, keep_bytes: int) -> int:
        """Return the highest index up to which the log can be trimmed, leaving at least `keep_bytes`. 0: none."""
        over = self.total_bytes - keep_bytes
        index = 0
        for last_index, size in self._buckets:
            if size > over:
                break
            over -= size
            index = last_index
        return index

    def bytes_between(self, after_index: int, last_index: int) -> int:
        """Return the size of the full buckets that end after one index, and up to another."""
        return sum(size for end, size in self._buckets if after_index < end <= last_index)

    def next_trim_bytes(self, keep_bytes: int) -> int:
        """Return the log size at which more could next be trimmed while leaving `keep_bytes`."""
        next_bucket_bytes = self.total_bytes - self._open_bytes + BUCKET_BYTES
        due_bytes = keep_bytes
        for _, size in self._buckets:
            due_bytes += size
            if due_bytes > self.total_bytes:
                return min(due_bytes, next_bucket_bytes)
        return next_bucket_bytes

    def trimmed_to(self, index: int) -> None:
        while self._buckets and self._buckets[0][0] <= index:
            self.total_bytes -= self._buckets.popleft()[1]
