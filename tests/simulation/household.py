"""A household with alarms: a sensor that is good, bad, silent, unavailable or wrongly dated, and an unreliable phone.

Everything runs on simulated time. checkers/alarms.py examines which messages the phone took, and from which process.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial

from msgspec import Struct, field
from msgspec.structs import replace

from appliance.alarms.interfaces import Delivery, DeliveryVerdict, Message
from appliance.errors import NotApplied
from appliance.replication.writes.outcome import Outcome
from appliance.state import OperationResult
from appliance.state.alarms.operations import delete_alarm, mute_alarm, set_alarm, set_alarm_target
from appliance.state.alarms.quiet_hours import QuietHours
from appliance.state.alarms.rules import Condition, Rule, Target
from appliance.state.retention.policies import set_policy
from appliance.state.retention.zones import set_zone
from appliance.times.calendar_windows import ZoneOffsets
from raftberry.internal.v1 import command_pb2
from tests.simulation.fan import POLICY, SHAKING, Fan
from tests.simulation.node import Machine, Process
from tests.simulation.schedule import EPOCH_NS, MILLISECOND_NS, SECOND_NS, Schedule
from tests.simulation.writes import Write
from tests.state.alarms.batches import Reading

SENSOR = "attic"
LIMIT = 3 * 10**9
"""The limit of the alarm. Each value holds the number of its write, so that they differ. Bad values are above the
limit."""

TARGET = Target("phone", "json", "http://phone.example/")
HOT = Rule("hot", SENSOR, "temperature", Condition.ABOVE, LIMIT, LIMIT, 300 * MILLISECOND_NS)
SPIKE = Rule("spike", SENSOR, "temperature", Condition.ABOVE, 2 * LIMIT, 2 * LIMIT)
GONE = Rule("gone", SENSOR, "temperature", Condition.IS, text="unavailable")
QUIET = Rule("quiet", SENSOR, "*", Condition.SILENT, for_ns=1_200 * MILLISECOND_NS)
NAG = Rule("nag", SENSOR, "temperature", Condition.ABOVE, LIMIT, LIMIT, repeat_ns=700 * MILLISECOND_NS)
COUNT = Rule(
    "count", SENSOR, "temperature", Condition.COUNTS_ABOVE, LIMIT, LIMIT, within_ns=900 * MILLISECOND_NS
)
"""It takes the temperature for a meter, which then has glitches and restarts."""

FLICKER = ZoneOffsets(
    "Flicker",
    tuple((EPOCH_NS + 2 * turn * SECOND_NS, turn % 2 * 12 * 3_600 * SECOND_NS) for turn in range(11)),
)
"""A zone in which noon and midnight take turns every two seconds, until it stays night."""

SIESTA = replace(
    SPIKE, name="siesta", limit=LIMIT, until=LIMIT, quiet=QuietHours(11 * 60, 13 * 60, FLICKER.key)
)
DEPUTY = Target("deputy", "json", "http://deputy.example/", wants_node_problems=False)
RELAY = replace(
    NAG, name="relay", repeat_ns=0, to=(TARGET.name,), then=(DEPUTY.name,), after_ns=500 * MILLISECOND_NS
)
"""It escalates, and is muted now and then."""

AVAILABILITY = "LWT"
PRODUCER = "household"
TOKENS = ("old", "new")
"""The tokens of the sensor. It repeats some writes with the other one."""

NEIGHBOUR = "neighbour"
"""A sensor and its token. It uses the household's producer, with the highest sequences."""

DAY_NS = 86_400 * SECOND_NS


class Received(Struct, frozen=True):
    """A message that the phone took. `is_answered` says whether its sender received the answer."""

    process: Process
    time_ns: int
    is_answered: bool


class Phone(Struct):
    """Takes messages except when it is down, and does not always answer."""

    schedule: Schedule
    rng: random.Random
    received: dict[tuple[int, str], list[Received]] = field(default_factory=dict)
    """The messages by the number of their event and their target."""

    on_message: Callable[[Process, Message], None] = lambda *_: None
    is_well: bool = False
    """If true, it takes and answers every message."""

    transfer_rate: float = 0.3
    """The probability that the sender transfers leadership before the log records the message."""

    answer_ms: tuple[int, int] = (1, 80)

    def sender(self, process: Process) -> PhoneSender:
        return PhoneSender(self, process)

    def take(self, process: Process, message: Message) -> Delivery:
        """Return the outcome for the sender. If the phone does not answer, the sender learns that later."""
        fate = 1.0 if self.is_well else self.rng.random()
        if fate < 0.25:
            return Delivery(DeliveryVerdict.FAILED, "down")
        self.on_message(process, message)
        is_answered = fate >= 0.4
        if is_answered and self.rng.random() < self.transfer_rate:
            self.schedule.after(
                self.rng.randint(1, 80) * MILLISECOND_NS, partial(self._transfer_leadership, process)
            )
        for event in message.events:
            found = Received(process, self.schedule.now_ns, is_answered)
            self.received.setdefault((event.id, message.target.name), []).append(found)
        return (
            Delivery(DeliveryVerdict.SENT) if is_answered else Delivery(DeliveryVerdict.FAILED, "no answer")
        )

    def _transfer_leadership(self, process: Process) -> None:
        targets = [
            member.name for member in process.machine.cluster.members if member.name != process.machine.name
        ]

        def begin() -> None:
            with suppress(NotApplied):
                process.core.membership.leadership_transfer.begin(self.rng.choice(targets))

        if targets:
            process.call(begin)


class PhoneSender(Struct, dict=True):
    """The NotificationSender of one process. Requests take time, and end with the process."""

    phone: Phone
    process: Process

    def send(self, message: Message, may_send: Callable[[], bool], done: Callable[[Delivery], None]) -> None:
        phone, process = self.phone, self.process

        def connected() -> None:
            delivery = phone.take(process, message) if may_send() else Delivery(DeliveryVerdict.WITHHELD)
            answer_ns = phone.rng.randint(*phone.answer_ms) * MILLISECOND_NS
            phone.schedule.after(answer_ns, lambda: process.call(partial(done, delivery)))

        phone.schedule.after(phone.rng.randint(1, 80) * MILLISECOND_NS, lambda: process.call(connected))


class Household:
    def __init__(
        self,
        machines: Sequence[Machine],
        by_sequence: dict[tuple[str, int], int],
        schedule: Schedule,
        rng: random.Random,
    ) -> None:
        """Create the sensor. It enters each operation that it sends in `by_sequence`, which the reference reads."""
        self._machines = machines
        self._by_sequence = by_sequence
        self._schedule = schedule
        self._rng = rng
        self._sequence = 0
        self.phases: tuple[str, ...] = ("good", "bad", "bad", "silent", "misdated", "restless")
        self._phase = "good"
        self._phase_ends_ns = 0
        self._time = EPOCH_NS
        self._sends_text = False
        self.mutes = True
        self.is_stopped = False
        self.is_resting = False
        """True while the sensor writes nothing."""

    def start(self) -> None:
        """Set the alarms as soon as a node accepts them, then let the sensor write."""
        self._set([set_alarm_target(TARGET), *map(set_alarm, (HOT, QUIET, SPIKE))], self._begin)

    def _begin(self) -> None:
        """Write numbers now, and text too when the cluster's level has allowed the alarm on text."""
        self._write()
        self._set([set_alarm(GONE)], self._allow_text)

    def _allow_text(self) -> None:
        self._sends_text = True
        self._set([set_alarm(NAG), set_alarm(COUNT), set_zone(FLICKER), set_alarm(SIESTA)], self._add_fan)

    def _add_fan(self) -> None:
        fan = Fan(
            self._machines,
            self._schedule,
            lambda write: self._number(write, 2 * 10**9),
            self._submit,
            lambda: self.is_stopped or self.is_resting,
        )
        self._set([set_policy(POLICY), set_alarm(SHAKING)], fan.upload)
        self._set([set_alarm_target(DEPUTY), set_alarm(RELAY)], self._mute)

    def _mute(self) -> None:
        """Mute or unmute the alarm that escalates, as a whole or by its series, and do so again after a while."""
        if self.is_stopped or not self.mutes:
            return
        rng = self._rng
        sensor, metric = rng.choice((("", ""), (SENSOR, ""), (SENSOR, "temperature")))
        for_ns = rng.choice((0, rng.randint(100, 1_200) * MILLISECOND_NS))
        is_off = not for_ns and rng.random() < 0.5
        operation = mute_alarm(RELAY.name, sensor=sensor, metric=metric, for_ns=for_ns, unmute=is_off)
        self._number(operation, 10**12)
        self._submit(operation, lambda _: None)
        self._schedule.after(rng.randint(200, 2_500) * MILLISECOND_NS, self._mute)

    def resume(self, phases: tuple[str, ...]) -> None:
        """Let the stopped sensor write again, in these phases."""
        self.phases = phases
        self.is_stopped = False
        self._write()

    def end_reminders(self) -> None:
        """Delete the alarm that repeats, so that the cluster comes to rest."""
        operation = delete_alarm(NAG.name)
        self._number(operation, 10**12)

        def send(outcome: Outcome | None = None) -> None:
            if not isinstance(outcome, OperationResult):
                self._schedule.after(100 * MILLISECOND_NS, lambda: self._submit(operation, send))

        if self._sends_text:
            send()

    def _set(self, waiting: list[command_pb2.Operation], then: Callable[[], None]) -> None:
        """Send operations one after the other. A retry has the same number, so that none is applied twice."""
        if not waiting:
            then()
            return
        if self.is_stopped:
            return
        if not waiting[0].sequence:
            self._number(waiting[0], 10**12)

        def done(outcome: Outcome) -> None:
            rest = waiting[1:] if isinstance(outcome, OperationResult) else waiting
            self._schedule.after(20 * MILLISECOND_NS, lambda: self._set(rest, then))

        self._submit(waiting[0], done)

    def _write(self) -> None:
        if self.is_stopped:
            return
        now_ns = self._schedule.now_ns
        if now_ns >= self._phase_ends_ns:
            self._phase = self._rng.choice(self.phases)
            self._phase_ends_ns = now_ns + self._rng.randint(300, 2_500) * MILLISECOND_NS
        if self._phase != "silent" and not self.is_resting:
            self._write_readings()
        elif not self.is_resting:
            write = Write([Reading(SENSOR, AVAILABILITY, EPOCH_NS + now_ns, 0)])
            self._number(write, 2 * 10**9)
            self._submit(write, lambda _: None)
        self._schedule.after(self._rng.randint(50, 250) * MILLISECOND_NS, self._write)

    def _write_readings(self) -> None:
        rng = self._rng
        count = rng.choice((2, 5, 20) if self._phase == "restless" else (1, 1, 1, 3))
        now = EPOCH_NS + self._schedule.now_ns
        write = Write([self._reading(now + number) for number in range(count)], is_batch=rng.random() < 0.8)
        self._number(write, 2 * 10**9)
        for token in rng.sample(TOKENS, rng.choice((1, 1, 1, 2))):
            self._submit(replace(write, token=token), lambda _: None)
        if rng.random() < 0.05:
            reading = Reading(NEIGHBOUR, "temperature", now, self._sequence)
            foreign = Write([reading], producer_id=PRODUCER, sequence=2**63 + self._sequence, token=NEIGHBOUR)
            self._by_sequence[PRODUCER, foreign.sequence] = foreign.sequence
            self._submit(foreign, lambda _: None)

    def _reading(self, now: int) -> Reading:
        """Return a reading of now. A misdated one is old, repeats the last time, or is of the future.

        A restless sensor has a bad value, a spike or a text now and then, and some of its readings are misdated.
        """
        rng = self._rng
        if self._phase == "misdated" or (self._phase == "restless" and rng.random() < 0.1):
            time = rng.choice((now - DAY_NS, self._time, now + DAY_NS, now + 3_650 * DAY_NS))
        else:
            time = self._time = now
        kind = self._phase
        if kind in ("misdated", "restless"):
            kind = rng.choices(("good", "bad", "spike", "text"), (12, 6, 1, 2))[0]
        if kind == "text" and self._sends_text:
            return Reading(SENSOR, "temperature", time, rng.choice((GONE.text, "starting")))
        base = {"bad": LIMIT + 10**9, "spike": 2 * LIMIT + 10**9}.get(kind, 2 * 10**9)
        return Reading(SENSOR, "temperature", time, base + 100 * self._sequence + now % 100)

    def _number(self, operation: command_pb2.Operation | Write, identity: int) -> None:
        self._sequence += 1
        operation.producer_id, operation.sequence = PRODUCER, self._sequence
        self._by_sequence[PRODUCER, self._sequence] = identity + self._sequence

    def _submit(self, sent: command_pb2.Operation | Write, done: Callable[[Outcome], None]) -> None:
        """Send an operation to any node."""
        process = self._rng.choice(self._machines).process
        if process is None:
            done(NotApplied("connection refused"))
            return
        is_told = False

        def tell(outcome: Outcome) -> None:
            nonlocal is_told
            if not is_told:
                is_told = True
                done(outcome)

        def submit() -> None:
            deadline_ns = process.core.clock.monotonic_ns() + SECOND_NS
            try:
                operation = sent.operation(process) if isinstance(sent, Write) else sent
                process.core.submit(operation, deadline_ns, tell)
            except NotApplied as error:
                tell(error)

        with suppress(NotApplied):
            process.call(submit)
        # A process that died or was paused does not answer.
        self._schedule.after(3 * SECOND_NS, lambda: tell(NotApplied("no answer")))
