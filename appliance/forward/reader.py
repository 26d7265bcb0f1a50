"""Reads the readings of marks from the store, with as few queries as it can.

A query costs as much as a thousand readings, so small spans of similar names share one, by a glob. If that brings too
much else, they are split into smaller groups. New readings go first, and small spans before large ones.

Invariant: a reading is in the marks, in `taken`, or was returned. A span is taken before its query begins, so the
query sees all that the span stood for.
"""

from __future__ import annotations

import re
from bisect import bisect_left, bisect_right
from collections import Counter
from collections.abc import Callable, Generator, Iterator
from itertools import groupby
from os.path import commonprefix
from typing import Final

from appliance import errors
from appliance.forward.marks import SMALL_READINGS_MAX, Marks, SeriesKey, Span
from appliance.forward.source import Source, key_of, sliced, span_of
from appliance.names.globs import matcher
from raftberry.v1 import reading_pb2

GROUP_SERIES_MAX: Final = 2_000
GROUP_READINGS_MAX: Final = 1_000_000
"""The most series and readings of a shared query. They bound what a node holds for it, and for how long."""

GROUP_SENSORS_MIN: Final = 16
"""The fewest series of different sensors that share a query, since their glob may match many more."""

WASTE_MAX: Final = 10_000
"""The number by which the unwanted readings of a shared query may exceed the wanted ones."""

MESSAGE_WASTE: Final = 20
"""An unwanted message costs as much as this many readings."""

_HOUR_BITS: Final = 42
"""New readings share a query only if their times are about this close, so that a late one widens no other's query."""

_PREFIX_GLOB: Final = re.compile(r"[^*?\[]*\*")

Groups = list[list[SeriesKey]]
"""A stack of sorted series that may share a query."""


class MarkReader:
    """Takes spans out of the marks, and returns their readings."""

    def __init__(self, source: Source, marks: Marks, is_ready: Callable[[SeriesKey], bool]) -> None:
        self._source = source
        self._marks = marks
        self._is_ready = is_ready
        self.taken: dict[SeriesKey, Span] = {}
        """What is left of the spans that the running query reads."""

        self.missed: Counter[SeriesKey] = Counter()
        """The readings that spans have counted and the store did not have."""

        self.has_read_backlog = False
        self._preferred: set[SeriesKey] = set()
        self._new: Groups = []
        self._backlog: Groups = []
        self._query: Generator[reading_pb2.Readings] | None = None
        self._is_reading_new = False
        self._room = 0

    def prefer(self, added: Marks) -> None:
        """Let marks that were just added go first, unless they are large or must follow older ones of their series."""
        for key in added.series():
            span = _next_span(self._marks.spans(key))
            follows_backlog = key in self.taken and self.taken[key].size <= SMALL_READINGS_MAX
            if span.size <= min(added.count_of(key), SMALL_READINGS_MAX) and not follows_backlog:
                self._preferred.add(key)
        if self._is_reading_new or not self.taken:
            return
        if any(span.size > SMALL_READINGS_MAX for span in self.taken.values()):
            if any(
                self._is_ready(key) and self._size(key) <= SMALL_READINGS_MAX for key in self._marks.series()
            ):
                self.close()
        elif self._preferred:
            self._backlog.append(sorted(self.taken))
            self._end_query()

    def read(self, limit: int) -> list[reading_pb2.Readings]:
        """Return up to `limit` readings, which then are the caller's to send or to put back."""
        found: list[reading_pb2.Readings] = []
        self._room = limit
        try:
            while self._room > 0 and (query := self._query or self._begin_query()):
                if (readings := next(query, None)) is None:
                    self._query = None
                    continue
                found.append(readings)
                self._room -= len(readings.time_unix_nano)
                self.has_read_backlog |= not self._is_reading_new
        except errors.ClientStalled:
            # The link to the receiver is so slow that the node has ended the query.
            self.close()
        except BaseException:
            self.close()
            for readings in found:
                self._marks.add(key_of(readings), span_of(readings))
            raise
        return found

    def close(self) -> None:
        """End the running query, and put the rest of its spans back."""
        self._end_query()
        self._new, self._backlog = [], []

    def recount(self, key: SeriesKey) -> bool:
        """Correct the counts of a series' spans from the store. Return whether that has changed them."""
        spans = self._marks.spans(key)
        counted = [span._replace(size=self._source.count(key, span.first, span.last)) for span in spans]
        self._marks.replace(key, counted)
        return counted != spans

    def _end_query(self) -> None:
        if self._query is not None:
            self._query.close()
            self._query = None
        self._put_back()

    def _size(self, key: SeriesKey) -> int:
        return _next_span(self._marks.spans(key)).size

    def _begin_query(self) -> Generator[reading_pb2.Readings] | None:
        self._new = self._new or self._plan_new()
        self._is_reading_new = bool(self._new)
        if not self._new:
            self._backlog = self._backlog or self._plan_backlog()
        if groups := self._new or self._backlog:
            self._query = self._read_next(groups)
        return self._query

    def _plan_new(self) -> Groups:
        keys, self._preferred = self._preferred & self._marks.series(), set()
        by_hour: dict[int, list[SeriesKey]] = {}
        for key in sorted(keys):
            by_hour.setdefault(_next_span(self._marks.spans(key)).first >> _HOUR_BITS, []).append(key)
        return [by_hour[hour] for hour in sorted(by_hour)]

    def _plan_backlog(self) -> Groups:
        """Plan to read one span of each series that is ready."""
        sizes = {key: self._size(key) for key in self._marks.series() if self._is_ready(key)}
        small = sorted(key for key, size in sizes.items() if size <= SMALL_READINGS_MAX)
        large = sorted(sizes.keys() - small, key=lambda key: (sizes[key], key), reverse=True)
        return [*([key] for key in large), *filter(None, [small])]

    def _read_next(self, groups: Groups) -> Generator[reading_pb2.Readings]:
        """Read the top group, or split it."""
        keys = [key for key in groups.pop() if key in self._marks and self._is_ready(key)]
        globs = self._globs(keys) if keys else None
        if globs and keys[0][:2] != keys[-1][:2] and sum(map(self._size, keys)) > GROUP_READINGS_MAX:
            globs = None
        rest = keys if globs is None else (yield from self._read_group(keys, *globs))
        groups += reversed(_split(rest))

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
        for key in keys:
            spans = self._marks.spans(key)
            self.taken[key] = _next_span(spans)
            spans.remove(self.taken[key])
            self._marks.replace(key, spans)
        first = min(span.first for span in self.taken.values())
        last = max(span.last for span in self.taken.values())
        waste = 0
        is_shared = keys[0][:2] != keys[-1][:2]
        for readings in self._source.read(sensor, metric, first, last, with_text=any(key[2] for key in keys)):
            key, times = key_of(readings), readings.time_unix_nano
            start = end = 0
            if span := self.taken.get(key):
                start, end = bisect_left(times, span.first), bisect_right(times, span.last)
            if start < end:
                waste += len(times) - 2 * (end - start)
                yield from self._take(readings, start, end)
            else:
                waste += len(times) + MESSAGE_WASTE
            if not self.taken:
                break
            if is_shared and waste > WASTE_MAX:
                rest = sorted(self.taken)
                self._put_back()
                return rest
        self.missed.update({key: span.size for key, span in self.taken.items()})
        self.taken.clear()
        return []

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
                if span.size > stop - start:
                    self.missed[key] += span.size - (stop - start)
            yield sliced(readings, start, stop)
            start = stop

    def _put_back(self) -> None:
        for key, span in self.taken.items():
            self._marks.add(key, span)
        self.taken.clear()


def _next_span(spans: list[Span]) -> Span:
    is_ordered = sum(span.size for span in spans) <= SMALL_READINGS_MAX
    return spans[0] if is_ordered else min(spans, key=lambda span: span.size)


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
