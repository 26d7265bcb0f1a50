"""Searches the stored series for those that a rule watches. It changes nothing. Loop thread only."""

from __future__ import annotations

from appliance import limits
from appliance.errors import (
    Overloaded,
)
from appliance.names.globs import matcher
from appliance.state.alarms.instances import NEVER, AlarmInstance, InstanceKey, Now
from appliance.state.alarms.rules import Rule
from appliance.tsdb.encoding.series_keys import Names, names_of
from appliance.tsdb.series.row import Series
from appliance.tsdb.series.table import SeriesTable


def first_instances(table: SeriesTable, rule: Rule, now: Now) -> dict[InstanceKey, AlarmInstance]:
    """Return the instances with which a new rule begins."""
    instances: dict[InstanceKey, AlarmInstance] = {}
    heard: dict[InstanceKey, int] = {}
    for names, watched in sorted(_series_by_instance(table, rule).items()):
        instance = AlarmInstance(rule, *names, now)
        instances[instance.key] = instance
        if rule.is_silence and (times := [one.time for one in map(table.present.of, watched) if one]):
            heard[instance.key] = max(times)
    if rule.names_one_sensor and not instances:
        instance = AlarmInstance(rule, rule.sensor, "", now)
        instance.silent_before_ns = NEVER if table.present.is_enabled else 0
        instances[instance.key] = instance
    if table.present.is_enabled:
        for key, time in heard.items():
            instances[key].silent_before_ns = min(max(now.unix_ns - time, 0), NEVER - 1)
    return instances


def _series_by_instance(table: SeriesTable, rule: Rule) -> dict[Names, list[Series]]:
    """Return the series of each instance of a new rule. Raises Overloaded as soon as the instances are too many."""
    found: dict[Names, list[Series]] = {}
    for series in table.unsorted(rule.sensor, rule.metric):
        sensor, metric = series.names
        if series.reading_count and rule.means_metric(metric):
            found.setdefault((sensor, "" if rule.is_silence else metric), []).append(series)
            if len(found) > limits.ALARM_INSTANCES_MAX:
                raise Overloaded(
                    f"this alarm would watch more than {limits.ALARM_INSTANCES_MAX} series, the limit: nothing "
                    "was changed; use a narrower pattern"
                )
    return found


def sensors_heard(table: SeriesTable, silences: list[AlarmInstance]) -> set[InstanceKey]:
    """Return the keys of those silences whose sensor has a series that the rule means."""
    by_sensor: dict[str, list[AlarmInstance]] = {}
    for instance in silences:
        by_sensor.setdefault(instance.key[1], []).append(instance)
    heard: set[InstanceKey] = set()
    if not by_sensor:
        return heard
    for sensor, metric in map(names_of, table.rows):
        for instance in by_sensor.get(sensor, ()):
            if matcher(instance.rule.metric)(metric) and instance.rule.means_metric(metric):
                heard.add(instance.key)
    return heard
