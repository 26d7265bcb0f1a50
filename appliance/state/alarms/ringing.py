"""Begins, mutes and ends the ringing of watches, and records the events. Loop thread only."""

from __future__ import annotations

from appliance import limits
from appliance.errors import (
    ConditionFailed,
    InvalidArgument,
    NotFound,
)
from appliance.state.alarms.events import AlarmEvents
from appliance.state.alarms.instances import UNTIL_OVER, Now, Watch
from appliance.state.alarms.rule_table import RuleTable
from appliance.state.alarms.rules import rule_message
from appliance.state.alarms.watch_table import WatchTable
from appliance.tsdb.series.table import SeriesTable
from raftberry.internal.v1 import command_pb2


class AlarmRinging:
    """The operations on ringing alarms."""

    def __init__(
        self, series: SeriesTable, rules: RuleTable, watches: WatchTable, events: AlarmEvents
    ) -> None:
        self._series = series
        self._present = series.present
        self._rules = rules
        self._watches = watches
        self._events = events

    def mute(self, operation: command_pb2.Operation, now: Now) -> None:
        mute = operation.mute_alarm
        state = self._rules.state_of(mute.alarm)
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
                    self._watches.change(watch)
                    watch.muted_until_ns = until_ns
                    self._watches.schedule.changed(watch)
        if not mute.sensor:
            state.muted_until_ns = until_ns if mute.for_nano else 0
            self._rules.dirty_rules.add(mute.alarm)

    def _muted_by(self, mute: command_pb2.MuteAlarm) -> list[Watch]:
        if not mute.sensor:
            return [watch for key, watch in self._watches.by_key.items() if key[0] == mute.alarm]
        watch = self._watches.by_key.get((mute.alarm, mute.sensor, mute.metric))
        if watch is None:
            raise NotFound(f"{mute.alarm} does not watch {mute.sensor}/{mute.metric}: nothing was changed")
        return [watch]

    def _unmute(self, watch: Watch, now: Now) -> None:
        """End a mute. If the alarm rings and was not reported yet, a message is due at once."""
        if watch.muted_until_ns:
            self._watches.change(watch)
            watch.muted_until_ns = now.elapsed_ns if watch.is_ringing and not watch.is_told else 0
            self._watches.schedule.changed(watch)

    def turn(self, operation: command_pb2.Operation, now: Now) -> None:
        turns = operation.turn_alarms
        for turn in turns.turns:
            watch = self._watches.by_key.get((turn.alarm, turn.sensor, turn.metric))
            if watch is None or watch.since_ns != turn.since_nano:
                continue
            if not turn.ringing:
                if watch.is_ringing and not watch.is_bad:
                    self._end(watch, now, turns.taker)
            elif not watch.is_ringing:
                if watch.is_bad or watch.rule.is_silence:
                    self._ring(watch, now, turns.taker)
            elif watch.is_bad and 0 < watch.muted_until_ns <= now.elapsed_ns:
                self._watches.change(watch)
                watch.muted_until_ns = 0
                watch.is_told = True
                self.record(watch, now, taker=turns.taker, is_reminder=True)

    def _ring(self, watch: Watch, now: Now, taker: int) -> None:
        muted_until_ns = self._rules.states[watch.rule.name].muted_until_ns
        self._watches.change(watch)
        self._watches.bounds.is_renewable[watch.place] = False
        watch.is_ringing = True
        watch.is_bad = True
        watch.is_told = muted_until_ns <= now.elapsed_ns
        watch.muted_until_ns = 0 if watch.is_told else muted_until_ns
        self.record(watch, now, taker=taker)
        self._watches.schedule.changed(watch)

    def _end(self, watch: Watch, now: Now, taker: int) -> None:
        self._watches.change(watch)
        self.record(watch, now, taker=taker)
        watch.is_ringing = False
        watch.is_told = False
        watch.muted_until_ns = 0
        self._watches.schedule.changed(watch)

    def record(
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
            for name in rule.to or sorted(self._rules.targets):
                event.notices.add(target=name, taker=taker)
        self._events.add(event)
