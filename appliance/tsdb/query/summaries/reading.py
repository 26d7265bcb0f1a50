"""Reads a series as summaries where they apply, and as readings everywhere else.

Invariant: each reading comes exactly once, by itself or within a row. A row is used only if it lies within the span,
and no late block, tail, segment, reading in memory, pending delete or value limit changes what it describes. Missing or
damaged records only cost time. Memory holds ROWS_AT_ONCE rows and one piece of readings. Any thread, one at a time.
"""

from __future__ import annotations

import heapq
from collections.abc import Callable, Iterator
from contextlib import suppress
from itertools import chain
from typing import Final, NamedTuple

import numpy as np

from appliance.errors import CorruptData
from appliance.model import FLOAT_TYPE
from appliance.times.nanoseconds import TIME_MAX
from appliance.tsdb.encoding.chunks import Span, load_chunk
from appliance.tsdb.encoding.columns import FLOAT_WHOLE_MAX, Columns, concatenate, value_dtype
from appliance.tsdb.format.summaries import (
    Mask,
    Summaries,
    decode_row_spans,
    decode_summaries,
    join_summaries,
)
from appliance.tsdb.query.corrected import without_hidden
from appliance.tsdb.query.iterator import Helper, memory_runs, merged_runs, read_ascending
from appliance.tsdb.query.pieces import changes, run_lengths
from appliance.tsdb.query.reader import StoredReadings, StoredRun, begin_of
from appliance.tsdb.query.summaries.conversion import converted_rows
from appliance.tsdb.series.view import SeriesView, StoredSpan, stored_spans

ROWS_AT_ONCE: Final = 4_096
"""The rows that are examined together: 0.6 MB, or about ten million readings."""

RUN_ROWS_MIN: Final = 3
"""The fewest consecutive rows that are used. To skip fewer costs more than to decode them, as it takes a search."""

SERIES_READINGS_MIN: Final = 32_000
"""The readings from which a series may have summaries that are worth a search. Most series of a house have fewer."""


class Use(NamedTuple):
    """Which rows a caller can take in place of their readings. It takes none that is longer than `length_ns_max`."""

    applies: Callable[[Summaries], Mask]
    length_ns_max: int = TIME_MAX
    needs_interval_before: bool = False
    """`applies` takes the time since the previous row for one interval, so a reading in it rules the row out."""


class Summarized(NamedTuple):
    """The readings of some span: those in `rows`, and `readings` before, between and after them. It is not empty."""

    readings: Columns
    rows: Summaries | None = None


class SummarizedRead:
    """A read of one series. `check`, `at_once` and `helper` are those of `read_ascending`.

    as_floats: integers are converted.
    """

    def __init__(
        self,
        view: SeriesView,
        store: StoredReadings,
        use: Use,
        *,
        check: Callable[[], None],
        at_once: int,
        helper: Helper | None = None,
        as_floats: bool = False,
    ) -> None:
        self._view = view
        self._store = store
        self._use = use
        self._check = check
        self._at_once = at_once
        self._helper = helper
        self._dtype = value_dtype(FLOAT_TYPE if as_floats else view.value_type or FLOAT_TYPE)

    def between(self, first: int, last: int) -> Iterator[Summarized]:
        """Return the readings with first <= time <= last, in order of time."""
        first, last = max(first, self._view.first_time), min(last, self._view.last_time)
        if self._view.reading_count < SERIES_READINGS_MIN:
            return self._decoded(first, last)
        batches = self._used_batches(first, last)
        if (leading := next(batches, None)) is None:
            # Not lazily, so that the helper begins to decode during this call.
            return self._decoded(first, last)
        return self._around(chain([leading], batches), first, last)

    def _used_batches(self, first: int, last: int) -> Iterator[tuple[StoredSpan, Summaries, Mask]]:
        """Yield the batches of which some rows are used, each with a mask of those."""
        for stored in stored_spans(self._view, first, last):
            for rows in self._batches(stored):
                shown, is_right = self._corrected_rows(stored, rows)
                if (is_used := _long_runs(self._usable(stored, shown, is_right))).any():
                    yield stored, shown, is_used

    def _around(
        self, batches: Iterator[tuple[StoredSpan, Summaries, Mask]], first: int, last: int
    ) -> Iterator[Summarized]:
        """Yield the batches, and the readings before, between and after them."""
        for stored, rows, is_used in batches:
            span = Span(max(rows.begin.item(0), stored.first), min(rows.end.item(-1), stored.last))
            yield from self._decoded(first, span.first - 1)
            yield from self._mixed(stored, span, rows, is_used)
            first = span.last + 1
        yield from self._decoded(first, last)

    def _decoded(self, first: int, last: int) -> Iterator[Summarized]:
        if first > last:
            return iter(())
        pieces = read_ascending(
            self._view,
            self._store,
            first=first,
            last=last,
            check=self._check,
            at_once=self._at_once,
            helper=self._helper,
        )
        return (Summarized(self._typed(piece)) for piece in pieces)

    def _batches(self, stored: StoredSpan) -> Iterator[Summaries]:
        """Yield the rows that overlap a span, in batches. Between the rows of a batch, no block has readings."""
        waiting: list[Summaries] = []
        reached = stored.first - 1
        # The scrub finds the damage too, and has the records rebuilt.
        with suppress(CorruptData):
            for span, key, record in self._store.summaries(stored.view.series_ref, stored.first, stored.last):
                self._check()
                if not self._is_worth_decoding(stored, key, record):
                    continue
                whole = decode_summaries(key, record)
                if waiting and (
                    span.first > reached + 1
                    or _row_count(waiting) >= ROWS_AT_ONCE
                    or whole.has_integers != waiting[0].has_integers
                ):
                    yield join_summaries(waiting)
                    waiting = []
                reached = span.last
                if (rows := whole.part(whole.meeting(stored.first, stored.last))).row_count:
                    waiting.append(rows)
        if waiting:
            yield join_summaries(waiting)

    def _is_worth_decoding(self, stored: StoredSpan, key: bytes, record: bytes) -> bool:
        """Return whether most of a record's rows in the span are short enough. A day's chart of a house has none."""
        begins, lengths = decode_row_spans(key, record)
        met = lengths[begins.searchsorted(stored.first) : begins.searchsorted(stored.last, side="right")]
        return 2 * int(np.count_nonzero(met <= self._use.length_ns_max)) > len(met)

    def _usable(self, stored: StoredSpan, rows: Summaries, is_right: Mask) -> Mask:
        """Return which of the right rows hold all readings of their time, and are of use to the caller."""
        is_usable = is_right & (rows.begin >= stored.first) & (rows.end <= stored.last)
        if not is_usable.any():
            return is_usable
        is_usable &= self._use.applies(rows)
        if not is_usable.any():
            return is_usable
        view = stored.view
        is_usable &= rows.begin >= self._store.first_block_time(view.series_ref)
        for dropped in self._store.dropped_spans(view):
            is_usable[rows.meeting(*dropped)] = False
        if self._use.needs_interval_before:
            rows = rows._replace(begin=np.append(rows.begin[0], rows.end[:-1] + 1))
        for run in self._other_runs(view, Span(rows.begin.item(0), rows.end.item(-1))):
            self._check()
            # One late reading makes its chunk reach over many rows, so the times themselves decide.
            if is_usable[rows.meeting(run.chunk.min_time, run.chunk.max_time)].any():
                columns = load_chunk(run.chunk, value_type=view.value_type or FLOAT_TYPE, where=view.where)
                is_usable[rows.containing(columns.times)] = False
        return is_usable

    def _other_runs(self, view: SeriesView, span: Span) -> Iterator[StoredRun]:
        """Return the runs that summaries do not describe, sorted by first time."""
        return heapq.merge(self._store.runs_beside_blocks(view, *span), memory_runs(view), key=begin_of)

    def _mixed(self, stored: StoredSpan, span: Span, rows: Summaries, is_used: Mask) -> Iterator[Summarized]:
        """Yield the used rows of a batch, each piece with the readings between them."""
        view = stored.view
        # Each run of unused rows is read with one search.
        edges = np.flatnonzero(np.diff(is_used, prepend=True, append=True))
        firsts, lasts = edges[::2], edges[1::2] - 1
        blocks = self._store.block_runs(view, rows.reach[firsts], rows.begin[firsts], rows.end[lasts])
        runs = heapq.merge(blocks, self._other_runs(view, span), key=begin_of)
        used = rows.part(is_used) if len(edges) else rows
        done = 0
        for whole in merged_runs(
            runs,
            view.value_type or FLOAT_TYPE,
            view.where,
            first=span.first,
            last=span.last,
            check=self._check,
            at_once=self._at_once,
        ):
            piece = self._corrected(stored, _outside(whole, used))
            if len(piece.times):
                end = int(used.begin.searchsorted(piece.times[-1]))
                yield Summarized(piece, used.part(slice(done, end)) if done < end else None)
                done = end
        if done < used.row_count:
            yield Summarized(Columns(used.begin[:0], used.first[:0]), used.part(slice(done, None)))

    def _typed(self, piece: Columns) -> Columns:
        return (
            piece
            if piece.values.dtype == self._dtype
            else Columns(piece.times, piece.values.astype(self._dtype))
        )

    def _corrected(self, stored: StoredSpan, piece: Columns) -> Columns:
        interval = stored.interval
        if interval and interval.has_limits:
            piece = without_hidden(piece, interval.hides(piece.values))
        piece = self._typed(piece)
        return Columns(piece.times, interval.converted(piece.values)) if interval else piece

    def _corrected_rows(self, stored: StoredSpan, rows: Summaries) -> tuple[Summaries, Mask]:
        """Return the rows in the caller's type and unit, and which of them describe the corrected readings."""
        interval = stored.interval
        is_right = np.ones(rows.row_count, np.bool_)
        if interval and interval.has_limits:
            is_right &= (rows.valid_count == 0) | ~(interval.hides(rows.min) | interval.hides(rows.max))
        if rows.min.dtype != self._dtype:
            # Larger integers may become equal as floats, which changes the time of an extreme.
            is_right &= (rows.min >= -FLOAT_WHOLE_MAX) & (rows.max <= FLOAT_WHOLE_MAX)
            first, last, least, greatest = (
                column.astype(self._dtype) for column in (rows.first, rows.last, rows.min, rows.max)
            )
            rows = rows._replace(first=first, last=last, min=least, max=greatest)
        if interval and interval.conversions:
            rows = converted_rows(rows, interval)
            # A sum that overflows in one unit may not in the other.
            is_right &= np.isfinite([rows.min, rows.max, rows.float_sum, rows.squares]).all(axis=0)
        return rows, is_right


def _row_count(parts: list[Summaries]) -> int:
    return sum(part.row_count for part in parts)


def _long_runs(is_usable: Mask) -> Mask:
    """Return the mask without its runs that are shorter than RUN_ROWS_MIN."""
    if np.count_nonzero(is_usable) < RUN_ROWS_MIN:
        return np.zeros_like(is_usable)
    lengths = run_lengths(changes(is_usable), len(is_usable))
    return is_usable & (lengths >= RUN_ROWS_MIN).repeat(lengths)


def _outside(piece: Columns, rows: Summaries) -> Columns:
    """Return the readings that lie in none of the rows. A decoded block reaches into the rows beside it."""
    times = piece.times
    met = rows.meeting(times.item(0), times.item(-1))
    if met.start >= met.stop:
        return piece
    begins = np.append(0, times.searchsorted(rows.end[met], side="right"))
    ends = np.append(times.searchsorted(rows.begin[met]), len(times))
    is_gap = begins < ends
    gaps = map(slice, begins[is_gap].tolist(), ends[is_gap].tolist())
    return concatenate([Columns(times[gap], piece.values[gap]) for gap in (slice(0), *gaps)])
