"""Answers a request for a chart. The kind of its series decides whether it gets a line, bars or a timeline."""

from __future__ import annotations

from itertools import compress

from msgspec import UNSET
from msgspec.structs import replace
from starlette.requests import Request

from appliance.devices.description import Description, Kind
from appliance.devices.descriptions import Descriptions
from appliance.devices.quantities import KILOWATTS, counted_unit, in_base_unit, series_kind
from appliance.names.roll_ups import rolled_from
from appliance.node.standby import AnyNode
from appliance.times.nanoseconds import MILLISECOND_NS
from appliance.tsdb.query.caveats import Caveat, Reason
from appliance.tsdb.query.spec import Aggregation, RolledSpan
from appliance.web.views.alarms import AlarmIndex
from appliance.web.views.chart.answer import ChartAnswer, ChartCaveat, exact_numbers
from appliance.web.views.chart.extremes import extreme_of
from appliance.web.views.chart.line import add_points, add_rms
from appliance.web.views.chart.request import ChartRequest, chart_request
from appliance.web.views.chart.totals import (
    add_coverage,
    add_energy_bars,
    add_increase,
    add_last_reading,
    chart_costs,
)
from appliance.web.views.store_reads import ChartQueue, read_reported
from appliance.web.views.timeline import timeline
from appliance.web.views.values import certain_silence, described


async def get_chart(request: Request) -> ChartAnswer:
    """Answer GET /api/v1/chart?sensor&metric&start&end&points&timezone&per&energy&rms&file, with times in ms."""
    asked = chart_request(request)
    node: AnyNode = request.app.state.node
    charts: ChartQueue = request.app.state.charts
    name = (asked.sensor, asked.metric)
    descriptions = Descriptions(node.state)
    description = descriptions.describe(*name)
    is_state = description.kind is Kind.STATE
    kilowatts = _kilowatts(description)
    is_counted = series_kind(description).meter or (kilowatts and asked.wants_energy)
    if not is_counted:
        asked = replace(asked, bars=None)
    exists = node.state.find_series(*name) is not None
    alarms: AlarmIndex = request.app.state.alarms
    await alarms.refresh()
    async with charts.taken():
        history = [] if is_state else await _history(node, asked)
        rolled = [span for span in history if span.start < asked.end and asked.start < span.end]
        base_unit, unit_size = in_base_unit(description.unit)
        answer = ChartAnswer(
            **described(description),
            base_unit=base_unit,
            unit_size=unit_size,
            exists=exists or bool(history),
            has_kind=descriptions.layer(asked.sensor, rolled_from(asked.metric)[0]).kind is not None,
            limits=alarms.limits_of(name),
        )
        _add_history(answer, node, asked, history, rolled)
        await _add_numbers(answer, node, asked, rolled, description)
        if is_counted:
            answer.costs = await chart_costs(answer, node, asked, counted_unit(description), kilowatts)
        if (is_state and exists) or node.state.find_series(*name, is_text=True):
            await _add_timeline(answer, node, asked)
    answer.left_out_count = (answer.mean or answer.values or []).count(None)
    answer.exact = exact_numbers(answer)
    return answer


def _kilowatts(description: Description) -> float | None:
    """Return how many kilowatts the unit of a power is, or None for any other series."""
    return KILOWATTS[description.unit] if series_kind(description).is_power else None


async def _history(node: AnyNode, asked: ChartRequest) -> list[RolledSpan]:
    """Return the spans in which roll-ups replace the series' dropped readings.

    The report of any query lists them all, so an empty range will do, unless windows and readings must be compared.
    """
    chain = node.state.corrections.present.chain((asked.sensor, asked.metric))
    found = (node.state.find_series(*link.names) for link in chain)
    spec = asked.query(Aggregation.LAST)
    if not any(series and (series.imported or series.first_time < series.dropped_before) for series in found):
        spec = replace(spec, end=asked.start)
    return (await read_reported(node, spec))[1].rolled


def _add_history(
    answer: ChartAnswer,
    node: AnyNode,
    asked: ChartRequest,
    history: list[RolledSpan],
    rolled: list[RolledSpan],
) -> None:
    """Put into `answer` where roll-ups are drawn. rolled: the spans of `history` that the chart meets."""
    dropped = [span for span in history if not span.fills_gap]
    answer.rolled_ms = list(dict.fromkeys(span.width_ns / MILLISECOND_NS for span in rolled))
    answer.rolled_from_ms = dropped[0].start / MILLISECOND_NS if dropped else None
    answer.kept_from_ms = _kept_from_ms(node, asked, dropped if rolled else [])
    answer.fills_gaps = any(span.fills_gap for span in rolled) or UNSET


def _kept_from_ms(node: AnyNode, asked: ChartRequest, history: list[RolledSpan]) -> float | None:
    both = (node.state.find_series(asked.sensor, asked.metric, is_text=is_text) for is_text in (False, True))
    dropped_before = [series.dropped_before for series in both if series]
    kept_from = history[-1].end if history and dropped_before else max(dropped_before, default=asked.start)
    return kept_from / MILLISECOND_NS if kept_from > asked.start else None


async def _add_numbers(
    answer: ChartAnswer,
    node: AnyNode,
    asked: ChartRequest,
    rolled: list[RolledSpan],
    description: Description,
) -> None:
    """Put a line or bars into `answer`, and the total of a meter or a power."""
    is_meter, kilowatts = series_kind(description).meter, _kilowatts(description)
    if not asked.bars:
        report = await add_points(answer, node, asked, rolled, description)
        answer.time_mean = report.time_mean
        answer.lowest = await extreme_of(answer, node, asked, rolled, Aggregation.MIN)
        answer.highest = await extreme_of(answer, node, asked, rolled, Aggregation.MAX)
        if asked.wants_rms and description.kind is Kind.MEASUREMENT and not kilowatts:
            await add_rms(answer, node, asked)
    elif kilowatts:
        report = await add_energy_bars(answer, node, asked, kilowatts)
    if is_meter:
        report = await add_increase(answer, node, asked)
    if kilowatts:
        answer.energy_kwh = None if report.time_mean is None else report.area * kilowatts
    if is_meter or kilowatts:
        answer.caveats = [ChartCaveat.of(caveat) for caveat in report.caveats if not caveat.is_detail]
        answer.details = [ChartCaveat.of(caveat) for caveat in report.caveats if caveat.is_detail]
    add_coverage(answer, asked, report)
    if asked.bars:
        await add_last_reading(answer, node, asked)


async def _add_timeline(answer: ChartAnswer, node: AnyNode, asked: ChartRequest) -> None:
    name = (asked.sensor, asked.metric)
    is_state = answer.kind is Kind.STATE
    # Nothing is known of the future.
    held_until = min(asked.end, node.cluster_clock.wall_ns())
    found = answer.timeline = await timeline(node, name, asked.start, held_until, is_state=is_state)
    is_outage = [found.states[state].other == "outage" for state in found.stretches.states]
    if not is_state:
        return
    # For a state that is shown as a line.
    answer.gaps_ms = list(compress(found.stretches.begins_ms, is_outage))
    silence = None if any(is_outage[-1:]) else await certain_silence(node, *name)
    if silence and (since := max(silence.since_ns, asked.start)) < held_until:
        answer.caveats = [ChartCaveat.of(Caveat(Reason.HELD, since, held_until, 1, held_until - since))]
