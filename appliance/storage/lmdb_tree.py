"""Walks the two B-trees of a data.mdb with plain reads, so that damage is an error and not a signal.

Invariant: in a file that passes, LMDB follows no pointer out of a page or the file, finds every key by its search, and
reuses no page that is in use. Memory: one byte for each page.

py-lmdb has a verifier too. It reads a page of every large value, which is most of a store, and takes a free list that
LMDB has shrunk in place for damage.
"""

from __future__ import annotations

import os
import struct
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from itertools import pairwise
from typing import Final, NamedTuple

from appliance.errors import CorruptData
from appliance.limits import MIB
from appliance.storage.lmdb_layout import (
    BIG_DATA,
    BRANCH,
    DEPTH_MAX,
    INTEGER_KEYS,
    LEAF,
    NO_PAGE,
    NODE,
    OVERFLOW,
    OVERFLOW_HEADER,
    PAGE_HEADER,
    PAGE_NUMBER,
    Database,
    MetaPage,
    value_page_count,
)
from appliance.storage.records import REBUILD_HINT
from appliance.storage.store import ABOVE_ALL_KEYS

READ_BYTES_MAX: Final = MIB
"""Adjacent pages are read together up to this size, because an SD card makes only about 2,000 reads a second."""

UNWRITTEN_PAGES_MAX: Final = 1 << 20
"""The most pages beyond the file's end. LMDB never writes those that one transaction takes and frees."""


class LargeValue(NamedTuple):
    """A value that lies on overflow pages of its own."""

    page: int
    size_bytes: int
    key: bytes


class Leaf(NamedTuple):
    """The records of a leaf page. `inline` has keys with their values."""

    inline: list[tuple[bytes, bytes]]
    large: list[LargeValue]


class TreeWalk:
    """One walk of a file. Each method raises CorruptData at the first damage."""

    def __init__(
        self, descriptor: int, meta: MetaPage, *, where: str, count_read: Callable[[int], None]
    ) -> None:
        """count_read: gets the bytes of each read, and may raise to end the walk."""
        self._descriptor = descriptor
        self._meta = meta
        self._page_bytes = meta.page_bytes
        self._where = where
        self._count_read = count_read
        self._leaves_to_skip = 0
        self._file_pages = os.fstat(descriptor).st_size // meta.page_bytes
        if not 1 <= meta.last_page < self._file_pages + UNWRITTEN_PAGES_MAX:
            raise self._damage(f"its last page is {meta.last_page}, and it holds {self._file_pages}")
        if (meta.free.flags, meta.main.flags, meta.main.pad) != (INTEGER_KEYS, 0, 0):
            raise self._damage("its meta page has wrong flags")
        self._is_claimed = bytearray(meta.last_page + 1)
        self._claim_used(0, 2)

    def check_free_list(self) -> None:
        """Check the tree of free pages, which has a list for each recent transaction."""
        found: Counter[str] = Counter()
        for leaf in self._leaves_of(self._meta.free, found):
            for key, numbers in leaf.inline:
                self._claim_free(key, numbers)
            for value in leaf.large:
                ((_, numbers, page_count),) = self._read_overflow([value])
                # LMDB shrinks a list in place, and leaves it the pages that it had.
                self._claim_used(value.page, page_count)
                found["overflow_pages"] += page_count
                self._claim_free(value.key, numbers)
        self._compare_counts(self._meta.free, found)

    def leaves(self, *, skipped_count: int = 0) -> Iterator[Leaf]:
        """Check the tree of records, and yield its leaves in key order. It reads no large value.

        Such a value must have just the pages that it needs. So a writer that puts a key twice in one transaction
        deletes it in between.

        skipped_count: about so many of the first leaves are not read. The tree's counts cannot be compared then.
        """
        found: Counter[str] = Counter()
        self._leaves_to_skip = skipped_count
        for leaf in self._leaves_of(self._meta.main, found):
            for value in leaf.large:
                page_count = value_page_count(value.size_bytes, self._page_bytes)
                self._claim_used(value.page, page_count)
                found["overflow_pages"] += page_count
            yield leaf
        if not skipped_count:
            self._compare_counts(self._meta.main, found)

    def read_values(self, values: Sequence[LargeValue]) -> Iterator[tuple[bytes, bytes]]:
        """Yield key and content of large values from `leaves`, in the order of the file."""
        for value, content, page_count in self._read_overflow(sorted(values)):
            if page_count != value_page_count(value.size_bytes, self._page_bytes):
                raise self._damage(f"the value at page {value.page} claims {page_count} pages")
            yield value.key, content

    def leaked_page_count(self) -> int:
        """Return the pages that are neither used nor free, after both trees were walked."""
        return self._is_claimed.count(0)

    def _leaves_of(self, tree: Database, found: Counter[str]) -> Iterator[Leaf]:
        if tree.depth > DEPTH_MAX or (tree.root == NO_PAGE) != (tree.depth == 0):
            raise self._damage(f"a tree claims {tree.depth} levels")
        if tree.root != NO_PAGE:
            yield from self._descend(tree, [tree.root], [b"", ABOVE_ALL_KEYS], tree.depth, found)

    def _descend(
        self, tree: Database, numbers: list[int], bounds: list[bytes], height: int, found: Counter[str]
    ) -> Iterator[Leaf]:
        """Yield the leaves below sibling pages. The keys of numbers[i] lie in [bounds[i], bounds[i + 1])."""
        for number in numbers:
            self._claim_used(number, 1)
        if height == 1:
            self._leaves_to_skip -= len(numbers)
            if self._leaves_to_skip >= 0:
                return
        ascending = sorted(numbers)
        pages = dict(zip(ascending, self._read_extents([(number, 1) for number in ascending]), strict=True))
        for number, (low, high) in zip(numbers, pairwise(bounds), strict=True):
            if height == 1:
                leaf, keys = self._parse_leaf(number, pages[number])
                self._ordered(tree, number, keys, low, high)
                found["leaf_pages"] += 1
                found["entries"] += len(keys)
                yield leaf
            else:
                children, keys = self._parse_branch(number, pages[number])
                # The first key of a branch means nothing.
                separators = self._ordered(tree, number, keys[1:], low, high)
                found["branch_pages"] += 1
                yield from self._descend(tree, children, [low, *separators, high], height - 1, found)

    def _ordered(
        self, tree: Database, number: int, keys: list[bytes], low: bytes, high: bytes
    ) -> list[bytes]:
        """Check that a page's keys ascend within [low, high), and return them in a form that sorts as in LMDB."""
        if tree.flags == INTEGER_KEYS:
            keys = [key[::-1] for key in keys]
        if keys and (keys[0] < low or any(key >= following for key, following in pairwise([*keys, high]))):
            raise self._damage(f"the keys of page {number} are out of order")
        return keys

    def _node_offsets(self, number: int, page: bytes, kind: int) -> tuple[int, ...]:
        own_number, _, flags, lower, upper = PAGE_HEADER.unpack_from(page)
        count, rest = divmod(lower - PAGE_HEADER.size, 2)
        if (own_number, flags) != (number, kind) or count < 1 or rest or not lower <= upper <= len(page):
            raise self._damage(f"page {number} has a wrong header")
        offsets = struct.unpack_from(f"<{count}H", page, PAGE_HEADER.size)
        if min(offsets) < upper or max(offsets) + NODE.size > len(page):
            raise self._damage(f"a node lies outside of page {number}")
        return offsets

    def _parse_branch(self, number: int, page: bytes) -> tuple[list[int], list[bytes]]:
        children, keys = [], []
        for offset in self._node_offsets(number, page, BRANCH):
            low, middle, high, key_bytes = NODE.unpack_from(page, offset)
            key_end = offset + NODE.size + key_bytes
            if key_end > len(page):
                raise self._damage(f"page {number} has a corrupt node")
            children.append(low | middle << 16 | high << 32)
            keys.append(page[offset + NODE.size : key_end])
        return children, keys

    def _parse_leaf(self, number: int, page: bytes) -> tuple[Leaf, list[bytes]]:
        leaf, keys = Leaf([], []), []
        for offset in self._node_offsets(number, page, LEAF):
            low, high, flags, key_bytes = NODE.unpack_from(page, offset)
            size_bytes = low | high << 16
            key_end = offset + NODE.size + key_bytes
            key = page[offset + NODE.size : key_end]
            keys.append(key)
            if flags == BIG_DATA and key_end + PAGE_NUMBER.size <= len(page):
                leaf.large.append(LargeValue(PAGE_NUMBER.unpack_from(page, key_end)[0], size_bytes, key))
            elif flags == 0 and key_end + size_bytes <= len(page):
                leaf.inline.append((key, page[key_end : key_end + size_bytes]))
            else:
                raise self._damage(f"page {number} has a corrupt node")
        return leaf, keys

    def _read_overflow(self, values: Sequence[LargeValue]) -> Iterator[tuple[LargeValue, bytes, int]]:
        """Yield each value with its content, and with the count of pages that its header names."""
        extents = [(value.page, value_page_count(value.size_bytes, self._page_bytes)) for value in values]
        for value, pages in zip(values, self._read_extents(extents), strict=True):
            own_number, _, flags, page_count = OVERFLOW_HEADER.unpack_from(pages)
            if (own_number, flags) != (value.page, OVERFLOW) or page_count * self._page_bytes < len(pages):
                raise self._damage(f"page {value.page} has a wrong header")
            yield value, pages[OVERFLOW_HEADER.size : OVERFLOW_HEADER.size + value.size_bytes], page_count

    def _read_extents(self, extents: Sequence[tuple[int, int]]) -> Iterator[bytes]:
        """Yield the content of each (first page, page count), with one read for those that follow each other."""
        run: list[tuple[int, int]] = []
        for first, count in extents:
            if run and (first != sum(run[-1]) or (first - run[0][0]) * self._page_bytes >= READ_BYTES_MAX):
                yield from self._read_run(run)
                run = []
            run.append((first, count))
        if run:
            yield from self._read_run(run)

    def _read_run(self, run: Sequence[tuple[int, int]]) -> Iterator[bytes]:
        start, stop = run[0][0], sum(run[-1])
        self._check_in_file(stop - 1)
        content = read_exactly(
            self._descriptor, start * self._page_bytes, (stop - start) * self._page_bytes, where=self._where
        )
        self._count_read(len(content))
        for first, count in run:
            offset = (first - start) * self._page_bytes
            yield content[offset : offset + count * self._page_bytes]

    def _claim_free(self, key: bytes, record: bytes) -> None:
        """Claim the pages of a list: their count, and then their numbers in descending order."""
        transaction = int.from_bytes(key, "little")
        is_key_sound = len(key) == PAGE_NUMBER.size and 1 <= transaction <= self._meta.transaction
        if not is_key_sound or not record or len(record) % PAGE_NUMBER.size:
            raise self._damage(f"the free list {transaction} has a wrong key or size")
        numbers = memoryview(record).cast("Q")
        # LMDB reserves lists before it knows their content, and may leave one empty.
        if numbers[0] not in (0, len(numbers) - 1):
            raise self._damage(f"the free list {transaction} has a wrong count")
        previous = len(self._is_claimed)
        for number in numbers[1 : 1 + numbers[0]]:
            if number >= previous or self._is_claimed[number]:
                raise self._damage(f"the free list {transaction} wrongly names page {number}")
            self._is_claimed[number] = 1
            previous = number

    def _claim_used(self, first: int, count: int) -> None:
        self._check_in_file(first + count - 1)
        if self._is_claimed[first : first + count] != bytes(count):
            raise self._damage(f"page {first} is used twice, or is also free")
        self._is_claimed[first : first + count] = b"\1" * count

    def _check_in_file(self, number: int) -> None:
        if number >= self._file_pages:
            raise self._damage(f"it uses page {number}, and holds only {self._file_pages}")

    def _compare_counts(self, tree: Database, found: Counter[str]) -> None:
        for name in ("branch_pages", "leaf_pages", "overflow_pages", "entries"):
            if found[name] != getattr(tree, name):
                raise self._damage(
                    f"a tree has {found[name]} {name.replace('_', ' ')}, not {getattr(tree, name)}"
                )

    def _damage(self, finding: str) -> CorruptData:
        return CorruptData(self._where, f"corrupt or cut short: {finding}; {REBUILD_HINT}")


def read_exactly(descriptor: int, offset: int, size_bytes: int, *, where: str) -> bytes:
    """Read a range that lies within a file. Raises CorruptData for an unreadable sector."""
    content = b""
    try:
        # A read that meets a bad sector returns what lies before it. Only the next one fails.
        while len(content) < size_bytes:
            part = os.pread(descriptor, size_bytes - len(content), offset + len(content))
            if not part:
                raise CorruptData(where, f"cut short at byte {offset + len(content)}; {REBUILD_HINT}")
            content += part
    except OSError as error:
        raise CorruptData(
            where, f"unreadable near byte {offset + len(content)}: {error.strerror}; {REBUILD_HINT}"
        ) from error
    return content
