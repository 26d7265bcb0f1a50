"""Finds out what a SENSOR/METRIC that a user typed matches, and what the user may have meant.

Names of sensors often contain slashes. So `zigbee2mqtt/Living room` may mean a sensor, although it reads as the metric
`Living room` of the sensor `zigbee2mqtt`.
"""

from __future__ import annotations

from contextlib import suppress

import click

from appliance.errors import RaftberryError
from appliance.limits import NAME_BYTES_MAX
from appliance.names.globs import METRIC_SLASH, other_splits
from appliance.names.roll_ups import glob_applies_to
from appliance.rpc.methods import LIST_SERIES
from appliance.util.shell import shell_command, shell_word
from raftberry.v1 import reading_pb2
from raftberry_grpc.connection import Connection


def split_globs(series: str) -> tuple[str, str]:
    """Split SENSOR/METRIC into two globs. Without a slash, the text is a sensor with all its metrics.

    The last slash other than a METRIC_SLASH separates them: sensor names often contain slashes, metric names rarely.
    """
    end = series.replace(METRIC_SLASH, "?" * len(METRIC_SLASH)).rfind("/")
    if end <= 0:
        return series.rstrip("/"), "*"
    return series[:end], series[end + 1 :].replace(METRIC_SLASH, "/") or "*"


def matching(connection: Connection, sensor: str, metric: str, *, is_text: bool | None = None) -> list[str]:
    """List the stored series that two globs match, as SENSOR/METRIC.

    `is_text` selects only text series (True) or only numeric ones (False). Only a metric glob with an @ matches
    roll-ups.
    """
    if max(len(sensor.encode()), len(metric.encode())) > NAME_BYTES_MAX:
        return []
    request = reading_pb2.ListSeriesRequest(sensor=sensor, metric=metric, include_text=is_text is not False)
    return [
        f"{series.sensor}/{series.metric}"
        for response in connection.collect(LIST_SERIES, request)
        for series in response.series
        if is_text in (None, series.text) and glob_applies_to(metric, series.metric)
    ]


def two_words_advice(connection: Connection, sensor: str, metric: str) -> str:
    """Return the end of an error that says what to type, if `sensor` is a stored SENSOR/METRIC. Otherwise ""."""
    first, _, last = sensor.rpartition("/")
    if not (first and last and metric == "*"):
        return ""
    for globs in [(first, last), *other_splits(first, last)]:
        request = reading_pb2.ListSeriesRequest(
            sensor=globs[0], metric=globs[1], include_text=True, consistency=reading_pb2.CONSISTENCY_LOCAL
        )
        # Advice that fails must not replace the error and its exit status.
        with suppress(RaftberryError):
            if any(response.series for response in connection.stream(LIST_SERIES, request)):
                command = shell_command(click.get_current_context().command_path, *globs)
                return f"; here sensor and metric are two words: `{command}`"
    return ""


def describe_mismatch(connection: Connection, series: str, *, is_text: bool | None = None) -> str:
    """Explain how a pattern without matches was split into sensor and metric, and suggest a variant that matches."""
    sensor, metric = split_globs(series)
    text = f"it was read as sensor {sensor!r}, metric {metric!r}"
    # A ? stands for the slash in a metric, because a pattern is split at its last slash.
    slashed = [(first, second.replace("/", "?")) for first, second in other_splits(sensor, metric)]
    for other in ((f"{sensor}/{metric}", "*"), (f"{sensor}/*", metric), *slashed):
        if found := matching(connection, *other, is_text=is_text):
            return f"{text}. {shell_word('/'.join(other))} matches {len(found)} series, such as {found[0]}"
    return text
