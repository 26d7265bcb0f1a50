"""Reads from the store for the pages: one chart after the other, and into lists."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterator
from contextlib import ExitStack, aclosing, asynccontextmanager, contextmanager
from contextvars import ContextVar
from typing import Final

import numpy as np
from msgspec.structs import replace

from appliance.errors import Overloaded
from appliance.node.standby import AnyNode
from appliance.times.nanoseconds import MILLISECOND_NS
from appliance.tsdb.corrections import Corrections
from appliance.tsdb.encoding.columns import Times
from appliance.tsdb.query.caveats import Caveats
from appliance.tsdb.query.held import Floats
from appliance.tsdb.query.spec import Aggregation, QueryChunk, QuerySpec, Report

CHARTS_AT_ONCE: Final = 1
"""The number of charts that are begun at once. In a row, short ones need the memory of one, and share caches."""

OVERTAKEN_AFTER_S: Final = 0.05
"""The time after which a chart lets the next one begin. The pool of queries then prefers the shorter of them."""

CHARTS_WAITING_MAX: Final = 24
"""The most charts that wait: six for each of four pages. Further requests are refused."""

_PREVIEWED: ContextVar[Corrections | None] = ContextVar("previewed", default=None)


@contextmanager
def reading_with(corrections: Corrections) -> Iterator[None]:
    """Make this request's queries apply `corrections` in place of the saved ones, inside the `with` block."""
    before = _PREVIEWED.set(corrections)
    try:
        yield
    finally:
        _PREVIEWED.reset(before)


def corrections_of(node: AnyNode) -> Corrections:
    """Return the corrections that this request's queries apply: the previewed ones, or else the saved ones."""
    return _PREVIEWED.get() or node.state.corrections.present


def as_previewed(spec: QuerySpec) -> QuerySpec:
    previewed = _PREVIEWED.get()
    return replace(spec, corrections=previewed) if previewed and spec.corrections is None else spec


class ChartQueue:
    """A queue of charts, which long ones do not hold up. `taken` raises Overloaded if the queue is full."""

    def __init__(self) -> None:
        self._free = asyncio.Semaphore(CHARTS_AT_ONCE)
        self._count = 0

    @asynccontextmanager
    async def taken(self) -> AsyncIterator[None]:
        if self._count >= CHARTS_AT_ONCE + CHARTS_WAITING_MAX:
            raise Overloaded(
                f"{CHARTS_WAITING_MAX} charts wait on this node already; ask again, or another node"
            )
        self._count += 1
        try:
            await self._free.acquire()
            with ExitStack() as slot:
                slot.callback(self._free.release)
                slot.callback(asyncio.get_running_loop().call_later(OVERTAKEN_AFTER_S, slot.close).cancel)
                yield
        finally:
            self._count -= 1


Columns = dict[Aggregation, tuple[list[float], list[float | None]]]
"""The times in milliseconds and the values of each aggregation. NaN and infinities are None."""


def in_milliseconds(times: Times) -> Floats:
    """Convert times. A plain division would round first, and a page would show .330 as .329."""
    return times // MILLISECOND_NS + times % MILLISECOND_NS / MILLISECOND_NS


async def read_columns(node: AnyNode, spec: QuerySpec) -> Columns:
    """Run a query of one series without the work of a report."""
    return (await read_reported(node, replace(spec, caveats_max=0)))[0]


async def read_reported(node: AnyNode, spec: QuerySpec) -> tuple[Columns, Report]:
    """Run a query of one series, and return its columns by aggregation, and its report.

    The report is empty unless the query has `caveats_max`.
    """
    found: Columns = {aggregation: ([], []) for aggregation in spec.aggregations or (Aggregation.RAW,)}
    report = Report(Caveats(spec.first, spec.last, 0))
    for chunk in await read_chunks(node, spec):
        if chunk.report:
            report = chunk.report
            continue
        times, values = found[chunk.aggregation]
        times.extend(in_milliseconds(chunk.times).tolist())
        column = chunk.values.astype(object)
        column[~np.isfinite(chunk.values)] = None
        values.extend(column.tolist())
    return found, report


async def read_chunks(node: AnyNode, spec: QuerySpec) -> list[QueryChunk]:
    """Return the whole result of a query. Its limit or its windows must keep it small."""
    async with aclosing(await node.query(as_previewed(spec))) as result:
        return [chunk async for chunks in result for chunk in chunks]
