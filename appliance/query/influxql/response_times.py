"""The times of an answer, as its client asks for them. Pure functions."""

from __future__ import annotations

from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from typing import Final

from appliance.query.influxql.lexer import UNITS_NS
from appliance.times.calendar_windows import find_zone

_EPOCH_UNITS: Final = frozenset(("u", "µ", "ms", "s", "m", "h"))

_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)


def time_format(epoch: str, timezone: str) -> Callable[[int], int | str]:
    """Return a function that formats a time for the answer.

    `epoch` is the unit for numbers since 1970. If it is empty, times are RFC 3339 text in the time zone. As in
    InfluxDB, an unknown unit means nanoseconds.
    """
    if epoch:
        unit_ns = UNITS_NS[epoch] if epoch in _EPOCH_UNITS else 1
        return lambda time_ns: time_ns // unit_ns
    zone = find_zone(timezone)

    def as_text(time_ns: int) -> str:
        seconds, nanoseconds = divmod(time_ns, 1_000_000_000)
        local = (_EPOCH + timedelta(seconds=seconds)).astimezone(zone).isoformat()
        fraction = f".{nanoseconds:09}".rstrip("0") if nanoseconds else ""
        offset = local[19:]
        return f"{local[:19]}{fraction}{'Z' if offset == '+00:00' else offset}"

    return as_text
