"""Judges by the rows whether a further column of times is that of another table, or a note about each row.

Only readings below the last row prove a table. A note can lie anywhere (`Time of max`, `Due`, an unset clock), so
otherwise the column's name must say that it dates readings, and its rows must not speak against that.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple

import numpy as np
from msgspec.structs import replace
from numpy.typing import NDArray

from appliance.times.nanoseconds import DAY_NS, SECOND_NS
from appliance.tools.importer.cells import group_by_shape, has_digit
from appliance.tools.importer.table.blocks import Block
from appliance.tools.importer.table.channels.by_header import Channel, TimeColumns
from appliance.tools.importer.table.header_rows import (
    TIME_WORDS,
    is_plain_time_name,
    names_time_of_reading,
    words_of,
)
from appliance.tools.importer.table.number_times import BY_SIZE, NUMBER_SHAPE, WALL_UNITS, read_number_times
from appliance.tools.importer.table.time_plan import TimePlan
from appliance.tools.importer.table.twin_times import SAMPLE_ROWS
from appliance.tools.importer.table.written_times import DATE_ORDERS, read_seconds, read_times
from appliance.tools.importer.time_format import formatted_shape

_DAY_S: Final = DAY_NS // SECOND_NS
"""Time zones, and dates without a time of day, put a note up to a day beside its row."""


class _Row(NamedTuple):
    """The two times of a row, as they are written."""

    own: str
    further: str


class FurtherTimes:
    """Compares a channel's times with the table's `own`, block by block. `plan` is always that of the own times."""

    def __init__(self, own: TimeColumns, channel: Channel) -> None:
        self._own = own
        self._channel = channel
        self._last_line = 0
        self._last_sampled: _Row | None = None
        self._last_common = _Row("", "")
        self._changes: list[tuple[_Row, _Row]] = []
        """The first pairs of neighbouring rows between which the further time changes."""

        self._repeat_count = 0
        """The pairs between which it stays, up to the last of those."""

        self._longer_count = 0
        self._shorter_count = 0
        """The rows after the last common one that only the channel fills, and those that it leaves empty."""

        self._has_holes = False
        self._misses_a_row = False

    def add(self, block: Block) -> None:
        """Take the next block, with its rows that lack an own time. A second pass over the file adds nothing."""
        if block.lines[-1] <= self._last_line:
            return
        self._last_line = block.lines[-1]
        has_own = _with_digits(block, self._own[0])
        has_further = _with_digits(block, self._channel.times[-1])
        self._misses_a_row |= bool((has_own & ~has_further).any())
        common = np.flatnonzero(has_own & has_further)
        self._sample(block, common)
        lone = np.flatnonzero(has_own != has_further)
        if common.size:
            self._last_common = self._row(block, common[-1])
            self._has_holes |= bool(self._shorter_count or has_own[lone[lone < common[-1]]].any())
            self._longer_count = self._shorter_count = 0
            lone = lone[lone > common[-1]]
        if lone.size:
            has_reading = np.any([_with_digits(block, one) for one in self._channel.members], axis=0)
            # Neither a row of totals counts, nor one whose date was filled in ahead.
            has_own_reading = _with_digits(block, min(max(self._own) + 1, len(block.columns) - 1))
            self._longer_count += int((has_further & has_reading & ~has_own_reading)[lone].sum())
            self._shorter_count += int((has_own & has_own_reading & ~has_reading)[lone].sum())

    def _sample(self, block: Block, rows: NDArray[np.intp]) -> None:
        for index in rows.tolist():
            if len(self._changes) == SAMPLE_ROWS:
                return
            row = self._row(block, index)
            if self._last_sampled and self._last_sampled.further == row.further:
                self._repeat_count += 1
            elif self._last_sampled:
                self._changes.append((self._last_sampled, row))
            self._last_sampled = row

    def _row(self, block: Block, index: int) -> _Row:
        return _Row(_written(block, index, self._own), _written(block, index, self._channel.times))

    def may_be_note(self, plan: TimePlan) -> bool:
        """Return whether the rows speak against a header that makes a channel of these times, as for `Sunrise`."""
        return self._stands_still() and not self._ends_apart() and not self._is_far(plan)

    def shows_table(self, plan: TimePlan, names: Sequence[str]) -> bool:
        """Return whether the rows show a table where the header `names` alone does not."""
        if self._stands_still():
            return False
        if self._longer_count:
            return True
        name = names[self._channel.times[0]]
        # As in `Gas date,Gas`.
        is_named_after_values = words_of(name) - TIME_WORDS == words_of(names[min(self._channel.members)])
        if self._is_far(plan):
            is_named = is_plain_time_name(name) or names_time_of_reading(name) or is_named_after_values
            return is_named and (self._ends_apart() or self._is_sorted(plan))
        if self._repeats_own_dates(plan):
            return False
        if self._ends_apart():
            return is_plain_time_name(name) or names_time_of_reading(name)
        is_whole = not (self._repeat_count or self._misses_a_row)
        return names_time_of_reading(name) and is_whole and self._is_sorted(plan)

    def _repeats_own_dates(self, plan: TimePlan) -> bool:
        # A table may begin with the same dates. If it then skips some, its last row shows that.
        pairs = [*self._changes, (self._last_common, self._last_common)]
        dates = _own_seconds(pairs, plan) // _DAY_S * _DAY_S
        differences = (one - dates for one in _further_seconds(pairs, plan).values())
        return any((one == 0).any() and not _known(one).any() for one in differences)

    def _is_sorted(self, plan: TimePlan) -> bool:
        steps = (_known(np.diff(one)) for one in _further_seconds(self._changes, plan).values())
        return any((one >= 0).all() or (one <= 0).all() for one in steps)

    def order_by_rows(self, plan: TimePlan) -> str:
        """Return the order that puts the further dates within a day of their rows, or ""."""
        distances = self._distances_s(plan)
        near = (one for one, distance_s in distances.items() if distance_s <= _DAY_S)
        return min(near, key=distances.__getitem__, default="")

    def _stands_still(self) -> bool:
        return not self._changes or self._repeat_count > len(self._changes)

    def _ends_apart(self) -> bool:
        # The last row may be unfinished, as a session without its `End` is.
        return self._longer_count > 0 or (self._shorter_count > 1 and not self._has_holes)

    def _is_far(self, plan: TimePlan) -> bool:
        """Return whether most new further times lie beyond the period of their row, however their dates are read."""
        if not (distances := self._distances_s(plan)):
            return False
        period_s = np.abs(_known(np.diff(_own_seconds(self._changes, plan)))).max()
        return bool(min(distances.values()) > max(period_s, _DAY_S))

    def _distances_s(self, plan: TimePlan) -> dict[str, float]:
        """Return the median distance of a new further time from its row, for each possible order of its dates."""
        if not self._changes:
            return {}
        own = _own_seconds(self._changes, plan)
        distances = {
            one: np.abs(further - own)[:, 1] for one, further in _further_seconds(self._changes, plan).items()
        }
        return {one: float(np.nanmedian(each)) for one, each in distances.items() if not np.isnan(each).all()}


def _own_seconds(pairs: Sequence[tuple[_Row, _Row]], plan: TimePlan) -> NDArray[np.float64]:
    return _seconds([row.own for pair in pairs for row in pair], plan)


def _further_seconds(pairs: Sequence[tuple[_Row, _Row]], plan: TimePlan) -> dict[str, NDArray[np.float64]]:
    """Parse the further times in those orders in which the most of them exist."""
    cells = [row.further for pair in pairs for row in pair]
    unit = plan.unit if plan.unit in WALL_UNITS else BY_SIZE
    parsed = {order: _seconds(cells, replace(plan, order=order, unit=unit)) for order in DATE_ORDERS}
    fewest = min(np.isnan(one).sum() for one in parsed.values())
    return {order: one for order, one in parsed.items() if np.isnan(one).sum() == fewest}


def _with_digits(block: Block, index: int) -> NDArray[np.bool_]:
    column = block.columns[index]
    return np.fromiter(map(has_digit, column.cells), np.bool_)[column.rows]


def _written(block: Block, row: int, indexes: TimeColumns) -> str:
    return " ".join([block.cell(row, index).strip() for index in indexes])


def _seconds(cells: list[str], plan: TimePlan) -> NDArray[np.float64]:
    """Parse pairs of cells to rows of two times. One that cannot be read is NaN."""
    seconds = read_seconds(cells, plan.order)
    for group in group_by_shape(cells):
        if plan.time_format and (shape := formatted_shape(group.shape, plan.time_format)):
            seconds[group.positions] = read_times(group.cells, shape, plan.order).seconds()
        elif plan.unit and NUMBER_SHAPE.fullmatch(group.shape):
            seconds[group.positions] = read_number_times(group.cells, plan.unit).seconds()
    return seconds.reshape(-1, 2)


def _known(differences: NDArray[np.float64]) -> NDArray[np.float64]:
    """Return the differences of the times that could be read, or else a single 0."""
    known = differences[~np.isnan(differences)]
    return known if known.size else np.zeros(1)
