"""A bound on the total size of something that each series may have, such as its origins or its labels.

Each series has some bytes of its own, which are enough for usual programs. All series share a pool for the rest. So
one writer with long tags can use up the pool, but never the space of an ordinary new series.

Invariant: `used_bytes` follows from the present series alone. A store that is above the bound opens whole, and can
only shrink. Loop thread only.
"""

from __future__ import annotations

from collections.abc import Iterable


class SharedBytes:
    def __init__(self, own_bytes: int, shared_bytes: int) -> None:
        self.own_bytes = own_bytes
        self.shared_bytes = shared_bytes
        self.used_bytes = 0
        """The part of the pool that is taken."""

        self.is_enforced = False

    def growth(self, before_bytes: int, after_bytes: int) -> int:
        """Return how much more of the pool a series needs when its size changes."""
        return max(after_bytes, self.own_bytes) - max(before_bytes, self.own_bytes)

    def fits(self, growth_bytes: int) -> bool:
        return (
            growth_bytes <= 0 or not self.is_enforced or self.used_bytes + growth_bytes <= self.shared_bytes
        )

    def add(self, sizes: Iterable[int]) -> None:
        self.used_bytes += self._excess(sizes)

    def remove(self, sizes: Iterable[int]) -> None:
        self.used_bytes -= self._excess(sizes)

    def _excess(self, sizes: Iterable[int]) -> int:
        own_bytes = self.own_bytes
        return sum(size - own_bytes for size in sizes if size > own_bytes)
