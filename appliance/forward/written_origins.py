"""Caches the origins (measurement, tags, field and type) of the series that are forwarded.

Invariant: a new series is looked up before its first line is made. Refreshing the cache takes at most a fiftieth of the
time, unless it would otherwise be older than CACHE_TTL_S_MAX.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Final

from appliance.names.origins import FieldType, Origin
from appliance.tools.calls.series import list_series
from raftberry.v1 import reading_pb2
from raftberry_grpc.connection import Connection

CACHE_TTL_PER_LISTING_S: Final = 50.0
"""The cache lives this many times as long as its refresh took, which bounds the load on the cluster."""

CACHE_TTL_S_MAX: Final = 300.0
"""The longest time for which a series' new origin can go unnoticed."""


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
        self._expires_s = float("-inf")

    def of(self, readings: reading_pb2.Readings) -> tuple[Origin, ...]:
        """Return the cached line protocol origins of a message's series.

        It has none if no line wrote it, or it was deleted.
        """
        began_s = self._monotonic()
        if began_s >= self._expires_s:
            self._origins = self._fetch(*self._globs)
            now_s = self._monotonic()
            self._expires_s = now_s + min(CACHE_TTL_PER_LISTING_S * (now_s - began_s), CACHE_TTL_S_MAX)
        key = readings.sensor, readings.metric, bool(readings.text_value)
        if key not in self._origins:
            self._origins |= self._fetch(readings.sensor, readings.metric)
        return self._origins.setdefault(key, ())

    def _fetch(self, sensor: str, metric: str) -> dict[_Key, tuple[Origin, ...]]:
        return {
            (one.sensor, one.metric, one.text): tuple(map(origin_of, one.origins))
            for one in list_series(self._connection, sensor, metric)
        }


def origin_of(message: reading_pb2.Origin) -> Origin:
    tags = tuple(sorted(message.tags.items()))
    return Origin(message.measurement, tags, message.field, FieldType(message.field_type))
