"""Compacts segments, one batch of series in each transaction.

Several segments of one level become one of the next. If they have many readings of a series, these go into the
series' tail and blocks, together with those in older segments. A compaction changes where readings are stored, never
which readings exist. So it may stop after any batch and continue after a restart.

Invariant: no checkpoint is written meanwhile. `compact_some` runs on any thread.
"""

from __future__ import annotations

import heapq
from collections.abc import Callable, Iterator
from itertools import starmap
from typing import Final

import numpy as np
from numpy.typing import NDArray

from appliance.storage.store import StoreBatch, StoreReader
from appliance.tsdb.compaction.block_builder import block_target
from appliance.tsdb.compaction.reclaim import are_segments_mostly_hidden, reclaim_some
from appliance.tsdb.compaction.row_group_builder import cut_row_groups
from appliance.tsdb.compaction.tail_writer import CompactionBatch, TailWriter, stored_series
from appliance.tsdb.encoding.chunks import raw_chunk
from appliance.tsdb.encoding.kinds import TEXT_KIND
from appliance.tsdb.format.ids import encode_id
from appliance.tsdb.format.row_groups import (
    Readings,
    extent_of,
    join_readings,
    row_group_key,
    sort_readings,
)
from appliance.tsdb.format.segments import COMPLETE, LEVEL_COMPACTED, LEVEL_TAILS, Segment, read_segments
from appliance.tsdb.format.stats import GROUP_BITS, StoredStats, stats_record
from appliance.tsdb.format.tombstones import visible_in_segment
from appliance.tsdb.options import TsdbOptions
from appliance.tsdb.query.reader import StoredReadings
from appliance.tsdb.series.stats import COMPACTED_INDEX, KIND, PLACEMENT, REF, SEGMENT_COUNT

_IN_GROUP: Final = (1 << GROUP_BITS) - 1
"""The bits of a series' ref that differ within a group of stats."""


def compact_some(
    read: Callable[[], StoreReader], options: TsdbOptions, *, bytes_max: int | None = None
) -> CompactionBatch | None:
    """Compute the store's changes for the next step of a compaction, or return None if none is due. It writes nothing.

    The space of dropped readings is freed first. bytes_max: given while space is short. All segments are compacted
    when they have more.
    """
    with read() as reader:
        segments = read_segments(reader)
        if batch := reclaim_some(reader, segments, options, is_space_short=bytes_max is not None):
            return batch
        target = _target(reader, segments, options.segments.segments_per_compaction, bytes_max)
        if target is None:
            return None
        sources = [segment for segment in segments if target.replaces(segment)]
        return _Compaction(reader, target, sources, options).next_batch()


def _target(
    reader: StoreReader, segments: list[Segment], segments_per_compaction: int, bytes_max: int | None
) -> Segment | None:
    """Return the output segment of the compaction that is in progress or due, or None."""
    for segment in segments:
        if not segment.is_complete:
            return segment
    for level in (0, LEVEL_COMPACTED):
        found = [segment for segment in segments if segment.level == level]
        if len(found) >= segments_per_compaction:
            return Segment(level + 1, found[segments_per_compaction - 1].newest, reached=0)
    is_too_large = bytes_max is not None and sum(segment.size_bytes for segment in segments) > bytes_max
    if is_too_large or are_segments_mostly_hidden(reader, segments):
        return Segment(LEVEL_TAILS, segments[-1].newest, reached=0)
    return None


class _Compaction:
    def __init__(
        self, reader: StoreReader, target: Segment, sources: list[Segment], options: TsdbOptions
    ) -> None:
        self._reader = reader
        self._target = target
        self._sources = sources
        self._sizes = options.segments
        self._row_group_bytes = block_target(options.page_bytes)
        self._store = StoredReadings(reader)
        self._tails = TailWriter(reader, options)

    def next_batch(self) -> CompactionBatch:
        first = self._target.reached + 1
        for key, record in self._reader.scan("facts", encode_id(first >> GROUP_BITS)):
            stats = StoredStats(key, record)
            counts = stats.column(SEGMENT_COUNT)
            chosen = np.flatnonzero((stats.refs >= first) & (counts > 0))
            if len(chosen):
                return self._compact(stats, chosen[: self._fitting_count(stats, chosen)])
        return self._end()

    def _fitting_count(self, stats: StoredStats, chosen: NDArray[np.intp]) -> int:
        """Return how many of the chosen series, from the first on, fit into one transaction."""
        count = self._safe_count(stats, chosen)
        if self._target.level == LEVEL_TAILS or count == len(chosen):
            return count
        # Up to 15 of 16 readings are in segments that this compaction leaves alone. Only the row groups tell.
        refs = stats.refs[chosen]
        capacity = self._sizes.batch_readings_max
        reached = 0
        extents = [self._extents(source, int(refs[0]), int(refs[-1])) for source in self._sources]
        for last, reading_count in heapq.merge(*extents):
            capacity -= reading_count
            if capacity < 0:
                return max(count, int(refs.searchsorted(reached, side="right")))
            reached = last
        return len(chosen)

    def _safe_count(self, stats: StoredStats, chosen: NDArray[np.intp]) -> int:
        """Return how many chosen series fit into one transaction with their readings of all segments, at least 1."""
        totals = stats.column(SEGMENT_COUNT)[chosen].cumsum()
        return max(int(totals.searchsorted(self._sizes.batch_readings_max, side="right")), 1)

    def _extents(self, source: Segment, first: int, last: int) -> Iterator[tuple[int, int]]:
        """Return last ref and reading count of each row group of `source` whose last ref lies in first..last."""
        start = row_group_key(source.level, source.newest, first, 0)
        stop = row_group_key(source.level, source.newest, last + 1, 0)
        return starmap(extent_of, self._reader.scan("sheets", start, stop))

    def _compact(self, stats: StoredStats, chosen: NDArray[np.intp]) -> CompactionBatch:
        """Move the readings of the chosen series out of the source segments. chosen: their indexes in `stats`."""
        columns = stats.columns()
        refs = stats.refs[chosen]
        readings, stored_counts = self._readings_between(refs, columns[COMPACTED_INDEX, chosen])
        counts = _counts(readings, refs)
        goes_to_tail = counts >= (
            1 if self._target.level == LEVEL_TAILS else self._sizes.own_tail_readings_min
        )
        older_count = (columns[SEGMENT_COUNT, chosen] - counts)[goes_to_tail].sum()
        if older_count > self._sizes.batch_readings_max and len(chosen) > 1:
            # Series that get blocks take their readings of older segments along.
            return self._compact(stats, chosen[: self._safe_count(stats, chosen)])
        columns[SEGMENT_COUNT, chosen] += np.where(goes_to_tail, 0, counts) - stored_counts
        ends = counts.cumsum()
        for index in np.flatnonzero(goes_to_tail).tolist():
            self._move_to_tail(
                columns[:, chosen[index]], readings.part(ends[index] - counts[index], ends[index])
            )
        text_refs = stats.refs[columns[KIND] == TEXT_KIND]
        target, row_groups = self._add_row_groups(_only(readings, refs[~goes_to_tail]), text_refs)
        target = target._replace(reached=int(refs[-1]))
        puts, deletes, prefixes = self._tails.finish()
        puts += [*row_groups, target.record]
        puts.append(stats_record(int(refs[0]) >> GROUP_BITS, columns, stats.roll_ups))
        changes = StoreBatch(self._reader.position, puts, deletes, prefixes)
        return CompactionBatch(changes, refs, columns[PLACEMENT, chosen])

    def _readings_between(
        self, refs: NDArray[np.int64], compacted: NDArray[np.int64]
    ) -> tuple[Readings, NDArray[np.int64]]:
        """Return the visible readings of these series in the source segments, sorted, and how many each has stored.

        The stats count the latter, with those that were overwritten or dropped. compacted: their compacted indexes.
        """
        first, last = int(refs[0]), int(refs[-1])
        tombstones = self._store.tombstones.group(first >> GROUP_BITS).between(first, last)
        stored_counts = np.zeros(len(refs), np.int64)
        parts = []
        for source in self._sources:
            stored = _only(self._store.between(source, first, last), refs[compacted < source.newest])
            stored_counts += _counts(stored, refs)
            parts.append(visible_in_segment(tombstones, source, stored))
        return sort_readings(join_readings(parts)), stored_counts

    def _move_to_tail(self, column: NDArray[np.int64], compacted: Readings) -> None:
        """Move a series' readings in the sources, and those in older segments, into its tail and blocks."""
        tombstones = self._store.tombstones.of(int(column[REF]))
        series = stored_series(column.tolist(), tombstones=tombstones)
        older, stored_count = self._store.readings_of(
            series.ref, int(column[COMPACTED_INDEX]), self._sources[0].newest - 1, tombstones
        )
        readings = join_readings([older, compacted])
        self._tails.add(series, raw_chunk(readings.times, readings.bits)).copy_to(column)
        column[SEGMENT_COUNT] -= stored_count
        column[COMPACTED_INDEX] = self._target.newest

    def _add_row_groups(
        self, readings: Readings, text_refs: NDArray[np.int64]
    ) -> tuple[Segment, list[tuple[str, bytes, bytes]]]:
        """Encode readings as row groups of the output segment.

        Return the segment with updated totals, and the records.
        """
        target = self._target
        if not len(readings.refs):
            return target, []
        is_text = _is_of(readings, text_refs) if len(text_refs) else None
        row_groups = [
            ("sheets", row_group_key(target.level, target.newest, last, ordinal), record)
            for ordinal, (last, record) in enumerate(cut_row_groups(readings, self._row_group_bytes, is_text))
        ]
        return target.extended(readings.times, sum(len(record) for _, _, record in row_groups)), row_groups

    def _end(self) -> CompactionBatch:
        """Return the compaction's last batch, which completes the output segment and deletes the source segments."""
        target = self._target._replace(reached=COMPLETE)
        is_needed = target.reading_count > 0
        gone = self._sources if is_needed else [*self._sources, target]
        changes = StoreBatch(
            position=self._reader.position,
            puts=[target.record] if is_needed else [],
            deletes=[("segments", segment.key) for segment in gone],
            delete_prefixes=[("sheets", segment.key) for segment in self._sources],
        )
        nothing = np.empty(0, np.int64)
        return CompactionBatch(changes, nothing, np.empty((PLACEMENT.stop - PLACEMENT.start, 0), np.int64))


def _counts(readings: Readings, refs: NDArray[np.int64]) -> NDArray[np.int64]:
    """Count the readings of each of `refs`. All series must be of one group of stats."""
    return np.bincount(readings.refs & _IN_GROUP, minlength=_IN_GROUP + 1).take(refs & _IN_GROUP)


def _is_of(readings: Readings, refs: NDArray[np.int64]) -> NDArray[np.bool_]:
    """Return a mask of the readings that belong to one of `refs`. All series must be of one group of stats."""
    is_wanted = np.zeros(_IN_GROUP + 1, np.bool_)
    is_wanted[refs & _IN_GROUP] = True
    return is_wanted.take(readings.refs & _IN_GROUP)


def _only(readings: Readings, refs: NDArray[np.int64]) -> Readings:
    """Return the readings that belong to one of `refs`. All series must be of one group of stats."""
    is_kept = _is_of(readings, refs)
    return readings if is_kept.all() else readings.select(is_kept)
