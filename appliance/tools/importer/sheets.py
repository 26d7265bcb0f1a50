"""The cells of an .xlsx workbook as text. This is the only module that uses openpyxl, which is slow to load.

Invariant: a workbook that unpacks to something huge is refused before it is unpacked.
"""

from __future__ import annotations

import io
import os
import re
import warnings
import zipfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from datetime import datetime, time, timedelta
from decimal import Decimal
from pathlib import Path
from typing import IO, Any, Final, Literal

from openpyxl.reader.excel import ExcelReader

from appliance.tools.importer.refusal import FileRefused, quoted
from appliance.util.units import format_mib

MIB: Final = 1 << 20
SHEETS_BYTES_MAX: Final = 512 * MIB
"""The unpacked size of all sheets. They are read row by row."""

OTHER_BYTES_MAX: Final = 64 * MIB
"""The unpacked size of the texts, styles and other parts that are held in memory."""

COMPRESSION_RATIO_MAX: Final = 100
"""A higher ratio is taken for a zip bomb. Real tables shrink to between a fifth and a thirtieth."""

RATIO_EXEMPT_BYTES: Final = 4 * MIB
"""The unpacked bytes that do not count towards the ratio."""

ROWS_MAX: Final = 1 << 20
"""The rows that a sheet can have."""

EMPTY_CELLS_FREE: Final = 1 << 22
EMPTY_CELLS_PER_CELL: Final = 200
"""A workbook does not store empty cells, but openpyxl fills them in up to the last cell of each row.

Beyond EMPTY_CELLS_FREE, it may add this many for each real cell.
"""

_SELDOM_READ: Final = ("xl/media/", "xl/embeddings/", "xl/pivotCache/", "xl/calcChain.xml")
"""These parts count only once they are opened. They are pictures and caches, but a workbook may put a sheet there."""

NEVER_COMPUTED: Final = "formula without result: save it in Excel"
"""The text that stands for a formula which no spreadsheet has computed."""

_COMPUTES_ON_LOAD: Final = re.compile(rb'fullCalcOnLoad="(?:1|true)"')
_FORMULA: Final = re.compile(rb"<f[ >]")
_RESULT: Final = re.compile(rb"(?:</f>|<f [^<>]{0,200}/>)<v>(?:[^0<]|0[^<])")


class _SmallReads(io.RawIOBase):
    """Reads a part in steps of fewer packed bytes than a block of bzip2 has.

    With bzip2 and LZMA, zipfile unpacks all that it has read at once, and a kilobyte can hold a gigabyte.
    """

    def __init__(self, part: zipfile.ZipExtFile) -> None:
        part.MIN_READ_SIZE = 16
        self._part = part

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        # One step alone would end a `read1` or a `peek` after a few bytes.
        view, step, filled = memoryview(buffer), self._part.MIN_READ_SIZE, 0
        while count := self._part.readinto(view[filled : filled + step]):
            filled += count
        return filled

    def close(self) -> None:
        self._part.close()
        super().close()


class _BoundedArchive(zipfile.ZipFile):
    """A workbook's archive, which holds every part that is opened to the limits. Raises FileRefused."""

    def __init__(self, file: IO[bytes]) -> None:
        super().__init__(file)
        self._packed_bytes = os.fstat(file.fileno()).st_size
        self._counted = {part for part in self.infolist() if not part.filename.startswith(_SELDOM_READ)}
        _check_sizes(self._counted, self._packed_bytes)

    def open(
        self,
        name: str | zipfile.ZipInfo,
        mode: Literal["r", "w"] = "r",
        pwd: bytes | None = None,
        *,
        force_zip64: bool = False,
    ) -> IO[bytes]:
        part = self.getinfo(name) if isinstance(name, str) else name
        if part not in self._counted:
            self._counted.add(part)
            _check_sizes(self._counted, self._packed_bytes)
        opened = super().open(part, mode, pwd, force_zip64=force_zip64)
        assert isinstance(opened, zipfile.ZipExtFile)
        if part.compress_type in (zipfile.ZIP_BZIP2, zipfile.ZIP_LZMA):
            return io.BufferedReader(_SmallReads(opened))
        # zipfile inflates up to MAX_N bytes, 1 GiB, before it cuts a part to its declared size.
        opened.MAX_N = part.file_size + 1
        return opened


class Sheets:
    """An open workbook. The caller closes it."""

    def __init__(self, path: Path) -> None:
        """Open the workbook. Raise FileRefused if it is damaged or too large."""
        with _refusing_damage(), ExitStack() as stack:
            file = stack.enter_context(path.open("rb"))
            archive = stack.enter_context(_BoundedArchive(file))
            reader = ExcelReader(
                file, read_only=True, data_only=not _lacks_results(archive), keep_links=False
            )
            reader.archive = archive
            reader.read()
            self._sheets: dict[str, Any] = {sheet.title: sheet for sheet in reader.wb.worksheets}
            self.names = list(self._sheets)
            self.hidden = [name for name, sheet in self._sheets.items() if sheet.sheet_state != "visible"]
            self._open = stack.pop_all()

    def close(self) -> None:
        self._open.close()

    def rows(self, name: str, *, decimal: str) -> Iterator[list[str]]:
        """Yield each row of a sheet, also empty ones, up to its last filled cell. A formula gives its saved result."""
        sheet = self._sheets[name]
        # Some programs declare a wrong size, and the library would cut or fill all rows to it.
        sheet.reset_dimensions()
        free_cells = EMPTY_CELLS_FREE
        with _refusing_damage():
            for number, cells in enumerate(sheet.iter_rows(), start=1):
                row = ["" if cell.value is None else _text(cell, decimal) for cell in cells]
                free_cells += (len(row) - row.count("")) * EMPTY_CELLS_PER_CELL - len(row)
                if number > ROWS_MAX or free_cells < 0:
                    raise FileRefused(
                        f"sheet {quoted(name)} has cells far below or beside its table: save the table as CSV"
                    )
                while row and not row[-1]:
                    row.pop()
                yield row


@contextmanager
def _refusing_damage() -> Iterator[None]:
    """Turn the library's errors into a refusal, and silence its warnings about parts that it does not read."""
    try:
        with warnings.catch_warnings(action="ignore"):
            yield
    except (FileRefused, PermissionError):
        raise
    except Exception as error:
        # The library has no error class of its own: it passes on whatever a damaged part causes.
        raise FileRefused(f"the workbook is corrupt or cut off: {quoted(str(error))}") from error


def _check_sizes(parts: set[zipfile.ZipInfo], packed_bytes: int) -> None:
    """Raise FileRefused if the declared unpacked sizes are too large."""
    total = sum(part.file_size for part in parts)
    sheets = sum(part.file_size for part in parts if part.filename.startswith("xl/worksheets/"))
    is_dense = total > RATIO_EXEMPT_BYTES + COMPRESSION_RATIO_MAX * packed_bytes
    if sheets > SHEETS_BYTES_MAX or total - sheets > OTHER_BYTES_MAX or is_dense:
        raise FileRefused(f"the workbook unpacks to {format_mib(total)}, which is too much: save it as CSV")


def _lacks_results(archive: zipfile.ZipFile) -> bool:
    """Return whether a workbook has formulas and no results. Libraries that write formulas save 0, or nothing."""
    if not _COMPUTES_ON_LOAD.search(archive.read("xl/workbook.xml")):
        return False
    has_formulas = False
    for name in archive.namelist():
        if name.startswith("xl/worksheets/"):
            with archive.open(name) as part:
                text = b""
                while more := part.read(MIB):
                    text = text[-256:] + more
                    if _RESULT.search(text):
                        return False
                    has_formulas = has_formulas or bool(_FORMULA.search(text))
    return has_formulas


def _text(cell: Any, decimal: str) -> str:
    """Format a workbook cell as unambiguous text for the CSV reader: ISO dates, and numbers with the given decimal
    mark.
    """
    value = cell.value
    if cell.data_type == "f":
        return NEVER_COMPUTED
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, int | float):
        return _number(value, cell.number_format).replace(".", decimal)
    if isinstance(value, datetime):
        # A date may have its time of day in the next column.
        is_date = value.time() == time() and "h" not in cell.number_format.rpartition("]")[2].lower()
        return value.date().isoformat() if is_date else value.isoformat(" ")
    if isinstance(value, timedelta) and timedelta(0) <= value <= timedelta(days=1):
        return "24:00:00" if value.days else str(value)
    # With one line per row, messages name the right row.
    return str(value).replace("\r", " ").replace("\n", " ")


def _number(value: float, number_format: str) -> str:
    """Format a number without loss of digits. A percentage is scaled by 100 and gets a `%`, as the sheet shows it."""
    if "%" in number_format and '"' not in number_format and "\\%" not in number_format:
        text, unit = f"{Decimal(repr(value)).scaleb(2):f}", " %"
    else:
        text, unit = repr(value).removesuffix(".0"), ""
    # 1.013 could be read as 1013, if cells of text have decimal commas.
    return f"{text}0{unit}" if text[-4:-3] == "." and text[-3:].isdecimal() else f"{text}{unit}"
