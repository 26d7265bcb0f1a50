"""Reads the records of a damaged data.mdb page by page.

LMDB trusts its pages: a bad one ends a scan, or the process. This reader skips it, and notes the keys that it may have
held. LMDB copies a page to change it, so a free page often has an earlier version of a lost one.

Invariant: a record is given out only with a right checksum, which covers its key. The file is opened read-only.
Layout: LMDB 0.9, mdb.c (MDB_page, MDB_node), 64-bit, little-endian.
"""

from __future__ import annotations

import os
import struct
from collections.abc import Callable, Iterator
from contextlib import suppress
from io import BytesIO
from pathlib import Path
from typing import Final, NamedTuple

from appliance.errors import CorruptData, DataDirectoryRefused
from appliance.limits import KIB, MIB, PAGE_BYTES
from appliance.storage.lmdb_files import parse_meta
from appliance.storage.lmdb_layout import (
    BIG_DATA,
    BRANCH,
    LEAF,
    NO_PAGE,
    NODE,
    PAGE_HEADER,
    PAGE_NUMBER,
    MetaPage,
)
from appliance.storage.records import decode_record, has_right_checksum
from appliance.storage.remains.index import Location, RecordIndex, VersionIndex
from appliance.storage.remains.page_set import PageSet
from appliance.util.cached_property import cached_property

KEYS_STOP: Final = b"\xff"
"""A key after those of the journal and of all tables. Only a commit's trailer, which holds no data, follows it."""

_PAGE_SIZES: Final = (PAGE_BYTES, 16 * KIB, 32 * KIB)
"""The usual size, and those of the kernels whose size early releases took. LMDB makes 32 KiB of 64."""

_META_COUNT: Final = 2

_PIECE_BYTES: Final = MIB
"""The most that is read at once on the word of a node. A damaged one may claim 4 GiB."""


class KeyRange(NamedTuple):
    """The keys from `start` to before `stop`."""

    start: bytes
    stop: bytes

    def meets(self, other: KeyRange) -> bool:
        return self.start < other.stop and other.start < self.stop


ALL_KEYS: Final = KeyRange(b"", KEYS_STOP)


class _Node(NamedTuple):
    key: bytes
    value: Location
    child: int
    inline_bytes: int
    """In a leaf, the size of the value, or of the number of its first page if it has pages of its own."""


class _Page(NamedTuple):
    flags: int
    nodes: list[_Node]
    has_all_nodes: bool


class UnreliableFile:
    """A file in which a part that cannot be read is just missing. A file that does not exist is empty."""

    def __init__(self, path: Path) -> None:
        """Open the file. Raises DataDirectoryRefused if this user may not read it."""
        self._descriptor = -1
        self.size_bytes = 0
        try:
            self._descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
            self.size_bytes = os.fstat(self._descriptor).st_size
        except PermissionError as error:
            raise DataDirectoryRefused(f"{path} cannot be read: {error.strerror}; use sudo") from error
        except OSError:
            pass

    def read(self, offset: int, size_bytes: int) -> bytes:
        """Read `size_bytes` at an offset. Return b"" on an error, or if the range lies beyond the end of the file."""
        if offset + size_bytes <= self.size_bytes:
            with suppress(OSError):
                return os.pread(self._descriptor, size_bytes, offset)
        return b""

    def close(self) -> None:
        if self._descriptor >= 0:
            os.close(self._descriptor)
            self._descriptor = -1


class LmdbPages:
    """The sound records of a data.mdb, as of the newest commit whose meta page is left."""

    def __init__(
        self,
        path: Path,
        *,
        prefixes: tuple[bytes, ...] = (b"",),
        scratch: Path | None = None,
        count_read: Callable[[int], None] = lambda _: None,
    ) -> None:
        """Walk the file's tree, and collect the records with valid checksums and the key ranges that are lost.

        prefixes: the records of other keys are not read, and count as lost. scratch: a folder for the index of the
        keys, which is otherwise in memory. count_read: gets the size of each record that is read, and may raise to end
        the work. Raises StorageFailed, and DataDirectoryRefused, also for a later version's data.
        """
        self._count_read = count_read
        self._prefixes = prefixes
        self._scratch = scratch
        self.records = RecordIndex(scratch)
        self._file = UnreliableFile(path)
        self.lost: list[KeyRange] = []
        """The keys of which records may be missing."""

        self.page_bytes = self._find_page_bytes()
        self._page_count = self._file.size_bytes // self.page_bytes
        self._tree = PageSet(self._page_count)
        self._value_pages = PageSet(self._page_count)
        """The pages of the tree's large values. They are most of a store, and a search for leaves skips them."""

        metas = [meta for number in range(_META_COUNT) if (meta := self._meta(number * self.page_bytes))]
        self.is_newest = len(metas) == _META_COUNT and abs(metas[0].transaction - metas[1].transaction) <= 1
        """False if a later commit may have been lost with its meta page."""

        try:
            if metas:
                self._read_tree(max(metas, key=lambda meta: meta.transaction))
            else:
                self.lost.append(ALL_KEYS)
        except BaseException:
            self.close()
            raise

    def record(self, location: Location) -> bytes:
        """Read the bytes of a record, with its envelope, from the file."""
        record = self._file.read(*location)
        self._count_read(len(record))
        return record

    @cached_property
    def stale(self) -> VersionIndex:
        """The sound records in pages outside the tree: earlier versions, deleted ones, and those of a lost commit."""
        found = VersionIndex(self._scratch)
        for number in self._unreached_pages():
            for node in self._sound_nodes(number):
                found.add(node.key, node.value)
        return found

    def close(self) -> None:
        self._file.close()

    def _find_page_bytes(self) -> int:
        if meta := self._meta(0):
            return meta.page_bytes
        # Each page begins with its number.
        for size in _PAGE_SIZES:
            if any(self._file.read(n * size, PAGE_NUMBER.size) == PAGE_NUMBER.pack(n) for n in range(1, 16)):
                return size
        return PAGE_BYTES

    def _meta(self, offset: int) -> MetaPage | None:
        try:
            return parse_meta(BytesIO(self._file.read(offset, PAGE_BYTES)), 0, where="", file_bytes=0)
        except (CorruptData, DataDirectoryRefused):
            return None

    def _read_tree(self, meta: MetaPage) -> None:
        free_root, root = meta.roots
        has_damaged_node = self._read_records(root)
        free = self._free_pages(free_root)
        if free is not None and not free.isdisjoint(self._tree):
            # A branch may lead to an earlier version of a page, whose records have right checksums.
            self.lost = [ALL_KEYS]
            return
        if len(self.records) < meta.record_count and free is not None:
            # The leaves below a bad branch are still there. They are the pages that are neither reached nor free.
            for number in self._unreached_pages():
                if number <= meta.last_page and number not in free:
                    self._tree.add(number)
                    for node in self._sound_nodes(number):
                        if node.key not in self.records:
                            self.records[node.key] = node.value
        # In a damaged leaf, the remains of a deleted record can make up the count.
        if len(self.records) == meta.record_count and not has_damaged_node:
            self.lost.clear()
        elif not self.lost:
            self.lost.append(ALL_KEYS)

    def _unreached_pages(self) -> Iterator[int]:
        numbers = range(_META_COUNT, self._page_count)
        return (
            page_number
            for page_number in numbers
            if page_number not in self._value_pages and page_number not in self._tree
        )

    def _note_value_pages(self, node: _Node) -> None:
        offset, size_bytes = node.value
        if node.inline_bytes < size_bytes <= _PIECE_BYTES:
            last = (offset + size_bytes - 1) // self.page_bytes
            self._value_pages.update(range(offset // self.page_bytes, last + 1))

    def _leaf_nodes(self, root: int) -> Iterator[_Node | None]:
        """Yield the nodes of a tree's leaves in the order of their keys, and None where some are missing."""
        pending: list[int | None] = [] if root == NO_PAGE else [root]
        while pending:
            number = pending.pop()
            if number is None or number in self._tree or not (page := self._page(number)).nodes:
                yield None
                continue
            self._tree.add(number)
            missing = [] if page.has_all_nodes else [None]
            if page.flags == LEAF:
                yield from [*page.nodes, *missing]
            else:
                pending += reversed([*(node.child for node in page.nodes), *missing])

    def _read_records(self, root: int) -> bool:
        """Add the tree's valid records to `records`, and the gaps to `lost`. Return whether a record was damaged.

        Only valid neighbours bound what is lost: no other key has a right checksum.
        """
        has_damaged_node = False
        start = b""
        is_missing_some = False
        for node in self._leaf_nodes(root):
            if node is not None and not node.key.startswith(self._prefixes):
                self._note_value_pages(node)
            if node is None or not self._is_sound(node):
                has_damaged_node |= node is not None
                is_missing_some = True
                continue
            self.records[node.key] = node.value
            self._note_value_pages(node)
            if node.key < start:
                # A damaged pointer has led elsewhere, so neighbours prove nothing.
                self.lost.append(ALL_KEYS)
            elif is_missing_some:
                self.lost.append(KeyRange(start, node.key))
            start = node.key + b"\0"
            is_missing_some = False
        if is_missing_some:
            self.lost.append(KeyRange(start, KEYS_STOP))
        return has_damaged_node

    def _free_pages(self, root: int) -> PageSet | None:
        """Return the numbers in LMDB's tree of free pages, or None if that is damaged too."""
        free = PageSet(self._page_count)
        for node in self._leaf_nodes(root):
            if node is None or not node.value.size_bytes or node.value.size_bytes % PAGE_NUMBER.size:
                return None
            numbers = (
                page_number
                for piece in self._pieces(node.value)
                for (page_number,) in PAGE_NUMBER.iter_unpack(piece)
            )
            try:
                count = next(numbers)
                free.update(number for place, number in enumerate(numbers) if place < count)
            except CorruptData:
                return None
        return free

    def _pieces(self, location: Location) -> Iterator[bytes]:
        """Yield the bytes at a location in pieces. Raises CorruptData if some cannot be read."""
        end = location.offset + location.size_bytes
        if end > self._file.size_bytes:
            raise CorruptData(f"byte {end}", "it lies beyond the file")
        for offset in range(location.offset, end, _PIECE_BYTES):
            if not (piece := self._file.read(offset, min(end - offset, _PIECE_BYTES))):
                raise CorruptData(f"byte {offset}", "it cannot be read")
            yield piece

    def _sound_nodes(self, number: int) -> list[_Node]:
        page = self._page(number)
        return [node for node in page.nodes if self._is_sound(node)] if page.flags == LEAF else []

    def _is_sound(self, node: _Node) -> bool:
        """Return whether the record is wanted and has a right checksum. Raises WrittenByNewer."""
        if not node.key.startswith(self._prefixes):
            return False
        try:
            if node.value.size_bytes > _PIECE_BYTES and not has_right_checksum(
                node.key, self._pieces(node.value)
            ):
                return False
            decode_record(node.key, self.record(node.value), where=f"record {node.key.hex()}")
        except CorruptData:
            return False
        return True

    def _page(self, number: int) -> _Page:
        """Parse a branch or a leaf page into its nodes. Any other or unreadable page has none."""
        offset = number * self.page_bytes
        page = self._file.read(offset, self.page_bytes)
        if not page:
            return _Page(0, [], has_all_nodes=False)
        own_number, _, flags, lower, upper = PAGE_HEADER.unpack_from(page)
        if own_number != number or flags not in (BRANCH, LEAF) or not PAGE_HEADER.size <= lower <= len(page):
            return _Page(0, [], has_all_nodes=False)
        pointers = struct.unpack_from(f"<{(lower - PAGE_HEADER.size) // 2}H", page, PAGE_HEADER.size)
        nodes = [self._node(page, offset, min(at, len(page) - NODE.size)) for at in pointers]
        # LMDB packs the nodes without gaps from `upper` to the end, each to an even size.
        sizes_bytes = [NODE.size + len(node.key) + node.inline_bytes * (flags == LEAF) for node in nodes]
        return _Page(flags, nodes, upper + sum(size + size % 2 for size in sizes_bytes) >= len(page))

    def _node(self, page: bytes, page_offset: int, at: int) -> _Node:
        """Parse the node at offset `at` of a page. In a damaged page it is nonsense, which its checksum shows."""
        low, high, flags, key_bytes = NODE.unpack_from(page, at)
        value_at = at + NODE.size + key_bytes
        size_bytes = low | high << 16
        is_big = flags == BIG_DATA
        if is_big:
            first_page = int.from_bytes(page[value_at : value_at + PAGE_NUMBER.size], "little")
            value = Location(first_page * self.page_bytes + PAGE_HEADER.size, size_bytes)
        else:
            value = Location(page_offset + value_at, size_bytes if size_bytes < len(page) else 0)
        inline_bytes = PAGE_NUMBER.size if is_big else value.size_bytes
        return _Node(page[at + NODE.size : value_at], value, size_bytes | flags << 32, inline_bytes)


class LmdbLookup(LmdbPages):
    """Reads only the pages from the root to one key, so that its cost does not grow with the file."""

    def __init__(self, path: Path, key: bytes) -> None:
        """Collect the key's record, if there is one. Raises CorruptData if damage leaves that open."""
        self._key = key
        super().__init__(path)
        if self.lost or not self.is_newest:
            self.close()
            raise CorruptData(str(path), f"the record {key.hex()} cannot be looked up")

    def _read_tree(self, meta: MetaPage) -> None:
        _, number = meta.roots
        while number != NO_PAGE:
            page = self._page(number)
            if number in self._tree or not (page.nodes and page.has_all_nodes):
                self.lost.append(ALL_KEYS)
                return
            self._tree.add(number)
            if page.flags == LEAF:
                self._read_leaf(page)
                return
            # The first node of a branch has no key.
            first, *others = page.nodes
            number = [first, *(node for node in others if node.key <= self._key)][-1].child

    def _read_leaf(self, page: _Page) -> None:
        # Only sound neighbours prove that a key is absent.
        wanted = [node for node in page.nodes if node.key == self._key] or page.nodes
        for node in wanted:
            if self._is_sound(node):
                self.records[node.key] = node.value
            else:
                self.lost.append(ALL_KEYS)
