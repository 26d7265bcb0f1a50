"""Searches the stored series for those that a rule watches. It changes nothing. Loop thread only."""

from __future__ import annotations

from collections.abc import Container, Iterable, Iterator
from itertools import compress, repeat
from typing import TypeVar

import numpy as np

from appliance import limits
from appliance.errors import (
    limit_reached,
)
from appliance.names.globs import matcher
from appliance.names.relayed import relayed_part
from appliance.names.roll_ups import rolled_from
from appliance.state.alarms.changes import Mask, values_of, verdicts
from appliance.state.alarms.instances import NEVER, AlarmInstance, InstanceKey, Now
from appliance.state.alarms.rules import Rule
from appliance.state.descriptions.device_changes import RetiredSeries
from appliance.times.nanoseconds import TIME_MIN
from appliance.tsdb.encoding.kinds import TEXT_KIND
from appliance.tsdb.encoding.series_keys import Names, SeriesKey, key_of, names_of, number_key, text_key
from appliance.tsdb.head import Rows
from appliance.tsdb.series.named_rows import NamedRows, passing
from appliance.tsdb.series.row import Series
from appliance.tsdb.series.stats import KIND, READING_COUNT, REF
from appliance.tsdb.series.table import SeriesTable

Value = float | int | str
Group = TypeVar("Group")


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


def first_on_values(
    table: SeriesTable, rule: Rule, retired: RetiredSeries, now: Now
) -> tuple[list[AlarmInstance], list[AlarmInstance]]:
    """Create the instances of a new rule on values. Return them all, and those that their present reading makes bad.

    A meter is never among the latter, since it has counted nothing yet. Raises Overloaded if they are too many.
    """
    pieces: list[NamedRows] = []
    for piece in _watched_series(table, rule, retired):
        pieces.append(piece)
        _check_count(sum(len(one.rows) for one in pieces))
    instances: list[AlarmInstance] = []
    bad: list[AlarmInstance] = []
    for piece in pieces:
        new = list(map(AlarmInstance, repeat(rule), piece.sensors, piece.metrics, repeat(now)))
        instances += new
        if not rule.is_on_count:
            bad += compress(new, _are_bad(table, rule, piece.rows).tolist())
    return instances, bad


def first_silences(
    table: SeriesTable, rule: Rule, retired: RetiredSeries, now: Now, *, has_parts: bool
) -> list[AlarmInstance]:
    """Create the instances of a new rule on silence. Raises Overloaded if they are too many."""
    found: dict[Names, None] = {}
    last_seen: dict[Names, int] = {}
    for piece in _watched_series(table, rule, retired):
        live = piece.where(~_are_history(table, rule, piece.rows))
        for sensor, time in _newest_by(table, live.sensors, live.rows):
            last_seen[sensor, ""] = max(time, last_seen.get((sensor, ""), time))
        found.update(((sensor, ""), None) for sensor in dict.fromkeys(live.sensors))
        if has_parts:
            relayed = live.where(passing(live.metrics, relayed_part))
            parts = list(
                zip(relayed.sensors, map(rule.part_of, relayed.sensors, relayed.metrics), strict=True)
            )
            for names, time in _newest_by(table, parts, relayed.rows):
                last_seen[names] = max(time, last_seen.get(names, time))
            found.update(dict.fromkeys(parts))
        _check_count(len(found))
    if rule.names_one_sensor and not found:
        instance = AlarmInstance(rule, rule.sensor, "", now)
        instance.silent_before_ns = NEVER if table.present.is_enabled else 0
        return [instance]
    instances = {names: AlarmInstance(rule, *names, now, names[1]) for names in found}
    if table.present.is_enabled:
        for names, time in last_seen.items():
            if time < now.unix_ns:
                instances[names].silent_before_ns = min(now.unix_ns - time, NEVER - 1)
    return list(instances.values())


def _watched_series(table: SeriesTable, rule: Rule, retired: RetiredSeries) -> Iterator[NamedRows]:
    """Yield in pieces the series with readings that a new rule watches."""
    array = table.stats.array
    retired_sensors = {sensor for names in retired.by_change.values() for sensor, _ in names}
    for piece in table.matching(rule.sensor, rule.metric, include_text=rule.is_on_text):
        is_watched = (array[KIND][piece.rows] == TEXT_KIND) == rule.is_on_text
        is_watched &= array[READING_COUNT][piece.rows] > 0
        is_watched &= passing(piece.metrics, rule.means_metric)
        if retired_sensors:
            for index in np.flatnonzero(passing(piece.sensors, retired_sensors.__contains__)).tolist():
                is_watched[index] &= (piece.sensors[index], piece.metrics[index]) not in retired
        yield piece.where(is_watched)


def _check_count(instance_count: int) -> None:
    if instance_count > limits.ALARM_INSTANCES_MAX:
        raise limit_reached(
            f"this alarm would watch more than {limits.ALARM_INSTANCES_MAX} series, the limit: nothing "
            "was changed; use a narrower pattern"
        )


def _newest_by(table: SeriesTable, groups: list[Group], rows: Rows) -> Iterable[tuple[Group, int]]:
    """Return each group of series with the time of its newest present reading, if it has one. groups: by row."""
    times, shown = table.present.of_all(rows)
    order = times.argsort(kind="stable")
    order = order[shown.exists[order]]
    # Of several values for one key, a dictionary keeps the last.
    return dict(zip(map(groups.__getitem__, order.tolist()), times[order].tolist(), strict=True)).items()


def _are_bad(table: SeriesTable, rule: Rule, rows: Rows) -> Mask:
    """Return for the rows of new instances whether the reading that each evaluates is bad, and no history."""
    if rule.is_on_text:
        keys = map(number_key, map(table.stats.keys.__getitem__, rows.tolist()))
        number_rows = np.fromiter(map(table.rows.get, keys, rows.tolist()), np.intp, len(rows))
        numbers, texts = table.present.of_rows(number_rows), table.present.of_rows(rows)
        rows = np.where(
            numbers.is_there & (~texts.is_there | (numbers.times > texts.times)), number_rows, rows
        )
    _, shown = table.present.of_all(rows)
    values = values_of(shown.kinds, shown.bits)
    makes_bad, _ = verdicts(rule, values)
    is_bad: Mask = makes_bad & shown.exists & ~np.isnan(values.floats) & ~_are_history(table, rule, rows)
    return is_bad


def _are_history(table: SeriesTable, rule: Rule, rows: Rows) -> Mask:
    """Return what `is_history` returns for each of these series of a rule."""
    if not (ends := table.present.history_ends):
        return np.zeros(len(rows), np.bool_)
    if "@" in rule.metric:
        # A roll-up also depends on its source, which is found by name.
        return np.array([is_history(table, Series(table.stats, row)) for row in rows.tolist()], np.bool_)
    refs = table.stats.array[REF][rows].tolist()
    has_end = np.fromiter(map(ends.__contains__, refs), np.bool_, len(refs))
    end_times = np.fromiter(map(ends.get, refs, repeat(TIME_MIN)), np.int64, len(refs))
    times, shown = table.present.of_all(rows)
    return has_end & shown.exists & (times <= end_times)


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
