"""Aggregates over windows of time, from sorted readings that come in pieces.

Invariant: the result does not depend on how the readings are cut into pieces, except for the last bits of
floating-point sums.

Memory: one statistic of each kind for the open window. Only PERCENTILE and MEDIAN keep the window's values. Only the
statistics that the aggregations need are computed.

NaN is skipped: a window that has only NaN is absent from every result. MIN, MAX, FIRST and LAST keep the value type
of the series, COUNT is an integer, the others are floats. A SUM of integers is exact up to 64 bits. It comes as
int64, and `exact_floats` converts it to floats where no precision is lost.

RATE counts from the last reading before the window. Where there is none, a window with one reading has no result.
INCREASE is not computed here: it is the SUM of a meter's amounts (totals.py). Nor are INTEGRAL and TIME_MEAN
(held.py). Vectorized: no Python loop per reading or window.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from itertools import pairwise
from typing import Final

import numpy as np
from numpy.typing import NDArray

from appliance.errors import InvalidArgument
from appliance.model import FLOAT_TYPE, INTEGER_TYPE, ValueType
from appliance.tsdb.deviations import Deviations, differences, pooled
from appliance.tsdb.encoding.columns import FLOAT_WHOLE_MAX, Columns, Times, Values
from appliance.tsdb.query.pieces import Indexes, Piece, changes
from appliance.tsdb.query.spec import Aggregation
from appliance.tsdb.query.summaries.reading import Summarized
from appliance.tsdb.query.summaries.synthetic import Weights, weighted, window_deviations
from appliance.tsdb.query.windows import Numbering, WindowGrid

PERCENTILE_READINGS_MAX: Final = 4_000_000
"""The most readings of one window whose values PERCENTILE holds: 32 MB."""

NANO: Final = 1e9
"""Nanoseconds in a second. RATE is per second."""
INTEGER_RESULTS: Final = frozenset({Aggregation.COUNT})
KEPT_TYPES: Final = frozenset({Aggregation.MIN, Aggregation.MAX, Aggregation.FIRST, Aggregation.LAST})
"""The aggregations whose results have the value type of the series."""

_INTEGER_SUM_MAX: Final = float(1 << 63) * (1 - 1e-9)
"""The size from which an integer sum may have overflowed. The margin covers the rounding of `total_size`."""

Result = dict[Aggregation, Columns]
"""For each aggregation, the labels and the values of some consecutive windows."""
Statistics = dict[str, Values]
"""Running statistics by name, with one row for each of some consecutive windows.

    begin, first_time, last_time    the window's start, and the times of its first and last reading
    count, least, greatest          of its values
    first, last                     its first and last value
    total, total_size               its sum. For integers also as a float, which shows whether the exact sum wrapped
    base, mean_offset, squares      for STDDEV and RMS: see tsdb/deviations.py
    from, from_time                 for RATE: the reading from which the change is measured"""

_NEEDED: Final[dict[Aggregation, frozenset[str]]] = {
    Aggregation.MIN: frozenset({"least"}),
    Aggregation.MAX: frozenset({"greatest"}),
    Aggregation.MEAN: frozenset({"count", "total"}),
    Aggregation.SUM: frozenset({"total"}),
    Aggregation.COUNT: frozenset({"count"}),
    Aggregation.FIRST: frozenset({"first"}),
    Aggregation.LAST: frozenset({"last"}),
    Aggregation.STDDEV: frozenset({"count", "squares"}),
    Aggregation.RMS: frozenset({"count", "squares"}),
    Aggregation.PERCENTILE: frozenset({"count", "values"}),
    Aggregation.MEDIAN: frozenset({"count", "values"}),
    Aggregation.RATE: frozenset({"last", "change"}),
}
"""The statistics that each aggregation needs. "values" keeps all values, and "change" adds the columns for RATE."""

FROM_SUMMARIES: Final = frozenset(
    aggregation for aggregation, needed in _NEEDED.items() if "values" not in needed
)
"""The aggregations for which the summaries of blocks can stand in for their readings."""


def result_type(aggregation: Aggregation, value_type: ValueType) -> ValueType:
    """Return the type of the results of an aggregation, for a series of this type."""
    if aggregation in INTEGER_RESULTS:
        return INTEGER_TYPE
    return value_type if aggregation in KEPT_TYPES else FLOAT_TYPE


def too_many_for_percentile() -> InvalidArgument:
    return InvalidArgument(
        "step",
        f"a window has more than {PERCENTILE_READINGS_MAX} readings, too many for a percentile or a median; ask for "
        "shorter windows (step), a shorter range, or the mean",
    )


def exact_floats(values: Values) -> Values:
    """Convert integers to floats. Return them unchanged if any is too large for a float to hold exactly."""
    if values.dtype == np.float64 or not len(values):
        return values.astype(np.float64)
    is_exact = int(values.min()) >= -FLOAT_WHOLE_MAX and int(values.max()) <= FLOAT_WHOLE_MAX
    return values.astype(np.float64) if is_exact else values


class Aggregator:
    """Computes the aggregates of each window from a stream of readings in order of time.

    A grid without steps has one window. Its label is `label`, or the time of its first reading. previous: the last
    reading before the first piece, for RATE, or None if there is none. on_large: called while a percentile collects a
    window that is longer than a piece.
    """

    def __init__(
        self,
        aggregations: tuple[Aggregation, ...],
        grid: WindowGrid,
        *,
        quantile: float = 0.5,
        label: int | None = None,
        previous: Columns | None = None,
        on_large: Callable[[], None] = lambda: None,
    ) -> None:
        self._on_large = on_large
        self._aggregations = aggregations
        self._needed = frozenset[str]().union(*(_NEEDED[aggregation] for aggregation in aggregations))
        self.needs_deviations = "squares" in self._needed
        self._needs_weights = not self._needed.isdisjoint({"count", "total"})
        self._grid = grid
        self._quantile = quantile
        self._label = label
        self._previous = previous
        self._open: Statistics | None = None
        """The newest window, which the next piece may continue."""
        self._open_values: list[Values] = []

    def run(self, pieces: Iterator[Columns]) -> Iterator[Result]:
        """Aggregate the pieces of one series. Yield the results in order of time, several windows at once."""
        return self.run_summarized(map(Summarized, pieces))

    def run_summarized(self, pieces: Iterator[Summarized]) -> Iterator[Result]:
        """Do as `run`. Each summary must lie in one window, and all aggregations be among FROM_SUMMARIES."""
        # The caller may go on in another thread, so numpy's setting for this one must end before each yield.
        for piece in pieces:
            with np.errstate(all="ignore"):
                readings, weights = weighted(
                    piece, with_weights=self._needs_weights, with_deviations=self.needs_deviations
                )
                results = list(self._feed(readings, weights)) if len(readings.times) else []
            yield from results
        if self._open is not None:
            with np.errstate(all="ignore"):
                last = self._results(self._open, self._open_values)
            yield last

    def of_each(self, piece: Piece) -> dict[int, Result] | None:
        """Aggregate each series of a piece that holds all its readings. Return the results by position. Not for RATE.

        Return None if a sum of integers is beyond 64 bits, because only that series' sums may become floats.
        """
        if piece.values.dtype == np.float64:
            piece = piece.where(~np.isnan(piece.values))
        if not len(piece.times):
            return {}
        numbering = Numbering(self._grid, int(piece.times.min()), int(piece.times.max()))
        series, numbers, begins = numbering.split(piece)
        with np.errstate(all="ignore"):
            windows = self._reduce(Columns(piece.times, piece.values), numbering.starts(numbers), begins)
            if "total_size" in windows and np.abs(windows["total_size"]).max() >= _INTEGER_SUM_MAX:
                return None
            result = self._results(windows, [piece.values])
        # The windows of one series are consecutive rows, so its results are one slice.
        edges = [*changes(series).tolist(), len(series)]
        return {
            position: {
                aggregation: Columns(found.times[begin:end], found.values[begin:end])
                for aggregation, found in result.items()
            }
            for position, (begin, end) in zip(piece.series.tolist(), pairwise(edges), strict=True)
        }

    def _feed(self, piece: Columns, weights: Weights | None) -> Iterator[Result]:
        """Add a piece, and yield the results of the windows that it completes. Its last window stays open."""
        labels, begins = self._grid.split(piece.times)
        windows = self._reduce(piece, labels, begins, weights)
        if self._open is not None and self._open["begin"][0] == windows["begin"][0]:
            _absorb(windows, self._open)
        elif self._open is not None:
            windows = {name: np.concatenate((self._open[name], windows[name])) for name in windows}
        count = len(windows["begin"])
        self._open = _rows(windows, count - 1, count)
        complete_values: list[Values] = []
        if "values" in self._needed:
            if int(windows["count"].max()) > PERCENTILE_READINGS_MAX:
                # The error's traceback keeps this object alive for a while.
                self._open_values = []
                raise too_many_for_percentile()
            if count > 1:
                complete_values = [*self._open_values, piece.values[: begins[-1]]]
                self._open_values = []
            self._open_values.append(piece.values[begins[-1] :])
            if len(self._open_values) > 2:
                self._on_large()
        if count > 1:
            yield self._results(_rows(windows, 0, count - 1), complete_values)

    def _reduce(
        self, piece: Columns, labels: Times, begins: Indexes, weights: Weights | None = None
    ) -> Statistics:
        """Return the statistics of each window in the piece. begins: the index of each window's first reading."""
        times = piece.times
        values = piece.values
        ends = np.append(begins[1:], len(times)) - 1
        needed = self._needed
        statistics: Statistics = {"begin": labels, "first_time": times[begins]}
        if "count" in needed:
            statistics["count"] = np.add.reduceat(weights.counts, begins) if weights else ends - begins + 1
        if "total" in needed:
            statistics["total"] = np.add.reduceat(weights.sums if weights else values, begins)
            if values.dtype != np.float64:
                floats = weights.float_sums if weights else values.astype(np.float64)
                statistics["total_size"] = np.add.reduceat(floats, begins)
        if "squares" in needed:
            statistics |= window_deviations(values, weights, begins)._asdict()
        if "least" in needed:
            statistics["least"] = np.minimum.reduceat(values, begins)
        if "greatest" in needed:
            statistics["greatest"] = np.maximum.reduceat(values, begins)
        if "first" in needed:
            statistics["first"] = values[begins]
        if "last" in needed:
            statistics["last"] = values[ends]
        if "change" in needed:
            statistics["last_time"] = times[ends]
            statistics |= self._changes(piece, begins)
        return statistics

    def _changes(self, piece: Columns, begins: Indexes) -> Statistics:
        """Return the reading before each window, from which RATE measures. Remember the piece's last for the next."""
        times = piece.times
        values = piece.values
        earlier = self._previous or Columns(times[:1], values[:1])
        self._previous = Columns(times[-1:], values[-1:])
        return {
            "from_time": np.concatenate((earlier.times, times[begins[1:] - 1])),
            "from": np.concatenate((earlier.values, values[begins[1:] - 1])),
        }

    def _results(self, windows: Statistics, values: list[Values]) -> Result:
        """Compute the aggregates of complete windows. values: all their values, if a percentile needs them."""
        labels = self._labels(windows)
        ordered = _sorted_within(values, windows["count"]) if "values" in self._needed else np.empty(0)
        results: Result = {}
        for aggregation in self._aggregations:
            if aggregation is Aggregation.RATE:
                # A rate needs two readings at different times.
                several = windows["last_time"] > windows["from_time"]
                results[aggregation] = Columns(labels[several], _rates(windows)[several])
            elif aggregation in (Aggregation.PERCENTILE, Aggregation.MEDIAN):
                quantile = self._quantile if aggregation is Aggregation.PERCENTILE else 0.5
                results[aggregation] = Columns(labels, _percentiles(ordered, windows["count"], quantile))
            else:
                results[aggregation] = Columns(labels, _aggregate_of(windows, aggregation))
        return results

    def _labels(self, windows: Statistics) -> Times:
        if self._grid.has_steps:
            return windows["begin"]
        times = windows["first_time"]
        return times if self._label is None else np.full(len(times), self._label, np.int64)


def _sorted_within(values: list[Values], counts: Values) -> NDArray[np.float64]:
    """Join the values of consecutive windows as floats, sorted within each window. counts: the windows' sizes."""
    column = np.concatenate(values, dtype=np.float64)
    # Only the first window can be longer than a piece. `lexsort` would take seconds for it, without giving way.
    first, others = column[: counts[0]], column[counts[0] :]
    first.sort()
    others[:] = others[np.lexsort((others, np.arange(len(counts) - 1).repeat(counts[1:])))]
    return column


def _percentiles(ordered: NDArray[np.float64], counts: Values, quantile: float) -> NDArray[np.float64]:
    """Return each window's percentile, by linear interpolation. ordered: the result of `_sorted_within`."""
    begins = np.cumsum(counts) - counts
    rank = quantile * (counts - 1)
    below = np.floor(rank).astype(np.int64)
    low = ordered[begins + below]
    high = ordered[begins + np.minimum(below + 1, counts - 1)]
    share = rank - below
    # The difference of two infinities is not a number.
    return np.where((share == 0) | (low == high), low, low + (high - low) * share)


def _rows(statistics: Statistics, begin: int, end: int) -> Statistics:
    return {name: column[begin:end] for name, column in statistics.items()}


def _absorb(later: Statistics, earlier: Statistics) -> None:
    """Merge the two halves of a window that spans two pieces: `earlier`'s only row into `later`'s first, in place."""
    if "squares" in later:
        counts, *halves = (
            np.append(earlier[name], later[name][0]) for name in ("count", *Deviations._fields)
        )
        for name, column in pooled(Deviations(*halves), counts, np.zeros(1, np.intp))._asdict().items():
            later[name][:1] = column
    for name in ("count", "total", "total_size"):
        if name in later:
            later[name][:1] += earlier[name]
    for name in ("first_time", "first", "from_time", "from"):
        if name in later:
            later[name][0] = earlier[name][0]
    if "least" in later:
        later["least"][0] = min(later["least"][0], earlier["least"][0])
    if "greatest" in later:
        later["greatest"][0] = max(later["greatest"][0], earlier["greatest"][0])


def _aggregate_of(windows: Statistics, aggregation: Aggregation) -> Values:
    match aggregation:
        case Aggregation.MEAN:
            means: Values = _sums(windows["total"], windows.get("total_size")) / windows["count"]
            return means
        case Aggregation.SUM:
            return _sums(windows["total"], windows.get("total_size"))
        case Aggregation.STDDEV:
            deviations: Values = np.sqrt(windows["squares"] / windows["count"])
            return deviations
        case Aggregation.RMS:
            means = windows["base"] + windows["mean_offset"]
            roots = np.hypot(means, _aggregate_of(windows, Aggregation.STDDEV))
            # Only an infinity among the values makes the deviations NaN.
            return np.where(np.isnan(roots), np.inf, roots)
    # Each of the others is the one statistic that it needs.
    (statistic,) = _NEEDED[aggregation]
    return windows[statistic]


def _sums(exact: Values, sizes: Values | None) -> Values:
    """Return exact sums, or floats if one of them is beyond 64 bits.

    sizes: the same sums as floats, or None if the exact sums are floats already.
    """
    if sizes is None:
        return exact
    return sizes if np.any(np.abs(sizes) >= _INTEGER_SUM_MAX) else exact.astype(np.int64, copy=False)


def _rates(windows: Statistics) -> NDArray[np.float64]:
    """Return each window's change per second, from the reading before it to its last."""
    # The difference of two int64 fits uint64 even where it overflows int64.
    elapsed = (windows["last_time"] - windows["from_time"]).view(np.uint64).astype(np.float64)
    rates: NDArray[np.float64] = differences(windows["last"], windows["from"]) / elapsed * NANO
    return rates
