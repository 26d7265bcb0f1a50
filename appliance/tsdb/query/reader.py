"""The readings of a series in the store: blocks, its tail, and segments that it shares with others.

Invariant: all of it is from the reader's moment, including the stats, because those in memory may be older than the
last checkpoint or compaction. Row groups are decoded once for many series (`gathered`). Any thread, one at a time.
"""

from __future__ import annotations

import heapq
from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import lru_cache
from itertools import chain, pairwise, starmap
from typing import Any, Final, NamedTuple, TypeVar

import numpy as np
from msgspec import Struct
from numpy.typing import NDArray

from appliance.model import FLOAT_TYPE
from appliance.storage.store import StoreReader, prefix_stop
from appliance.times.nanoseconds import TIME_MIN
from appliance.tsdb.encoding.chunks import Span, load_chunk, of_integers, raw_chunk
from appliance.tsdb.encoding.columns import Chunk, Times, find
from appliance.tsdb.encoding.kinds import INTEGER_KIND, NO_KIND
from appliance.tsdb.format.blocks import Block, block_key, decode_block, key_behind
from appliance.tsdb.format.ids import encode_id
from appliance.tsdb.format.legacy import stats_from_tail
from appliance.tsdb.format.row_groups import (
    Readings,
    Refs,
    check_row_group,
    decode_row_group,
    decode_series_of,
    join_readings,
    row_group_key,
)
from appliance.tsdb.format.segments import COMPLETE, Segment, read_segments, segments_of
from appliance.tsdb.format.stats import GROUP_BITS, StoredStats
from appliance.tsdb.format.summaries import first_block_time, scan_summaries
from appliance.tsdb.format.tails import decode_tail
from appliance.tsdb.format.tombstones import (
    StoredTombstones,
    Tombstone,
    decode_tombstones,
    hidden_in_block,
    hidden_in_tail,
    visible_in_segment,
)
from appliance.tsdb.head import Bits
from appliance.tsdb.query.pieces import Runs, changes, merge_runs
from appliance.tsdb.query.sources import segment_runs
from appliance.tsdb.series.row import SPAN_LIMIT
from appliance.tsdb.series.stats import (
    COMPACTED_INDEX,
    KIND,
    NEXT_SEQUENCE,
    SEGMENT_COUNT,
    SPAN_MAX,
    WAITING_COUNT,
    span_bits,
)
from appliance.tsdb.series.view import SeriesView
from appliance.util.bounded_cache import BoundedCache

Order = tuple[int, int, int]
"""The order of writes. The value with the greater order was written later."""

_BLOCK: Final = 0
_TAIL: Final = 1
_SEGMENT: Final = 2
_MEMORY: Final = 3

GATHERED_SERIES_MAX: Final = 4_096
"""The most series whose readings in segments are decoded ahead. It bounds the memory of their views."""
GATHERED_READINGS_MAX: Final = 1 << 18
"""The most readings that are decoded at once for many series: 6 MB."""
LONG_SERIES_READINGS: Final = 2_048
"""With more readings in segments, a series shares a row group with so few others that it is decoded by itself."""

DECODED_BYTES_MAX: Final = 8_000_000
"""The size of the cache of series in row groups, with its keys."""
_DECODED_OVERHEAD_BYTES: Final = 700
"""The Python objects of one item of that cache."""

Item = TypeVar("Item")


class StoredRun(Struct, frozen=True, eq=False, gc=False):
    """Readings that were written together. Those within the spans of `dropped` are not valid."""

    order: Order
    chunk: Chunk
    dropped: tuple[Span, ...] = ()


class Placement(NamedTuple):
    """Where the store has a series' readings: six columns of tsdb/series/stats.py, as integers or as arrays."""

    next_sequence: Any
    span_max: Any
    waiting_count: Any
    segment_count: Any
    compacted_index: Any
    kind: Any = NO_KIND
    """That of its values in the tail and in segments. It lags behind a widening until the next checkpoint."""


_NOWHERE: Final = Placement(0, 0, 0, 0, 0)
_PLACEMENT_COLUMNS: Final = (NEXT_SEQUENCE, SPAN_MAX, WAITING_COUNT, SEGMENT_COUNT, COMPACTED_INDEX, KIND)


class StoredReadings:
    """Reads series' readings from blocks, tails and segments through one StoreReader, which the caller closes."""

    def __init__(self, reader: StoreReader) -> None:
        self._reader = reader
        self.tombstones = StoredTombstones(reader)
        self._segments: list[Segment] | None = None
        self._stats: tuple[int, StoredStats | None] = -1, None
        self._row_groups: dict[bytes, tuple[bytes, Readings]] = {}
        """The last row group that was decoded of each segment: neighbours are read one after the other."""

        self._gathered: dict[int, list[Chunk]] = {}
        """The readings in segments that `gathered` has decoded ahead, by ref, for `_gathered_span`."""
        self._gathered_span = Span(0, -1)
        self._has_read_segments = False
        self._has_late: bool | None = None

    def runs(self, view: SeriesView, first: int, last: int) -> Iterator[StoredRun]:
        """Yield a series' stored runs that may hold readings with first <= time <= last, sorted by first time."""
        return self._runs(view, first, last, has_blocks=True)

    def runs_beside_blocks(self, view: SeriesView, first: int, last: int) -> Iterator[StoredRun]:
        """Yield those of `runs` that summaries do not describe: of late blocks, the tail and segments."""
        return self._runs(view, first, last, has_blocks=False)

    def block_runs(
        self, view: SeriesView, reaches: Times, firsts: Times, lasts: Times
    ) -> Iterator[StoredRun]:
        """Yield the runs of the table `blocks` that meet some ascending spans, each once, sorted by first time.

        reaches: for each span, a time such that all blocks which begin earlier end before it.
        """
        ref = view.series_ref
        begins, ends = firsts.tolist(), lasts.tolist()

        def records() -> Iterator[tuple[bytes, bytes]]:
            stop = b""
            for reach, last in zip(reaches.tolist(), ends, strict=True):
                start, stop = max(block_key(ref, reach, 0), stop), key_behind(ref, last)
                yield from self._reader.scan_scattered("blocks", start, stop)

        for run in runs_of_blocks(starmap(decode_block, records()), view.dropped, self.tombstones.of(ref)):
            index = bisect_left(ends, run.chunk.min_time)
            if index < len(ends) and begins[index] <= run.chunk.max_time:
                yield run

    def summaries(self, ref: int, first: int, last: int) -> Iterator[tuple[Span, bytes, bytes]]:
        """Yield a series' records of summaries that overlap first <= time <= last. Raises CorruptData."""
        return scan_summaries(self._reader, ref, first, last)

    def first_block_time(self, ref: int) -> int:
        return first_block_time(self._reader, ref)

    def dropped_spans(self, view: SeriesView) -> list[Span]:
        """Return the spans in which a series' blocks may still hold readings that were dropped."""
        return [*view.dropped, *(one.span for one in self.tombstones.of(view.series_ref))]

    def _runs(self, view: SeriesView, first: int, last: int, *, has_blocks: bool) -> Iterator[StoredRun]:
        ref = view.series_ref
        dropped = view.dropped
        placement = self._placement(ref)
        tombstones = [one for one in self.tombstones.of(ref) if one.span.meets(first, last)]
        runs: list[Iterable[StoredRun]] = []
        if placement.waiting_count:
            runs.append(self._tail_runs(ref, dropped + self._hidden_in_tail(tombstones, placement)))
        if placement.next_sequence:
            scans = self._blocks(ref, placement, first, last) if has_blocks else self._late(ref, last)
            runs += [runs_of_blocks(starmap(decode_block, scan), dropped, tombstones) for scan in scans]
        if placement.segment_count:
            runs.append(
                self._runs_in_segments(view, placement.compacted_index, tombstones, Span(first, last))
            )
        merged = heapq.merge(*runs, key=begin_of)
        if placement.kind == INTEGER_KIND and view.value_type is FLOAT_TYPE:
            yield from (StoredRun(run.order, of_integers(run.chunk), run.dropped) for run in merged)
        else:
            yield from merged

    def _hidden_in_tail(self, tombstones: Sequence[Tombstone], placement: Placement) -> tuple[Span, ...]:
        return hidden_in_tail(tombstones, placement.compacted_index)

    def _runs_in_segments(
        self, view: SeriesView, compacted_index: int, tombstones: Sequence[Tombstone], span: Span
    ) -> list[StoredRun]:
        ref = view.series_ref
        dropped = view.dropped
        if any(one.last >= view.first_time for one in tombstones):
            # Readings may have been written into the span since, so each segment is filtered by itself.
            readings, _ = self.readings_of(ref, compacted_index, COMPLETE, tombstones)
            chunks = raw_chunk(readings.times, readings.bits)
        else:
            dropped += tuple(one.span for one in tombstones)
            if ref in self._gathered and self._gathered_span.covers(span):
                chunks = self._gathered[ref]
            else:
                chunks = self._segment_chunks(view, compacted_index, *span)
        return [StoredRun((_SEGMENT, 0, 0), chunk, dropped) for chunk in chunks]

    def placements(self, refs: Refs) -> NDArray[np.int64]:
        """Return a matrix with one row for each ref, whose columns are the fields of its `Placement`."""
        placements = np.zeros((len(refs), len(_PLACEMENT_COLUMNS)), np.int64)
        order = refs.argsort()
        # One record of stats serves all refs of its group. A store before feature level 7 has none.
        for some in np.split(order, changes(refs[order] >> GROUP_BITS)[1:]):
            stats = self._stats_of(int(refs[some[0]]) >> GROUP_BITS)
            if stats is None:
                placements[some] = [self._placement(ref) for ref in refs[some].tolist()]
            elif stats.count:
                indexes, is_stored = find(refs[some], stats.refs)
                for number, column in enumerate(_PLACEMENT_COLUMNS):
                    placements[some, number] = stats.column(column)[indexes] * is_stored
        return placements

    def own_chunks(
        self, ref: int, placement: Placement, *, first: int, last: int, readings_max: int
    ) -> list[Chunk] | None:
        """Return the chunks of a series' blocks and tail that meet a span, in the order of writing.

        Return None if the blocks have more than `readings_max` readings there. The caller heeds the tombstones.
        """
        found: list[tuple[int, int, Chunk]] = []
        count = 0
        if placement.next_sequence:
            for key, record in chain.from_iterable(self._blocks(ref, placement, first, last)):
                block = decode_block(key, record)
                for chunk in block.chunks:
                    if chunk.min_time <= last and chunk.max_time >= first:
                        found.append((block.sequence, len(found), chunk))
                        count += chunk.count
                if count > readings_max:
                    return None
        chunks = [chunk for _, _, chunk in sorted(found)]
        if placement.waiting_count:
            chunks += [one for one in self.tail_chunks(ref) if one.min_time <= last and one.max_time >= first]
        return chunks

    def segment_share(self, first: int, last: int) -> float:
        """Return the fraction of all readings in segments that lies in the segments which overlap first..last."""
        met_count = sum(one.reading_count for one in self._segments_meeting(first, last))
        return met_count and met_count / sum(one.reading_count for one in self._all_segments())

    def segment_runs(
        self, refs: Refs, placements: NDArray[np.int64], *, first: int, last: int, check: Callable[[], None]
    ) -> Iterator[Runs]:
        """Yield the runs of these series in the segments that overlap first..last. An owner is an index in `refs`."""
        placement = Placement(*placements.T)
        owners = placement.segment_count.nonzero()[0]
        met = self._segments_meeting(first, last)
        if len(owners) and met:
            owners = owners[refs[owners].argsort()]
            compacted = placement.compacted_index[owners]
            for runs in segment_runs(self._reader, self._all_segments(), met, refs[owners], compacted, check):
                yield runs._replace(owners=owners[runs.owners])

    def gathered(
        self, items: Iterable[Item], view_of: Callable[[Item], SeriesView], *, first: int, last: int
    ) -> Iterator[Item]:
        """Pass the items through, and prefetch their series' readings in segments for `runs`, a batch at a time."""
        waiting: list[Item] = []
        count = 0
        for item in items:
            waiting.append(item)
            count += view_of(item).segment_count
            if count >= GATHERED_READINGS_MAX or len(waiting) >= GATHERED_SERIES_MAX:
                self._gather(map(view_of, waiting), first, last)
                yield from waiting
                waiting = []
                count = 0
        if len(waiting) > 1:
            self._gather(map(view_of, waiting), first, last)
        yield from waiting
        self._gathered = {}

    def readings_of(
        self, ref: int, compacted_index: int, upto_index: int, tombstones: Sequence[Tombstone]
    ) -> tuple[Readings, int]:
        """Return a series' readings in the segments up to a checkpoint, in the order of writing.

        Those that its tombstones hide are left out. Also return the number of readings with them.
        """
        segments = segments_of(self._all_segments(), ref, compacted_index)
        stored = {one: self.between(one, ref, ref) for one in segments if one.newest <= upto_index}
        visible = [visible_in_segment(tombstones, one, readings) for one, readings in stored.items()]
        return join_readings(visible), sum(len(readings.refs) for readings in stored.values())

    def between(self, segment: Segment, first: int, last: int) -> Readings:
        """Return a segment's readings of the series with first <= ref <= last."""
        found: list[Readings] = []
        for row_group in self._row_groups_from(segment, first):
            begin, end = row_group.refs.searchsorted((first, last + 1)).tolist()
            found.append(row_group.part(begin, end))
            if end < len(row_group.refs):
                break
        return join_readings(found)

    def _gather(self, views: Iterable[SeriesView], first: int, last: int) -> None:
        refs = np.array([view.series_ref for view in views if view.segment_count], np.int64)
        self._gathered = {ref: [] for ref in refs.tolist()}
        self._gathered_span = Span(first, last)
        if len(refs):
            runs = self.segment_runs(refs, self.placements(refs), first=first, last=last, check=lambda: None)
            piece = merge_runs(list(runs))
            edges = pairwise([0, *piece.counts.cumsum().tolist()])
            for ref, (begin, end) in zip(refs[piece.series].tolist(), edges, strict=True):
                self._gathered[ref] = raw_chunk(piece.times[begin:end], piece.values[begin:end])

    def _placement(self, ref: int) -> Placement:
        stats = self._stats_of(ref >> GROUP_BITS)
        if stats is None:
            old = stats_from_tail(self._reader, ref)
            return _NOWHERE if old is None else Placement(old.next_sequence, span_bits(old.span_max), 1, 0, 0)
        index = stats.index_of(ref)
        if index is None:
            return _NOWHERE
        return Placement(*(int(stats.column(column)[index]) for column in _PLACEMENT_COLUMNS))

    def _stats_of(self, group: int) -> StoredStats | None:
        if group != self._stats[0]:
            key = encode_id(group)
            record = self._reader.get("facts", key)
            self._stats = group, None if record is None else _decoded_stats(key, record)
        return self._stats[1]

    def _blocks(
        self, ref: int, placement: Placement, first: int, last: int
    ) -> Iterator[Iterator[tuple[bytes, bytes]]]:
        """Yield a scan of `blocks`, and one of `late`, over a series' records that may overlap first..last."""
        # Blocks are keyed by their first time, so the scan starts one longest block earlier.
        start = max(first - (placement.span_max & SPAN_LIMIT), TIME_MIN)
        yield self._reader.scan("blocks", block_key(ref, start, 0), key_behind(ref, last))
        yield from self._late(ref, last)

    def _late(self, ref: int, last: int) -> Iterator[Iterator[tuple[bytes, bytes]]]:
        if self._has_late is None:
            self._has_late = any(True for _ in self._reader.keys("late"))
        if self._has_late:
            yield self._reader.scan("late", block_key(ref, TIME_MIN, 0), key_behind(ref, last))

    def tail_chunks(self, ref: int) -> tuple[Chunk, ...]:
        key = encode_id(ref)
        record = self._reader.get("heads", key)
        return () if record is None else decode_tail(key, record).chunks

    def _tail_runs(self, ref: int, dropped: tuple[Span, ...]) -> list[StoredRun]:
        chunks = self.tail_chunks(ref)
        return sorted(
            (StoredRun((_TAIL, index, 0), chunk, dropped) for index, chunk in enumerate(chunks)), key=begin_of
        )

    def _segment_chunks(self, view: SeriesView, compacted_index: int, first: int, last: int) -> list[Chunk]:
        """Return the series' readings in the segments that meet a span of time, as one chunk or none."""
        ref = view.series_ref
        segments = segments_of(self._all_segments(), ref, compacted_index)
        met = [one for one in segments if one.first_time <= last and one.last_time >= first]
        if not self._has_read_segments or view.segment_count > LONG_SERIES_READINGS:
            # Most readers want one series only. Whole row groups pay from the second on, if the series are short.
            self._has_read_segments = True
            parts = [part for one in met for part in self._series_in(one, ref)]
            return raw_chunk(*map(np.concatenate, zip(*parts, strict=True))) if parts else []
        readings = join_readings([self.between(one, ref, ref) for one in met])
        return raw_chunk(readings.times, readings.bits)

    def _series_in(self, segment: Segment, ref: int) -> Iterator[tuple[Times, Bits]]:
        """Yield the readings of a series from each of the segment's row groups that may hold it."""
        start = row_group_key(segment.level, segment.newest, ref, 0)
        beyond = row_group_key(segment.level, segment.newest, ref + 1, 0)
        for key, record in self._reader.scan("sheets", start, prefix_stop(segment.key)):
            yield _decoded_series.get(key, record, ref)
            if key >= beyond:
                return

    def _segments_meeting(self, first: int, last: int) -> list[Segment]:
        return [one for one in self._all_segments() if one.first_time <= last and one.last_time >= first]

    def _all_segments(self) -> list[Segment]:
        if self._segments is None:
            self._segments = read_segments(self._reader)
        return self._segments

    def _row_groups_from(self, segment: Segment, ref: int) -> Iterator[Readings]:
        """Yield the segment's row groups, starting with the first that may hold the series."""
        last_key, last_row_group = self._row_groups.get(segment.key, (b"", None))
        if last_row_group is not None and last_row_group.refs[0] < ref <= last_row_group.refs[-1]:
            yield last_row_group
            start = last_key + b"\0"
        else:
            start = row_group_key(segment.level, segment.newest, ref, 0)
        for key, record in self._reader.scan("sheets", start, prefix_stop(segment.key)):
            row_group = decode_row_group(key, record)
            self._row_groups[segment.key] = key, row_group
            yield row_group


class DecodedSeries:
    """A cache of `decode_series_of`. A chart reads its series several times, and a dashboard again at each refresh.

    The key holds the whole record, so no item can become stale. Any thread.
    """

    def __init__(self) -> None:
        self._cache: BoundedCache[tuple[bytes, int], tuple[Times, Bits]] = BoundedCache(DECODED_BYTES_MAX)
        self._writable = [self._cache]
        """Empty while a thread changes the cache. Another thread then stores nothing, so that none has to wait."""

    def get(self, key: bytes, record: bytes, ref: int) -> tuple[Times, Bits]:
        """Return the times and bits of one series in a row group, read-only. Raises CorruptData."""
        if (found := self._cache.get((record, ref))) is not None:
            return found
        # A slice would keep the readings of the other series.
        times, bits = (column.copy() for column in decode_series_of(key, record, ref))
        times.flags.writeable = bits.flags.writeable = False
        size_bytes = _DECODED_OVERHEAD_BYTES + len(record) + times.nbytes + bits.nbytes
        try:
            cache = self._writable.pop()
        except IndexError:
            return times, bits
        try:
            cache.put((record, ref), (times, bits), size_bytes)
        finally:
            self._writable.append(cache)
        return times, bits


_decoded_series: Final = DecodedSeries()


@lru_cache(maxsize=8)
def _decoded_stats(key: bytes, record: bytes) -> StoredStats:
    """Decode a record of stats. The cache spares the next query of the same series that work, for 50 KB a record."""
    return StoredStats(key, record)


def begin_of(run: StoredRun) -> int:
    return run.chunk.min_time


def memory_order(index: int) -> Order:
    """Return the write order of a series' chunk `index` in the head, which is later than all in the store."""
    return _MEMORY, index, 0


def check_record(table: str, key: bytes, record: bytes) -> None:
    """Decode a stored record of columns completely. Raise CorruptData if a column does not match its header."""
    if table == "sheets":
        check_row_group(key, record)
    elif table == "tombstones":
        decode_tombstones(key, record)
    elif table in ("blocks", "late"):
        block = decode_block(key, record)
        for chunk in block.chunks:
            load_chunk(chunk, value_type=block.value_type, where=f"store blocks {key.hex()}")


def runs_of_blocks(
    blocks: Iterator[Block], dropped: tuple[Span, ...] = (), tombstones: Sequence[Tombstone] = ()
) -> Iterator[StoredRun]:
    """Yield the chunks of blocks as runs, sorted by first time. A heap merges them, because blocks may overlap."""
    waiting: list[tuple[int, Order, StoredRun]] = []
    for block in blocks:
        while waiting and waiting[0][0] <= block.min_time:
            yield heapq.heappop(waiting)[2]
        hidden = dropped + hidden_in_block(tombstones, block) if tombstones else dropped
        for index, chunk in enumerate(block.chunks):
            order = _BLOCK, block.sequence, index
            heapq.heappush(waiting, (chunk.min_time, order, StoredRun(order, chunk, hidden)))
    while waiting:
        yield heapq.heappop(waiting)[2]
