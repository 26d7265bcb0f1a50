"""Alarms on readings, replicated: rules, targets, watches, events and open messages.

Invariant: every node judges a reading when it applies it, so all nodes have the same watches at the same index. The
state alone decides whether a watch exists. The caches of this module never change the result.

An alarm begins and ends by the operation `turn_alarms`. The leader proposes it when `schedule` says that it is due.
Loop thread only.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable, Collection, Iterable
from typing import Final

from appliance import limits
from appliance.errors import (
    ConditionFailed,
    CorruptData,
    InvalidArgument,
    NotFound,
    Overloaded,
)
from appliance.state.alarm_bounds import AlarmBounds, watched_rows
from appliance.state.alarm_events import AlarmEvents
from appliance.state.alarm_records import (
    decode_record,
    event_key,
    present_key,
    rule_key,
    stored_event,
    stored_problem,
    stored_rule,
    stored_target,
    target_key,
    watch_key,
)
from appliance.state.alarm_rules import Rule, Target, rule_message, rule_of, target_of
from appliance.state.alarm_schedule import AlarmSchedule
from appliance.state.alarm_watches import (
    NEVER,
    UNTIL_OVER,
    AlarmState,
    Now,
    Watch,
    WatchKey,
    load_watch,
)
from appliance.state.globs import GlobIndex
from appliance.state.head import Rows
from appliance.state.moment import Moments
from appliance.state.names import matcher
from appliance.state.node_problems import NODES_ALARM, ProblemKey, problem_event
from appliance.state.present_readings import Reading
from appliance.state.series import Series
from appliance.state.series_keys import Names, key_of, names_of
from appliance.state.series_lists import SeriesList
from appliance.state.series_table import SeriesTable
from raftberry.internal.v1 import command_pb2

ALARM_KINDS: Final = (
    "set_alarm",
    "delete_alarm",
    "set_alarm_target",
    "delete_alarm_target",
    "mute_alarm",
    "turn_alarms",
    "take_notices",
    "close_notices",
    "report_node",
)


class AlarmTable:
    """The alarms of the cluster. Other modules only read its public attributes."""

    def __init__(self, series: SeriesTable) -> None:
        self._series = series
        self._present = series.present
        self.rules: dict[str, AlarmState] = {}
        self.targets: dict[str, Target] = {}
        self.watches: dict[WatchKey, Watch] = {}
        self.node_problems: set[ProblemKey] = set()
        self.ahead: dict[str, Names] = {}
        """A series of each rule whose latest write was of the future. It is a hint for the status, and no state."""

        self.events = AlarmEvents()
        self.moments: Moments[Watch] = Moments()
        self.schedule = AlarmSchedule()
        self._bounds = AlarmBounds()
        self._rules_by_globs: GlobIndex[tuple[str, ...]] = GlobIndex()
        self._watches_of: dict[Names, tuple[Watch, ...]] = {}
        """A cache of the watches of each series. It is cleared when a rule changes or a watch is removed."""

        self._version = 0
        """A number that changes whenever series may have other watches than before."""

        self._dirty_rules: set[str] = set()
        self._dirty_targets: set[str] = set()
        self._dirty_problems: set[ProblemKey] = set()
        self._dirty_watches: dict[WatchKey, None] = {}
        self._appliers: dict[str, Callable[[command_pb2.Operation, Now], None]] = {
            "set_alarm": self._set_alarm,
            "delete_alarm": self._delete_alarm,
            "set_alarm_target": self._set_target,
            "delete_alarm_target": self._delete_target,
            "mute_alarm": self._mute,
            "turn_alarms": self._turn,
            "take_notices": self._take_notices,
            "close_notices": self._close_notices,
            "report_node": self._report_node,
        }

    def apply(self, operation: command_pb2.Operation, now: Now) -> None:
        """Apply an operation. Raises NotApplied, with nothing changed."""
        self._appliers[operation.WhichOneof("kind") or ""](operation, now)

    def series_of(self, watch: Watch) -> Series | None:
        """Return the watched series, or None for a silence, which watches a sensor."""
        _, sensor, metric = watch.key
        return self._series.find(sensor, metric)

    def present_of(self, series: Series | None) -> Reading | None:
        """Return the reading that alarms judge: the newest one outside the future."""
        return None if series is None else self._present.of(series)

    def state_counts(self, elapsed_ns: int) -> Counter[str]:
        """Count the watches by state: see Watch.state."""
        return Counter(watch.state(elapsed_ns) for watch in self.watches.values())

    def told_names(self) -> set[str]:
        """Return the names of the alarms that ring and whose beginning was reported in a message."""
        names = {watch.rule.name for watch in self.watches.values() if watch.is_told}
        return names | {NODES_ALARM} if self.node_problems else names

    # Readings

    def written(self, names: Iterable[Names], now: Now) -> None:
        """Update the watches of these series, which have just been written."""
        for name in names:
            watches = self._watches_for_series(name, now)
            if watches:
                row = self._series.rows[key_of(*name)]
                is_alive = self._present.is_alive(row)
                is_judged = is_alive or not self._present.is_ahead(row)
                for watch in watches:
                    if is_alive if watch.rule.is_silence else is_judged:
                        self._tell(watch, now)
                if self.ahead or not is_alive:
                    self._note_ahead(name, row, watches)
        self._present.end_operation()

    def written_listed(self, found: SeriesList, now: Now) -> None:
        """Update the watches of a list of series. The list remembers its watches."""
        if found.watched_version != self._version:
            watches = (self._watches_for_series(names, now) for names in map(names_of, found.keys()))
            found.watched = watched_rows(zip(found.rows.tolist(), watches, strict=True))
            found.watched_version = self._version
        rows = found.watched.rows
        watched = self._bounds.concerned(found.watched, self._present.are_alive(rows))
        # An open moment must be told of each watch before it changes.
        if not self.moments.is_any_open:
            watched = self._bounds.renew_silences(watched, now)
        for watch in self._bounds.passed(watched, self._series.facts, self._present):
            self._tell(watch, now)
        self._note_list_ahead(rows)
        self._present.end_operation()

    def _note_ahead(self, name: Names, row: int, watches: Iterable[Watch]) -> None:
        for watch in watches:
            if self._present.is_ahead(row):
                self.ahead[watch.rule.name] = name
            elif self.ahead.get(watch.rule.name) == name and self._present.is_alive(row):
                del self.ahead[watch.rule.name]

    def _note_list_ahead(self, rows: Rows) -> None:
        """Update `ahead` after a list. One new series of the list is enough for a hint."""
        names = list(self.ahead.values())
        for row in rows[self._present.are_ahead(rows)][:1].tolist():
            names.append(names_of(self._series.facts.keys[row]))
        for name in names:
            if (series := self._series.find(*name)) is not None:
                self._note_ahead(name, series.row, self._watches_of.get(name, ()))

    def series_deleted(self, sensors: Collection[str], now: Now) -> None:
        """End the alarms of deleted series. sensors: their names, or one glob."""
        is_sensor = matcher(next(iter(sensors))) if len(sensors) == 1 else sensors.__contains__
        watches = [watch for key, watch in sorted(self.watches.items()) if is_sensor(key[1])]
        heard = self._sensors_heard([watch for watch in watches if watch.rule.is_silence])
        for watch in watches:
            _, of_sensor, metric = watch.key
            is_there = (
                watch.key in heard
                if watch.rule.is_silence
                else self._series.find(of_sensor, metric) is not None
            )
            if not is_there:
                if watch.is_ringing:
                    watch.set_bad(False, now)
                    self._record(watch, now, is_deleted=True)
                self._drop(watch)
        self._forget_found()

    def _tell(self, watch: Watch, now: Now) -> None:
        """Update a watch whose series was written."""
        if watch.rule.is_silence:
            self._heard(watch, now)
        else:
            self._judge(watch, self._series.get(watch.key[1:]), now)

    def _judge(self, watch: Watch, series: Series, now: Now) -> None:
        present = self._present.of(series)
        if present is None or math.isnan(present.value) or not series.reading_count:
            return
        is_bad = watch.rule.is_bad(present.value, was_bad=watch.is_bad)
        if is_bad is not watch.is_bad:
            self._change(watch)
            watch.set_bad(is_bad, now)
            self._bounds.changed(watch)
            self.schedule.changed(watch)

    def _heard(self, watch: Watch, now: Now) -> None:
        if watch.since_ns == now.elapsed_ns and not watch.is_bad and not watch.silent_before_ns:
            return
        self._change(watch)
        watch.set_bad(False, now)
        watch.silent_before_ns = 0
        if watch.is_ringing:
            self.schedule.changed(watch)
        else:
            self._bounds.is_renewable[watch.place] = True

    def _watches_for_series(self, name: Names, now: Now) -> tuple[Watch, ...]:
        """Return the watches of a series that has just been written."""
        watches = self._watches_of.get(name)
        return self._find_watches(name, now) if watches is None else watches

    def _find_watches(self, name: Names, now: Now) -> tuple[Watch, ...]:
        """Look up the watches of a series, and begin those that rules demand and that do not exist yet."""
        found: list[Watch] = []
        rules = [rule for _, rules in self._rules_by_globs.matching(*name) for rule in rules]
        for state in map(self.rules.__getitem__, sorted(rules)):
            if state.rule.means_metric(name[1]):
                watch = self._watch_of(state, name) or self._begin(state, name, now)
                if watch is not None:
                    found.append(watch)
        if len(self._watches_of) >= limits.SERIES_MAX:
            self._watches_of.clear()
        self._watches_of[name] = tuple(found)
        return self._watches_of[name]

    def _watch_of(self, state: AlarmState, name: Names) -> Watch | None:
        return self.watches.get((state.rule.name, name[0], "" if state.rule.is_silence else name[1]))

    def _begin(self, state: AlarmState, name: Names, now: Now) -> Watch | None:
        """Add a watch for a series, or record in the rule that there are too many watches."""
        if len(self.watches) >= limits.ALARM_WATCHES_MAX:
            if state.left_out is None:
                state.left_out = name
                self._dirty_rules.add(state.rule.name)
            return None
        return self._add(Watch(state.rule, *name, now))

    def _add(self, watch: Watch) -> Watch:
        self.watches[watch.key] = watch
        self._bounds.add(watch)
        self._dirty_watches[watch.key] = None
        self.schedule.changed(watch)
        return watch

    def _change(self, watch: Watch) -> None:
        self.moments.before_change(watch)
        self._dirty_watches[watch.key] = None

    def _drop(self, watch: Watch) -> None:
        """Remove a watch. The caller must call `_forget_found` afterwards."""
        self._change(watch)
        del self.watches[watch.key]
        self._bounds.remove(watch)
        self.schedule.removed(watch)

    def _forget_found(self) -> None:
        """Clear the cache of watches. Series that were left out are tried again, as there may be space now."""
        self._watches_of.clear()
        self._version += 1
        self.ahead.clear()
        for state in self.rules.values():
            if state.left_out is not None:
                state.left_out = None
                self._dirty_rules.add(state.rule.name)

    def _sensors_heard(self, silences: list[Watch]) -> set[WatchKey]:
        """Return the keys of those silences whose sensor has a series that the rule means."""
        by_sensor: dict[str, list[Watch]] = {}
        for watch in silences:
            by_sensor.setdefault(watch.key[1], []).append(watch)
        heard: set[WatchKey] = set()
        if not by_sensor:
            return heard
        for sensor, metric in map(names_of, self._series.rows):
            for watch in by_sensor.get(sensor, ()):
                if matcher(watch.rule.metric)(metric) and watch.rule.means_metric(metric):
                    heard.add(watch.key)
        return heard

    # Rules and targets

    def _set_alarm(self, operation: command_pb2.Operation, now: Now) -> None:
        rule = rule_of(operation.set_alarm.rule)
        if unknown := [name for name in rule.to if name not in self.targets]:
            raise NotFound(f"there is no alarm target {unknown[0]}: nothing was changed")
        if rule.name not in self.rules and len(self.rules) >= limits.ALARM_RULES_MAX:
            raise Overloaded(f"there are {limits.ALARM_RULES_MAX} alarms, the limit: delete one first")
        watches = self._watches_for(rule, now)
        kept_count = sum(1 for key in self.watches if key[0] != rule.name)
        if kept_count + len(watches) > limits.ALARM_WATCHES_MAX:
            raise Overloaded(
                f"this alarm would watch {len(watches)} series, and there is room for "
                f"{limits.ALARM_WATCHES_MAX - kept_count}: nothing was changed; use a narrower pattern"
            )
        if rule.name in self.rules:
            self._remove(rule.name)
        self._put(AlarmState(rule))
        for watch in watches.values():
            self._add(watch)
            if not rule.is_silence:
                self._judge(watch, self._series.get(watch.key[1:]), now)

    def _watches_for(self, rule: Rule, now: Now) -> dict[WatchKey, Watch]:
        """Return the watches with which a new rule begins."""
        watches: dict[WatchKey, Watch] = {}
        heard: dict[WatchKey, int] = {}
        for names, watched in sorted(self._series_by_watch(rule).items()):
            watch = Watch(rule, *names, now)
            watches[watch.key] = watch
            if rule.is_silence and (times := [one.time for one in map(self._present.of, watched) if one]):
                heard[watch.key] = max(times)
        if rule.names_one_sensor and not watches:
            watch = Watch(rule, rule.sensor, "", now)
            watch.silent_before_ns = NEVER if self._present.is_enabled else 0
            watches[watch.key] = watch
        if self._present.is_enabled:
            for key, time in heard.items():
                watches[key].silent_before_ns = min(max(now.unix_ns - time, 0), NEVER - 1)
        return watches

    def _series_by_watch(self, rule: Rule) -> dict[Names, list[Series]]:
        """Return the series of each watch of a new rule. Raises Overloaded as soon as the watches are too many."""
        found: dict[Names, list[Series]] = {}
        for series in self._series.unsorted(rule.sensor, rule.metric):
            sensor, metric = series.names
            if series.reading_count and rule.means_metric(metric):
                found.setdefault((sensor, "" if rule.is_silence else metric), []).append(series)
                if len(found) > limits.ALARM_WATCHES_MAX:
                    raise Overloaded(
                        f"this alarm would watch more than {limits.ALARM_WATCHES_MAX} series, the limit: nothing "
                        "was changed; use a narrower pattern"
                    )
        return found

    def _delete_alarm(self, operation: command_pb2.Operation, now: Now) -> None:
        self._state_of(operation.delete_alarm.name)
        self._remove(operation.delete_alarm.name)

    def _put(self, state: AlarmState) -> None:
        rule = state.rule
        self.rules[rule.name] = state
        self._present.notes_life = True
        self._dirty_rules.add(rule.name)
        globs = rule.sensor, rule.metric
        others = self._rules_by_globs.values.get(globs, ())
        self._rules_by_globs.put(globs, tuple(sorted({*others, rule.name})))
        self._watches_of.clear()
        self._version += 1

    def _remove(self, name: str) -> None:
        """Remove a rule and its watches. Alarms that ring end without a message."""
        rule = self.rules.pop(name).rule
        self._present.notes_life = bool(self.rules)
        self._dirty_rules.add(name)
        globs = rule.sensor, rule.metric
        if others := tuple(one for one in self._rules_by_globs.values[globs] if one != name):
            self._rules_by_globs.put(globs, others)
        else:
            self._rules_by_globs.remove(globs)
        for watch in [watch for key, watch in self.watches.items() if key[0] == name]:
            self._drop(watch)
        self._forget_found()

    def _set_target(self, operation: command_pb2.Operation, now: Now) -> None:
        target = target_of(operation.set_alarm_target.target)
        if target.name not in self.targets and len(self.targets) >= limits.ALARM_TARGETS_MAX:
            raise Overloaded(
                f"there are {limits.ALARM_TARGETS_MAX} alarm targets, the limit: delete one first"
            )
        self.targets[target.name] = target
        self._dirty_targets.add(target.name)

    def _delete_target(self, operation: command_pb2.Operation, now: Now) -> None:
        name = operation.delete_alarm_target.name
        if name not in self.targets:
            raise NotFound(f"there is no alarm target {name}: nothing was changed")
        if users := [state.rule.name for state in self.rules.values() if name in state.rule.to]:
            raise ConditionFailed(
                f"alarm {min(users)} sends to {name}: nothing was changed; set that alarm anew first"
            )
        del self.targets[name]
        self._dirty_targets.add(name)
        self.events.give_up_target(name)

    # Ringing alarms

    def _mute(self, operation: command_pb2.Operation, now: Now) -> None:
        mute = operation.mute_alarm
        state = self._state_of(mute.alarm)
        if mute.for_nano > limits.ALARM_TIME_MAX_NS:
            raise InvalidArgument("for_nano", "an alarm is muted for 30 days at most")
        watches = self._muted_by(mute)
        if mute.unmute:
            for watch in watches:
                self._unmute(watch, now)
            until_ns = 0
        else:
            until_ns = now.elapsed_ns + mute.for_nano if mute.for_nano else UNTIL_OVER
            if not mute.for_nano and not any(watch.is_ringing for watch in watches):
                raise ConditionFailed(
                    f"{mute.alarm} does not ring: nothing was changed; to keep it quiet beforehand, say for how long"
                )
            for watch in watches:
                if watch.is_ringing:
                    self._change(watch)
                    watch.muted_until_ns = until_ns
                    self.schedule.changed(watch)
        if not mute.sensor:
            state.muted_until_ns = until_ns if mute.for_nano else 0
            self._dirty_rules.add(mute.alarm)

    def _muted_by(self, mute: command_pb2.MuteAlarm) -> list[Watch]:
        if not mute.sensor:
            return [watch for key, watch in self.watches.items() if key[0] == mute.alarm]
        watch = self.watches.get((mute.alarm, mute.sensor, mute.metric))
        if watch is None:
            raise NotFound(f"{mute.alarm} does not watch {mute.sensor}/{mute.metric}: nothing was changed")
        return [watch]

    def _unmute(self, watch: Watch, now: Now) -> None:
        """End a mute. If the alarm rings and was not reported yet, a message is due at once."""
        if watch.muted_until_ns:
            self._change(watch)
            watch.muted_until_ns = now.elapsed_ns if watch.is_ringing and not watch.is_told else 0
            self.schedule.changed(watch)

    def _turn(self, operation: command_pb2.Operation, now: Now) -> None:
        turns = operation.turn_alarms
        for turn in turns.turns:
            watch = self.watches.get((turn.alarm, turn.sensor, turn.metric))
            if watch is None or watch.since_ns != turn.since_nano:
                continue
            if not turn.ringing:
                if watch.is_ringing and not watch.is_bad:
                    self._end(watch, now, turns.taker)
            elif not watch.is_ringing:
                if watch.is_bad or watch.rule.is_silence:
                    self._ring(watch, now, turns.taker)
            elif watch.is_bad and 0 < watch.muted_until_ns <= now.elapsed_ns:
                self._change(watch)
                watch.muted_until_ns = 0
                watch.is_told = True
                self._record(watch, now, taker=turns.taker, is_reminder=True)

    def _ring(self, watch: Watch, now: Now, taker: int) -> None:
        muted_until_ns = self.rules[watch.rule.name].muted_until_ns
        self._change(watch)
        self._bounds.is_renewable[watch.place] = False
        watch.is_ringing = True
        watch.is_bad = True
        watch.is_told = muted_until_ns <= now.elapsed_ns
        watch.muted_until_ns = 0 if watch.is_told else muted_until_ns
        self._record(watch, now, taker=taker)
        self.schedule.changed(watch)

    def _end(self, watch: Watch, now: Now, taker: int) -> None:
        self._change(watch)
        self._record(watch, now, taker=taker)
        watch.is_ringing = False
        watch.is_told = False
        watch.muted_until_ns = 0
        self.schedule.changed(watch)

    def _record(
        self, watch: Watch, now: Now, *, taker: int = 0, is_reminder: bool = False, is_deleted: bool = False
    ) -> None:
        """Record an event. It has a message to each target if the beginning of the alarm was reported."""
        rule = watch.rule
        _, sensor, metric = watch.key
        event = command_pb2.AlarmEvent(
            rule=rule_message(rule),
            sensor=sensor,
            metric=metric,
            ringing=watch.is_bad,
            reminder=is_reminder,
            deleted=is_deleted,
            time_unix_nano=now.unix_ns,
            elapsed_nano=now.elapsed_ns,
        )
        series = self._series.find(sensor, metric)
        if series is not None and series.reading_count and (present := self._present.of(series)) is not None:
            event.unit = series.unit
            if series.integer:
                event.integer_value = int(present.value)
            else:
                event.value = present.value
        if watch.is_bad and watch.silent_before_ns and not watch.is_never_heard:
            event.silent_nano = watch.silent_before_ns + now.elapsed_ns - watch.since_ns
        if watch.is_told:
            for name in rule.to or sorted(self.targets):
                event.notices.add(target=name, taker=taker)
        self.events.add(event)

    def _report_node(self, operation: command_pb2.Operation, now: Now) -> None:
        report = operation.report_node
        key = report.problem.node, report.problem.kind
        if report.ringing == (key in self.node_problems):
            return
        self.node_problems ^= {key}
        self._dirty_problems.add(key)
        self.events.add(problem_event(report, self.targets, now))

    def _take_notices(self, operation: command_pb2.Operation, now: Now) -> None:
        self.events.take(operation.take_notices.notices, operation.take_notices.taker)

    def _close_notices(self, operation: command_pb2.Operation, now: Now) -> None:
        close = operation.close_notices
        self.events.close(close.notices, is_given_up=close.given_up)

    def _state_of(self, name: str) -> AlarmState:
        if name not in self.rules:
            raise NotFound(
                f"there is no alarm {name}: nothing was changed; `raftberry alarm list` shows them all"
            )
        return self.rules[name]

    # Records

    def records(self) -> list[tuple[bytes, bytes]]:
        """Return all records except the watches as they are stored, sorted by key."""
        return sorted(
            [
                *map(stored_rule, self.rules.values()),
                *map(stored_target, self.targets.values()),
                *map(stored_event, self.events.by_id.values()),
                *map(stored_problem, self.node_problems),
                *((present_key(group), record) for group, record in self._present.records().items()),
            ]
        )

    def take_changes(self) -> tuple[list[tuple[bytes, bytes]], list[bytes], list[Watch]]:
        """Return the changes since the last call, for a checkpoint: records, deleted keys and watches."""
        found: dict[bytes, bytes | None] = {}
        for name in self._dirty_rules:
            state = self.rules.get(name)
            found[rule_key(name)] = stored_rule(state)[1] if state else None
        for name in self._dirty_targets:
            target = self.targets.get(name)
            found[target_key(name)] = stored_target(target)[1] if target else None
        for number in self.events.dirty:
            event = self.events.by_id.get(number)
            found[event_key(number)] = stored_event(event)[1] if event else None
        for problem in self._dirty_problems:
            record_key, record = stored_problem(problem)
            found[record_key] = record if problem in self.node_problems else None
        for group, changed in self._present.take_changes().items():
            found[present_key(group)] = changed
        watches = [self.watches[key] for key in self._dirty_watches if key in self.watches]
        deletes = [key for key in sorted(found) if found[key] is None]
        deletes += [watch_key(key) for key in self._dirty_watches if key not in self.watches]
        self._forget_changes()
        self.events.dirty = {}
        return [(key, value) for key, value in sorted(found.items()) if value is not None], deletes, watches

    def load(self, records: Iterable[tuple[bytes, bytes]]) -> None:
        """Load the records of a checkpoint, in the order of keys. Raises CorruptData, WrittenByNewer."""
        for key, value in records:
            stored = decode_record(key, value)
            if isinstance(stored, command_pb2.AlarmEvent):
                self.events.load(stored)
            elif isinstance(stored, AlarmState):
                self._put(stored)
            elif isinstance(stored, Target):
                self.targets[stored.name] = stored
            elif isinstance(stored, command_pb2.NodeProblem):
                self.node_problems.add((stored.node, stored.kind))
            elif isinstance(stored, dict):
                self._present.load(stored)
            elif stored.alarm not in self.rules:
                raise CorruptData(
                    f"store alarms {key!r}",
                    f"there is no alarm {stored.alarm}; rebuild this node from its peers",
                )
            else:
                watch = load_watch(self.rules[stored.alarm].rule, stored)
                self._add(watch)
        self._forget_changes()

    def _forget_changes(self) -> None:
        self._dirty_rules = set()
        self._dirty_targets = set()
        self._dirty_problems = set()
        self._dirty_watches = {}
        self._bounds.is_renewable.fill(False)
