"""Computes the summaries of a series' blocks, and checks stored ones against them. Any thread.

Rows are cut at round times, not at the ends of blocks. The windows of charts and dashboards are round too, so they
cut no row, and nothing is decoded for them, however large the blocks are. No reader relies on where rows are cut.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import pairwise
from typing import Final, NamedTuple

import numpy as np

from appliance.errors import CorruptData
from appliance.model import FLOAT_TYPE, INTEGER_TYPE, ValueType
from appliance.storage.store import StoreReader
from appliance.times.nanoseconds import SECOND_NS, TIME_MAX
from appliance.tsdb.deviations import deviations_of, differences
from appliance.tsdb.encoding.chunks import Span
from appliance.tsdb.encoding.columns import Columns, Times, Values, concatenate, value_dtype
from appliance.tsdb.format.blocks import Block, block_key, decode_block, key_behind
from appliance.tsdb.format.summaries import (
    COLUMN_COUNTS,
    Lengths,
    Summaries,
    decode_summaries,
    decode_summary_key,
    first_block_time,
)
from appliance.tsdb.query.gaps.bursts import BURST_INTERVALS, INSTANT_NS, burst_ends, ends_burst
from appliance.tsdb.query.gaps.lulls import LULL_FACTOR, are_lulls
from appliance.tsdb.query.iterator import merged_runs, rechunk
from appliance.tsdb.query.pieces import Indexes, changes
from appliance.tsdb.query.reader import runs_of_blocks
from appliance.tsdb.query.windows import WindowGrid

ROW_WIDTHS_NS: Final = (
    *(seconds * SECOND_NS for seconds in (86_400, 21_600, 10_800, 3_600, 1_800, 600, 300, 60, 30, 10, 5, 1)),
    *(10**power for power in range(8, 0, -1)),
)
"""The widths at which rows are cut. Each divides those before it, and the usual widths of windows."""

SUMMARIZED_READINGS: Final = 1 << 16
"""The readings that are summarized at once: 1 MB, which stays in the processor's cache."""

_DECODED_READINGS: Final = 1 << 14
"""The readings that are decoded at once. Their columns are small enough for the C library to keep the pages."""

_SUM_TOLERANCE: Final = 1e-9
"""The share of its largest possible size by which a sum may differ. Another machine may add in another order."""


class Buffers:
    """The memory for one piece of readings, which the series of a transaction use in turn.

    The C library returns the pages of such arrays, and to fault them in again costs as much as decoding.
    """

    def __init__(self) -> None:
        self.times = np.empty(SUMMARIZED_READINGS, np.int64)
        self.bits = np.empty(SUMMARIZED_READINGS, np.int64)
        self.intervals = np.empty(2 * SUMMARIZED_READINGS, np.uint64)
        """A check takes whole rows, so it may pass a piece by the length of one."""


class BlockReadings:
    """One pass over the readings that a series' blocks have in a span."""

    def __init__(
        self,
        reader: StoreReader,
        ref: int,
        value_type: ValueType,
        span: Span,
        reach: int,
        buffers: Buffers,
        at_hand: Sequence[Block] = (),
    ) -> None:
        """Prepare the pass. reach: every block that begins before it ends before the span.

        at_hand: some of the reader's blocks, whose records then need no parsing.
        """
        self._records = reader.scan("blocks", block_key(ref, reach, 0), key_behind(ref, span.last))
        self._buffers = buffers
        self._at_hand = {block_key(ref, block.min_time, block.sequence): block for block in at_hand}
        self._ref = ref
        self._value_type = value_type
        self._span = span
        self._begins: list[int] = []
        self._ends: list[int] = []
        self.read_bytes = 0

    def pieces(self) -> Iterator[Columns]:
        """Return the readings in order of time, each time once. A piece overwrites the last. Raises CorruptData."""
        runs = runs_of_blocks(self._blocks())
        where = f"blocks of series {self._ref}"
        first, last = self._span
        merged = merged_runs(runs, self._value_type, where, first=first, last=last, at_once=_DECODED_READINGS)
        return _joined(merged, self._buffers.times, self._buffers.bits.view(value_dtype(self._value_type)))

    def summarize(self, readings: Columns, begins: Indexes) -> Summaries:
        """Return the rows of some readings from `pieces`. begins: the index of each row's first reading."""
        reached = np.maximum.accumulate(np.array(self._ends, np.int64))
        reaches = np.array(self._begins, np.int64)[reached.searchsorted(readings.times[begins])]
        with np.errstate(all="ignore"):
            return _rows(readings, begins, reaches, self._buffers.intervals[: len(readings.times)])

    def _blocks(self) -> Iterator[Block]:
        for key, record in self._records:
            block = self._at_hand.get(key) or decode_block(key, record)
            self._begins.append(block.min_time)
            self._ends.append(block.max_time)
            self.read_bytes += len(record)
            yield block


def row_begins(times: Times, readings_min: int) -> Indexes:
    """Cut sorted times into rows, at the least width that leaves them `readings_min` on average.

    Return the index of each row's first time. Times too far apart for any width are cut by their number.
    """
    # The first and the last row are mostly incomplete.
    count_max = len(times) // readings_min + 1
    found = np.arange(0, len(times), readings_min)
    # The widths that fit even if no window is empty need no try, except the last of them.
    first, last = times.item(0), times.item(-1)
    fitting = sum(last // width_ns - first // width_ns < count_max for width_ns in ROW_WIDTHS_NS)
    for width_ns in ROW_WIDTHS_NS[max(fitting - 1, 0) :]:
        _, begins = WindowGrid(width_ns).split(times)
        if len(begins) > count_max:
            break
        found = begins
    return found


def _rows(readings: Columns, begins: Indexes, reaches: Times, intervals: Lengths) -> Summaries:
    """Compute the rows that begin at these indexes. intervals: memory to work in, with an item for each reading."""
    times, values = readings.times, readings.values
    ends = np.append(begins[1:], len(times))
    np.subtract(times[1:], times[:-1], out=intervals[:-1].view(np.int64))
    shortest_ns = intervals[:-1].min(initial=TIME_MAX).item()
    intervals[ends - 1] = 0
    longest_ns = np.maximum.reduceat(intervals, begins)
    first_ns, last_ns = intervals[begins], intervals[np.maximum(ends - 2, begins)]
    # Fast path: a steady series has no lull.
    lulls = _lulls(values, intervals) if longest_ns.max().item() > LULL_FACTOR * shortest_ns else begins[:0]
    lull_ns = (intervals[lulls] - intervals[lulls - 1]).astype(np.float64)
    lull_rows = begins.searchsorted(lulls) - 1
    opening = np.minimum(begins[:, None] + np.arange(BURST_INTERVALS), ends[:, None] - 1)
    opening_ns = intervals[opening].max(axis=1)
    paused = _pauses_after_bursts(readings, begins, intervals, longest_ns)
    pause_ns = np.zeros(len(begins), np.uint64)
    np.add.at(pause_ns, begins.searchsorted(paused) - 1, intervals[paused] - INSTANT_NS)
    indexes = _RowIndexes.of(values, begins, ends)
    nan_count, nan_ns = np.zeros(len(begins), np.int64), np.zeros(len(begins), np.uint64)
    # A NaN is found as the minimum.
    if np.isnan(values[indexes.min]).any():
        is_nan = np.isnan(values)
        nan_count = np.add.reduceat(is_nan, begins, dtype=np.int64)
        nan_ns = np.add.reduceat(np.where(is_nan, intervals, np.uint64(0)), begins)
        values = np.where(is_nan, 0, values)
        # A row of only NaN keeps its first reading, which is 0 now.
        is_nan[begins[nan_count == ends - begins]] = False
        valid = np.flatnonzero(~is_nan)
        among_valid = _RowIndexes.of(values[valid], valid.searchsorted(begins), valid.searchsorted(ends))
        indexes = _RowIndexes._make(valid[column] for column in among_valid)
        deviations = deviations_of(values[valid], among_valid.first)
    else:
        deviations = deviations_of(values, begins)
    areas = intervals.view(np.float64)
    areas[:] = intervals
    areas *= values
    # An infinity that lasts no time would give NaN.
    areas[ends - 1] = 0
    area, burst_area = np.add.reduceat(areas, begins), np.zeros(len(begins))
    if len(paused):
        areas[paused] = values[paused] * INSTANT_NS
        burst_area = np.where(pause_ns > 0, np.add.reduceat(areas, begins), 0)
    is_integer = values.dtype == np.int64
    return Summaries(
        begin=times[begins],
        end=times[ends - 1],
        reach=reaches,
        first_time=times[indexes.first],
        last_time=times[indexes.last],
        min_time=times[indexes.min],
        max_time=times[indexes.max],
        first=values[indexes.first],
        last=values[indexes.last],
        min=values[indexes.min],
        max=values[indexes.max],
        integer_sum=np.add.reduceat(values, begins) if is_integer else np.zeros(len(begins), np.int64),
        float_sum=np.add.reduceat(values, begins, dtype=np.float64),
        valid_count=ends - begins - nan_count,
        nan_count=nan_count,
        area=area,
        nan_ns=nan_ns,
        longest_ns=longest_ns,
        mean_offset=deviations.mean_offset,
        squares=deviations.squares,
        burst_area=burst_area,
        pause_ns=pause_ns,
        opening_ns=opening_ns,
        closing_ns=(times[ends - 1] - times[np.maximum(ends - 1 - BURST_INTERVALS, begins)]).view(np.uint64),
        lull_ns=np.bincount(lull_rows, lull_ns, len(begins)).astype(np.float64),
        lull_area=np.bincount(lull_rows, values[lulls] * lull_ns, len(begins)).astype(np.float64),
        first_ns=first_ns,
        last_ns=last_ns,
    )


def _lulls(values: Values, intervals: Lengths) -> Indexes:
    """Return the intervals that count for `lull_ns`. intervals: those after each reading, with 0 after a row."""
    found = np.flatnonzero(are_lulls(intervals[:-1], intervals[1:])) + 1
    lulls: Indexes = found[~np.isnan(values[found])]
    return lulls


def _pauses_after_bursts(
    readings: Columns, begins: Indexes, intervals: Lengths, longest_ns: Lengths
) -> Indexes:
    """Return the intervals that count for `pause_ns`. intervals: those after each reading, with 0 after a row."""
    times = readings.times
    # Each burst holds a whole one of these strides. So a steady series needs no pass over all its readings.
    strides = np.diff(times[:: (BURST_INTERVALS + 1) // 2]).view(np.uint64)
    if not ends_burst(longest_ns.max(keepdims=True), strides).any():
        return begins[:0]
    found = burst_ends(times)
    is_in_row = found - begins[begins.searchsorted(found, side="right") - 1] >= BURST_INTERVALS
    paused: Indexes = found[is_in_row & (intervals[found] > 0) & ~np.isnan(readings.values[found])]
    return paused


class _RowIndexes(NamedTuple):
    """The indexes of four readings of each row."""

    first: Indexes
    last: Indexes
    min: Indexes
    max: Indexes

    @classmethod
    def of(cls, values: Values, begins: Indexes, ends: Indexes) -> _RowIndexes:
        rows = [values[begin:end] for begin, end in zip(begins.tolist(), ends.tolist(), strict=True)]
        lowest, highest = np.array([(row.argmin(), row.argmax()) for row in rows]).T
        return cls(begins, ends - 1, begins + lowest, begins + highest)


def _joined(pieces: Iterator[Columns], times: Times, values: Values) -> Iterator[Columns]:
    """Copy as many pieces as fit into two buffers, yield their readings, and so on."""
    count = 0
    for piece in (part for whole in pieces for part in rechunk(iter([whole]), len(times))):
        if count + len(piece.times) > len(times):
            yield Columns(times[:count], values[:count])
            count = 0
        place = slice(count, count + len(piece.times))
        times[place], values[place] = piece.times, piece.values
        count = place.stop
    if count:
        yield Columns(times[:count], values[:count])


class Checked(NamedTuple):
    """The result of a check. read_bytes: of blocks. next_row: where to go on, or None at the record's end."""

    is_right: bool
    read_bytes: int = 0
    next_row: int | None = None


def check_summaries(
    reader: StoreReader, key: bytes, record: bytes, *, first_row: int = 0, count_max: int = 1 << 16
) -> Checked:
    """Compute up to `count_max` rows of a record again, and compare. Raises CorruptData only for a damaged block."""
    try:
        ref, (first, last) = decode_summary_key(key)
        rows = decode_summaries(key, record)
    except CorruptData:
        return Checked(is_right=False)
    void_count = int(np.count_nonzero(rows.begin < first_block_time(reader, ref)))
    begin = min(max(first_row, void_count), rows.row_count)
    next_row = begin + count_max if begin + count_max < rows.row_count else None
    # The time between the rows is read too, because it must be empty.
    if begin:
        first = rows.end.item(begin - 1) + 1
    if next_row is not None:
        last = rows.end.item(next_row - 1)
    if first > last:
        return Checked(is_right=True)
    reach = min(first, rows.reach.item(max(begin - 1, 0))) if rows.row_count else first
    value_type = INTEGER_TYPE if rows.has_integers else FLOAT_TYPE
    blocks = BlockReadings(reader, ref, value_type, Span(first, last), reach, Buffers())
    return Checked(_describe(rows.part(slice(begin, next_row)), blocks), blocks.read_bytes, next_row)


def _describe(rows: Summaries, blocks: BlockReadings) -> bool:
    """Return whether the rows describe exactly the readings of the blocks."""
    counts = rows.valid_count + rows.nan_count
    if (counts < 1).any() or (counts > SUMMARIZED_READINGS).any():
        return False
    pieces = blocks.pieces()
    waiting = Columns(rows.begin[:0], rows.first[:0])
    edges = [*changes(counts.cumsum() // SUMMARIZED_READINGS).tolist(), rows.row_count]
    for batch in (slice(begin, end) for begin, end in pairwise(edges)):
        count = int(counts[batch].sum())
        while len(waiting.times) < count:
            if (piece := next(pieces, None)) is None:
                return False
            waiting = concatenate([waiting, piece])
        readings = Columns(waiting.times[:count], waiting.values[:count])
        if not _are_alike(
            rows.part(batch), blocks.summarize(readings, counts[batch].cumsum() - counts[batch])
        ):
            return False
        waiting = Columns(waiting.times[count:], waiting.values[count:])
    return not len(waiting.times) and next(pieces, None) is None


def _are_alike(stored: Summaries, computed: Summaries) -> bool:
    """Return whether two sets of rows are equal, apart from the rounding of sums and an earlier `reach`."""
    with np.errstate(all="ignore"):
        sizes = np.maximum(np.abs(computed.min.astype(np.float64)), np.abs(computed.max.astype(np.float64)))
        scales: dict[str, Values] = {
            "float_sum": sizes * computed.valid_count,
            "area": sizes * computed.lengths_ns,
            "mean_offset": differences(computed.max, computed.min),
            "squares": computed.squares,
            "burst_area": sizes * (computed.lengths_ns - computed.pause_ns),
            "lull_ns": computed.lull_ns,
            "lull_area": sizes * computed.lull_ns,
        }
        names = Summaries._fields[: COLUMN_COUNTS[stored.format]]
        for name, found, expected in zip(names, stored, computed, strict=False):
            if name in scales:
                is_alike = _are_near(found, expected, scales[name] * _SUM_TOLERANCE)
            elif name == "reach":
                is_alike = bool((found <= expected).all())
            else:
                is_alike = np.array_equal(found, expected)
            if not is_alike:
                return False
    return True


def _are_near(stored: Values, computed: Values, errors: Values) -> bool:
    are_both_infinite = ~np.isfinite(stored) & ~np.isfinite(computed)
    # The allowed error is NaN for an infinity that lasts no time.
    return bool((are_both_infinite | (stored == computed) | (np.abs(stored - computed) <= errors)).all())
