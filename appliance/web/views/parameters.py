"""Parses the parameters of requests. An error names the parameter."""

from __future__ import annotations

import math
from collections.abc import Collection
from typing import Final
from zoneinfo import ZoneInfo

from starlette.requests import Request

from appliance.errors import InvalidArgument
from appliance.times.calendar_windows import find_zone
from appliance.times.nanoseconds import MILLISECOND_NS

SPAN_MS_MAX: Final = 1e13
"""Some three hundred years. A longer span is a mistake."""

DIGITS_MAX: Final = 40
"""The most digits that are parsed. The time of `int` grows with the square of their number."""

SERIES_MAX: Final = 20
"""The most series that one request may name."""


def check_names(request: Request, known: Collection[str]) -> None:
    """Raise InvalidArgument if a parameter is unknown, or is given twice."""
    asked = request.query_params
    for name in asked:
        if name not in known:
            raise InvalidArgument(name[:40], f"no such parameter; there are {', '.join(known)}")
        if len(asked.getlist(name)) > 1:
            raise InvalidArgument(name, "given twice; ask once for each")


def choice(request: Request, field: str, known: Collection[str]) -> str:
    """Return the parameter `field` in lower case, which must be one of `known`. Empty if it is missing."""
    text = request.query_params.get(field, "").lower()
    if text and text not in known:
        raise InvalidArgument(field, f"{text[:40]!r} is none of {', '.join(known)}")
    return text


def is_true(request: Request, field: str) -> bool:
    return choice(request, field, ("true", "false")) == "true"


def series_part(request: Request, field: str) -> str:
    text = request.query_params.get(field, "")
    if not text or not set(text).isdisjoint("*?["):
        raise InvalidArgument(field, "names one series: neither empty nor a pattern")
    return text


def whole(request: Request, field: str, *, default: int, high: int, low: int = 0) -> int:
    """Return the integer parameter `field`, or `default`. Raise InvalidArgument unless it is from `low` to `high`."""
    text = request.query_params.get(field)
    if text is None:
        return default
    if not (text.isascii() and text.isdigit() and len(text) <= DIGITS_MAX and low <= int(text) <= high):
        raise InvalidArgument(field, f"{text[:40]!r} is not a whole number from {low} to {high}")
    return int(text)


def milliseconds(request: Request, field: str, *, default: float) -> float:
    text = request.query_params.get(field)
    try:
        found = default if text is None else float(text)
    except ValueError:
        found = math.nan
    if not abs(found) <= SPAN_MS_MAX / 2:
        raise InvalidArgument(field, f"{str(text)[:40]!r} is not a time in milliseconds since 1970")
    return found


def time_span(request: Request) -> tuple[int, int]:
    """Return the parameters `start` and `end`, given in milliseconds, in nanoseconds. The default is the last hour."""
    now_ms = request.app.state.node.cluster_clock.wall_ns() / MILLISECOND_NS
    end_ms = milliseconds(request, "end", default=now_ms)
    start_ms = milliseconds(request, "start", default=end_ms - 3_600_000)
    start, end = int(start_ms * MILLISECOND_NS), int(end_ms * MILLISECOND_NS)
    if start >= end:
        raise InvalidArgument("start", f"{start_ms:.0f} ms is not before the end, {end_ms:.0f} ms")
    return start, end


def time_zone(request: Request, field: str) -> ZoneInfo | None:
    """Return the time zone with a name such as `Europe/Rome`. None if the parameter is missing or empty."""
    name = request.query_params.get(field)
    if not name:
        return None
    try:
        return find_zone(name)
    except ValueError as error:
        raise InvalidArgument(field, str(error)) from error


def series_names(request: Request) -> list[tuple[str, str]]:
    """Return the sensor and metric of each parameter `s`, which holds both, separated by a line feed."""
    found = []
    for text in request.query_params.getlist("s"):
        sensor, _, metric = text.partition("\n")
        if not (sensor and metric) or not set(text).isdisjoint("*?["):
            raise InvalidArgument("s", f"{text[:40]!r} is not SENSOR%0AMETRIC")
        found.append((sensor, metric))
    if len(found) > SERIES_MAX:
        raise InvalidArgument("s", f"names {len(found)} series; {SERIES_MAX} at most")
    return found
