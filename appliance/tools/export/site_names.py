"""Reads the series that a site has forwarded with its tags, under the names that they have at the site."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from appliance.names.buckets import prefixed
from appliance.names.from_tags import series_name
from appliance.names.origins import PREFIX_TAG
from appliance.rpc.methods import QUERY
from appliance.tools.calls.series import list_series
from raftberry.v1 import reading_pb2
from raftberry_grpc.connection import Connection


def query_site(
    connection: Connection, request: reading_pb2.QueryRequest, tags: Mapping[str, str]
) -> Iterator[reading_pb2.QueryResponse]:
    """Yield the answer to a query, but only the series whose lines had all these tags, and named as without them."""
    names: dict[str, dict[str, tuple[str, str]]] = {}
    for series in list_series(connection, request.sensor, request.metric):
        for origin in series.origins:
            if tags.items() <= dict(origin.tags).items():
                names.setdefault(series.sensor, {})[series.metric] = _name_without(origin, tags)
    for sensor, by_metric in names.items():
        of_sensor = reading_pb2.QueryRequest()
        of_sensor.CopyFrom(request)
        of_sensor.sensor = sensor
        for response in connection.stream(QUERY, of_sensor):
            own = [readings for readings in response.readings if readings.metric in by_metric]
            for readings in own:
                readings.sensor, readings.metric = by_metric[readings.metric]
            yield reading_pb2.QueryResponse(readings=own)


def _name_without(origin: reading_pb2.Origin, tags: Mapping[str, str]) -> tuple[str, str]:
    others = {name: value for name, value in origin.tags.items() if name not in tags}
    prefix = others.pop(PREFIX_TAG, "")
    sensor, metric = series_name(origin.measurement, others, origin.field)
    return prefixed(prefix, sensor), metric
