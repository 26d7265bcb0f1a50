"""One series or sensor that an alarm rule watches, with the state of its alarm.

Times that end in `_ns` are the state's elapsed time. Loop thread only.
"""

from __future__ import annotations

from collections.abc import Iterable, MutableSequence
from hashlib import sha256
from typing import Final, NamedTuple

from msgspec import Struct

from appliance.model import MeterKind
from appliance.state.alarms.meter_window import MeterWindow
from appliance.state.alarms.rules import END_AFTER_MIN_NS, Rule
from appliance.state.log_times import Now
from appliance.state.record_format import copy_of
from appliance.tsdb.series.present_readings import Reading
from raftberry.internal.v1 import command_pb2

NEVER: Final = (1 << 63) - 1
UNTIL_OVER: Final = NEVER
"""The value of muted_until_ns for an instance that is muted until its alarm is over."""

ENTRY_EVERY_MIN_NS: Final = 5 * 1_000_000_000
"""The shortest interval of log entries that only record elapsed time. It bounds their wear on the disk."""

_PLAIN_METER: Final[MeterKind] = MeterKind.METER
"""Python 3.11 is slow to look up the member of an enum, and a rule may get ten thousand instances at once."""

SINCE, SINCE_UNIX, ARRIVED, CREDIT = TIME_FIELDS = range(4)
"""The times of an instance, which a write changes for thousands at once."""

NO_ARRIVAL: Final = -1

BACKLOG_AFTER_NS: Final = 10 * 1_000_000_000
"""The age from which a reading belongs to a backlog, and the time within which writes are one arrival.

With one value for both, a reading that could have come in an earlier write is either old or shares that write's credit.
"""

InstanceKey = tuple[str, str, str]
"""Names of the rule, the sensor and the metric. That of a silence is empty, or names a device behind a bridge."""


class AlarmState(Struct):
    """A rule with the state that all of its instances share. See AlarmRecord."""

    rule: Rule
    muted_until_ns: int = 0
    left_out: tuple[str, str] | None = None
    set_unix_ns: int = 0
    first_new_ref: int = 0
    mute: command_pb2.AlarmMute | None = None


class WindowCursor(NamedTuple):
    """How far an instance has evaluated a roll-up.

    read_until: the readings of the rolled-up series up to this time are evaluated, or older than the alarm.
    newest: the last window that was evaluated, which stands in for the present reading.
    """

    read_until: int
    newest: Reading | None = None


class AlarmInstance:
    """The alarm state of one watched series or sensor.

    `is_bad` says whether the newest value is bad, and `since_ns` when that last changed. For a silence, `is_bad` means
    that the alarm fired and no reading has come since, and `since_ns` is the time of the last reading.

    `is_firing` says whether the alarm is firing, and `is_notified` whether its targets were notified of that. `slot` is
    its row in AlarmBounds, once it has one. `remind_at_ns` is when the next reminder is due, or 0 if none is.
    `escalates_at_ns` is the same for the rule's further targets, and `is_escalated` says that they were notified.

    `silent_before_ns` is how long a sensor had been silent when its rule was set: NEVER if it had no reading, and 0
    once a reading has come.

    An alarm that fires in quiet hours is muted until that very moment, so that its notification is due at once. The
    leader holds it back until the quiet hours end.

    `named_by` is the metric whose description names the instance. For a silence it is a watched metric of the sensor,
    a measurement if there is one, or empty until one is known. It is not replicated.
    """

    __slots__ = (
        "bad_for_ns",
        "changed_time",
        "cursor",
        "ended_time",
        "escalates_at_ns",
        "is_bad",
        "is_escalated",
        "is_firing",
        "is_notified",
        "key",
        "known_kind",
        "meter",
        "mute",
        "muted_until_ns",
        "named_by",
        "notified_of_silence",
        "remind_at_ns",
        "rule",
        "saw_first_write",
        "silent_before_ns",
        "since",
        "since_at",
        "slot",
        "upload_interval_ns",
    )  # fmt: skip

    def __init__(self, rule: Rule, sensor: str, metric: str, now: Now, part: str = "") -> None:
        self.rule = rule
        self.key: InstanceKey = (rule.name, sensor, part if rule.is_silence else metric)
        self.is_bad = False
        self.since: MutableSequence[int] = [now.elapsed_ns, now.unix_ns, NO_ARRIVAL, 0]
        self.since_at = 0
        """Where `since` has the TIME_FIELDS. While the instance has a slot, it is the column of AlarmBounds."""

        self.changed_time = 0
        """The own time of the reading that changed `is_bad` last. It is 0 if something else did, such as an edit."""

        self.ended_time = 0
        """While the alarm fires: the own time from which its value stayed good, if it has been bad again since."""

        self.bad_for_ns = 0
        """While the alarm is pending, how long its readings have been bad by their own times."""

        self.is_firing = False
        self.is_notified = False
        self.is_escalated = False
        self.muted_until_ns = 0
        self.mute: command_pb2.AlarmMute | None = None
        """The timed mute of this series alone. Unlike `muted_until_ns`, it outlasts the end of an alarm."""

        self.remind_at_ns = 0
        self.escalates_at_ns = 0
        self.silent_before_ns = 0
        self.meter = MeterWindow(rule.within_ns) if rule.is_on_count else None
        self.cursor: WindowCursor | None = None
        """Set if the leader brings the values: see state/retention/watched_windows.py."""

        self.known_kind = _PLAIN_METER
        """The kind of its meter unless the owner has declared one. The leader brings it into the log."""

        self.notified_of_silence: tuple[str, ...] = ()
        """The targets that know that this series of a rule on values is silent, sorted."""

        self.upload_interval_ns = 0
        """The time between the batches of a sender that buffers. The leader brings it into the log."""

        self.saw_first_write = False
        """Whether the rule was there before its series. It is not replicated."""

        self.named_by = metric
        self.slot = -1

    def under(self, rule: Rule) -> AlarmInstance:
        """Return a copy of a dropped instance for an edited rule. `copy` is too slow for ten thousand."""
        instance = object.__new__(AlarmInstance)
        for name in self.__slots__:
            setattr(instance, name, getattr(self, name))
        instance.rule = rule
        instance.key = (rule.name, self.key[1], self.key[2])
        return instance

    def follow_timers(self, replaced: Rule, now: Now) -> None:
        """Adapt the reminder and the escalation of a firing alarm to its rule, which was `replaced` until now."""
        rule = self.rule
        self.remind_at_ns = _moved(self.remind_at_ns, replaced.repeat_ns, rule.repeat_ns, now)
        self.is_escalated &= bool(rule.then)
        if not self.is_escalated:
            self.escalates_at_ns = _moved(self.escalates_at_ns, replaced.after_ns, rule.after_ns, now)

    def notified_targets(self, existing: Iterable[str]) -> tuple[str, ...]:
        """Return the targets that know that the alarm fires, and so get its reminders and its end."""
        if not self.is_notified:
            return ()
        return self.rule.first_targets(existing) + (self.rule.then if self.is_escalated else ())

    def set_bad(self, is_bad: bool, now: Now) -> None:
        self.is_bad = is_bad
        self.changed_time = self.bad_for_ns = 0
        self.since[self.since_at + SINCE] = now.elapsed_ns
        self.since[self.since_at + SINCE_UNIX] = now.unix_ns

    @property
    def since_ns(self) -> int:
        return self.since[self.since_at + SINCE]

    @property
    def since_unix_ns(self) -> int:
        return self.since[self.since_at + SINCE_UNIX]

    @property
    def arrived_ns(self) -> int:
        """When the last new reading came, or NO_ARRIVAL. Only rules with a delay keep it."""
        return self.since[self.since_at + ARRIVED]

    @property
    def credit_ns(self) -> int:
        """The wait for that arrival, less the intervals of its bad readings. No step of a clock lengthens it."""
        return self.since[self.since_at + CREDIT]

    def set_arrival(self, arrived_ns: int, credit_ns: int) -> None:
        self.since[self.since_at + ARRIVED] = arrived_ns
        self.since[self.since_at + CREDIT] = credit_ns

    @property
    def is_never_seen(self) -> bool:
        return self.silent_before_ns == NEVER

    @property
    def is_recovering(self) -> bool:
        """Whether the alarm is still firing, although the value is good again or the sensor has sent."""
        return self.is_firing and not self.is_bad

    @property
    def shown_since_unix_ns(self) -> int:
        """The wall-clock time from which the state is shown to hold.

        For a sensor that was silent before its rule was set, it is the time of the last reading.
        """
        return self.since_unix_ns - (0 if self.is_never_seen else self.silent_before_ns)

    @property
    def series_muted_until_ns(self) -> int:
        return self.mute.until_nano if self.mute else 0

    def is_muted(self, elapsed_ns: int) -> bool:
        return elapsed_ns < self.muted_until_ns

    def state(self, elapsed_ns: int) -> str:
        """Return quiet, running (bad, but not for long enough), ringing or muted."""
        if self.is_firing:
            return "muted" if self.is_muted(elapsed_ns) else "ringing"
        return "running" if self.is_bad else "quiet"

    @property
    def is_plain_silence(self) -> bool:
        """Whether this is a silence that is not firing, as most are all the time."""
        return self.rule.is_silence and not self.is_firing

    @property
    def lapses_at_ns(self) -> int:
        """The elapsed time at which a meter's excess leaves its sliding window if no reading comes, or NEVER."""
        return self.meter.falls_to_ns(self.rule.until) if self.meter and self.is_bad else NEVER

    @property
    def fires_anew_at_ns(self) -> int:
        """The elapsed time at which a firing alarm whose cause is past fires for its present one, or NEVER.

        It goes by arrival, so that a backlog with many excesses causes no storm.
        """
        if not self.ended_time:
            return NEVER
        return max(self.since_ns + (self.rule.for_ns or END_AFTER_MIN_NS), self.muted_until_ns)

    @property
    def reminds_at_ns(self) -> int:
        """The elapsed time at which the mute of a firing alarm ends, or else its reminder is due, or NEVER."""
        return self.muted_until_ns or self.remind_at_ns or NEVER

    @property
    def notifies_at_ns(self) -> int:
        """The elapsed time of the next reminder or escalation of a firing alarm, or NEVER. Both wait for its mute."""
        return min(self.reminds_at_ns, max(self.escalates_at_ns or NEVER, self.muted_until_ns))

    @property
    def due_at_ns(self) -> int:
        """The elapsed time of the next transition if no reading comes, or NEVER.

        A transition is that the alarm fires, ends, lapses, or is due for a reminder or an escalation.
        """
        rule = self.rule
        if self.is_firing and self.is_bad:
            return min(self.notifies_at_ns, self.lapses_at_ns, self.fires_anew_at_ns)
        if self.is_firing:
            return self.since_ns + (0 if rule.is_silence else end_after_ns(rule))
        if self.is_bad or rule.is_silence:
            return min(self.since_ns + rule.for_ns, self.lapses_at_ns)
        return NEVER

    @property
    def entry_every_ns(self) -> int:
        """How often the leader must log the elapsed time while this instance's timer runs.

        A restart of all nodes loses the time that was not logged, so this bounds the delay to a tenth of the timer. A
        mute or the wait for a reminder may last longer for that reason. Neither causes entries.
        """
        if not self.is_firing:
            span_ns = self.rule.for_ns
        elif not self.is_bad:
            span_ns = end_after_ns(self.rule)
        elif self.escalates_at_ns > self.muted_until_ns:
            span_ns = self.rule.after_ns
        else:
            return NEVER
        return max(span_ns // 10, ENTRY_EVERY_MIN_NS)

    def turn(self) -> command_pb2.TurnAlarms.Turn:
        """Return the due transition of this instance, fire or end, as an item of the operation `turn_alarms`."""
        alarm, sensor, metric = self.key
        return command_pb2.TurnAlarms.Turn(
            alarm=alarm,
            sensor=sensor,
            metric=metric,
            since_nano=self.since_ns,
            ringing=self.is_bad or not self.is_firing,
        )


def _moved(due_ns: int, old_span_ns: int, span_ns: int, now: Now) -> int:
    """Return when a timer is due with another span, or 0 without one. A timer that did not run begins now."""
    if not span_ns:
        return 0
    return (due_ns - old_span_ns if due_ns else now.elapsed_ns) + span_ns


def end_after_ns(rule: Rule) -> int:
    """Return for how long a value must be good to end its alarm."""
    return max(rule.for_ns, END_AFTER_MIN_NS)


def instance_record_key(key: InstanceKey) -> bytes:
    """Return the store key of an instance: a hash, because its three names can exceed LMDB's key size."""
    return sha256("\0".join(key).encode()).digest()[:16]


def instance_record(instance: AlarmInstance) -> bytes:
    alarm, sensor, metric = instance.key
    return command_pb2.WatchRecord(
        alarm=alarm,
        sensor=sensor,
        metric=metric,
        bad=instance.is_bad,
        since_nano=instance.since_ns,
        since_unix_nano=instance.since_unix_ns,
        ringing=instance.is_firing,
        told=instance.is_notified,
        muted_until_nano=instance.muted_until_ns,
        silent_before_nano=0 if instance.is_never_seen else instance.silent_before_ns,
        never_heard=instance.is_never_seen,
        remind_at_nano=instance.remind_at_ns,
        meter=instance.meter.record() if instance.meter else None,
        known_kind="" if instance.known_kind is MeterKind.METER else instance.known_kind,
        silence_told=instance.notified_of_silence,
        changed_time=instance.changed_time,
        bad_for_nano=instance.bad_for_ns,
        upload_interval_nano=instance.upload_interval_ns,
        arrived_nano=None if instance.arrived_ns == NO_ARRIVAL else instance.arrived_ns,
        credit_nano=instance.credit_ns,
        ended_time=instance.ended_time,
        cursor=_cursor_record(instance.cursor) if instance.cursor else None,
        mute=instance.mute,
        escalates_at_nano=instance.escalates_at_ns,
        escalated=instance.is_escalated,
    ).SerializeToString(deterministic=True)


def _cursor_record(cursor: WindowCursor) -> command_pb2.WatchRecord.Cursor:
    record = command_pb2.WatchRecord.Cursor(read_until=cursor.read_until)
    if newest := cursor.newest:
        record.window_time = newest.time
        setattr(record, "integer" if isinstance(newest.value, int) else "number", newest.value)
    return record


def load_instance(rule: Rule, record: command_pb2.WatchRecord) -> AlarmInstance:
    instance = AlarmInstance(
        rule,
        record.sensor,
        record.metric,
        Now(min(record.since_nano, NEVER), record.since_unix_nano),
        record.metric,
    )
    instance.is_bad = record.bad
    instance.changed_time = record.changed_time
    instance.ended_time = record.ended_time
    if record.HasField("arrived_nano"):
        instance.set_arrival(min(record.arrived_nano, NEVER), min(record.credit_nano, NEVER))
    instance.bad_for_ns = min(record.bad_for_nano, rule.for_ns)
    instance.upload_interval_ns = record.upload_interval_nano
    instance.notified_of_silence = tuple(record.silence_told)
    instance.is_firing = record.ringing
    instance.is_notified = record.told
    instance.muted_until_ns = record.muted_until_nano
    instance.mute = copy_of(record.mute) if record.HasField("mute") else None
    instance.remind_at_ns = record.remind_at_nano
    instance.escalates_at_ns = record.escalates_at_nano
    instance.is_escalated = record.escalated
    instance.silent_before_ns = NEVER if record.never_heard else record.silent_before_nano
    if record.HasField("cursor"):
        field = record.cursor.WhichOneof("value")
        newest = Reading(record.cursor.window_time, getattr(record.cursor, field)) if field else None
        instance.cursor = WindowCursor(record.cursor.read_until, newest)
    if rule.is_on_count:
        instance.meter = MeterWindow(rule.within_ns, record.meter)
        instance.known_kind = MeterKind(record.known_kind or MeterKind.METER)
    return instance
