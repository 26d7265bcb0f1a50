"""Finds a second time column that gives the same instants unambiguously, in UTC. Pure functions.

Netatmo's export has each time twice: in seconds since 1970, and as the local time of the station.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

import numpy as np
from numpy.typing import NDArray

from appliance.times.nanoseconds import HOUR_NS, SECOND_NS
from appliance.tools.importer.cells import group_by_shape
from appliance.tools.importer.table.blocks import Block
from appliance.tools.importer.table.column_stats import TableStats
from appliance.tools.importer.table.number_times import BY_SIZE, NUMBER_SHAPE, read_number_times
from appliance.tools.importer.table.written_times import (
    DATE_ORDERS,
    DAY_FIRST,
    TimeShape,
    read_seconds,
    time_shape,
)
from appliance.tools.importer.table.zones import GRID_NS

SAMPLE_ROWS: Final = 64
"""The rows, spread over the first block, in which two columns are compared."""

OFFSET_S_MAX: Final = 14 * HOUR_NS // SECOND_NS
"""The largest UTC offset of any time zone."""

ROUNDING_S: Final = 60
"""A local time may lack its seconds."""

_OTHER_EVENT: Final = re.compile(
    r"(?<![a-z])(?:to|bis)(?![a-z])|end|stop|start|begin|until|next|last|prev|expir"
)
"""Words in the name of a column that may lie a whole hour beside the readings' own times."""

_NAMES_UTC: Final = re.compile(r"(?<![a-z])(?:utc|gmt)(?![a-z]|\s?[-+])")


def find_twin(
    local: tuple[int, ...], names: Sequence[str], table: TableStats, block: Block
) -> tuple[int, ...]:
    """Return a column that has the times of the `local` columns as UTC or with a zone.

    Return `local` if there is none.
    """
    # np.unique would load numpy.ma, which takes longer than parsing a small file.
    rows = sorted(set(np.linspace(0, block.row_count - 1, SAMPLE_ROWS).astype(np.intp).tolist()))
    cells = [" ".join(block.cell(row, index).strip() for index in local) for row in rows]
    own_name = names[local[0]].casefold()
    if _NAMES_UTC.search(own_name):
        return local
    readings = [read_seconds(cells, order, _is_local_time_of_day) for order in DATE_ORDERS]
    if all(np.isnan(one).all() for one in readings):
        return local
    for index, stats in enumerate(table.columns):
        name = names[index].casefold()
        if (
            index in local
            or "" in stats.shapes
            or _OTHER_EVENT.findall(name) != _OTHER_EVENT.findall(own_name)
        ):
            continue
        if stats.numbers.lowest or any(map(time_shape, stats.shapes)):
            other = _utc_seconds([block.cell(row, index) for row in rows], name)
            if any(_differ_by_zone(one, other) for one in readings):
                return (index,)
    return local


def _is_local_time_of_day(shape: TimeShape) -> bool:
    return not shape.has_zone and "H" in shape.parts


def _utc_seconds(cells: list[str], name: str) -> NDArray[np.float64]:
    """Parse cells to Unix seconds if they are epoch numbers, have a zone, or the column `name` says UTC. Else NaN."""
    is_utc = _NAMES_UTC.search(name) is not None
    seconds = read_seconds(
        cells, DAY_FIRST, lambda shape: not shape.needs_order and (shape.has_zone or is_utc)
    )
    for group in group_by_shape(cells):
        if NUMBER_SHAPE.fullmatch(group.shape):
            seconds[group.positions] = read_number_times(group.cells, BY_SIZE).seconds()
    return seconds


def _differ_by_zone(local: NDArray[np.float64], utc: NDArray[np.float64]) -> bool:
    """Return whether local and UTC times differ by one time zone's offset throughout, allowing for summer time."""
    offsets = (local - utc)[~np.isnan(local)]
    if not len(offsets):
        return False
    grid_s = GRID_NS // SECOND_NS
    zones = np.rint(offsets / grid_s) * grid_s
    is_zone = (np.abs(offsets - zones) < ROUNDING_S) & (np.abs(zones) <= OFFSET_S_MAX)
    return bool(is_zone.all()) and np.ptp(zones) in (0, HOUR_NS // SECOND_NS)
