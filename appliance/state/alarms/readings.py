"""Evaluates alarm rules one series at a time, after the write: for single readings, roll-ups and older operations.

batches.py does the same for whole columns. Loop thread only.
"""

from __future__ import annotations

from collections.abc import Iterable

import numpy as np

from appliance.state.alarms.firing import AlarmFiring
from appliance.state.alarms.instance_table import InstanceTable
from appliance.state.alarms.instances import AlarmInstance, Now
from appliance.state.alarms.late_readings import LateReadings
from appliance.state.alarms.links import AlarmLinks
from appliance.state.alarms.series import evaluated_series, own_key
from appliance.times.nanoseconds import TIME_MIN
from appliance.tsdb.encoding.series_keys import Names, key_of
from appliance.tsdb.series.row import Series
from appliance.tsdb.series.table import SeriesTable


class AlarmReadings:
    def __init__(
        self, series: SeriesTable, links: AlarmLinks, instances: InstanceTable, firing: AlarmFiring
    ) -> None:
        self._series = series
        self._present = series.present
        self._links = links
        self._instances = instances
        self._firing = firing
        self.late = LateReadings(series)
        self.ahead: dict[str, Names] = {}
        """By rule, a series whose latest write was dated in the future. It is for a warning, and not replicated."""

    def written(self, names: Iterable[Names], now: Now, time: int | None, before: int | None) -> None:
        """Evaluate the alarms of these numeric series, which were just written.

        time: that of a single reading. before: that of the present reading before it.
        """
        for name in names:
            row = self._series.rows[key_of(*name)]
            if instances := self._links.of_row(row, now):
                is_alive = self._present.is_alive(row)
                if is_alive or not self._present.is_ahead(row):
                    series = Series(self._series.stats, row)
                    for instance in instances:
                        self._update(instance, series, now, before, is_alive=is_alive)
                if not is_alive and time is not None and self._links.value_sets[row]:
                    self.late.note(row, time, now)
                if self.ahead or not is_alive:
                    self._note_ahead(name, row, instances)
        self._present.end_operation()

    def _update(
        self, instance: AlarmInstance, series: Series, now: Now, before: int | None, *, is_alive: bool
    ) -> None:
        """Evaluate one instance after a write to its series. is_alive: the write brought a newer value that is not
        NaN.
        """
        rule = instance.rule
        if rule.is_silence:
            if is_alive and not self._says_offline(series):
                self._instances.note_seen(instance, now)
            return
        if rule.is_on_text:
            newest = evaluated_series(self._series, instance)
            if not is_alive or newest is None or newest.row != series.row:
                return
        has_own_times = self._firing.uses_own_times and not rule.is_on_count
        if self._instances.evaluate(instance, series, now):
            if has_own_times and (present := self._present.of(series)):
                instance.changed_time = present.time
            self._firing.fire_if_due(instance, now)
        elif has_own_times and is_alive and instance.is_bad and not instance.is_firing:
            self._add_interval(instance, series, before, now)

    def _add_interval(self, instance: AlarmInstance, series: Series, before: int | None, now: Now) -> None:
        """Add the interval before a new reading to a pending alarm, and fire it if its delay has passed."""
        rule = instance.rule
        earlier = [before]
        if rule.is_on_text:
            earlier.append(self._present.time_of(self._series.rows[own_key(instance)]))
        before = max((one for one in earlier if one is not None), default=TIME_MIN)
        time = self._present.time_of(series.row)
        if time is None or before == TIME_MIN or not rule.for_ns:
            return
        self._instances.change(instance)
        instance.bad_for_ns += min(time - before, rule.interval_ns_max)
        if instance.bad_for_ns >= rule.for_ns:
            self._firing.fire(instance, now)

    def _says_offline(self, series: Series) -> bool:
        present = self._present.of(series)
        is_zero = present is not None and present.value == 0
        return is_zero and self._links.are_offline_at_zero(np.array([series.row])).item()

    def _note_ahead(self, name: Names, row: int, instances: Iterable[AlarmInstance]) -> None:
        for instance in instances:
            if self._present.is_ahead(row):
                self.ahead[instance.rule.name] = name
            elif self.ahead.get(instance.rule.name) == name and self._present.is_alive(row):
                del self.ahead[instance.rule.name]
