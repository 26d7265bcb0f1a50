"""The tables `blocks` and `late`: compressed readings of one series, by series and first time.

Durable: README.md has the layout, and the tests have golden bytes. Pure functions, called on any thread.
"""

from __future__ import annotations

import struct
from collections.abc import Sequence
from typing import Final

from msgspec import Struct

from appliance import limits
from appliance.model import FLOAT_TYPE, INTEGER_TYPE, ValueType
from appliance.tsdb.encoding.columns import Chunk
from appliance.tsdb.encoding.fields import FORMAT, Cursor, decode
from appliance.tsdb.format.legacy import read_block_1
from appliance.tsdb.format.tails import CHUNK, chunk_header

_FORMAT: Final = bytes([FORMAT])
BLOCK_FORMAT: Final = 2
_BLOCK: Final = struct.Struct(">BH")
_BLOCK_KEY: Final = struct.Struct(">QQQ")
_SIGN: Final = 1 << 63


class Block(Struct, frozen=True, eq=False, gc=False):
    """Readings in the store. The chunks are in order of time and do not overlap.

    Within a chunk, readings may be unsorted.
    """

    series_ref: int
    sequence: int
    value_type: ValueType
    chunks: tuple[Chunk, ...]

    @property
    def min_time(self) -> int:
        return self.chunks[0].min_time

    @property
    def max_time(self) -> int:
        return self.chunks[-1].max_time


def block_key(series_ref: int, min_time: int, sequence: int) -> bytes:
    """Return the key of a block. The blocks of a series sort by min_time, as signed numbers do."""
    return _BLOCK_KEY.pack(series_ref, min_time + _SIGN, sequence)


def key_behind(series_ref: int, last: int) -> bytes:
    """Return a key that sorts after all blocks of a series that begin at `last` or before."""
    if last < _SIGN - 1:
        return block_key(series_ref, last + 1, 0)
    return block_key(series_ref + 1, -_SIGN, 0)


def block_bytes(chunks: Sequence[Chunk]) -> int:
    """Return the size of the value of a block with these chunks."""
    columns = sum(len(chunk.times) + len(chunk.values) for chunk in chunks)
    return 1 + _BLOCK.size + len(chunks) * CHUNK.size + columns


def encode_block(block: Block) -> tuple[bytes, bytes]:
    """Return the key and the value of a block."""
    key = block_key(block.series_ref, block.min_time, block.sequence)
    columns = [column for chunk in block.chunks for column in (chunk.times, chunk.values)]
    header = _BLOCK.pack(block.value_type is INTEGER_TYPE, len(block.chunks))
    return key, b"".join((bytes([BLOCK_FORMAT]), header, *map(chunk_header, block.chunks), *columns))


def decode_block(key: bytes, record: bytes) -> Block:
    def read(cursor: Cursor) -> Block:
        series_ref, _, sequence = _BLOCK_KEY.unpack(key)
        is_integer, chunk_count = cursor.unpack(_BLOCK)
        if not chunk_count:
            raise ValueError("no readings")
        chunks: list[Chunk] = []
        for header in CHUNK.iter_unpack(cursor.take(chunk_count * CHUNK.size)):
            codec, count, min_time, max_time, times_size, values_size = header
            if not 0 < count <= limits.BLOCK_READINGS_MAX:
                raise ValueError(f"{count} readings")
            times, values = cursor.take(times_size), cursor.take(values_size)
            chunks.append(Chunk(codec, count, times, values, min_time, max_time, bool(is_integer)))
        return Block(series_ref, sequence, INTEGER_TYPE if is_integer else FLOAT_TYPE, tuple(chunks))

    if record[:1] == _FORMAT:
        return _decode_block_1(key, record)
    return decode("blocks", key, record, read, wanted=BLOCK_FORMAT)


def _decode_block_1(key: bytes, record: bytes) -> Block:
    def read(cursor: Cursor) -> Block:
        series_ref, min_time, sequence = _BLOCK_KEY.unpack(key)
        value_type, chunk = read_block_1(cursor, min_time - _SIGN)
        return Block(series_ref, sequence, value_type, (chunk,))

    return decode("blocks", key, record, read)
