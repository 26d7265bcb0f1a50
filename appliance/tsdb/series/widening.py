"""Widens a series from integers to floats, which a site sends once it converts them.

The series keeps its ref, and so all that belongs to it. Its history is not rewritten: blocks and summaries name their
own type, and are converted as they are read. Tails and segments do not, so the next checkpoint rewrites the series'
readings in them, in the transaction that stores its new kind.

Invariant: the values of a series in its tail and in segments have the kind that the same store has in `facts`. Loop
thread only.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

import numpy as np

from appliance.model import INTEGER_TYPE
from appliance.names.roll_ups import END_STATISTICS, is_roll_up, rolled_from, statistic_of
from appliance.tsdb.encoding.batch import KIND_BITS, KIND_MASK, SeriesIds
from appliance.tsdb.encoding.batch_codec import DecodedBatch
from appliance.tsdb.encoding.kinds import FLOAT_KIND, INTEGER_KIND
from appliance.tsdb.encoding.series_keys import SeriesKey, names_of
from appliance.tsdb.series.batch_writes import check_key
from appliance.tsdb.series.present_readings import bits_of_value
from appliance.tsdb.series.row import Series
from appliance.tsdb.series.stats import KIND
from appliance.tsdb.series.table import SeriesTable

_OF_SAME_TYPE: Final = ("min", "max", *END_STATISTICS)
"""The statistics of a roll-up that have the value type of its source. They are widened together with it."""


def widened_by(table: SeriesTable, ids: SeriesIds, names: Sequence[SeriesKey]) -> list[Series]:
    """Return the series of integers that the floats of a batch would widen, in order of creation.

    Raises InvalidArgument.
    """
    stats = table.stats
    numbers = ids[ids & KIND_MASK == FLOAT_KIND] >> KIND_BITS
    rows, is_known = stats.rows_of(numbers)
    rows = np.unique(rows[is_known & (stats.array[KIND].take(rows) == INTEGER_KIND)])
    found = [Series(stats, row) for row in rows.tolist()]
    # The roll-ups of a series outlive its readings, and it then comes by name.
    keys = [names[~number] for number in np.unique(numbers[numbers < 0]).tolist()]
    new = [key for key in keys if (own := table.by_key(key)) is None or own.value_type is None]
    for key in new:
        check_key(key)
    written = [*(series.names for series in found), *map(names_of, new)]
    sources = {(sensor, rolled_from(metric)[0]) for sensor, metric in written if _has_source_type(metric)}
    found += filter(None, (table.find(*source) for source in sources))
    found += (roll_up for roll_up in table.roll_ups_of(sources) if _has_source_type(roll_up.metric))
    own_rows = {series.row for series in found if series.value_type is INTEGER_TYPE}
    return [Series(stats, row) for row in sorted(own_rows)]


def _has_source_type(metric: str) -> bool:
    return not is_roll_up(metric) or statistic_of(metric) in _OF_SAME_TYPE


def before_widening(decoded: DecodedBatch, widened: Sequence[Series]) -> DecodedBatch:
    """Return a batch that `find_rows` takes now if it takes the given one after the widening."""
    is_widened = np.isin(decoded.parts >> KIND_BITS, [series.series_ref for series in widened])
    swapped = decoded.parts ^ FLOAT_KIND ^ INTEGER_KIND
    return decoded._replace(parts=np.where(is_widened, swapped, decoded.parts))


def widen(table: SeriesTable, widened: Sequence[Series], index: int) -> None:
    """Make series of integers hold floats. index: that of the log entry."""
    stats = table.stats
    for series in widened:
        row = series.row
        table.begin_change(series)
        stats.kind[row] = FLOAT_KIND
        stats.last_bits[row] = bits_of_value(float(stats.last_bits[row]))
        stats.retag(row)
        table.present.widen(series)
        table.rewrites.note(row)
        table.renamed.add(row)
        table.widened.add(series.series_ref)
        # A delete or a round of roll-ups that is under way has read integers. These two changes refuse it.
        table.delete_counts.add(*series.names)
        if series.roll_up and not is_roll_up(series.metric):
            series.roll_up = series.roll_up._replace(marked_index=index)
    stats.head.widen(np.array([series.row for series in widened], np.intp))
    table.generation = object()
