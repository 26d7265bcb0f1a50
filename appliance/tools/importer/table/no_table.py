"""Says why the beginning of a file has no row with a time. Pure functions on stripped cells."""

from __future__ import annotations

import re
from collections.abc import Sequence
from itertools import pairwise
from typing import Final

from appliance.tools.importer.cells import shapes_of
from appliance.tools.importer.refusal import NoTable, quoted
from appliance.tools.importer.table.above_header import is_title
from appliance.tools.importer.table.blocks import Row
from appliance.tools.importer.table.header_rows import names_time
from appliance.tools.importer.table.number_times import NUMBER_SHAPE, is_epoch
from appliance.tools.importer.table.written_times import time_shape, words_hint

_OTHER_SEPARATOR: Final = re.compile(r"[ |]+")
_NUMBER: Final = re.compile(r"-?\d[\d.,]*")


def no_table(rows: Sequence[Row], separator: str) -> NoTable:
    """Return the refusal of filled rows without a time. It quotes the row that is most likely the first reading."""
    if not rows:
        return NoTable("it holds no rows")
    has_header = any(map(names_time, rows[0][1]))
    if has_header and len(rows) == 1:
        return NoTable("it has a header and no readings")
    numbered = [(above[1], row) for above, row in pairwise([(0, []), *rows]) if _may_be_reading(row[1])]
    below_header = [row for above, row in numbered if any(map(names_time, above)) and not is_title(above)]
    line, cells = next(iter(below_header or [row for _, row in numbered]), rows[1 if has_header else 0])
    text = separator.join(cells)
    if _is_aligned(text):
        return NoTable(
            f"line {line}: {quoted(text)}: spaces and bars do not separate columns, only commas, semicolons and tabs "
            "do. Convert it, as in: sed -E '/^[-=+| ]*$/d; s/^[ |]+//; s/[ |]+/;/g' FILE | "
            "raftberry import - --sensor NAME"
        )
    is_number = NUMBER_SHAPE.fullmatch(shapes_of(cells)[0])
    return NoTable(
        f"line {line}: {quoted(text)} has no time that can be read. Times are like "
        "2026-01-31 12:00:00 or 31.01.2026 12:00, or seconds since 1970 in the first column or below the name timestamp"
        f"{'; --time-unit names the unit of other numbers' if is_number else ''}{words_hint(text)}"
    )


def _may_be_reading(cells: Sequence[str]) -> bool:
    return not is_title(cells) and any(cell.lstrip("| ")[:1].isdigit() for cell in cells)


def _is_aligned(text: str) -> bool:
    """Return whether a line would have a time and a number if spaces or bars separated its cells."""
    first, *others = _OTHER_SEPARATOR.split(text.strip("| "))
    return bool(time_shape(shapes_of([first])[0]) or is_epoch(first)) and any(
        map(_NUMBER.fullmatch, others[1:] or others)
    )
