"""Sizes and durations as people write them: `64MiB`, `500ms`. Pure functions.

Invariant: a Size is a whole number of bytes, a Duration a whole number of nanoseconds, neither negative.
"""

from __future__ import annotations

import re
from decimal import Decimal
from string import ascii_lowercase
from typing import Final


class Size(int):
    """Bytes."""


class Duration(int):
    """Nanoseconds."""


SIZE_UNITS: Final = {
    "": 1,
    "B": 1,
    "kB": 10**3,
    "KB": 10**3,
    "MB": 10**6,
    "GB": 10**9,
    "TB": 10**12,
    "KiB": 2**10,
    "MiB": 2**20,
    "GiB": 2**30,
    "TiB": 2**40,
}

DURATION_UNITS: Final = {
    "ns": 1,
    "us": 10**3,
    "ms": 10**6,
    "s": 10**9,
    "m": 60 * 10**9,
    "h": 3_600 * 10**9,
    "d": 86_400 * 10**9,
    "y": 365 * 86_400 * 10**9,
}

_DURATION_UNITS_WITH_WEEKS: Final = dict(
    sorted([*DURATION_UNITS.items(), ("w", 7 * DURATION_UNITS["d"])], key=lambda item: item[1])
)
"""Weeks are read but never written: the names of roll-ups hold `7d`."""

_UNIT_WORDS: Final = {"s": "second", "m": "minute", "h": "hour", "d": "day", "y": "year"}

_SECONDS_PER_UNIT: Final = (("d", 86_400), ("h", 3_600), ("min", 60), ("s", 1))

_NUMBER: Final = re.compile(r"(\d{1,18}(?:\.\d{1,9})?)\s*([A-Za-z]*)", re.ASCII)


def parse_size(value: object) -> Size:
    """Return the bytes of `64MiB`, `1.5GB` or a plain integer. ValueError says what is wrong."""
    if isinstance(value, int) and not isinstance(value, bool) and value >= 0:
        return Size(value)
    return Size(_scaled(value, SIZE_UNITS, what="a size", example="64MiB"))


def parse_duration(value: object, *, has_weeks: bool = True) -> Duration:
    """Return the nanoseconds of `500ms`, `1.5s`, `2h` or `1w`.

    The unit is required, because a bare 5 could mean anything.
    """
    units = _DURATION_UNITS_WITH_WEEKS if has_weeks else DURATION_UNITS
    return Duration(_scaled(value, units, what="a duration", example="500ms"))


def parse_keep(value: object) -> Duration:
    """Parse a retention period into nanoseconds.

    Besides the units of a duration it takes months: `6mo`.

    Twelve months are a year of 365 days. Months are rounded up to whole days, so `1mo` keeps the longest month.
    """
    day_ns = DURATION_UNITS["d"]
    units = _DURATION_UNITS_WITH_WEEKS | {"mo": DURATION_UNITS["y"] // 12}
    keep_ns = _scaled(value, units, what="a duration", example="90d")
    return Duration(-(-keep_ns // day_ns) * day_ns if str(value).strip().endswith("mo") else keep_ns)


def format_size(size_bytes: float) -> str:
    """Format a size for a table, in the largest binary unit that fits, such as `8.0 MiB`."""
    for unit in ("B", "KiB", "MiB", "GiB"):
        if size_bytes < 1024:
            return f"{size_bytes:.0f} {unit}" if unit == "B" else f"{size_bytes:.1f} {unit}"
        size_bytes /= 1024
    return f"{size_bytes:.1f} TiB"


def format_mib(size_bytes: int, *, rounds_up: bool = False) -> str:
    """Format a size for a message, such as `1,024 MiB`. One unit lets the reader compare a size with its limit."""
    count, rest = divmod(size_bytes, SIZE_UNITS["MiB"])
    return f"{count + 1 if rounds_up and rest else count:,} MiB"


def spell_duration(duration_ns: int) -> str:
    """Return a duration in words, such as `6 minutes`."""
    text = format_duration(duration_ns)
    count = text.rstrip(ascii_lowercase)
    word = _UNIT_WORDS.get(text.removeprefix(count))
    return f"{count} {word}{'s' * (count != '1')}" if word else text


def spell_keep(keep_ns: int) -> str:
    """Return a retention period in words: `for 90 days`, or `for ever` for 0."""
    return f"for {spell_duration(keep_ns)}" if keep_ns else "for ever"


def duration_text(duration_ns: int) -> str:
    """Return a duration in its two largest units: `10 min`, `1 h 30 min`."""
    seconds = duration_ns // DURATION_UNITS["s"]
    parts: list[str] = []
    for unit, size in _SECONDS_PER_UNIT:
        count, seconds = divmod(seconds, size)
        if count:
            parts.append(f"{count} {unit}")
        elif parts:
            break
    return " ".join(parts[:2]) or "0 s"


def format_duration(duration_ns: int) -> str:
    """Return a duration as a whole number of the largest unit that divides it. parse_duration reads it back."""
    unit, size = max(
        (item for item in DURATION_UNITS.items() if duration_ns % item[1] == 0), key=lambda item: item[1]
    )
    return f"{duration_ns // size}{unit}"


def _scaled(value: object, units: dict[str, int], *, what: str, example: str) -> int:
    match = _NUMBER.fullmatch(value.strip()) if isinstance(value, str) else None
    if match is None or match[2] not in units:
        names = ", ".join(filter(None, units))
        raise ValueError(f"{value!r} is not {what} like {example!r}; units are {names}")
    return int(Decimal(match[1]) * units[match[2]])
