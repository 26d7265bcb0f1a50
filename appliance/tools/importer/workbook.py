"""Reads an .xlsx workbook. Each sheet is written to a temporary CSV file, and read as any other table."""

from __future__ import annotations

import csv
import importlib
import tempfile
from collections.abc import Callable, Iterable
from contextlib import closing
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING, Final

from msgspec import Struct, field

from appliance.tools.importer.collected import Collected
from appliance.tools.importer.numbers import COMMA
from appliance.tools.importer.refusal import FileRefused, NoTable, Remedy, listed, quoted
from appliance.tools.importer.sorted_runs import temporary_folder
from appliance.tools.importer.table.options import ImportOptions
from appliance.tools.importer.table.reader import Grid, TableReport, check_is_table, read_table

if TYPE_CHECKING:
    from appliance.tools.importer.sheets import Sheets

TRIAL_ROWS: Final = 100
"""The rows that are sampled from an unselected sheet, to see whether it holds a table."""


class WorkbookReport(Struct):
    """The result of reading a workbook, by the names of its sheets."""

    tables: dict[str, TableReport] = field(default_factory=dict)
    left_out: dict[str, str] = field(default_factory=dict)
    """The reason why a sheet is not read."""


def read_workbook(
    path: Path,
    collected: Collected,
    options: ImportOptions,
    *,
    file_sensor: str,
    now_unix_nano: int,
    on_progress: Callable[[float], None],
) -> WorkbookReport:
    """Read the sheets that hold readings into `collected`. `on_progress` gets the fraction that is done.

    If the workbook has several such sheets, the sensor of each is FILE/SHEET. So it is for the sheets that --sheet
    chooses among several.
    """
    if options.encoding:
        raise FileRefused("a workbook names its encoding itself: omit --encoding")
    report = WorkbookReport()
    with (
        closing(_open(path)) as sheets,
        tempfile.TemporaryDirectory(prefix="raftberry-import-", dir=temporary_folder()) as folder,
    ):
        wanted = _wanted(sheets, options, report)
        tables: dict[str, tuple[Path, Grid]] = {}
        remedies: list[Remedy] = []
        for number, name in enumerate(sheets.names):
            if name not in wanted and name in sheets.hidden:
                continue
            file = Path(folder, f"{number}.csv")
            rows = sheets.rows(name, decimal="," if options.decimal == COMMA else ".")
            grid = _write(file, rows if name in wanted else islice(rows, TRIAL_ROWS))
            try:
                check_is_table(file, options, grid)
                tables[name] = file, grid
            except NoTable as error:
                if name in wanted and (options.sheets or len(sheets.names) == 1):
                    raise error.within(f"sheet {quoted(name)}") from error
                remedies += error.remedies
                report.left_out.setdefault(name, str(error))
            on_progress((number + 1) / len(sheets.names))
        for name in filter(wanted.__contains__, tables):
            file, grid = tables[name]
            sensor = "/".join(filter(None, (file_sensor, name))) if len(tables) > 1 else file_sensor
            try:
                report.tables[name] = read_table(
                    file,
                    collected,
                    options,
                    file_sensor=sensor,
                    now_unix_nano=now_unix_nano,
                    on_progress=lambda _: None,
                    grid=grid,
                )
            except FileRefused as error:
                others = tuple(one for one in tables if one in wanted and one != name)
                without = (
                    [Remedy(is_last_resort=True, sheets=others)] if others and not options.sheets else []
                )
                raise error.within(f"sheet {quoted(name)}", *without) from error
    if not report.tables:
        reasons = "; ".join(
            f"{quoted(name)}: {reason}" for name, reason in islice(report.left_out.items(), 3)
        )
        raise FileRefused(f"no sheet holds readings; {reasons}", *remedies)
    return report


def _open(path: Path) -> Sheets:
    """Open a workbook. openpyxl is imported lazily here, so that imports of other formats do not wait for it."""
    sheets: Sheets = importlib.import_module("appliance.tools.importer.sheets").Sheets(path)
    return sheets


def _wanted(sheets: Sheets, options: ImportOptions, report: WorkbookReport) -> set[str]:
    """Return the sheets that --sheet names, else the visible ones. Note the others in the report."""
    if not options.sheets:
        report.left_out |= dict.fromkeys(sheets.hidden, "it is hidden; --sheet reads it")
        return set(sheets.names).difference(sheets.hidden)
    by_folded = {name.casefold(): name for name in sheets.names}
    for name in options.sheets:
        if name.casefold() not in by_folded:
            raise FileRefused(f"there is no sheet {quoted(name)}; the sheets are {listed(sheets.names)}")
    wanted = {by_folded[name.casefold()] for name in options.sheets}
    report.left_out |= {name: "--sheet does not name it" for name in sheets.names if name not in wanted}
    return wanted


def _write(file: Path, rows: Iterable[list[str]]) -> Grid:
    """Write a sheet's rows to a CSV file, and return its separator and greatest row width."""
    width = 0
    with file.open("w", encoding="utf-8", errors="replace", newline="") as out:
        writer = csv.writer(out, lineterminator="\n")
        for row in rows:
            width = max(width, len(row))
            writer.writerow(row)
    return Grid(",", width)
