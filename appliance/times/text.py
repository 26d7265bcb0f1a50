"""Times as people read them, from nanoseconds. Pure functions."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta, tzinfo
from typing import Final

from appliance.times.nanoseconds import SECOND_NS

_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)


def format_time(time_unix_nano: int, *, separator: str = "T", suffix: str = "Z") -> str:
    """Return `2026-01-31T12:00:00Z`, with the decimals that make it exact (0, 3, 6 or 9)."""
    seconds, nanos = divmod(time_unix_nano, SECOND_NS)
    # isoformat takes a tenth of the time of strftime, which counts with a million rows.
    whole = (_EPOCH + timedelta(seconds=seconds)).isoformat()
    return f"{whole[:10]}{separator}{whole[11:19]}{_fraction(nanos)}{suffix}"


class Instant(int):
    """Nanoseconds since the epoch in a row. Exact and in UTC, but local time in tables."""

    def __str__(self) -> str:
        return format_time(self)


def format_local_time(time_unix_nano: int, zone: tzinfo | None, *, is_exact: bool = False) -> str:
    """Return `2026-01-31 13:00:00.250 CET`, without the milliseconds if they are 0.

    zone: None means that of this machine. is_exact: with all decimals that are not 0.
    """
    seconds, nanos = divmod(time_unix_nano, SECOND_NS)
    timestamp = (_EPOCH + timedelta(seconds=seconds)).astimezone(zone)
    millis = nanos // 1_000_000
    fraction = _fraction(nanos) if is_exact else f".{millis:03d}" if millis else ""
    return f"{timestamp.isoformat(' ')[:19]}{fraction} {timestamp.tzname()}"


def _fraction(nanos: int) -> str:
    if nanos == 0:
        return ""
    digits = f"{nanos:09d}"
    while digits.endswith("000"):
        digits = digits[:-3]
    return f".{digits}"
