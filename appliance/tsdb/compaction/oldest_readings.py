"""Selects the readings to drop when there are too many bytes: those of all series before one time.

The distribution of bytes over time is read from blocks and texts, the oldest first, until they add up to the amount.
First and last times say little: one reading of a sensor whose clock was wrong moves them by years. Pool thread, except
for `bytes_of`, which runs on the loop.
"""

from __future__ import annotations

import heapq
from array import array
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from typing import Final, NamedTuple

import numpy as np
from msgspec import Struct, field

from appliance.errors import CorruptData
from appliance.limits import MIB
from appliance.storage.store import StoreReader
from appliance.tsdb.encoding.series_keys import SeriesKey
from appliance.tsdb.format.blocks import decode_block
from appliance.tsdb.format.ids import encode_id
from appliance.tsdb.format.texts import decode_texts
from appliance.tsdb.series.row import Series
from appliance.util.capture import CAPTURED_PER_STEP

ROUND_BYTES_MAX: Final = 256 * MIB
"""The most that one round drops. The choice and the purge read as much."""

BYTES_PER_READING: Final = 4
"""An estimate for readings that are in no block."""


class SeriesBytes(NamedTuple):
    """The size of a series.

    `size_bytes` counts its texts and its durable blocks, or its tail if it has none. Readings from
    `droppable_before` on must stay.
    """

    series_ref: int
    sensor: str
    metric: str
    first_time: int
    last_time: int
    size_bytes: int
    has_blocks: bool
    droppable_before: int
    is_text: bool = False


class Drop(NamedTuple):
    """The readings of one series before a time."""

    sensor: str
    metric: str
    before: int
    is_text: bool = False


class Survey:
    """Collects the sizes of all series, in steps. Each size is that at the time of its step."""

    def __init__(
        self,
        keys: list[SeriesKey],
        find: Callable[[SeriesKey], Series | None],
        droppable_before: Callable[[Series], int],
    ) -> None:
        self._keys = keys
        self._find = find
        self._droppable_before = droppable_before
        self._index = 0
        self._found: list[SeriesBytes] = []

    def capture_some(self, count: int = CAPTURED_PER_STEP) -> bool:
        """Record the sizes of the next `count` series. Return True when all are done."""
        for key in self._keys[self._index : self._index + count]:
            series = self._find(key)
            found = None if series is None else bytes_of(series, self._droppable_before(series))
            if found is not None:
                self._found.append(found)
        self._index += count
        return self._index >= len(self._keys)

    def results(self) -> Iterator[SeriesBytes]:
        """Return the sizes in the order in which the series were created."""
        return iter(self._found)


def has_blocks(series: Series) -> bool:
    """Return whether the size of a series is that of blocks. A series of text has a size without them, too."""
    return bool(series.size_bytes and series.next_sequence)


def bytes_of(series: Series, droppable_before: int) -> SeriesBytes | None:
    """Return a series' stored size, estimated where it has no blocks, or None if it has no readings."""
    if series.value_type is None:
        return None
    size_bytes = series.size_bytes
    if not has_blocks(series):
        size_bytes += max(series.waiting_bytes, BYTES_PER_READING * series.reading_count)
    return SeriesBytes(
        series.series_ref,
        series.sensor,
        series.metric,
        series.first_time,
        series.last_time,
        size_bytes,
        has_blocks(series),
        droppable_before,
        series.is_text,
    )


class Oldest(NamedTuple):
    """The readings to drop: one item for each series, or none if all that may be dropped would not be enough."""

    before: int
    drops: list[Drop]
    waits_for_roll_up: bool = False
    """True if there are enough readings, but too many of them must stay until they are rolled up."""


class _Piece(NamedTuple):
    """The time range and the size of a chunk, or of a record of texts."""

    first_time: int
    last_time: int
    size_bytes: int


def choose_oldest(
    survey: Iterable[SeriesBytes], reader: StoreReader, *, share: float, other_bytes: int, now: int
) -> Oldest:
    """Choose a time so that dropping all series' readings before it frees `share` of the store. Closes reader.

    other_bytes: the store's content that is not readings. One round frees ROUND_BYTES_MAX at most.
    """
    found = list(survey)
    total_bytes = sum(one.size_bytes for one in found)
    wanted_bytes = share * (total_bytes + other_bytes)
    with reader:
        if wanted_bytes >= total_bytes:
            return Oldest(0, [])
        before = _time_of(min(wanted_bytes, ROUND_BYTES_MAX), found, reader, now=now)
    if before is None:
        return Oldest(0, [], any(one.droppable_before <= one.last_time for one in found))
    drops = [
        Drop(one.sensor, one.metric, before, one.is_text)
        for one in found
        if one.first_time < min(before, one.droppable_before)
    ]
    return Oldest(before, drops)


def _time_of(wanted_bytes: float, series: list[SeriesBytes], reader: StoreReader, *, now: int) -> int | None:
    """Return the time before which `wanted_bytes` of droppable readings lie, or None if there are fewer."""
    spans = Spans()
    for one in series:
        if not one.has_blocks:
            spans.add(one.first_time, one.last_time, one, now=now, size=one.size_bytes)
    streams = (
        _records(reader, table, one)
        for one in series
        if one.has_blocks
        for table in ("blocks", "late", "texts")
    )
    for count, (first_time, one, pieces) in enumerate(heapq.merge(*streams), 1):
        # No later record begins before this one. The sum is costly, so it is taken whenever the count has doubled.
        if count.bit_count() == 1 and spans.bytes_before(first_time) >= wanted_bytes:
            break
        for piece in pieces:
            # A record may still have readings that were dropped. One of texts may have an open end.
            if piece.last_time >= one.first_time:
                first, last = max(piece.first_time, one.first_time), min(piece.last_time, one.last_time)
                spans.add(first, last, one, now=now, size=piece.size_bytes)
    return spans.time_of(wanted_bytes)


def _records(
    reader: StoreReader, table: str, one: SeriesBytes
) -> Iterator[tuple[int, SeriesBytes, list[_Piece]]]:
    """Yield the droppable records of a series with their first times, the oldest first.

    It keeps no cursor and no record between two steps, because one such iterator is open for each series.
    """
    key = encode_id(one.series_ref)
    while found := _read_next(reader, table, key, encode_id(one.series_ref + 1)):
        key, pieces = found
        if pieces[0].first_time >= one.droppable_before:
            return
        yield pieces[0].first_time, one, pieces


def _read_next(
    reader: StoreReader, table: str, after: bytes, stop: bytes
) -> tuple[bytes, list[_Piece]] | None:
    """Return the key of the first record after a key, with the time range and size of each of its chunks.

    Return None at `stop`, or for a corrupt record, which the scrub reports.
    """
    with suppress(CorruptData):
        for key, record in reader.scan(table, after + b"\0", stop):
            if table == "texts":
                return key, [_Piece(*decode_texts(key, record)[1:3], len(record))]
            chunks = decode_block(key, record).chunks
            return key, [
                _Piece(one.min_time, one.max_time, len(one.times) + len(one.values)) for one in chunks
            ]
    return None


class Spans(Struct):
    """Spans of time over which bytes are spread evenly. The bytes from the limit on must stay."""

    starts: array[float] = field(default_factory=lambda: array("d"))
    ends: array[float] = field(default_factory=lambda: array("d"))
    limits: array[float] = field(default_factory=lambda: array("d"))
    sizes: array[float] = field(default_factory=lambda: array("d"))

    def add(self, start: int, end: int, one: SeriesBytes, *, now: int, size: int) -> None:
        # Readings later than `now` count as of now. Otherwise one wrong clock would make all other readings old.
        self.starts.append(start)
        self.ends.append(min(end, now) if start < now else end)
        self.limits.append(one.droppable_before)
        self.sizes.append(size)

    def time_of(self, wanted: float) -> int | None:
        """Return the time before which `wanted` droppable bytes lie, or None if there are fewer."""
        low = min(self.starts, default=0.0)
        high = max(map(min, self.ends, self.limits), default=0.0)
        if self.bytes_before(high) < wanted:
            return None
        # Bisection. 60 halvings exhaust the precision of a float.
        for _ in range(60):
            middle = (low + high) / 2
            if self.bytes_before(middle) < wanted:
                low = middle
            else:
                high = middle
        return int(high)

    def bytes_before(self, time: float) -> float:
        start, end, limit, size = map(np.asarray, (self.starts, self.ends, self.limits, self.sizes))
        part = np.clip((np.minimum(time, limit) - start) / np.maximum(end - start, 1), 0, 1)
        return float((part * size).sum())
