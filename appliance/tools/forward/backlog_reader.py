"""Reads the readings of a backlog from the store, with as few queries as it can.

A query costs as much as a thousand readings, so small spans of similar names share one, by a glob. If that brings too
much else, they are split into smaller groups. Small spans go first, so that a long history holds up no other series.

Invariant: a reading is in the backlog, in `taken`, or was returned. A span is taken before its query begins, so the
query sees all that the span stood for.
"""

from __future__ import annotations

import re
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Generator, Iterator
from itertools import groupby
from os.path import commonprefix
from typing import Final

from appliance import errors
from appliance.names.globs import matcher
from appliance.tools.forward.backlog import Backlog, SeriesKey, Span
from appliance.tools.forward.source import Source, key_of, sliced
from raftberry.v1 import reading_pb2

SMALL_SPAN_MAX: Final = 10_000
"""The most readings of a span that shares a query."""

ORDERED_READINGS_MAX: Final = 30_000
"""Up to this backlog, which takes a few requests, a series is sent in the order of time. A receiver's alarms skip
readings that come after newer ones."""

GROUP_SERIES_MAX: Final = 2_000
GROUP_READINGS_MAX: Final = 1_000_000
"""The most series and readings of a shared query. They bound what a node holds for it, and for how long."""

GROUP_SENSORS_MIN: Final = 16
"""The fewest series of different sensors that share a query, since their glob may match many more."""

WASTE_MAX: Final = 10_000
"""The number by which the unwanted readings of a shared query may exceed the wanted ones."""

MESSAGE_WASTE: Final = 20
"""An unwanted message costs as much as this many readings."""

LARGE_TURN_S: Final = 60.0
"""The time for which large spans are read before the small ones have another turn."""

_PREFIX_GLOB: Final = re.compile(r"[^*?\[]*\*")

OnLoss = Callable[[SeriesKey, int, int], None]
"""Takes a series, and the first time and the number of its readings that left the store while they waited."""


class BacklogReader:
    """Takes spans out of a backlog, and returns their readings."""

    def __init__(
        self,
        source: Source,
        backlog: Backlog,
        *,
        is_ready: Callable[[SeriesKey], bool],
        on_loss: OnLoss,
        monotonic: Callable[[], float],
    ) -> None:
        self._source = source
        self._backlog = backlog
        self._is_ready = is_ready
        self._on_loss = on_loss
        self._monotonic = monotonic
        self.taken: dict[SeriesKey, Span] = {}
        """What is left of the spans that the running query reads."""

        self._round: Generator[reading_pb2.Readings] | None = None
        self._room = 0

    def read(self, limit: int) -> list[reading_pb2.Readings]:
        """Return up to `limit` readings, which then are the caller's to send or to put back."""
        found: list[reading_pb2.Readings] = []
        self._room = limit
        self._round = self._round or self._read_round()
        try:
            while self._room > 0:
                readings = next(self._round, None)
                if readings is None:
                    self._round = None
                    break
                found.append(readings)
                self._room -= len(readings.time_unix_nano)
        except errors.ClientStalled:
            # The link to the receiver is so slow that the node has ended the query.
            self.close()
        except BaseException:
            self.close()
            for readings in found:
                self._backlog.add_times(key_of(readings), readings.time_unix_nano)
            raise
        return found

    def close(self) -> None:
        """End the running query, and put the rest of its spans back."""
        if self._round is not None:
            self._round.close()
            self._round = None
        self._put_back()

    def goes_first(self, key: SeriesKey) -> bool:
        """Return whether a series has so small a backlog that its new readings wait behind it."""
        if key not in self._backlog and key not in self.taken:
            return False
        return _is_ordered([*self._backlog.spans(key), self.taken.get(key, Span(0, 0, 0))])

    def recount(self, key: SeriesKey) -> None:
        """Correct the counts of a series' spans from the store."""
        spans = [self._counted(key, span) for span in self._backlog.spans(key)]
        self._backlog.replace(key, [span for span in spans if span])

    def _read_round(self) -> Generator[reading_pb2.Readings]:
        """Read one span of each series that is ready."""
        sizes = {key: _next_span(spans).size for key, spans in self._backlog.items() if self._is_ready(key)}
        small = sorted(key for key, size in sizes.items() if size <= SMALL_SPAN_MAX)
        large = sorted((key for key, size in sizes.items() if size > SMALL_SPAN_MAX), key=sizes.__getitem__)
        groups = [small] if small else []
        while groups:
            keys = groups.pop()
            globs = self._globs(keys) if sum(map(sizes.__getitem__, keys)) <= GROUP_READINGS_MAX else None
            rest = keys if globs is None else (yield from self._read_group(keys, *globs))
            groups += reversed(_split(rest))
        ends_s = self._monotonic() + LARGE_TURN_S
        for key in large:
            for readings in self._read_group([key], key[0], key[1]):
                yield readings
                if self._monotonic() >= ends_s:
                    self._put_back()
                    return

    def _globs(self, keys: list[SeriesKey]) -> tuple[str, str] | None:
        """Return globs for sorted series, or None if they share no query."""
        (sensor, metric, _), (last_sensor, last_metric, _) = keys[0], keys[-1]
        selection = self._source.selection
        if (sensor, metric) == (last_sensor, last_metric):
            return sensor, metric
        if len(keys) > GROUP_SERIES_MAX:
            return None
        metrics = _narrowed(selection.metric, [key[1] for key in keys]) or selection.metric
        # The roll-ups of a selected metric need not match the selection.
        if not all(matcher(metrics)(key[1]) for key in keys):
            return None
        if sensor == last_sensor:
            return sensor, metrics
        sensors = _narrowed(selection.sensor, [sensor, last_sensor])
        return (sensors, metrics) if sensors and len(keys) >= GROUP_SENSORS_MIN else None

    def _read_group(
        self, keys: list[SeriesKey], sensor: str, metric: str
    ) -> Generator[reading_pb2.Readings, None, list[SeriesKey]]:
        """Read a span of each series with one query. Return the series that are left if the query was wasteful."""
        for key in filter(self._is_ready, keys):
            if spans := self._backlog.spans(key):
                self.taken[key] = _next_span(spans)
                spans.remove(self.taken[key])
                self._backlog.replace(key, spans)
        if not self.taken:
            return []
        first = min(span.first for span in self.taken.values())
        last = max(span.last for span in self.taken.values())
        began = dict(self.taken)
        waste = 0
        is_shared = keys[0][:2] != keys[-1][:2]
        for readings in self._source.read(sensor, metric, first, last, with_text=any(key[2] for key in keys)):
            key, times = key_of(readings), readings.time_unix_nano
            start = end = 0
            if span := self.taken.get(key):
                start, end = bisect_left(times, span.first), bisect_right(times, span.last)
            if start < end:
                waste += len(times) - 2 * (end - start)
                self._check_loss(key, times[start], times[end - 1], end - start, began[key])
                yield from self._take(readings, start, end)
            else:
                waste += len(times) + MESSAGE_WASTE
            if not self.taken:
                break
            if is_shared and waste > WASTE_MAX:
                rest = sorted(self.taken)
                self._put_back()
                return rest
        for key, span in list(self.taken.items()):
            if span.size:
                self._counted(key, span)
            del self.taken[key]
        return []

    def _check_loss(self, key: SeriesKey, first: int, last: int, count: int, began: Span) -> None:
        """Look for dropped readings, given the times and the count of the next ones that a query has found."""
        span = self.taken[key]
        if span is began:
            if span.size and first > span.first:
                self.taken[key] = self._counted(key, span) or span._replace(size=0)
        elif last >= span.last and count < span.size:
            # Retention may have overtaken a slow query.
            stored = self._source.stored_span(key)
            if stored is None or stored.first > began.first:
                self._on_loss(key, span.first, span.size - count)

    def _take(self, readings: reading_pb2.Readings, start: int, end: int) -> Iterator[reading_pb2.Readings]:
        """Yield a part of a message in pieces that fit the caller's limit, and shorten the taken span by each."""
        key = key_of(readings)
        while start < end:
            stop = min(end, start + self._room)
            span, reached = self.taken[key], readings.time_unix_nano[stop - 1]
            if reached < span.last:
                following = readings.time_unix_nano[stop] if stop < end else reached + 1
                self.taken[key] = Span(following, span.last, max(span.size - (stop - start), 0))
            else:
                del self.taken[key]
            yield sliced(readings, start, stop)
            start = stop

    def _counted(self, key: SeriesKey, span: Span) -> Span | None:
        """Return a span as the store has it now, and report the readings that have gone from its beginning.

        A smaller count alone is no loss: the log also counts readings that replaced each other.
        """
        stored = self._source.stored_span(key)
        if stored is None or stored.first > span.last:
            present = None
        else:
            first = max(span.first, stored.first)
            present = Span(first, span.last, self._source.count(key, first, span.last))
        missing = span.size - (present.size if present else 0)
        if missing > 0 and (stored is None or stored.first > span.first):
            self._on_loss(key, span.first, missing)
        return present

    def _put_back(self) -> None:
        for key, span in self.taken.items():
            self._backlog.add(key, span)
        self.taken.clear()


def _is_ordered(spans: list[Span]) -> bool:
    return sum(span.size for span in spans) <= ORDERED_READINGS_MAX


def _next_span(spans: list[Span]) -> Span:
    return spans[0] if _is_ordered(spans) else min(spans, key=lambda span: span.size)


def _common_prefix(names: list[str]) -> str:
    return commonprefix(names)  # noqa: RUF071 - these are no paths


def _narrowed(glob: str, names: list[str]) -> str | None:
    """Return a glob for these names that matches nothing beyond `glob`, which may be all that a token may read."""
    prefix = _common_prefix(names)
    if all(name == prefix for name in names):
        return prefix
    return f"{prefix}*" if _PREFIX_GLOB.fullmatch(glob) and prefix.startswith(glob[:-1]) else None


def _split(keys: list[SeriesKey]) -> list[list[SeriesKey]]:
    """Split sorted series at the first character in which their names differ."""
    if not keys:
        return []
    field = 0 if keys[0][0] != keys[-1][0] else 1
    names = [key[0] if field == 0 else key[1] for key in (keys[0], keys[-1])]
    end = len(_common_prefix(names)) + 1
    return [list(group) for _, group in groupby(keys, lambda key: (key[0] if field == 0 else key[1])[:end])]
