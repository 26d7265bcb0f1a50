"""Applies the corrections `convert` of one series to imported readings, and undoes them. Pure functions."""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator
from typing import Final

import numpy as np
from numpy.typing import NDArray

from appliance.names.roll_ups import (
    BASIS_STATISTIC,
    INCREASE_STATISTIC,
    STDDEV_STATISTIC,
    is_roll_up,
    statistic_of,
)
from appliance.tools.importer.readings import Readings
from appliance.tools.importer.refusal import FileRefused
from appliance.tsdb.corrections import Correction, CorrectionKind, Interval, SeriesCorrections

Times = NDArray[np.int64]
Numbers = NDArray[np.float64]

_UNCONVERTED_STATISTICS: Final = ("count", INCREASE_STATISTIC, BASIS_STATISTIC)
_DECIMALS_MAX: Final = 17
"""With as many decimals, rounding no longer changes a number of usual size."""


class Conversions:
    """The spans in which the stored values of a series, or of one of its roll-ups, are shown converted."""

    def __init__(self, sensor: str, metric: str, corrections: Iterable[Correction]) -> None:
        self._name = f"{sensor} {metric}"
        self._statistic = statistic_of(metric) if is_roll_up(metric) else ""
        converts = tuple(
            correction for correction in corrections if correction.kind is CorrectionKind.CONVERT
        )
        intervals = SeriesCorrections((sensor, metric), converts).intervals
        if self._statistic == STDDEV_STATISTIC:
            # Neither an offset nor a sign changes a deviation.
            intervals = tuple(
                interval._replace(conversions=tuple((abs(factor), 0.0) for factor, _ in interval.conversions))
                for interval in intervals
            )
        is_converted = self._statistic not in _UNCONVERTED_STATISTICS
        self._intervals = [interval for interval in intervals if interval.conversions and is_converted]

    def __bool__(self) -> bool:
        return bool(self._intervals)

    def covers(self, times: Times) -> NDArray[np.bool_]:
        is_covered = np.zeros(len(times), np.bool_)
        for _, is_within in self._parts(times):
            is_covered |= is_within
        return is_covered

    def applied(self, times: Times, stored: Numbers) -> Numbers:
        shown = stored.copy()
        for interval, is_within in self._parts(times):
            shown[is_within] = interval.converted(stored[is_within])
        return shown

    def shown_after_import(self, times: Times, shown: Numbers) -> Numbers:
        """Return the values as they are shown once they are undone and stored. A last digit may differ then."""
        later = shown.copy()
        for interval, is_within in self._parts(times):
            later[is_within] = interval.converted(_stored_values(interval, shown[is_within]))
        return later

    def undone(self, readings: Readings) -> Readings:
        """Return the readings that are shown as these. Raises FileRefused."""
        bits, is_exact = readings.bits.copy(), readings.is_exact.copy()
        for interval, is_within in self._parts(readings.times):
            if (
                self._statistic in ("min", "max")
                and math.prod(factor for factor, _ in interval.conversions) < 0
            ):
                raise FileRefused(
                    f"a negative factor has swapped the minima and maxima of {self._name}, so they cannot be "
                    "converted back: nothing was written; export a span without roll-ups"
                )
            bits[is_within] = _stored_values(interval, readings.at(is_within).numbers()).view(np.int64)
            is_exact[is_within] = False
        return readings._replace(bits=bits, is_exact=is_exact)

    def _parts(self, times: Times) -> Iterator[tuple[Interval, NDArray[np.bool_]]]:
        for interval in self._intervals:
            if (is_within := (interval.first <= times) & (times <= interval.last)).any():
                yield interval, is_within


def _stored_values(interval: Interval, shown: Numbers) -> Numbers:
    """Undo a conversion. Of the numbers that it turns into one value, a sensor has most likely sent the shortest."""
    with np.errstate(all="ignore"):
        rough = shown
        for factor, offset in reversed(interval.conversions):
            rough = (rough - offset) / factor
        rounded = [np.round(rough, decimals) for decimals in range(_DECIMALS_MAX)]
    stored, is_open = rough.copy(), np.ones(len(shown), np.bool_)
    for candidate in (*rounded, rough, np.nextafter(rough, math.inf), np.nextafter(rough, -math.inf)):
        fits = is_open & (interval.converted(candidate) == shown)
        stored[fits] = candidate[fits]
        is_open &= ~fits
    return stored
