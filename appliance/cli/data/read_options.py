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
    """Build the NotFound error for globs without a result. It tells of text, and of series without readings."""
    message = f"no series matches {sensor!r} {metric!r}"
    request = reading_pb2.ListSeriesRequest(
        sensor=sensor, metric=metric, include_text=True, consistency=reading_pb2.CONSISTENCY_LOCAL
    )
    kinds = {
        (series.text, series.reading_count > 0)
        for part in connection.stream(LIST_SERIES, request)
        for series in part.series
    }
    if not with_text and any(is_text for is_text, _ in kinds):
        return NotFound(f"{message}, except series of text: --text shows them")
    if (False, False) in kinds:
        return NotFound(
            f"no series that matches {sensor!r} {metric!r} has a reading now; if it has roll-ups, "
            "`raftberry query` with --aggregate reads them"
        )
    return NotFound(message + two_words_advice(connection, sensor, metric))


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
