"""Formats whole columns of times, by looking up their groups of digits in tables."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import datetime, timedelta, tzinfo
from itertools import takewhile
from typing import Final

import numpy as np
from numpy.typing import NDArray

from appliance.times.nanoseconds import MILLISECOND_NS, SECOND_NS
from appliance.tools.export.cells import Cells

Times = NDArray[np.int64]

QUARTER_NS: Final = 15 * 60 * SECOND_NS
"""A quarter of an hour. Time zones change their offset by multiples of it."""

HOUR_MS: Final = 3_600_000


_DAY_MINUTES: Final = 1_440
_MINUTES: Final = np.array([f"{hour:02}:{minute:02}:" for hour in range(24) for minute in range(60)], "S")
_SECONDS: Final = np.array([f"{second:02}" for second in range(60)], "S")
_THREE_DIGITS: Final = np.array([f"{number:03}" for number in range(1_000)], "S")

_CELL: Final = np.dtype([
    ("date", "S10"), ("separator", "S1"), ("minute", "S6"), ("second", "S2"), ("point", "S1"),
    ("millis", "S3"), ("micros", "S3"), ("nanos", "S3"), ("zone", "S1"),
])  # fmt: skip
"""The parts of `2026-01-31T12:00:00.123456789Z`. Those at the end may be empty."""

_TEXT: Final[np.dtype[np.bytes_]] = np.dtype(f"S{_CELL.itemsize}")


def short_times(times_unix_nano: Times, suffix: bytes = b"") -> Cells:
    """Format times in UTC, each with the 0, 3, 6 or 9 decimals that make it exact, and with a suffix."""
    cells = _to_the_nanosecond(times_unix_nano, " ")
    for part, unit_ns in {
        "nanos": 1_000,
        "micros": MILLISECOND_NS,
        "millis": SECOND_NS,
        "point": SECOND_NS,
    }.items():
        _, rest_ns = _divide(times_unix_nano, unit_ns)
        cells[part][rest_ns == 0] = b""
    short = _narrowed(cells.view(_TEXT))
    return np.strings.add(short, suffix) if suffix else short


def exact_times(times_unix_nano: Times) -> Cells:
    """Format times as ISO 8601 in UTC with nine decimals. If their number varied, pandas would read them as text."""
    cells = _to_the_nanosecond(times_unix_nano, "T")
    cells["zone"] = b"Z"
    return cells.view(_TEXT)


def local_times(times_unix_nano: Times, *, zone: tzinfo, decimal: str) -> Cells:
    """Format rising times as local time to the millisecond, without a zone: spreadsheets recognise no other form.

    A time in the second pass of the hour that repeats in autumn gets its UTC offset, unless the row order reveals the
    pass. If the times begin in that hour, all of its times get their offset.
    """
    quarters, counts = _runs(times_unix_nano // QUARTER_NS)
    indexes = np.arange(len(quarters)).repeat(counts)
    moments = [
        datetime.fromtimestamp(quarter * (QUARTER_NS // SECOND_NS), zone) for quarter in quarters.tolist()
    ]
    offsets = [(timestamp.utcoffset() or timedelta()) // timedelta(milliseconds=1) for timestamp in moments]
    local = times_unix_nano // MILLISECOND_NS + np.array(offsets, np.int64)[indexes]
    cells = _to_the_millisecond(local, " ", decimal).view(_TEXT)
    opening_count = int(counts[: len(list(takewhile(_is_repeated, moments)))].sum())
    is_second = np.array([timestamp.fold for timestamp in moments], np.bool_)[indexes]
    for index in {*range(opening_count), *_ambiguous(local, is_second)}:
        cells[index] += f"{moments[indexes[index]]:%z}".encode()
    return _narrowed(cells)


def _is_repeated(moment: datetime) -> bool:
    return moment.replace(fold=0).utcoffset() != moment.replace(fold=1).utcoffset()


def _ambiguous(local_ms: NDArray[np.int64], is_second: NDArray[np.bool_]) -> Iterator[int]:
    """Yield the indexes of times in the second pass of a repeated DST hour that `import` would take for the first."""
    steps_ms = np.diff(local_ms, prepend=local_ms[:1] - 1)
    is_revealed = False
    for index in np.flatnonzero(is_second).tolist():
        step_ms = steps_ms[index]
        if not is_second[index - 1] or step_ms >= HOUR_MS:
            is_revealed = step_ms < 0 or (step_ms == 0 and steps_ms[index - 1] >= HOUR_MS)
        if not is_revealed:
            yield index


def _to_the_millisecond(times_ms: Times, separator: str, point: str) -> NDArray[np.void]:
    seconds, millis = _divide(times_ms, 1_000)
    minutes, second = _divide(seconds, 60)
    days, minute = _divide(minutes, _DAY_MINUTES)
    dates, counts = _runs(days)
    cells = np.zeros(len(times_ms), _CELL)
    cells["date"] = dates.astype("datetime64[D]").astype("S10").repeat(counts)
    cells["separator"] = separator.encode()
    cells["minute"] = _MINUTES.take(minute)
    cells["second"] = _SECONDS.take(second)
    cells["point"] = point.encode()
    cells["millis"] = _THREE_DIGITS.take(millis)
    return cells


def _to_the_nanosecond(times_unix_nano: Times, separator: str) -> NDArray[np.void]:
    times_us, nanos = _divide(times_unix_nano, 1_000)
    times_ms, micros = _divide(times_us, 1_000)
    cells = _to_the_millisecond(times_ms, separator, ".")
    cells["micros"] = _THREE_DIGITS.take(micros)
    cells["nanos"] = _THREE_DIGITS.take(nanos)
    return cells


def _divide(numbers: Times, divisor: int) -> tuple[Times, Times]:
    """Return quotients and remainders. numpy has a fast path for `//`, but none for `divmod` and `%`."""
    quotients = numbers // divisor
    return quotients, numbers - quotients * divisor


def _runs(numbers: Times) -> tuple[Times, Times]:
    """Return the value and the length of each run of equal numbers."""
    (edges,) = np.concatenate(([True], numbers[1:] != numbers[:-1], [True])).nonzero()
    return numbers[edges[:-1]], edges[1:] - edges[:-1]


def _narrowed(cells: Cells) -> Cells:
    """Cut off the zero bytes that all cells have, which is quicker than taking them out of the lines."""
    return cells.astype(f"S{np.strings.str_len(cells).max()}", copy=False)
