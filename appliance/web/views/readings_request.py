"""Parses the parameters of a download of readings."""

from __future__ import annotations

import re
import time
from collections.abc import Callable, Iterable
from typing import Final
from zoneinfo import ZoneInfo

from starlette.requests import Request

from appliance.errors import InvalidArgument
from appliance.limits import NAME_BYTES_MAX
from appliance.node.reads.series_search import Search
from appliance.times.calendar_windows import CalendarWindows, Step, parse_step
from appliance.times.iso import BareNumber, read_time
from appliance.tsdb.query.spec import Aggregation, QuerySpec
from appliance.web.views.parameters import time_zone, whole

FORMATS: Final = {"csv": "text/csv; charset=utf-8", "json": "application/json"}
PARAMETERS: Final = (
    "sensor",
    "metric",
    "start",
    "end",
    "aggregate",
    "step",
    "timezone",
    "limit",
    "format",
    "text",
)
AGGREGATES: Final = {each.name.lower(): each for each in Aggregation if each is not Aggregation.RAW}
LIMIT_MAX: Final = 2**32 - 1

_LOST_PLUS: Final = re.compile(r"(:\d\d(?:\.\d+)?) (\d\d:?\d\d)", re.ASCII)
"""A time zone whose `+` was lost: in a URL, a `+` that is not written as %2B means a space."""

Find = Callable[[str, str], Search]
"""A function that returns the search for the series that two globs match. It raises PermissionDenied."""


def readings_spec(request: Request, find: Find) -> tuple[QuerySpec, str]:
    """Return the query and the format of the answer. Raise InvalidArgument, or what `find` raises."""
    asked = request.query_params
    for name in asked:
        if name not in PARAMETERS:
            raise InvalidArgument(name[:40], f"no such parameter; there are {', '.join(PARAMETERS)}")
        if len(asked.getlist(name)) > 1:
            raise InvalidArgument(name, "given twice; ask once for each")
    sensor = _pattern(request, "sensor")
    metric = _pattern(request, "metric")
    zone = time_zone(request, "timezone")
    now_ns = time.time_ns()
    start = _timestamp(request, "start", zone, now_ns)
    end = _timestamp(request, "end", zone, now_ns)
    if start is not None and end is not None and end < start:
        raise InvalidArgument("end", f"{asked['end'][:40]!r} lies before the start, {asked['start'][:40]!r}")
    aggregate = _choice(request, "aggregate", AGGREGATES)
    step = _step(request)
    if step and not aggregate:
        raise InvalidArgument("step", "needs aggregate, as in aggregate=mean")
    is_plain = zone is None and step is not None and bool(step.nano) and not step.is_weekly
    search = find(sensor, metric)
    spec = QuerySpec(
        search.sensor,
        search.metric,
        start=start,
        end=end,
        limit=whole(request, "limit", default=0, high=LIMIT_MAX),
        aggregations=(AGGREGATES[aggregate],) if aggregate else (),
        step_ns=step.nano if step and is_plain else 0,
        calendar=CalendarWindows(step, zone or ZoneInfo("UTC")) if step and not is_plain else None,
        is_visible=search.is_visible,
        include_text=_choice(request, "text", ("true", "false")) == "true",
    )
    return spec, _choice(request, "format", FORMATS) or "csv"


def _pattern(request: Request, field: str) -> str:
    text = request.query_params.get(field) or "*"
    if len(text.encode()) > NAME_BYTES_MAX:
        raise InvalidArgument(field, f"has more than {NAME_BYTES_MAX} bytes")
    opened = text.rfind("[")
    if opened >= 0 and "]" not in text[opened + 2 :]:
        raise InvalidArgument(field, "'[' is never closed; write [abc]")
    return text


def _choice(request: Request, field: str, known: Iterable[str]) -> str:
    text = request.query_params.get(field, "").lower()
    if text and text not in known:
        raise InvalidArgument(field, f"{text[:40]!r} is none of {', '.join(known)}")
    return text


def _step(request: Request) -> Step | None:
    text = request.query_params.get("step")
    try:
        return parse_step(text[:40]) if text else None
    except ValueError as error:
        raise InvalidArgument("step", str(error)) from error


def _timestamp(request: Request, field: str, zone: ZoneInfo | None, now_ns: int) -> int | None:
    """Return a time in nanoseconds since 1970. None if the parameter is missing or empty."""
    text = request.query_params.get(field, "").strip()
    if not text:
        return None
    text = _LOST_PLUS.sub(r"\1+\2", text)
    try:
        return read_time(text, now_unix_nano=now_ns, zone=zone, number=BareNumber.MILLISECONDS)
    except ValueError as error:
        raise InvalidArgument(field, str(error)) from error
