"""The rules and targets of alarms. Loop thread only."""

from __future__ import annotations

from collections.abc import Container

from appliance import limits
from appliance.errors import (
    ConditionFailed,
    InvalidArgument,
    NotFound,
    limit_reached,
)
from appliance.names.glob_index import GlobIndex
from appliance.state.alarms.events import AlarmEvents
from appliance.state.alarms.instances import AlarmState, Now
from appliance.state.alarms.quiet_hours import QuietHours
from appliance.state.alarms.rules import Rule, Target, target_of
from appliance.state.retention.zones import ZoneTable
from appliance.tsdb.encoding.series_keys import Names
from raftberry.internal.v1 import command_pb2


class RuleTable:
    """The rules by name and by globs, and the targets. The dirty names changed since the last checkpoint."""

    def __init__(self, events: AlarmEvents, zones: ZoneTable, retired: Container[Names]) -> None:
        self._retired = retired
        self._events = events
        self._zones = zones
        self.states: dict[str, AlarmState] = {}
        self.by_globs: GlobIndex[tuple[str, ...]] = GlobIndex()
        self.targets: dict[str, Target] = {}
        self.dirty_rules: set[str] = set()
        self.dirty_targets: set[str] = set()

    def state_of(self, name: str) -> AlarmState:
        if name not in self.states:
            raise NotFound(
                f"there is no alarm {name}: nothing was changed; `raftberry alarm list` shows them all"
            )
        return self.states[name]

    def watching(self, sensor: str, metric: str) -> list[AlarmState]:
        """Return the rules that watch a series, sorted by name. A retired series has none."""
        if (sensor, metric) in self._retired:
            return []
        names = [name for _, names in self.by_globs.matching(sensor, metric) for name in names]
        states = map(self.states.__getitem__, sorted(names))
        return [state for state in states if state.rule.means_metric(metric)] if names else []

    def check_zone(self, rule: Rule) -> None:
        if rule.quiet and rule.quiet.time_zone not in self._zones.offsets:
            raise InvalidArgument("time_zone", "the cluster does not know the zone of the quiet hours")

    def is_quiet(self, hours: QuietHours | None, unix_ns: int) -> bool:
        """Return whether an instant lies in the quiet hours of a rule."""
        return hours is not None and hours.holds(unix_ns, self._zones.offsets[hours.time_zone])

    def put(self, state: AlarmState) -> None:
        rule = state.rule
        self.states[rule.name] = state
        self.dirty_rules.add(rule.name)
        globs = rule.sensor, rule.metric
        others = self.by_globs.values.get(globs, ())
        self.by_globs.put(globs, tuple(sorted({*others, rule.name})))

    def remove(self, name: str) -> None:
        rule = self.states.pop(name).rule
        self.dirty_rules.add(name)
        globs = rule.sensor, rule.metric
        if others := tuple(one for one in self.by_globs.values[globs] if one != name):
            self.by_globs.put(globs, others)
        else:
            self.by_globs.remove(globs)

    def set_target(self, operation: command_pb2.Operation, now: Now) -> None:
        target = target_of(operation.set_alarm_target.target)
        if target.name not in self.targets and len(self.targets) >= limits.ALARM_TARGETS_MAX:
            raise limit_reached(
                f"there are {limits.ALARM_TARGETS_MAX} alarm targets, the limit: delete one first"
            )
        self.targets[target.name] = target
        self.dirty_targets.add(target.name)

    def delete_target(self, operation: command_pb2.Operation, now: Now) -> None:
        name = operation.delete_alarm_target.name
        if name not in self.targets:
            raise NotFound(f"there is no alarm target {name}: nothing was changed")
        if users := [state.rule.name for state in self.states.values() if name in state.rule.to]:
            raise ConditionFailed(
                f"alarm {min(users)} sends to {name}: nothing was changed; set that alarm anew first"
            )
        del self.targets[name]
        self.dirty_targets.add(name)
        self._events.give_up_target(name)
