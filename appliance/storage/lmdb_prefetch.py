"""Has the kernel read exactly the pages that a scan will touch.

LMDB reads through a map, and for each missing page the kernel reads 128 KiB or more around it. Each checkpoint adds a
few blocks to each series, so most of that is waste. A page that is cached or on its way causes no such read.

Invariant: this is only advice. It follows the newest tree in the file, which need not be the reader's, and gives up at
anything unexpected. Layout: see lmdb_layout.py. One thread at a time.
"""

from __future__ import annotations

import os
import struct
import weakref
from bisect import bisect_left
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

from appliance.errors import CorruptData, DataDirectoryRefused
from appliance.limits import KIB, MIB
from appliance.storage.lmdb_files import read_metas
from appliance.storage.lmdb_layout import BIG_DATA, BRANCH, DEPTH_MAX, LEAF, NODE, PAGE_HEADER, PAGE_NUMBER

AHEAD_PART: Final = 8
AHEAD_BYTES_MAX: Final = MIB
"""A scan requests an eighth as many records ahead as it has read. So a long one makes few large reads, and one that
ends early has wasted little."""

ADVICE_BYTES: Final = 128 * KIB
"""Linux cuts an advice down to the disk's read-ahead, which is this by default."""


class Prefetcher:
    """Serves one reader of a data.mdb. It opens the file at its first use."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._file: _File | None = None

    def request_range(self, start: bytes, stop: bytes) -> Iterator[bytes]:
        """Request some more records of [start, stop) at each step, and yield the key of the last one.

        It includes the records just before and after the range, which a scan reads too.
        """
        with suppress(OSError, ValueError, OverflowError, struct.error, CorruptData, DataDirectoryRefused):
            file = self._file = self._file or _File(self._path)
            batch: list[range] = []
            batch_bytes = 0
            for count, (key, extent) in enumerate(file.walk(file.root, start, 0)):
                batch.append(extent)
                batch_bytes += len(extent)
                if key >= stop:
                    break
                if len(batch) > count // AHEAD_PART or batch_bytes >= AHEAD_BYTES_MAX:
                    file.request(batch)
                    batch, batch_bytes = [], 0
                    yield key
            file.request(batch)

    def close(self) -> None:
        if self._file is not None:
            self._file.close()


class _File:
    def __init__(self, path: Path) -> None:
        self._file = path.open("rb", buffering=0)
        self.close = weakref.finalize(self, self._file.close)
        os.posix_fadvise(self._file.fileno(), 0, 0, os.POSIX_FADV_RANDOM)
        meta = read_metas(self._file, where=path.name, file_bytes=0)
        self._page_bytes = meta.page_bytes
        _, self.root = meta.roots
        self._last_at_depth: dict[int, bytes] = {}

    def walk(self, number: int, start: bytes, depth: int) -> Iterator[tuple[bytes, range]]:
        """Yield each key from the last before `start` on, with the bytes of the file that a large value has."""
        page = self._page(number, depth)
        own_number, _, flags, lower, _ = PAGE_HEADER.unpack_from(page)
        if (
            own_number != number
            or flags not in (BRANCH, LEAF)
            or lower <= PAGE_HEADER.size
            or depth > DEPTH_MAX
        ):
            raise ValueError("the page is corrupt, or was used again")
        offsets = struct.unpack_from(f"<{(lower - PAGE_HEADER.size) // 2}H", page, PAGE_HEADER.size)
        # The first key of a branch means nothing.
        first = bisect_left(offsets, start, lo=1, key=partial(_key_at, page)) - 1
        for offset in offsets[first:]:
            low, high, node_flags, key_bytes = NODE.unpack_from(page, offset)
            if flags == BRANCH:
                yield from self.walk(low | high << 16 | node_flags << 32, start, depth + 1)
                continue
            extent = range(0)
            if node_flags & BIG_DATA:
                (value_page,) = PAGE_NUMBER.unpack_from(page, offset + NODE.size + key_bytes)
                begin = value_page * self._page_bytes
                extent = range(begin, begin + PAGE_HEADER.size + (low | high << 16))
            yield _key_at(page, offset), extent

    def _page(self, number: int, depth: int) -> bytes:
        page = self._last_at_depth.get(depth, b"")
        if not page.startswith(PAGE_NUMBER.pack(number)):
            page = os.pread(self._file.fileno(), self._page_bytes, number * self._page_bytes)
            self._last_at_depth[depth] = page
        return page

    def request(self, extents: list[range]) -> None:
        """Ask the kernel for these bytes of the file, with one read for values on adjacent pages."""
        merged: list[range] = []
        for extent in filter(None, extents):
            if merged and 0 <= extent.start - merged[-1].stop < self._page_bytes:
                merged[-1] = range(merged[-1].start, extent.stop)
            else:
                merged.append(extent)
        for extent in merged:
            for offset in extent[::ADVICE_BYTES]:
                size_bytes = min(ADVICE_BYTES, extent.stop - offset)
                os.posix_fadvise(self._file.fileno(), offset, size_bytes, os.POSIX_FADV_WILLNEED)


def _key_at(page: bytes, offset: int) -> bytes:
    _, _, _, key_bytes = NODE.unpack_from(page, offset)
    return page[offset + NODE.size : offset + NODE.size + key_bytes]
