"""Surveys a whole table to decide how to read it."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import suppress
from datetime import datetime
from typing import Final

import numpy as np
from msgspec import Struct
from msgspec.structs import replace
from numpy.typing import NDArray

from appliance.names.from_tags import metric_name
from appliance.times.nanoseconds import SECOND_NS
from appliance.tools.importer.cells import has_digit, shapes_of
from appliance.tools.importer.numbers import GAPS, Kind, value_shape
from appliance.tools.importer.refusal import (
    SKIP_BAD,
    FileRefused,
    Remedy,
    Unreadable,
    another_table,
    listed,
    option_name,
    quoted,
)
from appliance.tools.importer.table.blocks import Block
from appliance.tools.importer.table.channels.by_header import (
    Channel,
    FoundTables,
    UnfitTimes,
    possible_tables,
)
from appliance.tools.importer.table.channels.by_rows import FurtherTimes
from appliance.tools.importer.table.channels.footers import Footers, find_footers, without_footers
from appliance.tools.importer.table.column_stats import ColumnStats, TableStats
from appliance.tools.importer.table.columns import (
    METRIC_NAMES,
    SENSOR_NAMES,
    ColumnPlan,
    ValueColumn,
    declared_columns,
    plan_columns,
    plan_wide_columns,
    split_columns,
)
from appliance.tools.importer.table.date_order import DateEvidence
from appliance.tools.importer.table.header_rows import names_time, units_in, words_of
from appliance.tools.importer.table.layout import Layout, TableForm
from appliance.tools.importer.table.options import ChannelKey, ImportOptions
from appliance.tools.importer.table.plain_form import with_usual_digits
from appliance.tools.importer.table.stacked import StackedTables
from appliance.tools.importer.table.time_plan import (
    END_TIMES,
    TimePlan,
    all_time_columns,
    channels_beside,
    find_time_columns,
    is_no_reading,
    plan_channel_times,
    plan_times,
    zone_note,
)
from appliance.tools.importer.table.written_times import is_clock, time_shape
from appliance.tools.importer.table.zones import zone_remedies
from appliance.tools.importer.time_format import format_remedies
from appliance.tools.importer.units_of_measure import is_same_unit, unit_after_in
from appliance.util.plural import counted

DAY_HOURS_MAX: Final = 25
"""The hours of the day on which clocks are put back."""

_OTHER_CLOCK: Final = re.compile(r"\d\d?(?:\D{0,3}\d|\D?[-–]\D?)\d.*")
"""Cells that may be times of day in an unknown form, such as `00 - 01` or `0930`."""

_PERIOD: Final = re.compile(r"(?:^| )\d\d?:\d\d-\d\d:\d\d$")


class TablePlan(Struct, frozen=True):
    """The decisions on how to read a table."""

    layout: Layout
    times: TimePlan
    columns: ColumnPlan
    note: str = ""
    """A doubt that the user should know of."""

    first_row: tuple[str, ...] = ()
    is_doubtful: bool = False
    """Whether the note says that readings are left out, or may get wrong times."""

    remedies: tuple[Remedy, ...] = ()
    """Options that leave out the columns that may belong to other times."""

    channels: tuple[TablePlan, ...] = ()
    """If groups of columns have their own times: a plan for each, which takes the place of this one."""

    channel_number: int | None = None
    """The position of this plan among the channels of its table, if that has any."""

    untimed: tuple[int, int] | None = None
    """The first line and the number of the rows that have numbers and no time."""

    may_be_note: bool = False
    """Whether this channel's times stand still as those of a note do."""

    @property
    def channel_key(self) -> ChannelKey:
        return self.layout.names, self.times.columns

    def reads_like(self, other: TablePlan) -> bool:
        """Return whether both plans make the same readings of a table, whatever they tell the user."""
        if len(self.channels) != len(other.channels):
            return False
        if not all(map(TablePlan.reads_like, self.channels, other.channels)):
            return False
        columns = replace(self.columns, reasons=other.columns.reasons)
        return (self.layout, self.times, columns) == (other.layout, other.times, other.columns)

    @property
    def may_have_periods(self) -> bool:
        """Whether the first row's time looks like `10:00-11:00`: it is read as a time with a UTC offset, but may be a
        period.
        """
        last = self.first_row[self.times.columns[-1]]
        return not self.times.time_format and _PERIOD.search(last) is not None

    def format_remedies(self, indexes: tuple[int, ...]) -> list[Remedy]:
        """Return --time and --time-format suggestions that read these columns together as the time."""
        return format_remedies(
            " ".join(self.first_row[index] for index in indexes), time_column=self._joined(indexes)
        )

    def _joined(self, indexes: tuple[int, ...]) -> str:
        return "+".join(option_name(self.layout.names, index) for index in indexes)

    def autumn_remedies(self, times: NDArray[np.int64]) -> list[Remedy]:
        """Return options to try, a time zone or --end-times, if the end of summer time may explain these duplicate
        times.
        """
        plan = self.times
        if (plan.zone_source != "--timezone" and not plan.abbreviation) or plan.has_only_dates:
            return []
        if (offset_ns := plan.zone.fixed_ns) is not None:
            return zone_remedies(times + offset_ns) or zone_remedies(times + offset_ns - 1)
        ends_repeat = any(
            datetime.fromtimestamp(second - 1, plan.zone.rule).fold
            > datetime.fromtimestamp(second, plan.zone.rule).fold
            for second in (times // SECOND_NS).tolist()
        )
        return [END_TIMES] if ends_repeat and not plan.counts_hours else []

    def clock_remedies(self, column_index: int) -> list[Remedy]:
        """Return options that use a column as the time of day, if the time column has only dates and its cells fit."""
        if not self.times.has_only_dates:
            return []
        indexes = (*self.times.columns, column_index)
        clock = self.first_row[column_index]
        is_known = is_clock(shapes_of([clock])[0]) or (clock.isdecimal() and len(clock) <= 2)
        if is_known and not self.times.time_format:
            return [Remedy(f"takes {quoted(clock)} for the time of day", time_column=self._joined(indexes))]
        return self.format_remedies(indexes) if is_known or _OTHER_CLOCK.fullmatch(clock) else []


class Survey:
    """Collects facts block by block, then decides by all of them."""

    def __init__(self, layout: Layout, options: ImportOptions, now_unix_nano: int) -> None:
        self.rows_left_out = 0
        """The number of rows without readings: titles, comments, units, totals."""

        self.stacked = StackedTables(layout)
        self._layout = layout
        self._names = frozenset(layout.repeated_names or layout.names)
        self._options = options
        self._now_unix_nano = now_unix_nano
        self._stats = self._empty_stats(frozenset())
        self._time_columns: tuple[int, ...] = ()
        self._first_row: tuple[str, ...] = ()
        self._remark: tuple[int, str] | None = None
        self._footers: Footers = {}
        self._untimed_count = 0
        self._first_untimed_line = 0
        self._undated_hour: tuple[int, str] | None = None
        """The line and the cell of the first row without a date whose number may be an hour, or else a total."""

        self._units: dict[int, dict[str, int]] = {}
        """The units that rows without a time give to each column, each with its first line."""

        self._channels: dict[Channel, DateEvidence] = {}
        """The channels beside that of the time columns."""

        self._further: dict[Channel, FurtherTimes] = {}
        """The rows' evidence on those channels, and on the other times that numbers follow."""

        self._differing: set[Channel] = set()
        """The channels that have had other times than the time columns."""

        self._dates = DateEvidence(now_unix_nano)

    def only_readings(self, block: Block, *, is_unfinished: bool) -> Block:
        """Drop and count the rows that are no data, such as comments, totals and repeated headers.

        The first block also decides which columns hold the times. Its last row has no say if it may be cut off.
        """
        if not self._time_columns:
            whole = block.at(range(block.row_count - 1)) if is_unfinished and block.row_count > 1 else block
            self._find_times(whole)
        if self._footers:
            block = without_footers(block, self._footers)
        self.stacked.add(block, self._time_columns[0])
        for further in self._further.values():
            further.add(block)
        if self._layout.form is TableForm.PLAIN:
            index = [name.casefold() for name in self._layout.names].index("value")
            block.columns[index] = with_usual_digits(block.columns[index])
        column = block.columns[self._time_columns[0]]
        cells = column.cells
        # Fast path: all cells begin with a digit, so each counts as a time.
        if cells and min(cells) >= "0" and max(cells)[0] <= "9":
            return block
        others = {
            cell
            for cell in cells
            if not cell[:1].isdigit() and (is_no_reading(cell.strip()) or cell.strip() in self._names)
        }
        if not others:
            return block
        kept = []
        filled = [index for index, other in enumerate(block.columns) if other.cells != [""]]
        for index, cell in enumerate(column.by_row()):
            if cell not in others or (
                not cell.lstrip().startswith("#") and self._is_row_of_channel(block, index)
            ):
                kept.append(index)
            elif any(block.cell(index, column_index).strip() for column_index in filled):
                self._leave_out(block, index)
        return block.at(kept)

    def _find_times(self, block: Block) -> None:
        layout, options = self._layout, self._options
        stats, own = self._own_times(block)
        time_indexes = {index for indexes in all_time_columns(layout, stats, options) for index in indexes}
        # A text reading or a sensor's name may follow one that looks like a date.
        footers = find_footers(block, time_indexes - declared_columns(layout, options))
        if any(index not in own for _, index in footers):
            # If only the footer tells two columns of times apart, the one without it stays the choice.
            with suppress(FileRefused):
                stats, own = self._own_times(without_footers(block, footers))
                self._footers = footers
        self._time_columns = own
        channels = channels_beside(layout, stats, own, options)
        possible = possible_tables(layout, stats, own, all_time_columns(layout, stats, options), options)
        by_times = {channel.times: channel for channel in (*possible, *channels)}
        self._further = {channel: FurtherTimes(own, channel) for channel in by_times.values()}
        self._channels = {channel: DateEvidence(self._now_unix_nano) for channel in channels}
        self._stats = self._empty_stats(frozenset((own[0], *(channel.times[0] for channel in channels))))

    def _own_times(self, block: Block) -> tuple[TableStats, tuple[int, ...]]:
        stats = self._empty_stats(frozenset())
        stats.add(block)
        return stats, find_time_columns(self._layout, stats, block, self._options)

    def add(self, block: Block) -> None:
        """Update the column statistics and the evidence on the date order with the next block."""
        self._stats.add(block)
        self._remark = self._remark or block.remark
        self._first_row = self._first_row or tuple(cell.strip() for cell in block.row(0))
        self._add_dates(self._dates, block, self._time_columns)
        for channel, dates in self._channels.items():
            self._add_dates(dates, block, channel.times)
            if channel not in self._differing and self._has_other_times(block, channel):
                self._differing.add(channel)

    def _add_dates(self, dates: DateEvidence, block: Block, indexes: tuple[int, ...]) -> None:
        if not (self._options.dates or self._options.time_format) and self._needs_order(indexes):
            dates.add(block, indexes)

    def _needs_order(self, indexes: tuple[int, ...]) -> bool:
        return any(
            shape and shape.needs_order for shape in map(time_shape, self._stats.columns[indexes[0]].shapes)
        )

    def plan(self) -> TablePlan:
        """Decide from the statistics how to read the times and columns.

        Raises FileRefused if impossible or ambiguous.
        """
        names = self._layout.names
        clocks = self._stats.columns[self._time_columns[-1]].shapes
        if self._undated_hour and any(shape.strip().isdecimal() for shape in clocks):
            raise _no_date(*self._undated_hour)
        order, note = (self._options.dates, "") if self._options.dates else self._dates.decide()
        times = plan_times(self._layout, self._stats, self._time_columns, order, self._options)
        self._check_no_further_table(times)
        if self._layout.sensors:
            columns = plan_wide_columns(names, self._layout.sensors, self._stats, self._options)
        else:
            columns = plan_columns(self._layout, self._stats, times, self._options)
        if self._layout.form is TableForm.OTHER:
            columns = replace(
                columns, values=tuple(self._with_unit(column, columns) for column in columns.values)
            )
        doubt, remedies = self._check_side_by_side(columns)
        notes = [note, doubt, zone_note(times, self._options)]
        if noted := sorted(indexes[-1] for header, indexes in self._options.noted_times if header == names):
            notes.append(
                f"warning: the times in {listed(quoted(option_name(names, index)) for index in noted)} repeat or are "
                "doubtful, so no reading gets them"
            )
        if self._footers:
            (line, _), footer = min(self._footers.items())
            notes.append(f"text below the times is skipped, such as {quoted(footer)} in line {line}")
        if self._remark:
            notes.append(
                f"text beyond the named columns is skipped, such as {quoted(self._remark[1])} "
                f"in line {self._remark[0]}"
            )
        if self._untimed_count:
            notes.append(
                f"warning: {counted(self._untimed_count, 'row has', 'rows have')} numbers and no time, "
                f"the first in line {self._first_untimed_line}, "
                f"and {'is' if self._untimed_count == 1 else 'are'} skipped"
            )
        clock_names = [
            names[column.column_index]
            for column in columns.values
            if is_clock(shapes_of([names[column.column_index]])[0])
        ]
        has_clock_names = times.has_only_dates and len(clock_names) > 1
        if has_clock_names:
            notes.append(
                f"warning: {len(clock_names)} columns are named like times of day, such as {quoted(clock_names[0])}. "
                "Each becomes a series, with its readings at 00:00. No option joins them: for one series, rearrange "
                "the table to a row for each time"
            )
        plan = TablePlan(
            self._layout,
            times,
            columns,
            first_row=self._first_row,
            remedies=remedies,
            untimed=(self._first_untimed_line, self._untimed_count) if self._untimed_count else None,
        )
        if self._differing:
            plan = replace(plan, channels=tuple(self._plan_channels(plan)))
            notes += [channel.note for channel in plan.channels]
        if plan.may_have_periods:
            notes.append(
                f"warning: {quoted(self._first_row[times.columns[-1]])} is read as a time and its offset from UTC; "
                "a period needs a --time-format that ends in %H:%M-%H:%M"
            )
        loses_rows = (
            bool(self._untimed_count or self._layout.unread_rows) and not self._options.skips_bad_cells
        )
        is_doubtful = bool(doubt or noted) or loses_rows or has_clock_names or plan.may_have_periods
        return replace(plan, note="; ".join(filter(None, dict.fromkeys(notes))), is_doubtful=is_doubtful)

    def _check_no_further_table(self, times: TimePlan) -> None:
        names = self._layout.names
        if keys := frozenset(
            (names, channel.times)
            for channel, further in self._further.items()
            if channel not in self._channels and further.shows_table(times, names)
        ):
            raise FoundTables(keys)

    def _is_row_of_channel(self, block: Block, row: int) -> bool:
        cells = (block.cell(row, channel.times[0]).strip() for channel in self._channels)
        return any(cell not in self._names and has_digit(cell) for cell in cells)

    def _has_other_times(self, block: Block, channel: Channel) -> bool:
        """Return whether a channel's times differ from the cells of the time columns, apart from gaps."""
        return len(channel.times) != len(self._time_columns) or any(
            other.strip() != own.strip() and other.strip().lower() not in GAPS
            for first, second in zip(self._time_columns, channel.times, strict=True)
            for own, other in zip(block.columns[first].by_row(), block.columns[second].by_row(), strict=True)
        )

    def _plan_channels(self, whole: TablePlan) -> Iterator[TablePlan]:
        """Split a plan by channels. Their series keep the names that they have in the whole table."""
        if len({metric_name(column.name) for column in whole.columns.values}) < len(whole.columns.values):
            raise FileRefused("two columns of numbers would be one series", hint="--leave-out skips one")
        beside = [channel for channel in self._channels if channel in self._differing]
        number_of = {index: number for number, channel in enumerate(beside, 1) for index in channel.members}
        time_indexes = {index for channel in beside for index in channel.times}
        first, *others = split_columns(whole.columns, number_of, time_indexes)
        yield replace(whole, columns=first, channel_number=0)
        unfit: dict[ChannelKey, FileRefused] = {}
        for number, (channel, columns) in enumerate(zip(beside, others, strict=True), 1):
            may_be_note = self._further[channel].may_be_note(whole.times)
            try:
                order, note = self._order_of(channel, whole.times)
                times = plan_channel_times(
                    self._layout, self._stats, channel.times, whole.times, order, self._options
                )
            except FileRefused as refusal:
                # Unless the header shows a second table, these times may be notes.
                if not may_be_note and (self._layout.names, channel.times) not in self._options.table_times:
                    raise
                unfit[self._layout.names, channel.times] = refusal
                continue
            yield TablePlan(
                self._layout,
                times,
                columns,
                note,
                self._first_row,
                channel_number=number,
                may_be_note=may_be_note,
            )
        if unfit:
            raise UnfitTimes(next(iter(unfit.values())), frozenset(unfit))

    def _order_of(self, channel: Channel, first: TimePlan) -> tuple[str, str]:
        """Return the order in a channel's dates, and a note. If they leave a doubt, the first channel decides."""
        try:
            return (first.order, "") if self._options.dates else self._channels[channel].decide()
        except FileRefused:
            if self._needs_order(self._time_columns):
                return first.order, ""
            if order := self._further[channel].order_by_rows(first):
                return (
                    order,
                    f"the dates in column {channel.times[0] + 1} are read as {order}, which fits their rows",
                )
            raise

    def _check_side_by_side(self, columns: ColumnPlan) -> tuple[str, tuple[Remedy, ...]]:
        """Return a warning and its remedy if readings follow other times, of which the header makes no channel."""
        names, own = self._layout.names, self._time_columns[0]
        in_channels = {index for channel in self._channels for index in (*channel.times, *channel.members)}
        values = {column.column_index for column in columns.values} - in_channels
        own_words = words_of(names[own]) if self._layout.header_line else None
        starts = {own} | {
            index
            for index, reason in zip(columns.left_out, columns.reasons, strict=False)
            if index not in in_channels
            and (reason == "times" or (reason and words_of(names[index]) == own_words))
        }
        # Numbers that an option leaves out still stand between two tables.
        numbers = {
            index for index, stats in enumerate(self._stats.columns) if stats.shapes_of_kind(Kind.NUMBER)
        }.difference(self._time_columns)
        tables: list[list[int]] = []
        for index in sorted(starts | values | numbers):
            # Times without numbers between them, such as `From` and `To`, belong to one table.
            if not tables or (index in starts and tables[-1][-1] not in starts):
                tables.append([])
            tables[-1].append(index)
        others = [
            indexes
            for indexes in tables
            if own not in indexes and indexes[0] in starts and values.intersection(indexes)
        ]
        foreign = [index for table in others for index in table if index in values]
        if not foreign or self._options.takes_plain_form(names):
            return "", ()
        foreign_names = [names[index] for index in foreign]
        text = f"{listed(map(quoted, foreign_names))} may belong to the times in column {others[0][0] + 1}"
        shares_names = not {names[index] for index in values.difference(foreign)}.isdisjoint(foreign_names)
        leaving_out = Remedy(
            "give each table its own --sensor, because their columns have the same names"
            if shares_names
            else "",
            left_out=tuple(f"column {index + 1}" for index in foreign),
        )
        advice = "if so, import each table separately, with --time and --leave-out"
        return f"warning: {text}; {advice}", (leaving_out,)

    def check_has_times(self) -> None:
        """Raise FileRefused if rows with numbers were skipped for lack of a time.

        It is called if no data row was found.
        """
        if self._untimed_count:
            untimed = counted(self._untimed_count, "row with numbers has", "rows with numbers have")
            raise FileRefused(f"its {untimed} no time")

    def _with_unit(self, column: ValueColumn, columns: ColumnPlan) -> ValueColumn:
        """Return the column with its unit taken from unit rows within the table.

        Raises Unreadable if the unit changes.
        """
        units = {} if column.suffix else self._units.get(column.column_index, {})
        first = next(iter(units), "")
        for unit, line in units.items():
            if not is_same_unit(first, unit):
                name = quoted(self._layout.names[column.column_index])
                raise Unreadable(
                    f"line {line}: the unit of column {name} changes from {first} to {unit}: make a file of each part",
                    Remedy(left_out=(self._layout.names[column.column_index],)),
                )
        in_name = "" if columns.unit_columns or self._layout.sensors else unit_after_in(column.name)
        return replace(column, unit=column.unit or first or in_name)

    def _leave_out(self, block: Block, index: int) -> None:
        """Count a row without a reading. Raise FileRefused if it is the header of another table."""
        names = self._layout.repeated_names or self._layout.names
        cell = block.cell(index, self._time_columns[0]).strip()
        if cell and cell in self._names and (cell == names[self._time_columns[0]] or not is_no_reading(cell)):
            row = tuple(field.strip() for field in block.row(index))
            if row[1 : len(names)] != names[1:]:
                raise another_table(block.lines[index])
        if not cell:
            self._note_untimed(block, index)
        self.rows_left_out += 1

    def _note_untimed(self, block: Block, index: int) -> None:
        """Handle a row with an empty time cell: count it if it has numbers, else record its units.

        Raises Unreadable if it has a time of day and lacks only the date.
        """
        if not any(value_shape(shape.strip()).kind is Kind.NUMBER for shape in shapes_of(block.row(index))):
            for column_index, unit in units_in([cell.strip() for cell in block.row(index)]).items():
                self._units.setdefault(column_index, {}).setdefault(unit, block.lines[index])
            return
        if self._options.left_out and not any(
            value_shape(shape.strip()).kind is Kind.NUMBER and not self._options.leaves_out(name, column)
            for column, (name, shape) in enumerate(
                zip(self._layout.names, shapes_of(block.row(index)), strict=True)
            )
        ):
            return
        clock = block.cell(index, self._time_columns[-1]).strip()
        if not self._options.skips_bad_cells:
            if is_clock(shapes_of([clock])[0]):
                raise _no_date(block.lines[index], clock)
            if len(clock) <= 2 and clock.isdecimal() and int(clock) <= DAY_HOURS_MAX:
                self._undated_hour = self._undated_hour or (block.lines[index], clock)
        self._untimed_count += 1
        self._first_untimed_line = self._first_untimed_line or block.lines[index]

    def _empty_stats(self, time_indexes: frozenset[int]) -> TableStats:
        """Create empty column statistics, which track number ranges for `time_indexes` and for columns named like
        times.
        """
        names = self._layout.names
        chosen = self._options.time_column.casefold()
        may_be_times = time_indexes | frozenset(
            index
            for index, name in enumerate(names)
            if names_time(name) or (chosen and name.casefold() == chosen)
        )
        key_names = SENSOR_NAMES | METRIC_NAMES
        counted = {index for index, name in enumerate(names) if name.casefold() in key_names}
        if counted:
            counted |= may_be_times
        columns = [ColumnStats(counts_cells=index in counted) for index in range(len(names))]
        return TableStats(columns, may_be_times, self._now_unix_nano)


def _no_date(line: int, clock: str) -> Unreadable:
    return Unreadable(
        f"line {line}: the row has the time of day {quoted(clock)} and no date: fill in the dates", SKIP_BAD
    )
