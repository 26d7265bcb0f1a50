"""The layout of a data.mdb. Source: LMDB 0.9, mdb.c (MDB_page, MDB_node, MDB_db), 64-bit and little-endian."""

from __future__ import annotations

import struct
from typing import Final

from msgspec import Struct

NO_PAGE: Final = (1 << 64) - 1

BRANCH: Final = 0x01
LEAF: Final = 0x02
OVERFLOW: Final = 0x04
BIG_DATA: Final = 0x01
INTEGER_KEYS: Final = 0x08
"""The flag of the database of free pages."""

DEPTH_MAX: Final = 32
"""LMDB's own limit."""

OVERFLOW_HEADER: Final = struct.Struct("<QHHI")
"""pgno, pad, flags, count of pages."""

PAGE_HEADER: Final = struct.Struct("<QHHHH")
"""pgno, pad, flags, lower (end of the node pointers), upper."""

NODE: Final = struct.Struct("<HHHH")
"""lo, hi, flags, key size; a leaf's lo and hi are the value's size, a branch's with flags its child."""

PAGE_NUMBER: Final = struct.Struct("<Q")


class Database(Struct, frozen=True):
    """A tree, as a meta page describes it. The `pad` of the free pages' tree is the page size."""

    pad: int
    flags: int
    depth: int
    branch_pages: int
    leaf_pages: int
    overflow_pages: int
    entries: int
    root: int


class MetaPage(Struct, frozen=True):
    """The content of one of the two meta pages."""

    number: int
    last_page: int
    transaction: int
    free: Database
    main: Database

    @property
    def page_bytes(self) -> int:
        return self.free.pad

    @property
    def roots(self) -> tuple[int, int]:
        return self.free.root, self.main.root

    @property
    def record_count(self) -> int:
        return self.main.entries


def value_page_count(size_bytes: int, page_bytes: int) -> int:
    """Return the overflow pages that a large value needs."""
    return (OVERFLOW_HEADER.size + size_bytes + page_bytes - 1) // page_bytes
