"""The marks of one forwarding, in two generations, and those that its running process has yet to list.

Invariant: each selected reading is on the receiver's disk, was given up by the forwarder, or lies in a closed or an
open mark. A confirmation clears only closed marks, all of which its listing has had. Loop thread only.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

import numpy as np
from msgspec import Struct

from appliance.names.globs import matcher
from appliance.names.roll_ups import rolled_from, usual_ns
from appliance.state.forward import marks
from appliance.state.forward.generation import Generation
from appliance.state.forward.marks import COUNT, FIRST, LAST, NO_MARKS, Column, Marks
from appliance.state.record_format import copy_of
from appliance.times.nanoseconds import TIME_MAX, TIME_MIN
from appliance.tsdb.encoding.chunks import Span
from appliance.tsdb.encoding.kinds import NO_KIND
from appliance.tsdb.encoding.series_keys import SeriesKey
from appliance.tsdb.series.limit import is_roll_up_key
from appliance.tsdb.series.named_rows import named_rows
from appliance.tsdb.series.row import Series
from appliance.tsdb.series.stats import FIRST_TIME, KIND, LAST_TIME, READING_COUNT, REF
from appliance.tsdb.series.table import SeriesTable
from raftberry.internal.v1.forwarding_pb2 import StoredPosition
from raftberry.v1.forward_report_pb2 import ForwardConfirmation


class Loss(NamedTuple):
    """Marked readings of a series that were removed. forward_marks.proto explains the fields."""

    key: SeriesKey
    reading_count: int
    unlisted_count: int
    is_deleted: bool


class Listener(Struct):
    """What has changed since a listing. Only the node that answered it has this, and `apply` never reads it."""

    run_id: int
    number: int
    marks: Generation
    asked_index: int
    losses: list[Loss] = []


class MarkedPosition:
    def __init__(self, series: SeriesTable, header: StoredPosition) -> None:
        """Begin without marks."""
        self._series = series
        self.header = header
        self._names_roll_ups = any("@" in glob for glob in header.metrics)
        self.closed = NO_MARKS
        self.open = Generation(series.stats)
        self.listener: Listener | None = None
        self.is_selected = np.zeros(0, np.bool_)
        """Whether the writes of each row are marked."""

        self.fit()

    def _generations(self) -> list[Generation]:
        return [self.open, self.listener.marks] if self.listener else [self.open]

    def fit(self) -> None:
        """Take in the series that were created."""
        stats, header = self._series.stats, self.header
        rows = np.arange(len(self.is_selected), stats.count)
        if not len(rows):
            return
        names = named_rows(stats.keys, rows)
        is_selected = np.any([*map(names.sensors.matching, header.sensors), np.zeros(len(rows))], axis=0)
        is_selected &= np.any([*map(names.metrics.matching, header.metrics), np.zeros(len(rows))], axis=0)
        if not self._names_roll_ups:
            is_selected &= ~np.fromiter(map(is_roll_up_key, stats.keys[rows[0] :]), np.bool_)
        self.is_selected = np.append(self.is_selected, is_selected)
        for generation in self._generations():
            generation.fit()

    def follow_packing(self, moved: Column) -> None:
        self.is_selected = self.is_selected[moved >= 0]
        for generation in self._generations():
            generation.keep_rows(moved >= 0)

    def add_readings(self, rows: Column, times: Column) -> None:
        is_selected = self.is_selected.take(rows)
        if not is_selected.all():
            rows, times = rows[is_selected], times[is_selected]
        for generation in self._generations():
            generation.add_readings(rows, times)

    def add(self, added: Marks) -> None:
        for generation in self._generations():
            generation.add(added)

    def stored_from(self, start_ns: int) -> Marks:
        """Return marks for the stored readings from a time on, and for the roll-ups of those that were dropped."""
        stats = self._series.stats
        columns = stats.array[:, : stats.count]
        has_readings = columns[KIND] > NO_KIND
        whole = columns[[REF, FIRST_TIME, LAST_TIME, READING_COUNT]][:, self.is_selected & has_readings]
        spans = []
        for row in np.flatnonzero(~self.is_selected & has_readings).tolist():
            if self._names_roll_ups or not is_roll_up_key(stats.keys[row]):
                continue
            roll_up = Series(stats, row)
            metric, width = rolled_from(roll_up.metric)
            source = self._series.find(roll_up.sensor, metric)
            end_ns = source.first_time if source and source.value_type else TIME_MAX
            # The first window begins before the first reading even if none was dropped.
            has_dropped = width and start_ns < end_ns and roll_up.first_time + usual_ns(width) <= end_ns
            if (
                has_dropped
                and _matches(self.header.sensors, roll_up.sensor)
                and _matches(self.header.metrics, metric)
            ):
                spans.append((roll_up, Span(start_ns, end_ns - 1)))
        return np.hstack((marks.cut(whole, whole[0], Span(start_ns, TIME_MAX))[1], _windows_of(spans)))

    def confirm(self, confirmation: ForwardConfirmation, index: int) -> None:
        """Clear the closed marks that the receiver does not lack, and close the open ones."""
        columns = confirmation.series, confirmation.from_unix_nano, confirmation.reading_counts
        is_unjudged = self.closed[0] >= (confirmation.series_end or TIME_MAX)
        lacked = marks.lacked(self.closed[:, ~is_unjudged], *(np.array(one[:], np.int64) for one in columns))
        self.closed = marks.joined(np.hstack((lacked, self.closed[:, is_unjudged])), self.open.all())
        self.open = Generation(self._series.stats)
        self.header.revision = index
        kept = ForwardConfirmation(
            run_id=confirmation.run_id, totals=confirmation.totals, removed_count=confirmation.removed_count
        )
        self.header.confirmed.CopyFrom(copy_of(kept))

    def first_marked(self, row: int) -> int:
        """Return the earliest marked time of a series, or TIME_MAX."""
        ref = self._series.stats.ref[row]
        firsts = (
            one[FIRST, one[0].searchsorted(ref) : one[0].searchsorted(ref, "right")]
            for one in (self.closed, self.open.late)
        )
        return int(min(column.min(initial=self.open.tail_start(row)) for column in firsts))

    def remove(self, rows: Column, span: Span, *, is_deleted: bool) -> None:
        """Count the marked readings that are about to be removed. Mark the roll-ups of those that retention drops."""
        stats = self._series.stats
        self.closed, closed = marks.cut(self.closed, stats.array[REF, rows], span)
        taken = np.hstack((closed, self.open.cut(rows, span)))
        self.header.removed_count += int(taken[COUNT].sum())
        if self.listener:
            unlisted = _counts_by_ref(self.listener.marks.cut(rows, span))
            counts = _counts_by_ref(taken)
            self.listener.losses += (
                Loss(stats.keys[row], count, unlisted.get(ref, 0), is_deleted)
                for (ref, count), row in zip(counts.items(), map(stats.row_of, counts), strict=True)
                if row is not None
            )
        if taken.size and not is_deleted and not self._names_roll_ups:
            (row,) = rows.tolist()
            source = Series(stats, row)
            roll_ups = [] if source.is_text else self._series.roll_ups_of({source.names})
            spans = list(map(Span, taken[FIRST].tolist(), taken[LAST].tolist()))
            self.add(_windows_of((roll_up, lost) for roll_up in roll_ups for lost in spans))


def _matches(globs: Iterable[str], name: str) -> bool:
    return any(matcher(glob)(name) for glob in globs)


def _counts_by_ref(taken: Marks) -> dict[int, int]:
    refs, places = np.unique(taken[0], return_inverse=True)
    return dict(zip(refs.tolist(), np.bincount(places, taken[COUNT]).astype(np.int64).tolist(), strict=True))


def _windows_of(spans: Iterable[tuple[Series, Span]]) -> Marks:
    """Return marks for the windows of each roll-up that meet a span."""
    found = []
    for roll_up, span in spans:
        width = rolled_from(roll_up.metric)[1]
        assert width is not None
        first = max(roll_up.first_time, span.first - usual_ns(width) + 1, TIME_MIN)
        last = min(roll_up.last_time, span.last)
        if roll_up.value_type and first <= last:
            count = min((last - first) // usual_ns(width) + 1, roll_up.reading_count)
            found.append((roll_up.series_ref, first, last, count))
    return np.array(found, np.int64).reshape(-1, 4).T
