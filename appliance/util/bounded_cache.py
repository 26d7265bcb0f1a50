"""A cache whose values together stay below a number of bytes."""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable, Hashable
from typing import Generic, TypeVar

Key = TypeVar("Key", bound=Hashable)
Value = TypeVar("Value")


class BoundedCache(Generic[Key, Value]):
    """A cache with a limit in bytes and FIFO eviction. Not thread-safe."""

    def __init__(self, bytes_max: int) -> None:
        self._bytes_max = bytes_max
        self._sizes: OrderedDict[Key, int] = OrderedDict()
        self._values: dict[Key, Value] = {}
        self.get: Callable[[Key], Value | None] = self._values.get
        """Returns a value, or None. It is the dict's own method, because each write of a sensor calls it."""

        self.size_bytes = 0

    def __len__(self) -> int:
        return len(self._values)

    def put(self, key: Key, value: Value, size_bytes: int) -> None:
        """Insert or replace a value, and evict the oldest ones above the limit. size_bytes: of key and value."""
        self.size_bytes += size_bytes - self._sizes.pop(key, 0)
        self._values[key], self._sizes[key] = value, size_bytes
        while self.size_bytes > self._bytes_max:
            dropped, dropped_bytes = self._sizes.popitem(last=False)
            del self._values[dropped]
            self.size_bytes -= dropped_bytes

    def put_even_if_oversized(self, key: Key, value: Value, size_bytes: int) -> None:
        """Insert a value that many readers want next, and that each would otherwise make for itself.

        It counts as at most three quarters of the limit. So the cache holds only one such value, and the next small
        ones do not evict it.
        """
        self.put(key, value, min(size_bytes, self._bytes_max * 3 // 4))

    def clear(self) -> None:
        self._sizes.clear()
        self._values.clear()
        self.size_bytes = 0
