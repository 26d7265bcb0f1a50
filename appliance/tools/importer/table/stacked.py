"""Finds a second table below the first: the same header again, under a title that the first one lacks.

A logger that starts again repeats its header too. But it repeats its titles as well, apart from the times in them.
"""

from __future__ import annotations

from appliance.tools.importer.refusal import quoted
from appliance.tools.importer.table.above_header import has_number, is_title, may_hold_time, title_text
from appliance.tools.importer.table.blocks import Block
from appliance.tools.importer.table.layout import TITLES_MAX, Layout
from appliance.tools.importer.table.time_plan import NO_READINGS


class StackedTables:
    """Looks at the rows above each repeated header, block by block."""

    def __init__(self, layout: Layout) -> None:
        self.found = ""
        """The beginning of the second table, in words for the user."""

        self._layout = layout
        self._last_line = 0
        self._trailing: tuple[int, str] | None = None
        """The line and text of a new title at the end of the previous block."""

    def add(self, block: Block, time_index: int) -> None:
        """Take the next block, with its rows that are no data. A second pass over the file adds nothing."""
        names = self._layout.repeated_names or self._layout.names
        if self.found or time_index >= len(names) or block.lines[-1] <= self._last_line:
            return
        self._last_line = block.lines[-1]
        name, column = names[time_index], block.columns[time_index]
        if name and name in column.cells:
            for row, cell in enumerate(column.by_row()):
                if cell == name and (title := self._new_title_above(block, row, time_index)):
                    self.found = (
                        f"another table begins in line {title[0]}, under the title {quoted(title[1])}"
                    )
                    return
        self._trailing = self._new_title_above(block, block.row_count, time_index)

    def _new_title_above(self, block: Block, end: int, time_index: int) -> tuple[int, str] | None:
        for row in reversed(range(end)):
            cells = [cell.strip() for cell in block.row(row)]
            time = cells[time_index]
            is_reading = time[:1].isdigit() or (has_number(cells) and not is_title(cells))
            is_header = bool(time) and time in self._layout.names
            if is_reading or is_header or time.lower().rstrip(":") in NO_READINGS or end - row > TITLES_MAX:
                return None
            text = title_text(cells)
            if any(map(str.isalpha, text)) and text not in self._layout.titles and not may_hold_time(text):
                return block.lines[row], text
        return self._trailing
