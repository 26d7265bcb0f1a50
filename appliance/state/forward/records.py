"""The positions' records in the table `settings`. tsdb/format/README.md shows them. Pure functions."""

from __future__ import annotations

import zlib
from collections import defaultdict
from collections.abc import Iterable, Iterator
from typing import Final, NamedTuple

import numpy as np

from appliance.errors import CorruptData
from appliance.state.forward.marks import NO_MARKS, Marks
from appliance.state.record_format import FORMAT, check_format

MARKS_KIND: Final = b"o"
MARKS_END: Final = b"p"
"""The first key after those of this kind."""

_PARTS: Final = b"c", b"l", b"t"
_ID_END: Final = 9

MARKS_PER_RECORD: Final = 4_096


class PositionCapture(NamedTuple):
    """A position at one moment. Nothing changes its columns."""

    position_id: int
    header: bytes
    closed: Marks
    late: Marks
    tails: Marks

    def hashed(self) -> tuple[bytes, ...]:
        return b"%d" % self.position_id, self.header, *(part.tobytes() for part in self[2:])


def encode_position(position: PositionCapture) -> Iterator[tuple[bytes, bytes]]:
    key = MARKS_KIND + position.position_id.to_bytes(8)
    yield key, FORMAT + position.header
    for letter, part in zip(_PARTS, position[2:], strict=True):
        for number, start in enumerate(range(0, part.shape[1], MARKS_PER_RECORD)):
            steps = np.diff(part[:, start : start + MARKS_PER_RECORD], prepend=0)
            planes = np.ascontiguousarray(steps).view(np.uint8).reshape(4, -1, 8).transpose(0, 2, 1)
            yield key + letter + number.to_bytes(2), FORMAT + zlib.compress(planes.tobytes(), 1)


def decode_positions(records: Iterable[tuple[bytes, bytes]]) -> Iterator[PositionCapture]:
    """Decode records that come in the order of their keys. Raises CorruptData, WrittenByNewer."""
    headers: dict[bytes, bytes] = {}
    parts: dict[bytes, list[Marks]] = defaultdict(list)
    for key, record in records:
        letter = key[_ID_END : _ID_END + 1]
        check_format("settings", key, record, is_key_known=letter in (b"", *_PARTS))
        if not letter:
            headers[key] = record[1:]
            continue
        try:
            planes = np.frombuffer(zlib.decompress(record[1:]), np.uint8).reshape(4, 8, -1)
        except (zlib.error, ValueError) as error:
            raise CorruptData(
                f"store settings {key!r}", f"{error}; rebuild this node from its peers"
            ) from error
        steps = np.ascontiguousarray(planes.transpose(0, 2, 1)).view(np.int64)[:, :, 0]
        parts[key[: _ID_END + 1]].append(steps.cumsum(axis=1))
    for key, header in headers.items():
        closed, late, tails = (np.hstack((NO_MARKS, *parts[key + letter])) for letter in _PARTS)
        yield PositionCapture(int.from_bytes(key[1:]), header, closed, late, tails)
