"""Cells that cannot be read. They end the import, or are left out and listed."""

from __future__ import annotations

from typing import Final

import numpy as np
from numpy.typing import NDArray

from appliance.tools.importer.cells import Distinct
from appliance.tools.importer.refusal import Unreadable, quoted
from appliance.tools.importer.table.blocks import Block

LISTED_MAX: Final = 10


class BadCells:
    """Refuses the file at the first cell that cannot be read. With --skip-bad it counts such cells instead."""

    def __init__(self, *, skips: bool) -> None:
        self.count = 0
        self.listed: list[str] = []
        """Descriptions of the first LISTED_MAX cells that were left out."""

        self._skips = skips

    def refuse(self, line: int, complaint: str, count: int = 1) -> None:
        """Refuse the file because of this line, or note that the cell or row is left out."""
        text = f"line {line}, {complaint}"
        if not self._skips:
            raise Unreadable(f"{text}; --skip-bad leaves such out")
        self.count += count
        if len(self.listed) < LISTED_MAX:
            self.listed.append(text)

    def refuse_cells(
        self, is_bad: NDArray[np.bool_], cells: Distinct[str], block: Block, where: str, complaint: str
    ) -> None:
        """Refuse the file because of these distinct cells of a column, or note that they are left out."""
        if not is_bad.any():
            return
        first_rows = cells.first_rows()
        counts = np.bincount(cells.rows)
        for index in np.flatnonzero(is_bad).tolist():
            cell = quoted(cells.cells[index].strip())
            self.refuse(block.lines[first_rows[index]], f"{where}: {cell} {complaint}", int(counts[index]))
