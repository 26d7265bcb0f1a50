"""Reads the series and readings that are to be forwarded from the cluster's store."""

from __future__ import annotations

from collections.abc import Generator, Iterator
from typing import Final, NamedTuple

from msgspec import Struct

from appliance.names.globs import matcher
from appliance.names.roll_ups import is_roll_up, rolled_from
from appliance.rpc.methods import GET_STATUS, LIST_SERIES, QUERY
from appliance.times.nanoseconds import TIME_MAX, TIME_MIN
from appliance.tools.calls.texts import numbers_of
from appliance.tools.forward.backlog import SeriesKey, Span
from raftberry.v1 import cluster_pb2, reading_pb2
from raftberry_grpc.connection import Connection

_COUNT: Final = reading_pb2.AGGREGATION_COUNT


class Selection(Struct, frozen=True):
    """The series whose readings are sent."""

    sensor: str = "*"
    metric: str = "*"

    @property
    def roll_up_glob(self) -> str:
        return f"{self.metric}@*"

    def has(self, metric: str) -> bool:
        """Return whether a metric that matches the glob is forwarded whole. Roll-ups are only if the glob has an @."""
        return "@" in self.metric or not is_roll_up(metric)


class Listing(NamedTuple):
    """The span of each selected series that has readings, as of `log_index`."""

    cluster_id: str
    log_index: int
    series: dict[SeriesKey, Span]


class Source:
    """The stored readings of a selection, without their corrections."""

    def __init__(self, connection: Connection, selection: Selection) -> None:
        self._connection = connection
        self.selection = selection

    def listing(self) -> Listing:
        status = self._connection.call(GET_STATUS, cluster_pb2.GetStatusRequest())
        # A listing without series may have no response, and so no index.
        index = status.applied_index
        series: dict[SeriesKey, Span] = {}
        names: dict[str, str] = {}
        for response in self._list(self.selection.sensor, self.selection.metric):
            index = response.index
            for one in response.series:
                if one.reading_count and self.selection.has(one.metric):
                    # Many series share a sensor or a metric, and so can share its string.
                    sensor, metric = (names.setdefault(name, name) for name in (one.sensor, one.metric))
                    series[sensor, metric, one.text] = _span_of(one)
        return Listing(status.cluster_id, index, series)

    def roll_ups(self) -> dict[SeriesKey, Span]:
        """Return the span of each roll-up of the selected series, unless the selection names roll-ups itself."""
        if "@" in self.selection.metric:
            return {}
        is_selected = matcher(self.selection.metric)
        return {
            (one.sensor, one.metric, False): _span_of(one)
            for response in self._list(self.selection.sensor, self.selection.roll_up_glob)
            for one in response.series
            if one.reading_count and is_roll_up(one.metric) and is_selected(rolled_from(one.metric)[0])
        }

    def stored_span(self, key: SeriesKey) -> Span | None:
        """Return the span of all readings of one series, or None if it has none."""
        for response in self._list(key[0], key[1]):
            for one in response.series:
                if (one.sensor, one.metric, one.text) == key and one.reading_count:
                    return _span_of(one)
        return None

    def read(
        self, sensor: str, metric: str, first: int, last: int, *, with_text: bool
    ) -> Generator[reading_pb2.Readings]:
        """Yield the readings that two globs match, those of each series in order. Closing it ends the query."""
        request = _query(sensor, metric, first, last, with_text=with_text)
        for response in self._connection.stream(QUERY, request):
            yield from (readings for readings in response.readings if readings.time_unix_nano)

    def count(self, key: SeriesKey, first: int, last: int) -> int:
        """Count the readings of one series. Like the aggregation, it leaves out NaN, which cannot be sent anyway."""
        request = _query(key[0], key[1], first, last, with_text=key[2])
        request.aggregations.append(_COUNT)
        return sum(
            int(sum(numbers_of(readings)))
            for response in self._connection.stream(QUERY, request)
            for readings in response.readings
            if (readings.sensor, readings.metric, response.text) == key
        )

    def newest(self, key: SeriesKey, last: int = TIME_MAX) -> list[reading_pb2.Readings]:
        """Return the newest reading of a series up to the time `last`, if there is one."""
        request = _query(key[0], key[1], TIME_MIN, last, with_text=key[2])
        request.descending = True
        request.limit = 1
        return [
            readings
            for response in self._connection.stream(QUERY, request)
            for readings in response.readings
            if readings.time_unix_nano and key_of(readings) == key
        ]

    def _list(self, sensor: str, metric: str) -> Iterator[reading_pb2.ListSeriesResponse]:
        request = reading_pb2.ListSeriesRequest(sensor=sensor, metric=metric, include_text=True)
        return self._connection.stream(LIST_SERIES, request)


def cluster_id_of(connection: Connection) -> str:
    return connection.call(GET_STATUS, cluster_pb2.GetStatusRequest()).cluster_id


def key_of(readings: reading_pb2.Readings) -> SeriesKey:
    return readings.sensor, readings.metric, bool(readings.text_value)


def sliced(readings: reading_pb2.Readings, start: int, end: int) -> reading_pb2.Readings:
    """Return the readings of a message from the place `start` up to `end`."""
    if start == 0 and end >= len(readings.time_unix_nano):
        return readings
    return reading_pb2.Readings(
        sensor=readings.sensor,
        metric=readings.metric,
        time_unix_nano=readings.time_unix_nano[start:end],
        value=readings.value[start:end],
        int_value=readings.int_value[start:end],
        text_value=readings.text_value[start:end],
    )


def _span_of(series: reading_pb2.Series) -> Span:
    return Span(series.first_time_unix_nano, series.last_time_unix_nano, series.reading_count)


def _query(sensor: str, metric: str, first: int, last: int, *, with_text: bool) -> reading_pb2.QueryRequest:
    return reading_pb2.QueryRequest(
        sensor=sensor,
        metric=metric,
        start_time_unix_nano=first if first > TIME_MIN else None,
        end_time_unix_nano=last + 1 if last < TIME_MAX else None,
        include_text=with_text,
        raw=True,
    )
