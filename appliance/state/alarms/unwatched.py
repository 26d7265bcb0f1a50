"""Finds the sensors that a silence does not hear, because all that they send looks like availability.

A board may repeat `status` as its heartbeat. Its owner must then name that metric.

Invariant: the results are hints, and no state. Loop thread only.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import accumulate
from typing import Final

from appliance.state.alarms.availability import is_availability, is_no_measurement
from appliance.state.alarms.instance_table import InstanceTable
from appliance.state.alarms.rule_table import RuleTable
from appliance.tsdb.encoding.series_keys import Names
from appliance.tsdb.series.table import SeriesTable

NOTED_MAX: Final = 2_000


class UnwatchedSensors:
    def __init__(self, series: SeriesTable, rules: RuleTable, instances: InstanceTable) -> None:
        self._series = series
        self._rules = rules
        self._instances = instances
        self._left_out: set[tuple[str, str, str]] = set()
        """The names of an alarm, and of a series that it leaves out."""

    def clear(self) -> None:
        self._left_out = set()

    def note(self, sensor: str, metric: str) -> None:
        """Take a series of numbers that is being linked."""
        if not (self._rules.judges_devices and is_availability(sensor, metric)):
            return
        for _, alarms in self._rules.by_globs.matching(sensor, metric):
            for alarm in alarms:
                rule = self._rules.states[alarm].rule
                # A topic such as `Door/availability` is a sensor of its own beside its device, and no heartbeat.
                is_suspect = metric != "state" and (rule.names_one_sensor or metric.lower() != "lwt")
                if is_suspect and is_no_measurement(rule, sensor, metric) and len(self._left_out) < NOTED_MAX:
                    self._left_out.add((alarm, sensor, metric))

    def warnings(self) -> dict[str, str]:
        """Return a warning by the name of each alarm that hears nothing of such a sensor, or of those below it."""
        alarms = {alarm for alarm, _, _ in self._left_out if alarm in self._rules.states}
        heard = set(self._heard(alarms)) if alarms else set()
        unheard: dict[str, list[Names]] = {}
        for alarm, sensor, metric in sorted(self._left_out):
            if alarm in alarms and (alarm, sensor) not in heard and self._series.find(sensor, metric):
                unheard.setdefault(alarm, []).append((sensor, metric))
        return {
            alarm: (
                f"alarm {alarm} leaves out {'/'.join(series[0])}"
                f"{f' and {len(series) - 1} more' if len(series) > 1 else ''}: being online is no sign of life, "
                "and it hears nothing else of that sensor. For a heartbeat, name the metric in the pattern; for a "
                "device, add /*/* to its name"
            )
            for alarm, series in unheard.items()
        }

    def _heard(self, alarms: set[str]) -> Iterator[tuple[str, str]]:
        """Yield each of these alarms with each sensor that it hears, and with the levels above that sensor."""
        for (alarm, sensor, _), instance in self._instances.by_key.items():
            if alarm in alarms and instance.named_by:
                for above in accumulate(sensor.split("/"), "{}/{}".format):
                    yield alarm, above
