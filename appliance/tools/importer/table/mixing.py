"""Refuses rows that have the same time and differ in a column that is left out: the column may name sensors.

Each row is compared with those of its block, and with a sample of earlier rows, because a file may hold one sensor
after the other. A hash of the time chooses the sample, so that it has the same times of every sensor.
"""

from __future__ import annotations

from typing import Final

import numpy as np
from numpy.typing import NDArray

from appliance.tools.importer.cells import shapes_of
from appliance.tools.importer.refusal import FileRefused, quoted
from appliance.tools.importer.table.blocks import Block
from appliance.tools.importer.table.columns import ROW_NUMBERS
from appliance.tools.importer.table.layout import TableForm
from appliance.tools.importer.table.options import ImportOptions
from appliance.tools.importer.table.survey import TablePlan
from appliance.tools.importer.table.written_times import is_clock

SAMPLE_ROWS: Final = 1_000
PLAIN_REPEATS_SHARE: Final = 0.4

_HASH_FACTOR: Final = 0x61C8_8646_80B5_83EB
"""An odd number, so that different times keep different hashes."""


class MixingGuard:
    """Checks the blocks of one table, in the order of the file."""

    def __init__(self, plan: TablePlan, options: ImportOptions) -> None:
        self._names = plan.layout.names
        self._is_plain = plan.layout.form is TableForm.PLAIN
        chosen = {name.casefold() for name in options.left_out}
        self._sample = np.empty((3, 0), np.int64)
        """The sampled rows, each with its line number, its source and a hash of its time."""

        self._sample_cells = {
            index: np.empty(0, object)
            for index in plan.columns.left_out
            if self._names[index].casefold() not in chosen
        }

    def check(
        self,
        block: Block,
        good: NDArray[np.intp],
        sources: NDArray[np.intp],
        times: NDArray[np.int64],
    ) -> None:
        """Raise FileRefused if the rows at the places `good` may mix sensors."""
        if not self._sample_cells:
            return
        added = np.stack((np.array(block.lines), sources, times * _HASH_FACTOR))[:, good]
        rows = np.concatenate((self._sample, added), axis=1)
        order = np.lexsort(rows)
        rows = rows[:, order]
        self._sample = rows[:, :SAMPLE_ROWS]
        repeated = np.flatnonzero((np.diff(rows[1:]) == 0).all(axis=0))
        # A second sensor repeats about half of all times. In the plain form, fewer repeats are corrections.
        if self._is_plain and len(repeated) < PLAIN_REPEATS_SHARE * rows.shape[1]:
            repeated = repeated[:0]
        for index, sample in self._sample_cells.items():
            column = block.columns[index]
            if column.cells == [""] and not len(sample):
                continue
            if not len(sample):
                sample = np.full(len(order) - len(good), "", object)
            cells = np.concatenate((sample, np.array(column.cells, object)[column.rows[good]]))[order]
            self._sample_cells[index] = cells[:SAMPLE_ROWS].copy()
            if not _describes_rows(self._names[index], cells, len(repeated)):
                _check_alike(self._names[index], cells, rows[0], repeated)


def _describes_rows(name: str, cells: NDArray[np.object_], repeated_count: int) -> bool:
    """Return whether a column holds row numbers or notes. Most of its cells must differ; for notes, most times too."""
    is_varied = len(cells) > 2 and 2 * len(set(cells)) > len(cells)
    return is_varied and (name.casefold() in ROW_NUMBERS or 2 * repeated_count < len(cells))


def _check_alike(
    name: str, cells: NDArray[np.object_], lines: NDArray[np.int64], repeated: NDArray[np.intp]
) -> None:
    """Raise FileRefused if the cell at one of the places `repeated` differs from the next."""
    for row in repeated.tolist():
        first, second = (cell.strip() for cell in cells[row : row + 2])
        if first != second and all(map(is_clock, shapes_of([first, second]))):
            raise FileRefused(
                f"lines {lines[row]} and {lines[row + 1]} differ in the time of day in column {quoted(name)}: name it "
                f"with the column of the dates, as in --time {quoted(f'DATE+{name}')}, or --leave-out {quoted(name)}"
            )
        if first and second and first != second:
            raise FileRefused(
                f"lines {lines[row]} and {lines[row + 1]} have the same time, and {quoted(first)} and "
                f"{quoted(second)} in column {quoted(name)}: does it name sensors? "
                f"--sensor-column {quoted(name)}, or --leave-out {quoted(name)}"
            )
