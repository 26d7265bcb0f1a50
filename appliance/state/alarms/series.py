"""Searches the stored series for those that a rule watches. It changes nothing. Loop thread only."""

from __future__ import annotations

from collections.abc import Container

from appliance import limits
from appliance.errors import (
    limit_reached,
)
from appliance.names.globs import matcher
from appliance.names.roll_ups import rolled_from
from appliance.state.alarms.instances import NEVER, AlarmInstance, InstanceKey, Now
from appliance.state.alarms.rules import Rule
from appliance.tsdb.encoding.series_keys import Names, SeriesKey, key_of, names_of, text_key
from appliance.tsdb.series.row import Series
from appliance.tsdb.series.table import SeriesTable

Value = float | int | str


def own_key(instance: AlarmInstance) -> SeriesKey:
    """Return the key of the series that an instance of a rule on values belongs to: the text series for a text rule."""
    key = key_of(*instance.key[1:])
    return text_key(key) if instance.rule.is_on_text else key


def evaluated_series(table: SeriesTable, instance: AlarmInstance) -> Series | None:
    """Return the series whose present reading an instance evaluates, or None for a silence.

    For a rule on text, it is the numeric series of the same name while that is newer than the text.
    """
    own = table.by_key(own_key(instance))
    if own is None or not instance.rule.is_on_text or (numbers := table.find(*instance.key[1:])) is None:
        return own
    number_time = table.present.time_of(numbers.row)
    text_time = table.present.time_of(own.row)
    return numbers if number_time is not None and (text_time is None or number_time > text_time) else own


def is_history(table: SeriesTable, series: Series) -> bool:
    """Return whether the present reading of a series is imported history, or a roll-up window of such history."""
    if not (ends := table.present.history_ends):
        return False
    sensor, metric = series.names
    source = table.find(sensor, rolled_from(metric)[0], is_text=series.is_text)
    present = table.present.of(series)
    refs = (one.series_ref for one in (series, source) if one)
    return present is not None and any(present.time <= ends[ref] for ref in refs if ref in ends)


def present_value(table: SeriesTable, instance: AlarmInstance, elapsed_ns: int) -> Value | None:
    """Return the number, text or meter count that an instance evaluates now, or None if it has none or it is unknown.

    Memory holds only the last text of each series. An earlier one is present only while the last is in the future.
    """
    if instance.meter:
        return instance.meter.count(elapsed_ns)
    series = evaluated_series(table, instance)
    if series is None or not series.reading_count or (present := table.present.of(series)) is None:
        return None
    if not series.is_text:
        return present.value
    if present.value == instance.rule.text_id:
        return instance.rule.text
    return series.last_text if present.value == series.last_value else None


def first_instances(
    table: SeriesTable, rule: Rule, retired: Container[Names], now: Now, *, has_parts: bool
) -> dict[InstanceKey, AlarmInstance]:
    """Create the instances of a new rule for the series that exist. retired: the series that no rule watches."""
    instances: dict[InstanceKey, AlarmInstance] = {}
    last_seen: dict[InstanceKey, int] = {}
    for names, watched in sorted(_series_by_instance(table, rule, retired, has_parts).items()):
        instance = AlarmInstance(rule, *names, now, part=names[1])
        instances[instance.key] = instance
        if rule.is_silence and (times := [one.time for one in map(table.present.of, watched) if one]):
            last_seen[instance.key] = max(times)
    if rule.names_one_sensor and not instances:
        instance = AlarmInstance(rule, rule.sensor, "", now)
        instance.silent_before_ns = NEVER if table.present.is_enabled else 0
        instances[instance.key] = instance
    if table.present.is_enabled:
        for key, time in last_seen.items():
            instances[key].silent_before_ns = min(max(now.unix_ns - time, 0), NEVER - 1)
    return instances


def _series_by_instance(
    table: SeriesTable, rule: Rule, retired: Container[Names], has_parts: bool
) -> dict[Names, list[Series]]:
    """Return the series of each instance of a new rule. Raises Overloaded as soon as the instances are too many."""
    found: dict[Names, list[Series]] = {}
    for series in table.unsorted(rule.sensor, rule.metric, include_text=rule.is_on_text):
        sensor, metric = series.names
        if (sensor, metric) in retired or (rule.is_silence and is_history(table, series)):
            continue
        if series.is_text == rule.is_on_text and series.reading_count and rule.means_metric(metric):
            found.setdefault((sensor, "" if rule.is_silence else metric), []).append(series)
            if has_parts and (part := rule.part_of(sensor, metric)):
                found.setdefault((sensor, part), []).append(series)
            if len(found) > limits.ALARM_INSTANCES_MAX:
                raise limit_reached(
                    f"this alarm would watch more than {limits.ALARM_INSTANCES_MAX} series, the limit: nothing "
                    "was changed; use a narrower pattern"
                )
    return found


def silences_with_series(
    table: SeriesTable, silences: list[AlarmInstance], retired: Container[Names]
) -> set[InstanceKey]:
    """Return the keys of those silence instances whose sensor still has a numeric series that their rule watches."""
    by_sensor: dict[str, list[AlarmInstance]] = {}
    for instance in silences:
        by_sensor.setdefault(instance.key[1], []).append(instance)
    found: set[InstanceKey] = set()
    if not by_sensor:
        return found
    # To decode all names would hold up consensus. A key begins with a tag, a length and its sensor.
    beginnings = {key[: key[1] + 2] for sensor in by_sensor if (key := key_of(sensor, ""))}
    for sensor, metric in [names_of(key) for key in table.rows if key[: key[1] + 2] in beginnings]:
        if (sensor, metric) in retired:
            continue
        for instance in by_sensor.get(sensor, ()):
            is_own = instance.key[2] in ("", instance.rule.part_of(sensor, metric))
            if is_own and matcher(instance.rule.metric)(metric) and instance.rule.means_metric(metric):
                found.add(instance.key)
    return found
