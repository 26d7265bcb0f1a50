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
from appliance.names.roll_ups import asks_for_roll_ups
from appliance.state.forward import marks, roll_ups
from appliance.state.forward.generation import Generation
from appliance.state.forward.marks import COUNT, FIRST, NO_MARKS, REF, Column, Marks, Spans
from appliance.state.record_format import copy_of
from appliance.times.nanoseconds import TIME_MAX, TIME_MIN
from appliance.tsdb.corrections import Correction
from appliance.tsdb.encoding.chunks import Span
from appliance.tsdb.encoding.kinds import NO_KIND, TEXT_KIND
from appliance.tsdb.encoding.series_keys import SeriesKey, is_roll_up_key
from appliance.tsdb.series.named_rows import Mask, NameColumn, named_rows
from appliance.tsdb.series.stats import FIRST_TIME, KIND, LAST_TIME, READING_COUNT
from appliance.tsdb.series.stats import REF as SERIES_REF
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
    """The record of changes since a listing. Only the node that answered it has this, and `apply` never reads it."""

    run_id: int
    number: int
    marks: Generation
    asked_index: int
    losses: list[Loss] = []


class MarkedPosition:
    def __init__(self, series: SeriesTable, header: StoredPosition, series_max: int) -> None:
        """Begin without marks. series_max: the most marks of one series in a generation."""
        self._series = series
        self.header = header
        self._names_roll_ups = any(map(asks_for_roll_ups, header.metrics))
        self.closed = NO_MARKS
        self.open = Generation(series.stats, series_max)
        self.listener: Listener | None = None
        self.is_selected = np.zeros(0, np.bool_)
        """Whether the writes of each row are marked."""

        self.fit()

    def _generations(self) -> list[Generation]:
        return [self.open, self.listener.marks] if self.listener else [self.open]

    def allow_marks(self, series_max: int) -> None:
        for generation in self._generations():
            generation.series_max = series_max

    def fit(self) -> None:
        """Take in the series that were created."""
        stats, header = self._series.stats, self.header
        rows = np.arange(len(self.is_selected), stats.count)
        if not len(rows):
            return
        names = named_rows(stats.keys, rows)
        is_selected = _matching(names.sensors, header.sensors) & _matching(names.metrics, header.metrics)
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

    def stored_from(self, start_ns: int, rows: Column | None = None) -> Marks:
        """Return marks for the stored readings from a time on, and for the roll-ups of those that may be missing.

        rows: only these series, in ascending order.
        """
        stats = self._series.stats
        rows = np.arange(stats.count) if rows is None else rows
        rows = rows[stats.array[KIND, rows] > NO_KIND]
        is_selected = self.is_selected[rows]
        whole = np.array(
            [
                stats.array[column, rows[is_selected]]
                for column in (SERIES_REF, FIRST_TIME, LAST_TIME, READING_COUNT)
            ]
        )
        _, stored = marks.cut(
            whole, marks.spans_of(whole[REF], Span(start_ns, TIME_MAX)), self.open.series_max
        )
        others = rows[~is_selected & (stats.array[KIND, rows] != TEXT_KIND)]
        if self._names_roll_ups or not len(others):
            return stored
        named = named_rows(stats.keys, others)
        named = named.where(named.metrics.having_suffix() & _matching(named.sensors, self.header.sensors))
        rolled = roll_ups.of_missing_readings(self._series, named, self._selects_metric, start_ns)
        return np.hstack((stored, rolled))

    def add_corrected(self, correction: Correction) -> None:
        """Mark the stored numbers in the span of a correction, and the roll-ups of those that may be missing."""
        named = filter(
            None, [self._series.find(*correction.names), *self._series.roll_ups_of({correction.names})]
        )
        stored = self.stored_from(
            correction.span.first, np.sort(np.array([series.row for series in named], np.int64))
        )
        stored = marks.joined(NO_MARKS, stored, self.open.series_max)
        spans = marks.spans_of(np.unique(stored[REF]), Span(TIME_MIN, correction.span.last))
        self.add(marks.cut(stored, spans, self.open.series_max)[1])

    def add_imported(self, spans: roll_ups.WindowSpans) -> None:
        """Mark the windows that an import or a site has written for selected series."""
        if self._names_roll_ups:
            return
        selected = {name: span for name, span in spans.items() if self.selects(*name[:2])}
        self.add(roll_ups.all_statistics(self._series, selected))

    def selects(self, sensor: str, metric: str) -> bool:
        return any(matcher(glob)(sensor) for glob in self.header.sensors) and self._selects_metric(metric)

    def _selects_metric(self, metric: str) -> bool:
        return any(matcher(glob)(metric) for glob in self.header.metrics)

    def confirm(self, confirmation: ForwardConfirmation, index: int) -> None:
        """Clear the closed marks that the receiver does not lack, and close the open ones."""
        columns = confirmation.series, confirmation.from_unix_nano, confirmation.reading_counts
        is_unjudged = self.closed[REF] >= (confirmation.series_end or TIME_MAX)
        lacked = marks.lacked(
            self.closed[:, ~is_unjudged], *(np.array(column[:], np.int64) for column in columns)
        )
        self.closed = marks.joined(
            np.hstack((lacked, self.closed[:, is_unjudged])), self.open.all(), self.open.series_max
        )
        self.open = Generation(self._series.stats, self.open.series_max)
        self.header.revision = index
        kept = ForwardConfirmation(
            run_id=confirmation.run_id, totals=confirmation.totals, removed_count=confirmation.removed_count
        )
        self.header.confirmed.CopyFrom(copy_of(kept))

    def first_marked(self, row: int) -> int:
        """Return the earliest marked time of a series, or TIME_MAX."""
        ref = self._series.stats.ref[row]
        firsts = (
            generation[FIRST, generation[REF].searchsorted(ref) : generation[REF].searchsorted(ref, "right")]
            for generation in (self.closed, self.open.late)
        )
        return int(min(column.min(initial=self.open.tail_start(row)) for column in firsts))

    def remove(self, rows: Column, spans: Spans, *, is_deleted: bool) -> None:
        """Count the marked readings that are removed. Mark the roll-ups of those that retention drops."""
        stats = self._series.stats
        self.closed, closed = marks.cut(self.closed, spans, self.open.series_max)
        taken = np.hstack((closed, self.open.cut(rows, spans)))
        self.header.removed_count += int(taken[COUNT].sum())
        if self.listener:
            unlisted = _counts_by_ref(self.listener.marks.cut(rows, spans))
            counts = _counts_by_ref(taken)
            self.listener.losses += (
                Loss(stats.keys[row], count, unlisted.get(ref, 0), is_deleted)
                for (ref, count), row in zip(counts.items(), map(stats.row_of, counts), strict=True)
                if row is not None
            )
        if taken.size and not is_deleted and not self._names_roll_ups:
            self.add(roll_ups.in_place_of(self._series, taken))


def _matching(names: NameColumn, globs: Iterable[str]) -> Mask:
    is_matched = np.zeros(len(names.begins), np.bool_)
    for glob in globs:
        is_matched |= names.matching(glob)
    return is_matched


def _counts_by_ref(taken: Marks) -> dict[int, int]:
    refs, places = np.unique(taken[REF], return_inverse=True)
    return dict(zip(refs.tolist(), np.bincount(places, taken[COUNT]).astype(np.int64).tolist(), strict=True))
