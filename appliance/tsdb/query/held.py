"""The integral and the mean weighted by time, for which each value holds until the next reading.

Invariant: every window from the first value to the end has a result, with or without readings of its own. Memory is
bounded by the size of a piece and by WINDOWS_AT_ONCE. Vectorized: no Python loop per reading or window.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from appliance.times.nanoseconds import HOUR_NS
from appliance.tsdb.encoding.columns import Columns, Times
from appliance.tsdb.query.iterator import overlapping
from appliance.tsdb.query.windows import Numbering, WindowGrid

WINDOWS_AT_ONCE: Final = 8_192
"""The most windows that are computed together. One long interval can span millions."""
EMPTY_WINDOWS_MAX: Final = 1_000_000
"""The most windows of one series that get a result without readings of their own. Nothing else bounds them."""

Floats = NDArray[np.float64]


class Held(NamedTuple):
    """Statistics of consecutive windows, in which each value holds until the next reading.

    numbers: the windows, as in `Numbering`. begins, ends: the part of each that lies between the first reading and the
    range's end. areas: the sum of value times nanoseconds. durations_ns: the time for which a value other than NaN
    held.
    """

    numbers: NDArray[np.uint64]
    begins: Times
    ends: Times
    areas: Floats
    durations_ns: Floats
    least: Floats
    greatest: Floats

    def part(self, some: slice | NDArray[np.bool_]) -> Held:
        return Held(*(column[some] for column in self))  # type: ignore[arg-type]

    def integrals(self) -> Floats:
        """Return each window's integral, in value times hours."""
        return self.areas / HOUR_NS

    def means(self) -> Floats:
        """Return each window's time-weighted mean, clipped to its extremes against rounding errors."""
        with np.errstate(all="ignore"):
            means = np.clip(self.areas / self.durations_ns, self.least, self.greatest)
        return np.where(self.durations_ns > 0, means, self.least)

    def means_with_nan_as_zero(self) -> Floats:
        """Return time-weighted means in which NaN counts as 0. A window that has only NaN stays NaN."""
        lengths_ns = (self.ends - self.begins).view(np.uint64)
        is_partial = (self.durations_ns > 0) & (self.durations_ns < lengths_ns)
        return np.where(is_partial, self.areas / lengths_ns, self.means())


def intervals_ns(edges: Times) -> Floats:
    # The difference of two times fits 64 bits without a sign.
    return np.diff(edges).view(np.uint64).astype(np.float64)


def held_windows(
    pieces: Iterator[Columns],
    numbering: Numbering,
    *,
    start: int,
    end: int,
    counted_until: int,
) -> Iterator[Held]:
    """Integrate readings over the windows of [start, end), and yield the windows' statistics in order of time.

    pieces: readings before `end`, of which the last one up to `start` holds there. The time of a NaN, and the time from
    `counted_until` on, have no weight.
    """
    return joined_windows(_parts_of_windows(pieces, numbering, start, end, counted_until))


def joined_windows(parts: Iterator[Held]) -> Iterator[Held]:
    """Pass consecutive windows through, and merge those that two parts share."""
    # The newest window, which the next part may continue.
    waiting: Held | None = None
    for part in parts:
        with np.errstate(all="ignore"):
            held = part if waiting is None else _joined(waiting, part)
        waiting = held.part(slice(-1, None))
        if len(held.numbers) > 1:
            yield held.part(slice(-1))
    if waiting is not None:
        yield waiting


def _parts_of_windows(
    pieces: Iterator[Columns], numbering: Numbering, start: int, end: int, counted_until: int
) -> Iterator[Held]:
    for edges, values in _intervals(pieces, start, end):
        first, last = numbering.numbers(np.array([edges[0], edges[-1] - 1])).tolist()
        for low in range(first, last + 1, WINDOWS_AT_ONCE):
            # One window more than is computed, because its start is the last one's end.
            numbers = np.arange(min(WINDOWS_AT_ONCE + 1, last + 1 - low), dtype=np.uint64) + np.uint64(low)
            bounds = numbering.starts(numbers)
            if low == first:
                bounds[0] = edges[0]
            if len(numbers) <= WINDOWS_AT_ONCE:
                bounds = np.append(bounds, edges[-1])
            with np.errstate(all="ignore"):
                held = _reduce(numbers[:WINDOWS_AT_ONCE], bounds, edges, values, counted_until)
            yield held


def time_mean_steps(pieces: Iterator[Columns], grid: WindowGrid, start: int, end: int) -> Columns | None:
    """Return the time-weighted means of those windows of [start, end) that may differ from the one before.

    Each mean holds until the next. Return None if there are no windows, or more than EMPTY_WINDOWS_MAX.
    """
    found = changing_windows(pieces, grid, start, end)
    return found and Columns(found[0], found[1].means())


def changing_windows(
    pieces: Iterator[Columns], grid: WindowGrid, start: int, end: int
) -> tuple[Times, Held] | None:
    """Return the starts and the statistics of the windows of [start, end) that may differ from the one before.

    These are the first window, each window with a reading, and the window after each of those. Return None if there
    are no windows, or more than EMPTY_WINDOWS_MAX.
    """
    numbering = Numbering(grid, start, end - 1)
    if numbering.count > EMPTY_WINDOWS_MAX:
        return None
    is_wanted = np.zeros(numbering.count + 1, np.bool_)
    is_wanted[0] = True
    first = numbering.numbers(np.array([start]))[0]

    def marking_wanted() -> Iterator[Columns]:
        for piece in pieces:
            if len(times := piece.times[piece.times >= start]):
                indexes = (numbering.numbers(times) - first).astype(np.intp)
                is_wanted[indexes] = is_wanted[indexes + 1] = True
            yield piece

    windows = held_windows(marking_wanted(), numbering, start=start, end=end, counted_until=end)
    parts = [held.part(is_wanted[held.numbers - first]) for held in windows]
    if not parts:
        return None
    wanted = _concatenated(*parts)
    return numbering.starts(wanted.numbers), wanted


def _intervals(pieces: Iterator[Columns], start: int, end: int) -> Iterator[tuple[Times, Floats]]:
    """Turn readings into intervals within [start, end). Yield n + 1 rising edges with the n values between them."""
    edges, values = np.empty(0, np.int64), np.empty(0)
    for times, held in overlapping(pieces):
        moved = np.maximum(times, start)
        # All readings before `start` were moved onto it. Only the last of them holds there.
        opening = int(moved.searchsorted(moved[0], side="right")) - 1
        edges, values = moved[opening:], held[opening:]
        if len(edges) > 1:
            yield edges, values[:-1]
    if len(edges) and int(edges[-1]) < end:
        yield np.append(edges[-1:], end), values[-1:]


def _reduce(
    numbers: NDArray[np.uint64], bounds: Times, edges: Times, values: Floats, counted_until: int
) -> Held:
    """Return the statistics of the windows between `bounds`. edges, values: the intervals, as from `_intervals`."""
    low, high = edges.searchsorted(bounds[[0, -1]]).tolist()
    # Cut at every window bound and every reading. `held` is the value of each resulting interval.
    places = edges.searchsorted(bounds)
    is_new = edges[places] != bounds
    is_new[-1] = True
    places = places[is_new]
    points = np.insert(edges[low:high], places - low, bounds[is_new])
    held = np.insert(values[low:high], places[:-1] - low, values[places[:-1] - 1])
    # The NaN that begins a silence has the time of the reading before it, which then holds for no time.
    held[points[:-1] == points[1:]] = np.nan
    durations = intervals_ns(np.minimum(points, counted_until))
    durations[np.isnan(held)] = 0
    firsts = points.searchsorted(bounds[:-1])
    return Held(
        numbers,
        bounds[:-1],
        bounds[1:],
        np.add.reduceat(np.where(durations > 0, held * durations, 0), firsts),
        np.add.reduceat(durations, firsts),
        np.fmin.reduceat(held, firsts),
        np.fmax.reduceat(held, firsts),
    )


def _concatenated(*parts: Held) -> Held:
    return Held._make(map(np.concatenate, zip(*parts, strict=True)))


def _joined(earlier: Held, later: Held) -> Held:
    """Prepend the single window `earlier` to `later`. If `later` begins with the same window, merge the two rows."""
    if earlier.numbers[0] != later.numbers[0]:
        return _concatenated(earlier, later)
    later.begins[0] = earlier.begins[0]
    later.areas[0] += earlier.areas[0]
    later.durations_ns[0] += earlier.durations_ns[0]
    later.least[0] = np.fmin(later.least[0], earlier.least[0])
    later.greatest[0] = np.fmax(later.greatest[0], earlier.greatest[0])
    return later
