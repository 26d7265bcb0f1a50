"""Bytes of the state's records in the store. Durable: golden bytes are in the tests.

Big-endian, without padding; the first byte of each value is its format, 1 but where another is named.

    table      key                            value after the format
    meta       'state'                        >QQQQ revision, elapsed ns, next series id, producer uses; format 2:
                                              figures of series stand in `facts`, see fact_records.py
               'features'                     >H feature level; no record: 1
    members    >Q member id                   >QB number, 1 voter or 2 promotable or 0; text name, address
    producers  producer id                    >QQHB highest, used, details, has results; 129 bytes of bits;
                                              details indexes >Q, then fingerprints >I, then results >Q
               producer id, *, token          format 2: the same, then details subjects >Q
    keys       key                            >QQQQQ create, mod, version, ttl s, deadline ns (2^64-1: none);
                                              the value
    series     >Q series id                   >BB kind (0 none, 1 float, 2 integer), has attributes;
                                              text sensor, metric, unit; >H labels; text name, value of each
    heads      >Q series id                   see head_records.py
    outcomes   >Q index                       >II skipped, changes; >I each; >IIQQQ ordinal, item, mod,
                                              create, version each
    blocks     >QQQ series id, min time with  format 2: >BH integer, chunks; each chunk as in heads, columns
               its sign bit flipped, block    behind all of them
    late       as blocks                      as blocks: those that reach over long times
    blocks of format 1 are read still: >BBIqI codec, integer, count, max time, bytes of times; times; values

text: >H bytes, UTF-8. Columns are little-endian inside, as in SeriesColumns.
Values are verified (checksummed) by the store; a record that still makes no sense is CorruptData.
Pure functions, called on any thread.
"""

from __future__ import annotations

import struct
from array import array
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

from msgspec import Struct

from appliance import limits
from appliance.errors import CorruptData
from appliance.model import Member, MemberId
from appliance.state.columns import Chunk
from appliance.state.head_records import CHUNK, chunk_header
from appliance.state.producers import DETAILS_MAX, Producer
from appliance.state.record_fields import FORMAT, Cursor, check_countable, decode, encode_text
from appliance.state.results import EntryOutcome, KeyChange, KeyRecord
from appliance.state.series import Series

STATE_KEY: Final = b"state"
FEATURES_KEY: Final = b"features"

_FORMAT: Final = bytes([FORMAT])
_META: Final = struct.Struct(">QQQQ")
_MEMBER: Final = struct.Struct(">QB")
_PRODUCER: Final = struct.Struct(">QQHB")
_KEY: Final = struct.Struct(">QQQQQ")
_SERIES: Final = struct.Struct(">BB")
_OUTCOME: Final = struct.Struct(">II")
_CHANGE: Final = struct.Struct(">IIQQQ")
_META_WITH_FACTS: Final = 2
_PRODUCER_WITH_SUBJECTS: Final = 2
BLOCK_FORMAT: Final = 2
_BLOCK_1: Final = struct.Struct(">BBIqI")
_BLOCK: Final = struct.Struct(">BH")
_BLOCK_KEY: Final = struct.Struct(">QQQ")
_ID: Final = struct.Struct(">Q")
_COUNT: Final = struct.Struct(">H")
_LEVEL: Final = struct.Struct(">H")
_ORDINAL: Final = struct.Struct(">I")

_BITS_BYTES: Final = limits.PRODUCER_WINDOW // 8 + 1
_NO_DEADLINE: Final = (1 << 64) - 1
_SIGN: Final = 1 << 63
_KINDS: Final = {0: None, 1: False, 2: True}


@dataclass(frozen=True, slots=True)
class Meta:
    revision: int
    elapsed_ns: int
    next_series_id: int
    producer_uses: int
    has_facts: bool = False


class Block(Struct, frozen=True, eq=False, gc=False):
    """Readings in the store. The chunks are in order of time and do not overlap.

    Within a chunk, readings may be unsorted.
    """

    series_id: int
    sequence: int
    integer: bool
    chunks: tuple[Chunk, ...]

    @property
    def min_time(self) -> int:
        return self.chunks[0].min_time

    @property
    def max_time(self) -> int:
        return self.chunks[-1].max_time


def encode_id(number: int) -> bytes:
    return _ID.pack(number)


def decode_id(table: str, key: bytes) -> int:
    if len(key) != _ID.size:
        raise CorruptData(f"store {table}", f"key {key!r} is no number")
    number: int = _ID.unpack(key)[0]
    return number


def encode_meta(meta: Meta) -> bytes:
    """Encode the counters. An older version, which would look for the figures in `heads`, refuses format 2."""
    figures = _META.pack(meta.revision, meta.elapsed_ns, meta.next_series_id, meta.producer_uses)
    return bytes([_META_WITH_FACTS if meta.has_facts else FORMAT]) + figures


def decode_meta(record: bytes) -> Meta:
    def read(cursor: Cursor) -> Meta:
        revision, elapsed_ns, next_series_id, uses = cursor.unpack(_META)
        meta = Meta(revision, elapsed_ns, next_series_id, uses, has_facts)
        check_countable(meta.revision, meta.next_series_id, meta.producer_uses)
        return meta

    has_facts = record[:1] == bytes([_META_WITH_FACTS])
    return decode("meta", STATE_KEY, record, read, wanted=_META_WITH_FACTS if has_facts else FORMAT)


def encode_features(level: int) -> bytes:
    return _FORMAT + _LEVEL.pack(level)


def decode_features(record: bytes) -> int:
    return decode("meta", FEATURES_KEY, record, lambda cursor: cursor.unpack(_LEVEL)[0])


def encode_member(member: Member) -> bytes:
    return (
        _FORMAT
        + _MEMBER.pack(member.number, member.is_voter | member.is_promotable << 1)
        + encode_text(member.name)
        + encode_text(member.peer_address)
    )


def decode_member(key: bytes, record: bytes) -> Member:
    def read(cursor: Cursor) -> Member:
        number, kind = cursor.unpack(_MEMBER)
        return Member(
            member_id=MemberId(decode_id("members", key)),
            name=cursor.text(),
            number=number,
            peer_address=cursor.text(),
            is_voter=bool(kind & 1),
            is_promotable=bool(kind & 2),
        )

    return decode("members", key, record, read)


def encode_producer(producer: Producer) -> bytes:
    columns = [array(column.typecode, column) for column in _rings(producer)]
    for column in columns:
        column.byteswap()
    return b"".join(
        (
            bytes([_PRODUCER_WITH_SUBJECTS]) if producer.subjects else _FORMAT,
            _PRODUCER.pack(producer.highest, producer.used, producer.details_size, bool(producer.results)),
            producer.bits.to_bytes(_BITS_BYTES, "big"),
            *(column.tobytes() for column in columns),
        )
    )


def decode_producer(key: bytes, record: bytes) -> Producer:
    def read(cursor: Cursor) -> Producer:
        producer = Producer(key.decode())
        producer.highest, producer.used, size, has_results = cursor.unpack(_PRODUCER)
        if not 0 < size <= DETAILS_MAX:
            raise ValueError(f"{size} details")
        producer.bits = int.from_bytes(cursor.take(_BITS_BYTES), "big")
        producer.indexes = array("Q", cursor.take(8 * size))
        producer.fingerprints = array("I", cursor.take(4 * size))
        producer.results = array("Q", cursor.take(8 * size if has_results else 0))
        producer.subjects = array("Q", cursor.take(8 * size if has_subjects else 0))
        for column in _rings(producer):
            column.byteswap()
        return producer

    has_subjects = record[:1] == bytes([_PRODUCER_WITH_SUBJECTS])
    return decode("producers", key, record, read, wanted=_PRODUCER_WITH_SUBJECTS if has_subjects else FORMAT)


def encode_key(record: KeyRecord) -> bytes:
    deadline = _NO_DEADLINE if record.deadline_ns is None else record.deadline_ns
    figures = _KEY.pack(
        record.create_revision, record.mod_revision, record.version, record.ttl_seconds, deadline
    )
    return _FORMAT + figures + record.value


def decode_key(key: bytes, record: bytes) -> KeyRecord:
    def read(cursor: Cursor) -> KeyRecord:
        create, mod, version, ttl_seconds, deadline = cursor.unpack(_KEY)
        check_countable(mod, version)
        return KeyRecord(
            key=key.decode(),
            value=cursor.rest(),
            create_revision=create,
            mod_revision=mod,
            version=version,
            ttl_seconds=ttl_seconds,
            deadline_ns=None if deadline == _NO_DEADLINE else deadline,
        )

    return decode("keys", key, record, read)


class NamedSeries(NamedTuple):
    """A record of the table `series`. Its attributes have the names of those of Series."""

    series_id: int
    sensor: str
    metric: str
    integer: bool | None
    unit: str
    labels: Mapping[str, str] | None


def encode_series(series: Series | NamedSeries) -> bytes:
    kind = 0 if series.integer is None else 1 + series.integer
    labels = series.labels or {}
    texts = [series.sensor, series.metric, series.unit]
    return b"".join(
        (
            _FORMAT,
            _SERIES.pack(kind, series.labels is not None),
            *map(encode_text, texts),
            _COUNT.pack(len(labels)),
            *(encode_text(name) + encode_text(value) for name, value in sorted(labels.items())),
        )
    )


def decode_series(key: bytes, record: bytes) -> NamedSeries:
    def read(cursor: Cursor) -> NamedSeries:
        kind, has_attributes = cursor.unpack(_SERIES)
        sensor = cursor.text()
        metric = cursor.text()
        unit = cursor.text()
        labels = {cursor.text(): cursor.text() for _ in range(cursor.unpack(_COUNT)[0])}
        if kind not in _KINDS:
            raise ValueError(f"kind {kind}")
        number = decode_id("series", key)
        return NamedSeries(number, sensor, metric, _KINDS[kind], unit, labels if has_attributes else None)

    return decode("series", key, record, read)


def encode_outcome(outcome: EntryOutcome) -> bytes:
    changes = (
        _CHANGE.pack(change.ordinal, change.item, change.mod_revision, change.create_revision, change.version)
        for change in outcome.key_changes
    )
    counts = _OUTCOME.pack(len(outcome.skipped), len(outcome.key_changes))
    return b"".join((_FORMAT, counts, *map(_ORDINAL.pack, outcome.skipped), *changes))


def decode_outcome(key: bytes, record: bytes) -> EntryOutcome:
    def read(cursor: Cursor) -> EntryOutcome:
        skipped_count, change_count = cursor.unpack(_OUTCOME)
        return EntryOutcome(
            decode_id("outcomes", key),
            tuple(cursor.unpack(_ORDINAL)[0] for _ in range(skipped_count)),
            tuple(KeyChange(*cursor.unpack(_CHANGE)) for _ in range(change_count)),
        )

    return decode("outcomes", key, record, read)


def block_key(series_id: int, min_time: int, sequence: int) -> bytes:
    """Return the key of a block. The blocks of a series sort by min_time, as signed numbers do."""
    return _BLOCK_KEY.pack(series_id, min_time + _SIGN, sequence)


def key_behind(series_id: int, last: int) -> bytes:
    """Return a key that sorts after all blocks of a series that begin at `last` or before."""
    if last < _SIGN - 1:
        return block_key(series_id, last + 1, 0)
    return block_key(series_id + 1, -_SIGN, 0)


def block_bytes(chunks: Sequence[Chunk]) -> int:
    """Return the size of the value of a block with these chunks."""
    columns = sum(len(chunk.times) + len(chunk.values) for chunk in chunks)
    return 1 + _BLOCK.size + len(chunks) * CHUNK.size + columns


def encode_block(block: Block) -> tuple[bytes, bytes]:
    """Return the key and the value of a block."""
    key = block_key(block.series_id, block.min_time, block.sequence)
    columns = [column for chunk in block.chunks for column in (chunk.times, chunk.values)]
    header = _BLOCK.pack(block.integer, len(block.chunks))
    return key, b"".join((bytes([BLOCK_FORMAT]), header, *map(chunk_header, block.chunks), *columns))


def decode_block(key: bytes, record: bytes) -> Block:
    def read(cursor: Cursor) -> Block:
        series_id, _, sequence = _BLOCK_KEY.unpack(key)
        integer, chunk_count = cursor.unpack(_BLOCK)
        if not chunk_count:
            raise ValueError("no readings")
        chunks: list[Chunk] = []
        for header in CHUNK.iter_unpack(cursor.take(chunk_count * CHUNK.size)):
            codec, count, min_time, max_time, times_size, values_size = header
            if not 0 < count <= limits.BLOCK_READINGS_MAX:
                raise ValueError(f"{count} readings")
            times = cursor.take(times_size)
            chunks.append(Chunk(codec, count, times, cursor.take(values_size), min_time, max_time))
        return Block(series_id, sequence, bool(integer), tuple(chunks))

    if record[:1] == _FORMAT:
        return _decode_block_1(key, record)
    return decode("blocks", key, record, read, wanted=BLOCK_FORMAT)


def _decode_block_1(key: bytes, record: bytes) -> Block:
    def read(cursor: Cursor) -> Block:
        series_id, min_time, sequence = _BLOCK_KEY.unpack(key)
        codec, integer, count, max_time, times_size = cursor.unpack(_BLOCK_1)
        if not 0 < count <= limits.BLOCK_READINGS_MAX:
            raise ValueError(f"{count} readings")
        chunk = Chunk(codec, count, cursor.take(times_size), cursor.rest(), min_time - _SIGN, max_time)
        return Block(series_id, sequence, bool(integer), (chunk,))

    return decode("blocks", key, record, read)


def _rings(producer: Producer) -> tuple[array[int], ...]:
    return producer.indexes, producer.fingerprints, producer.results, producer.subjects
