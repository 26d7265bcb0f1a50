"""The range of values that leaves each watch unchanged. It is kept in columns, to check a thousand series at once.

Invariant: a value within the bounds of a watch does not change the watch's `is_bad`. The rule judges values beyond
them, so bounds may be too narrow and never too wide. The times of the watches are columns too, because every reading
renews the time of a silence. Loop thread only.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator
from typing import Final

import numpy as np
from numpy.typing import NDArray

from appliance.state.alarms.instances import Now, Watch
from appliance.tsdb.head import Rows
from appliance.tsdb.series.present_readings import PresentReadings
from appliance.tsdb.series.ref_cache import Watched
from appliance.tsdb.series.stats import INTEGER, KIND, LAST_BITS, SeriesStats

_PLACES_MIN: Final = 64
_EXACT_MAX: Final = 1 << 53
"""Larger integers may be rounded when they become floats, and then equal a bound that they passed."""


class AlarmBounds:
    """The bounds of all watches. Each watch has a place, which is free again when the watch is removed."""

    def __init__(self) -> None:
        self._low: NDArray[np.float64] = np.empty(_PLACES_MIN)
        self._high: NDArray[np.float64] = np.empty(_PLACES_MIN)
        self._since: NDArray[np.object_] = np.zeros((_PLACES_MIN, 2), object)
        self.is_renewable: NDArray[np.bool_] = np.zeros(_PLACES_MIN, bool)
        """Whether each watch, by place, is a silence for which a reading only renews the time. Such a watch does not
        ring, and the next checkpoint will write it anyway."""

        self._is_silence: NDArray[np.bool_] = np.zeros(_PLACES_MIN, bool)
        self._watches: list[Watch] = []
        self._free: list[int] = []

    def add(self, watch: Watch) -> None:
        if self._free:
            watch.place = self._free.pop()
            self._watches[watch.place] = watch
        else:
            watch.place = len(self._watches)
            self._watches.append(watch)
            if watch.place == len(self._low):
                self._grow()
        self._share_time(watch)
        self.is_renewable[watch.place] = False
        self._is_silence[watch.place] = watch.rule.is_silence
        self.changed(watch)

    def _grow(self) -> None:
        self._low = np.tile(self._low, 2)
        self._high = np.tile(self._high, 2)
        self._since = np.tile(self._since, (2, 1))
        self.is_renewable = np.tile(self.is_renewable, 2)
        self._is_silence = np.tile(self._is_silence, 2)
        for watch in self._watches:
            self._share_time(watch)

    def _share_time(self, watch: Watch) -> None:
        self._since[watch.place] = watch.since
        watch.since = self._since[watch.place]

    def changed(self, watch: Watch) -> None:
        """Update the bounds of a watch whose is_bad changed."""
        low, high = watch.rule.steady_range(was_bad=watch.is_bad)
        self._low[watch.place] = math.nextafter(low, math.inf) if abs(low) >= _EXACT_MAX else low
        self._high[watch.place] = math.nextafter(high, -math.inf) if abs(high) >= _EXACT_MAX else high

    def remove(self, watch: Watch) -> None:
        """Remove a watch. Callers that remember its place must forget it."""
        self._free.append(watch.place)
        watch.since = watch.since.copy()

    def concerned(self, watched: Watched, is_heard: NDArray[np.bool_]) -> Watched:
        """Return these watches without the silences whose row was not heard."""
        if is_heard.all():
            return watched
        rows, places = watched
        is_concerned = is_heard | ~self._is_silence[places]
        return Watched(rows[is_concerned], places[is_concerned])

    def renew_silences(self, watched: Watched, now: Now) -> Watched:
        """Set the time of the renewable watches among these, and return the others."""
        rows, places = watched
        is_renewable = self.is_renewable[places]
        if not is_renewable.any():
            return watched
        elapsed_ns, unix_ns = self._since.T
        renewed = places[is_renewable]
        renewed = renewed[elapsed_ns[renewed] != now.elapsed_ns]
        elapsed_ns[renewed] = now.elapsed_ns
        unix_ns[renewed] = now.unix_ns
        return Watched(rows[~is_renewable], places[~is_renewable])

    def passed(self, watched: Watched, stats: SeriesStats, present: PresentReadings) -> Iterator[Watch]:
        """Yield the watches whose state the newest values may change, in the order of the list.

        Watches for silence are always among them. The bounds do not apply to a last reading of the future: such a
        series is judged whenever it gets another reading.
        """
        rows, places = watched
        if len(rows):
            values = _newest_values(stats, rows)
            is_steady = (self._low[places] <= values) & (values <= self._high[places])
            if (is_kept := present.is_kept(rows)) is not None:
                is_steady = np.where(is_kept, present.are_ahead(rows), is_steady)
            for place in places[~is_steady].tolist():
                yield self._watches[place]


def watched_rows(found: Iterable[tuple[int, Iterable[Watch]]]) -> Watched:
    """Return the pairs of row and watch as columns. found: rows of series, each with its watches."""
    pairs = [(row, watch.place) for row, watches in found for watch in watches]
    rows, places = np.array(pairs, np.intp).reshape(-1, 2).T.copy()
    return Watched(rows, places)


def _newest_values(stats: SeriesStats, rows: Rows) -> NDArray[np.float64]:
    bits = stats.array[LAST_BITS][rows]
    is_integer = stats.array[KIND][rows] == INTEGER
    values: NDArray[np.float64] = np.where(is_integer, bits.astype(np.float64), bits.view(np.float64))
    return values
