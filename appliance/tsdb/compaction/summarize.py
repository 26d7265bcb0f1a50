"""Computes the summaries of a series' blocks, and checks stored ones against them. Any thread.

Rows are cut at round times, not at the ends of blocks. The windows of charts and dashboards are round too, so they
cut no row, and nothing is decoded for them, however large the blocks are. No reader relies on where rows are cut.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from itertools import pairwise
from typing import Any, Final, NamedTuple

import numpy as np

from appliance.errors import CorruptData
from appliance.model import FLOAT_TYPE, INTEGER_TYPE, ValueType
from appliance.storage.store import StoreReader
from appliance.times.nanoseconds import SECOND_NS
from appliance.tsdb.encoding.chunks import Span
from appliance.tsdb.encoding.columns import Columns, Times, Values, concatenate
from appliance.tsdb.format.blocks import Block, block_key, decode_block, key_behind
from appliance.tsdb.format.summaries import (
    Summaries,
    decode_summaries,
    decode_summary_key,
    first_block_time,
    summaries_of,
)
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
"""The readings that are decoded and summarized at once: 1 MB, which stays in the processor's cache."""

_SUM_TOLERANCE: Final = 1e-9
"""The share of its largest possible size by which a sum may differ. Another machine may add in another order."""


class BlockReadings:
    """One pass over the readings that a series' blocks have in a span."""

    def __init__(self, reader: StoreReader, ref: int, value_type: ValueType, span: Span, reach: int) -> None:
        """Prepare the pass. reach: every block that begins before it ends before the span."""
        self._records = reader.scan("blocks", block_key(ref, reach, 0), key_behind(ref, span.last))
        self._ref = ref
        self._value_type = value_type
        self._span = span
        self._begins: list[int] = []
        self._ends: list[int] = []
        self.read_bytes = 0

    def pieces(self) -> Iterator[Columns]:
        """Return the readings in order of time, each time once. Raises CorruptData."""
        runs = runs_of_blocks(self._blocks())
        where = f"blocks of series {self._ref}"
        first, last = self._span
        merged = merged_runs(
            runs, self._value_type, where, first=first, last=last, at_once=SUMMARIZED_READINGS
        )
        return rechunk(merged, SUMMARIZED_READINGS)

    def summarize(self, readings: Columns, begins: Indexes) -> Summaries:
        """Return the rows of some readings from `pieces`. begins: the index of each row's first reading."""
        reached = np.maximum.accumulate(np.array(self._ends, np.int64))
        reaches = np.array(self._begins, np.int64)[reached.searchsorted(readings.times[begins])]
        bounds = pairwise([*begins.tolist(), len(readings.times)])
        with np.errstate(all="ignore"):
            rows = [
                _row(readings.times[begin:end], readings.values[begin:end], reach)
                for (begin, end), reach in zip(bounds, reaches.tolist(), strict=True)
            ]
        return summaries_of(rows, self._value_type)

    def _blocks(self) -> Iterator[Block]:
        for key, record in self._records:
            block = decode_block(key, record)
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
    for width_ns in ROW_WIDTHS_NS:
        _, begins = WindowGrid(width_ns).split(times)
        if len(begins) > count_max:
            break
        found = begins
    return found


def _row(times: Times, values: Values, reach: int) -> dict[str, Any]:
    """Return the fields of one row.

    A row at a time is three times as fast as whole columns, whose large temporary arrays cause page faults.
    """
    intervals = (times[1:] - times[:-1]).view(np.uint64)
    row = {"begin": times[0], "end": times[-1], "reach": reach, "longest_ns": intervals.max(initial=0)}
    held = values[:-1].astype(np.float64, copy=False)
    nan_count = nan_ns = 0
    # A NaN is found as the minimum.
    lowest = values.argmin()
    if math.isnan(values[lowest]):
        is_valid = ~np.isnan(values)
        nan_count = len(values) - int(np.count_nonzero(is_valid))
        nan_ns = intervals[~is_valid[:-1]].sum()
        held = np.where(is_valid[:-1], held, 0)
        if is_valid.any():
            times, values = times[is_valid], values[is_valid]
        else:
            times, values = times[:1], np.zeros(1)
        lowest = values.argmin()
    highest = values.argmax()
    return row | {
        "first_time": times[0],
        "last_time": times[-1],
        "min_time": times[lowest],
        "max_time": times[highest],
        "first": values[0],
        "last": values[-1],
        "min": values[lowest],
        "max": values[highest],
        "integer_sum": values.sum() if values.dtype == np.int64 else 0,
        "float_sum": values.sum(dtype=np.float64),
        "valid_count": len(intervals) + 1 - nan_count,
        "nan_count": nan_count,
        "area": (held * intervals).sum(),
        "nan_ns": nan_ns,
    }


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
    value_type = INTEGER_TYPE if rows.first.dtype == np.int64 else FLOAT_TYPE
    blocks = BlockReadings(reader, ref, value_type, Span(first, last), reach)
    return Checked(_describe(rows.part(slice(begin, next_row)), blocks), blocks.read_bytes, next_row)


def _describe(rows: Summaries, blocks: BlockReadings) -> bool:
    """Return whether the rows describe exactly the readings of the blocks."""
    counts = rows.valid_count + rows.nan_count
    if (counts < 1).any() or (counts > SUMMARIZED_READINGS).any():
        return False
    pieces = blocks.pieces()
    waiting = Columns(rows.begin[:0], rows.first[:0])
    edges = [*changes(counts.cumsum() // SUMMARIZED_READINGS).tolist(), rows.row_count]
    for some in (slice(begin, end) for begin, end in pairwise(edges)):
        count = int(counts[some].sum())
        while len(waiting.times) < count:
            if (piece := next(pieces, None)) is None:
                return False
            waiting = concatenate([waiting, piece])
        readings = Columns(waiting.times[:count], waiting.values[:count])
        if not _are_alike(rows.part(some), blocks.summarize(readings, counts[some].cumsum() - counts[some])):
            return False
        waiting = Columns(waiting.times[count:], waiting.values[count:])
    return not len(waiting.times) and next(pieces, None) is None


def _are_alike(stored: Summaries, computed: Summaries) -> bool:
    """Return whether two sets of rows are equal, apart from the rounding of sums and an earlier `reach`."""
    with np.errstate(all="ignore"):
        sizes = np.maximum(np.abs(computed.min.astype(np.float64)), np.abs(computed.max.astype(np.float64)))
        errors = sizes * _SUM_TOLERANCE
        are_sums_near = _are_near(stored.float_sum, computed.float_sum, errors * computed.valid_count)
        are_areas_near = _are_near(stored.area, computed.area, errors * computed.lengths_ns)
    exact = computed._replace(reach=stored.reach, float_sum=stored.float_sum, area=stored.area)
    are_equal = all(np.array_equal(*pair) for pair in zip(stored, exact, strict=True))
    return are_equal and are_sums_near and are_areas_near and bool((stored.reach <= computed.reach).all())


def _are_near(stored: Values, computed: Values, errors: Values) -> bool:
    are_both_infinite = ~np.isfinite(stored) & ~np.isfinite(computed)
    return bool((are_both_infinite | (np.abs(stored - computed) <= errors)).all())
