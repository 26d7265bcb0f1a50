"""Surveys a whole table to decide how to read it."""

from __future__ import annotations

from dataclasses import dataclass

from appliance.importing.blocks import Block
from appliance.importing.columns import ColumnPlan, plan_columns, plan_wide_columns
from appliance.importing.facts import ColumnFacts, TableFacts
from appliance.importing.layout import Layout, names_time
from appliance.importing.options import ImportOptions
from appliance.importing.refusal import FileRefused
from appliance.importing.time_plan import TimePlan, find_time_columns, is_no_reading, plan_times


@dataclass(frozen=True, slots=True)
class TablePlan:
    """The decisions on how to read a table."""

    layout: Layout
    times: TimePlan
    columns: ColumnPlan


class Survey:
    """Collects facts block by block, then decides by all of them."""

    def __init__(self, layout: Layout, options: ImportOptions, now_unix_nano: int) -> None:
        self.rows_left_out = 0
        """The number of rows without readings: titles, comments, units, totals."""

        self.zero_count = 0
        self._layout = layout
        self._options = options
        self._now_unix_nano = now_unix_nano
        self._facts = self._no_facts()
        self._time_columns: tuple[int, ...] = ()

    def only_readings(self, block: Block) -> Block:
        """Return the rows that hold readings, and count the others.

        The first block decides which columns hold the times.
        """
        if not self._time_columns:
            facts = self._no_facts()
            facts.add(block)
            self._time_columns = find_time_columns(self._layout.names, facts, self._options)
        column = block.columns[self._time_columns[0]]
        cells = column.cells
        name = self._layout.names[self._time_columns[0]]
        # Fast path: all cells begin with a digit, so each counts as a time.
        if cells and min(cells) >= "0" and max(cells)[0] <= "9":
            return block
        others = {
            cell
            for cell in cells
            if not cell[:1].isdigit() and (is_no_reading(cell.strip()) or cell.strip() == name)
        }
        if not others:
            return block
        kept = []
        for place, cell in enumerate(column.by_row()):
            if cell not in others:
                kept.append(place)
            else:
                self._leave_out(block, place)
        return block.at(kept)

    def add(self, block: Block) -> None:
        """Add the facts of the next block."""
        self._facts.add(block)

    def plan(self) -> TablePlan:
        """Return how to read the table. Raise FileRefused if there is no way, or more than one."""
        names = self._layout.names
        if not self._time_columns:
            raise FileRefused("it has a header and no readings")
        times = plan_times(names, self._facts, self._time_columns, self._options)
        if self._layout.sensors:
            columns = plan_wide_columns(names, self._layout.sensors, self._facts, self._options)
        else:
            columns = plan_columns(names, self._facts, times, self._options)
        return TablePlan(self._layout, times, columns)

    def _leave_out(self, block: Block, place: int) -> None:
        """Count a row without a reading. Raise FileRefused if it is the header of another table."""
        row = [cell.strip() for cell in block.row(place)]
        if not any(row):
            return
        names = self._layout.names
        time_column = self._time_columns[0]
        if names[time_column] and row[time_column] == names[time_column] and row[1:] != list(names[1:]):
            raise FileRefused(
                f"line {block.lines[place]}: another table begins here, with other columns: make a file of each"
            )
        self.rows_left_out += 1

    def _no_facts(self) -> TableFacts:
        names = self._layout.names
        chosen = self._options.time_column.casefold()
        may_be_times = frozenset(
            place
            for place, name in enumerate(names)
            if names_time(name) or (chosen and name.casefold() == chosen)
        )
        return TableFacts([ColumnFacts() for _ in names], may_be_times, self._now_unix_nano)
