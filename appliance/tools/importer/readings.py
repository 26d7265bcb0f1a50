"""Readings of many series, stored as columns of equal length."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import pairwise
from typing import Any, Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from appliance.tools.importer.numbers import INTEGER_MAX


class Readings(NamedTuple):
    """Readings as columns.

    `bits` holds the eight bytes of each value: those of a whole number where `is_exact` is true, else those of a
    double. A text is the whole number that is its handle in a TextSpool.
    """

    series: NDArray[np.uint32]
    times: NDArray[np.int64]
    bits: NDArray[np.int64]
    is_exact: NDArray[np.bool_]

    @property
    def size(self) -> int:
        """The number of readings."""
        return len(self.series)

    def at(self, indexes: NDArray[Any] | slice) -> Readings:
        """Select readings by an index array, a mask or a slice."""
        return Readings(self.series[indexes], self.times[indexes], self.bits[indexes], self.is_exact[indexes])

    def by_series(self) -> Iterator[tuple[int, Readings]]:
        """Split readings that are sorted by series, and yield (series index, its readings)."""
        starts = np.flatnonzero(np.diff(self.series, prepend=self.series[:1] + 1)).tolist()
        for start, end in pairwise([*starts, self.size]):
            yield int(self.series[start]), self.at(slice(start, end))

    def numbers(self) -> NDArray[np.float64]:
        """Return the values as doubles. A large whole number becomes the nearest double."""
        return np.where(self.is_exact, self.bits.astype(np.float64), self.bits.view(np.float64))

    def are_whole(self) -> NDArray[np.bool_]:
        """Return a mask of the values that are integers within 64 bits."""
        values = self.numbers()
        is_whole: NDArray[np.bool_] = (np.abs(values) < INTEGER_MAX) & (np.trunc(values) == values)
        return self.is_exact | is_whole

    def integers(self) -> NDArray[np.int64]:
        """Return the values as int64, with 0 for those that are not integers."""
        doubles = np.where(self.are_whole() & ~self.is_exact, self.numbers(), 0)
        return np.where(self.is_exact, self.bits, doubles.astype(np.int64))


NO_READINGS: Final = Readings(
    np.empty(0, np.uint32), np.empty(0, np.int64), np.empty(0, np.int64), np.empty(0, np.bool_)
)


def join(parts: Sequence[Readings]) -> Readings:
    """Concatenate readings."""
    if len(parts) == 1:
        return parts[0]
    return (
        Readings(*(np.concatenate(columns) for columns in zip(*parts, strict=True))) if parts else NO_READINGS
    )


def joined_up_to(pieces: Iterable[Readings], size: int) -> Iterator[Readings]:
    """Concatenate successive pieces until they have at least `size` readings."""
    held: list[Readings] = []
    count = 0
    for piece in pieces:
        held.append(piece)
        count += piece.size
        if count >= size:
            yield join(held)
            held, count = [], 0
    if held:
        yield join(held)


def sort_and_deduplicate(readings: Readings) -> tuple[Readings, Readings, Readings]:
    """Sort readings by series and time, and keep the last of each duplicate.

    Return the kept readings, the overwritten ones, and the successor of each overwritten one.
    """
    series = readings.series
    times = readings.times
    if readings.size > 1 and not _is_sorted(series, times):
        order = np.argsort(series, kind="stable")
        if not _is_sorted(series[order], times[order]):
            order = np.lexsort((times, series))
        readings = readings.at(order)
        series = readings.series
        times = readings.times
    is_replaced = np.zeros(readings.size, np.bool_)
    is_replaced[:-1] = (series[1:] == series[:-1]) & (times[1:] == times[:-1])
    if not is_replaced.any():
        return readings, NO_READINGS, NO_READINGS
    return readings.at(~is_replaced), readings.at(is_replaced), readings.at(np.roll(is_replaced, 1))


def _is_sorted(series: NDArray[np.uint32], times: NDArray[np.int64]) -> bool:
    return bool(
        ((series[1:] > series[:-1]) | ((series[1:] == series[:-1]) & (times[1:] >= times[:-1]))).all()
    )
