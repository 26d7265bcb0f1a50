"""Reads a span of time of many series, with no Python for each reading and little for each series.

Invariant: each time of a series appears once, with the value that was written last. The head is searched once for many
series, and a row group is decoded once for all series of a piece. Memory holds one piece and HEAD_READINGS_MAX. Any
thread, one at a time.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from appliance.tsdb.encoding.columns import Chunk
from appliance.tsdb.encoding.kinds import FLOAT_KIND, INTEGER_KIND, VALUE_TYPES
from appliance.tsdb.head import HeadView
from appliance.tsdb.query.chosen import ChosenSeries, Positions
from appliance.tsdb.query.pieces import Indexes, Piece, Runs, merge_runs
from appliance.tsdb.query.reader import Placement, StoredReadings
from appliance.tsdb.query.sources import chunk_runs
from appliance.tsdb.series.view import SeriesView

PIECE_READINGS: Final = 1 << 17
"""The usual size of a piece: 2 MB. Larger pieces need fewer calls of numpy, and more memory."""

PIECE_SERIES_MAX: Final = 4_096
"""The most series of a piece. It bounds the Python work between two calls of `check`."""

HEAD_READINGS_MAX: Final = 1 << 18
"""The most readings of several series that are taken from the head at once: 8 MB."""

LONG_READINGS: Final = 32_000
"""The readings in the span above which a series is read by itself, and only as far as the caller wants it."""

SEGMENT_SHARE_MIN: Final = 1 / 4
"""The least share of a series' readings in segments that is expected in the span. It bounds a piece's size."""

_STORED_ORDER: Final = -(1 << 40)
_MEMORY_ORDER: Final = 1 << 40
"""The write orders of runs: blocks and tails first, the head last. Those of segments count from 0, in between."""


class LongSeries(NamedTuple):
    """A series that the caller reads by itself (iterator.py): a long one, a corrected one, or the only one.

    The view is valid within the span only.
    """

    position: int
    view: SeriesView


def read_many(
    chosen: ChosenSeries,
    store: StoredReadings,
    positions: Positions,
    *,
    first: int,
    last: int,
    check: Callable[[], None],
    at_once: int,
) -> Iterator[Piece | LongSeries]:
    """Yield the series that have readings with first <= time <= last, in the given order. Values are bits.

    Each series comes whole in one piece, or as a LongSeries. No series may be given twice. check: called some
    milliseconds apart. An exception from it ends the read. at_once: the readings that a piece aims at.
    """
    waiting = [chosen.meeting(positions, first, last)]
    while waiting and len(some := waiting.pop()):
        check()
        head = chosen.head.narrowed(np.sort(chosen.rows[some]), first, last, singles_max=HEAD_READINGS_MAX)
        if head is None:
            # These series have too many readings in the head, so each half is tried by itself.
            waiting += reversed(np.array_split(some, 2))
        elif len(some) == 1:
            yield LongSeries(int(some[0]), chosen.view(int(some[0]), head))
        else:
            yield from _Read(chosen, store, head, first, last, check).parts(some, at_once)
        del head


class _Located(NamedTuple):
    """Series, the rows of their placements (reader.py), and where their single readings are in the narrowed head."""

    positions: Positions
    placements: NDArray[np.int64]
    single_begins: Indexes
    single_counts: Indexes

    def part(self, begin: int, end: int) -> _Located:
        return _Located(*(column[begin:end] for column in self))


class _Read:
    """Reads one span of the series that share a narrowed head."""

    def __init__(
        self,
        chosen: ChosenSeries,
        store: StoredReadings,
        head: HeadView,
        first: int,
        last: int,
        check: Callable[[], None],
    ) -> None:
        self._chosen = chosen
        self._store = store
        self._first = first
        self._last = last
        self._check = check
        self._head = head
        self._chunked_rows = self._head.chunked_rows()
        self._segment_share = store.segment_share(first, last)

    def parts(self, positions: Positions, at_once: int) -> Iterator[Piece | LongSeries]:
        for begin in range(0, len(positions), PIECE_SERIES_MAX):
            yield from self._parts(positions[begin : begin + PIECE_SERIES_MAX], at_once)

    def _parts(self, positions: Positions, at_once: int) -> Iterator[Piece | LongSeries]:
        """Yield the series in order: long ones by themselves, the others in pieces of about `at_once` readings."""
        some = self._locate(positions)
        placements = Placement(*some.placements.T)
        is_long = self._expected_counts(positions) > LONG_READINGS
        # `_clipped` handles the tombstones before a series' first time, which are those of retention.
        firsts = np.maximum(self._chosen.first_times[positions], self._first)
        is_long |= self._store.tombstones.meet(self._chosen.refs[positions], firsts, self._last)
        is_long |= (placements.kind == INTEGER_KIND) & (self._chosen.kinds[positions] == FLOAT_KIND)
        if self._chosen.cuts:
            is_long |= [self._is_cut(position) for position in positions.tolist()]
        if self._chosen.corrected:
            is_long |= self._chosen.are_corrected(positions)
        has_chunks = is_long | (placements.next_sequence > 0) | (placements.waiting_count > 0)
        if self._chunked_rows:
            has_chunks |= [row in self._chunked_rows for row in self._chosen.rows[positions].tolist()]
        share = self._segment_share and max(self._segment_share, SEGMENT_SHARE_MIN)
        # The readings expected from the head and from segments. totals[i] is their sum for the series before i.
        # Those in chunks are counted as they are collected, which may end a piece earlier.
        expected = some.single_counts + (placements.segment_count * share).astype(np.intp)
        totals = np.append(0, expected.cumsum())
        with_chunks = has_chunks.nonzero()[0]
        begin = 0
        while begin < len(positions):
            self._check()
            end = min(int(totals.searchsorted(totals[begin] + at_once)), len(positions))
            chunks = _Chunks()
            long: int | None = None
            low, high = with_chunks.searchsorted((begin, end)).tolist()
            for index in map(int, with_chunks[low:high]):
                if is_long[index] or not self._collect(some, index, index - begin, chunks):
                    long = end = index
                    break
                if chunks.reading_count + totals[index + 1] - totals[begin] >= at_once:
                    end = index + 1
                    break
            if begin < end and len((piece := self._piece(some.part(begin, end), chunks)).series):
                yield piece
            if long is not None:
                position = int(positions[long])
                yield LongSeries(position, self._chosen.view(position, self._head))
                end += 1
            begin = end

    def _locate(self, positions: Positions) -> _Located:
        rows = self._chosen.rows[positions]
        sorted_rows = self._head.sorted().rows
        begins = sorted_rows.searchsorted(rows)
        counts = sorted_rows.searchsorted(rows, side="right") - begins
        return _Located(positions, self._store.placements(self._chosen.refs[positions]), begins, counts)

    def _expected_counts(self, positions: Positions) -> NDArray[np.float64]:
        """Estimate the number of each series' readings in the span, assuming that they are evenly spread."""
        firsts = self._chosen.first_times[positions].astype(np.float64)
        lasts = self._chosen.last_times[positions].astype(np.float64)
        met = np.minimum(lasts, float(self._last)) - np.maximum(firsts, float(self._first))
        counts: NDArray[np.float64] = (
            self._chosen.reading_counts[positions] * (met + 1) / (lasts - firsts + 1)
        )
        return counts

    def _is_cut(self, position: int) -> bool:
        """Return whether a deletion that no checkpoint has stored yet hits a series within the span.

        A deletion before the series' first time does not count, because `_clipped` handles it.
        """
        cuts = self._chosen.cuts.get(position, ())
        first = max(self._first, int(self._chosen.first_times[position]))
        return any(cut.span.meets(first, self._last) for cut in cuts)

    def _collect(self, some: _Located, index: int, owner: int, chunks: _Chunks) -> bool:
        """Add a series' chunks from blocks, tail and head to `chunks`. If it is too long, add none and return False.

        index: the series in `some`. owner: its index in the piece.
        """
        self._check()
        chosen = self._chosen
        position = some.positions[index]
        stored = self._store.own_chunks(
            int(chosen.refs[position]),
            Placement(*some.placements[index].tolist()),
            first=self._first,
            last=self._last,
            readings_max=LONG_READINGS,
        )
        if stored is None:
            return False
        kind = int(chosen.kinds[position])
        row = int(chosen.rows[position])
        if row in self._chunked_rows:
            in_memory = self._head.chunks(row, (), value_type=VALUE_TYPES[kind])
            if sum([chunk.count for chunk in in_memory]) > LONG_READINGS:
                return False
            # These chunks include the single readings, in the order of writing.
            some.single_counts[index] = 0
            chunks.add(in_memory, owner, _MEMORY_ORDER, kind)
        chunks.add(stored, owner, _STORED_ORDER, kind)
        return True

    def _piece(self, some: _Located, chunks: _Chunks) -> Piece:
        """Decode the chunks, and merge them with the series' readings in segments and in the head."""
        chosen = self._chosen
        sources = list(chunks.runs())
        if self._segment_share:
            sources += self._store.segment_runs(
                chosen.refs[some.positions],
                some.placements,
                first=self._first,
                last=self._last,
                check=self._check,
            )
        singles = self._head.sorted()
        owners = some.single_counts.nonzero()[0]
        orders = np.full(len(owners), _MEMORY_ORDER)
        begins = some.single_begins[owners]
        sources.append(Runs(owners, orders, begins, some.single_counts[owners], singles.times, singles.bits))
        piece = merge_runs(sources)
        return self._clipped(piece._replace(series=some.positions[piece.series]))

    def _clipped(self, piece: Piece) -> Piece:
        """Remove the readings outside the span, and the dropped ones before each series' first time."""
        firsts = np.maximum(self._chosen.first_times[piece.series], self._first)
        ends = piece.counts.cumsum()
        if (piece.times[ends - piece.counts] >= firsts).all() and (piece.times[ends - 1] <= self._last).all():
            return piece
        return piece.where((piece.times >= firsts.repeat(piece.counts)) & (piece.times <= self._last))


class _Chunks:
    """The chunks of the series of one piece."""

    def __init__(self) -> None:
        self.reading_count = 0
        self._chunks: list[Chunk] = []
        self._owners: list[int] = []
        self._orders: list[int] = []
        self._is_float: list[bool] = []

    def add(self, chunks: list[Chunk], owner: int, first_order: int, kind: int) -> None:
        """Add chunks of the series `owner`. They are in the order of writing, and get orders from `first_order` on."""
        self.reading_count += sum([chunk.count for chunk in chunks])
        self._chunks += chunks
        self._owners += [owner] * len(chunks)
        self._orders += range(first_order, first_order + len(chunks))
        self._is_float += [kind == FLOAT_KIND] * len(chunks)

    def runs(self) -> Iterator[Runs]:
        return chunk_runs(self._chunks, np.array(self._owners), np.array(self._orders), self._is_float)
