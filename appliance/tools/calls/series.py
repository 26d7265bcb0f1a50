"""Lists series with their origins."""

from __future__ import annotations

from collections.abc import Iterator

from appliance.rpc.methods import LIST_SERIES
from raftberry.v1 import reading_pb2
from raftberry_grpc.connection import Connection


def list_series(connection: Connection, sensor: str, metric: str) -> Iterator[reading_pb2.Series]:
    """Yield the series of numbers and text that two globs match, with their origins."""
    request = reading_pb2.ListSeriesRequest(
        sensor=sensor, metric=metric, include_text=True, include_origins=True
    )
    for response in connection.stream(LIST_SERIES, request):
        yield from response.series
