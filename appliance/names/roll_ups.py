"""The widths of roll-ups, and the names of the series that hold them. Pure functions, called on any thread.

    temperature@1m.mean                 windows of a fixed length, counted from the epoch
    temperature@1mo-Europe.Rome.mean    windows of the calendar in a time zone
    temperature@1m-Weighted.mean        the means weighted by time, also after a zone
    vibration@1m-Stddev.mean            the standard deviations, if the policy asks for them
    energy@1h-Last.mean                 the last reading of each window, and in `-First.mean` the first
    energy@1h-Increase.count            what a meter counted, and in `-Basis.count` by which rules

The zone is part of the name, so a series never holds windows of two zones. Dots stand for its slashes, because a slash
divides sensor from metric in patterns.
"""

from __future__ import annotations

import hashlib
import re
from functools import lru_cache
from typing import Final, NamedTuple

from appliance import limits
from appliance.names.suffixes import SEPARATOR, with_suffix
from appliance.times.calendar_windows import Step, parse_step
from appliance.times.nanoseconds import DAY_NS, SECOND_NS
from appliance.util.units import DURATION_UNITS, format_duration

ROLL_UP_STATISTICS: Final = ("mean", "min", "max", "count")
"""The statistics that every roll-up stores, each as a series of its own."""
TIME_MEAN_STATISTIC: Final = "time_mean"
"""The statistic that only the roll-ups of unevenly spaced series have: see state/retention/time_means.py."""

STDDEV_STATISTIC: Final = "stddev"
"""The standard deviation of the population, which a roll-up has only if its policy asks for it."""

END_STATISTICS: Final = ("first", "last")
"""A window's first and last value. Windows that were computed below features.V0_10 lack them."""

INCREASE_STATISTIC: Final = "increase"
BASIS_STATISTIC: Final = "basis"
METER_STATISTICS: Final = (INCREASE_STATISTIC, BASIS_STATISTIC)
"""The statistics that only the roll-ups of meters have: see tsdb/query/stored_increases.py."""

_ENDINGS: Final = {
    TIME_MEAN_STATISTIC: "-Weighted.mean",
    STDDEV_STATISTIC: "-Stddev.mean",
    INCREASE_STATISTIC: "-Increase.count",
    BASIS_STATISTIC: "-Basis.count",
    "first": "-First.mean",
    "last": "-Last.mean",
}
"""How the names of the *extra* statistics end, which not every roll-up has. They have the form of time zones, so a new
one does not change `is_roll_up`, on which `apply` depends. Each has one hyphen."""

_BY_ENDING: Final = {ending: name for name, ending in _ENDINGS.items()}

ALL_STATISTICS: Final = (*_ENDINGS, *ROLL_UP_STATISTICS)

ROLL_UP_DELAY_NS: Final = 60 * SECOND_NS
"""Delay between the end of a window and its roll-up. Later readings cause the window to be computed again. `apply`
depends on it, so a change needs a feature level."""

_ROLLED: Final = re.compile(
    rf"(.+){SEPARATOR}([0-9]+)([a-z]+)(?:-([A-Z][\w.+-]*))?\.(?:{'|'.join(ROLL_UP_STATISTICS)})", re.ASCII
)
_CALENDAR_BIT: Final = 1 << 63


class CalendarWidth(NamedTuple):
    """The width of windows that follow the calendar. zone: a name such as `Europe/Rome`."""

    step: Step
    zone: str


Width = int | CalendarWidth
"""Nanoseconds, or a step of the calendar."""


def usual_ns(width: Width) -> int:
    """Return the usual length of a window. A month has 30 days, a year 365."""
    if isinstance(width, int):
        return width
    return width.step.nano or width.step.months * 365 // 12 * DAY_NS


def is_allowed(width: Width) -> bool:
    """Return whether a policy may have this width. A sensor may name its series like a roll-up of any other."""
    return limits.ROLL_UP_WIDTH_MIN_NS <= usual_ns(width) <= limits.ROLL_UP_WIDTH_MAX_NS


@lru_cache(maxsize=256)
def format_width(width: Width) -> str:
    """Return a roll-up width as it appears in metric names: `1h`, or `1mo-Europe.Rome`."""
    if isinstance(width, int):
        return format_duration(width)
    return f"{width.step}-{width.zone.replace('/', '.')}"


@lru_cache(maxsize=256)
def width_key(width: Width) -> int:
    """Return the 64-bit id of a roll-up width, as used in the log and in a series' roll-up progress.

    It is the nanoseconds of a fixed width. For a calendar width it is a hash of the name, with the top bit set.
    """
    if isinstance(width, int):
        return width
    return _CALENDAR_BIT | int.from_bytes(hashlib.sha256(format_width(width).encode()).digest()[:8], "big")


def roll_up_metric(metric: str, width: Width, statistic: str) -> str:
    return with_suffix(metric, format_width(width) + (_ENDINGS.get(statistic) or f".{statistic}"))


def roll_ups_glob(metric: str, statistic: str = "") -> str:
    """Return the glob for the roll-ups of a metric or a glob, of any width, with one statistic or with all."""
    return with_suffix(metric, f"*.{statistic}" if statistic else "*")


def asks_for_roll_ups(glob: str) -> bool:
    """Return whether a glob of metrics applies to the roll-ups that it matches. `*` alone does not."""
    return SEPARATOR in glob


def glob_applies_to(glob: str, metric: str) -> bool:
    """Return whether a glob applies to a metric that it matches."""
    return SEPARATOR in glob or rolled_from(metric)[1] is None


def statistic_of(roll_up: str) -> str:
    """Return the statistic that a roll-up's metric holds, such as `mean` or `increase`."""
    return extra_statistic_of(roll_up) or roll_up.rpartition(".")[2]


def extra_statistic_of(metric: str) -> str:
    """Return the extra statistic that the end of a metric or a glob names, such as `first`, or else ""."""
    return _BY_ENDING.get(metric[metric.rfind("-") :], "")


def is_roll_up(metric: str) -> bool:
    return rolled_from(metric)[1] is not None


@lru_cache(maxsize=1_024)
def rolled_from(metric: str, *, knows_ends: bool = True) -> tuple[str, Width | None]:
    """Parse the metric of a roll-up into its source metric and its width. Other metrics give (metric, None).

    knows_ends: False for `apply` below features.V0_10, which takes `-First` and `-Last` for time zones.
    """
    match = _ROLLED.fullmatch(metric) if SEPARATOR in metric else None
    if match is None:
        return metric, None
    source, count, unit, zone = match.groups()
    if zone is None:
        return (source, int(count) * DURATION_UNITS[unit]) if unit in DURATION_UNITS else (metric, None)
    try:
        width = CalendarWidth(parse_step(count + unit), zone.replace(".", "/"))
    except ValueError:
        return metric, None
    if (extra := extra_statistic_of(metric)) and (knows_ends or extra not in END_STATISTICS):
        return source, rolled_from(metric.removesuffix(_ENDINGS[extra]) + ".max")[1] or width
    return source, width
