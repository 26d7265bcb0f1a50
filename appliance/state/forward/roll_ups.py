"""Finds the windows of roll-ups that a receiver gets in place of dropped readings. Loop thread only.

Anybody may write a series that is named like a roll-up, so a width may be 0, or longer than all time.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import cache

import numpy as np

from appliance.names.roll_ups import rolled_from, usual_ns
from appliance.state.forward.marks import FIRST, LAST, NO_MARKS, REF, Column, Marks
from appliance.times.nanoseconds import TIME_MAX, TIME_MIN
from appliance.tsdb.encoding.kinds import NO_KIND
from appliance.tsdb.encoding.series_keys import is_text_key, key_of, names_of
from appliance.tsdb.series import stats
from appliance.tsdb.series.named_rows import NamedRows
from appliance.tsdb.series.table import SeriesTable


def before_readings(
    table: SeriesTable, named: NamedRows, is_selected: Callable[[str], bool], start_ns: int
) -> Marks:
    """Return marks for those of some series that are roll-ups, from a time on and up to their source's first reading.

    is_selected: tests the metric of a source.
    """

    @cache
    def parsed(metric: str) -> tuple[str, int]:
        source = rolled_from(metric)[0]
        return source, _width_ns(metric) if is_selected(source) else 0

    array = table.stats.array
    sources = list(map(parsed, named.metrics.decoded()))
    widths = np.array([width for _, width in sources], np.int64)
    keys = map(key_of, named.sensors.decoded(), (source for source, _ in sources))
    source_rows = np.array([table.rows.get(key, -1) for key in keys], np.int64)
    has_readings = (source_rows >= 0) & (array[stats.KIND, source_rows] > NO_KIND)
    ends = np.where(has_readings, array[stats.FIRST_TIME, source_rows], TIME_MAX)
    # The first window begins before the first reading even if none was dropped.
    first_ends = np.minimum(array[stats.FIRST_TIME, named.rows], TIME_MAX - widths) + widths
    has_dropped = (start_ns < ends) & (first_ends <= ends)
    wanted = np.array([named.rows, widths, np.full(len(ends), start_ns), ends - 1])
    return _windows(table, wanted[:, has_dropped])


def in_place_of(table: SeriesTable, dropped: Marks) -> Marks:
    """Return marks for the roll-ups of the readings in other marks."""
    keys = [table.stats.keys[row] for row in table.stats.rows_of(dropped[REF])[0].tolist()]
    wanted = [
        (roll_up.row, _width_ns(roll_up.metric), first, last)
        for key, first, last in zip(keys, dropped[FIRST].tolist(), dropped[LAST].tolist(), strict=True)
        if not is_text_key(key)
        for roll_up in table.roll_ups_of({names_of(key)})
    ]
    return _windows(table, np.array(wanted, np.int64).T) if wanted else NO_MARKS


def _width_ns(metric: str) -> int:
    """Return the usual length of a roll-up's windows, or 0 for any other metric."""
    return min(usual_ns(rolled_from(metric)[1] or 0), TIME_MAX)


def _windows(table: SeriesTable, wanted: Column) -> Marks:
    """Return marks for the windows that meet some spans. wanted: their rows, widths, first times and last times."""
    rows, widths, firsts, lasts = wanted[:, wanted[1] > 0]
    columns = table.stats.array[:, rows]
    firsts = np.maximum(np.maximum(firsts, TIME_MIN + (widths - 1)) - (widths - 1), columns[stats.FIRST_TIME])
    lasts = np.minimum(lasts, columns[stats.LAST_TIME])
    # Without a sign, the distance of any two times fits.
    steps = (lasts - firsts).view(np.uint64) // widths.astype(np.uint64)
    counts = np.minimum(steps, (columns[stats.READING_COUNT] - 1).view(np.uint64)).view(np.int64) + 1
    found = np.array([columns[stats.REF], firsts, lasts, counts])
    return found.compress((columns[stats.KIND] > NO_KIND) & (firsts <= lasts), axis=1)
