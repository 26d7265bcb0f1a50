"""Converts the rows of a table to readings, as a plan says."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Final, NamedTuple

import numpy as np
from msgspec.structs import replace
from numpy.typing import NDArray

from appliance.tools.importer.bad_cells import BadCells
from appliance.tools.importer.cells import Distinct, has_digit, repeated_cell
from appliance.tools.importer.collected import Collected
from appliance.tools.importer.conflicts import Trace
from appliance.tools.importer.numbers import GAPS, CellState, read_values
from appliance.tools.importer.refusal import column_label, quoted
from appliance.tools.importer.table.blocks import Block
from appliance.tools.importer.table.columns import Holds
from appliance.tools.importer.table.layout import TableForm
from appliance.tools.importer.table.mixed_cells import Guesses, mark_texts
from appliance.tools.importer.table.mixing import DeviceGuard, MixingGuard, TurnGuard
from appliance.tools.importer.table.options import ImportOptions
from appliance.tools.importer.table.row_sources import Origins, RowSources
from appliance.tools.importer.table.row_times import RowTimes
from appliance.tools.importer.table.short_rows import ShortRows
from appliance.tools.importer.table.stated_zone import ZoneDoubt
from appliance.tools.importer.table.survey import TablePlan
from appliance.tools.importer.table.time_plan import is_no_reading
from appliance.tools.importer.table.zones import FirstPass
from appliance.util.plural import counted

_BOOLEANS: Final = {"true": "1", "True": "1", "TRUE": "1", "false": "0", "False": "0", "FALSE": "0"}

FirstPasses = Mapping[tuple[int, ...], Mapping[int, FirstPass]]
"""For the columns of a time, how to read the sources that begin in a repeated hour."""


class FileImport(NamedTuple):
    """The state that the converters of all tables of one file share."""

    options: ImportOptions
    file_sensor: str
    collected: Collected
    bad: BadCells
    origins: Origins
    first_passes: FirstPasses


class Converter:
    """Converts blocks to readings, in the order of the file."""

    def __init__(self, plan: TablePlan, file: FileImport, bad_times: BadCells | None = None) -> None:
        """Prepare to convert one table. `bad_times` takes its unreadable times in place of `file.bad`."""
        options, file_sensor, collected, bad, origins, first_passes = file
        self.plan = plan
        self.row_count = 0
        self.bad = bad
        self.is_doubtful = False
        """Whether `finish` has found that a series may mix devices, or get wrong times."""

        self._options = options
        self._collected = collected
        self._sources = RowSources(
            plan.columns,
            options,
            file_sensor,
            collected,
            bad,
            origins,
            is_plain=plan.layout.form is TableForm.PLAIN,
        )
        self._mixing = MixingGuard(plan, options)
        self._devices = DeviceGuard(plan, options)
        self._turns = TurnGuard(plan, options)
        self._guesses = Guesses(collected)
        self._short_rows = ShortRows(plan)
        names = " + ".join(plan.layout.names[index] for index in plan.times.columns)
        self._times = RowTimes(
            plan.times,
            column_label(names or "of times"),
            bad_times or bad,
            self._is_blank,
            first_passes=first_passes.get(plan.times.columns),
        )

    def add(self, block: Block) -> None:
        """Parse the times and values of the next block, and add them to the import as readings."""
        if not self.plan.columns.values:
            return
        self._short_rows.check(block)
        sources = self._sources.number(block)
        times, is_good = self._times.read(block, sources)
        is_good &= self._sources.has_names(sources)
        self.row_count += int(is_good.sum())
        good = np.flatnonzero(is_good)
        self._mixing.check(block, good, sources, times)
        self._devices.add(block, good, sources, times)
        self._sources.note_times(sources[good], times[good])
        numbers: dict[int, NDArray[np.float64]] = {}
        for number, column in enumerate(self.plan.columns.values):
            cells = block.columns[column.column_index]
            if cells.cells == [""]:
                self._collected.gap_count += len(good)
                continue
            series = self._sources.series(sources[good], number)
            if self.plan.channel_number:
                self._collected.note_channel(series, self.plan.channel_key)
            if self._collected.trace:
                self._trace(self._collected.trace, block, cells, good, series, times[good])
            if column.holds is Holds.TEXT:
                is_text = np.array([bool(cell) for cell in cells.cells])[cells.rows[good]]
                self._collected.gap_count += int((~is_text).sum())
                self._add_texts(series[is_text], times, cells, good[is_text])
                continue
            if column.is_boolean:
                cells = Distinct([_BOOLEANS.get(cell, cell) for cell in cells.cells], cells.rows)
            decimal = self.plan.columns.decimal
            if column.suffix:
                cells, decimal = column.suffix.strip(cells), column.suffix.decimal
            values = read_values(cells, decimal, takes_switches=self._options.takes_switches)
            if self.plan.columns.gap_number is not None:
                values.state[values.numbers == self.plan.columns.gap_number] = CellState.GAP
            if self.plan.layout.may_be_export and not self._options.is_integer and "nan" in cells.cells:
                # An export spells a stored NaN so. It is a reading, which ends the value before it.
                is_nan = np.array([cell == "nan" for cell in cells.cells])
                values.numbers[is_nan], values.state[is_nan] = np.nan, CellState.NUMBER
            where = column_label(column.name)
            if column.holds is Holds.BOTH:
                mark_texts(cells, values)
                self._guesses.add(Distinct(cells.cells, cells.rows[good]), values, series)
                is_text = values.are(CellState.TEXT)[cells.rows[good]]
                self._add_texts(self._collected.text_series_of(series[is_text]), times, cells, good[is_text])
            else:
                self.bad.refuse_cells(values.are(CellState.TEXT), cells, block, where, "is not a number")
                self.bad.without_reading_count += _count_words(cells, values.are(CellState.TEXT))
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
            self._collected.add(series, times[good], values.at(cells.rows[good]))
            if self._turns.wants(number):
                numbers[number] = np.where(values.are(CellState.NUMBER), values.numbers, np.nan)[
                    cells.rows[good]
                ]
        self._turns.add(block, good, sources, times, numbers)

    def _trace(
        self,
        trace: Trace,
        block: Block,
        cells: Distinct[str],
        rows: NDArray[np.intp],
        series: NDArray[np.uint32],
        times: NDArray[np.int64],
    ) -> None:
        """Record which of these rows give the traced reading a value."""
        for index in np.flatnonzero(times == trace.time_unix_nano).tolist():
            row = int(rows[index])
            cell = cells.cells[cells.rows[row]].strip()
            if self._collected.series[series[index]].key[:2] == trace.names and cell.lower() not in GAPS:
                trace.add(cell, block.lines[row], self.plan.layout.separator.join(block.row(row)))

    def _is_blank(self, block: Block, row: int) -> bool:
        return all(
            block.cell(row, column.column_index).strip().lower() in GAPS
            for column in self.plan.columns.values
        )

    def _add_texts(
        self,
        series: NDArray[np.uint32],
        times: NDArray[np.int64],
        cells: Distinct[str],
        rows: NDArray[np.intp],
    ) -> None:
        """Add the cells at `rows` as text readings. `series` has the series index of each of these rows."""
        if len(rows):
            self._collected.add_texts(series, times[rows], Distinct(cells.cells, cells.rows[rows]).by_row())

    def zone_doubts(self) -> list[ZoneDoubt]:
        return [doubt] if (doubt := self._times.zone_check.doubt) else []

    def first_passes(self) -> FirstPasses:
        return {self.plan.times.columns: found} if (found := self._times.first_passes()) else {}

    def finish(self) -> tuple[str, ...]:
        """Run the checks that need all rows, and return notes for the user, some of them "". Raises FileRefused."""
        warnings = (*self._devices.finish(), *self._times.warnings())
        self._turns.finish()
        self.is_doubtful = bool(warnings)
        return (
            *warnings,
            self._sources.check_spans(),
            self._short_rows.note(),
            self._times.bare_date_note() if self.plan.layout.form is TableForm.OTHER else "",
            *self._times.notes(),
            *self._guesses.notes(),
        )


class ChannelConverter:
    """Converts a table whose channels have their own times. A channel has only the rows in which it has a time."""

    def __init__(self, plan: TablePlan, file: FileImport) -> None:
        self.plan = plan
        self.row_count = 0
        self._skips_bad = file.options.skips_bad_cells
        self.bad_times = BadCells(skips=True)
        self._untimed = BadCells(skips=True)
        self._converters = [
            Converter(channel, file, self.bad_times if number else None)
            for number, channel in enumerate(plan.channels)
            if channel.columns.values
        ]

    def add(self, block: Block) -> None:
        self.row_count += block.row_count
        for converter in self._converters:
            plan = converter.plan
            has_time = _filled(block.columns[plan.times.columns[0]])
            has_value = np.any(
                [_filled(block.columns[column.column_index]) for column in plan.columns.values], axis=0
            )
            if plan.times.dated_clock is not None:
                has_time &= _filled(block.columns[plan.times.columns[-1]])
            if (lost := np.flatnonzero(has_value & ~has_time)).size:
                name = quoted(plan.columns.values[0].name)
                self._untimed.refuse(block.lines[lost[0]], f"where {name} has no time", lost.size)
            if has_time.all():
                converter.add(block)
            elif has_time.any():
                converter.add(_channel_rows(block, plan, np.flatnonzero(has_time)))

    @property
    def is_doubtful(self) -> bool:
        """Whether rows are left out unasked, or a channel is doubtful."""
        loses_rows = bool(self.bad_times.count or self._untimed.count) and not self._skips_bad
        return loses_rows or any(converter.is_doubtful for converter in self._converters)

    def zone_doubts(self) -> list[ZoneDoubt]:
        return [doubt for converter in self._converters for doubt in converter.zone_doubts()]

    def first_passes(self) -> FirstPasses:
        return {key: found for each in self._converters for key, found in each.first_passes().items()}

    def finish(self) -> Iterator[str]:
        for converter in self._converters:
            yield from converter.finish()
        if count := self.bad_times.count + self._untimed.count:
            yield (
                f"warning: {counted(count, 'row of channels has', 'rows of channels have')} "
                f"no time that can be read, and {'is' if count == 1 else 'are'} skipped, "
                f"such as {(self.bad_times.listed or self._untimed.listed)[0]}"
            )


def _count_words(cells: Distinct[str], is_text: NDArray[np.bool_]) -> int:
    """Count the rows whose cell is a text without any digit."""
    words = [index for index in np.flatnonzero(is_text).tolist() if not has_digit(cells.cells[index])]
    return int(np.bincount(cells.rows)[words].sum()) if words else 0


def _filled(column: Distinct[str]) -> NDArray[np.bool_]:
    cells = (cell.strip().lower() for cell in column.cells)
    return np.array([cell not in GAPS and not is_no_reading(cell) for cell in cells], np.bool_)[column.rows]


def _channel_rows(block: Block, plan: TablePlan, rows: NDArray[np.intp]) -> Block:
    """Return some rows with only one channel's cells. Copying all cells for each channel would take quadratic time."""
    used = [*plan.times.columns, *plan.columns.keys, *plan.columns.left_out]
    used += [column.column_index for column in plan.columns.values]
    used += [column.column_index for column in plan.columns.unit_columns]
    if plan.times.dated_clock is not None:
        used.append(plan.times.dated_clock)
    columns = [repeated_cell("", len(rows))] * len(block.columns)
    for index in used:
        columns[index] = block.columns[index].at(rows)
    return replace(block, columns=columns, lines=[block.lines[row] for row in rows.tolist()])
