"""A cache whose values together stay below a number of bytes."""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Hashable
from typing import Generic, TypeVar

Key = TypeVar("Key", bound=Hashable)
Value = TypeVar("Value")


class BoundedCache(Generic[Key, Value]):
    """A cache with a limit in bytes and FIFO eviction. Not thread-safe."""

    def __init__(self, bytes_max: int) -> None:
        self._bytes_max = bytes_max
        self._kept: OrderedDict[Key, tuple[Value, int]] = OrderedDict()
        self.size_bytes = 0

    def __len__(self) -> int:
        return len(self._kept)

    def get(self, key: Key) -> Value | None:
        kept = self._kept.get(key)
        return None if kept is None else kept[0]

    def put(self, key: Key, value: Value, size_bytes: int) -> None:
        """Insert or replace a value, and evict the oldest ones above the limit. size_bytes: of key and value."""
        if (replaced := self._kept.pop(key, None)) is not None:
            self.size_bytes -= replaced[1]
        self._kept[key] = value, size_bytes
        self.size_bytes += size_bytes
        while self.size_bytes > self._bytes_max:
            _, (_, dropped_bytes) = self._kept.popitem(last=False)
            self.size_bytes -= dropped_bytes

    def put_even_if_oversized(self, key: Key, value: Value, size_bytes: int) -> None:
        """Insert a value that many readers want next, and that each would otherwise make for itself.

        It counts as at most three quarters of the limit. So the cache holds only one such value, and the next small
        ones do not evict it.
        """
        self.put(key, value, min(size_bytes, self._bytes_max * 3 // 4))

    def clear(self) -> None:
        self._kept.clear()
        self.size_bytes = 0
