"""Workbooks: each sheet is a table, and a huge or damaged workbook is refused."""

from __future__ import annotations

import subprocess
import sys
import tracemalloc
import zipfile
from contextlib import closing
from datetime import date, datetime, time
from pathlib import Path
from typing import Any, Final

import openpyxl
import pytest

from appliance.tools.importer import sheets
from tests.cli.conftest import Raftberry
from tests.cli.served_node import ServedNode

pytestmark = pytest.mark.slow

TEN: Final = datetime(2026, 1, 5, 10)
TEN_NS: Final = 1_767_607_200 * 10**9
TABLE: Final = [["Time", "t"], [TEN, 21.5]]
SHEET: Final = "xl/worksheets/sheet1.xml"


def save(folder: Path, **rows_of: list[list[Any]]) -> Path:
    book = openpyxl.Workbook()
    book.remove(book.worksheets[0])
    for name, rows in rows_of.items():
        sheet = book.create_sheet(name)
        sheet.sheet_state = "hidden" if name == "hidden" else "visible"
        for row in rows:
            sheet.append(row)
    book.save(folder / "house.xlsx")
    return folder / "house.xlsx"


def change(path: Path, part: str, old: bytes, new: bytes) -> None:
    with zipfile.ZipFile(path) as archive:
        parts = {name: archive.read(name) for name in archive.namelist()}
    assert old in parts[part]
    parts[part] = parts[part].replace(old, new)
    with zipfile.ZipFile(path, "w", zipfile.ZIP_DEFLATED) as archive:
        for name, content in parts.items():
            archive.writestr(name, content)


@pytest.mark.parametrize(
    "rows",
    [
        TABLE,
        [[TEN, 21.5]],
        [["Report; of May"], [], [None, "Date", "Time", "t (°C)"], [None, date(2026, 1, 5), time(10), 21.5]],
        [["Zeit", "t"], ["05.01.2026 10:00", "21,5"], ["Summe", 21.5]],
        [["timestamp", "t"], [1_767_607_200.0, 21.5, None, "a note\nbeside the table", 7]],
    ],
)
def test_a_sheet_is_read_as_a_table(
    raftberry: Raftberry, tmp_path: Path, node: ServedNode, rows: list[list[Any]]
) -> None:
    result = raftberry("import", str(save(tmp_path, a=rows)), "--metric", "t")
    assert node.series == {("house", "t"): {TEN_NS: 21.5}}, result.err


@pytest.mark.parametrize(("saved", "value"), [(b"<v />", None), (b"<v>0</v>", None), (b"<v>43</v>", 43)])
def test_a_formula_that_was_never_computed_gives_no_reading(
    raftberry: Raftberry, tmp_path: Path, node: ServedNode, saved: bytes, value: int | None
) -> None:
    path = save(tmp_path, a=[["Time", "t", "b", "c"], [TEN, 21.5, 4711]])
    change(path, SHEET, b"<v>4711</v>", b"<f>B2*2</f>" + saved)
    result = raftberry("import", str(path))
    assert node.series.get(("house", "b"), {}).get(TEN_NS) == value
    assert (sheets.NEVER_COMPUTED in result.out + result.err) == (value is None)
    assert "c (empty)" in result.out + result.err


def test_a_percentage_is_the_number_that_is_shown(
    raftberry: Raftberry, tmp_path: Path, node: ServedNode
) -> None:
    path = save(tmp_path, a=[["Time", "h", "t"], [TEN, 0.57, 0.1 + 0.7]])
    book = openpyxl.load_workbook(path)
    book["a"]["B2"].number_format = "0%"
    book.save(path)
    raftberry("import", str(path))
    assert node.series == {("house", "h"): {TEN_NS: 57}, ("house", "t"): {TEN_NS: 0.1 + 0.7}}


def test_text_with_a_decimal_comma_does_not_change_a_number(
    raftberry: Raftberry, tmp_path: Path, node: ServedNode
) -> None:
    path = save(tmp_path, a=[["Time", "p", "t"], [TEN, 1.013, "21,5"]])
    assert "--decimal" in raftberry("import", str(path)).err
    raftberry("import", str(path), "--decimal", "comma")
    assert node.series == {("house", "p"): {TEN_NS: 1.013}, ("house", "t"): {TEN_NS: 21.5}}


def test_several_sheets_are_several_sensors(raftberry: Raftberry, tmp_path: Path, node: ServedNode) -> None:
    path = str(save(tmp_path, about=[["Made by hand"]], hall=TABLE, attic=TABLE, hidden=TABLE))
    raftberry("import", path, "--sheet", "Hall")
    assert list(node.series) == [("house/hall", "t")]
    result = raftberry("import", path)
    assert list(node.series) == [("house/attic", "t"), ("house/hall", "t")]
    assert "sheet 'about': not read" in result.err
    assert "sheet 'hidden': not read: it is hidden" in result.err
    assert "the sheets are about, hall" in raftberry("import", path, "--sheet", "roof").err


def test_a_refusal_names_the_sheet_and_the_row(raftberry: Raftberry, tmp_path: Path) -> None:
    path = save(tmp_path, a=[["two\nlines"], [], *TABLE, [TEN, "#DIV/0!"]])
    assert "sheet 'a': line 5, column t: '#DIV/0!'" in raftberry("import", str(path)).err


def test_a_wrong_declared_size_loses_no_rows(raftberry: Raftberry, tmp_path: Path, node: ServedNode) -> None:
    path = save(tmp_path, a=TABLE)
    change(path, SHEET, b'ref="A1:B2"', b'ref="A1:A1"')
    raftberry("import", str(path))
    assert node.series == {("house", "t"): {TEN_NS: 21.5}}


FAR_CELLS: Final = "".join(
    f'<row r="{row}"><c r="XFD{row}"><v>1</v></c></row>' for row in range(3, 300)
).encode()


@pytest.mark.parametrize(
    ("new", "complaint"),
    [
        pytest.param(b" " * (8 << 20) + b"</sheetData>", "unpacks to 8 MiB", id="packed tightly"),
        pytest.param(FAR_CELLS + b"</sheetData>", "far below or beside", id="far beside"),
        pytest.param(b'<row r="99999999999"/></sheetData>', "far below or beside", id="far below"),
        pytest.param(b"<row", "corrupt", id="no XML"),
    ],
)
def test_a_huge_or_damaged_sheet_is_refused(
    raftberry: Raftberry, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, new: bytes, complaint: str
) -> None:
    monkeypatch.setattr(sheets, "ROWS_MAX", 1000)
    monkeypatch.setattr(sheets, "EMPTY_CELLS_FREE", 100_000)
    path = save(tmp_path, a=TABLE)
    change(path, SHEET, b"</sheetData>", new)
    result = raftberry("import", str(path))
    assert (result.status, complaint in result.err) == (1, True), result.err


@pytest.mark.parametrize("limit", ["SHEETS_BYTES_MAX", "OTHER_BYTES_MAX"])
def test_a_workbook_may_be_as_large_as_its_limits(
    raftberry: Raftberry, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, limit: str
) -> None:
    path = save(tmp_path, a=TABLE)
    with zipfile.ZipFile(path) as archive:
        is_sheet = limit == "SHEETS_BYTES_MAX"
        size = sum(part.file_size for part in archive.infolist() if (part.filename == SHEET) == is_sheet)
    for allowed, status in ((size + 1, 0), (size, 0), (size - 1, 1)):
        monkeypatch.setattr(sheets, limit, allowed)
        assert raftberry("import", str(path), "--dry-run").status == status


@pytest.mark.parametrize("is_sheet", [True, False])
def test_a_part_among_the_pictures_counts_if_it_is_read(
    raftberry: Raftberry, tmp_path: Path, is_sheet: bool
) -> None:
    path = save(tmp_path, a=TABLE)
    with zipfile.ZipFile(path, "a", zipfile.ZIP_DEFLATED) as archive:
        archive.writestr("xl/media/part.xml", archive.read(SHEET) + b" " * (8 << 20))
    if is_sheet:
        change(path, "xl/_rels/workbook.xml.rels", SHEET.encode(), b"xl/media/part.xml")
    result = raftberry("import", str(path), "--dry-run")
    assert (result.status, "unpacks to 8 MiB" in result.err) == (is_sheet, is_sheet), result.err


@pytest.mark.parametrize(
    ("name", "method", "mib_max"),
    [
        ("xl/workbook.xml", zipfile.ZIP_DEFLATED, 8),
        ("xl/styles.xml", zipfile.ZIP_DEFLATED, 8),
        (SHEET, zipfile.ZIP_BZIP2, 32),
        (SHEET, zipfile.ZIP_LZMA, 32),
    ],
)
def test_a_part_is_unpacked_no_further_than_its_declared_size(
    tmp_path: Path, name: str, method: int, mib_max: int
) -> None:
    path = save(tmp_path, a=TABLE)
    with zipfile.ZipFile(path) as archive:
        parts = [(part, archive.read(part)) for part in archive.infolist()]
    with zipfile.ZipFile(path, "w") as archive:
        for part, content in parts:
            declared = part.file_size, part.CRC
            if part.filename == name:
                archive.writestr(part, content + bytes(32 << 20), method, compresslevel=1)
            else:
                archive.writestr(part, content)
            part.file_size, part.CRC = declared
    tracemalloc.start()
    try:
        with closing(sheets.Sheets(path)) as book:
            assert [row[1] for row in book.rows("a", decimal=".")] == ["t", "21.5"]
        assert tracemalloc.get_traced_memory()[1] < mib_max << 20
    finally:
        tracemalloc.stop()


def test_a_workbook_that_is_cut_off_is_called_damaged(raftberry: Raftberry, tmp_path: Path) -> None:
    path = save(tmp_path, a=TABLE)
    path.write_bytes(path.read_bytes()[:500])
    assert "the workbook is corrupt or cut off" in raftberry("import", str(path)).err


def test_the_command_loads_large_libraries_only_when_it_needs_them() -> None:
    code = "import sys, appliance.cli.data.importing.command\n"
    code += "sys.exit(bool({'openpyxl', 'urllib3', 'appliance.state'} & {*sys.modules}))"
    assert subprocess.run([sys.executable, "-c", code], check=False).returncode == 0
