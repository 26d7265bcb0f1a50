"""Reads a table of readings from a text file, such as CSV.

The file is converted at once by the plan that its first block suggests. If the whole file leads to another plan, it
is read a second time by that one. So no decision depends on the position of a cell in the file.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from appliance.importing.bad_cells import BadCells
from appliance.importing.blocks import Block, read_blocks
from appliance.importing.collected import Collected
from appliance.importing.conversion import Converter
from appliance.importing.layout import Layout, find_layout
from appliance.importing.opening import FALLBACK_ENCODING, encoding_name, open_text
from appliance.importing.options import ImportOptions
from appliance.importing.refusal import FileRefused
from appliance.importing.survey import Survey, TablePlan

HEAD_CHARACTERS: Final = 1 << 16
HEAD_LINES_MIN: Final = 4
"""The beginning has at least this many lines, because a header with thousands of series is longer than
HEAD_CHARACTERS."""

Progress = Callable[[int], None]
"""A callback that gets the number of bytes read so far. It starts again at 0 if the file is read a second time."""


@dataclass(frozen=True, slots=True)
class TableReport:
    """The result of reading a file."""

    plan: TablePlan
    encoding: str
    row_count: int
    """The number of rows with a valid time."""

    rows_left_out: int
    """The number of rows without readings: titles, comments, units, totals."""

    zero_count: int
    bad: BadCells


def read_table(
    path: Path,
    collected: Collected,
    options: ImportOptions,
    *,
    file_sensor: str,
    now_unix_nano: int,
    on_progress: Progress,
) -> TableReport:
    """Read a whole file into `collected`. Raise FileRefused if it cannot be read, or can be read in two ways."""
    collected.begin_source()
    reader = _TableReader(path, options, file_sensor, now_unix_nano, on_progress)
    try:
        return reader.read(collected, options.encoding)
    except UnicodeDecodeError as error:
        if options.encoding:
            raise FileRefused(f"it is not {encoding_name(options.encoding)}: {error}") from error
    collected.undo_source()
    try:
        return reader.read(collected, FALLBACK_ENCODING)
    except UnicodeDecodeError as error:
        raise FileRefused("it is neither UTF-8 nor Windows-1252: name its --encoding") from error


@dataclass(frozen=True, slots=True)
class _TableReader:
    """Reads one file, once or twice."""

    path: Path
    options: ImportOptions
    file_sensor: str
    """The sensor name for a file that names no sensor."""

    now_unix_nano: int
    on_progress: Progress

    def read(self, collected: Collected, encoding: str) -> TableReport:
        """Read the file in this encoding. If it is empty, the byte-order mark decides."""
        with open_text(self.path, encoding) as text:
            encoding = text.encoding
            head = [text.read(HEAD_CHARACTERS)]
            while text.line_count < HEAD_LINES_MIN and (line := text.read_line()):
                head.append(line)
            layout = find_layout("".join(head))
        survey = Survey(layout, self.options, self.now_unix_nano)
        converter = self._read_by_guess(layout, encoding, survey, collected)
        plan = survey.plan()
        if converter is None or converter.plan != plan:
            collected.undo_source()
            converter = Converter(plan, self.options, self.file_sensor, collected)
            for block in self._blocks(layout, encoding, survey):
                converter.add(block)
        elif converter.failure:
            raise converter.failure
        return TableReport(
            plan, encoding, converter.row_count, survey.rows_left_out, survey.zero_count, converter.bad
        )

    def _read_by_guess(
        self, layout: Layout, encoding: str, survey: Survey, collected: Collected
    ) -> Converter | None:
        """Survey the whole file, and convert it at the same time as its first block suggests.

        Return None if the first block suggests no plan.
        """
        converter: Converter | None = None
        is_first = True
        for block in self._blocks(layout, encoding, survey):
            survey.add(block)
            if is_first:
                converter = self._guess(survey, collected)
                is_first = False
            if converter and not converter.failure:
                converter.try_to_add(block)
        return converter

    def _guess(self, survey: Survey, collected: Collected) -> Converter | None:
        """Return a converter for the plan that the facts so far suggest. None if they suggest none."""
        try:
            return Converter(survey.plan(), self.options, self.file_sensor, collected)
        except FileRefused:
            return None

    def _blocks(self, layout: Layout, encoding: str, survey: Survey) -> Iterator[Block]:
        """Yield the rows that hold readings."""
        survey.rows_left_out = layout.rows_above
        with open_text(self.path, encoding) as text:
            blocks = read_blocks(
                text, separator=layout.separator, width=len(layout.names), skipped_lines=layout.skipped_lines
            )
            for block in blocks:
                kept = survey.only_readings(block)
                if kept.row_count:
                    yield kept
                self.on_progress(text.raw.tell())
            survey.zero_count = text.zero_count
