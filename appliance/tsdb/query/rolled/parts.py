"""Finds the roll-ups of a series, and reads the windows of one.

Roll-ups are found by their names, because they outlive their policy. Any thread, one at a time.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import NamedTuple

import numpy as np
from msgspec import Struct

from appliance.model import INTEGER_TYPE
from appliance.names.roll_ups import is_allowed, roll_up_metric, usual_ns, width_key
from appliance.names.suffixes import group_by_base_metric
from appliance.times.nanoseconds import TIME_MAX, TIME_MIN
from appliance.tsdb.corrections import Correction, Corrections, Link
from appliance.tsdb.encoding.columns import Columns, Times, Values, concatenate, find
from appliance.tsdb.encoding.series_keys import Names, is_text_key, names_of
from appliance.tsdb.format.summaries import Mask
from appliance.tsdb.query.corrected import StoredViews
from appliance.tsdb.query.corrected_roll_ups import CorrectedRollUp, RollUpName
from appliance.tsdb.query.gaps.filled import Counted
from appliance.tsdb.query.series_reader import SeriesReader
from appliance.tsdb.query.windows import Numbering
from appliance.tsdb.selector import Selector
from appliance.tsdb.series.row import Series
from appliance.tsdb.series.stats import NOTHING_IMPORTED, StatColumns, recorded_holes, recorded_times
from appliance.tsdb.series.view import SeriesView, view_series
from appliance.util.cached_property import cached_property


class Sources(NamedTuple):
    """The stored series of a name's chain with their roll-ups, at one moment. `widths` has the finest first."""

    names: Names
    corrections: Corrections
    views: StoredViews
    widths: dict[Names, list[RollUpName]]
    dropped_before: dict[Names, int]
    """For each series of the chain, the time before which it has lost its readings. An emptied one has no view."""

    imported: dict[Names, range]
    """For each series of the chain, the span of the windows that imports and sites have written."""

    @property
    def has_roll_ups(self) -> bool:
        return any(self.widths.values())

    @property
    def own_corrections(self) -> Sequence[Correction]:
        return self.corrections.of_series(self.names).corrections


class SourceIndex:
    """Finds a name's stored series and roll-ups among some rows. With the live stats, use it before the next write."""

    def __init__(
        self, stats: StatColumns, rows: Iterable[int], parse_roll_up: Callable[[str], RollUpName | None]
    ) -> None:
        self._stats = stats
        self._rows = rows
        self._parse_roll_up = parse_roll_up

    @cached_property
    def _all_rows_by_name(self) -> dict[Names, int]:
        keys = self._stats.keys
        found = (Series(self._stats, row) for row in self._rows)
        rows = (series.row for series in found if series.value_type is not None or series.is_emptied)
        return {names_of(keys[row]): row for row in rows if not is_text_key(keys[row])}

    @cached_property
    def _rows_by_name(self) -> dict[Names, int]:
        rows = self._all_rows_by_name.items()
        return {names: row for names, row in rows if not Series(self._stats, row).is_emptied}

    @cached_property
    def _roll_ups(self) -> dict[Names, list[Names]]:
        return group_by_base_metric(self._rows_by_name)

    def without_readings(self, selector: Selector) -> dict[Names, int]:
        """Find the selected series whose readings are gone but whose roll-ups remain.

        Return each with a roll-up's row.
        """
        is_wanted = selector.names_test() or (lambda *_: True)
        return {
            names: self._rows_by_name[rolled[0]]
            for names, rolled in self._roll_ups.items()
            if names not in self._rows_by_name and is_wanted(*names) and self._widths(names)
        }

    def sources(self, names: Names, corrections: Corrections) -> Sources:
        chain = [link.names for link in corrections.chain(names)]
        widths = {source: self._widths(source) for source in chain}
        wanted = (
            series_names for source in chain for series_names in (source, *self._roll_ups.get(source, ()))
        )
        rows = {
            series_names: self._rows_by_name[series_names]
            for series_names in wanted
            if series_names in self._rows_by_name
        }
        views = StoredViews(
            {series_names: view_series(Series(self._stats, row)) for series_names, row in rows.items()}
        )
        known = self._all_rows_by_name
        dropped_before = {
            source: Series(self._stats, known[source]).dropped_before if source in known else TIME_MIN
            for source in chain
        }
        imported = {
            source: Series(self._stats, known[source]).imported if source in known else NOTHING_IMPORTED
            for source in chain
        }
        return Sources(names, corrections, views, widths, dropped_before, imported)

    def _widths(self, names: Names) -> list[RollUpName]:
        """Return the roll-ups of a series, one for each width, the finest first.

        Only names that a policy could have made count, because anybody may write a series such as `power@24h.max`.
        """
        maxima = (metric for _, metric in self._roll_ups.get(names, ()) if metric.endswith(".max"))
        parsed = ((metric, self._parse_roll_up(metric)) for metric in maxima)
        found = (
            roll_up
            for metric, roll_up in parsed
            if roll_up
            and is_allowed(roll_up.width)
            and metric == roll_up_metric(names[1], roll_up.width, "max")
        )
        return sorted(found, key=lambda roll_up: usual_ns(roll_up.width))


class Windows(NamedTuple):
    """Windows [begin, end) of a roll-up, with a column for each statistic that was asked for."""

    begins: Times
    ends: Times
    statistics: list[Values]


class Part(Struct, frozen=True, eq=False):
    """The span [start, end) in which one roll-up stands in for the readings of one series of a chain.

    The next finer source begins at `end`, which may lie within a window.
    """

    link: Link
    roll_up: RollUpName
    start: int
    end: int
    _sources: Sources
    _reader: SeriesReader
    fills_gap: bool = False
    """Whether its windows were imported into a gap of the finer sources, and are no trace of a drop."""

    def stored(self, statistic: str) -> SeriesReader | None:
        """Return a reader of one statistic of the roll-up, such as "max", without corrections.

        None if it is missing.
        """
        sensor, metric = self.link.series.names
        view = self._sources.views.narrowed.get(
            (sensor, roll_up_metric(metric, self.roll_up.width, statistic))
        )
        return self._reader.of(view) if view else None

    @property
    def maxima(self) -> SeriesReader:
        found = self.stored("max")
        assert found is not None, "its width was found by it"
        return found

    def counts(self, first: int, last: int) -> Iterator[Columns]:
        """Yield the counts of the windows. An imported window may have a float, or none: it then counts 1."""
        for piece in self.maxima.between(first, last) if self._may_lack_counts else ():
            until = piece.times.item(-1)
            ones = Columns(piece.times, np.ones(len(piece.times), np.int64))
            both = concatenate([*self._stored_counts(first, until), ones])
            times, indexes = np.unique(both.times, return_index=True)
            yield Columns(times, both.values[indexes])
            first = until + 1
        yield from self._stored_counts(first, last)

    def _stored_counts(self, first: int, last: int) -> Iterator[Columns]:
        stored = self.stored("count")
        for piece in stored.between(first, last) if stored and first <= last else ():
            counts = piece.values
            if counts.dtype != np.int64:
                counts = np.nan_to_num(counts).clip(0, 2**53).astype(np.int64)
            yield Columns(piece.times, counts)

    @property
    def _may_lack_counts(self) -> bool:
        """Whether some maxima may have no count. Policies write both, and so do most imports and sites."""
        if not (stored := self.stored("count")):
            return True
        extents = {
            (view.reading_count, view.first_time, view.last_time) for view in (stored.view, self.maxima.view)
        }
        return len(extents) > 1 and bool(self._sources.imported[self.link.series.names])

    def exact(self, statistic: str) -> SeriesReader | None:
        """Do as `stored`, but take counts that are floats for missing."""
        stored = self.stored(statistic)
        return (
            None if stored and statistic == "count" and stored.view.value_type is not INTEGER_TYPE else stored
        )

    def lack(self, statistic: str, begins: Times) -> Mask:
        """Return which of some windows have no exact value of a statistic, before any correction."""
        stored = self.exact(statistic)
        if stored and statistic == "count" and not self._may_lack_counts:
            return np.zeros(len(begins), np.bool_)
        is_lacking = np.ones(len(begins), np.bool_)
        for piece in stored.between(begins.item(0), begins.item(-1)) if stored else ():
            indexes, is_wanted = find(piece.times, begins)
            is_lacking[indexes[is_wanted]] = False
        return is_lacking

    @property
    def dropped_before(self) -> int:
        """The time before which the roll-up's series has lost its readings."""
        return self._sources.dropped_before[self.link.series.names]

    def counted(self, first: int, last: int) -> Iterator[Counted]:
        """Yield the spans and the counts of the windows that overlap first <= time <= last."""
        for piece in self.counts(max(self.roll_up.windows.begin_of(first), TIME_MIN), last):
            yield piece.times, self.window_ends(piece.times) - 1, piece.values

    @property
    def holes(self) -> list[range]:
        """The spans of windows that lack readings, because no policy had the roll-up when these were dropped."""
        minima = self.stored("min")
        recorded = recorded_holes(minima.view.roll_up, width_key(self.roll_up.width)) if minima else ()
        windows = self.roll_up.windows
        return [range(windows.begin_of(start), windows.end_of(end - 1)) for start, end in recorded]

    def recorded_time(self, view: SeriesView) -> int:
        """Return the time that retention has recorded in the counts or the maxima (state/retention/policies.py)."""
        return max(recorded_times(view.roll_up, width_key(self.roll_up.width)), default=TIME_MIN)

    @property
    def stored_until(self) -> int:
        """The end of the roll-up's last window."""
        return min(self.roll_up.windows.end_of(self.maxima.view.last_time), TIME_MAX)

    def corrected(self, statistic: str) -> SeriesReader | None:
        """Return a reader of one statistic of the roll-up, with its series' corrections. None if it is not stored.

        A `continue` is left out, because `start` and `end` already stand for it.
        """
        stored, own = self.stored(statistic), self.link.series.alone
        if stored is None or not own:
            return stored
        name = self.roll_up._replace(statistic=statistic)
        return stored.of(CorrectedRollUp(stored.view, name, own, self._sources.views.found.get).view)

    def windows(self, statistics: Sequence[str], first: int, last: int) -> Iterator[Windows]:
        """Yield the corrected windows that overlap first <= time <= last and have all the given statistics.

        They are clipped to the series' span in its chain.
        """
        readers = [reader for reader in map(self.corrected, statistics) if reader]
        first, last = max(first, self.start), min(last, self.end - 1)
        if len(readers) < len(statistics) or first > last:
            return
        # Each statistic is a series of its own, so this is an inner join on the windows' starts.
        for piece in readers[0].between(self.roll_up.windows.begin_of(first), last):
            times, columns = piece.times, [piece.values]
            for reader in readers[1:]:
                if not len(times) or not (others := list(reader.between(times.item(0), times.item(-1)))):
                    break
                other = concatenate(others)
                indexes, is_known = find(times, other.times)
                columns = [*(column[is_known] for column in columns), other.values[indexes[is_known]]]
                times = times[is_known]
            if len(columns) == len(statistics) and len(times):
                ends = np.minimum(self.window_ends(times), min(self.link.end, TIME_MAX))
                yield Windows(np.maximum(times, self.link.start), ends, columns)

    def window_ends(self, begins: Times, counts: Values | int = 1) -> Times:
        """Return the end of the window at each of `begins`, or of the run of `counts` windows that starts there."""
        width_ns = usual_ns(self.roll_up.width)
        # Months and days differ in length, but by less than a factor of two.
        reach = min(begins.item(-1) + 2 * int(np.max(counts)) * width_ns, TIME_MAX)
        numbering = Numbering(self.roll_up.windows.grid(), begins.item(0), reach)
        numbers = numbering.numbers(begins) + np.asarray(counts, np.uint64)
        return np.where(numbers < numbering.count, numbering.starts(numbers), reach)


def whole_parts(link: Link, sources: Sources, readings: SeriesReader) -> list[Part]:
    """Return a part for each roll-up of one series of a chain, over that series' whole span, the finest first."""
    widths = sources.widths[link.series.names]
    return [Part(link, roll_up, link.start, link.end, sources, readings) for roll_up in widths]
