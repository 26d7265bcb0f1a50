"""The parts of the head (head.py). Each holds single readings in the order of writing: row, time and the value's bits.

Invariant: a reading in a part never changes. Written on the loop thread. Any thread may read the first `count`
readings, where `count` was taken on the loop thread.
"""

from __future__ import annotations

from copy import copy
from typing import Final, TypeVar

import numpy as np
from numpy.typing import NDArray

from appliance.times.nanoseconds import TIME_MAX, TIME_MIN
from appliance.tsdb.encoding.chunks import Span
from appliance.tsdb.encoding.columns import Times

PART_READINGS: Final = 1 << 16
"""The readings of one part: 1.3 MB. Larger parts make searches of the head loop less, and reserve more at once."""

RUN_READINGS_MIN: Final = 8
"""The least mean length of runs for which a full part keeps runs instead of rows and times."""

Indexes = NDArray[np.intp]


class WantedRows:
    """The readings of some rows with first <= time <= last. The rows ascend, and there is at least one."""

    def __init__(self, rows: Indexes, first: int, last: int) -> None:
        self.rows = rows
        self.first = first
        self.last = last
        self.ranks = np.full(int(rows[-1] - rows[0]) + 1, -1, np.intp)
        """The index in `rows` of each row from the first on, or -1."""
        self.ranks[rows - rows[0]] = np.arange(len(rows))


def ranges(begins: Indexes, counts: Indexes) -> Indexes:
    """Concatenate `arange(begin, begin + count)` for all pairs of begin and count."""
    numbers: Indexes = (begins + counts - counts.cumsum()).repeat(counts).astype(np.intp, copy=False)
    numbers += np.arange(len(numbers))
    return numbers


class OpenPart:
    """A part with a row, a time and a value for each reading. `offset` counts the readings before its first one.

    The memory is reserved at once, and used only as far as it is written.
    """

    __slots__ = ("bits", "bits_view", "count", "offset", "row_view", "rows", "span", "time_view", "times")

    def __init__(self, offset: int) -> None:
        self.offset = offset
        self.count = 0
        self.span = Span(TIME_MIN, TIME_MAX)
        """No reading lies outside it. It is narrowed when the part is full."""
        self.rows = np.empty(PART_READINGS, np.uint32)
        self.times = np.empty(PART_READINGS, np.int64)
        self.bits = np.empty(PART_READINGS, np.int64)
        # Setting one item through a memoryview is several times as fast as through numpy.
        self.row_view = self.rows.data
        self.time_view = self.times.data
        self.bits_view = self.bits.data

    def first_rows(self, count: int) -> NDArray[np.int64]:
        return self.rows[:count].astype(np.int64)

    def first_times(self, count: int) -> Times:
        return self.times[:count]

    def find(self, row: int, count: int, first: int, last: int) -> tuple[Indexes, Times]:
        """Return the indexes and the times of a row's readings from `first` to `last`, among the first `count`."""
        at = (self.rows[:count] == row).nonzero()[0]
        return _within(at, self.times[at], self.span, first, last)

    def find_many(self, wanted: WantedRows, count: int) -> tuple[Indexes, Times, Indexes]:
        """Return the indexes and times of the wanted readings among the first `count`, and their rows' ranks."""
        rows = self.rows[:count]
        at = ((rows >= int(wanted.rows[0])) & (rows <= int(wanted.rows[-1]))).nonzero()[0]
        times = self.times[at]
        ranks = wanted.ranks[rows[at] - np.uint32(wanted.rows[0])]
        is_wanted = (ranks >= 0) & (times >= wanted.first) & (times <= wanted.last)
        return (at, times, ranks) if is_wanted.all() else (at[is_wanted], times[is_wanted], ranks[is_wanted])

    def closed(self) -> Part:
        """Return the full part as a RunPart if its runs are long enough to save memory, or else unchanged."""
        rows = self.rows[: self.count]
        times = self.times[: self.count]
        self.span = Span(int(times.min()), int(times.max()))
        # A run goes on while the row rises by one and the time stays the same.
        is_begin = np.ones(self.count, np.bool_)
        is_begin[1:] = (rows[1:] != rows[:-1] + 1) | (times[1:] != times[:-1])
        if np.count_nonzero(is_begin) * RUN_READINGS_MIN > self.count:
            return self
        return RunPart(self, is_begin.nonzero()[0])


class RunPart:
    """Readings of little more than 8 bytes each, in runs: consecutive rows at one time, as gateways send them."""

    __slots__ = ("_begins", "_lengths", "_rows", "_times", "bits", "count", "offset", "span")

    def __init__(self, part: OpenPart, begins: Indexes) -> None:
        self.offset = part.offset
        self.count = part.count
        self.span = part.span
        self.bits = part.bits
        # One item for each run: its first index, its length, its first row, and its time.
        self._begins = begins
        self._lengths = np.diff(begins, append=part.count)
        self._rows = part.rows[begins].astype(np.int64)
        self._times = part.times[begins]

    def first_rows(self, count: int) -> NDArray[np.int64]:
        return (self._rows - self._begins).repeat(self._lengths)[:count] + np.arange(count)

    def first_times(self, count: int) -> Times:
        return self._times.repeat(self._lengths)[:count]

    def find(self, row: int, count: int, first: int, last: int) -> tuple[Indexes, Times]:
        """Return the indexes and the times of a row's readings from `first` to `last`."""
        assert count == self.count, "a reader gets this form only when the part is complete"
        offsets = row - self._rows
        runs = ((offsets >= 0) & (offsets < self._lengths)).nonzero()[0]
        return _within(self._begins[runs] + offsets[runs], self._times[runs], self.span, first, last)

    def find_many(self, wanted: WantedRows, count: int) -> tuple[Indexes, Times, Indexes]:
        """Return the indexes and the times of the wanted readings, and the ranks of their rows in `wanted`."""
        assert count == self.count, "a reader gets this form only when the part is complete"
        runs = ((self._times >= wanted.first) & (self._times <= wanted.last)).nonzero()[0]
        rows = self._rows[runs]
        # Each run covers a range of rows, so its wanted rows are `counts` consecutive ones from `lows` on.
        lows = wanted.rows.searchsorted(rows)
        counts = wanted.rows.searchsorted(rows + self._lengths[runs]) - lows
        ranks = ranges(lows, counts)
        at = wanted.rows[ranks] + (self._begins[runs] - rows).repeat(counts)
        return at, self._times[runs].repeat(counts), ranks


Part = OpenPart | RunPart
SomePart = TypeVar("SomePart", bound=Part)


def _within(at: Indexes, times: Times, span: Span, first: int, last: int) -> tuple[Indexes, Times]:
    if first <= span.first and span.last <= last:
        return at, times
    is_within = (times >= first) & (times <= last)
    return at[is_within], times[is_within]


def with_rows(part: Part, rows: NDArray[np.int64]) -> OpenPart:
    """Return a copy of a part in which the readings have the given rows."""
    moved = OpenPart(part.offset)
    moved.count = part.count
    moved.rows[: part.count] = rows
    moved.times[: part.count] = part.first_times(part.count)
    moved.bits[: part.count] = part.bits[: part.count]
    return moved


def with_floats(part: SomePart, rows: Indexes) -> SomePart:
    """Return a part in which the integers of some rows are floats. It takes the place of the given one."""
    at = np.isin(part.first_rows(part.count), rows).nonzero()[0]
    if not len(at):
        return part
    widened = copy(part)
    widened.bits = part.bits.copy()
    widened.bits.view(np.float64)[at] = part.bits[at]
    if isinstance(widened, OpenPart):
        widened.bits_view = widened.bits.data
    return widened
