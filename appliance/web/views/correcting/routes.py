"""Answers the requests with which a chart corrects a series. They only read: the page saves by CorrectionService."""

from __future__ import annotations

from typing import Annotated, Any, Final

import numpy as np
from google.protobuf import json_format
from msgspec import Struct
from msgspec.structs import replace
from starlette.requests import Request

from appliance.alarms.blind_spots import range_warning
from appliance.api.services.correction import previewed
from appliance.errors import InvalidArgument
from appliance.node.access.logins import VIEWER
from appliance.node.standby import AnyNode
from appliance.times.nanoseconds import MILLISECOND_NS
from appliance.tsdb.corrections import NO_CORRECTIONS, Correction, CorrectionKind, SeriesCorrections
from appliance.web.views.chart.answer import ChartAnswer
from appliance.web.views.chart.route import get_chart
from appliance.web.views.correcting.placing import stored_corrections
from appliance.web.views.correcting.survey import Survey, TimedValue, marked_reading
from appliance.web.views.parameters import series_part, time_span
from appliance.web.views.store_reads import reading_with
from appliance.web.views.values import message_json
from raftberry.v1 import reading_pb2

NEIGHBOURS: Final = 20
"""The readings on each side of the selected one, through which the page can step without a request."""

CorrectionJson = Annotated[dict[str, Any], reading_pb2.Correction]


class ExactReading(Struct):
    time_unix_nano: str
    value: float


class MarkAnswer(Struct):
    """The reading that a tap on the chart selects, among its neighbours. A span without numbers has none."""

    readings: list[ExactReading]
    place: int
    """The index of the selected one in `readings`."""


class PreviewAnswer(Struct):
    """The corrections that the page has to save, and the chart as it will then be."""

    corrections: list[CorrectionJson]
    chart: ChartAnswer
    warning: str
    """The alarms that could then not fire, or empty."""


class StruckAnswer(Struct):
    """The readings that strikes and ranges hide, as times in ms and values. Of many, it has the extremes of windows."""

    points: list[tuple[float, float]]


async def get_mark(request: Request) -> MarkAnswer:
    """Answer GET /api/v1/mark?sensor&metric&start&end with the span's most conspicuous reading and its neighbours."""
    survey, start, end = _asked(request)
    reading = await marked_reading(survey, start, end)
    if reading is None:
        return MarkAnswer([], 0)
    earlier = await survey.before(reading.time, NEIGHBOURS)
    readings = [*earlier, reading, *await survey.after(reading.time, NEIGHBOURS)]
    return MarkAnswer(list(map(_exact, readings)), len(earlier))


async def get_preview(request: Request) -> PreviewAnswer:
    """Answer GET /api/v1/preview: the chart as it would be with the unsaved `correction`, and what to save.

    The other parameters are those of a chart.
    """
    survey, _, _ = _asked(request)
    try:
        message = json_format.Parse(request.query_params.get("correction", ""), reading_pb2.Correction())
    except json_format.ParseError as error:
        raise InvalidArgument("correction", "is not the JSON of a raftberry.v1.Correction") from error
    message.sensor, message.metric = survey.name
    wanted = Correction.of(message)
    # The node finds the time of a continue that has none.
    if wanted.kind is not CorrectionKind.CONTINUE:
        wanted.check()
    parts = stored_corrections(wanted, survey.node.state.corrections.present)
    messages = [reading_pb2.Correction(**part.message_fields()) for part in parts]
    # The web port lets only readers of all series reach this route.
    corrections = await previewed(survey.node, messages, VIEWER.check_read)
    warning = range_warning(survey.node.state.alarms, corrections.of_series(survey.name))
    with reading_with(corrections):
        return PreviewAnswer(list(map(_json, parts)), await get_chart(request), warning)


async def get_struck(request: Request) -> StruckAnswer:
    """Answer GET /api/v1/struck?sensor&metric&start&end with a sample of the readings that corrections hide.

    It has at most the lowest and the highest hidden value of each group of windows, at the start of their windows.
    """
    survey, start, end = _asked(request)
    points: set[tuple[float, float]] = set()
    for link, first, until in survey.node.state.corrections.present.links(survey.name, start, end):
        stored = replace(survey, name=link.names, corrections=NO_CORRECTIONS)
        converts = tuple(each for each in link.corrections if each.kind is CorrectionKind.CONVERT)
        converted = SeriesCorrections(link.names, converts)
        for span in _hiding_spans(link, first, until):
            # A narrow span gets few points, so that the answer has about as many as one span alone.
            windows = await stored.windows(*span)
            count = len(windows.starts)
            groups = min(count, 1 + count * (span[1] - span[0]) // (end - start))
            for indexes in np.array_split(np.arange(count), groups) if count else ():
                for column, extreme in ((windows.low, np.argmin), (windows.high, np.argmax)):
                    index = int(indexes[extreme(column[indexes])])
                    time, value = windows.starts[index], float(column[index])
                    if link.shown(time, value) is None:
                        points.add((time / MILLISECOND_NS, converted.shown(time, value) or 0.0))
    return StruckAnswer(sorted(points))


def _hiding_spans(link: SeriesCorrections, start: int, end: int) -> list[tuple[int, int]]:
    """Return the disjoint parts of [start, end) in which a strike or a range may hide readings of the series."""
    found = []
    for interval in link.intervals:
        if start < min(interval.first, end):
            found.append((start, min(interval.first, end)))
        start = max(start, interval.first)
        until = min(interval.last + 1, end)
        if interval.has_limits and start < until:
            found.append((start, until))
        start = max(start, until)
    return [*found, (start, end)] if start < end else found


def _asked(request: Request) -> tuple[Survey, int, int]:
    node: AnyNode = request.app.state.node
    name = series_part(request, "sensor"), series_part(request, "metric")
    return Survey(node, request.app.state.charts, name), *time_span(request)


def _exact(reading: TimedValue) -> ExactReading:
    return ExactReading(str(reading.time), float(reading.value))


def _json(correction: Correction) -> dict[str, Any]:
    return message_json(reading_pb2.Correction(**correction.message_fields()))
