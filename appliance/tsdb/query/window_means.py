"""Computes the means of a few windows for several series at once, for the small curves of Home.

Invariant: the results are those of a query with `as_chart`, but for two shortcuts. A series that kept its usual
interval has no outage, so the week before is not read to judge its pauses. And a long series whose readings are evenly
spread has its plain means, so its summaries are read only once. Any thread, one at a time.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import chain, pairwise
from typing import Final, NamedTuple

import numpy as np

from appliance.times.nanoseconds import DAY_NS, HOUR_NS, SECOND_NS, TIME_MAX, TIME_MIN
from appliance.tsdb.encoding.chunks import clip
from appliance.tsdb.encoding.columns import Columns, Times, concatenate
from appliance.tsdb.encoding.kinds import FLOAT_KIND
from appliance.tsdb.query.aggregate import Aggregator, Result
from appliance.tsdb.query.caveats import Caveats
from appliance.tsdb.query.chosen import ChosenSeries
from appliance.tsdb.query.gaps.bursts import PAUSE_INTERVALS, burst_ends
from appliance.tsdb.query.gaps.intervals import STREAM_NS, TICK_NS, limit_after
from appliance.tsdb.query.gaps.power import BUSY_NS
from appliance.tsdb.query.gaps.reporting_intervals import DAYS_BEFORE
from appliance.tsdb.query.held import Floats, held_windows
from appliance.tsdb.query.many import HEAD_READINGS_MAX, PIECE_READINGS, LongSeries, read_many
from appliance.tsdb.query.reader import StoredReadings
from appliance.tsdb.query.series_reader import SeriesReader
from appliance.tsdb.query.silences import held_until_silent
from appliance.tsdb.query.spec import Aggregation, SeriesKind
from appliance.tsdb.query.summaries import synthetic
from appliance.tsdb.query.summaries.reading import Summarized
from appliance.tsdb.query.windows import Numbering, WindowGrid

MARGIN_NS: Final = 2 * HOUR_NS
"""The time before the first window that is read too. Most series have the value that holds at its start there."""

COUNT_JITTER: Final = 0.01
"""The share by which the counts of evenly filled windows may differ from what the mean rate gives."""

SAMPLING_PAUSE_NS_MAX: Final = 10 * SECOND_NS
"""A program that samples a signal may pause for so long without a visible effect on a window's mean."""


class Windows(NamedTuple):
    """Consecutive windows of one width, up to the present `now` or beyond. `start` is a multiple of the width."""

    start: int
    width_ns: int
    window_count: int
    now: int

    @property
    def last(self) -> int:
        return self.start + self.window_count * self.width_ns - 1

    def column(self, parts: Iterable[Columns], missing: float = np.nan) -> Floats:
        """Return one number for each window, from values that are dated by the starts of their windows."""
        found = np.full(self.window_count, missing)
        for part in parts:
            found[(part.times - self.start) // self.width_ns] = part.values
        found[np.isinf(found)] = np.nan
        return found


class WindowMeans(NamedTuple):
    """MEAN, COUNT and TIME_MEAN of a series, with a number for each window. A mean that does not exist is NaN."""

    means: Floats
    counts: Floats
    time_means: Floats | None
    """None if they need a query of their own, as for bursts."""

    rolled_count: int = 0
    """The leading windows in which roll-ups may stand in for readings. Their `time_means` need a query too."""


def read_window_means(
    chosen: ChosenSeries,
    store: StoredReadings,
    kinds: Sequence[SeriesKind],
    windows: Windows,
    check: Callable[[], None],
) -> Iterator[tuple[int, WindowMeans]]:
    """Yield the position and the means of the chosen series of numbers. Those without readings may be left out.

    Roll-ups do not stand in for dropped readings.
    """
    first = windows.start - MARGIN_NS
    positions = chosen.meeting(chosen.refs.argsort(), first, windows.last)
    if not len(positions):
        return
    head = chosen.head.narrowed(
        np.sort(chosen.rows[positions]), TIME_MIN, TIME_MAX, singles_max=HEAD_READINGS_MAX
    )

    def means_of(position: int) -> _Series:
        check()
        readings = SeriesReader(
            chosen.view(position, head), store, check, offline_signs=kinds[position].offline_signs
        )
        return _Series(readings, kinds[position], windows)

    for part in read_many(
        chosen, store, positions, first=first, last=windows.last, check=check, at_once=PIECE_READINGS
    ):
        if isinstance(part, LongSeries):
            yield part.position, means_of(part.position).alone()
            continue
        edges = pairwise([0, *part.counts.cumsum().tolist()])
        for position, (begin, end) in zip(part.series.tolist(), edges, strict=True):
            bits = part.values[begin:end]
            values = bits.view(np.float64) if chosen.kinds[position] == FLOAT_KIND else bits
            yield position, means_of(position).of_readings(Columns(part.times[begin:end], values))


class _Series:
    def __init__(self, readings: SeriesReader, kind: SeriesKind, windows: Windows) -> None:
        self._readings = readings
        self._kind = kind
        self._windows = windows
        self._grid = WindowGrid(windows.width_ns)

    def alone(self) -> WindowMeans:
        """Read the series: as readings if they are few, and otherwise by its summaries."""
        readings, windows = self._readings, self._windows
        use = synthetic.in_one_window(self._grid, windows.start)
        pieces = readings.checked(readings.evenly(readings.summarized(windows.start, windows.last, use)))
        leading = next(pieces, None)
        if leading is None:
            return self._plain(iter(()))
        if leading.rows is None and len(leading.readings.times) < readings.at_once:
            if (second := next(pieces, None)) is None:
                earlier = readings.between(windows.start - MARGIN_NS, windows.start - 1)
                return self.of_readings(concatenate([*earlier, leading.readings]))
            pieces = chain([second], pieces)
        spacing = _Spacing()
        plain = self._plain(map(spacing.noted, chain([leading], pieces)))
        return plain._replace(time_means=plain.means) if self._is_even(plain.counts, spacing) else plain

    def of_readings(self, recent: Columns) -> WindowMeans:
        """Return the means, given all readings from MARGIN_NS before the windows to their end. There are some."""
        windows = self._windows
        within = clip(recent, windows.start, windows.last)
        plain = self._plain(iter([Summarized(within)] if len(within.times) else []))
        intervals = np.diff(recent.times)
        usual_ns = (
            np.partition(intervals, len(intervals) // 2).item(len(intervals) // 2) if len(intervals) else 0
        )
        if self._readings.view.last_time > windows.last or (self._kind.is_signal and usual_ns < STREAM_NS):
            return plain
        return plain._replace(time_means=self._time_means(recent, usual_ns))

    def _plain(self, pieces: Iterator[Summarized]) -> WindowMeans:
        aggregator = Aggregator((Aggregation.MEAN, Aggregation.COUNT), self._grid)
        results: list[Result] = list(aggregator.run_summarized(pieces))
        return WindowMeans(
            self._windows.column(result[Aggregation.MEAN] for result in results),
            self._windows.column((result[Aggregation.COUNT] for result in results), 0.0),
            None,
        )

    def _time_means(self, recent: Columns, usual_ns: int) -> Floats:
        windows, kind, view = self._windows, self._kind, self._readings.view
        first = max(view.first_time, windows.start)
        held_until = max(windows.now, recent.times.item(-1))
        last = min(max(recent.times.item(-1), held_until - 1), windows.last)
        if first > last:
            return windows.column(())
        pieces = iter([recent])
        if not self._holds_throughout(recent.times, first, held_until, usual_ns):
            readings = self._readings.with_decoded(
                first - (DAYS_BEFORE + 1) * DAY_NS, windows.last, PIECE_READINGS
            )
            pieces = held_until_silent(
                readings,
                first,
                last,
                windows.now,
                Caveats(first, last, 0),
                is_power=kind.is_power,
                is_state=kind.is_state,
                is_signal=kind.is_signal,
                grid=self._grid,
            )
        numbering = Numbering(self._grid, first, last)
        parts = held_windows(pieces, numbering, start=first, end=last + 1, counted_until=held_until)
        return windows.column(Columns(numbering.starts(held.numbers), held.means()) for held in parts)

    def _holds_throughout(self, times: Times, first: int, end: int, usual_ns: int) -> bool:
        """Return whether each value surely holds until the next, from `first` to `end`."""
        if times.item(0) > first or (self._kind.is_signal and len(burst_ends(np.append(times, end)))):
            return False
        if any(sign.view.last_time > times.item(0) for sign in self._kind.offline_signs):
            return False
        # Half of the usual limit allows for a lost message, and for a week whose intervals were shorter.
        limit_ns = BUSY_NS if self._kind.is_power else max(limit_after(usual_ns) / 2, TICK_NS)
        return bool(np.diff(times, append=end).max() <= limit_ns)

    def _is_even(self, counts: Floats, spacing: _Spacing) -> bool:
        """Return whether readings fill the windows so evenly that weights by time would not change their means."""
        windows, view = self._windows, self._readings.view
        interval_ns = (spacing.last - spacing.first) / max(counts.sum(), 1)
        pause_ns_max = max(limit_after(interval_ns), SAMPLING_PAUSE_NS_MAX if self._kind.is_signal else 0)
        opening_ns = spacing.first - max(windows.start, view.first_time)
        closing_ns = min(windows.now, windows.last) - spacing.last
        # The last sample of a signal does not hold, however long its sender has been silent since.
        is_over = (
            self._kind.is_signal and interval_ns < STREAM_NS and closing_ns > PAUSE_INTERVALS * interval_ns
        )
        if max(opening_ns, spacing.longest_ns) > pause_ns_max or (closing_ns > TICK_NS and not is_over):
            return False
        edges = windows.start + windows.width_ns * np.arange(windows.window_count + 1)
        expected = np.diff(edges.clip(spacing.first, spacing.last)) / interval_ns
        return bool((np.abs(counts - expected) <= COUNT_JITTER * expected.max()).all())


class _Spacing:
    """Notes the first and the last time of a read, and the longest interval between."""

    def __init__(self) -> None:
        self.first = self.last = self.longest_ns = 0
        self._has_begun = False

    def noted(self, piece: Summarized) -> Summarized:
        begins = ends = piece.readings.times
        if rows := piece.rows:
            at = begins.searchsorted(rows.begin)
            begins, ends = np.insert(begins, at, rows.begin), np.insert(ends, at, rows.end)
            self.longest_ns = max(self.longest_ns, int(rows.longest_ns.max()))
        if not self._has_begun:
            self.first = self.last = begins.item(0)
            self._has_begun = True
        between_ns = int((begins[1:] - ends[:-1]).max(initial=begins.item(0) - self.last))
        self.longest_ns = max(self.longest_ns, between_ns)
        self.last = ends.item(-1)
        return piece
