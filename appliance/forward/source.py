"""Reads the series and readings that are to be forwarded from the cluster's store."""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterator
from typing import Final

from msgspec import Struct

from appliance.forward.marks import SeriesKey, Span
from appliance.names.roll_ups import Width, glob_applies_to, roll_ups_glob
from appliance.rpc.methods import GET_STATUS, QUERY, WATCH
from appliance.times.nanoseconds import TIME_MAX, TIME_MIN
from appliance.tools.calls.series import list_series
from appliance.tools.calls.texts import numbers_of
from raftberry.v1 import cluster_pb2, reading_pb2
from raftberry_grpc.connection import Connection
from raftberry_grpc.watcher import watch_log

_COUNT: Final = reading_pb2.AGGREGATION_COUNT


class Selection(Struct, frozen=True):
    """The series whose readings are sent."""

    sensor: str = "*"
    metric: str = "*"

    @property
    def roll_up_glob(self) -> str:
        return roll_ups_glob(self.metric)

    def has(self, metric: str) -> bool:
        """Return whether a metric that matches the glob is forwarded whole. Roll-ups are only if the glob has an @."""
        return glob_applies_to(self.metric, metric)


class Source:
    """The stored readings of a selection."""

    def __init__(self, connection: Connection, selection: Selection) -> None:
        self._connection = connection
        self.selection = selection
        self.is_corrected = False
        """Whether queries apply the corrections convert and range. The position decides, once it is loaded."""

    def cluster_id(self) -> str:
        return cluster_id_of(self._connection)

    def stored_spans(self) -> list[tuple[SeriesKey, Span]]:
        """Return the span of each selected series that has readings, with the count of all that were ever written."""
        selection = self.selection
        return [
            ((series.sensor, series.metric, series.text), _stored_span(series))
            for series in list_series(self._connection, selection.sensor, selection.metric)
            if series.reading_count and selection.has(series.metric)
        ]

    def logged(
        self, after_index: int, index: int, check_stop: Callable[[], None]
    ) -> Iterator[reading_pb2.Readings]:
        """Yield the selected readings of the log, at least up to `index`. Raises HistoryGone and IndexNotReached."""
        selection = self.selection
        request = reading_pb2.WatchRequest(
            sensor=selection.sensor,
            metric=selection.metric,
            after_index=after_index,
            include_text=True,
            raw=True,
        )
        entries = watch_log(
            self._connection, WATCH, request, on_trouble=lambda _: check_stop(), tells_progress=True
        )
        for messages in entries:
            check_stop()
            for message in messages:
                yield from (
                    readings
                    for readings in message.readings
                    if readings.time_unix_nano and selection.has(readings.metric)
                )
            if request.after_index >= index:
                return

    def read(
        self, sensor: str, metric: str, first: int, last: int, *, with_text: bool
    ) -> Generator[reading_pb2.Readings]:
        """Yield the readings that two globs match, those of each series in order. Closing it ends the query."""
        request = self._query(sensor, metric, first, last, with_text=with_text)
        for response in self._connection.stream(QUERY, request):
            yield from (readings for readings in response.readings if readings.time_unix_nano)

    def count(self, key: SeriesKey, first: int, last: int) -> int:
        """Count the readings of one series. Like the aggregation, it leaves out NaN, which cannot be sent anyway."""
        request = self._query(key[0], key[1], first, last, with_text=key[2])
        request.aggregations.append(_COUNT)
        return sum(
            int(sum(numbers_of(readings)))
            for response in self._connection.stream(QUERY, request)
            for readings in response.readings
            if (readings.sensor, readings.metric, response.text) == key
        )

    def window_counts(
        self, sensor: str, metric: str, width: Width, first: int, last: int
    ) -> dict[int, float]:
        """Count the readings of a series of numbers by window, as a roll-up does. Return the counts by their starts."""
        request = self._query(sensor, metric, first, last, with_text=False)
        request.aggregations.append(_COUNT)
        if isinstance(width, int):
            request.step_nano = width
        else:
            request.step, request.time_zone = str(width.step), width.zone
        counts: dict[int, float] = {}
        for response in self._connection.stream(QUERY, request):
            for readings in response.readings:
                if (readings.sensor, readings.metric) == (sensor, metric):
                    counts.update(zip(readings.time_unix_nano, numbers_of(readings), strict=True))
        return counts

    def newest(self, key: SeriesKey, last: int = TIME_MAX) -> list[reading_pb2.Readings]:
        """Return the newest reading of a series up to the time `last`, if there is one."""
        request = self._query(key[0], key[1], TIME_MIN, last, with_text=key[2])
        request.descending = True
        request.limit = 1
        return [
            readings
            for response in self._connection.stream(QUERY, request)
            for readings in response.readings
            if readings.time_unix_nano and key_of(readings) == key
        ]

    def _query(
        self, sensor: str, metric: str, first: int, last: int, *, with_text: bool
    ) -> reading_pb2.QueryRequest:
        return reading_pb2.QueryRequest(
            sensor=sensor,
            metric=metric,
            start_time_unix_nano=first if first > TIME_MIN else None,
            end_time_unix_nano=last + 1 if last < TIME_MAX else None,
            include_text=with_text,
            raw=True,
            corrects_values=self.is_corrected,
        )


def cluster_id_of(connection: Connection) -> str:
    return connection.call(GET_STATUS, cluster_pb2.GetStatusRequest()).cluster_id


def key_of(readings: reading_pb2.Readings) -> SeriesKey:
    return readings.sensor, readings.metric, bool(readings.text_value)


def span_of(readings: reading_pb2.Readings) -> Span:
    times = readings.time_unix_nano
    return Span(times[0], times[-1], len(times))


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


def _stored_span(series: reading_pb2.Series) -> Span:
    return Span(series.first_time_unix_nano, series.last_time_unix_nano, series.reading_count)
