"""How times, names and numbers are written in CSV: exactly, or as a spreadsheet opens them by a double click."""

from __future__ import annotations

import csv
import io
from collections.abc import Callable, Iterable
from datetime import tzinfo
from functools import partial
from typing import Final

from msgspec import Struct

from appliance.tools.export.cells import Cells
from appliance.tools.export.number_cells import Numbers, with_comma, with_point
from appliance.tools.export.spreadsheet_locales import Marks
from appliance.tools.export.time_cells import Times, exact_times, local_times, short_times
from appliance.util.spreadsheet_text import to_spreadsheet

BYTE_ORDER_MARK: Final = "\ufeff"
"""The mark by which Excel recognises UTF-8."""


class CsvStyle(Struct, frozen=True):
    """How the cells of a file are written."""

    format_times: Callable[[Times], Cells]
    format_numbers: Callable[[Numbers], Cells] = with_point
    separator: str = ","
    beginning: str = ""
    """The text before the header."""

    def name(self, text: str) -> str:
        """Format a sensor or metric name as a CSV cell. It is quoted if it has spaces at its ends, which keeps them."""
        buffer = io.StringIO()
        csv.writer(buffer, delimiter=self.separator, lineterminator="").writerow([to_spreadsheet(text)])
        cell = buffer.getvalue()
        return cell if text == text.strip() or cell.startswith('"') else f'"{cell}"'

    def row(self, cells: Iterable[str]) -> str:
        """Join formatted cells into one line."""
        return f"{self.separator.join(cells)}\n"


def spreadsheet_style(marks: Marks, zone: tzinfo) -> CsvStyle:
    """Return a CSV style for spreadsheets with the given separators, a byte-order mark, and local times of `zone`."""
    numbers = with_comma if marks.decimal == "," else with_point
    times = partial(local_times, zone=zone, decimal=marks.decimal)
    return CsvStyle(times, numbers, marks.separator, BYTE_ORDER_MARK)


SHORT_STYLE: Final = CsvStyle(short_times)
"""The style for one series: times in UTC with as many decimals as they need."""

SHORT_ZONED_STYLE: Final = CsvStyle(partial(short_times, suffix=b"Z"))
"""The same for a machine that is not in UTC, where a time without a zone would be taken for a local one."""

EXACT_STYLE: Final = CsvStyle(exact_times)
"""The style for many series."""
