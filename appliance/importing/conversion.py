"""Converts the rows of a table to readings, as a plan says."""

from __future__ import annotations

import numpy as np

from appliance.importing.bad_cells import BadCells
from appliance.importing.blocks import Block
from appliance.importing.collected import Collected
from appliance.importing.mixing import MixingGuard
from appliance.importing.numbers import CellState, read_values
from appliance.importing.options import ImportOptions
from appliance.importing.refusal import FileRefused
from appliance.importing.row_sources import RowSources
from appliance.importing.row_times import RowTimes
from appliance.importing.survey import TablePlan


class Converter:
    """Converts blocks to readings, in the order of the file."""

    def __init__(
        self, plan: TablePlan, options: ImportOptions, file_sensor: str, collected: Collected
    ) -> None:
        self.plan = plan
        self.row_count = 0
        self.bad = BadCells(skips=options.skips_bad_cells)
        self.failure: FileRefused | None = None
        """The error that `try_to_add` caught."""

        self._options = options
        self._collected = collected
        self._sources = RowSources(plan.columns, options, file_sensor, collected, self.bad)
        self._mixing = MixingGuard(plan, options)
        names = " + ".join(plan.layout.names[place] for place in plan.times.columns)
        self._times = RowTimes(plan.times, f"column {names or 'of times'}", self.bad)

    def add(self, block: Block) -> None:
        """Convert the rows of the next block."""
        sources = self._sources.number(block)
        times, is_good = self._times.read(block, sources)
        is_good &= self._sources.has_names(sources)
        self.row_count += int(is_good.sum())
        good = np.flatnonzero(is_good)
        self._mixing.check(block, good, sources, times)
        for number, column in enumerate(self.plan.columns.values):
            cells = block.columns[column.place]
            values = read_values(
                cells, self.plan.columns.decimal, takes_switches=self._options.takes_switches
            )
            where = f"column {column.name}"
            self.bad.refuse_cells(values.are(CellState.TEXT), cells, block, where, "is not a number")
            self.bad.refuse_cells(
                values.are(CellState.TOO_LARGE),
                cells,
                block,
                where,
                "is beyond 1.8e308, the largest number that is kept; write inf if you mean it",
            )
            if self._options.is_integer:
                self.bad.refuse_cells(
                    values.have_fractions(), cells, block, where, "is not a whole number of 64 bits"
                )
            self._collected.add(
                self._sources.series(sources[good], number), times[good], values.at(cells.rows[good])
            )

    def try_to_add(self, block: Block) -> None:
        """Convert the next block. Keep a FileRefused in `failure` instead of raising it."""
        try:
            self.add(block)
        except FileRefused as error:
            self.failure = error
