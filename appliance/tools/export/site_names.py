"""Reads the series that a site has forwarded with its tags, under the names that they have at the site."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from appliance.names.buckets import prefixed
from appliance.names.from_tags import series_name
from appliance.names.origins import PREFIX_TAG, without_site_tags
from appliance.names.roll_ups import rolled_from, usual_ns
from appliance.rpc.methods import QUERY
from appliance.tools.calls.series import list_series
from raftberry.v1 import reading_pb2
from raftberry_grpc.connection import Connection


def query_site(
    connection: Connection, request: reading_pb2.QueryRequest, tags: Mapping[str, str]
) -> Iterator[reading_pb2.QueryResponse]:
    """Yield the answer to a query, but only the series whose lines had all these tags, and named as without them."""
    listed = list(list_series(connection, request.sensor, request.metric))
    numbers = {(series.sensor, series.metric): series for series in listed if not series.text}
    names: dict[str, dict[str, tuple[str, str]]] = {}
    for series in listed:
        metric, width = rolled_from(series.metric)
        origins = series.origins
        source = numbers.get((series.sensor, metric))
        if width and source and not origins:
            # The centre's own roll-ups stand in for the readings that it has dropped.
            first_end = series.first_time_unix_nano + usual_ns(width)
            if not source.reading_count or first_end <= source.first_time_unix_nano:
                origins = source.origins
        for origin in origins:
            if tags.items() <= dict(origin.tags).items():
                ending = series.metric.removeprefix(metric)
                names.setdefault(series.sensor, {})[series.metric] = _name_without(origin, tags, ending)
    for sensor, by_metric in names.items():
        of_sensor = reading_pb2.QueryRequest()
        of_sensor.CopyFrom(request)
        of_sensor.sensor = sensor
        for response in connection.stream(QUERY, of_sensor):
            own = [readings for readings in response.readings if readings.metric in by_metric]
            for readings in own:
                readings.sensor, readings.metric = by_metric[readings.metric]
            yield reading_pb2.QueryResponse(readings=own)


def _name_without(origin: reading_pb2.Origin, tags: Mapping[str, str], ending: str) -> tuple[str, str]:
    """Return the names of a line without the tags. ending: what follows the source's metric in that of a roll-up."""
    others = without_site_tags(origin.tags, tags)
    prefix = others.pop(PREFIX_TAG, "")
    sensor, metric = series_name(
        origin.measurement.removesuffix(ending), others, origin.field.removesuffix(ending)
    )
    return prefixed(prefix, sensor), metric + ending
