"""Checks the names, times and values that a program writes, and converts them for the outbox."""

from __future__ import annotations

import functools
import operator
import re
import struct
import time
from array import array
from collections.abc import Iterator, Mapping, Set
from datetime import datetime, timedelta
from typing import Any, Final
from urllib.parse import quote

import raftberry_client as base
from raftberry_client import EXACT_INTEGER, FLOAT, TEXT, Column, Key
from raftberry_grpc.records import EPOCH
from raftberry_grpc.time_units import WRONG_UNITS_END, unit_complaint

NAME_BYTES_MAX: Final = 200
EXACT_MAX: Final = 2**53
"""Up to here, a float holds every integer."""

_NOT_IN_NAMES: Final = re.compile(r"[*?[\x00-\x1f\x7f-\x9f]")


def _name_complaint(name: object) -> str:
    if not isinstance(name, str):
        return f"is of the type {type(name).__name__}"
    try:
        size_bytes = len(name.encode())
    except UnicodeEncodeError:
        return "is not valid Unicode, as when a file's name is not UTF-8"
    if not 0 < size_bytes <= NAME_BYTES_MAX:
        return f"has {size_bytes} bytes of UTF-8"
    if forbidden := _NOT_IN_NAMES.search(name):
        return f"has {forbidden[0]!r}"
    return ""


@functools.lru_cache(maxsize=10_000)
def checked_series(sensor: str, metric: str) -> bytes:
    """Return the name of a series in the outbox."""
    for name in (sensor, metric):
        if complaint := _name_complaint(name):
            raise ValueError(
                f"{name!r}: a name is a text of 1 to {NAME_BYTES_MAX} bytes, without * ? [ or controls; "
                f"this one {complaint}"
            )
    try:
        return base.series_of(sensor, metric)
    except ValueError:
        return f"\0{quote(sensor)} {quote(metric)}=".encode()


def is_clock_set() -> bool:
    """Return whether a reading without a time can be sent now."""
    return time.time_ns() >= base.CLOCK_SET_NS


def checked_time(time_ns: Any) -> int:
    """Return nanoseconds or a datetime with a zone as nanoseconds."""
    if isinstance(time_ns, datetime):
        # A reading of the hour that repeats in autumn would replace another one.
        if time_ns.tzinfo is None:
            raise ValueError(f"{time_ns!r} has no zone: name it, as in datetime.now(timezone.utc)")
        time_ns = duration_ns(time_ns - EPOCH)
    if isinstance(time_ns, bool) or not hasattr(time_ns, "__index__"):
        raise TypeError(
            f"a time is an integer of nanoseconds, as from time.time_ns(), or a datetime, and not {time_ns!r}"
        )
    if not -(2**63) < time_ns < 2**63 - 1:
        raise ValueError(f"the time {time_ns} is outside the years 1677 to 2262")
    if time_ns < WRONG_UNITS_END and (complaint := unit_complaint(time_ns)):
        raise ValueError(complaint)
    return operator.index(time_ns)


def duration_ns(duration: timedelta) -> int:
    # Only the Timedelta of pandas has nanoseconds.
    return duration // timedelta(microseconds=1) * 1_000 + getattr(duration, "nanoseconds", 0)


def typed(series: bytes, value: Any) -> tuple[Key, Any]:
    """Return the column of a value, and the value as a built-in type.

    A series has one type for ever, and programs write `0` now and `0.5` later. So an integer becomes a float, as in
    line protocol, unless that would round it.
    """
    if type(value) is float:
        return (series, FLOAT), value
    if isinstance(value, str):
        return (series, TEXT), base.checked_text(value)
    if hasattr(value, "__index__") and abs(int(value)) > EXACT_MAX:
        if not -(2**63) <= int(value) < 2**63:
            raise ValueError(f"{value} has more than 64 bits; write it as a float")
        return (series, EXACT_INTEGER), int(value)
    if not hasattr(value, "__float__") or isinstance(value, (bytes, complex)):
        raise TypeError(f"{'/'.join(base.names_of(series))}: {value!r} is neither a number nor a text")
    return (series, FLOAT), float(value)


def columns_of(series: bytes, times_ns: Any, values: Any) -> Iterator[Column]:
    """Convert sequences or arrays, a slice at a time. Raises TypeError and ValueError."""
    _check_shapes(times_ns, values)
    if hasattr(values, "isna") and values.dtype.kind == "O":
        # pandas spells a missing text as NaN.
        values = [None if is_missing else value for value, is_missing in zip(values, values.isna())]
    for given, some in zip(_slices(_without_datetime64(times_ns)), _slices(values)):
        times = given if set(map(type, given)) == {int} else list(map(checked_time, given))
        earliest = min(times)
        for time_ns in times if earliest < WRONG_UNITS_END else (earliest, max(times)):
            checked_time(time_ns)
        if set(map(type, some)) in ({float}, {int}):
            yield _column_of_numbers(series, times, some)
        else:
            yield from _columns_of_any(series, times, some)


def _check_shapes(times_ns: Any, values: Any) -> None:
    if (
        isinstance(values, (str, bytes, Mapping, Set))
        or getattr(values, "ndim", 1) != 1
        or getattr(getattr(values, "dtype", None), "kind", "") in ("M", "m")
    ):
        raise TypeError(
            "values is a sequence of numbers or texts, such as a list, a dict's values() or one column"
        )
    if isinstance(times_ns, (bytes, set, frozenset)) or getattr(times_ns, "ndim", 1) != 1:
        raise TypeError("times_ns is a sequence in the order of the values, such as a list or one column")
    if len(times_ns) != len(values):
        raise ValueError(f"{len(times_ns)} times and {len(values)} values: each value needs one time")


def _without_datetime64(times_ns: Any) -> Any:
    """Return the times of pandas as nanoseconds, and others as they are."""
    if getattr(getattr(times_ns, "dtype", None), "kind", "") == "M":
        dates = getattr(times_ns, "dt", times_ns)
        if not hasattr(dates, "tz"):
            raise ValueError(
                "numpy's datetime64 has no zone. If these times are in UTC, pass "
                'times.astype("datetime64[ns]").astype("int64"). Of a pandas column, pass the column itself'
            )
        if dates.tz is None:
            raise ValueError('these times have no zone: name it, as in tz_localize("UTC") or "Europe/Rome"')
        times_ns = times_ns.__array__("datetime64[ns]").view("int64")
    return times_ns


def _column_of_numbers(series: bytes, times: list[int], numbers: list[Any]) -> Column:
    """Pack floats, or integers, without a step in Python for each."""
    is_large = False
    if type(numbers[0]) is int:
        # The extremes tell whether floats hold all integers.
        is_large = EXACT_INTEGER in [typed(series, end(numbers))[0][1] for end in (min, max)]
    count = len(times)
    rows = array("q", bytes(16 * count))
    rows[0::2] = array("q", struct.pack(f"<{count}q", *times))
    rows[1::2] = array("q", struct.pack(f"<{count}{'q' if is_large else 'd'}", *numbers))
    column = Column((series, EXACT_INTEGER if is_large else FLOAT))
    column.extend(rows.tobytes())
    return column


def _columns_of_any(series: bytes, times: list[int], values: list[Any]) -> Iterator[Column]:
    growing: dict[Key, Column] = {}
    for time_ns, given in zip(times, values):
        if base.is_given(given):
            key, value = typed(series, given)
            column = growing[key] = growing.get(key) or Column(key)
            column.append(time_ns, value)
            if column.size_bytes >= base.COLUMN_BYTES:
                yield growing.pop(key)
    yield from growing.values()


def _slices(items: Any) -> Iterator[list[Any]]:
    count, step = len(items), base.COLUMN_BYTES // 16
    # A slice of a pandas Series may go by labels, and a deque has none.
    items = getattr(items, "iloc", items) if hasattr(items, "tolist") else list(items)
    for start in range(0, count, step):
        some = items[start : start + step]
        yield some if isinstance(some, list) else some.tolist()
