"""Readings as lines of InfluxDB's line protocol: `METRIC,sensor=SENSOR value=21.5 TIME`.

Invariant: names become the same tags in every version. A change here would make new series at every receiver.
"""

from __future__ import annotations

import math
from collections.abc import Mapping
from functools import lru_cache
from typing import Final

from appliance.cli.export_rows import values_of
from raftberry.v1 import reading_pb2

SERIES_REMEMBERED: Final = 100_000


class LineFormat:
    """Writes readings as lines, with fixed additional tags. Counts the readings that are not finite."""

    def __init__(self, tags: Mapping[str, str]) -> None:
        self._tags = "".join(f",{_tag(name)}={_tag(value)}" for name, value in sorted(tags.items()))
        self._head = lru_cache(SERIES_REMEMBERED)(self._head_of)
        self.left_out = 0

    def lines(self, readings: reading_pb2.Readings) -> list[str]:
        """Return a line for each reading. InfluxDB has no NaN and no infinity, so these are left out.

        All numbers are written as floats, because InfluxDB refuses a measurement whose numbers are whole for some
        sensors only.
        """
        head = self._head(readings.sensor, readings.metric)
        pairs = list(zip(values_of(readings), readings.time_unix_nano, strict=True))
        if not readings.int_value and not all(map(math.isfinite, readings.value)):
            count = len(pairs)
            pairs = [pair for pair in pairs if math.isfinite(pair[0])]
            self.left_out += count - len(pairs)
        return [f"{head}{value!r} {time}\n" for value, time in pairs]

    def _head_of(self, sensor: str, metric: str) -> str:
        return f"{_measurement(metric)},sensor={_tag(sensor)}{self._tags} value="


def _measurement(name: str) -> str:
    # A line that begins with # is a comment.
    text = f"%23{name[1:]}" if name.startswith("#") else name
    return _whole(text).replace(",", "\\,").replace(" ", "\\ ")


def _tag(text: str) -> str:
    return _whole(text).replace(",", "\\,").replace(" ", "\\ ").replace("=", "\\=")


def _whole(text: str) -> str:
    """Encode a final backslash, so that it does not escape the next character."""
    return f"{text[:-1]}%5C" if text.endswith("\\") else text
