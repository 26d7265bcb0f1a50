"""Refuses a table in which a column such as `DeviceRowID` tells devices apart, and their readings would share a series.

The name of the column must say so, and two of its values must be in use at the same time. One value may follow
another, as when a meter is replaced.
"""

from __future__ import annotations

import re
from dataclasses import dataclass, field
from itertools import pairwise
from typing import Final

import numpy as np
from numpy.typing import NDArray

from appliance.tools.importer.numbers import GAPS
from appliance.tools.importer.refusal import FileRefused, quoted
from appliance.tools.importer.table.blocks import Block
from appliance.tools.importer.table.layout import TableForm
from appliance.tools.importer.table.options import ImportOptions
from appliance.tools.importer.table.survey import TablePlan

_NAMES_DEVICES: Final = re.compile(
    r"(?:dev|device|sensor|node|station|stations|meter|probe|logger|plug|inverter|channel|room|zone|ger[aä]e?te?|z[aä]e?hler)"
    r"(?:row)?(?:id|idx|no|nr|num|number|nummer|name|serial|serialnumber|address|mac|eui)"
    r"|id|idx|channel|kanal|serial|serialno|serialnumber|seriennummer|macaddress|model|topic|ean|eancode|mprn|stn"
)
_MEASURED: Final = re.compile(r"-?\d+[.,]0*[1-9]\d*")
_NO_LETTERS: Final = re.compile(r"[\W_]")

DEVICES_MAX: Final = 1_000
"""A column with more values numbers the rows."""

COUNTER_SHARE: Final = 0.9
"""A column `id` or `idx` numbers the rows if it grows by one in more than this share of them. It may start again."""


@dataclass(slots=True)
class _DeviceColumn:
    """What the rows so far hold in one column."""

    name: str
    spans: dict[tuple[int, str], tuple[int, int]] = field(default_factory=dict)
    """The first and the last time of each cell, by the source of its rows."""

    step_count: int = 0
    counting_steps: int = 0


class DeviceGuard:
    """Looks at the blocks of one table."""

    def __init__(self, plan: TablePlan, options: ImportOptions) -> None:
        chosen = {name.casefold() for name in options.left_out}
        places = (*plan.columns.left_out, *(one.place for one in plan.columns.values))
        names = {place: plan.layout.names[place] for place in places}
        # The other forms say themselves which columns name a series.
        is_guessed = plan.layout.form is TableForm.OTHER and not plan.layout.sensors
        self._columns = {
            place: _DeviceColumn(name)
            for place, name in names.items()
            if is_guessed
            and name.casefold() not in chosen
            and _NAMES_DEVICES.fullmatch(_NO_LETTERS.sub("", name.casefold()))
        }

    def add(
        self, block: Block, good: NDArray[np.intp], sources: NDArray[np.intp], times: NDArray[np.int64]
    ) -> None:
        """Take in the rows at the places `good`."""
        for place, column in list(self._columns.items()):
            cells = [cell.strip() for cell in block.columns[place].cells]
            if len(cells) > DEVICES_MAX or any(map(_MEASURED.fullmatch, cells)):
                del self._columns[place]
                continue
            rows = block.columns[place].rows[good]
            numbers = np.array([float(cell) if cell.isdecimal() else np.nan for cell in cells])[rows]
            column.step_count += max(len(rows) - 1, 0)
            column.counting_steps += int((np.diff(numbers) == 1).sum())
            keys = sources[good] * len(cells) + rows
            order = np.lexsort((times[good], keys))
            found, starts, counts = np.unique(keys[order], return_index=True, return_counts=True)
            firsts, lasts = times[good][order[[starts, starts + counts - 1]]].tolist()
            for key, first, last in zip(found.tolist(), firsts, lasts, strict=True):
                source, index = divmod(key, len(cells))
                if cells[index].lower() not in GAPS:
                    known = column.spans.get((source, cells[index]), (first, last))
                    column.spans[source, cells[index]] = min(known[0], first), max(known[1], last)
            if len({cell for _, cell in column.spans}) > DEVICES_MAX:
                del self._columns[place]

    def finish(self) -> None:
        """Raise FileRefused if two values of a column were in use at the same time."""
        for column in self._columns.values():
            if (
                column.name.casefold() in ("id", "idx")
                and column.counting_steps > COUNTER_SHARE * column.step_count
            ):
                continue
            spans = sorted((source, *span, cell) for (source, cell), span in column.spans.items())
            for (source, _, last, before), (next_source, first, _, after) in pairwise(spans):
                if source == next_source and first < last:
                    name = quoted(column.name)
                    raise FileRefused(
                        f"column {name} has {quoted(before)} and {quoted(after)} during the same time: does it name "
                        f"sensors? --sensor-column {name} makes series of each, --leave-out {name} one of all"
                    )
