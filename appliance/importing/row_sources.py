"""Finds the source of each row of a table, and the series of each source."""

from __future__ import annotations

import numpy as np
from numpy.typing import NDArray

from appliance.importing.bad_cells import BadCells
from appliance.importing.blocks import Block
from appliance.importing.cells import Distinct, distinct_cells
from appliance.importing.collected import Collected
from appliance.importing.columns import ColumnPlan
from appliance.importing.naming import name_series
from appliance.importing.options import ImportOptions
from appliance.importing.refusal import FileRefused, quoted


class RowSources:
    """Numbers the sources of rows. A source is a distinct combination of cells in the columns that name series.

    Invariant: readings of two sources never go into one series.
    """

    def __init__(
        self,
        plan: ColumnPlan,
        options: ImportOptions,
        file_sensor: str,
        collected: Collected,
        bad: BadCells,
    ) -> None:
        self._plan = plan
        self._options = options
        self._file_sensor = file_sensor
        self._collected = collected
        self._bad = bad
        self._number_of: dict[tuple[str, ...], int] = {}
        self._series_of: list[list[int]] = []
        """The series numbers of each source, one per value column. Empty if the source has no name."""

        self._source_of_series: dict[int, tuple[str, ...]] = {}

    def number(self, block: Block) -> NDArray[np.intp]:
        """Return the number of the source of each row."""
        keys = [block.columns[place] for place in self._plan.keys]
        if not keys:
            if not self._series_of[self._number((), block.lines[0])]:
                raise FileRefused("it names no sensor, and a pipe has no name: give --sensor")
            return np.zeros(block.row_count, np.intp)
        if len(keys) == 1:
            only = keys[0]
            found: Distinct[tuple[str, ...]] = Distinct([(cell,) for cell in only.cells], only.rows)
        else:
            found = distinct_cells(list(zip(*(key.by_row() for key in keys), strict=True)))
        # Cells are numbered in the order of their first rows.
        first_rows = np.searchsorted(np.maximum.accumulate(found.rows), np.arange(len(found.cells))).tolist()
        numbers = [
            self._number(cells, block.lines[row]) for cells, row in zip(found.cells, first_rows, strict=True)
        ]
        for place, number in enumerate(numbers):
            if not self._series_of[number]:
                count = int((found.rows == place).sum())
                self._bad.refuse(block.lines[first_rows[place]], "the row names no sensor, others do", count)
        return np.array(numbers, np.intp)[found.rows]

    def has_names(self, sources: NDArray[np.intp]) -> NDArray[np.bool_]:
        """Return which rows belong to a series."""
        return np.array([bool(series) for series in self._series_of], np.bool_)[sources]

    def series(self, sources: NDArray[np.intp], column: int) -> NDArray[np.uint32]:
        """Return the series number of each row for one value column. Only rows with a series have a valid number."""
        return np.array([series[column] if series else 0 for series in self._series_of], np.uint32)[sources]

    def _number(self, keys: tuple[str, ...], line: int) -> int:
        """Return the number of a source. Name its series if the source is new."""
        number = self._number_of.setdefault(keys, len(self._series_of))
        if number == len(self._series_of):
            self._series_of.append(self._name(keys, line))
        return number

    def _name(self, keys: tuple[str, ...], line: int) -> list[int]:
        """Return the series of a source. The list is empty if its rows name no sensor although others do."""
        named = [name_series(self._plan, keys, one, self._file_sensor) for one in self._plan.values]
        if not all(sensor for sensor, _, _ in named):
            return []
        cells = tuple(cell.strip() for cell in keys)
        found = []
        for sensor, metric, unit in named:
            number = self._collected.number_of(
                self._options.sensor or sensor, self._options.metric or metric, unit
            )
            if number in found:
                raise FileRefused(
                    f"two columns of numbers would be one series, {sensor} {metric}: leave one out with --leave-out"
                )
            other = self._source_of_series.setdefault(number, cells)
            if other != cells:
                self._refuse_mixed(other, cells, line)
            found.append(number)
        return found

    def _refuse_mixed(self, first: tuple[str, ...], second: tuple[str, ...], line: int) -> None:
        """Refuse the file because two sources would share a series."""
        place = next(place for place, cell in enumerate(first) if cell != second[place])
        name = quoted(self._plan.key_names[place])
        option = "--sensor" if self._options.sensor else "--metric"
        raise FileRefused(
            f"line {line}: column {name} tells {quoted(first[place])} from {quoted(second[place])}, and {option} would "
            f"make one series of them: import without {option}, or with --leave-out {name} if they are one"
        )
