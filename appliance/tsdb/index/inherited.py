"""Adds the roll-ups that a continued series has only from its chain to a view of the index. Any thread.

An inherited roll-up has no row in the table of series. So the view gets a copy of the columns with further rows, and a
search treats these like any series without an origin.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

import numpy as np

from appliance.times.nanoseconds import TIME_MIN
from appliance.tsdb.encoding.kinds import NO_KIND
from appliance.tsdb.index.forms import SeriesRows
from appliance.tsdb.index.postings import Postings
from appliance.tsdb.index.tag_index import IndexView
from appliance.tsdb.index.terms import tag_term
from appliance.tsdb.series.stats import NOTHING_ELSE

ROW_BYTES: Final = 64
"""The memory of a row in the copied columns."""

INHERITED_BYTES: Final = 400
"""The memory of an inherited roll-up while its postings are made."""


def with_inherited(view: IndexView, check: Callable[[], None], reserve: Callable[[int], None]) -> IndexView:
    """Return an index view with extra rows for the roll-ups that series inherit from those that they continue.

    Each has the ref and the type of the older series' roll-up.
    """
    kinds = view.series.kinds
    borrowed = {
        key: old_row
        for key, own_row, old_row in view.inheritances
        if kinds[old_row] > NO_KIND and (own_row is None or kinds[own_row] <= NO_KIND)
    }
    if not borrowed:
        return view
    count = view.row_count
    reserve(count * ROW_BYTES + len(borrowed) * INHERITED_BYTES)
    rows = np.append(np.arange(count), list(borrowed.values()))
    keys, origins, extras, *numbers, prefixes = view.series
    refs, kinds, first_times, last_times, last_bits = (np.asarray(column)[rows].data for column in numbers)
    series = SeriesRows(
        [*keys[:count], *borrowed],
        origins[:count] + [b""] * len(borrowed),
        extras[:count] + [NOTHING_ELSE] * len(borrowed),
        refs,
        kinds,
        first_times,
        last_times,
        last_bits,
        prefixes,
    )
    np.asarray(series.first_times)[count:] = TIME_MIN
    shapes: list[tuple[int, int]] = []
    tags: list[tuple[int, int]] = []
    for row in range(count, len(rows)):
        check()
        forms = series.forms(row)
        shapes += [(form.term, row) for form in forms]
        tags += [(tag_term(*pair), row) for pair in series.tag_pairs(row, forms)]
    return view._replace(
        derived=_added(view.derived, shapes), tags=_added(view.tags, tags), series=series, row_count=len(rows)
    )


def _added(postings: Postings, pairs: list[tuple[int, int]]) -> Postings:
    return postings.added([term for term, _ in pairs], [row for _, row in pairs])
