"""Encoding of the journal's records: keys and payloads, the same on LMDB and in the simulator.

    key               payload (big-endian)
    'e' >Q index      >Q term, then the command
    'f' 'boot'        >Q boot count
    'f' 'closed'      >Q lap of the ring that an orderly stop left without pages; missing before the first
    'f' 'peers'       per peer, ids ascending: >QQQ member id, boot count, high index
                      then per peer that had a link: >QQQ inverted id, 2**63 + own boot count, own high index
    'f' 'ring'        >Q lap of the ring (ring_journal.py); missing before the first
    'f' 'state'       >QQ anchor, >QQ last, >QQQQ term, vote (0: none), commit index, high index

'f' follows 'e', so that what changes with every commit lies on the leaf where entries are added.
Each payload is wrapped by records.py. Pure functions; golden bytes are in the tests.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable, Mapping
from typing import Final
from zlib import crc32

from appliance.errors import CorruptData
from appliance.model import Entry, HardState, MemberId, PeerMemory, Position
from appliance.storage.batch import JournalState
from appliance.storage.records import (
    FORMAT_CHECKSUM,
    HEADER,
    REBUILD_HINT,
    RECORD_FORMAT,
    decode_record,
    encode_record,
    sound_payload,
)

BOOT_KEY: Final = b"fboot"
CLOSED_KEY: Final = b"fclosed"
PEERS_KEY: Final = b"fpeers"
LAP_KEY: Final = b"fring"
STATE_KEY: Final = b"fstate"
NAMES_BEHIND_ENTRIES: Final = (BOOT_KEY, CLOSED_KEY, PEERS_KEY, LAP_KEY, STATE_KEY)
ENTRIES_START: Final = b"e"
ENTRIES_STOP: Final = b"f"

_ENTRY_KEY: Final = struct.Struct(">cQ")
_NUMBER: Final = struct.Struct(">Q")
_ENTRY_HEAD: Final = struct.Struct(f"{HEADER.format}Q")
"""The envelope of an entry, and its term."""
_PEER: Final = struct.Struct(">QQQ")
_ALL_BITS: Final = (1 << 64) - 1
_SHOWN_FLAG: Final = 1 << 63
"""Flags a row about this node. Its id is inverted."""
_STATE: Final = struct.Struct(">8Q")

ENTRY_OVERHEAD: Final = HEADER.size + _NUMBER.size
"""Bytes of an entry's record in addition to its command."""


def entry_key(index: int) -> bytes:
    return _ENTRY_KEY.pack(b"e", index)


def entry_index(key: bytes | memoryview) -> int:
    """Return the log index in an entry's key. Raises CorruptData if the key has the wrong length."""
    if len(key) != _ENTRY_KEY.size:
        raise CorruptData("journal", f"key {bytes(key)!r} is none of ours; {REBUILD_HINT}")
    index: int = _ENTRY_KEY.unpack(key)[1]
    return index


def encode_entry(entry: Entry) -> tuple[bytes, bytes]:
    """Return the key and the checksummed record of a log entry."""
    command, index, term = entry
    key = entry_key(index)
    return key, encode_record(key, _NUMBER.pack(term) + command)


def decode_entry(index: int, record: bytes | memoryview) -> Entry:
    """Verify and decode the record of the log entry at `index`. Raises CorruptData."""
    key = _ENTRY_KEY.pack(b"e", index)
    payload = sound_payload(key, record) or bytes(decode_record(key, record, where=f"journal entry {index}"))
    if len(payload) < _NUMBER.size:
        raise CorruptData(f"journal entry {index}", f"no term in it; {REBUILD_HINT}")
    return payload[_NUMBER.size :], index, _NUMBER.unpack_from(payload)[0]


def peek_term(record: bytes | memoryview) -> int:
    """Return the term in an entry's record without verifying its checksum.

    Only for records that were verified before.
    """
    term: int = _NUMBER.unpack_from(record, HEADER.size)[0]
    return term


def encode_state(state: JournalState) -> bytes:
    hard = state.hard_state
    payload = _STATE.pack(
        state.anchor.index,
        state.anchor.term,
        state.last.index,
        state.last.term,
        hard.term,
        hard.vote or 0,
        hard.commit_index,
        hard.high_index,
    )
    return encode_record(STATE_KEY, payload)


def decode_state(record: bytes | memoryview | None) -> JournalState:
    """Decode the journal's state record. None, for a journal that was never written, gives the initial state."""
    if record is None:
        return JournalState()
    where = "journal state"
    payload = decode_record(STATE_KEY, record, where=where)
    if len(payload) != _STATE.size:
        raise CorruptData(where, f"{len(payload)} bytes, expected {_STATE.size}; {REBUILD_HINT}")
    fields = _STATE.unpack(payload)
    return JournalState(
        anchor=Position(fields[0], fields[1]),
        last=Position(fields[2], fields[3]),
        hard_state=HardState(
            term=fields[4],
            vote=MemberId(fields[5]) if fields[5] else None,
            commit_index=fields[6],
            high_index=fields[7],
        ),
    )


def encode_peers(peers: Mapping[MemberId, PeerMemory]) -> bytes:
    seen, shown = [], []
    for member_id in sorted(peers):
        known = peers[member_id]
        seen.append(_PEER.pack(member_id, known.boot_count, known.high_index))
        if known.shown_boot_count:
            flagged = _SHOWN_FLAG | known.shown_boot_count
            shown.append(_PEER.pack(member_id ^ _ALL_BITS, flagged, known.shown_high_index))
    return encode_record(PEERS_KEY, b"".join(seen + shown))


def decode_peers(record: bytes | memoryview | None) -> dict[MemberId, PeerMemory]:
    if record is None:
        return {}
    where = "journal memory of peers"
    payload = decode_record(PEERS_KEY, record, where=where)
    if len(payload) % _PEER.size:
        raise CorruptData(where, f"{len(payload)} bytes are no whole peers; {REBUILD_HINT}")
    rows = list(_PEER.iter_unpack(payload))
    shown = {key ^ _ALL_BITS: (boot ^ _SHOWN_FLAG, high) for key, boot, high in rows if boot & _SHOWN_FLAG}
    return {
        MemberId(key): PeerMemory(boot, high, *shown.get(key, ()))
        for key, boot, high in rows
        if not boot & _SHOWN_FLAG
    }


def encode_boot_count(boot_count: int) -> bytes:
    return encode_record(BOOT_KEY, _NUMBER.pack(boot_count))


def decode_boot_count(record: bytes | memoryview | None) -> int:
    return _decode_count(BOOT_KEY, record, where="journal boot count")


def encode_lap(lap: int) -> bytes:
    return encode_record(LAP_KEY, _NUMBER.pack(lap))


def decode_lap(record: bytes | memoryview | None) -> int:
    return _decode_count(LAP_KEY, record, where="journal lap")


def encode_closed_lap(lap: int) -> bytes:
    return encode_record(CLOSED_KEY, _NUMBER.pack(lap))


def decode_closed_lap(record: bytes | memoryview | None) -> int:
    return _decode_count(CLOSED_KEY, record, where="journal closed lap")


def _decode_count(key: bytes, record: bytes | memoryview | None, *, where: str) -> int:
    if record is None:
        return 0
    payload = decode_record(key, record, where=where)
    if len(payload) != _NUMBER.size:
        raise CorruptData(where, f"{len(payload)} bytes, expected {_NUMBER.size}; {REBUILD_HINT}")
    count: int = _NUMBER.unpack(payload)[0]
    return count


class EntryChain:
    """Verifies a journal's entries in order: their checksums, that none is missing, and that terms never fall."""

    def __init__(self, state: JournalState, first_index: int = 0) -> None:
        """Begin at the retained entry that is nearest to `first_index`."""
        self._state = state
        self.first_index = max(min(first_index, state.last.index), state.anchor.index + 1)
        self._index = self.first_index - 1
        self._term = state.anchor.term

    def check(self, index: int, record: bytes | memoryview) -> Entry:
        """Verify and return the next entry. Raises CorruptData if it is damaged, or does not follow the one before."""
        if index != self._index + 1:
            raise CorruptData(
                f"journal entry {index}",
                f"follows {self._index}, entries between are missing; {REBUILD_HINT}",
            )
        entry = decode_entry(index, record)
        if entry[2] < self._term:
            raise CorruptData(
                f"journal entry {index}",
                f"term {entry[2]} after term {self._term}, terms never fall; {REBUILD_HINT}",
            )
        self._index = index
        self._term = entry[2]
        return entry

    def check_all(self, records: Iterable[tuple[bytes, bytes]]) -> None:
        """Verify the journal's (key, record) pairs in order, up to the end of the entries. Raises CorruptData.

        A start checks half a million entries. So only those that look wrong go to `check`, which is much slower.
        """
        key_of, head_of, header_bytes = _ENTRY_KEY.pack, _ENTRY_HEAD.unpack_from, HEADER.size
        for key, record in records:
            if len(record) >= ENTRY_OVERHEAD and key == key_of(b"e", self._index + 1):
                record_format, stored, term = head_of(record)
                is_sound = stored == crc32(record[header_bytes:], crc32(key, FORMAT_CHECKSUM))
                if is_sound and record_format == RECORD_FORMAT and term == self._term:
                    self._index += 1
                    continue
            if key >= ENTRIES_STOP:
                return
            self.check(entry_index(key), record)

    def end(self) -> None:
        last = self._state.last
        if (self._index, self._term) != (last.index, last.term):
            raise CorruptData(
                "journal",
                f"ends at index {self._index} term {self._term}, its state record says index "
                f"{last.index} term {last.term}; {REBUILD_HINT}",
            )
