"""Reads the time of each row of a table."""

from __future__ import annotations

import numpy as np
from numpy.typing import NDArray

from appliance.tools.importer.cells import distinct_cells, group_by_shape, shapes_of
from appliance.tools.importer.refusal import FileRefused, quoted
from appliance.tools.importer.table.bad_cells import BadCells
from appliance.tools.importer.table.blocks import Block
from appliance.tools.importer.table.number_times import NUMBER_SHAPE, WALL_UNITS, read_number_times
from appliance.tools.importer.table.time_plan import TimePlan
from appliance.tools.importer.table.written_times import Times, read_times, time_shape
from appliance.tools.importer.table.zones import WallClock


def _joined(date: str, clock: str) -> str:
    """Return a date and a time of day as one cell. The date may be 20260131, and the time of day a whole hour."""
    if len(date) == 8 and date.isdecimal():
        date = f"{date[:4]}-{date[4:6]}-{date[6:]}"
    return f"{date} {clock}:00" if len(clock) <= 2 and clock.isdecimal() else f"{date} {clock}"


class RowTimes:
    """Reads the times of one block after another, as a plan says."""

    def __init__(self, plan: TimePlan, where: str, bad: BadCells) -> None:
        """Take the plan. `where` names the column in error messages."""
        self._plan = plan
        self._where = where
        self._bad = bad
        self._clock = WallClock(plan.zone)

    def read(self, block: Block, sources: NDArray[np.intp]) -> tuple[NDArray[np.int64], NDArray[np.bool_]]:
        """Return the time of each row, and whether it is valid. `sources` holds the source number of each row."""
        indexes = self._plan.columns
        cells = block.columns[indexes[0]]
        if len(indexes) == 2:
            pairs = zip(cells.by_row(), block.columns[indexes[1]].by_row(), strict=True)
            cells = distinct_cells([_joined(date.strip(), clock.strip()) for date, clock in pairs])
        nano = np.zeros(len(cells.cells), np.int64)
        is_good = np.zeros(len(cells.cells), np.bool_)
        is_wall = np.zeros(len(cells.cells), np.bool_)
        for group in group_by_shape(cells.cells):
            found, names_no_zone = self._read_group(group.shape, group.cells)
            if found is not None:
                nano[group.places] = found.nano
                is_good[group.places] = found.is_good
                is_wall[group.places] = names_no_zone
        self._bad.refuse_cells(~is_good, cells, block, self._where, self._complaint(cells.cells, is_good))
        times = nano[cells.rows]
        rows = np.flatnonzero((is_wall & is_good)[cells.rows])
        if len(rows):
            self._check_not_skipped(times[rows], rows, block)
            times[rows] = self._clock.to_utc(times[rows], sources[rows])
        return times, is_good[cells.rows]

    def note(self) -> str:
        """Return a note if the order of rows in a repeated hour was assumed. Else return an empty text."""
        if not self._clock.has_paired:
            return ""
        return "the hour that the clock repeats in autumn has each time twice: the two rows are taken in their order"

    def _read_group(self, shape: str, cells: list[str]) -> tuple[Times | None, bool]:
        """Return the times of cells of one shape, and whether they are local times."""
        unit = self._plan.unit
        if unit and NUMBER_SHAPE.fullmatch(shape):
            return read_number_times(cells, unit), unit in WALL_UNITS
        found = time_shape(shape)
        if found is None or (found.is_date_in_zone and not self._plan.takes_dates_in_zones):
            return None, False
        return read_times(cells, found, self._plan.order), not found.has_zone

    def _complaint(self, cells: list[str], is_good: NDArray[np.bool_]) -> str:
        """Return what is wrong with the first cell that is no time."""
        (shape,) = shapes_of([cells[int(is_good.argmin())].strip()])
        if NUMBER_SHAPE.fullmatch(shape):
            return "is no likely time; --time-unit names the unit of numbers"
        if (found := time_shape(shape)) and found.needs_order:
            return f"is not a time that exists if dates are {self._plan.order}; --dates names another order"
        return "is not a time that exists between 1678 and 2261"

    def _check_not_skipped(self, wall: NDArray[np.int64], rows: NDArray[np.intp], block: Block) -> None:
        """Refuse local times that do not exist in the zone."""
        if self._clock.zone.fixed_ns is not None:
            return
        skipped = np.flatnonzero(self._clock.skipped(wall))
        if len(skipped):
            row = int(rows[skipped[0]])
            cell = " ".join(block.cell(row, index).strip() for index in self._plan.columns)
            raise FileRefused(
                f"line {block.lines[row]}: {quoted(cell)} does not exist in {self._clock.zone.name}, where clocks were "
                "put forward; a device that keeps winter time needs a fixed offset, such as --timezone +01:00"
            )
