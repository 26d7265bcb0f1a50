"""A set of a file's page numbers, with one bit for each page. A store of 40 GB has ten million."""

from __future__ import annotations

from collections.abc import Iterable, Iterator


class PageSet:
    def __init__(self, page_count: int) -> None:
        self._page_count = page_count
        self._bits = bytearray(page_count // 8 + 1)

    def add(self, number: int) -> None:
        """Add a page, unless it lies beyond the file."""
        if number < self._page_count:
            self._bits[number // 8] |= 1 << number % 8

    def update(self, numbers: Iterable[int]) -> None:
        for number in numbers:
            self.add(number)

    def isdisjoint(self, other: PageSet) -> bool:
        return not int.from_bytes(self._bits, "little") & int.from_bytes(other._bits, "little")

    def __contains__(self, number: int) -> bool:
        return number < self._page_count and bool(self._bits[number // 8] & 1 << number % 8)

    def __iter__(self) -> Iterator[int]:
        return (number for number in range(self._page_count) if number in self)
