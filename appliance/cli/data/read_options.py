"""The options --text and --raw of the commands that read."""

from __future__ import annotations

from typing import Final

import click

from appliance.cli.common import note
from appliance.cli.series_globs import two_words_advice
from appliance.errors import NotFound
from appliance.rpc.methods import LIST_SERIES, QUERY
from raftberry.v1 import reading_pb2
from raftberry_grpc.connection import Connection

text_option: Final = click.option(
    "--text", "with_text", is_flag=True, help="Include series of text, and show the type of each value."
)

raw_option: Final = click.option(
    "--raw", "is_raw", is_flag=True, help="Give the stored readings, without their corrections."
)


def no_series(connection: Connection, sensor: str, metric: str, *, with_text: bool) -> NotFound:
    """Build the NotFound error for globs without a match. It suggests --text if they match text series."""
    message = f"no series matches {sensor!r} {metric!r}"
    request = reading_pb2.ListSeriesRequest(
        sensor=sensor, metric=metric, include_text=True, consistency=reading_pb2.CONSISTENCY_LOCAL
    )
    if with_text or not any(
        series.text for part in connection.stream(LIST_SERIES, request) for series in part.series
    ):
        return NotFound(message + two_words_advice(connection, sensor, metric))
    return NotFound(f"{message}, except series of text: --text shows them")


def note_hidden_text(series_count: int) -> None:
    if series_count:
        note(f"--text also shows {series_count} series of text")


def series_with_text(connection: Connection, asked: reading_pb2.QueryRequest) -> list[str]:
    """List the series of a query that have text in its span, as `SENSOR METRIC`."""
    request = reading_pb2.QueryRequest(
        sensor=asked.sensor,
        metric=asked.metric,
        start_time_unix_nano=asked.start_time_unix_nano if asked.HasField("start_time_unix_nano") else None,
        end_time_unix_nano=asked.end_time_unix_nano if asked.HasField("end_time_unix_nano") else None,
        consistency=asked.consistency,
        raw=asked.raw,
        include_text=True,
        limit=1,
    )
    names = (
        f"{readings.sensor} {readings.metric}"
        for response in connection.stream(QUERY, request)
        for readings in response.readings
        if readings.text_value
    )
    return list(dict.fromkeys(names))
