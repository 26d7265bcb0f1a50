"""Begins, mutes and ends the ringing of instances, and records the events. Loop thread only."""

from __future__ import annotations

from appliance import limits
from appliance.errors import (
    ConditionFailed,
    InvalidArgument,
    NotFound,
)
from appliance.model import INTEGER_TYPE
from appliance.state.alarms.events import AlarmEvents
from appliance.state.alarms.instance_table import InstanceTable
from appliance.state.alarms.instances import UNTIL_OVER, AlarmInstance, Now
from appliance.state.alarms.rule_table import RuleTable
from appliance.state.alarms.rules import rule_message
from appliance.tsdb.series.table import SeriesTable
from raftberry.internal.v1 import command_pb2


class AlarmRinging:
    """The operations on ringing alarms."""

    def __init__(
        self, series: SeriesTable, rules: RuleTable, instances: InstanceTable, events: AlarmEvents
    ) -> None:
        self._series = series
        self._present = series.present
        self._rules = rules
        self._instances = instances
        self._events = events

    def mute(self, operation: command_pb2.Operation, now: Now) -> None:
        mute = operation.mute_alarm
        state = self._rules.state_of(mute.alarm)
        if mute.for_nano > limits.ALARM_TIME_MAX_NS:
            raise InvalidArgument("for_nano", "an alarm is muted for 30 days at most")
        instances = self._muted_by(mute)
        if mute.unmute:
            for instance in instances:
                self._unmute(instance, now)
            until_ns = 0
        else:
            until_ns = now.elapsed_ns + mute.for_nano if mute.for_nano else UNTIL_OVER
            if not mute.for_nano and not any(instance.is_ringing for instance in instances):
                raise ConditionFailed(
                    f"{mute.alarm} does not ring: nothing was changed; to keep it quiet beforehand, say for how long"
                )
            for instance in instances:
                if instance.is_ringing:
                    self._instances.change(instance)
                    instance.muted_until_ns = until_ns
                    self._instances.schedule.changed(instance)
        if not mute.sensor:
            state.muted_until_ns = until_ns if mute.for_nano else 0
            self._rules.dirty_rules.add(mute.alarm)

    def _muted_by(self, mute: command_pb2.MuteAlarm) -> list[AlarmInstance]:
        if not mute.sensor:
            return [instance for key, instance in self._instances.by_key.items() if key[0] == mute.alarm]
        instance = self._instances.by_key.get((mute.alarm, mute.sensor, mute.metric))
        if instance is None:
            raise NotFound(f"{mute.alarm} does not watch {mute.sensor}/{mute.metric}: nothing was changed")
        return [instance]

    def _unmute(self, instance: AlarmInstance, now: Now) -> None:
        """End a mute. If the alarm rings and was not reported yet, a message is due at once."""
        if instance.muted_until_ns:
            self._instances.change(instance)
            instance.muted_until_ns = now.elapsed_ns if instance.is_ringing and not instance.is_told else 0
            self._instances.schedule.changed(instance)

    def turn(self, operation: command_pb2.Operation, now: Now) -> None:
        turns = operation.turn_alarms
        for turn in turns.turns:
            instance = self._instances.by_key.get((turn.alarm, turn.sensor, turn.metric))
            if instance is None or instance.since_ns != turn.since_nano:
                continue
            if not turn.ringing:
                if instance.is_ringing and not instance.is_bad:
                    self._end(instance, now, turns.taker)
            elif not instance.is_ringing:
                if instance.is_bad or instance.rule.is_silence:
                    self._ring(instance, now, turns.taker)
            elif instance.is_bad and 0 < instance.muted_until_ns <= now.elapsed_ns:
                self._instances.change(instance)
                instance.muted_until_ns = 0
                instance.is_told = True
                self.record(instance, now, taker=turns.taker, is_reminder=True)

    def _ring(self, instance: AlarmInstance, now: Now, taker: int) -> None:
        muted_until_ns = self._rules.states[instance.rule.name].muted_until_ns
        self._instances.change(instance)
        self._instances.bounds.is_renewable[instance.slot] = False
        instance.is_ringing = True
        instance.is_bad = True
        instance.is_told = muted_until_ns <= now.elapsed_ns
        instance.muted_until_ns = 0 if instance.is_told else muted_until_ns
        self.record(instance, now, taker=taker)
        self._instances.schedule.changed(instance)

    def _end(self, instance: AlarmInstance, now: Now, taker: int) -> None:
        self._instances.change(instance)
        self.record(instance, now, taker=taker)
        instance.is_ringing = False
        instance.is_told = False
        instance.muted_until_ns = 0
        self._instances.schedule.changed(instance)

    def record(
        self,
        instance: AlarmInstance,
        now: Now,
        *,
        taker: int = 0,
        is_reminder: bool = False,
        is_deleted: bool = False,
    ) -> None:
        """Record an event. It has a message to each target if the beginning of the alarm was reported."""
        rule = instance.rule
        _, sensor, metric = instance.key
        event = command_pb2.AlarmEvent(
            rule=rule_message(rule),
            sensor=sensor,
            metric=metric,
            ringing=instance.is_bad,
            reminder=is_reminder,
            deleted=is_deleted,
            time_unix_nano=now.unix_ns,
            elapsed_nano=now.elapsed_ns,
        )
        series = self._series.find(sensor, metric)
        if series is not None and series.reading_count and (present := self._present.of(series)) is not None:
            event.unit = series.unit
            if series.value_type is INTEGER_TYPE:
                event.integer_value = int(present.value)
            else:
                event.value = present.value
        if instance.is_bad and instance.silent_before_ns and not instance.is_never_heard:
            event.silent_nano = instance.silent_before_ns + now.elapsed_ns - instance.since_ns
        if instance.is_told:
            for name in rule.to or sorted(self._rules.targets):
                event.notices.add(target=name, taker=taker)
        self._events.add(event)
