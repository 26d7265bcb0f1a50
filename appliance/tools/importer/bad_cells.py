"""Cells that cannot be read. They end the import, or are left out and listed."""

from __future__ import annotations

from typing import Final

import numpy as np
from msgspec import Struct, field
from numpy.typing import NDArray

from appliance.tools.importer.cells import Distinct
from appliance.tools.importer.refusal import SKIP_BAD, Remedy, Unreadable, quoted
from appliance.tools.importer.table.blocks import Block

LISTED_MAX: Final = 10
"""The skipped cells that the summary lists. The others are only counted."""


class BadCells(Struct):
    """Refuses the file at the first cell that cannot be read. With --skip-bad it counts such cells instead."""

    skips: bool
    count: int = 0
    listed: list[str] = field(default_factory=list)
    """Descriptions of the first LISTED_MAX cells that were left out."""

    remedies: tuple[Remedy, ...] = ()
    """The options that may read the first of them."""

    without_reading_count: int = 0
    """How many of them cannot have held a reading: a line of text, or a word in place of a number."""

    def refuse(self, line: int, complaint: str, count: int = 1, remedies: tuple[Remedy, ...] = ()) -> None:
        """Report an unreadable cell or row: raise Unreadable, or with --skip-bad count and list it."""
        text = f"line {line}, {complaint}"
        if not self.skips:
            raise Unreadable(text, *remedies, SKIP_BAD)
        if not self.count:
            self.remedies = remedies
        self.count += count
        if len(self.listed) < LISTED_MAX:
            self.listed.append(text)

    def refuse_cells(
        self,
        is_bad: NDArray[np.bool_],
        cells: Distinct[str],
        block: Block,
        where: str,
        complaint: str,
        *remedies: Remedy,
    ) -> None:
        """Report the cells that `is_bad` marks: raise Unreadable, or with --skip-bad count and list them."""
        if not is_bad.any():
            return
        first_rows = cells.first_rows()
        counts = np.bincount(cells.rows)
        for index in np.flatnonzero(is_bad).tolist():
            text = f"{where}: {quoted(cells.cells[index].strip())} {complaint}"
            self.refuse(block.lines[first_rows[index]], text, int(counts[index]), remedies)
