"""The reference for the alarms of the household. It judges one reading after the other, and knows only the log."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import NamedTuple

from msgspec import Struct

from appliance.limits import ALARM_TIME_MAX_NS, CLOCK_EARLIEST_UNIX_NANO
from appliance.names.roll_ups import ROLL_UP_DELAY_NS
from appliance.state.alarms.instances import end_after_ns
from appliance.state.alarms.node_problems import NODES_ALARM, NOTIFIED
from appliance.state.alarms.rules import Rule
from appliance.state.operations import decode_columns
from appliance.tsdb.encoding.series_keys import names_of
from raftberry.internal.v1 import command_pb2
from tests.simulation.checkers.alarm_escalation import EscalationReference
from tests.simulation.checkers.alarm_meter import MeterReference
from tests.simulation.checkers.series_numbers import SeriesNumbers, Value
from tests.simulation.failure import CheckFailed, require
from tests.simulation.fan import NAMES, SHAKING
from tests.simulation.household import COUNT, FLICKER, GONE, HOT, NAG, QUIET, RELAY, SENSOR, SIESTA, SPIKE
from tests.simulation.schedule import SECOND_NS

FUTURE_NS = 300 * SECOND_NS
BACKLOG_NS = 10 * SECOND_NS
RULES = {rule.name: rule for rule in (COUNT, GONE, HOT, NAG, QUIET, RELAY, SHAKING, SIESTA, SPIKE)}


class Event(NamedTuple):
    """An alarm that began, reminded or ended. value: of the reading that began it; None if the leader proposed it."""

    alarm: str
    is_firing: bool
    value: Value | None = None
    is_reminder: bool = False
    is_delayed: bool = False


class Watched(Struct):
    """The state of one watched series or sensor, computed from the log."""

    since_ns: int = 0
    is_bad: bool = False
    is_firing: bool = False


class Newest(Struct):
    """The newest reading of a series outside the future, and the time of its last reading. Time 0: there is none."""

    time: int = 0
    value: Value = 0
    last_time: int = 0

    def time_within(self, horizon: int) -> int:
        """Return the time, or 0 if the leader that took the reading had a clock that was ahead."""
        return self.time if self.time <= horizon else 0

    def take(self, time: int, value: Value, horizon: int) -> None:
        if time <= horizon or self.time == self.last_time:
            self.time = self.time_within(horizon)
        if self.time <= time <= horizon:
            self.time, self.value = time, value
        self.last_time = max(self.last_time, time)


def is_siesta(unix_ns: int) -> bool:
    offset_ns = max(
        ((since, offset) for since, offset in FLICKER.changes if since <= unix_ns), default=(0, 0)
    )[1]
    return unix_ns >= CLOCK_EARLIEST_UNIX_NANO and (unix_ns + offset_ns) // (3_600 * SECOND_NS) % 24 in (
        11,
        12,
    )


class AlarmReference:
    def __init__(self) -> None:
        self.elapsed_ns = 0
        self.counts: Counter[str] = Counter()
        self.watched: dict[str, Watched] = {}
        self._notified_ns: dict[str, int] = {}
        """When each alarm last began or reminded."""

        self._hot_for_ns = 0
        """How long the readings have been too hot by their own times."""

        self._arrived_ns: int | None = None
        self._credit_ns = 0
        """The wait for the last arrival of a number, less the intervals that have counted as too hot since."""

        self._changed_times: dict[str, int] = {}
        self._ended: set[str] = set()
        """The firing alarms that were over by their readings' own times, and have been bad again since."""

        self.is_held = False
        """Whether SIESTA fires, and began in its quiet hours without a message since."""

        self.escalation = EscalationReference()
        self._meter = MeterReference(COUNT.within_ns)
        self.unix_ns = 0
        self._number = Newest()
        self._text = Newest()
        self._newest_window = 0
        self._first_window: int | None = None
        """The first window of the fan's roll-up that is no history."""

        self._fan: dict[int, float] = {}
        self._fan_history: int | None = None
        """From level 19 on, once the fan has an alarm: the time of its last reading that is older than the alarm."""

        self._fan_read_until: int | None = None

        self._problems: set[tuple[str, str]] = set()
        self._numbers = SeriesNumbers()
        self._events: list[Event] = []

    def apply(self, command: command_pb2.Command, is_applied: Sequence[bool]) -> list[Event]:
        """Return the events of an entry."""
        self.elapsed_ns += command.elapsed_nano
        self._events = []
        self.unix_ns = command.time_unix_nano
        for operation, took_effect in zip(command.operations, is_applied, strict=True):
            if took_effect:
                self._apply(operation, command.time_unix_nano)
        return self._events

    def excesses(self) -> list[float]:
        """Return the bad readings of the fan whose windows are no history, and are rolled up or due to be."""
        if self._first_window is None:
            return []
        due = range(self._first_window, max(self._newest_window, self._last_finished_window()) + 1)
        return [value for time, value in self._fan.items() if time in due and value > SHAKING.limit]

    def _last_finished_window(self) -> int:
        """Return the last window that has ended by the cluster's time, which a wrong clock can set back."""
        return (self.unix_ns - ROLL_UP_DELAY_NS) // SECOND_NS * SECOND_NS - SECOND_NS

    def reminder_counts_from_ns(self, rule: Rule) -> int | None:
        """Return the elapsed time from which the next reminder counts, or None if none is to come."""
        watched = self.watched.get(rule.name)
        if not rule.repeat_ns or watched is None or not (watched.is_firing and watched.is_bad):
            return None
        return self._notified_ns[rule.name]

    def _apply(self, operation: command_pb2.Operation, unix_ns: int) -> None:
        logged = self._numbers.take(operation)
        # The sensor's other series says that it is offline, which is no sign of life.
        own = SENSOR, "temperature"
        readings = [(time, value) for key, time, value in logged.readings if names_of(key) == own]
        self._fan |= {time: float(value) for key, time, value in logged.readings if names_of(key) == NAMES}
        match operation.WhichOneof("kind"):
            case "set_alarm":
                name = operation.set_alarm.rule.name
                if name == SHAKING.name:
                    self._fan_history = max(self._fan, default=0)
                self._changed_times.pop(name, None)
                self._ended.discard(name)
                # Only these alarms are set after the first numbers.
                value = (
                    self._number.value
                    if name in (NAG.name, RELAY.name, SIESTA.name) and self._number.time
                    else 0
                )
                self.watched[name] = Watched(self.elapsed_ns, is_bad=float(value) > NAG.limit)
                if name == COUNT.name and self._number.time:
                    self._count([(self._number.time, self._number.value)], self._horizon(unix_ns))
            case "mute_alarm":
                self.escalation.mute(operation.mute_alarm, self.elapsed_ns)
            case "delete_alarm":
                del self.watched[operation.delete_alarm.name]
            case "report_node" if not operation.report_node.problem.kind.startswith(NOTIFIED):
                report = operation.report_node
                problem = report.problem.node, report.problem.kind
                if report.ringing is not (problem in self._problems):
                    self._problems ^= {problem}
                    self._events.append(Event(NODES_ALARM, report.ringing))
            case "turn_alarms":
                for windows in operation.turn_alarms.windows:
                    self._take_windows(windows)
                for turn in operation.turn_alarms.turns:
                    self._turn(turn)
            case "write" if readings:
                # A write by name is judged once, after all its readings.
                self._write(readings, self._horizon(unix_ns), is_counted=False)
            case _:
                self._count(readings, self._horizon(unix_ns))
                for reading in readings:
                    self._write([reading], self._horizon(unix_ns))

    def _take_windows(self, windows: command_pb2.TurnAlarms.Windows) -> None:
        """Judge the windows that the leader has brought. Each must have the value that held in it."""
        if self._fan_read_until not in (None, windows.read_from):
            return
        self._fan_read_until = windows.read_until
        if self._first_window is None:
            assert self._fan_history is not None
            self._first_window = self._fan_history + 1
        means = decode_columns(windows.columns)
        for time, mean in zip(means.times.tolist(), means.values.tolist(), strict=True):
            held = self._fan[max(one for one in self._fan if one <= time)]
            require(mean == held, "alarm", f"the fan's window at {time} has the mean {mean}, not {held}")
            self._newest_window = max(self._newest_window, time)
            self._judge(SHAKING, time, mean, is_bad=mean > SHAKING.limit)

    def _horizon(self, unix_ns: int) -> int:
        is_known = unix_ns >= CLOCK_EARLIEST_UNIX_NANO
        return unix_ns + FUTURE_NS if is_known else 1 << 63

    def _count(self, readings: Sequence[tuple[int, Value]], horizon: int) -> None:
        """Judge what the meter has counted after these readings."""
        numbers = [
            (time, float(value)) for time, value in readings if time <= horizon and not isinstance(value, str)
        ]
        if numbers and COUNT.name in self.watched:
            for time, count in self._meter.backlog(numbers, horizon):
                self._judge(COUNT, time, count, is_bad=count > COUNT.limit)
            self._meter.add(numbers, horizon, self.elapsed_ns)
            count = self._meter.count(self.elapsed_ns)
            self._judge(COUNT, self._meter.newest_time, count, is_bad=count > COUNT.limit)

    def _write(self, readings: Sequence[tuple[int, Value]], horizon: int, *, is_counted: bool = True) -> None:
        """Take readings of one type, and judge the newest."""
        is_text = isinstance(readings[0][1], str)
        own, other = (self._text, self._number) if is_text else (self._number, self._text)
        before, value_before = own.time_within(horizon), own.value
        if not is_text and (not own.last_time or any(before < time <= horizon for time, _ in readings)):
            self._note_arrival()
        for time, value in readings:
            own.take(time, value, horizon)
        times = [time for time, _ in readings if time <= horizon]
        self.counts["future_ignored"] += len(readings) - len(times)
        if not times:
            return
        newest = max(times)
        if isinstance(own.value, str):
            if newest >= max(before, other.time_within(horizon)):
                self._judge(GONE, own.time, own.value, is_bad=own.value == GONE.text)
            return
        if not is_counted:
            self._count([(own.time, own.value)], horizon)
        quiet = self.watched.get(QUIET.name)
        if quiet and newest > before:
            quiet.since_ns, quiet.is_bad = self.elapsed_ns, False
        if newest > max(before, other.time_within(horizon)):
            self._judge(GONE, own.time, own.value, is_bad=False)
        if is_counted and before:
            self._add_hot_time(max(newest - before, 0), newest, own.value, value_before)
        for rule in (HOT, NAG, RELAY, SIESTA, SPIKE):
            self._judge(rule, own.time, own.value, is_bad=own.value > rule.limit)

    def _note_arrival(self) -> None:
        if self._arrived_ns is None or self.elapsed_ns - self._arrived_ns >= BACKLOG_NS:
            self._credit_ns = 0 if self._arrived_ns is None else self.elapsed_ns - self._arrived_ns
            self._arrived_ns = self.elapsed_ns

    def _add_hot_time(self, interval_ns: int, time: int, value: float, value_before: Value) -> None:
        hot = self.watched.get(HOT.name)
        if hot is None or hot.is_firing or not hot.is_bad:
            return
        free_ns = HOT.for_ns // 2 if value > HOT.limit else 0
        is_backlog = time <= self.unix_ns - BACKLOG_NS and interval_ns <= ALARM_TIME_MAX_NS
        if is_backlog or interval_ns <= HOT.for_ns // 2:
            free_ns = interval_ns
        self._hot_for_ns += min(interval_ns, max(free_ns, self._credit_ns))
        self._credit_ns = max(self._credit_ns - interval_ns, 0)
        if self._hot_for_ns >= HOT.for_ns:
            hot.is_firing = True
            self._note_turn(HOT, is_firing=True)
            self.counts["hot_by_own_times"] += 1
            self._events.append(Event(HOT.name, True, value if value > HOT.limit else value_before))

    def _judge(self, rule: Rule, time: int, value: Value, *, is_bad: bool) -> None:
        watched = self.watched.get(rule.name)
        if watched is None or watched.is_bad is is_bad:
            return
        watched.since_ns, watched.is_bad = self.elapsed_ns, is_bad
        good_from = self._changed_times.get(rule.name)
        was_over = good_from and time - good_from >= end_after_ns(rule)
        if is_bad and watched.is_firing and was_over:
            self._ended.add(rule.name)
        self._changed_times[rule.name] = time
        if rule is HOT:
            self._hot_for_ns = 0
        if is_bad and not watched.is_firing and not rule.for_ns:
            watched.is_firing = True
            self._note_turn(rule, is_firing=True)
            self._events.append(Event(rule.name, True, value))

    def _note_turn(self, rule: Rule, *, is_firing: bool) -> None:
        self._notified_ns[rule.name] = self.elapsed_ns
        self._ended.discard(rule.name)
        if rule is HOT and is_firing:
            self._credit_ns = 0
        if rule is RELAY and is_firing:
            self.escalation.begin(self.elapsed_ns)
        elif rule is RELAY:
            self.escalation.end()
        if rule is SIESTA:
            self.is_held = is_firing and is_siesta(self.unix_ns)

    def _turn(self, turn: command_pb2.TurnAlarms.Turn) -> None:
        watched = self.watched.get(turn.alarm)
        rule = RULES[turn.alarm]
        if watched is None or watched.since_ns != turn.since_nano:
            return
        if rule is COUNT and watched.is_bad and self._meter.count(self.elapsed_ns) <= rule.until:
            watched.since_ns, watched.is_bad = self.elapsed_ns, False
            self._changed_times[rule.name] = 0
            self.counts["count_lapsed"] += 1
            return
        has_lasted = watched.is_bad and self.elapsed_ns - watched.since_ns >= (
            rule.for_ns or end_after_ns(rule)
        )
        if (
            turn.ringing
            and rule.name in self._ended
            and has_lasted
            and not (rule is SIESTA and is_siesta(self.unix_ns))
            and not (rule is RELAY and self.escalation.muted_until_ns > self.elapsed_ns)
        ):
            self._note_turn(rule, is_firing=True)
            self._events += [Event(rule.name, False), Event(rule.name, True)]
            return
        if rule is RELAY and turn.ringing and watched.is_firing and watched.is_bad:
            if self.escalation.remind(self.elapsed_ns):
                self._events.append(Event(rule.name, True, is_reminder=True))
            return
        is_released = rule is SIESTA and self.is_held and watched.is_bad
        since_ns = self.reminder_counts_from_ns(rule)
        is_due = since_ns is not None and self.elapsed_ns - since_ns >= rule.repeat_ns
        if turn.ringing and (is_released or is_due):
            self.is_held &= not is_released
            self._notified_ns[rule.name] = self.elapsed_ns
            self._events.append(Event(turn.alarm, True, is_reminder=not is_released, is_delayed=is_released))
        if watched.is_firing is turn.ringing:
            return
        if not rule.is_silence and watched.is_bad is not turn.ringing:
            return
        early_ns = watched.since_ns + rule.for_ns - self.elapsed_ns
        if turn.ringing and early_ns > 0:
            raise CheckFailed("alarm_in_time", f"{turn.alarm} fires {early_ns:,} ns early")
        self._note_turn(rule, is_firing=turn.ringing)
        watched.is_firing = turn.ringing
        watched.is_bad = turn.ringing
        self._events.append(Event(turn.alarm, turn.ringing))
