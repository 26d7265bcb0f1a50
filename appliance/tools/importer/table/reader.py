"""Reads the tables of readings in a text file, such as CSV. Only InfluxDB puts several into one file.

The file is converted speculatively, by the plan that its first block suggests. If the whole file leads to another plan,
it is read a second time by that one. So no decision depends on the position of a cell in the file.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager
from pathlib import Path
from typing import Final, NamedTuple

from msgspec import Struct, field
from msgspec.structs import replace

from appliance.tools.importer.bad_cells import BadCells
from appliance.tools.importer.collected import Collected
from appliance.tools.importer.opening import OpenText, encoding_of, open_text
from appliance.tools.importer.refusal import (
    ON_OFF,
    SKIP_BAD,
    FileRefused,
    NoTable,
    Remedy,
    Unreadable,
    listed,
    quoted,
)
from appliance.tools.importer.table.blocks import Block, read_blocks
from appliance.tools.importer.table.channels.by_header import FoundTables, UnfitTimes
from appliance.tools.importer.table.columns import check_named_columns
from appliance.tools.importer.table.conversion import ChannelConverter, Converter, FileImport, FirstPasses
from appliance.tools.importer.table.influx_tables import influx_layout, read_tables
from appliance.tools.importer.table.layout import (
    Layout,
    TableForm,
    find_layout,
    plain_layout,
    split_beginning,
)
from appliance.tools.importer.table.options import ImportOptions
from appliance.tools.importer.table.stated_zone import ZoneDoubt
from appliance.tools.importer.table.survey import Survey, TablePlan
from appliance.util.plural import counted

HEAD_CHARACTERS: Final = 1 << 16
"""How much of a file's start decides its separator and header."""

HEAD_LINES_MIN: Final = 5
"""The beginning has at least this many filled lines, because a header with thousands of series is longer than
HEAD_CHARACTERS."""

HEAD_EMPTY_LINES_MAX: Final = 1 << 21
"""Bounds the memory for a file that starts with nothing but empty lines."""

_FILLED_LINE: Final = re.compile(r"[^\s,;].*")

Progress = Callable[[int], None]
"""A callback that gets the number of bytes read so far. It starts again at 0 if the file is read a second time."""


class Grid(NamedTuple):
    """The known properties of a file that was made of a sheet."""

    separator: str
    width: int
    """The number of cells in the longest row. Cells beside the header are not read."""


class TableReport(Struct, frozen=True):
    """The result of reading a file."""

    plans: tuple[TablePlan, ...]
    """The plan of each table that has rows, or of each of its channels."""

    encoding: str
    row_count: int
    """The number of rows with a valid time."""

    rows_left_out: int
    """The number of rows without readings: titles, comments, units, totals."""

    zero_count: int
    bad: BadCells
    bad_channel_times: tuple[BadCells, ...]
    """The unreadable times of further channels, which are left out without --skip-bad too."""

    notes: tuple[str, ...]
    """Further things that the user should know."""

    is_doubtful: bool
    """Whether a note says that readings are left out, or may get a wrong time or series."""

    zone_doubts: tuple[ZoneDoubt, ...]


def read_table(
    path: Path,
    collected: Collected,
    options: ImportOptions,
    *,
    file_sensor: str,
    now_unix_nano: int,
    on_progress: Progress,
    grid: Grid | None = None,
) -> TableReport:
    """Read a whole file into `collected`. Raise FileRefused if it cannot be read, or can be read in two ways."""
    collected.begin_source()
    source = _TableFile(path, options, file_sensor, now_unix_nano, on_progress, grid)
    return _read_optional(source, collected)


def check_is_table(path: Path, options: ImportOptions, grid: Grid) -> None:
    """Raise NoTable if the beginning of a sheet's file has no row with a time."""
    with open_text(path) as text:
        _first_layout(text, options, grid)


def _first_layout(text: OpenText, options: ImportOptions, grid: Grid | None) -> Layout:
    """Read the start of a file, and detect the separator and header of its first table."""
    head: list[str] = []
    filled_count = 0
    while filled_count < HEAD_LINES_MIN and (more := text.read(HEAD_CHARACTERS)):
        if text.line_count - more.count("\n") > HEAD_EMPTY_LINES_MAX:
            raise FileRefused(f"it begins with more than {HEAD_EMPTY_LINES_MAX} empty lines: delete them")
        head.append(more if _FILLED_LINE.search(more) or not head else "\n" * more.count("\n"))
        filled_count += len(_FILLED_LINE.findall(more))
    beginning = "".join(head)
    layout = plain_layout(beginning, options)
    if layout is None:
        separator, rows = split_beginning(beginning, grid.separator if grid else "")
        layout = influx_layout(rows, separator) or find_layout(rows, separator, options)
    if grid and not layout.sensors:
        return replace(layout, names=layout.names + ("",) * (grid.width - len(layout.names)))
    return layout


class _TableFile(Struct, frozen=True):
    """A file, and what is needed to read it."""

    path: Path
    options: ImportOptions
    file_sensor: str
    """The sensor name for a file that names no sensor."""

    now_unix_nano: int
    on_progress: Progress
    grid: Grid | None
    optional_names: set[str] = field(default_factory=set)
    """The optional columns that any pass has begun to convert."""


def _read_optional(source: _TableFile, collected: Collected) -> TableReport:
    """Read a file. If it is refused with its optional columns, read it again without them."""
    try:
        return _read_channels(source, collected)
    except FileRefused as error:
        if not source.optional_names:
            raise
        refusal = error
    collected.undo_source()
    options = replace(source.options, skips_optional_columns=True)
    try:
        report = _read_channels(replace(source, options=options), collected)
    except FileRefused:
        raise refusal from None
    note = f"warning: {listed(map(quoted, sorted(source.optional_names)))} cannot be read: {refusal}"
    return replace(report, notes=(*report.notes, note), is_doubtful=True)


def _read_channels(source: _TableFile, collected: Collected) -> TableReport:
    """Read a file, and read it again if its rows show other channels than its header."""
    try:
        return _read_whole_lines(source, collected)
    except FoundTables as found:
        collected.undo_source()
        options = replace(source.options, table_times=found.keys)
        return _read_channels(replace(source, options=options), collected)
    except UnfitTimes as unfit:
        refusal = unfit.refusal
        options = replace(source.options, noted_times=source.options.noted_times | unfit.keys)
    collected.undo_source()
    try:
        report = _read_whole_lines(replace(source, options=options), collected)
    except FileRefused:
        raise refusal from None
    advice = " --dates decides that" if any("dates" in remedy.changes for remedy in refusal.remedies) else ""
    return replace(report, notes=(*report.notes, f"{refusal}{advice}"))


def _read_whole_lines(source: _TableFile, collected: Collected) -> TableReport:
    """Read a file. If its last line has no line end and cannot be read, read the file again without that line."""
    reader = _TableReader(source, collected, drops_unfinished=False)
    try:
        return reader.read()
    except Unreadable as error:
        if not reader.unfinished:
            raise
        refusal = error
    collected.undo_source()
    try:
        report = _TableReader(source, collected, drops_unfinished=True).read()
    except NoTable:
        raise refusal from None
    if not report.row_count:
        raise refusal
    note = f"the last line is cut off and skipped: {quoted(reader.unfinished)}"
    return replace(report, notes=(*report.notes, note))


class _Conversion:
    """Converts the tables of a file, each by its own plan."""

    def __init__(self, source: _TableFile, collected: Collected, first_passes: FirstPasses) -> None:
        self.converters: dict[Layout, Converter | ChannelConverter] = {}
        self.bad = BadCells(skips=source.options.skips_bad_cells)
        self._file = FileImport(source.options, source.file_sensor, collected, self.bad, {}, first_passes)
        self._optional_names = source.optional_names

    def add(self, layout: Layout, block: Block, survey: Survey) -> None:
        """Convert a block. The first block of a table fixes its plan, by what the survey has seen so far."""
        if layout not in self.converters:
            plan = survey.plan()
            self._optional_names.update(column.name for column in plan.columns.values if column.is_optional)
            self.converters[layout] = (ChannelConverter if plan.channels else Converter)(plan, self._file)
        self.converters[layout].add(block)

    def first_passes(self) -> FirstPasses:
        return {key: found for each in self.converters.values() for key, found in each.first_passes().items()}


class _TableReader:
    """Reads one file, once or twice."""

    def __init__(self, source: _TableFile, collected: Collected, *, drops_unfinished: bool) -> None:
        """Prepare to read `source` into `collected`."""
        self.unfinished = ""
        """The last line of the file, if it was reached and has no line end."""

        self._source = source
        self._collected = collected
        self._drops_unfinished = drops_unfinished
        self._surveys: dict[Layout, Survey] = {}
        self._zero_count = 0
        self._cut_note = ""

    def read(self) -> TableReport:
        """Convert the file into the import. A second table is named in the notes, or in the refusal."""
        try:
            report = self._convert()
        except Unreadable as error:
            if SKIP_BAD not in error.remedies or not (second := self._second_table()):
                raise
            # Skipping the title would merge the tables.
            raise Unreadable(
                f"{error}; {second}: make a file of each, or delete the title if both are of one device",
                *(remedy for remedy in error.remedies if remedy is not SKIP_BAD),
            ) from None
        if second := self._second_table():
            note = f"warning: {second}, and is merged with the first: if it is another device's, make a file of each"
            return replace(report, notes=(*report.notes, note), is_doubtful=True)
        return report

    def _second_table(self) -> str:
        return next(filter(None, (survey.stacked.found for survey in self._surveys.values())), "")

    def _convert(self) -> TableReport:
        """Convert the file into the import, and do so again if the whole file contradicts the plan from its first
        block.
        """
        with self._open() as text:
            first = _first_layout(text, self._source.options, self._source.grid)
        if self._source.grid and first.header_width:
            # No separator can split a sheet's cell, and its header has empty cells without end.
            first = replace(first, header_width=sys.maxsize)
        conversion = _Conversion(self._source, self._collected, {})
        plans, failure = self._read_speculatively(first, conversion)
        is_guess_right = all(
            plans[layout].reads_like(converter.plan) for layout, converter in conversion.converters.items()
        )
        if failure and is_guess_right and failure[0] in conversion.converters:
            raise failure[1]
        if failure or not is_guess_right:
            conversion = self._convert_again(first, {})
        if first_passes := conversion.first_passes():
            conversion = self._convert_again(first, first_passes)
        converters = conversion.converters.values()
        notes = [first.note, self._cut_note, *(plan.note for plan in plans.values())]
        notes += [note for converter in converters for note in converter.finish()]
        return TableReport(
            tuple(channel for plan in plans.values() for channel in plan.channels or (plan,)),
            encoding_of(self._source.path, self._source.options.encoding),
            sum(converter.row_count for converter in converters),
            max(first.rows_above - len(first.unread_rows), 0)
            + sum(survey.rows_left_out for survey in self._surveys.values()),
            self._zero_count,
            conversion.bad,
            tuple(converter.bad_times for converter in converters if isinstance(converter, ChannelConverter)),
            tuple(filter(None, notes)),
            any(plan.is_doubtful for plan in plans.values()) or any(one.is_doubtful for one in converters),
            tuple(doubt for converter in converters for doubt in converter.zone_doubts()),
        )

    def _convert_again(self, first: Layout, first_passes: FirstPasses) -> _Conversion:
        self._collected.undo_source()
        conversion = _Conversion(self._source, self._collected, first_passes)
        for layout, block in self._blocks(first):
            conversion.add(layout, block, self._surveys[layout])
        return conversion

    def _open(self) -> AbstractContextManager[OpenText]:
        return open_text(
            self._source.path,
            self._source.options.encoding,
            drops_unfinished=self._drops_unfinished,
            drops_cut=True,
        )

    def _read_speculatively(
        self, first: Layout, conversion: _Conversion
    ) -> tuple[dict[Layout, TablePlan], tuple[Layout, FileRefused] | None]:
        """Collect statistics of the whole file, and meanwhile convert each table by the plan from its first block.

        Return the final plans, and the table and error at which the conversion stopped, or None.
        """
        failure = None
        filled: dict[Layout, Survey] = {}
        for layout, block in self._blocks(first):
            survey = filled[layout] = self._surveys[layout]
            survey.add(block)
            if failure is None:
                try:
                    conversion.add(layout, block, survey)
                except FileRefused as error:
                    failure = layout, error
        check_named_columns(
            [name for layout in (first, *filled) for name in layout.names], self._source.options
        )
        plans = {layout: survey.plan() for layout, survey in filled.items()}
        for survey in () if plans else self._surveys.values():
            survey.check_has_times()
        if not plans and first.form is not TableForm.PLAIN:
            raise NoTable("it has a header and no readings")
        if plans and not any(plan.columns.values for plan in plans.values()):
            raise FileRefused(
                "its fields hold no readings", ON_OFF, Remedy("without --metric, text is read too", metric="")
            )
        return plans, failure

    def _blocks(self, first: Layout) -> Iterator[tuple[Layout, Block]]:
        """Open the file, and yield (layout, block) with only the data rows of each block."""
        for survey in self._surveys.values():
            survey.rows_left_out = 0
        with self._open() as text:
            try:
                for layout, block in _tables(text, first):
                    if kept := self._only_readings(layout, block, text):
                        yield layout, kept
                    self._source.on_progress(text.raw.tell())
            finally:
                self.unfinished = text.unfinished
            self._zero_count = text.zero_count
            if text.cut_count:
                example = quoted(text.first_cut)
                self._cut_note = (
                    counted(
                        text.cut_count, "line that zero bytes cut off is", "lines that zero bytes cut off are"
                    )
                    + f" skipped, such as {example}"
                )

    def _only_readings(self, layout: Layout, block: Block, text: OpenText) -> Block | None:
        """Drop comments, totals and repeated headers from a block. Return None if no data row is left."""
        if not block.row_count:
            return None
        if layout not in self._surveys:
            self._surveys[layout] = Survey(layout, self._source.options, self._source.now_unix_nano)
        is_unfinished = bool(text.unfinished) and not text.drops_unfinished
        kept = self._surveys[layout].only_readings(block, is_unfinished=is_unfinished)
        if self._source.grid:
            # A sheet does not store the empty cells at the end of a row.
            kept = replace(kept, short_rows={})
        return kept if kept.row_count else None


def _tables(text: OpenText, first: Layout) -> Iterator[tuple[Layout, Block]]:
    if first.form is TableForm.INFLUX:
        return read_tables(text, first)
    blocks = read_blocks(
        text,
        separator=first.separator,
        width=len(first.names),
        skipped_lines=first.skipped_lines,
        header_width=first.header_width,
    )
    return ((first, block) for block in blocks)
