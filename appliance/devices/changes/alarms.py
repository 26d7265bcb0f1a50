"""Finds the alarms that a change of a device concerns, and the rules that they need after it. Loop thread only."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from msgspec.structs import replace

from appliance.devices.changes.conversions import SAME, Conversion
from appliance.devices.changes.pairing import Pair
from appliance.names.globs import is_pattern, literal_prefix, matcher
from appliance.names.roll_ups import rolled_from
from appliance.names.twins import without_device
from appliance.state import StateMachine
from appliance.state.alarms.rules import Rule
from appliance.tsdb.encoding.series_keys import Names

LIMIT_DIGITS: Final = 6
"""The significant digits of a converted threshold. More would show the owner floating-point noise."""


class RuleChange(NamedTuple):
    """An alarm rule and its replacement. If `changed` is None, the rule stays, and `reason` says why."""

    rule: Rule
    changed: Rule | None = None
    reason: str = ""


def watched_by_rule(state: StateMachine) -> Mapping[str, set[Names]]:
    """Return (sensor, metric) of the watched series by the alarm's name. Silence alarms have an empty metric."""
    watched: defaultdict[str, set[Names]] = defaultdict(set)
    for name, sensor, metric in state.alarms.instances:
        watched[name].add((sensor, metric))
    return watched


def with_new_unit(
    state: StateMachine, watched: Mapping[str, set[Names]], series: Collection[Names], conversion: Conversion
) -> Iterator[RuleChange]:
    """Yield a change for each alarm with a threshold on some of these series, whose unit has changed.

    The threshold is converted, unless the alarm also watches other series.
    """
    for name, alarm in sorted(state.alarms.rules.items()):
        own = watched.get(name, set())
        if _has_limits(alarm.rule) and not own.isdisjoint(series):
            if own.issubset(series):
                yield RuleChange(alarm.rule, _converted(alarm.rule, conversion))
            else:
                yield RuleChange(alarm.rule, reason="it also watches other series")


def with_new_device(
    state: StateMachine, pairs: Sequence[Pair], news: Collection[Names], shared_sensors: Collection[str]
) -> Iterator[RuleChange]:
    """Yield a change for each alarm on a replaced device that does not fit the new device as it is.

    pairs: the old series with their successors, main values first. news: all series of the new device. shared_sensors:
    the sensors that have series of a third device.
    """
    watched = watched_by_rule(state)
    both = {*news, *(pair.old.names for pair in pairs)}
    both |= {(sensor, "") for sensor, _ in both if sensor not in shared_sensors}
    for name, alarm in sorted(state.alarms.rules.items()):
        rule = alarm.rule
        concerned = [pair for pair in pairs if _watches(rule, pair.old.names)]
        if not concerned:
            continue
        is_exact = not is_pattern(rule.sensor) and not is_pattern(rule.metric)
        # A wildcard for all devices of a kind stays one, even if the old device was the only one.
        own_level = concerned[0].old.automatic.device.rpartition("/")[2]
        is_named = not is_pattern(rule.sensor) or own_level in literal_prefix(rule.sensor).split("/")
        is_own = is_exact or (is_named and watched.get(name, set()) <= both)
        if change := _followed(rule, concerned, news, is_own=is_own):
            yield change


def _followed(
    rule: Rule, concerned: Sequence[Pair], news: Collection[Names], *, is_own: bool
) -> RuleChange | None:
    """Return how a rule must change to watch the successors of the `concerned` series. None if it needs no change.

    is_own: the rule watches only the replaced device, so it may be rewritten.
    """
    successors = [pair.new.names for pair in concerned if pair.new]
    conversions = {pair.conversion for pair in concerned if pair.new and _has_limits(rule)} or {SAME}
    if rule.is_silence:
        is_matching = any(_watches(rule, names) for names in news)
        successors = successors or ([next(iter(news))] if rule.metric == "*" else [])
    else:
        is_matching = all(_watches(rule, names) for names in successors)
    if not successors and not (rule.is_silence and is_matching):
        return RuleChange(rule, reason="its series is skipped") if is_own else None
    if is_matching and conversions == {SAME}:
        return None
    if not is_own:
        why = "its limits have the old unit" if is_matching else "its pattern does not match the new device"
        return RuleChange(rule, reason=why)
    sensor, metric = successors[0]
    moved = replace(rule, sensor=sensor)
    if not is_pattern(rule.metric):
        moved = replace(moved, metric=metric + rule.metric.removeprefix(rolled_from(rule.metric)[0]))
    elif not _watches(moved, successors[0]) or (not rule.is_silence and len(concerned) == 1):
        moved = replace(moved, metric=metric)
    if rule.is_silence or (len(conversions) == 1 and all(_watches(moved, names) for names in successors)):
        return RuleChange(rule, _converted(moved, conversions.pop()))
    return RuleChange(rule, reason="no one rule fits all of its new series")


def _watches(rule: Rule, names: Names) -> bool:
    """Return whether a rule watches a series, or names one of its roll-ups."""
    is_sensor = any(map(matcher(rule.sensor), {names[0], without_device(names[0])}))
    return bool(is_sensor and matcher(rolled_from(rule.metric)[0])(names[1]))


def _has_limits(rule: Rule) -> bool:
    return not rule.is_silence and not rule.is_on_text


def _converted(rule: Rule, conversion: Conversion) -> Rule:
    if conversion == SAME or not _has_limits(rule):
        return rule
    offset = 0.0 if rule.is_on_count else conversion.offset
    limit, until = (
        float(f"{round(value * conversion.factor + offset, 12):.{LIMIT_DIGITS}g}")
        for value in (rule.limit, rule.until)
    )
    return replace(rule, limit=limit, until=until)
