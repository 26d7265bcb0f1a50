"""Adds a line to a chart: single readings or windows, the gaps between them, and the statistics of the span."""

from __future__ import annotations

import math
from itertools import compress, pairwise
from typing import Final, cast

from msgspec.structs import replace

from appliance.devices.description import Description, Kind
from appliance.devices.quantities import series_kind
from appliance.node.standby import AnyNode
from appliance.times.nanoseconds import MILLISECOND_NS
from appliance.tsdb.query.caveats import DETAIL_SHARE, Caveat, Caveats, Reason
from appliance.tsdb.query.spec import Aggregation, QuerySpec, Report, RolledSpan
from appliance.tsdb.query.windows import WindowGrid
from appliance.web.views.chart.answer import ChartAnswer, ChartCaveat, Column
from appliance.web.views.chart.edges import at_cut_edges, enclose_mean, is_at_edge, settle_edges
from appliance.web.views.chart.points import WINDOWED, gaps_between, remove_dropouts, window_points
from appliance.web.views.chart.request import POINTS_MAX, READINGS_MAX, ChartRequest
from appliance.web.views.dropouts import dropouts
from appliance.web.views.store_reads import Columns, read_columns, read_reported

STATISTICS: Final = (Aggregation.MIN, Aggregation.MAX, Aggregation.LAST)


async def add_points(
    answer: ChartAnswer,
    node: AnyNode,
    asked: ChartRequest,
    rolled: list[RolledSpan],
    description: Description,
) -> Report:
    """Put the readings of the span into `answer`, or min, mean, max and last of windows if they are too many.

    Roll-ups are always drawn as windows. Return the query's report on the time-weighted aggregations.
    """
    if not rolled:
        count_max = READINGS_MAX if asked.is_for_file else asked.points
        few = replace(asked.readings, limit=count_max + 1)
        times_ms, values = (await read_columns(node, few))[Aggregation.RAW]
        if len(times_ms) <= count_max:
            return await _add_readings(answer, node, asked, times_ms, values, description)
    asked = replace(asked, step_min_ns=max((span.width_ns for span in rolled), default=0))
    return await _add_windows(answer, node, asked, rolled, _weighted(description))


def _weighted(description: Description) -> tuple[Aggregation, ...]:
    """Return the time-weighted aggregations for a series' chart: the mean, and for a power also the integral.

    A state has none, because its timeline shows how long each value held.
    """
    if series_kind(description).is_power:
        return Aggregation.TIME_MEAN, Aggregation.INTEGRAL
    return () if description.kind is Kind.STATE else (Aggregation.TIME_MEAN,)


async def _add_readings(
    answer: ChartAnswer,
    node: AnyNode,
    asked: ChartRequest,
    times_ms: list[float],
    values: Column,
    description: Description,
) -> Report:
    """Draw each reading as a point."""
    answer.times_ms, answer.values = times_ms, values
    _add_statistics(answer, dict.fromkeys(STATISTICS, (times_ms, values)))
    held = _nothing_held(asked)
    if weighted := _weighted(description):
        _, held = await read_reported(node, asked.query(*weighted))
    _add_held_readings(answer, asked, held, now=node.cluster_clock.wall_ns())
    if held.hours:
        is_signal = series_kind(description).is_signal
        is_missing = await dropouts(
            node, asked.readings, times_ms, cuts_bursts=is_signal, has_bursts=held.has_bursts
        )
        _cut_line(answer, is_missing)
    return held


def _nothing_held(asked: ChartRequest) -> Report:
    return Report(Caveats(asked.start, asked.end, 0))


def _add_held_readings(answer: ChartAnswer, asked: ChartRequest, held: Report, *, now: int) -> None:
    """Put into `answer` how its readings are joined: the gaps, the value at the start, and the last one's end."""
    silences = (caveat.start for caveat in held.caveats if caveat.reason is Reason.SILENCE)
    # A millisecond is later than the reading also after JavaScript's rounding.
    answer.gaps_ms = [time / MILLISECOND_NS + 1 for time in silences if time > asked.start]
    if math.isfinite(held.opening):
        answer.opening = asked.start / MILLISECOND_NS, held.opening
    if held.hours:
        answer.held_until_ms = min(asked.end, now) / MILLISECOND_NS


def _cut_line(answer: ChartAnswer, is_missing: list[bool]) -> None:
    """Cut a line of readings at its dropouts."""
    if is_missing[0]:
        answer.opening = None
    if is_missing[-1]:
        answer.held_until_ms = None
    pauses = compress(pairwise(answer.times_ms), is_missing[1:])
    answer.gaps_ms = sorted({*answer.gaps_ms, *(min(begin + 1, (begin + end) / 2) for begin, end in pauses)})


async def _add_windows(
    answer: ChartAnswer,
    node: AnyNode,
    asked: ChartRequest,
    rolled: list[RolledSpan],
    weighted: tuple[Aggregation, ...],
) -> Report:
    """Draw each window as a point, with a band from its minimum to its maximum."""
    step_ns, windows = asked.step_ns, asked.windows
    spec = replace(
        asked.query(*WINDOWED, calendar=windows),
        step_ns=0 if windows else step_ns,
        as_chart=bool(weighted),
        uses_roll_ups=bool(weighted),
    )
    grid = WindowGrid(spec.step_ns, windows)
    columns, report = await read_reported(node, replace(spec, limit=POINTS_MAX + 1))
    estimates = [caveat for caveat in report.caveats if caveat.reason is Reason.ESTIMATED]
    answer.line_caveats = [ChartCaveat.of(caveat) for caveat in estimates if not is_at_edge(caveat, asked)]
    # A line of roll-ups may come from a wider one than a total does, and draws a window at an edge in any case.
    may_differ = report.is_swayed_by_grid or answer.line_caveats
    has_statistics = not rolled or (not may_differ and _are_statistics_exact(columns, grid, estimates))
    _add_statistics(answer, columns if has_statistics else await read_columns(node, asked.query(*STATISTICS)))
    means, held = await _read_time_means(node, asked, spec, weighted, is_estimated=bool(answer.line_caveats))
    points = window_points(columns | means)
    cut = at_cut_edges(estimates, asked, rolled)
    await enclose_mean(answer, node, asked, grid, points, cut, held.time_mean)
    settle_edges(answer, asked, grid, points, cut)
    points = dict(sorted(points.items()))
    if not rolled:
        await remove_dropouts(node, asked, points, measured_ms=columns[Aggregation.MIN][0])
    answer.step_ms = step_ns / MILLISECOND_NS
    if weighted:
        answer.gaps_ms = gaps_between(points, grid, answer.step_ms, has_bursts=held.has_bursts)
    answer.times_ms = list(points)
    answer.min, answer.mean, answer.max, answer.last = (
        [point[at] for point in points.values()] for at in range(4)
    )
    if points and rolled:
        # A point stands at the start of its window, and those of roll-ups may be as wide as the chart.
        begin = round(max(points)) * MILLISECOND_NS
        ends = (begin + grid.width_at(begin), asked.end, node.cluster_clock.wall_ns())
        answer.held_until_ms = min(ends) / MILLISECOND_NS
    return held


async def _read_time_means(
    node: AnyNode,
    asked: ChartRequest,
    spec: QuerySpec,
    weighted: tuple[Aggregation, ...],
    *,
    is_estimated: bool,
) -> tuple[Columns, Report]:
    """Return the time-weighted means of the windows of `spec`, and the report on those of the whole span."""
    if not weighted:
        return {}, _nothing_held(asked)
    if not is_estimated:
        return await read_reported(node, replace(spec, aggregations=weighted))
    # The line moves cut windows to their middles. The statistics of the span must not.
    means = await read_columns(
        node, replace(spec, limit=POINTS_MAX + 1, aggregations=(Aggregation.TIME_MEAN,))
    )
    _, held = await read_reported(node, asked.query(*weighted))
    return means, held


def _add_statistics(answer: ChartAnswer, columns: Columns) -> None:
    lows, highs, lasts = ([value for value in columns[kind][1] if value is not None] for kind in STATISTICS)
    answer.span_min, answer.span_max = min(lows, default=None), max(highs, default=None)
    answer.span_last = lasts[-1] if lasts else None


def _are_statistics_exact(columns: Columns, grid: WindowGrid, estimates: list[Caveat]) -> bool:
    """Return whether a line has its minimum, its maximum and its last value in windows that are no estimates."""

    def is_exact(time_ms: float) -> bool:
        begin = round(time_ms) * MILLISECOND_NS
        return not any(
            begin < caveat.end and caveat.start < begin + grid.width_at(begin) for caveat in estimates
        )

    for kind, choose in ((Aggregation.MIN, min), (Aggregation.MAX, max)):
        times_ms, values = columns[kind]
        if not values or None in values:
            return False
        extreme = choose(cast("list[float]", values))
        if not any(map(is_exact, compress(times_ms, (value == extreme for value in values)))):
            return False
    last_ms, lasts = columns[Aggregation.LAST]
    return bool(lasts) and lasts[-1] is not None and is_exact(last_ms[-1])


async def add_rms(answer: ChartAnswer, node: AnyNode, asked: ChartRequest) -> None:
    """Put into `answer` the RMS of its span, and that of each of its windows."""
    columns, report = await read_reported(node, asked.query(Aggregation.RMS))
    _, totals = columns[Aggregation.RMS]
    answer.span_rms = totals[0] if totals else None
    # Nearly every span cuts a roll-up's window, which is left out or counts wholly. Only a short span notices.
    window_ns = max(answer.rolled_ms, default=0) * MILLISECOND_NS
    negligible_ns = min(window_ns, DETAIL_SHARE * (asked.end - asked.start))
    answer.rms_caveats = [
        ChartCaveat.of(caveat)
        for caveat in report.caveats
        if caveat.reason in (Reason.DROPPED, Reason.ESTIMATED) and caveat.end - caveat.start >= negligible_ns
    ]
    if not (answer.step_ms and answer.times_ms):
        return
    asked = replace(asked, step_min_ns=round(answer.step_ms) * MILLISECOND_NS)
    spec = replace(
        asked.query(Aggregation.RMS, calendar=asked.windows), step_ns=0 if asked.windows else asked.step_ns
    )
    by_time = dict(zip(*(await read_columns(node, spec))[Aggregation.RMS], strict=True))
    answer.rms = [by_time.get(time_ms) for time_ms in answer.times_ms]
    is_whole = all(caveat.reason is not Reason.DROPPED for caveat in report.caveats)
    if answer.span_rms is None and answer.rolled_ms and is_whole:
        # A roll-up's window counts where its middle lies, which may be outside the span.
        answer.span_rms = answer.rms[0]
