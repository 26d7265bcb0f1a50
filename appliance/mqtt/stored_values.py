"""Looks up the stored value of a series at a time, with a cache of the readings around it.

A device that sends its backlog asks for one time after the other, and a read of the store costs many messages.

Invariant: the cache answers as the state would. The head tells which times any writer has written since a read. Loop
thread only.
"""

from __future__ import annotations

import asyncio
from bisect import bisect_left
from collections.abc import Callable, Coroutine
from functools import partial
from typing import Any, Final

import numpy as np
from msgspec import Struct, field

from appliance.errors import NotApplied
from appliance.mqtt.message import Conversion
from appliance.node.budget import Budget
from appliance.node.runtime import Node
from appliance.times.nanoseconds import TIME_MAX, TIME_MIN
from appliance.tsdb.corrections import NO_CORRECTIONS
from appliance.tsdb.query.pieces import NO_PIECE
from appliance.tsdb.query.scan import Scan
from appliance.tsdb.series.row import Series

RETRY_S: Final = 0.25
"""The delay between two attempts to read the clock or the store. It trades a message's latency against idle polling."""

NEIGHBOURS: Final = 1 << 15
"""The readings on each side of a time that are read with it, divided by the number of series in the cache."""

SHARES_MIN: Final = 8
"""The least divisor, so that a single late message causes a short read."""

SERIES_MAX: Final = 1_024
"""The most series in the cache, which then takes up to 6 MiB."""


class _Excerpt(Struct):
    """All readings of a series within `span`, except at the times that were `rewritten` up to `head_offset`."""

    span: range
    times: memoryview
    values: memoryview
    head_offset: int
    rewritten: set[int] = field(default_factory=set)


class StoredValues:
    def __init__(self, node: Node, start: Callable[[Coroutine[Any, Any, Any]], asyncio.Task[Any]]) -> None:
        """`start` runs a read of the store as a task."""
        self._node = node
        self._start = start
        self._head_epoch: object = None
        self._excerpts: dict[int, _Excerpt] = {}

    def number_at(self, series: Series, time_ns: int) -> Conversion[float | None]:
        """Return the uncorrected value at exactly this time, a text as its id, or None if there is none."""
        head, ref = self._node.state.head, series.series_ref
        if self._head_epoch is not head.epoch:
            self._head_epoch, self._excerpts = head.epoch, {}
        excerpts = self._excerpts
        excerpt = excerpts.get(ref)
        if excerpt and excerpt.head_offset != head.end_offset:
            excerpt.rewritten.update(head.times_since(excerpt.head_offset, series.row))
            excerpt.head_offset = head.end_offset
        if (
            not excerpt
            or not excerpt.span.start <= time_ns < excerpt.span.stop
            or time_ns in excerpt.rewritten
        ):
            reading: asyncio.Task[_Excerpt] = self._start(self._read(ref, time_ns, head.end_offset))
            yield reading
            if not excerpt and len(excerpts) >= SERIES_MAX:
                # Series take turns, so evicting the oldest would make every one of them miss.
                excerpts.popitem()
            excerpt = excerpts[ref] = reading.result()
        at = bisect_left(excerpt.times, time_ns)
        return excerpt.values[at] if time_ns in excerpt.times[at : at + 1] else None

    async def _read(self, ref: int, time_ns: int, head_offset: int) -> _Excerpt:
        count = NEIGHBOURS // max(SHARES_MIN, len(self._excerpts))
        while True:
            try:
                async with self._node.open_store() as reader:
                    scan = self._node.state.begin_scan([ref], reader, corrections=NO_CORRECTIONS)
                    return await Budget().in_thread(partial(_around, scan, time_ns, count, head_offset))
            except NotApplied:
                await asyncio.sleep(RETRY_S)


def _around(scan: Scan, time_ns: int, count: int, head_offset: int) -> _Excerpt:
    """Read `count` readings on each side of a time. A backlog may come oldest first or newest first."""
    before = [piece.reversed() for piece in scan.readings(end=time_ns, limit=count, descending=True)]
    pieces = [*reversed(before), *scan.readings(time_ns, limit=count)] or [NO_PIECE]
    times = np.concatenate([piece.times for piece in pieces]).data
    at = bisect_left(times, time_ns)
    span = range(
        times[0] if at == count else TIME_MIN,
        times[-1] + 1 if len(times) - at == count else TIME_MAX,
    )
    return _Excerpt(span, times, np.concatenate([piece.values for piece in pieces]).data, head_offset)
