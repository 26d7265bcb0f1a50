"""Resolves what made the state refuse a writer's readings: another writer holds their series.

state/settings/writers.py has the rules. The state cannot look at stored readings, so that is done here. Readings that
are stored already, with the same times and values, show no second source, and are left out. Otherwise the later writer
gets a twin of the series, and takes along what it has written so far.

Invariant: a reading is deleted only after its twin has it, and after the twin has stopped its writer's writes to the
original. Any node can finish a move that another has begun. Loop thread only.
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable
from contextlib import aclosing

import numpy as np
from msgspec import Struct, field

from appliance.errors import ConditionFailed
from appliance.ingest.known_fields import KnownFields
from appliance.ingest.readings import FLOAT, INTEGER, STRING, Column, Field, Readings, Series
from appliance.model import FLOAT_TYPE
from appliance.names.origin_sets import unpack
from appliance.names.twins import twin_of
from appliance.node.span_deletes import delete_moved
from appliance.node.standby import AnyNode
from appliance.node.yielding import maybe_yield
from appliance.state import StateMachine
from appliance.state.settings.writers import Obstacle
from appliance.tsdb.encoding.batch import KIND_BITS, Batch
from appliance.tsdb.encoding.chunks import Span
from appliance.tsdb.encoding.columns import find
from appliance.tsdb.query.spec import QueryChunk, QuerySpec

log = logging.getLogger(__name__)

Store = Callable[[str, Readings], Awaitable[None]]
"""Commits all readings for the writer of that name, or raises."""


class Writer(Struct, frozen=True):
    """The writer of one request, and the series of which it needs a twin that may not exist yet."""

    name: str
    new_twins: set[Series] = field(default_factory=set)

    def series_for(self, state: StateMachine, series: Series) -> Series:
        """Return the series to which this writer's readings for `series` go."""
        twin = twin_of(series[0], self.name), series[1]
        return twin if series in self.new_twins or state.has_names(*twin) else series


class Conflicts:
    """Resolves the conflicts of one request. Its methods raise NotApplied or OutcomeUnknown."""

    def __init__(self, node: AnyNode, writer: Writer, store: Store) -> None:
        self._node = node
        self._writer = writer
        self._store = store

    async def resolve(self, batch: Batch, known: KnownFields) -> Column:
        """Clear the way for the readings of a refused batch. Return the positions of those that are stored already."""
        state = self._node.state
        ids = state.resolve_names(batch.series, batch.names)
        refs = ids >> KIND_BITS
        doubtful = state.settings.writers.doubtful(self._writer.name, refs, batch.times)
        known.forget(ids[np.isin(refs, [ref for ref, _ in doubtful])])
        order = refs.argsort(kind="stable")
        in_order = refs[order]
        repeated = [np.empty(0, np.int64)]
        for ref, _ in doubtful:
            at = order[in_order.searchsorted(ref) : in_order.searchsorted(ref, "right")]
            repeated.append(await self._resolve_series(ref, batch, at))
            await maybe_yield()
        return np.concatenate(repeated)

    async def _resolve_series(self, ref: int, batch: Batch, at: Column) -> Column:
        """Resolve the conflict of the batch's readings at `at`. Return the positions of those that are stored."""
        state, writer = self._node.state, self._writer
        series = state.series_by_ref(ref)
        obstacle = series and state.obstacle_for(series, writer.name, batch.times[at].min().item())
        if series is None or obstacle in (None, Obstacle.HAS_TWIN):
            return at[:0]
        names, handover = series.names, state.open_handover(series)
        is_successor = handover is not None and handover.writer == writer.name
        # The readings of a successor may yet move away, so they stand in for no others.
        others_end = handover.since_unix_nano if handover else series.last_time
        overlapping = at[batch.times[at] <= others_end]
        if len(overlapping) and await self._are_stored(names, series.is_text, batch, overlapping):
            return overlapping
        if handover is not None and (is_successor or obstacle is Obstacle.RETURNS):
            await self._move(ref, handover.writer)
        if obstacle is not Obstacle.RETURNS:
            writer.new_twins.add(names)
            _log_twin(names, writer.name)
        return at[:0]

    async def _are_stored(self, names: Series, is_text: bool, batch: Batch, at: Column) -> bool:
        """Return whether a series has each of the batch's readings at `at`, with the same value."""
        times, bits = batch.times[at], batch.bits[at]
        found_count = 0
        spec = _query(names, is_text, Span(times.min().item(), times.max().item()))
        async with aclosing(await self._node.query(spec)) as result:
            async for chunks in result:
                for chunk in (chunk for chunk in chunks if len(chunk.times)):
                    positions, is_found = find(times, chunk.times)
                    stored, sent = chunk.values[positions[is_found]], bits[is_found]
                    if is_text:
                        is_same = [text.encode() for text in stored] == [
                            batch.texts[one] for one in sent.tolist()
                        ]
                    else:
                        is_same = np.array_equal(stored.view(np.int64), sent)
                    if not is_same:
                        return False
                    found_count += len(sent)
        return found_count == len(at)

    async def _move(self, ref: int, successor: str) -> None:
        """Move the readings that a successor has written to a series into its twin, unless another request has."""
        try:
            # The successor may write on until its twin exists, which the first copy creates.
            is_stopped = False
            while not is_stopped:
                state = self._node.state
                series = state.series_by_ref(ref)
                handover = state.open_handover(series) if series else None
                if series is None or handover is None or series.last_time <= handover.since_unix_nano:
                    return
                names, is_text = series.names, series.is_text
                span = Span(handover.since_unix_nano + 1, series.last_time)
                twin = Field(
                    (twin_of(names[0], successor), names[1]),
                    b"".join(unpack(series.packed_origins).kept[-1:]),
                )
                is_stopped = state.has_names(*twin.series)
                if not await self._copy(ref, _query(names, is_text, span), twin, successor):
                    return
            await delete_moved(self._node, names, span, is_text=is_text, writer=successor)
            _log_twin(names, successor)
        except ConditionFailed:
            # Another request has finished the move. If not, the write is refused again, and goes on with it.
            return

    async def _copy(self, ref: int, spec: QuerySpec, twin: Field, successor: str) -> bool:
        """Copy the result of a query into a twin, and return whether it had readings. Raises ConditionFailed."""
        has_copied = False
        async with aclosing(await self._node.query(spec)) as result:
            # After the end of the handover, the span would have readings of the former holder.
            state = self._node.state
            state.settings.writers.check_move(state.series_by_ref(ref), successor)
            async for chunks in result:
                for chunk in (chunk for chunk in chunks if len(chunk.times)):
                    await self._store(successor, _readings_of(chunk, twin))
                    has_copied = True
        return has_copied


def _query(names: Series, is_text: bool, span: Span) -> QuerySpec:
    return QuerySpec(
        *names, span.first, span.last + 1, include_text=is_text, include_numbers=not is_text
    ).raw()


def _readings_of(chunk: QueryChunk, twin: Field) -> Readings:
    count = len(chunk.times)
    if chunk.is_text:
        field_type, bits, texts = STRING, np.arange(count), [text.encode() for text in chunk.values]
    else:
        field_type = FLOAT if chunk.value_type is FLOAT_TYPE else INTEGER
        bits, texts = chunk.values.view(np.int64).copy(), []
    return Readings(np.full(count, field_type), chunk.times.copy(), bits, texts, lambda _: twin)


def _log_twin(names: Series, writer: str) -> None:
    log.info("two sources write one series, which is kept apart: series=%s/%s writer=%s", *names, writer)
