"""Finds the roll-up windows that a delete would remove or cut although their raw readings are gone. Loop thread."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import AsyncIterator
from contextlib import aclosing

import numpy as np
from msgspec.structs import replace

from appliance.api import validate
from appliance.api.slices import result_batches
from appliance.api.spelled_globs import stored_globs
from appliance.errors import ConditionFailed
from appliance.model import TEXT_TYPE
from appliance.names.globs import literal_prefix, matcher
from appliance.names.roll_ups import ROLL_UP_STATISTICS, Width, roll_ups_glob, statistic_of
from appliance.node.reads.newest import first_result
from appliance.node.span_deletes import spans_to_delete
from appliance.node.standby import AnyNode
from appliance.node.yielding import maybe_yield, yielding
from appliance.state import SeriesInfo
from appliance.times.calendar_windows import CalendarWindows
from appliance.times.nanoseconds import TIME_MAX, TIME_MIN
from appliance.times.text import format_time
from appliance.tsdb.encoding.chunks import Span
from appliance.tsdb.encoding.columns import Times
from appliance.tsdb.query.spec import Aggregation, QuerySpec
from raftberry.v1.reading_pb2 import DeleteReadingsRequest, PreviewDeleteRequest, PreviewDeleteResponse

Delete = tuple[str, str, Span | None]
"""The globs of sensor and metric, and the span. That is None for a delete of whole series."""


def span_to_delete(request: DeleteReadingsRequest | PreviewDeleteRequest) -> Span | None:
    """Return the span of a request, or None if it has neither start nor end. Raises InvalidArgument."""
    start = request.start_time_unix_nano if request.HasField("start_time_unix_nano") else None
    end = request.end_time_unix_nano if request.HasField("end_time_unix_nano") else None
    if start is None and end is None:
        return None
    validate.time_range(start, end)
    return Span(TIME_MIN if start is None else start, TIME_MAX if end is None else end - 1)


async def spelled_deletes(node: AnyNode, request: PreviewDeleteRequest) -> list[Delete]:
    """Validate a request, and return it in each stored spelling of its globs."""
    await maybe_yield()
    sensor = validate.required_pattern("sensor", request.sensor)
    metric = validate.required_pattern("metric", request.metric)
    return [(*globs, span_to_delete(request)) for globs in await stored_globs(node, sensor, metric)]


async def whole_series_to_delete(node: AnyNode, sensor: str, metric: str) -> list[SeriesInfo]:
    """Return the series that two globs match, and the roll-ups of all the names that they match."""
    rolled_from = node.state.retention.policies.rolled_from
    is_matched = matcher(metric)
    found: list[SeriesInfo] = []
    wider = f"{literal_prefix(metric)}*"
    with await node.reserve_listing(sensor, wider) as reservation:
        async for group in result_batches(
            node.state.begin_series(sensor, wider, include_text=True), reservation
        ):
            found += [
                info
                for info in group
                if is_matched(info.metric)
                or (info.value_type is not TEXT_TYPE and is_matched(rolled_from(info.metric)[0]))
            ]
            await maybe_yield()
    return found


async def check_cut_windows(node: AnyNode, deletes: list[Delete]) -> None:
    """Raise ConditionFailed if a span cuts a roll-up window that cannot be computed again.

    Such a window would go on counting the deleted readings, and it is all that is left of those outside the span.
    """
    for sensor, metric, span in deletes:
        if span is None:
            continue
        wider, example = await _widened(node, sensor, metric, span)
        if wider == span:
            continue
        bounds = [f"from {format_time(wider.first)}"] if wider.first < span.first else []
        if (await _widened(node, sensor, metric, wider))[0] == wider:
            bounds += [f"until {format_time(wider.last + 1)}"] if wider.last > span.last else []
            advice = f"delete {' '.join(bounds)}"
        else:
            # Weeks and months seldom share an edge, and hours and the days of some zones never do.
            advice = ", but ".join(
                [f"first delete the metric '{roll_ups_glob(metric)}' in this span", *bounds]
            )
        raise ConditionFailed(
            f"the span cuts a window of a roll-up of {example} whose readings were dropped, so the window would "
            f"keep counting deleted ones: nothing was deleted; {advice}, or hide the window with a correction"
        )


async def _widened(node: AnyNode, sensor: str, metric: str, span: Span) -> tuple[Span, str]:
    """Extend a span over the cut windows that would go on counting its readings. Return it with one of their series."""
    policies = node.state.retention.policies
    is_matched = matcher(metric)
    wider, example = span, ""
    async for counts in yielding(await whole_series_to_delete(node, sensor, metric)):
        source, width = policies.rolled_from(counts.metric)
        if not (width and is_matched(source) and statistic_of(counts.metric) == "count"):
            continue
        windows = policies.zones.windows_of(width)
        for begin in {windows.begin_of(end) for end in span if TIME_MIN < end < TIME_MAX}:
            window = Span(max(begin, TIME_MIN), min(windows.end_of(begin), TIME_MAX) - 1)
            if not wider.covers(window) and await _would_keep_deleted(node, counts, source, window, span):
                wider = Span(min(wider.first, window.first), max(wider.last, window.last))
                example = f"{counts.sensor}/{source}"
    return wider, example


async def _would_keep_deleted(
    node: AnyNode, counts: SeriesInfo, source: str, window: Span, span: Span
) -> bool:
    """Return whether a stored window has lost readings, and may count some in `span`."""
    if counts.value_type is TEXT_TYPE or counts.first_time is None or counts.last_time is None:
        return False
    if not window.meets(counts.first_time, counts.last_time):
        return False
    whole = QuerySpec(counts.sensor, counts.metric, window.first, window.last + 1).raw()
    stored = await first_result(node, whole)
    if stored is None or not (stored_count := float(stored.value)) > 0:
        return False
    series = node.state.find_series(counts.sensor, source)
    dropped_before = series.dropped_before if series else TIME_MIN
    first = max(span.first, window.first)
    if first < dropped_before:
        return True
    counting = replace(whole, metric=source, aggregations=(Aggregation.COUNT,))
    holds_kept = await first_result(node, replace(counting, start=first, end=min(span.last, window.last) + 1))
    if window.first < dropped_before:
        return holds_kept is not None
    if holds_kept and not (series and window.first in series.imported):
        # The window is computed again, or no aggregate uses it.
        return False
    kept = await first_result(node, counting)
    return kept is None or float(kept.value) < stored_count


async def find_only_copies(node: AnyNode, deletes: list[Delete]) -> PreviewDeleteResponse:
    """Count the roll-up windows that deletes would remove and whose raw readings are gone, and find the oldest.

    Such a window is the only copy of its data. Raises ConditionFailed if the deletes would be refused.
    """
    await check_cut_windows(node, deletes)
    found = PreviewDeleteResponse()
    policies = node.state.retention.policies
    statistics: defaultdict[tuple[str, str, Width, Span | None], list[tuple[SeriesInfo, Span]]] = defaultdict(
        list
    )
    async for sensor, metric, span in yielding(dict.fromkeys(deletes)):
        if span:
            spans = [(info, own) for info, own, _ in await spans_to_delete(node, sensor, metric, span)]
        else:
            spans = [
                (info, Span(TIME_MIN, TIME_MAX))
                for info in await whole_series_to_delete(node, sensor, metric)
            ]
        for info, its_span in spans:
            source, width = policies.rolled_from(info.metric)
            if width and info.value_type is not TEXT_TYPE:
                statistics[info.sensor, source, width, span].append((info, its_span))
    for (_, source, width, _), series in statistics.items():
        # One statistic stands for the window. Those outside ROLL_UP_STATISTICS also exist where no reading was.
        info, its_span = min(
            series, key=lambda entry: statistic_of(entry[0].metric) not in ROLL_UP_STATISTICS
        )
        async for times in _without_readings(node, info, its_span, source, width):
            if not found.window_count or times[0] < found.oldest_unix_nano:
                found.oldest_unix_nano = int(times[0])
                found.oldest_series = f"{info.sensor}/{source}"
            found.window_count += len(times)
    return found


async def _without_readings(
    node: AnyNode, rolled: SeriesInfo, span: Span, source: str, width: Width
) -> AsyncIterator[Times]:
    """Yield the start times of the windows of `rolled` in `span` for which the metric `source` has no reading."""
    zones = node.state.retention.policies.zones
    spec = QuerySpec(rolled.sensor, rolled.metric, span.first, min(span.last + 1, TIME_MAX)).raw()
    counting = replace(spec, metric=source, aggregations=(Aggregation.COUNT,))
    if isinstance(width, int):
        counting = replace(counting, step_ns=width)
    else:
        counting = replace(counting, calendar=CalendarWindows(width.step, zones.offsets[width.zone]))
    for times in await _times(node, spec):
        end = min(zones.windows_of(width).end_of(int(times[-1])), TIME_MAX)
        filled = await _times(node, replace(counting, start=int(times[0]), end=end))
        empty = np.setdiff1d(times, np.concatenate(filled), assume_unique=True) if filled else times
        if len(empty):
            yield empty


async def _times(node: AnyNode, spec: QuerySpec) -> list[Times]:
    async with aclosing(await node.query(spec)) as result:
        return [chunk.times async for chunks in result for chunk in chunks if len(chunk.times)]
