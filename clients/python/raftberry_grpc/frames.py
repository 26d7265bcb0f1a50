"""Builds DataFrames from the bytes of a result, without a Python object for each number. It needs pandas."""

from __future__ import annotations

import importlib
from collections.abc import Iterable
from datetime import tzinfo
from typing import Any, Final

from raftberry_grpc.messages import PackedReadings

# Neither is a dependency of the SDK.
np: Final[Any] = importlib.import_module("numpy")
pd: Final[Any] = importlib.import_module("pandas")

_DTYPES: Final = {"value": "<f8", "int_value": "<i8", "text_value": "object"}


class Series:
    """The readings of one series, as they arrive. `field` is that of `Readings` which has the values."""

    def __init__(self, sensor: str, metric: str, field: str) -> None:
        self.key = self.sensor, self.metric, self.field = sensor, metric, field
        self._times = bytearray()
        self._numbers = bytearray()
        self._texts: list[str] = []

    def add(self, readings: Any) -> None:
        packed = PackedReadings.FromString(readings.SerializeToString())
        self._times += packed.time_unix_nano
        self._numbers += packed.value or packed.int_value
        self._texts += readings.text_value

    @property
    def times(self) -> Any:
        return np.frombuffer(self._times, "<i8")

    @property
    def values(self) -> Any:
        if self.field == "text_value":
            return np.array(self._texts, object)
        return np.frombuffer(self._numbers, _DTYPES[self.field])


def collect(columns: Iterable[Any]) -> list[Series]:
    """Join the consecutive messages of each series."""
    found: list[Series] = []
    for one in columns:
        field = next((name for name in _DTYPES if getattr(one, name)), None)
        if field is None:
            continue
        if not found or found[-1].key != (one.sensor, one.metric, field):
            found.append(Series(one.sensor, one.metric, field))
        found[-1].add(one)
    return found


def long_frame(series: list[Series], zone: tzinfo) -> Any:
    if not series:
        return pd.DataFrame(
            {"time": _time_index(_all_times([]), zone), "sensor": [], "metric": [], "value": []}
        )
    counts = [len(one.times) for one in series]
    columns = {
        "time": _time_index(_all_times(series), zone),
        "sensor": pd.Series([one.sensor for one in series]).array.repeat(counts),
        "metric": pd.Series([one.metric for one in series]).array.repeat(counts),
        "value": _all_values(series),
    }
    return pd.DataFrame(columns, copy=False)


def wide_frame(series: list[Series], zone: tzinfo, *, is_descending: bool) -> Any:
    parts: dict[tuple[str, str, str], list[Series]] = {}
    for one in series:
        parts.setdefault(one.key, []).append(one)
    # A stable sort merges runs that are sorted already.
    times = np.sort(_all_times(series), kind="stable")
    times = np.concatenate([times[:1], times[1:][times[1:] != times[:-1]]])
    columns = {number: _spread(some, times) for number, some in enumerate(parts.values())}
    frame = pd.DataFrame(columns, index=_time_index(times, zone).rename("time"), copy=False)
    names = [[key[level] for key in parts] for level in (0, 1)]
    frame.columns = pd.MultiIndex.from_arrays(names, names=["sensor", "metric"])
    return frame.iloc[::-1] if is_descending else frame


def _all_times(series: list[Series]) -> Any:
    return np.concatenate([np.empty(0, "int64"), *(one.times for one in series)])


def _time_index(times: Any, zone: tzinfo) -> Any:
    # Unlike datetime64, integers count as UTC.
    return pd.DatetimeIndex(times, dtype=pd.DatetimeTZDtype("ns", zone), copy=False)


def _all_values(series: list[Series]) -> Any:
    """Return one column, of the narrowest type that changes no value."""
    fields = {one.field for one in series}
    if fields == {"text_value"}:
        return pd.Series(np.concatenate([one.values for one in series]))
    is_mixed = len(fields) > 1
    if is_mixed and ("text_value" in fields or not all(map(_fits_floats, series))):
        return pd.Series(np.concatenate([one.values.astype(object) for one in series]), dtype=object)
    return np.concatenate([one.values for one in series])


def _fits_floats(series: Series) -> bool:
    if series.field != "int_value":
        return True
    values = series.values
    return all(float(number) == number for number in values[(values > 2**53) | (values < -(2**53))].tolist())


def _spread(parts: list[Series], times: Any) -> Any:
    """Return the values of a series at these times, with gaps where it has none."""
    field, rows = parts[0].field, np.searchsorted(times, _all_times(parts))
    column = np.full(len(times), {"value": np.nan, "int_value": 0, "text_value": None}[field], _DTYPES[field])
    column[rows] = np.concatenate([one.values for one in parts])
    if field == "int_value":
        is_gap = np.ones(len(times), bool)
        is_gap[rows] = False
        return pd.arrays.IntegerArray(column, is_gap)
    return pd.array(column, dtype="string") if field == "text_value" else column
