"""A copy of the stats of a read's series, as columns. Taken on the loop thread, read on any thread.

Invariant: the copy costs time in proportion to the number of these series, whatever else the table holds.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final, cast

import numpy as np
from msgspec.structs import replace
from numpy.typing import NDArray

from appliance.tsdb.encoding.kinds import DELETED, NO_KIND, TEXT_KIND, VALUE_TYPES, kind_of
from appliance.tsdb.encoding.series_keys import Names, SeriesKey, key_of, names_of
from appliance.tsdb.head import Cut, HeadView, Rows
from appliance.tsdb.query.correcting import Correcting
from appliance.tsdb.series.stats import (
    DROPPED_BEFORE,
    FIRST_TIME,
    KIND,
    LAST_BITS,
    LAST_TIME,
    NOTHING_DROPPED,
    NOTHING_ELSE,
    READING_COUNT,
    REF,
    SEGMENT_COUNT,
    WRITTEN_FROM,
    StatColumns,
)
from appliance.tsdb.series.table import SeriesTable
from appliance.tsdb.series.view import SeriesView

Positions = NDArray[np.intp]
"""Series, as their positions in a ChosenSeries."""

SeriesList = Sequence[SeriesKey] | Sequence[int] | NDArray[np.int64]
"""Series by key or by ref."""

NO_ROW: Final = -1


class ChosenSeries:
    """The stats of some series, in the order in which they were named.

    A series that does not exist has NO_KIND. `first_times` are lower bounds: a drop may have taken the first readings.
    `cuts` has the drops that the store does not know yet, by position. `corrected` has the views of the series that
    corrections concern, or that are emptied. Their kinds and times are those of the views, and their `last_bits` mean
    nothing.
    """

    def __init__(
        self,
        stats: StatColumns,
        rows: Rows,
        correcting: Correcting,
        aliases: Mapping[int, Names] | None = None,
    ) -> None:
        """Copy the given rows of the series stats. NO_ROW stands for a series that does not exist.

        aliases: by position, the names of the inherited roll-ups (see `Correcting.inherited`).
        """
        self._aliases = aliases or {}
        self.correcting = correcting
        self.rows = rows
        self.head = stats.head_view()
        # The list of keys only grows or is replaced, so it needs no copy.
        self._keys = stats.keys
        array = stats.array
        self.refs = array[REF][rows]
        self.kinds = array[KIND][rows]
        self.kinds[(rows == NO_ROW) | (self.kinds == DELETED)] = NO_KIND
        self.reading_counts = array[READING_COUNT][rows]
        self.first_times = array[FIRST_TIME][rows]
        self.last_times = array[LAST_TIME][rows]
        self.last_bits = array[LAST_BITS][rows]
        self._written_from = array[WRITTEN_FROM][rows]
        self.dropped_before = array[DROPPED_BEFORE][rows]
        self._segment_counts = array[SEGMENT_COUNT][rows]
        self._imported_before = np.full(len(rows), NOTHING_DROPPED)
        self.cuts: dict[int, tuple[Cut, ...]] = {}
        extras = stats.extras
        stored_offset = stats.stored_offset
        for position, row in enumerate(rows.tolist()):
            if row != NO_ROW and (extra := extras[row]) is not NOTHING_ELSE:
                if extra.imported:
                    self._imported_before[position] = extra.imported.stop
                if extra.cuts:
                    self.cuts[position] = tuple(cut for cut in extra.cuts if cut.offset > stored_offset)
        self.corrected: dict[int, SeriesView] = {}
        if correcting.corrections:
            self._correct(stats, correcting)
        is_emptied = (
            (rows != NO_ROW) & (array[KIND][rows] == NO_KIND) & (self.dropped_before != NOTHING_DROPPED)
        )
        for position in np.flatnonzero(is_emptied).tolist():
            self._take_view(position, correcting.emptied_view(stats, int(rows[position])))

    def _correct(self, stats: StatColumns, correcting: Correcting) -> None:
        """Make the view of each series that has corrections, and overwrite its columns with the view's."""
        positions = np.flatnonzero(self.kinds != NO_KIND)
        for position, row in zip(positions.tolist(), self.rows[positions].tolist(), strict=True):
            if (alias := self._aliases.get(position)) or correcting.concerns(self._keys[row]):
                self._take_view(position, correcting.view(stats, row, alias))

    def _take_view(self, position: int, view: SeriesView) -> None:
        self.corrected[position] = view
        self.kinds[position] = kind_of(view.value_type)
        self.reading_counts[position] = view.reading_count
        self.first_times[position] = view.first_time
        self.last_times[position] = view.last_time

    def leave_out_before(self, position: int, time: int) -> None:
        """Hide a series' readings before `time` from this read, as if they had been dropped."""
        if time > self.last_times[position]:
            self.kinds[position] = NO_KIND
        elif time > self.first_times[position]:
            self.first_times[position] = time
            if position in self.corrected:
                self.corrected[position] = replace(self.corrected[position], first_time=time)

    def are_corrected(self, positions: Positions) -> NDArray[np.bool_]:
        return np.isin(positions, list(self.corrected))

    def maybe_dropped(self, positions: Positions, first: int) -> Positions:
        """Return the series of numbers whose roll-ups may count readings from `first` on that they lack."""
        is_dropped = np.maximum(self.dropped_before, self._imported_before) > first
        for position in self.corrected:
            # A series that it continues may be gone as a whole.
            own = next(self.correcting.corrections.links(names_of(self.key(position))))
            is_dropped[position] |= own.start > first
        is_dropped &= (self.kinds != NO_KIND) & (self.kinds != TEXT_KIND)
        found: Positions = positions[is_dropped[positions]]
        return found

    def end_with_kept(self, positions: Positions, last: int) -> NDArray[np.bool_]:
        """Return which series surely have their newest reading up to `last`, whatever a policy has dropped."""
        times = self.last_times[positions]
        whole_from = np.maximum(self.dropped_before[positions], self._imported_before[positions])
        is_kept: NDArray[np.bool_] = (whole_from <= times) & (times <= last)
        return is_kept & ~self.are_corrected(positions)

    def text_refs(self, position: int) -> Sequence[int]:
        """Return the refs of the stored series in which a series' texts are looked up: its own, or its chain's."""
        view = self.corrected.get(position)
        return view.corrected.series_refs if view and view.corrected else [int(self.refs[position])]

    def __len__(self) -> int:
        return len(self.rows)

    def key(self, position: int) -> SeriesKey:
        alias = self._aliases.get(position)
        return key_of(*alias) if alias else self._keys[int(self.rows[position])]

    def meeting(self, positions: Positions, first: int, last: int) -> Positions:
        """Return the positions of the series that may have readings with first <= time <= last."""
        if first > last:
            return positions[:0]
        if len(positions) == 1:
            # Scalars take a fraction of the time, and a read asks several times.
            at = positions.item()
            meets = self.first_times.item(at) <= last and self.last_times.item(at) >= first
            return positions if meets and self.kinds.item(at) != NO_KIND else positions[:0]
        is_met = (self.first_times[positions] <= last) & (self.last_times[positions] >= first)
        met: Positions = positions[is_met & (self.kinds[positions] != NO_KIND)]
        return met

    def view(self, position: int, head: HeadView | None = None) -> SeriesView:
        """Return the SeriesView at a position, without its roll-up state. head: a narrowed head to read instead."""
        if position in self.corrected:
            return self.corrected[position]
        sensor, metric = names_of(self.key(position))
        cuts = self.cuts.get(position, ())
        return SeriesView(
            series_ref=int(self.refs[position]),
            sensor=sensor,
            metric=metric,
            value_type=VALUE_TYPES.get(int(self.kinds[position])),
            head=head or self.head,
            row=int(self.rows[position]),
            cuts=cuts,
            reading_count=int(self.reading_counts[position]),
            first_time=int(self.first_times[position]),
            last_time=int(self.last_times[position]),
            dropped=tuple(cut.span for cut in cuts),
            written_from=int(self._written_from[position]),
            dropped_before=int(self.dropped_before[position]),
            roll_up=None,
            segment_count=int(self._segment_counts[position]),
        )


def choose(table: SeriesTable, series: SeriesList, correcting: Correcting) -> ChosenSeries:
    """Copy the current stats of the series with these keys or refs. A series may be repeated, and need not exist.

    A key may also be that of an inherited roll-up.
    """
    aliases: dict[int, Names] = {}
    if len(series) and isinstance(series[0], bytes):
        keys = cast(Sequence[SeriesKey], series)
        known = table.rows
        rows = np.array([known.get(key, NO_ROW) for key in keys], np.intp)
        if correcting.corrections:
            is_missing = (rows == NO_ROW) | (table.stats.array[KIND][rows] == NO_KIND)
            for position in np.flatnonzero(is_missing).tolist():
                if (row := correcting.borrowed_row(table.stats, keys[position])) is not None:
                    rows[position], aliases[position] = row, names_of(keys[position])
    else:
        found, is_known = table.stats.rows_of(np.asarray(series, np.int64))
        rows = np.where(is_known, found, NO_ROW)
    return ChosenSeries(table.stats, rows, correcting, aliases)
