"""The series and readings of an import, before they are written."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

import numpy as np
from numpy.typing import NDArray

from appliance.names.from_tags import sensor_name
from appliance.tools.importer.numbers import INTEGER_MAX, CellState, Values
from appliance.tools.importer.readings import Readings
from appliance.tools.importer.refusal import FileRefused, Unreadable
from appliance.tools.importer.sorted_runs import SortedRuns

SERIES_MAX: Final = 100_000
"""The most series that a cluster can hold."""


@dataclass(slots=True)
class CollectedSeries:
    """A series that will be written."""

    sensor: str
    metric: str
    unit: str = ""
    count: int = 0
    """The number of readings with different times."""

    first_unix_nano: int = 0
    last_unix_nano: int = 0
    is_whole: bool = True
    """Whether all values are whole numbers that fit into 64 bits."""

    needs_integers: bool = False
    """Whether a double cannot hold one of the whole numbers exactly."""

    @property
    def name(self) -> str:
        """Return the sensor and the metric, as messages show them."""
        return f"{self.sensor} {self.metric}"


class Collected:
    """The sorted readings of an import, and their series."""

    def __init__(self, prefix: str = "", start_unix_nano: int | None = None) -> None:
        """Start without readings.

        `prefix` is put before every sensor name. Readings before `start_unix_nano` are left out.
        """
        self._prefix = prefix
        self.start_unix_nano = start_unix_nano
        self.series: list[CollectedSeries] = []
        self.gap_count = 0
        self.runs = SortedRuns()
        self._numbers: dict[tuple[str, str], int] = {}
        self._series_before = 0
        self._gaps_before = 0

    def begin_source(self) -> None:
        """Begin to read another file. `undo_source` returns to this state."""
        self._series_before = len(self.series)
        self._gaps_before = self.gap_count
        self.runs.mark()

    def undo_source(self) -> None:
        """Discard what was added since `begin_source`."""
        for series in self.series[self._series_before :]:
            del self._numbers[series.sensor, series.metric]
        del self.series[self._series_before :]
        self.gap_count = self._gaps_before
        self.runs.undo()

    def number_of(self, sensor: str, metric: str, unit: str = "") -> int:
        """Return the number of a series. A new series gets the next number."""
        if self._prefix:
            sensor = sensor_name(f"{self._prefix}{sensor}")
        number = self._numbers.setdefault((sensor, metric), len(self.series))
        if number == len(self.series):
            if number >= SERIES_MAX:
                raise FileRefused(
                    f"it has more than {SERIES_MAX} series: is a column of numbers taken for names?"
                )
            self.series.append(CollectedSeries(sensor, metric))
        self.set_unit(number, unit)
        return number

    def set_unit(self, number: int, unit: str) -> None:
        """Set the unit of a series. Raise FileRefused if it has another one."""
        series = self.series[number]
        if unit and series.unit and unit != series.unit:
            raise Unreadable(
                f"{series.name} has readings in {series.unit} and in {unit}: make one unit of them first"
            )
        series.unit = series.unit or unit

    def add(self, numbers: NDArray[np.uint32], times: NDArray[np.int64], values: Values) -> None:
        """Add the readings of rows. Count gaps, and leave them out."""
        is_there = values.are(CellState.NUMBER)
        self.gap_count += int(values.are(CellState.GAP).sum())
        if len(values.units) > 1:
            for number, unit in np.unique(np.stack((numbers, values.unit)), axis=1).T.tolist():
                self.set_unit(number, values.units[unit])
        bits = np.where(values.is_exact, values.exact, values.numbers.view(np.int64))
        readings = Readings(numbers, times, bits, values.is_exact)
        self._add(readings if is_there.all() else readings.at(is_there))

    def add_numbers(
        self,
        numbers: NDArray[np.uint32],
        times: NDArray[np.int64],
        values: NDArray[np.float64] | NDArray[np.int64],
    ) -> None:
        """Add readings that are numbers already. Whole numbers of 64 bits stay exact."""
        is_exact = np.full(len(numbers), values.dtype == np.int64)
        self._add(Readings(numbers, times, values.view(np.int64), is_exact))

    def _add(self, readings: Readings) -> None:
        if self.start_unix_nano is not None:
            readings = readings.at(readings.times >= self.start_unix_nano)
        self.runs.add(readings)

    def finish(self) -> None:
        """Set the number of readings, the first and last time, and the kind of numbers of each series."""
        for readings in self.runs.merged():
            values = readings.numbers()
            is_whole = readings.is_exact | ((np.abs(values) < INTEGER_MAX) & (np.trunc(values) == values))
            # Processors differ in how they convert a double that is too large for 64 bits.
            fitting = np.where(readings.is_exact & (values < INTEGER_MAX), values, 0)
            is_large = readings.is_exact & (fitting.astype(np.int64) != readings.bits)
            starts = np.flatnonzero(np.diff(readings.series, prepend=readings.series[0] + 1))
            for start, end in zip(starts, [*starts[1:], readings.size], strict=True):
                series = self.series[int(readings.series[start])]
                if not series.count:
                    series.first_unix_nano = int(readings.times[start])
                series.last_unix_nano = int(readings.times[end - 1])
                series.count += int(end - start)
                series.is_whole = series.is_whole and bool(is_whole[start:end].all())
                series.needs_integers = series.needs_integers or bool(is_large[start:end].any())

    def present(self) -> list[CollectedSeries]:
        """Return the series that have readings."""
        return [series for series in self.series if series.count]

    @property
    def reading_count(self) -> int:
        """Return the number of readings. Readings of one series with the same time count once."""
        return sum(series.count for series in self.series)

    def readings(self) -> Iterator[Readings]:
        """Yield all readings, ordered by series and time."""
        return self.runs.merged()
