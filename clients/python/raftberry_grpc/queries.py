"""The result of a query: a stream of readings, or a DataFrame."""

from __future__ import annotations

import importlib
from collections.abc import Callable, Generator, Iterable, Iterator
from contextlib import closing
from itertools import repeat
from typing import Any

from raftberry_grpc import messages
from raftberry_grpc.read_ahead import ReadAhead
from raftberry_grpc.records import Caveat, Reading, reading_class, zone_of


def readings_of(columns: Iterable[Any], kind: type[Reading] = Reading) -> Iterator[Reading]:
    for one in columns:
        values = one.value or one.int_value or one.text_value
        yield from map(kind, repeat(one.sensor), repeat(one.metric), one.time_unix_nano, values)


class Query(Iterable[Reading]):
    """Readings, one series after the other. Each iteration runs the query, and streams its result."""

    def __init__(self, run: Callable[[], Generator[Any, None, None]], request: Any) -> None:
        self._run = run
        self._request = request
        self._caveats: list[Caveat] | None = None

    def __iter__(self) -> Iterator[Reading]:
        with closing(ReadAhead(self._run(), messages.QUERY.response)) as responses:
            yield from readings_of(self._columns(responses), reading_class(self._request.time_zone))

    @property
    def caveats(self) -> list[Caveat]:
        """The caveats of the last complete run. If there was none, this runs the query."""
        for _ in self._columns(self._run()) if self._caveats is None else ():
            pass
        return self._caveats or []

    def to_pandas(self, *, wide: bool = False) -> Any:
        """Return a DataFrame with the columns time, sensor, metric and value, and `attrs["caveats"]`.

        If it is `wide`, the time is its index, and each series is a column of its own type, named (sensor, metric).
        Times are in the query's `time_zone`, or in UTC.
        """
        frames = importlib.import_module("raftberry_grpc.frames")
        series = frames.collect(self._columns(self._run()))
        zone = zone_of(self._request.time_zone)
        if wide:
            frame = frames.wide_frame(series, zone, is_descending=self._request.descending)
        else:
            frame = frames.long_frame(series, zone)
        frame.attrs["caveats"] = self.caveats
        return frame

    def _columns(self, responses: Iterable[Any]) -> Iterator[Any]:
        caveats = []
        for response in responses:
            yield from response.readings
            for one in response.caveats:
                span = one.start_time_unix_nano, one.end_time_unix_nano
                caveats.append(Caveat(one.sensor, one.metric, messages.word(one, "reason"), *span, one.text))
        self._caveats = caveats
