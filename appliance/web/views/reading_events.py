"""Turns the messages of a watch into server-sent events, one for each reading.

Invariant: only the last event of a message has an id, and only if the message has an index. A message is converted in
pieces of bounded cost, and nothing but an offset is kept between two of them. Loop thread.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final, NamedTuple

import numpy as np
from msgspec import Struct, json

from appliance.api.write.message_parts import varint_at
from appliance.limits import KIB, MIB
from appliance.util.bounded_cache import BoundedCache
from appliance.web.views.readings import format_times
from raftberry.v1.reading_pb2 import Readings, WatchResponse

COMMENT: Final = b": still here\n"

EVENTS_PER_PIECE: Final = 256
"""The most events of a piece. They take some 25 KiB, and half a millisecond."""

BYTES_PER_EVENT: Final = 128
"""A reading with a long text counts as one more event for each such number of bytes."""

CACHE_BYTES_MAX: Final = 4 * MIB
"""The size of the cache from which streams with the same filter take their pieces."""


class _Event(Struct, gc=False):
    """The data of an event. It is a row of /api/v1/readings, without `value_type`."""

    time: str
    sensor: str
    metric: str
    value: float | str


class _Cursor(NamedTuple):
    offset: int
    """The start of a field of the message."""

    done_count: int
    """The readings of that field that earlier pieces have."""


class ReadingEvents:
    """Encodes events, once for all streams that send the same message."""

    def __init__(self) -> None:
        self._kept: BoundedCache[tuple[bytes, _Cursor], tuple[bytes, _Cursor]] = BoundedCache(CACHE_BYTES_MAX)

    def pieces(self, message: bytes) -> Iterator[bytes]:
        """Yield the events of an encoded WatchResponse, some at a time. Its index must be its first field."""
        cursor = _Cursor(0, 0)
        while cursor.offset < len(message):
            key = message, cursor
            if (found := self._kept.get(key)) is None:
                found = _piece(message, cursor)
                self._kept.put(key, found, KIB + len(message) + len(found[0]))
            piece, cursor = found
            yield piece


def _piece(message: bytes, cursor: _Cursor) -> tuple[bytes, _Cursor]:
    """Encode the events from `cursor` on that fit into a piece. Return them, and the cursor of the next piece."""
    offset, done_count = cursor
    times: list[int] = []
    rows: list[tuple[str, str, float | str]] = []
    room = EVENTS_PER_PIECE
    while room > 0 and offset < len(message):
        # To parse the whole message would keep megabytes for each slow reader.
        number, start = varint_at(message, offset + 1)
        if message[offset] >> 3 != WatchResponse.READINGS_FIELD_NUMBER:
            offset = start
            continue
        readings = Readings.FromString(message[start : start + number])
        column = readings.value or readings.int_value or readings.text_value
        cost = 1 + number // max(len(column), 1) // BYTES_PER_EVENT
        part = slice(done_count, min(done_count + 1 + (room - 1) // cost, len(column)))
        sensor, metric = readings.sensor, readings.metric
        times += readings.time_unix_nano[part]
        rows += [(sensor, metric, value) for value in column[part]]
        room -= cost * (part.stop - part.start)
        offset, done_count = (offset, part.stop) if part.stop < len(column) else (start + number, 0)
    texts = format_times(np.array(times, np.int64))
    events = [b"data: %b\n" % json.encode(_Event(time, *row)) for time, row in zip(texts, rows, strict=True)]
    events = events or [COMMENT]
    if offset == len(message) and message[0] >> 3 == WatchResponse.INDEX_FIELD_NUMBER:
        events[-1] += b"id: %d\n" % varint_at(message, 1)[0]
    return b"\n".join(events) + b"\n", _Cursor(offset, done_count)
