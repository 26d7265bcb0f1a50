"""Holds and sorts a line of text for each series, in little memory.

Invariant: no object is kept per line. Lines hold no line feed.
"""

from __future__ import annotations

import heapq
import re
import zlib
from collections.abc import AsyncIterator, Iterable, Iterator, Sequence
from functools import lru_cache
from io import BytesIO
from itertools import chain, groupby
from typing import Final

from appliance.api.sorting import BLOCK_SIZE
from appliance.node.yielding import yielding
from appliance.util.batched import batched

_NUMBER: Final = re.compile("[0-9]+")
_NUMBERS_MAX: Final = 6
"""The numbers of a name that sort by their size. It bounds the work for a long hexadecimal id."""


def natural_key(text: str) -> str:
    """Put the length of each number before it, so that pump-2 sorts before pump-10."""
    return _NUMBER.sub(lambda number: f"{len(number[0]):03}{number[0]}", text, _NUMBERS_MAX)


def from_natural_key(key: str) -> str:
    return _NUMBER.sub(lambda number: number[0][3:], key, _NUMBERS_MAX)


class PackedLines:
    """Lines, as compressed texts of BLOCK_SIZE each. Similar names shrink to a fifth."""

    def __init__(self) -> None:
        self._packed: list[bytes] = []
        self.count = 0

    def extend(self, lines: Sequence[str]) -> None:
        """Append one compressed block of lines. Only the last block may have fewer than BLOCK_SIZE."""
        assert not self.count % BLOCK_SIZE
        self._packed.append(zlib.compress("\n".join(lines).encode(), zlib.Z_BEST_SPEED))
        self.count += len(lines)

    def texts(self) -> Iterator[str]:
        """Yield BLOCK_SIZE lines at a time, joined by line feeds."""
        return map(_text_of, self._packed)

    def __iter__(self) -> Iterator[str]:
        return chain.from_iterable(text.split("\n") for text in self.texts())

    def at(self, indexes: Iterable[int]) -> Iterator[str]:
        for number, within in groupby(indexes, lambda index: index // BLOCK_SIZE):
            lines = _lines_of(self._packed[number])
            yield from (lines[index % BLOCK_SIZE] for index in within)


async def lines_in_order(lines: Iterable[str | None]) -> AsyncIterator[list[str]]:
    """Merge-sort lines without blocking the event loop, and yield them BLOCK_SIZE at a time.

    Items that are None are dropped. It needs a third of the memory of `in_order`.
    """
    # UTF-8 sorts as the characters do.
    runs = [
        BytesIO(b"".join(sorted([f"{line}\n".encode() for line in part if line])))
        async for part in yielding(batched(lines, BLOCK_SIZE))
    ]
    async for merged in yielding(batched(heapq.merge(*runs), BLOCK_SIZE)):
        yield b"".join(merged)[:-1].decode().split("\n")


@lru_cache(maxsize=2)
def _lines_of(packed: bytes) -> list[str]:
    """Decompress a block into its lines. It is cached, because each tile of Home reads one block several times."""
    return _text_of(packed).split("\n")


def _text_of(packed: bytes) -> str:
    return zlib.decompress(packed).decode()
