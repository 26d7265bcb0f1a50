"""Alarms begin and end as the log says, not before their time, and each message is sent once.

Invariant: an alarm's events follow from the applied commands alone (AlarmReference). A message tells only of
committed events. It is sent twice only if its sender died, froze, was cut off, or received no answer.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from appliance import features
from appliance.limits import CLOCK_EARLIEST_UNIX_NANO
from appliance.model import MemberId, Verdict
from appliance.node.alarms.interfaces import Message
from appliance.state import Applied
from appliance.state.alarms.node_problems import NODES_ALARM
from appliance.tsdb.encoding.columns import decode_columns
from raftberry.internal.v1 import command_pb2, peer_pb2
from tests.simulation.checkers.base import Checker
from tests.simulation.checkers.series_numbers import SeriesNumbers
from tests.simulation.failure import CheckFailed, require
from tests.simulation.household import HOT, QUIET, SENSOR, Phone
from tests.simulation.node import Machine, Process
from tests.simulation.schedule import MILLISECOND_NS, SECOND_NS, Schedule

LOOK_EVERY_NS = 50 * MILLISECOND_NS
REPORT_NS = 2 * SECOND_NS
"""The time within which a sender without faults has recorded in the log what it sent."""

OUTAGE_NS = 2 * SECOND_NS
LATE_NS_MAX = 5 * SECOND_NS
FUTURE_NS = 300 * SECOND_NS


@dataclass(slots=True)
class Watched:
    """The state of one watched series or sensor, computed from the log."""

    since_ns: int = 0
    is_bad: bool = False
    is_ringing: bool = False


class AlarmReference:
    """A short reference for the two alarms of the household."""

    def __init__(self) -> None:
        self.elapsed_ns = 0
        self.newest = 0
        self.ignored_count = 0
        self._knows_future = False
        self._problems: set[tuple[str, str]] = set()
        self.watched: dict[str, Watched] = {}
        self._numbers = SeriesNumbers()

    def apply(self, command: command_pb2.Command, is_applied: Sequence[bool]) -> list[tuple[str, bool]]:
        """Return the alarms that began (True) or ended."""
        self.elapsed_ns += command.elapsed_nano
        is_clock_set = command.time_unix_nano >= CLOCK_EARLIEST_UNIX_NANO
        horizon = command.time_unix_nano + FUTURE_NS if is_clock_set else 1 << 63
        events: list[tuple[str, bool]] = []
        for operation, took_effect in zip(command.operations, is_applied, strict=True):
            operation = self._numbers.named(operation, took_effect=took_effect)
            kind = operation.WhichOneof("kind")
            if took_effect and kind == "set_alarm":
                self.watched[operation.set_alarm.rule.name] = Watched(self.elapsed_ns)
            elif took_effect and kind == "write":
                self._write(operation.write, horizon)
            elif (
                kind == "raise_feature_level"
                and operation.raise_feature_level.level >= features.PRESENT_READINGS
            ):
                self._knows_future = True
                if self.newest > horizon:
                    self.newest = 0
            elif kind == "report_node":
                report = operation.report_node
                problem = report.problem.node, report.problem.kind
                if report.ringing is not (problem in self._problems):
                    self._problems ^= {problem}
                    events.append((NODES_ALARM, report.ringing))
            elif kind == "turn_alarms":
                events += [
                    (turn.alarm, turn.ringing) for turn in operation.turn_alarms.turns if self._turn(turn)
                ]
        return events

    def _write(self, write: command_pb2.WriteReadings, horizon: int) -> None:
        for columns in write.columns:
            if columns.sensor != SENSOR:
                continue
            decoded = decode_columns(columns)
            quiet, hot = self.watched.get(QUIET.name), self.watched.get(HOT.name)
            time = int(decoded.times[-1])
            if self._knows_future and self.newest > horizon:
                self.newest = 0
            if self._knows_future and time > horizon:
                self.ignored_count += 1
                continue
            if quiet and (time > self.newest or not self._knows_future):
                quiet.since_ns, quiet.is_bad = self.elapsed_ns, False
            if time < self.newest:
                continue
            self.newest = time
            is_bad = int(decoded.values[-1]) > HOT.limit
            if hot and is_bad is not hot.is_bad:
                hot.since_ns, hot.is_bad = self.elapsed_ns, is_bad

    def _turn(self, turn: command_pb2.TurnAlarms.Turn) -> bool:
        watched = self.watched[turn.alarm]
        if watched.since_ns != turn.since_nano or watched.is_ringing is turn.ringing:
            return False
        if turn.alarm == HOT.name and watched.is_bad is not turn.ringing:
            return False
        rule = HOT if turn.alarm == HOT.name else QUIET
        early_ns = watched.since_ns + rule.for_ns - self.elapsed_ns
        if turn.ringing and early_ns > 0:
            raise CheckFailed("alarm_in_time", f"{turn.alarm} rings {early_ns:,} ns early")
        watched.is_ringing = turn.ringing
        watched.is_bad = turn.ringing
        return True


class AlarmChecker(Checker):
    def __init__(self, machines: Sequence[Machine], phone: Phone, schedule: Schedule) -> None:
        self._machines = machines
        self._phone = phone
        self._schedule = schedule
        self._reference = AlarmReference()
        self._index = 1
        self._events: dict[int, command_pb2.AlarmEvent] = {}
        self._unwell_ns: dict[Process, int] = {}
        self._majority_ns = 0
        self._outage_ended_ns = 0
        self._logged = (0, 0)
        self._logged_before_outage = (0, 0)
        """Term and index of the last entry that a leader proposed while it had a majority."""

        self.counts: Counter[str] = Counter()
        phone.on_message = self._receiving

    def watch(self) -> None:
        """Check all processes at short intervals."""
        self._look()
        self._schedule.after(LOOK_EVERY_NS, self.watch)

    def _look(self) -> None:
        """Record which senders are unwell, as their messages may be lost, and since when the cluster has a majority."""
        now_ns = self._schedule.now_ns
        for machine in self._machines:
            process = machine.process
            if process is None:
                continue
            age_ns = _silence_ns(process)
            if process.is_paused or age_ns > 2 * process.core.consensus_options.election_timeout_max_ns:
                self._unwell_ns[process] = now_ns
            self._note_majority(process)

    def sending(self, process: Process, member: MemberId, frame: peer_pb2.Frame) -> None:
        # A leader can regain its majority, tell its followers and step down between two looks.
        self._note_majority(process)

    def _note_majority(self, process: Process) -> None:
        core = process.core
        if not core.engine.is_leader:
            return
        age_ns = _silence_ns(process)
        confirmed_ns = self._schedule.now_ns - age_ns
        if confirmed_ns - self._majority_ns > OUTAGE_NS:
            self._outage_ended_ns = confirmed_ns
            self._logged_before_outage = self._logged
        self._majority_ns = max(self._majority_ns, confirmed_ns)
        # A leader may propose alarm changes for one election timeout after a majority confirmed it.
        if age_ns <= core.consensus_options.election_timeout_min_ns + 2 * LOOK_EVERY_NS:
            self._logged = max(self._logged, (core.engine.term, core.log.last_index))

    def applied(self, process: Process, applied: Applied) -> None:
        if applied.index != self._index + 1:
            return
        self._index = applied.index
        if applied.command is None:
            return
        took_effect = [result.verdict is Verdict.APPLIED for result in applied.results]
        expected = self._reference.apply(applied.command, took_effect)
        alarms = process.core.state.alarms
        events = alarms.events.by_id
        found = [event for number, event in events.items() if number not in self._events]
        self._events.update({event.id: event for event in found})
        begun = [(event.rule.name, event.ringing) for event in found]
        require(begun == expected, "alarm", f"{begun} at {applied.index}, the log says {expected}")
        self.counts["future_ignored"] = self._reference.ignored_count
        for instance in alarms.instances.values():
            watched = self._reference.watched[instance.rule.name]
            # The time of a good value counts for nothing, and the reference takes it from the alarm's setting.
            if instance.rule.is_silence or instance.is_bad or watched.is_bad:
                state = Watched(instance.since_ns, instance.is_bad, instance.is_ringing)
                require(state == watched, "alarm", f"{state} at {applied.index}, the log says {watched}")
        for name, is_ringing in begun:
            self.counts[f"{name.strip('[]')}_{'began' if is_ringing else 'ended'}"] += 1
            if name == QUIET.name and is_ringing and applied.term == process.core.engine.term:
                self._look()
                # An entry that a leader proposed just before an outage may be committed after it, also by another
                # leader.
                if (applied.term, applied.index) <= self._logged_before_outage:
                    continue
                heard_for_ns = self._schedule.now_ns - self._outage_ended_ns
                # Clocks run too fast or too slow here.
                is_fair = heard_for_ns >= 0.7 * QUIET.for_ns / 2
                require(is_fair, "outage_is_no_silence", f"only {heard_for_ns:,} ns after an outage")

    def _receiving(self, process: Process, message: Message) -> None:
        self.counts["messages"] += 1
        for event in message.events:
            name = f"{process.machine.name} sends {event.rule.name} ({event.id})"
            require(event.id in self._events, "message_is_committed", name)
            for earlier in self._phone.received.get(event.id, ()):
                self.counts["messages_twice"] += 1
                was_well = self._unwell_ns.get(earlier.process, 0) < earlier.time_ns - LOOK_EVERY_NS
                is_odd = earlier.is_answered and was_well and earlier.process.is_alive
                require(not is_odd, "message_once", f"{name} again")

    def check_end(self) -> None:
        """Check at the end that every message has arrived and that no alarm is overdue."""
        missing = [
            event.id
            for event in self._events.values()
            if event.notices and event.id not in self._phone.received
        ]
        require(not missing, "message_arrives", f"{len(missing)} never did, {missing[:5]} among them")
        hot = self._reference.watched.get(HOT.name)
        if hot is not None and hot.is_bad and not hot.is_ringing:
            late_ns = self._reference.elapsed_ns - hot.since_ns - HOT.for_ns
            require(late_ns < LATE_NS_MAX, "alarm_in_time", f"{HOT.name} is {late_ns:,} ns late")

    def is_settled(self, machines: Iterable[Machine]) -> bool:
        """Return whether no message is left to send, as far as these machines know."""
        running = [machine.process for machine in machines if machine.process is not None]
        return all(not process.core.state.alarms.events.open_count for process in running)


def _silence_ns(process: Process) -> int:
    """Return how long ago a majority confirmed this process's leader; a very long time if that never happened."""
    confirmed_ns = process.core.engine.confirmed_ns()
    return 1 << 60 if confirmed_ns is None else process.core.clock.monotonic_ns() - confirmed_ns
