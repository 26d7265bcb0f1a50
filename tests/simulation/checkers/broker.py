"""The broker's promises, judged by what clients saw and by the log.

An acknowledged message is in one entry with its reading and its retained value. It reaches each persistent subscriber.
A message of QoS 2 counts once. A retained value stays until a later one replaces it. A message that a node
acknowledged alone is stored in the end, unless that node is lost. device_order.py judges their order.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable

import numpy as np
from msgspec import Struct

from appliance.model import Position, Verdict
from appliance.mqtt.broker.commits.spooling import SpoolingCommitter
from appliance.state import Applied
from appliance.tsdb.encoding.batch_codec import decode_batch
from tests.simulation.checkers.base import Checker
from tests.simulation.checkers.device_order import Arrival, DeviceOrder, Sent, retained_number
from tests.simulation.failure import require
from tests.simulation.node import Machine, Process
from tests.simulation.reasons import Reason


def takes_part(machine: Machine) -> bool:
    return not (machine.is_shut_out or machine.is_removed or machine.is_gone)


class Dating(Struct, frozen=True):
    """The time that a process gave the reading of a message, and the true time at that moment."""

    time_ns: int
    process: Process
    true_ns: int


class BrokerChecker(Checker):
    def __init__(self) -> None:
        self._index = 1
        self._epoch = 0
        self._sent: list[Sent] = []
        self._acknowledged: list[Sent] = []
        self._acknowledged_alone: list[tuple[Sent, Machine]] = []
        self._takers: dict[int, list[tuple[Machine, Callable[[], bool]]]] = {}
        self._taken_by_fallback: set[int] = set()
        self._merged_at: dict[int, list[int]] = {}
        self._stored_at: dict[int, list[int]] = {}
        self._retained_at: dict[int, list[int]] = {}
        """The entries that hold the reading of a message, and those that hold it as a retained value."""

        self._retained_history: dict[str, list[tuple[Position, int, bool]]] = {}
        """The entry and the number of each retained value of a topic, and whether it came from a spool."""

        self._client_ids: dict[int, str] = {}
        self._subscribers: dict[str, None] = {}
        self._received: Counter[tuple[str, int]] = Counter()
        self._released_alone: set[tuple[str, int]] = set()
        self._retained_received: dict[tuple[str, str], int] = {}
        self._retained_least: dict[str, int] = {}
        """The last message of each topic that a new subscriber must get, unless it gets a later one."""

        self.own_times_ns: dict[int, int] = {}
        """The times that devices have put into their messages."""

        self.datings: dict[int, list[Dating]] = {}
        """The time that each broker which took a message gave its reading."""

        self.counts: Counter[str] = Counter()
        self.order = DeviceOrder(self._sent, self._retained_at, self.counts)

    def stepped(self, process: Process) -> None:
        self.order.note_clock(process.machine)

    def applied(self, process: Process, applied: Applied) -> None:
        if applied.index <= self._index or applied.command is None:
            return
        self._index = applied.index
        for operation, result in zip(applied.command.operations, applied.results, strict=True):
            if operation.HasField("change_settings") and result.verdict is Verdict.APPLIED:
                self._epoch = max(self._epoch, operation.change_settings.name_serving.epoch)
            if not operation.HasField("change_broker"):
                continue
            self.counts[f"operations_{result.verdict.name.lower()}"] += 1
            if result.verdict is not Verdict.APPLIED:
                continue
            epoch = operation.change_broker.epoch
            is_merge = operation.change_broker.HasField("spool")
            require(
                is_merge or epoch >= self._epoch,
                "broker_epoch",
                f"epoch {epoch} was applied in epoch {self._epoch}",
            )
            require(
                not result.skipped_count, "broker_stored", f"entry {applied.index} had changes beyond a limit"
            )
            for change in operation.change_broker.changes:
                if change.HasField("set_retained"):
                    self._retained_at.setdefault(int(change.set_retained.payload), []).append(applied.index)
                    history = self._retained_history.setdefault(change.set_retained.topic, [])
                    history.append(
                        (Position(applied.index, applied.term), int(change.set_retained.payload), is_merge)
                    )
                elif change.HasField("set_session"):
                    self._client_ids[change.set_session.number] = change.set_session.client_id
                elif change.HasField("subscribe"):
                    self._subscribers[self._client_ids[change.subscribe.session]] = None
            if operation.change_broker.HasField("readings"):
                for value in decode_batch(operation.change_broker.readings).batch.bits.view(np.float64):
                    self._note_stored(self._sent[int(value)], applied.index, is_merge=is_merge)
        self.order.check(process)

    def _note_stored(self, sent: Sent, index: int, *, is_merge: bool) -> None:
        """Note a reading. The committer and the spool may both store it, at the same time."""
        entries = (self._merged_at if is_merge else self._stored_at).setdefault(sent.number, [])
        entries.append(index)
        self.counts["merged_readings"] += is_merge
        self.counts["stored_twice"] += len(entries) > 1
        is_once = len(entries) == 1 and not (is_merge and sent.qos == 2)
        is_sent_again = not sent.connection
        require(
            is_once
            or Reason.UNNUMBERED_RETRY.excuses(is_sent_again and sent.qos == 1, self.counts)
            or Reason.REPEATED_ALONE.excuses(
                is_sent_again and sent.qos == 2 and self._is_taken_alone(sent.number), self.counts
            ),
            "broker_once",
            f"{sent} is at {entries}",
        )
        self.order.note_kept(sent, index, is_merge=is_merge)

    def taken(
        self,
        number: int,
        process: Process,
        time_ns: int,
        has_waived: Callable[[], bool],
        committer: SpoolingCommitter,
        arrival: Arrival,
    ) -> None:
        """Note that a broker has made a reading of a message. has_waived: whether it has acknowledged alone."""
        self._takers.setdefault(number, []).append((process.machine, has_waived))
        self.datings.setdefault(number, []).append(
            Dating(time_ns, process, process.machine.schedule.true_ns())
        )
        if committer.is_fallback:
            self._taken_by_fallback.add(number)
        self.order.note_taken(self._sent[number], process, time_ns, committer, arrival)

    def topic_of(self, number: int) -> str:
        return self._sent[number].topic

    def has_successor(self, number: int) -> bool:
        """Return whether a later message of the same topic was taken by another node than this one."""
        machines = {machine for machine, _ in self._takers[number]}
        return any(
            len({*machines, machine}) > 1
            for later in self._sent[number + 1 :]
            if later.topic == self._sent[number].topic
            for machine, _ in self._takers.get(later.number, ())
        )

    def retained(self, number: int, process: Process) -> None:
        self.order.note_retained(self._sent[number], process.machine)

    def _is_taken_alone(self, number: int) -> bool:
        return any(has_waived() for _, has_waived in self._takers.get(number, ()))

    def retained_in_log(self, process: Process) -> dict[str, set[int | None]]:
        """Return for each topic the values that a committed entry in the log of a node has replaced."""
        replaced: dict[str, set[int | None]] = {}
        core = process.core
        for topic, history in self._retained_history.items():
            held = [
                each
                for each in history
                if each[0].index <= core.state.position.index or core.log.holds(each[0])
            ]
            if held and not held[-1][2]:
                numbers = [number for _, number, _ in history]
                replaced[topic] = {None, *numbers[: len(held)]} - set(numbers[len(held) - 1 :])
        return replaced

    def check_served(self, replaced: dict[str, set[int | None]], served: dict[str, int]) -> None:
        for topic, numbers in replaced.items():
            number = served.get(topic)
            # A publisher may send an older message again.
            is_known = number is None or self._sent[number].connection
            require(
                not is_known or number not in numbers, "broker_retained", f"{topic} is served as {number}"
            )
            self.counts["checked_served"] += 1

    def check_at_rest(self, process: Process, served: dict[str, int], connected: list[str]) -> None:
        """Check the serving node when all is stored. connected: the topics of the devices that are connected."""
        for sent, machine in self._acknowledged_alone:
            is_stored = sent.number in self._stored_at or sent.number in self._merged_at
            require(
                is_stored or Reason.LONE_DISK_LOST.excuses(not takes_part(machine), self.counts),
                "broker_stored",
                f"{machine.name} has lost {sent}",
            )
        for topic, number in served.items():
            stored = retained_number(process, topic)
            require(
                number == stored, "broker_retained", f"{topic} is served as {number}, and stored as {stored}"
            )
        self.order.check_online(process, connected)

    def begin(
        self, topic: str, qos: int, *, is_retained: bool, connection: int = 0, is_will: bool = False
    ) -> Sent:
        self._sent.append(
            Sent(len(self._sent), topic, qos, is_retained, tuple(self._subscribers), connection, is_will)
        )
        return self._sent[-1]

    def acknowledged(self, sent: Sent, process: Process, *, is_alone: bool) -> None:
        """Note an acknowledgement. One of a node that acknowledges alone promises no queue, and needs that node."""
        self.order.note_acknowledged(sent)
        takers = self._takers.get(sent.number, [(process.machine, bool)])
        # With QoS 2, a node may only confirm that the last taker has the message. A lone node confirms its own copy.
        machine, has_waived = takers[-1]
        if is_alone and any(taker is process.machine for taker, _ in takers):
            machine = process.machine
        if Reason.NOT_QUEUED_ALONE.excuses(is_alone or has_waived(), self.counts):
            self.counts["acknowledged_alone"] += sent.number not in self._stored_at
            self._acknowledged_alone.append((sent, machine))
            return
        self.counts[f"acknowledged_qos_{sent.qos}"] += 1
        self._acknowledged.append(sent)
        self.require_stored(sent)

    def require_stored(self, sent: Sent) -> None:
        """Check that the log has a message. Only a fallback broker may leave the reading to its merge.

        A message with its own time that is sent again gives no second reading, whichever way the first has taken.
        """
        entries = set(self._stored_at.get(sent.number, ()))
        may_be_merged = sent.number in self._taken_by_fallback or sent.number in self.own_times_ns
        is_left_to_merge = may_be_merged and sent.number in self._merged_at
        is_logged = bool(entries) or is_left_to_merge
        require(is_logged, "broker_stored", f"the log lacks the reading of {sent}")
        if sent.is_retained:
            retained_at = self._retained_at.get(sent.number, ())
            require(bool(retained_at), "broker_stored", f"the log lacks the retained value of {sent}")
            is_shared = not entries or not entries.isdisjoint(retained_at)
            require(
                is_shared, "broker_stored", f"no entry has both the reading and the retained value of {sent}"
            )
            self._retained_least[sent.topic] = sent.number

    def received(self, subscriber: str, number: int, qos: int, *, is_retained: bool) -> None:
        if is_retained:
            self._retained_received[subscriber, self._sent[number].topic] = number
            return
        self.counts[f"received_qos_{qos}"] += 1
        self._received[subscriber, number] += qos == 2
        if self._received[subscriber, number] > 1:
            was_alone = self._is_taken_alone(number) or (subscriber, number) in self._released_alone
            is_excused = Reason.REPEATED_ALONE.excuses(was_alone, self.counts)
            require(is_excused, "broker_once", f"{subscriber} got message {number} of QoS 2 twice")

    def released_alone(self, subscriber: str, number: int) -> None:
        """Note a PUBREL of a node that acknowledges alone. The next node may send that message again."""
        self._released_alone.add((subscriber, number))

    def undelivered(self) -> list[tuple[str, int]]:
        """Return the acknowledged messages that a persistent subscriber has not got."""
        due = ((subscriber, sent.number) for sent in self._acknowledged for subscriber in sent.subscribers)
        return [pair for pair in due if pair not in self._received]

    def outdated_topics(self, subscriber: str) -> list[str]:
        """Return the topics whose retained value a new subscriber has not got."""
        return [
            topic
            for topic, least in self._retained_least.items()
            if self._retained_received.get((subscriber, topic), -1)
            < (0 if self._sent[least].connection else least)
        ]

    def check_end(self, newcomer: str) -> None:
        undelivered = self.undelivered()
        require(not undelivered, "broker_queued", f"{len(undelivered)} messages were lost: {undelivered[:5]}")
        outdated = self.outdated_topics(newcomer)
        require(not outdated, "broker_retained", f"the retained values of {outdated} were lost")
        self.counts["checked_deliveries"] += sum(len(sent.subscribers) for sent in self._acknowledged)
        self.counts["checked_retained"] += len(self._retained_least)
