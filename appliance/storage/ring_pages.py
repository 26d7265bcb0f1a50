"""Encoding of the ring's pages, and the choice of those that count.

A page has eight sectors. Each is records.py's envelope around a >Q lap and 499 bytes of the page's content. Its key is
"ring", the page's >H number and the sector's >B number, so a sector at another offset is bad. The content (big-endian):

    >H length of the commit, which follows
    >Q commit index, >Q index of the first entry (0: none), >H length of the peers' record
    the peers' record of layout.py, or nothing if they are unchanged
    per entry: >Q term, >H length, the command
    zeros

Pure functions; golden bytes are in the tests.
"""

from __future__ import annotations

import struct
from collections.abc import Mapping, Sequence
from functools import cache
from typing import Final

from msgspec import Struct

from appliance.errors import CorruptData
from appliance.model import Entry, MemberId, PeerMemory
from appliance.storage import layout
from appliance.storage.records import HEADER, REBUILD_HINT, decode_record, encode_record

RING_PAGE_BYTES: Final = 4_096
SECTOR_BYTES: Final = 512
"""The unit that an interrupted write leaves old or new."""

_U16: Final = struct.Struct(">H")
_LAP: Final = struct.Struct(">Q")
_PAGE_HEADER: Final = struct.Struct(">2QH")
_ENTRY: Final = struct.Struct(">QH")
_SECTOR_COUNT: Final = RING_PAGE_BYTES // SECTOR_BYTES
_PART_BYTES: Final = SECTOR_BYTES - HEADER.size - _LAP.size
_PARTS: Final = [slice(sector * _PART_BYTES, (sector + 1) * _PART_BYTES) for sector in range(_SECTOR_COUNT)]
_COMMIT_BYTES_MAX: Final = _SECTOR_COUNT * _PART_BYTES - _U16.size


class _Sector(Struct, frozen=True):
    """A sector whose checksum is right, with its part of the page's content."""

    lap: int
    part: memoryview


class RingPage(Struct, frozen=True):
    """One commit: the entries that it adds, and the commit hint after it. The default is a blank page."""

    lap: int = 0
    commit_index: int = 0
    entries: tuple[Entry, ...] = ()
    peers: Mapping[MemberId, PeerMemory] | None = None


def encode_page(number: int, page: RingPage) -> bytes | None:
    """Encode a commit as the ring's page `number`. Return None if it does not fit into a page."""
    peers = b"" if page.peers is None else layout.encode_peers(page.peers)
    entries_bytes = sum(_ENTRY.size + len(entry[0]) for entry in page.entries)
    if _PAGE_HEADER.size + len(peers) + entries_bytes > _COMMIT_BYTES_MAX:
        return None
    first_index = page.entries[0][1] if page.entries else 0
    header = _PAGE_HEADER.pack(page.commit_index, first_index, len(peers))
    entries = [_ENTRY.pack(term, len(command)) + command for command, _, term in page.entries]
    return encode_sectors(number, page.lap, b"".join((header, peers, *entries)))


def encode_sectors(number: int, lap: int, commit: bytes) -> bytes:
    """Split an encoded commit into the eight checksummed sectors of page `number`, padded with zeros."""
    content = _U16.pack(len(commit)) + commit.ljust(_COMMIT_BYTES_MAX, b"\0")
    prefix = _LAP.pack(lap)
    return b"".join(
        [encode_record(key, prefix + content[part]) for key, part in zip(_keys(number), _PARTS, strict=True)]
    )


def blank_page(number: int) -> bytes:
    """Return an empty page of lap 0 with valid checksums. It never counts as a commit."""
    content = encode_page(number, RingPage())
    assert content is not None
    return content


def pages_of_lap(contents: Sequence[bytes], lap: int) -> tuple[list[RingPage], list[int]]:
    """Decode the ring's valid pages of this lap. Also return the numbers of all pages with a bad sector.

    Raises CorruptData if an acknowledged page may be lost.

    A page is flushed before the next is written, and a lap is durable before its first page. So no crash leaves a
    gap before a sector of this lap, or a sector of a later lap. The log ends only at a page that still has a sector of
    an earlier lap: that proves that no write of the page was acknowledged in this lap.
    """
    pages: list[RingPage] = []
    with_bad_sector: list[int] = []
    for number, content in enumerate(contents):
        sectors = _decode_sectors(number, content)
        laps = {sector.lap for sector in sectors if sector is not None}
        if any(sector is None for sector in sectors):
            with_bad_sector.append(number)
        if max(laps, default=0) > lap:
            raise _lost_commits(number, max(laps), lap)
        if not lap:
            continue
        if number > len(pages):
            if lap in laps:
                raise damaged_page(len(pages), f"is of an earlier lap, but page {number} follows it")
        elif (page := _decode_page(number, sectors, lap)) is not None:
            pages.append(page)
        elif laps <= {lap}:
            raise damaged_page(number, "has a wrong checksum, and may have been acknowledged")
    return pages, with_bad_sector


def is_ring_sound(contents: Sequence[bytes], closed_lap: int) -> bool:
    """Return whether a ring that was closed empty exists, and has no bad sector.

    Raises CorruptData for a sector of `closed_lap` or later, which shows that LMDB has lost commits.
    """
    is_sound = bool(contents)
    for number, content in enumerate(contents):
        for sector in _decode_sectors(number, content):
            if sector is None:
                is_sound = False
            elif sector.lap >= closed_lap:
                raise _lost_commits(number, sector.lap, closed_lap)
    return is_sound


def decode_any_page(number: int, content: bytes) -> RingPage | None:
    """Decode the commit in a page, whatever its lap. Return None if a sector of it is bad or of another lap."""
    sectors = _decode_sectors(number, content)
    return None if sectors[0] is None else _decode_page(number, sectors, sectors[0].lap)


def has_earlier_sector(number: int, content: bytes, lap: int) -> bool:
    """Return whether a page has a valid sector of a lap before `lap`. Then it was not acknowledged in `lap`."""
    return any(sector is not None and sector.lap < lap for sector in _decode_sectors(number, content))


def _lost_commits(number: int, found_lap: int, lap: int) -> CorruptData:
    return damaged_page(number, f"is of lap {found_lap}, but data.mdb ends in lap {lap} and has lost commits")


def damaged_page(number: int, problem: str) -> CorruptData:
    """Return the CorruptData error for a ring page that may have held an acknowledged commit."""
    return CorruptData(_where(number), f"{problem}; {REBUILD_HINT}")


def _where(number: int) -> str:
    return f"journal ring page {number}"


@cache
def _keys(number: int) -> list[bytes]:
    return [b"ring" + _U16.pack(number) + bytes([sector]) for sector in range(_SECTOR_COUNT)]


def _decode_sectors(number: int, content: bytes) -> list[_Sector | None]:
    return [_decode_sector(number, sector, content) for sector in range(_SECTOR_COUNT)]


def _decode_sector(number: int, sector: int, content: bytes) -> _Sector | None:
    """Return one sector of a page, or None if its checksum is wrong. Raises WrittenByNewer."""
    record = content[sector * SECTOR_BYTES : (sector + 1) * SECTOR_BYTES]
    try:
        payload = decode_record(_keys(number)[sector], record, where=_where(number))
    except CorruptData:
        return None
    return _Sector(int.from_bytes(payload[: _LAP.size], "big"), payload[_LAP.size :])


def _decode_page(number: int, sectors: Sequence[_Sector | None], lap: int) -> RingPage | None:
    """Decode a page's commit, or return None if one of its sectors is bad or of another lap. Unused sectors may be."""
    content = b""
    for sector in sectors:
        if sector is None or sector.lap != lap:
            break
        content += sector.part
    stop = _U16.size + int.from_bytes(content[: _U16.size], "big")
    if stop > len(content):
        return None
    try:
        return _decode_commit(lap, memoryview(content)[_U16.size : stop])
    except struct.error as error:
        raise damaged_page(number, f"unreadable: {error}") from error


def _decode_commit(lap: int, payload: memoryview) -> RingPage:
    commit_index, first_index, peers_bytes = _PAGE_HEADER.unpack_from(payload)
    offset = _PAGE_HEADER.size + peers_bytes
    peers = layout.decode_peers(payload[_PAGE_HEADER.size : offset]) if peers_bytes else None
    entries: list[Entry] = []
    while offset < len(payload):
        term, length = _ENTRY.unpack_from(payload, offset)
        offset += _ENTRY.size + length
        entries.append((bytes(payload[offset - length : offset]), first_index + len(entries), term))
    if offset != len(payload):
        raise struct.error(f"its content needs {offset} bytes, it has {len(payload)}")
    return RingPage(lap, commit_index, tuple(entries), peers)
