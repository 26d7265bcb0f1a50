"""Durations in nanoseconds, and the range of times that a reading may have."""

from __future__ import annotations

from typing import Final

MILLISECOND_NS: Final = 1_000_000
SECOND_NS: Final = 1_000 * MILLISECOND_NS
HOUR_NS: Final = 3_600 * SECOND_NS
DAY_NS: Final = 24 * HOUR_NS
WEEK_NS: Final = 7 * DAY_NS

TIME_MIN: Final = -(1 << 63)
TIME_MAX: Final = (1 << 63) - 1
"""The earliest and the latest time in nanoseconds since 1970: in the years 1677 and 2262."""
