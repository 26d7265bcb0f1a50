"""Resolves what made the state refuse a writer's readings: another writer holds their series.

state/settings/writers.py has the rules. The state cannot look at stored readings, so that is done here. Readings that
are stored already, with the same times and values, show no second source. They are noted as the writer's too, and left
out. Otherwise a writer gets a twin of the series, and takes its share of the readings along.

Invariant: a reading is deleted only after its twin has it. Any node can finish a move that another has begun. Loop
thread only.
"""

from __future__ import annotations

import logging
from collections import defaultdict
from collections.abc import Awaitable, Callable, Sequence
from contextlib import aclosing, suppress
from itertools import product
from typing import Final

import numpy as np
from msgspec import Struct, field

from appliance.errors import ConditionFailed, PermissionDenied, SeriesLimitReached
from appliance.ingest.known_fields import KnownFields
from appliance.ingest.readings import FLOAT, INTEGER, STRING, Column, Field, Readings, Series
from appliance.model import FLOAT_TYPE
from appliance.names.forwarded_twins import with_tags_before_device
from appliance.names.origin_sets import unpack
from appliance.names.roll_ups import rolled_from
from appliance.names.twins import DEFAULT_WRITER, is_named_site, is_site, twin_of
from appliance.node.access.access import Caller
from appliance.node.span_deletes import delete_moved
from appliance.node.standby import AnyNode
from appliance.node.together import SERIES_AT_ONCE, all_of, for_each
from appliance.node.yielding import yielding
from appliance.state import StateMachine
from appliance.state.settings.handovers import open_handovers
from appliance.state.settings.writers import RefusalReason, mover_name
from appliance.times.nanoseconds import TIME_MAX, TIME_MIN
from appliance.tsdb.encoding.batch import KIND_BITS, Batch
from appliance.tsdb.encoding.chunks import Span
from appliance.tsdb.encoding.columns import find
from appliance.tsdb.encoding.series_keys import key_of, text_key
from appliance.tsdb.query.spec import QueryChunk, QuerySpec
from appliance.tsdb.series.row import Series as StoredSeries
from raftberry.internal.v1.command_pb2 import ChangeHandovers, Handover, Operation, ReadingSpan

log = logging.getLogger(__name__)

REPEATS_AT_ONCE: Final = 100
"""The number of series whose repeats are committed together. A renamed collector may repeat thousands."""

Store = Callable[[str, Readings], Awaitable[None]]
"""Commits all readings for the writer of that name, or raises. Without a name, they are nobody's."""


class Writer(Struct, frozen=True):
    """The writer of one request, and the series of which it needs a twin that may not exist yet."""

    name: str
    """Empty for a request that names no database. It holds no series, and gets no twin."""

    new_twins: set[Series] = field(default_factory=set)
    has_integers: bool = False
    """Whether the series of numbers that it creates hold integers."""

    has_floats: bool = False
    """Whether it is a site that sends floats. They widen its series of integers."""

    def permitted_series(self, state: StateMachine, caller: Caller, series: Series) -> Series:
        """Return the series to which the readings for `series` go. Raises PermissionDenied.

        Some names have no room for a site's tag, so a token can single out only their twins.
        """
        series = self._named_at_centre(state, series)
        try:
            caller.check_write(*series)
        except PermissionDenied as error:
            if not is_named_site(self.name):
                raise
            try:
                caller.check_write(twin_of(series[0], self.name), series[1])
            except PermissionDenied:
                raise error from None
            self.new_twins.add(series)
            if (found := self._series_for(state, series)) == series:
                raise
            return found
        return self._series_for(state, series)

    def _named_at_centre(self, state: StateMachine, series: Series) -> Series:
        """Put a site's tags before a device's identifier, so that what covers the site's sensor covers its twin.

        A series that exists with the tags last keeps that name, and a roll-up goes with its source.
        """
        sensor, metric = series
        moved = with_tags_before_device(sensor)
        if moved == sensor or not is_site(self.name):
            return series

        def exists(name: str) -> bool:
            metrics = {metric, rolled_from(metric)[0]}
            return any(
                state.has_names(*names) for names in product((name, twin_of(name, self.name)), metrics)
            )

        return series if exists(sensor) and not exists(moved) else (moved, metric)

    def _series_for(self, state: StateMachine, series: Series) -> Series:
        """Return the series to which this writer's readings for `series` go."""
        if not self.name:
            # Up to 0.9.0 such requests got twins. To leave one would mix its readings into the original.
            twin = twin_of(series[0], DEFAULT_WRITER), series[1]
            return twin if state.has_names(*twin) else series
        twin = twin_of(series[0], self.name), series[1]
        if not state.has_names(*twin):
            keys = key_of(*twin), text_key(key_of(*twin))
            is_wanted = (series in self.new_twins or self._is_kept_apart(state, series)) and not any(
                state.holds_original(self.name, key) for key in keys
            )
            return twin if is_wanted else series
        # Until the twin is complete, the original refuses the readings, and so makes this request finish the move.
        originals = (state.find_series(*series, is_text=is_text) for is_text in (False, True))
        leavers = [
            state.settings.writers.handovers_of(found.series_ref).leaver for found in originals if found
        ]
        return series if self.name in leavers else twin

    def _is_kept_apart(self, state: StateMachine, series: Series) -> bool:
        """Return whether this is a site that may not join a series. A roll-up goes with its source."""
        if not is_site(self.name):
            return False
        sensor, metric = series
        source = rolled_from(metric)[0]
        found = (
            state.find_series(sensor, name, is_text=is_text)
            for name in {metric, source}
            for is_text in (False, True)
        )
        return state.has_names(twin_of(sensor, self.name), source) or any(
            state.settings.writers.is_foreign(self.name, stored) for stored in found if stored
        )


class _Conflict(Struct, frozen=True):
    """A series that refuses a writer's readings, as it was before its stored readings were compared with them."""

    ref: int
    names: Series
    is_text: bool
    field_type: int
    reason: RefusalReason
    handovers: Sequence[Handover]
    takeover: Handover | None
    """The handover by which the writer has become the holder, if it is that."""

    is_settled: bool
    """Whether that takeover can no longer be undone."""

    share: Sequence[Span]
    """The spans of the readings that the writer would take along to its twin."""

    others_until: int
    """The time up to which the series may have the readings of other writers."""


class Conflicts:
    """Resolves the conflicts of one request. Its methods raise NotApplied or OutcomeUnknown."""

    def __init__(self, node: AnyNode, writer: Writer, store: Store) -> None:
        self._node = node
        self._writer = writer
        self._store = store
        self._repeats: list[ChangeHandovers] = []
        self.step_count = 0
        """The number of steps that it has committed. While it grows, the request makes progress."""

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
        # The numbers and the texts of a name share a twin, so they go one after the other.
        by_names: defaultdict[Series, list[int]] = defaultdict(list)
        async for ref, _ in yielding(doubtful):
            if series := state.series_by_ref(ref):
                by_names[series.names].append(ref)

        async def resolve_refs(own_refs: list[int]) -> None:
            for ref in own_refs:
                at = order[in_order.searchsorted(ref) : in_order.searchsorted(ref, "right")]
                # If another request has overtaken this one, the write is refused again and goes on from there.
                with suppress(ConditionFailed):
                    repeated.append(await self._resolve_series(ref, batch, at))
            if len(self._repeats) >= REPEATS_AT_ONCE:
                await self._commit_repeats()

        await for_each(by_names.values(), resolve_refs, at_once=SERIES_AT_ONCE)
        await self._commit_repeats()
        return np.concatenate(repeated)

    async def _commit_repeats(self) -> None:
        async def commit(change: ChangeHandovers) -> None:
            with suppress(ConditionFailed):
                await self._commit(change, ChangeHandovers.REPEAT, self._writer.name)

        repeats, self._repeats = self._repeats, []
        await all_of(map(commit, repeats))

    async def _resolve_series(self, ref: int, batch: Batch, at: Column) -> Column:
        """Resolve the conflict of the batch's readings at `at`. Return the positions of those that are stored."""
        state = self._node.state
        if (series := state.series_by_ref(ref)) is None:
            return at[:0]
        reason = state.refusal_reason_for(series, self._writer.name, batch.times[at].min().item())
        if reason is None or reason in (RefusalReason.HAS_TWIN, RefusalReason.FOREIGN):
            return at[:0]
        if reason is RefusalReason.MOVING:
            await self._finish_move(ref)
            return at[:0]
        conflict = self._conflict_of(series, reason)
        overlapping = at[batch.times[at] <= conflict.others_until]
        stored_count = None
        if len(overlapping):
            stored_count = await self._count_stored(conflict.names, conflict.is_text, batch, overlapping)
        if conflict.is_settled and stored_count is not None:
            if stored_count < len(overlapping):
                await self._fill_gaps(conflict, batch, overlapping)
            return overlapping
        if stored_count == len(overlapping):
            times = np.unique(batch.times[overlapping])
            if self._needs_no_record(conflict, times):
                return overlapping
            if await self._record_repeat(conflict, times):
                # They are left out only at the next try, when no other writer can have changed them since the test.
                return at[:0]
        await self._separate_writers(conflict)
        return at[:0]

    def _conflict_of(self, series: StoredSeries, reason: RefusalReason) -> _Conflict:
        writers, writer, ref = self._node.state.settings.writers, self._writer.name, series.series_ref
        handovers = writers.handovers_of(ref).handovers
        takeover = handovers[-1] if writers.is_holder(writer, ref) else None
        return _Conflict(
            ref=ref,
            names=series.names,
            is_text=series.is_text,
            field_type=STRING if series.is_text else FLOAT if series.value_type is FLOAT_TYPE else INTEGER,
            reason=reason,
            handovers=handovers,
            takeover=takeover,
            is_settled=takeover is not None and not open_handovers(handovers, series),
            # A copy of another's readings in a site's twin would be shown twice.
            share=[] if is_site(writer) else writers.share(series, writer),
            others_until=takeover.since_unix_nano if takeover else series.last_time,
        )

    async def _fill_gaps(self, conflict: _Conflict, batch: Batch, at: Column) -> None:
        """Store old readings of a settled holder as nobody's. They replace nothing, which the state cannot see."""
        await self._store("", _readings_at(batch, at, conflict.field_type, Field(conflict.names, b"")))

    def _needs_no_record(self, conflict: _Conflict, times: Column) -> bool:
        """Return whether repeated readings are the writer's share already, or it is a site, which has none."""
        is_shared = np.any([(span.first <= times) & (times <= span.last) for span in conflict.share], axis=0)
        return is_site(self._writer.name) or bool(is_shared.all())

    async def _record_repeat(self, conflict: _Conflict, times: Column) -> bool:
        """Queue the record that stored readings are the writer's too, if one span holds just them. Return whether."""
        if conflict.reason is not RefusalReason.OVERLAPS:
            return False
        takeover = conflict.takeover
        before = takeover.repeated if takeover and takeover.HasField("repeated") else None
        if not await self._has_no_gap(conflict.names, conflict.is_text, times, before):
            return False
        change = _change_of(conflict.names, conflict.is_text)
        change.repeated.first_unix_nano, change.repeated.last_unix_nano = times[[0, -1]].tolist()
        self._repeats.append(change)
        return True

    async def _separate_writers(self, conflict: _Conflict) -> None:
        """Send one of two sources to its twin: this writer, or the one that took over if this one has returned."""
        writer = self._writer.name
        leaver = conflict.handovers[-1].writer if conflict.reason is RefusalReason.RETURNS else writer
        if leaver == writer and not (conflict.takeover or conflict.share):
            # Nothing in the series is its own, so nothing moves.
            self._writer.new_twins.add(conflict.names)
            _log_twin(conflict.names, writer)
            return
        change = _change_of(conflict.names, conflict.is_text)
        await self._commit(change, _leaving_step(leaver, conflict.takeover), leaver)
        await self._finish_move(conflict.ref)
        if leaver == writer:
            # If it had no readings to take along, its twin does not exist yet.
            self._writer.new_twins.add(conflict.names)

    async def _commit(self, change: ChangeHandovers, step: ChangeHandovers.Step, writer: str) -> None:
        operation = Operation(change_handovers=change, writer=writer)
        operation.change_handovers.step = step
        await self._node.write(operation, deadline_ns=None)
        self.step_count += 1

    async def _has_no_gap(
        self, names: Series, is_text: bool, times: Column, before: ReadingSpan | None
    ) -> bool:
        """Return whether these sorted times and those repeated before make one span without any other reading."""
        first, last = times[[0, -1]].tolist()
        spans = [Span(first + 1, last - 1)]
        if before is not None:
            spans = [Span(first, before.first_unix_nano - 1), Span(before.last_unix_nano + 1, last)]
        for span in (span for span in spans if span.first <= span.last):
            async with aclosing(await self._node.query(_query(names, is_text, span))) as result:
                async for chunks in result:
                    if not all(find(chunk.times, times)[1].all() for chunk in chunks):
                        return False
        return True

    async def _count_stored(self, names: Series, is_text: bool, batch: Batch, at: Column) -> int | None:
        """Return how many of the batch's readings at `at` a series has. None if it has another value for one."""
        times, bits = batch.times[at], batch.bits[at]
        last = self._node.state.find_series(*names, is_text=is_text)
        if (
            not is_text
            and last is not None
            and last.value_type is not None
            and (times == last.last_time).all()
        ):
            # Two sources mostly meet at the newest reading, which is in memory.
            return len(at) if (bits == last.stats.last_bits[last.row]).all() else None
        found_count = 0
        spec = _query(names, is_text, Span(times.min().item(), times.max().item()))
        async with aclosing(await self._node.query(spec)) as result:
            async for chunks in result:
                for chunk in (chunk for chunk in chunks if len(chunk.times)):
                    positions, is_found = find(times, chunk.times)
                    stored, sent = chunk.values[positions[is_found]], bits[is_found]
                    if is_text:
                        is_same = [text.encode() for text in stored] == [
                            batch.texts[index] for index in sent.tolist()
                        ]
                    else:
                        is_same = np.array_equal(stored.view(np.int64), sent)
                    if not is_same:
                        return None
                    found_count += len(sent)
        return found_count

    async def _finish_move(self, ref: int) -> None:
        """Copy to the leaver's twin what it lacks, and delete what the leaver has appended. Raises ConditionFailed."""
        state = self._node.state
        series, record = state.series_by_ref(ref), state.settings.writers.handovers_of(ref)
        if series is None or not (leaver := record.leaver):
            return
        names, is_text = series.names, series.is_text
        change = _change_of(names, is_text)
        twin = Field((twin_of(names[0], leaver), names[1]), b"".join(unpack(series.packed_origins).kept[-1:]))
        taken = [Span(span.first_unix_nano, span.last_unix_nano) for span in record.taken]
        is_holder = state.settings.writers.is_holder(leaver, ref)
        since = record.handovers[-1].since_unix_nano if is_holder else TIME_MAX
        # Copies go in the order of time. Those that will be deleted are never taken for done.
        copied = state.find_series(*twin.series, is_text=is_text)
        done = min(copied.last_time, since) if copied else TIME_MIN - 1
        try:
            for span in taken:
                if (first := max(span.first, done + 1)) <= span.last:
                    await self._copy(
                        _query(names, is_text, Span(first, span.last)), twin, mover_name(ref, leaver)
                    )
                    done = span.last
        except SeriesLimitReached:
            await self._commit(change, ChangeHandovers.CANCEL, leaver)
            raise
        if since < done:
            await delete_moved(self._node, names, Span(since + 1, done), is_text=is_text, writer=leaver)
        await self._commit(change, ChangeHandovers.END, leaver)
        _log_twin(names, leaver)

    async def _copy(self, spec: QuerySpec, twin: Field, mover: str) -> None:
        """Copy the result of a query into a twin. Raises ConditionFailed if the move has ended."""
        async with aclosing(await self._node.query(spec)) as result:
            async for chunks in result:
                for chunk in (chunk for chunk in chunks if len(chunk.times)):
                    await self._store(mover, _readings_of(chunk, twin))


def _change_of(names: Series, is_text: bool) -> ChangeHandovers:
    return ChangeHandovers(sensor=names[0], metric=names[1], is_text=is_text)


def _leaving_step(leaver: str, takeover: Handover | None) -> ChangeHandovers.Step:
    """Return the step that begins a move, which says which readings the leaver takes along."""
    if is_site(leaver):
        return ChangeHandovers.LEAVE_WITH_APPENDED
    if takeover and takeover.HasField("first_unix_nano"):
        return ChangeHandovers.LEAVE_WITH_ALL
    return ChangeHandovers.LEAVE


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


def _readings_at(batch: Batch, at: Column, field_type: int, own: Field) -> Readings:
    return Readings(
        np.full(len(at), field_type), batch.times[at], batch.bits[at], list(batch.texts), lambda _: own
    )


def _log_twin(names: Series, writer: str) -> None:
    log.info("two sources write one series, which is kept apart: series=%s/%s writer=%s", *names, writer)
