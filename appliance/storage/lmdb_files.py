"""Checks a data.mdb before LMDB maps it: a file cut short would end the process with SIGBUS.

Invariant: a file that passes can be mapped and read without a read beyond its end. Both meta pages
must be LMDB's; the newer one says how many pages there are. A file shorter than that may still be
whole (pages taken and freed within one transaction are never written: measured), so its tree is
walked by py-lmdb's offline verifier and its reach is measured (lmdb_extents.py). Any file up to
WALK_BYTES_MAX is walked: flipped bits in a page's header are found here, not by a crash in LMDB.
A longer file is walked if it is suspect, as after such a crash. Otherwise its size and meta pages have to do.
The verifier takes a large value overwritten within one transaction for damage (measured), so a writer
that writes a key twice in a transaction deletes it in between.
Called once for each open. Source: LMDB 0.9, mdb.c (MDB_page, MDB_meta); evidence: a data.mdb cut
to half kills the process that scans it.
"""

from __future__ import annotations

import struct
from collections.abc import Callable
from pathlib import Path
from typing import BinaryIO, Final

import lmdb.verify
from msgspec import Struct

from appliance.errors import CorruptData, DataDirectoryRefused
from appliance.limits import MIB
from appliance.storage.files import file_errors
from appliance.storage.lmdb_extents import NO_PAGE, reach_bytes
from appliance.storage.records import REBUILD_HINT

DATA_FILE: Final = "data.mdb"
LMDB_FORMAT: Final = 1
"""The format that LMDB 0.9 writes; 1.0 writes 3."""

WALK_BYTES_MAX: Final = 128 * MIB
"""The size up to which every file is walked. A PC takes 36 us per leaf page, 1 s for such a file of small entries."""

_MAGIC: Final = 0xBEEFC0DE
_META_FLAG: Final = 0x08
_PAGE_HEADER: Final = struct.Struct("<QHHI")
"""pgno, pad, flags, lower and upper (0.9, 64-bit, little-endian: arm64 and amd64)."""

_META: Final = struct.Struct("<IIQQ48s48sQQ")
"""magic, version, address, mapsize, free DB (its md_pad is the page size), main DB, last_pg, txnid."""

_DATABASE: Final = struct.Struct("<IHHQQQQQ")
"""pad, flags, depth, branch pages, leaf pages, overflow pages, entries, root."""

_MAGIC_AND_VERSION: Final = struct.Struct("<II")
_HEADER_BYTES_OF_1_0: Final = 24
_PAGE_BYTES_ALLOWED: Final = frozenset(1 << shift for shift in range(9, 17))
_READ_BYTES: Final = 1 * MIB
_walk: Callable[[str], list[str]] = lmdb.verify.verify


_INTEGER_KEYS: Final = 0x08
"""Flag of the database of free pages."""


class MetaPage(Struct, frozen=True):
    """The content of one of the two meta pages."""

    page_bytes: int
    last_page: int
    transaction: int
    roots: tuple[int, int]
    record_count: int


def empty_data_file(*, page_bytes: int, map_bytes: int) -> bytes:
    """Return the content of an empty data.mdb: its two meta pages, as LMDB would write them."""
    assert page_bytes in _PAGE_BYTES_ALLOWED, page_bytes
    free_database = _DATABASE.pack(page_bytes, _INTEGER_KEYS, 0, 0, 0, 0, 0, NO_PAGE)
    main_database = _DATABASE.pack(0, 0, 0, 0, 0, 0, 0, NO_PAGE)
    meta = _META.pack(_MAGIC, LMDB_FORMAT, 0, map_bytes, free_database, main_database, 1, 0)
    pages = [_PAGE_HEADER.pack(number, 0, _META_FLAG, 0) + meta for number in range(2)]
    return b"".join(page.ljust(page_bytes, b"\0") for page in pages)


def page_bytes_of_file(path: Path) -> int:
    """Read the page size from a data.mdb, which may be in use. Raises OSError, or CorruptData if it is no LMDB file."""
    with open(path, "rb") as file:
        return parse_meta(file, 0, where=str(path), file_bytes=path.stat().st_size).page_bytes


def check_data_file(directory: Path, *, is_suspect: bool = False) -> None:
    """Check that directory/data.mdb can be mapped safely. A suspect file is walked at any size.

    Raises CorruptData if not, and DataDirectoryRefused for a newer LMDB's file.
    """
    path = directory / DATA_FILE
    where = f"{directory.name}/{DATA_FILE}"
    with file_errors(f"reading {path}"), open(path, "rb") as file:
        file_bytes = file.seek(0, 2)
        meta = read_metas(file, where=where, file_bytes=file_bytes)
        if is_walked := is_suspect or file_bytes <= WALK_BYTES_MAX:
            _read_whole(file, where=where)
        expected_bytes = (meta.last_page + 1) * meta.page_bytes
        if is_walked or file_bytes < expected_bytes:
            _walk_tree(path, where=where)
        if file_bytes < expected_bytes:
            _check_reach(file, meta, where=where, file_bytes=file_bytes)


def read_metas(file: BinaryIO, *, where: str, file_bytes: int) -> MetaPage:
    """Check both meta pages, and return the newer one. Raises as `parse_meta` does."""
    first = parse_meta(file, 0, where=where, file_bytes=file_bytes)
    second = parse_meta(file, first.page_bytes, where=where, file_bytes=file_bytes)
    if first.page_bytes != second.page_bytes:
        raise CorruptData(
            where, f"page size is {first.page_bytes} in one meta page, {second.page_bytes} in the other"
        )
    # Commits alternate between the two pages, so their numbers are one apart (0 and 0 in a new file). Otherwise a
    # flipped bit would make LMDB take the older one and forget the last commit. A flip of bit 1 can still look right:
    # the peers notice that loss (high_index).
    if abs(first.transaction - second.transaction) != 1 and (first.transaction, second.transaction) != (0, 0):
        raise CorruptData(
            where,
            f"meta pages are of commits {first.transaction} and {second.transaction}, one apart expected; "
            f"{REBUILD_HINT}",
        )
    return max(first, second, key=lambda meta: meta.transaction)


def parse_meta(file: BinaryIO, offset: int, *, where: str, file_bytes: int) -> MetaPage:
    """Return the meta page at an offset. Raises CorruptData, and DataDirectoryRefused for a newer LMDB's."""
    file.seek(offset)
    content = file.read(_PAGE_HEADER.size + _META.size)
    if len(content) < _PAGE_HEADER.size + _META.size:
        raise CorruptData(
            where,
            f"cut short: {file_bytes} bytes do not hold the meta page at {offset}; {REBUILD_HINT}",
        )
    flags = _PAGE_HEADER.unpack_from(content)[2]
    magic, version, _, _, free_database, main_database, last_page, transaction = _META.unpack_from(
        content, _PAGE_HEADER.size
    )
    page_bytes = int.from_bytes(free_database[:4], "little")
    if magic != _MAGIC:
        # LMDB 1.0 has a longer page header, then the same two fields.
        magic, version = _MAGIC_AND_VERSION.unpack_from(content, _HEADER_BYTES_OF_1_0)
    if magic == _MAGIC and version != LMDB_FORMAT:
        raise DataDirectoryRefused(
            f"{where}: LMDB format {version}, this version reads {LMDB_FORMAT}; start the version of "
            f"Raftberry that wrote it, or a later one"
        )
    if magic != _MAGIC or not flags & _META_FLAG or page_bytes not in _PAGE_BYTES_ALLOWED:
        raise CorruptData(where, f"no LMDB meta page at byte {offset}; {REBUILD_HINT}")
    roots = (_root(free_database), _root(main_database))
    record_count = _DATABASE.unpack(main_database)[-2]
    return MetaPage(page_bytes, last_page, transaction, roots, record_count)


def _root(database: bytes) -> int:
    return int.from_bytes(database[-8:], "little")


def _read_whole(file: BinaryIO, *, where: str) -> None:
    """Read the whole file, so that an unreadable sector is an error here and not a SIGBUS in the map."""
    file.seek(0)
    try:
        while file.read(_READ_BYTES):
            pass
    except OSError as error:
        raise CorruptData(
            where, f"unreadable near byte {file.tell()}: {error.strerror}; {REBUILD_HINT}"
        ) from error


def _walk_tree(path: Path, *, where: str) -> None:
    try:
        problems = _walk(str(path))
    except lmdb.verify.VerifyError as error:
        raise CorruptData(where, f"no LMDB file: {error}; {REBUILD_HINT}") from error
    if problems:
        more = f" (and {len(problems) - 1} more)" if len(problems) > 1 else ""
        raise CorruptData(where, f"damaged or cut short: {problems[0]}{more}; {REBUILD_HINT}")


def _check_reach(file: BinaryIO, meta: MetaPage, *, where: str, file_bytes: int) -> None:
    reach = reach_bytes(file, roots=meta.roots, page_bytes=meta.page_bytes)
    if reach > file_bytes:
        raise CorruptData(where, f"cut short: {file_bytes} bytes, its pages reach to {reach}; {REBUILD_HINT}")
