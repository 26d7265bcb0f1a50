"""The origins of the series that are forwarded, as the cluster last listed them.

Invariant: a new series is looked up before its first line is made. Listing all series again takes at most a fiftieth
of the time, unless the list would otherwise be older than KEPT_S_MAX.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Final

from appliance.client.connection import Connection
from appliance.names.origins import FieldType, Origin
from appliance.rpc.methods import LIST_SERIES
from raftberry.v1 import reading_pb2

KEPT_FOR_EACH_S: Final = 50.0
KEPT_S_MAX: Final = 300.0

_Key = tuple[str, str, bool]
"""The sensor, the metric, and whether the series holds text."""


class WrittenOrigins:
    """Knows the origins of the series that two globs match."""

    def __init__(
        self,
        connection: Connection,
        sensor: str,
        metric: str,
        monotonic: Callable[[], float] = time.monotonic,
    ) -> None:
        self._connection = connection
        self._globs = sensor, metric
        self._monotonic = monotonic
        self._origins: dict[_Key, tuple[Origin, ...]] = {}
        self._end_s = float("-inf")

    def of(self, readings: reading_pb2.Readings) -> tuple[Origin, ...]:
        """Return the origins of a series. A series that no line wrote has none, nor has one that was deleted."""
        began_s = self._monotonic()
        if began_s >= self._end_s:
            self._origins = self._listed(*self._globs)
            now_s = self._monotonic()
            self._end_s = now_s + min(KEPT_FOR_EACH_S * (now_s - began_s), KEPT_S_MAX)
        key = readings.sensor, readings.metric, bool(readings.text_value)
        if key not in self._origins:
            self._origins |= self._listed(readings.sensor, readings.metric)
        return self._origins.setdefault(key, ())

    def _listed(self, sensor: str, metric: str) -> dict[_Key, tuple[Origin, ...]]:
        request = reading_pb2.ListSeriesRequest(
            sensor=sensor, metric=metric, include_text=True, include_origins=True
        )
        return {
            (one.sensor, one.metric, one.text): tuple(map(_origin, one.origins))
            for response in self._connection.stream(LIST_SERIES, request)
            for one in response.series
        }


def _origin(message: reading_pb2.Origin) -> Origin:
    tags = tuple(sorted(message.tags.items()))
    return Origin(message.measurement, tags, message.field, FieldType(message.field_type))
