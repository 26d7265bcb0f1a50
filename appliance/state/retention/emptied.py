"""Emptied series: those whose readings are all dropped, and whose roll-ups remain.

Such a series is deleted like any other, which frees its readings and ends its alarms. It then gets a new row without
readings, which has its names, unit, labels and origins, and the time of the drop. The next reading wakes it.

Invariant: from features.V0_9 on, a series that retention has emptied exists exactly as long as one of its roll-ups.
Loop thread only.
"""

from __future__ import annotations

from appliance.names.roll_ups import roll_up_metric, rolled_from, width_key
from appliance.tsdb.encoding.kinds import FLOAT_KIND, NO_KIND, kind_of
from appliance.tsdb.encoding.series_keys import Names, SeriesKey, is_roll_up_key, key_of, names_of
from appliance.tsdb.series.row import Series
from appliance.tsdb.series.stats import NOTHING_DROPPED, Extra, recorded_times
from appliance.tsdb.series.table import Remains, SeriesTable


class EmptiedSeries:
    """Adds and ends emptied series."""

    def __init__(self, series: SeriesTable) -> None:
        """Begin at the newest level."""
        self._series = series
        self.is_enabled = True
        """Whether the state has features.V0_9."""

        self._remembered: dict[Names, Remains] = {}

    def remember(self, series: Series, dropped_before: int = NOTHING_DROPPED) -> None:
        """Note a series that is about to be deleted with its last reading. `add_remembered` must follow."""
        dropped_before = max(dropped_before, series.complete_from)
        if self.is_enabled and not series.is_text and dropped_before != NOTHING_DROPPED:
            extra = Extra(
                series.unit, series.labels, is_from_mqtt=series.is_from_mqtt, imported=series.imported
            )
            self._remembered[series.names] = Remains(
                kind_of(series.value_type), dropped_before, extra, series.packed_origins
            )

    def add_remembered(self) -> None:
        """Bring back the remembered series that were deleted and have roll-ups. They take the places that they had."""
        if not self._remembered:
            return
        remembered, self._remembered = self._remembered, {}
        rolled = self._with_roll_ups(set(remembered))
        gone = (names for names in remembered if names in rolled and self._series.find(*names) is None)
        self._series.add_emptied({key_of(*names): remembered[names] for names in gone})

    def end_without_roll_ups(self, count: int) -> None:
        """Delete the emptied series whose last roll-up was among the `count` series that were just deleted."""
        if not (self.is_enabled and count):
            return
        keys = (key for _, key in self._series.deleted[-count:])
        sources = {self._source_of(key) for key in keys if is_roll_up_key(key)}
        emptied = {names for names in sources if (found := self._series.find(*names)) and found.is_emptied}
        self._series.delete_keys([key_of(*names) for names in sorted(emptied - self._with_roll_ups(emptied))])

    def add_vanished(self) -> None:
        """Bring back the series that retention has deleted below features.V0_9, as far as the limit has room.

        Retention has recorded their last drop in the counts of their roll-ups. Those that the owner has deleted have no
        such record, and stay away.
        """
        table = self._series
        vanished: dict[Names, Remains] = {}
        for key, extra in zip(table.stats.keys, table.stats.extras, strict=True):
            if extra.roll_up is None or not key.endswith(b".count"):
                continue
            sensor, metric = names_of(key)
            source, width = rolled_from(metric)
            own = table.find(sensor, source)
            if width is None or (own is not None and own.value_type is not None):
                continue
            maxima = table.find(sensor, roll_up_metric(source, width, "max"))
            kind = kind_of(maxima.value_type) if maxima else NO_KIND
            times = [
                time for time in recorded_times(extra.roll_up, width_key(width)) if time != NOTHING_DROPPED
            ]
            if known := vanished.get((sensor, source)):
                times.append(known.dropped_before)
            if times:
                vanished[sensor, source] = Remains(kind or FLOAT_KIND, max(times))
        self.note_dropped(vanished)

    def note_dropped(self, dropped: dict[Names, Remains]) -> None:
        """Record that series lack their readings before a time. Add missing ones, as far as the limit has room."""
        table = self._series
        room = table.limit.series_max - table.limit.counted(is_text=False)
        added: dict[SeriesKey, Remains] = {}
        for names, remains in dropped.items():
            if (own := table.find(*names)) is None:
                if len(added) < room:
                    added[key_of(*names)] = remains
            elif own.value_type is None:
                table.set_emptied(own, remains.kind, max(own.dropped_before, remains.dropped_before))
            else:
                table.begin_change(own)
                own.dropped_before = max(own.dropped_before, remains.dropped_before)
        table.add_emptied(added)

    def _source_of(self, key: SeriesKey) -> Names:
        sensor, metric = names_of(key)
        return sensor, rolled_from(metric)[0]

    def _with_roll_ups(self, sources: set[Names]) -> set[Names]:
        found = self._series.roll_ups_of(sources) if sources else ()
        return {self._source_of(roll_up.key) for roll_up in found}
