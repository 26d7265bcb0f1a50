"""Readings as lines of InfluxDB's line protocol: `METRIC,sensor=SENSOR value=21.5 TIME`.

Invariant: a name that arrives whole is spelled the same in every version. A change here would make new series at
every receiver.
"""

from __future__ import annotations

import math
import re
from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from enum import Enum, auto
from functools import cache, lru_cache
from itertools import compress
from typing import Final

from appliance.forward.marks import SeriesKey
from appliance.times.nanoseconds import MILLISECOND_NS
from appliance.tools.calls.texts import numbers_of
from raftberry.v1 import reading_pb2

PREFIX_CACHE_SIZE: Final = 100_000
"""As many as a cluster has numeric series, so that each line prefix is escaped only once."""


_LOST_BACKSLASH: Final = re.compile(r'\\(?=[, ="])')


class Dialect(Enum):
    """How a receiver reads a backslash in a name."""

    INFLUXDB = auto()
    """No spelling keeps it in a measurement before a comma, a space, an equals sign or a double quote."""

    VICTORIAMETRICS = auto()
    """It must be doubled. Otherwise a line may be dropped without an error."""

    RAFTBERRY = auto()
    """It stays as it is."""


class Unfit(Enum):
    """The readings that a receiver cannot hold."""

    NOT_FINITE = "NaN or infinite"
    TEXT = "text, which VictoriaMetrics would make a number"
    SAME_MILLISECOND = "a second value for one millisecond, of which VictoriaMetrics keeps one"
    ROUNDED = "an integer that a float rounds"


class DialectUnknown(Exception):
    """The receiver has not answered yet."""


class LineFormat:
    """Writes readings as lines, with fixed additional tags. Counts those that the receiver cannot hold."""

    is_as_written = False

    def __init__(self, tags: Mapping[str, str], find_dialect: Callable[[], Dialect]) -> None:
        """`tags` are added to every line.

        `find_dialect` may raise DialectUnknown.
        """
        self._tags = sorted(tags.items())
        self._dialect = cache(find_dialect)
        self._prefix = lru_cache(PREFIX_CACHE_SIZE)(self._series_prefix)
        self.left_out: Counter[Unfit] = Counter()
        self.integer_series: set[SeriesKey] = set()
        """The series whose last readings were integers."""

        self._newest: dict[tuple[str, str], tuple[int, float]] = {}
        """The time and the value of the last reading of each series that went to VictoriaMetrics."""

    def forget_dialect(self) -> None:
        """Ask for the dialect again, since another server may answer now."""
        self._dialect.cache_clear()
        self._prefix.cache_clear()

    def lines(self, readings: reading_pb2.Readings) -> list[str]:
        """Format a series' readings as line protocol. Those that the receiver cannot hold are counted instead."""
        if readings.text_value:
            if self._dialect() is Dialect.VICTORIAMETRICS:
                self.left_out[Unfit.TEXT] += len(readings.text_value)
                return []
            pairs = list(zip(map(_quoted, readings.text_value), readings.time_unix_nano, strict=True))
            return [
                f"{prefix}{text} {time}\n" for prefix in self._text_prefixes(readings) for text, time in pairs
            ]
        if readings.int_value:
            self.integer_series.add((readings.sensor, readings.metric, False))
        else:
            self.integer_series.discard((readings.sensor, readings.metric, False))
        # Protobuf copies a column into a list much faster than it iterates over it.
        values: list[float] = [*numbers_of(readings)[:]]
        times = readings.time_unix_nano[:]
        if not all(map(math.isfinite, values)):
            is_finite = list(map(math.isfinite, values))
            self.left_out[Unfit.NOT_FINITE] += is_finite.count(False)
            values, times = list(compress(values, is_finite)), list(compress(times, is_finite))
        if times and self._may_share_milliseconds(times):
            values, times = self._one_per_millisecond((readings.sensor, readings.metric), values, times)
        return self._number_lines(readings, values, times)

    def _may_share_milliseconds(self, times: list[int]) -> bool:
        """Return whether the receiver is VictoriaMetrics. It is asked only if these times make that matter."""
        try:
            return self._dialect() is Dialect.VICTORIAMETRICS
        except DialectUnknown:
            if len({time // MILLISECOND_NS for time in times}) < len(times):
                raise
            return False

    def _one_per_millisecond(
        self, series: tuple[str, str], values: list[float], times: list[int]
    ) -> tuple[list[float], list[int]]:
        """Return the last reading of each millisecond."""
        kept = {time // MILLISECOND_NS: (time, value) for time, value in zip(times, values, strict=True)}
        count = len(times) - len(kept)
        if before := self._newest.get(series):
            # This one is sent all the same, since the request with the earlier one may have failed.
            count += kept.get(before[0] // MILLISECOND_NS, before) != before
        self._newest[series] = kept[max(kept)]
        if count:
            self.left_out[Unfit.SAME_MILLISECOND] += count
        return [value for _, value in kept.values()], [time for time, _ in kept.values()]

    def _number_lines(
        self, readings: reading_pb2.Readings, values: list[float], times: list[int]
    ) -> list[str]:
        """Write floats only: InfluxDB rejects a measurement whose numbers are integers for some sensors only."""
        prefix = self._prefix(readings.sensor, readings.metric)
        spell = self._as_float if readings.int_value else repr
        return [f"{prefix}{spell(value)} {time}\n" for value, time in zip(values, times, strict=True)]

    def _as_float(self, value: float) -> str:
        """Spell a number for a field of floats. Only a Raftberry takes an integer there that a float would round."""
        if float(value) != value:
            if self._dialect() is Dialect.RAFTBERRY:
                return f"{value}i"
            self.left_out[Unfit.ROUNDED] += 1
        return repr(value)

    def _text_prefixes(self, readings: reading_pb2.Readings) -> list[str]:
        # A field of InfluxDB has one type. Text in `value` would make it reject the numbers of the whole measurement.
        field = "value" if self._dialect() is Dialect.RAFTBERRY else "text"
        return [self._line_prefix(readings.metric, [("sensor", readings.sensor), *self._tags], field)]

    def _series_prefix(self, sensor: str, metric: str) -> str:
        return self._line_prefix(metric, [("sensor", sensor), *self._tags], "value")

    def _line_prefix(self, measurement: str, tags: Iterable[tuple[str, str]], field: str) -> str:
        """Return the escaped `measurement,tags field=` of a line."""
        pairs = "".join(f",{self._tag(name)}={self._tag(value)}" for name, value in tags)
        return f"{self._measurement(measurement)}{pairs} {self._tag(field)}="

    def _measurement(self, name: str) -> str:
        # A line that begins with # is a comment.
        text = self._escaped_backslashes(f"%23{name[1:]}" if name.startswith("#") else name)
        if "\\" in text and self._dialect() is Dialect.INFLUXDB:
            text = _LOST_BACKSLASH.sub("%5C", text)
        return text.replace(",", "\\,").replace(" ", "\\ ")

    def _tag(self, text: str) -> str:
        return self._escaped_backslashes(text).replace(",", "\\,").replace(" ", "\\ ").replace("=", "\\=")

    def _escaped_backslashes(self, text: str) -> str:
        # A final backslash would escape the separator after the name.
        if text.endswith("\\"):
            text = f"{text[:-1]}%5C"
        if "\\" in text and self._dialect() is Dialect.VICTORIAMETRICS:
            return text.replace("\\", "\\\\")
        return text


def _quoted(text: str) -> str:
    escaped = text.replace("\\", "\\\\").replace('"', '\\"')
    return f'"{escaped}"'
