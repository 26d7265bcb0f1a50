"""The roll-ups of the series of a scan, and what its statistics still lack with them.

Invariant: they show the same moment as the scan. Captured on the loop, then read on any thread, one at a time.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator
from typing import Final

import numpy as np
from msgspec import Struct, field

from appliance.model import FLOAT_TYPE
from appliance.names.roll_ups import END_STATISTICS, STDDEV_STATISTIC, roll_up_metric, usual_ns
from appliance.names.suffixes import base_of
from appliance.times.nanoseconds import TIME_MAX, TIME_MIN
from appliance.tsdb.encoding.chunks import Span
from appliance.tsdb.encoding.series_keys import Names, names_of
from appliance.tsdb.query.caveats import Caveats
from appliance.tsdb.query.chosen import ChosenSeries, Positions
from appliance.tsdb.query.corrected_roll_ups import RollUpName
from appliance.tsdb.query.rolled.cuts import CutWindows
from appliance.tsdb.query.rolled.lost import Lost
from appliance.tsdb.query.rolled.parts import SourceIndex, Sources
from appliance.tsdb.query.rolled.reading import RolledRead
from appliance.tsdb.query.series_reader import SeriesReader
from appliance.tsdb.query.summaries.conditions import Condition
from appliance.tsdb.query.summaries.reading import Summarized
from appliance.tsdb.query.window_statistics import Statistic, Statistics
from appliance.tsdb.query.windows import WindowGrid
from appliance.tsdb.series.table import SeriesTable
from appliance.tsdb.series.view import SeriesView

LOOKED_UP_SERIES_MAX: Final = 256
"""The most series whose roll-ups are looked up on the loop. For more, a thread searches a copy of all stats."""

_STORED: Final[dict[Statistic, str]] = {
    "min": "min",
    "max": "max",
    "sum": "mean",
    "count": "mean",
    "mean_offset": "mean",
    "squares": STDDEV_STATISTIC,
    "first": "first",
    "last": "last",
}
"""The series of a roll-up from which each statistic comes, together with the counts."""


class Selection(Struct):
    """Series with roll-ups, the bounds of all their times, and whether some extremes among them are floats."""

    positions: list[int] = field(default_factory=list)
    first: int = TIME_MAX
    last: int = TIME_MIN
    has_floats: bool = False
    window_count: int = 0
    """The stored windows in the dropped part of the range, estimated from the series' stats."""


class ScanRollUps:
    """Finds and reads the roll-ups of chosen series. Complete its capture before any read."""

    def __init__(self, table: SeriesTable, chosen: ChosenSeries, check: Callable[[], None]) -> None:
        self._check = check
        self._chosen = chosen
        around = table.rows_around(self._stored_names()) if len(chosen) <= LOOKED_UP_SERIES_MAX else None
        self._stats = table.stats.begin_copy(
            None if around is None else np.fromiter(around.values(), np.intp)
        )
        rows = self._searched_rows() if around is None else around.values()
        self._index = SourceIndex(self._stats, rows, chosen.correcting.parse_roll_up)
        self.now: int | None = None
        """Where a range without an end is taken to end."""

        self.starts: dict[int, int] = {}
        """By position, the time before which the scan leaves a series out."""

        self.is_read = np.zeros(len(chosen), np.bool_)
        """Whether each series was read with its roll-ups. If so, `caveats` has what it lacks."""

        self.whole_spans: dict[int, Span | None] = {}
        """By position, a span in which a series has every reading that its windows count. None if it lacked some."""

        self.is_counted = np.zeros(len(chosen), np.bool_)
        """Whether `lost` has found all that each series lacks, because windows count all its dropped readings."""

        self.lost_before = np.full(len(chosen), TIME_MIN)
        """For each series, the end of the last gap that imported windows fill, and that a function of readings met."""

        self.caveats = Caveats(TIME_MIN, TIME_MAX, 1)
        self.has_estimated_times = False
        """Whether the time of a chosen reading, such as a maximum, is only that of its roll-up's window."""

        self._used_from = np.full(len(chosen), TIME_MAX)
        self._used_until = np.full(len(chosen), TIME_MIN)

    def capture_some(self) -> bool:
        return self._stats.copy_some()

    def close(self) -> None:
        self._stats.close()

    def _stored_names(self) -> set[Names]:
        """Return the names of the series that may have lost readings, with those that they continue."""
        chosen = self._chosen
        positions = chosen.maybe_dropped(np.arange(len(chosen)), TIME_MIN).tolist()
        chains = (
            chosen.correcting.corrections.chain(names_of(chosen.key(position))) for position in positions
        )
        return {link.names for chain in chains for link in chain}

    def _searched_rows(self) -> Iterator[int]:
        wanted = self._stored_names()
        for row in range(self._stats.count):
            self._check()
            sensor, metric = names_of(self._stats.keys[row])
            if (sensor, metric) in wanted or (sensor, base_of(metric)) in wanted:
                yield row

    def select(self, positions: Positions, span: Span) -> Selection:
        """Find those of some series that have roll-ups, and may need them in a span."""
        found = Selection()
        for position in self._chosen.maybe_dropped(positions, span.first).tolist():
            self._check()
            if not (sources := self._sources(position)).has_roll_ups:
                continue
            found.positions.append(position)
            for view in sources.views.found.values():
                found.first = min(found.first, view.first_time)
                found.last = max(found.last, view.last_time)
                found.has_floats |= view.value_type is FLOAT_TYPE and view.metric.endswith((".min", ".max"))
            for roll_up, maxima, dropped_before in _maxima(sources):
                found.last = max(found.last, min(roll_up.windows.end_of(maxima.last_time) - 1, TIME_MAX))
                length_ns = min(span.last, maxima.last_time, dropped_before) - max(
                    span.first, maxima.first_time
                )
                found.window_count += min(max(length_ns, 0) // usual_ns(roll_up.width), maxima.reading_count)
        return found

    def _sources(self, position: int) -> Sources:
        return self._index.sources(names_of(self._chosen.key(position)), self._chosen.correcting.corrections)

    def read(
        self,
        position: int,
        readings: SeriesReader,
        span: Span,
        grid: WindowGrid,
        wanted: Collection[Statistic],
        lost: Lost,
        *,
        as_floats: bool,
        condition: Condition | None,
        takes_shares: bool,
    ) -> Iterator[Summarized]:
        """Yield a span of a series for the statistics `wanted`, and record what they lack."""
        stored = {_STORED[name] for name in wanted if name in _STORED}
        is_end = not stored.isdisjoint(END_STATISTICS)
        # Grafana chooses the windows, and shows no warning about those that are left out.
        cut_windows = CutWindows.AT_MIDDLE if grid.has_steps and not is_end else CutWindows.MISSING
        sources = self._sources(position)
        rolled = RolledRead(
            readings, sources, span, grid, cut_windows=cut_windows, now=self.now, as_floats=as_floats
        )
        first = max(span.first, self.starts.get(position, TIME_MIN))
        caveats = Caveats(first, span.last, 1)
        yield from rolled.between(
            first, span.last, stored, caveats, lost, condition=condition, takes_shares=takes_shares
        )
        if is_end:
            # Only the results show whether a first or last value lacks anything.
            self._note_lost(position, rolled, Span(first, span.last), lost)
        else:
            rolled.history.add_missing(caveats)
            self.is_read[position] = True
        self._used_from[position], self._used_until[position] = rolled.used_from, rolled.used_until
        for caveat in caveats:
            self.caveats.put(caveat)

    def lost(self, position: int, readings: SeriesReader, span: Span, grid: WindowGrid) -> Lost:
        """Find what a function of a series' readings lacks."""
        rolled = RolledRead(readings, self._sources(position), span, grid)
        first = max(span.first, self.starts.get(position, TIME_MIN))
        lost = rolled.lost(first, span.last)
        self._note_lost(position, rolled, Span(first, span.last), lost)
        may_have_all = readings.view.first_time < readings.view.dropped_before
        is_whole = may_have_all and not lost and self.is_counted[position]
        self.whole_spans[position] = self.whole_spans.get(position, span) if is_whole else None
        return lost

    def _note_lost(self, position: int, rolled: RolledRead, span: Span, lost: Lost) -> None:
        if lost and rolled.history.filled:
            self.lost_before[position] = max(self.lost_before[position], lost.works_from)
        self.is_counted[position] = rolled.is_counted(*span)

    def check_times(
        self, statistics: Statistics, positions: list[int], groups: Positions, grid: WindowGrid
    ) -> None:
        """Record whether a chosen reading's time lies where these series used roll-ups. groups: by position."""
        # Windows have their own times. Those of their first and last readings only decide between series.
        shown = (
            ("min_time", "max_time")
            if grid.has_steps
            else ("min_time", "max_time", "first_time", "last_time")
        )
        used_from, used_until = (np.full(groups.max(initial=0) + 1, time) for time in (TIME_MAX, TIME_MIN))
        np.minimum.at(used_from, groups[positions], self._used_from[positions])
        np.maximum.at(used_until, groups[positions], self._used_until[positions])
        starts, ends = used_from[statistics.groups], used_until[statistics.groups]
        for name, times in statistics.columns.items():
            if name in shown and ((starts <= times) & (times < ends)).any():
                self.has_estimated_times = True


def _maxima(sources: Sources) -> Iterator[tuple[RollUpName, SeriesView, int]]:
    """Yield each roll-up of a chain with its maxima, and the time before which its series has lost its readings."""
    views = sources.views.found
    for (sensor, metric), roll_ups in sources.widths.items():
        own = views.get((sensor, metric))
        for roll_up in roll_ups:
            maxima = views[sensor, roll_up_metric(metric, roll_up.width, "max")]
            yield roll_up, maxima, max(own.dropped_before, own.imported.stop) if own else TIME_MAX
