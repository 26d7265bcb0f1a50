"""Deletes readings in a span of time: reads which readings of each series remain, then builds the operation.

The state machine cannot look that up when it applies the operation: see tsdb/series/span_deletes.py. Invariant: a
series' readings and deletes are counted before the remaining readings are read. So an operation that a write or another
delete has outdated is refused, and built again.

The state cannot tell either whether a window that the span cuts has all its readings. If it has, it is deleted here,
and the leader computes it again. Otherwise it would stay, as any window that counts more readings than there are.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from contextlib import aclosing
from typing import Final, NamedTuple

from msgspec.structs import replace

from appliance.errors import ConditionFailed
from appliance.model import FLOAT_TYPE, TEXT_TYPE, Position
from appliance.names.globs import literal_prefix, matcher
from appliance.names.roll_ups import ALL_STATISTICS, Width, is_allowed, roll_up_metric
from appliance.node.reads.newest import first_result
from appliance.node.reads.scan import capture
from appliance.node.standby import AnyNode
from appliance.node.together import SERIES_AT_ONCE, for_each
from appliance.node.yielding import yielding
from appliance.state import SeriesInfo, SeriesLatest
from appliance.state.retention.roll_up_windows import RollUpWindows, first_whole
from appliance.times.nanoseconds import TIME_MAX
from appliance.tsdb.encoding.chunks import Span
from appliance.tsdb.encoding.series_keys import Names
from appliance.tsdb.query.spec import Aggregation, QuerySpec
from appliance.tsdb.series.present_readings import bits_of_value
from raftberry.internal.v1 import command_pb2

TRIES_MAX: Final = 8
"""The most attempts of a delete. Concurrent writes to a series may make the first ones fail."""

RECOUNTED_READINGS_MAX: Final = 100_000
"""The most readings that are read to count NaN too. Reading years at 100 Hz would outlast the request."""


class Deleted(NamedTuple):
    """The numbers of affected series and deleted readings, and the state's position after the delete."""

    position: Position
    series_count: int
    reading_count: int


class _CutWindow(NamedTuple):
    """A roll-up window that lies partly in the deleted span."""

    width: Width
    begin: int
    outdated_counts: range
    """The stored counts at which the window must be deleted: those that only this delete makes too high."""


async def delete_span(
    node: AnyNode, sensor: str, metric: str, span: Span, *, deadline_ns: int | None
) -> Deleted:
    """Delete the numbers and texts in `span` of all matching series, and the affected roll-up windows.

    The caller must have passed a read barrier.
    """
    rolled_from = node.state.retention.policies.rolled_from
    affected: set[tuple[str, str, bool]] = set()
    reading_count = 0
    # A series and its roll-ups keep their order.
    by_source: defaultdict[Names, list[tuple[SeriesInfo, Span, bool]]] = defaultdict(list)
    async for each in yielding(await spans_to_delete(node, sensor, metric, span)):
        by_source[each[0].sensor, rolled_from(each[0].metric)[0]].append(each)

    async def delete_of(source: Names) -> None:
        nonlocal reading_count
        for info, its_span, is_matched in by_source[source]:
            if not is_matched:
                if await _delete(node, info, its_span, deadline_ns=deadline_ns):
                    affected.add((*source, False))
            elif count := await _delete_with_cut_windows(node, info, span, deadline_ns=deadline_ns):
                affected.add((info.sensor, info.metric, info.value_type is TEXT_TYPE))
                reading_count += count

    await for_each(by_source, delete_of, at_once=SERIES_AT_ONCE)
    return Deleted(node.state.position, len(affected), reading_count)


async def delete_moved(node: AnyNode, names: Names, span: Span, *, is_text: bool, writer: str) -> None:
    """Delete the readings of a series that a writer has taken to its twin, and their roll-up windows.

    Raises ConditionFailed if the series has gone back to its former holder, whose readings the span may have by now.
    """
    spans = await spans_to_delete(node, *names, span)
    spans = [found for found in spans if (found[0].value_type is TEXT_TYPE) == is_text]
    if not any(is_matched for _, _, is_matched in spans):
        return
    # The windows go first, because a repeated call finds them only while the readings are there.
    for info, its_span, is_matched in reversed(spans):
        if is_matched:
            await _delete_with_cut_windows(node, info, span, deadline_ns=None, writer=writer)
        else:
            node.state.settings.writers.check_move(node.state.find_series(*names), writer)
            await _delete(node, info, its_span, deadline_ns=None)


async def _delete_with_cut_windows(
    node: AnyNode, info: SeriesInfo, span: Span, *, deadline_ns: int | None, writer: str = ""
) -> int:
    cut = await _cut_windows(node, info, span)
    # Before, so that a delete that is interrupted can be repeated. After, as a roll-up may have run meanwhile.
    await _delete_outdated(node, info, cut, deadline_ns=deadline_ns)
    count = await _delete(node, info, span, deadline_ns=deadline_ns, writer=writer)
    await _delete_outdated(node, info, cut, deadline_ns=deadline_ns)
    return count


async def spans_to_delete(
    node: AnyNode, sensor: str, metric: str, span: Span
) -> list[tuple[SeriesInfo, Span, bool]]:
    """Return (series, span to delete, whether the globs match it) for each series that a delete affects.

    These are the matching series whose readings overlap `span`, and the roll-ups of all matching names, also of those
    without readings there. The span of a roll-up covers only the windows that lie wholly in `span`; the others are
    computed again.
    """
    policies = node.state.retention.policies
    is_wanted = matcher(metric)
    matching: list[SeriesInfo] = []
    roll_ups: defaultdict[tuple[str, str], list[tuple[SeriesInfo, RollUpWindows]]] = defaultdict(list)
    with_roll_ups = f"{literal_prefix(metric)}*"
    with await node.reserve_listing(sensor, with_roll_ups) as reservation:
        listed = node.state.begin_series(sensor, with_roll_ups, include_text=True)
        await capture(listed)
        reservation.keep(listed.taken_count)
        async for info in yielding(listed.results()):
            name, width = policies.rolled_from(info.metric)
            if width and info.value_type is not TEXT_TYPE:
                roll_ups[info.sensor, name].append((info, policies.zones.windows_of(width)))
            if info.first_time is None or info.last_time is None:
                continue
            if is_wanted(info.metric) and span.meets(info.first_time, info.last_time):
                matching.append(info)

    def take_whole_windows(names: Names) -> Iterator[tuple[SeriesInfo, Span, bool]]:
        for rolled, windows in roll_ups.pop(names, ()):
            inner = Span(first_whole(windows, span.first), windows.begin_of(span.last + 1) - 1)
            if inner.first <= inner.last:
                yield rolled, inner, False

    found: list[tuple[SeriesInfo, Span, bool]] = []
    async for info in yielding(matching):
        found.append((info, span, True))
        if info.value_type is not TEXT_TYPE:
            found += take_whole_windows((info.sensor, info.metric))
    without_readings: list[tuple[SeriesInfo, Span, bool]] = []
    async for names in yielding(list(roll_ups)):
        if is_wanted(names[1]):
            without_readings += take_whole_windows(names)
    return without_readings + found


async def _cut_windows(node: AnyNode, info: SeriesInfo, span: Span) -> list[_CutWindow]:
    """Return the roll-up windows of a series that lie partly in `span`, and that retention has left complete."""
    retention = node.state.retention
    series = node.state.find_series(info.sensor, info.metric, is_text=info.value_type is TEXT_TYPE)
    policy = retention.policies.find(info.sensor, info.metric)
    if series is None:
        return []
    is_guarded = policy is not None and retention.guards_roll_ups(series, policy)
    widths = [roll_up.width for roll_up in policy.roll_ups] if policy and is_guarded else []
    if series.imported:
        # No policy may compute these again. But queries would take them for readings that the series lacks.
        stored = node.state.corrections.roll_ups_of([series.names]).get(series.names, [])
        widths += filter(None, (retention.policies.rolled_from(roll_up.metric)[1] for roll_up in stored))
    ends = max(span.first, series.first_time), min(span.last, series.last_time)
    dropped_before = series.dropped_before
    found: list[_CutWindow] = []
    for width in filter(is_allowed, dict.fromkeys(widths)):
        windows = retention.policies.zones.windows_of(width)
        for begin in sorted(set(map(windows.begin_of, ends))):
            window = Span(begin, min(windows.end_of(begin) - 1, TIME_MAX))
            if begin < dropped_before or span.covers(window):
                continue
            count = await _count(node, info, window)
            deleted = await _count(node, info, Span(max(span.first, begin), min(span.last, window.last)))
            found.append(_CutWindow(width, begin, range(count - deleted + 1, count + 1)))
    return found


async def _delete_outdated(
    node: AnyNode, info: SeriesInfo, cut: list[_CutWindow], *, deadline_ns: int | None
) -> None:
    """Delete all statistics of each window in `cut` whose stored count the delete makes too high."""
    for width, begin, outdated_counts in cut:
        counts = replace(info, metric=roll_up_metric(info.metric, width, "count"))
        stored = await _edge_reading(node, counts, begin, begin + 1, descending=False)
        if stored is not None and stored.value in outdated_counts:
            for statistic in ALL_STATISTICS:
                rolled = replace(info, metric=roll_up_metric(info.metric, width, statistic))
                await _delete(node, rolled, Span(begin, begin), deadline_ns=deadline_ns)


async def _delete(
    node: AnyNode, info: SeriesInfo, span: Span, *, deadline_ns: int | None, writer: str = ""
) -> int:
    """Delete one series' readings in `span`, retrying after concurrent writes. Return the number deleted."""
    is_text = info.value_type is TEXT_TYPE
    for tries_left in reversed(range(TRIES_MAX)):
        of_name = node.state.series(info.sensor, info.metric, include_text=is_text)
        found = next((series for series in of_name if (series.value_type is TEXT_TYPE) == is_text), None)
        if found is None or found.first_time is None or found.last_time is None:
            return 0
        if not span.meets(found.first_time, found.last_time):
            return 0
        operation = command_pb2.DeleteReadings(
            sensor=info.sensor,
            metric=info.metric,
            first_unix_nano=span.first,
            last_unix_nano=span.last,
            reading_count=found.reading_count,
            is_text=is_text,
        )
        operation.delete_count = node.state.delete_count(info.sensor, info.metric)
        count = await _count_with_nan(node, info, span)
        if not count:
            return 0
        # The operation carries the first and the last reading that remain, which `apply` cannot look up.
        before = (
            await _edge_reading(node, info, None, span.first, descending=False)
            if span.first > found.first_time
            else None
        )
        after = (
            await _edge_reading(node, info, span.last + 1, None, descending=True)
            if span.last < found.last_time
            else None
        )
        first = before or (
            await _edge_reading(node, info, span.last + 1, None, descending=False) if after else None
        )
        last = after or (
            await _edge_reading(node, info, None, span.first, descending=True) if before else None
        )
        if first is not None and last is not None:
            operation.kept.first_unix_nano = first.time
            operation.kept.last_unix_nano = last.time
            if isinstance(last.value, str):
                operation.kept.last_text = last.value
            else:
                operation.kept.last_value = bits_of_value(last.value) % (1 << 64)
        try:
            await node.write(
                command_pb2.Operation(delete_readings=operation, writer=writer), deadline_ns=deadline_ns
            )
        except ConditionFailed:
            if not tries_left:
                raise
        else:
            return count
    raise AssertionError("the last try returns or raises")


async def _count_with_nan(node: AnyNode, info: SeriesInfo, span: Span) -> int:
    """Count the readings in `span`. Past RECOUNTED_READINGS_MAX, the result may leave NaN out."""
    if info.value_type is not FLOAT_TYPE:
        return await _count(node, info, span)
    spec = replace(_span_query(info, span), limit=RECOUNTED_READINGS_MAX)
    async with aclosing(await node.query(spec)) as result:
        count = sum([len(chunk.times) async for chunks in result for chunk in chunks])
    return count if count < RECOUNTED_READINGS_MAX else max(count, await _count(node, info, span))


async def _count(node: AnyNode, info: SeriesInfo, span: Span) -> int:
    """Count the readings in `span` as a roll-up does: without NaN."""
    spec = replace(_span_query(info, span), aggregations=(Aggregation.COUNT,))
    counted = await first_result(node, spec)
    return int(counted.value) if counted else 0


async def _edge_reading(
    node: AnyNode, info: SeriesInfo, start: int | None, end: int | None, *, descending: bool
) -> SeriesLatest | None:
    """Return the first raw reading in [start, end), or with `descending` the last. None if there is none."""
    return await first_result(node, replace(_query(info, start, end), descending=descending))


def _span_query(info: SeriesInfo, span: Span) -> QuerySpec:
    return _query(info, span.first, None if span.last == TIME_MAX else span.last + 1)


def _query(info: SeriesInfo, start: int | None, end: int | None) -> QuerySpec:
    """Return a query for the raw readings of one series: only numbers, or only texts, as `info` says."""
    is_text = info.value_type is TEXT_TYPE
    return QuerySpec(
        info.sensor, info.metric, start, end, include_text=is_text, include_numbers=not is_text
    ).raw()
