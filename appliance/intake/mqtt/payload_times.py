"""The time that a message names. Pure functions.

Invariant: a time is used only if it is plausible, and has a zone or counts from 1970.
"""

from __future__ import annotations

import math
import re
from collections.abc import Mapping
from datetime import UTC
from decimal import Decimal
from typing import Final

from appliance.iso_times import lacks_zone, parse_iso_time

RECEIVED_KEYS: Final = ("last_seen", "received_at")
"""Keys that hold nothing but a time. A number at one of the other keys may be a reading, such as a duration."""

TIME_KEYS: Final = (*RECEIVED_KEYS, "time", "Time", "timestamp", "Timestamp", "ts", "tst")
"""The first of these keys with a plausible time counts."""

EARLIEST_NS: Final = 1_735_689_600_000_000_000
"""2025-01-01T00:00:00Z. The clock of a device that sends an earlier time was never set."""

AHEAD_NS_MAX: Final = 300_000_000_000
TEXT_CHARACTERS_MAX: Final = 64

_UNITS_NS: Final = {10: 1_000_000_000, 13: 1_000_000, 16: 1_000}
_COUNT: Final = re.compile(r"(\d{1,19})(?:\.\d+)?", re.ASCII)


def own_time(content: Mapping[str, object], now_ns: int) -> tuple[int | None, list[str]]:
    """Return the time that a message names or None, and the keys that hold times."""
    times = {key: time_ns for key in TIME_KEYS if (time_ns := _time(content.get(key))) is not None}
    plausible = [key for key, time_ns in times.items() if is_plausible(time_ns, now_ns)]
    keys = [key for key in times if key in plausible or key in RECEIVED_KEYS]
    return times[plausible[0]] if plausible else None, keys


def is_plausible(time_ns: int, now_ns: int) -> bool:
    return EARLIEST_NS <= time_ns <= now_ns + AHEAD_NS_MAX


def unit_ns(digit_count: int) -> int:
    """Return the unit of a present time since 1970 with so many digits: a second, down to a nanosecond."""
    return _UNITS_NS.get(digit_count, 1)


def _time(value: object) -> int | None:
    if isinstance(value, float) and math.isfinite(value):
        count = Decimal(repr(value))
        return int(count * unit_ns(count.adjusted() + 1))
    if not isinstance(value, str) or len(value) > TEXT_CHARACTERS_MAX or lacks_zone(value):
        return None
    text = value.strip()
    if match := _COUNT.fullmatch(text):
        return int(Decimal(text) * unit_ns(len(match[1])))
    try:
        return parse_iso_time(text, UTC)
    except (ValueError, OverflowError):
        return None
