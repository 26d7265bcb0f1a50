"""Finds the windows of roll-ups that may stand for readings which a receiver lacks. Loop thread only.

Those readings were dropped, or the windows were imported, from a file or a site. `apply` cannot tell whether the
readings came too, so the forwarder compares the counts (forward/needed_windows.py).

Anybody may write a series that is named like a roll-up, so a width may be 0, or longer than all time.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import cache

import numpy as np

from appliance.names.roll_ups import Width, rolled_from, usual_ns
from appliance.state.forward.marks import FIRST, LAST, NO_MARKS, REF, Column, Marks
from appliance.times.nanoseconds import TIME_MAX, TIME_MIN
from appliance.tsdb.encoding.chunks import Span
from appliance.tsdb.encoding.kinds import NO_KIND
from appliance.tsdb.encoding.series_keys import is_roll_up_key, is_text_key, names_of
from appliance.tsdb.series import stats
from appliance.tsdb.series.named_rows import NamedRows
from appliance.tsdb.series.row import Series
from appliance.tsdb.series.table import SeriesTable

WindowSpans = dict[tuple[str, str, Width | None], Span]
"""The times of a first and a last window, by the sensor, the source's metric and the width of their roll-up."""


def of_missing_readings(
    table: SeriesTable, named: NamedRows, is_selected: Callable[[str], bool], start_ns: int
) -> Marks:
    """Return marks for those of some series that are roll-ups, from a time on, where their source may lack readings.

    That is before its first reading, in its dropped time, and where windows were imported. Queries use no others
    either.
    is_selected: tests the metric of a source.
    """

    @cache
    def parsed(metric: str) -> tuple[str, int]:
        source = rolled_from(metric)[0]
        return source, _width_ns(metric) if is_selected(source) else 0

    wanted: list[tuple[int, int, int, int]] = []
    for row, sensor, metric in zip(
        named.rows.tolist(), named.sensors.decoded(), named.metrics.decoded(), strict=True
    ):
        source, width_ns = parsed(metric)
        own = table.find(sensor, source)
        end = max(own.first_time, own.dropped_before) if own and own.value_type is not None else TIME_MAX
        # The first window begins before the first reading even if none was dropped.
        has_dropped = min(Series(table.stats, row).first_time + width_ns, TIME_MAX) <= end
        dropped = range(start_ns, end if has_dropped else start_ns)
        imported = own.imported if own else stats.NOTHING_IMPORTED
        spans = dropped, range(max(imported.start, dropped.stop, start_ns), imported.stop)
        wanted += ((row, width_ns, span.start, span.stop - 1) for span in spans if span)
    return _windows(table, wanted)


def written_spans(table: SeriesTable, rows: Column, times: Column) -> WindowSpans:
    """Return the span of each roll-up's windows among some readings."""
    keys = table.stats.keys
    is_window = np.isin(rows, [row for row in np.unique(rows).tolist() if is_roll_up_key(keys[row])])
    order = np.lexsort((times[is_window], rows[is_window]))
    rows, times = rows[is_window][order], times[is_window][order]
    spans: WindowSpans = {}
    for row, at, count in zip(*np.unique(rows, return_index=True, return_counts=True), strict=True):
        sensor, metric = names_of(keys[row])
        name = sensor, *rolled_from(metric, knows_ends=table.limit.knows_ends)
        first, last = times.item(at), times.item(at + count - 1)
        known = spans.get(name, Span(first, last))
        spans[name] = Span(min(known.first, first), max(known.last, last))
    return spans


def all_statistics(table: SeriesTable, spans: WindowSpans) -> Marks:
    """Return marks for all statistics of some windows, since a count decides on the others and may come after them."""
    wanted = [
        (roll_up.row, _width_ns(roll_up.metric), span.first, span.last)
        for roll_up in table.roll_ups_of({(sensor, source) for sensor, source, _ in spans})
        if (
            span := spans.get(
                (roll_up.sensor, *rolled_from(roll_up.metric, knows_ends=table.limit.knows_ends))
            )
        )
    ]
    return _windows(table, wanted)


def in_place_of(table: SeriesTable, dropped: Marks) -> Marks:
    """Return marks for the roll-ups of the readings in other marks."""
    keys = [table.stats.keys[row] for row in table.stats.rows_of(dropped[REF])[0].tolist()]
    wanted = [
        (roll_up.row, _width_ns(roll_up.metric), first, last)
        for key, first, last in zip(keys, dropped[FIRST].tolist(), dropped[LAST].tolist(), strict=True)
        if not is_text_key(key)
        for roll_up in table.roll_ups_of({names_of(key)})
    ]
    return _windows(table, wanted)


def _width_ns(metric: str) -> int:
    """Return the usual length of a roll-up's windows, or 0 for any other metric."""
    return min(usual_ns(rolled_from(metric)[1] or 0), TIME_MAX)


def _windows(table: SeriesTable, wanted: list[tuple[int, int, int, int]]) -> Marks:
    """Return marks for the windows that meet some spans. wanted: each row, width, first time and last time."""
    if not (wanted := [(row, width, first, last) for row, width, first, last in wanted if width > 0]):
        return NO_MARKS
    rows, widths, firsts, lasts = np.array(wanted, np.int64).T
    columns = table.stats.array[:, rows]
    firsts = np.maximum(np.maximum(firsts, TIME_MIN + (widths - 1)) - (widths - 1), columns[stats.FIRST_TIME])
    lasts = np.minimum(lasts, columns[stats.LAST_TIME])
    # Without a sign, the distance of any two times fits.
    steps = (lasts - firsts).view(np.uint64) // widths.astype(np.uint64)
    counts = np.minimum(steps, (columns[stats.READING_COUNT] - 1).view(np.uint64)).view(np.int64) + 1
    found = np.array([columns[stats.REF], firsts, lasts, counts])
    return found.compress((columns[stats.KIND] > NO_KIND) & (firsts <= lasts), axis=1)
