"""A device's latest stored value and its retained value are the last that it sent and that was kept.

This is checked after each entry, for devices that never send a message again. A will counts as the last message of its
connection, and no spool may bring one. A message from a spool may only lose against an earlier one that its node did
not know, because no node can tell which of the two came first. Its reading may only lose if it was dated earlier.
A wrong clock excuses only a reading that it has dated.
"""

from __future__ import annotations

from collections import Counter
from typing import Final

from msgspec import Struct

from appliance.mqtt.broker.commits.spooling import SpoolingCommitter
from appliance.state.broker import records
from appliance.times.hangs import AFTER_HANG_NS
from raftberry.internal.v1.broker_pb2 import MqttMessage
from tests.simulation.failure import require
from tests.simulation.node import Machine, Process
from tests.simulation.reasons import Reason
from tests.simulation.schedule import SECOND_NS

RIGHT_WITHIN_NS: Final = SECOND_NS // 2
"""The error of a right clock. The product keeps the order in spite of it."""


class Sent(Struct, frozen=True):
    """A message. subscribers: those whose subscriptions were in the log when it was first sent."""

    number: int
    topic: str
    qos: int
    is_retained: bool
    subscribers: tuple[str, ...]
    connection: int
    """It rises with each connection of a device. 0: the publisher may send the message again."""

    is_will: bool

    @property
    def rank(self) -> tuple[int, bool, int]:
        return self.connection, self.is_will, self.number


class Arrival(Struct, frozen=True):
    """The moment at which a broker reads a message. While its committer is full, it makes the reading much later."""

    applied_index: int
    true_ns: int


class _Fate(Struct):
    machine: Machine
    applied_index: int
    time_ns: int
    """The node that took the message, the entry that it had applied then, and the time that it gave the reading."""

    true_ns: int
    error_ns: int
    """The true time at that moment, and by how much that node's time was ahead of it."""

    arrived_ns: int
    """The true time at which the message reached the node. It may then have waited in a hang, or in a full broker."""

    index: int = 0
    """The first entry that has its reading."""

    is_committed: bool = False
    """Whether the serving node stored it. Otherwise only a spool has."""

    is_acknowledged: bool = False
    is_dropped: bool = False
    """Whether a full broker has dropped its reading, and counted that."""


def series_of(topic: str) -> tuple[str, str]:
    return "mqtt", topic.replace("/", "_")


def retained_number(process: Process, topic: str) -> int | None:
    key = records.retained_key(topic)
    record = process.core.state.broker.records.values.get(key)
    return None if record is None else int(records.decode(MqttMessage, key, record).payload)


def latest_number(process: Process, topic: str) -> int | None:
    series = process.core.state.find_series(*series_of(topic))
    return None if series is None else int(series.last_value)


class DeviceOrder:
    def __init__(self, sent: list[Sent], retained_at: dict[int, list[int]], counts: Counter[str]) -> None:
        """Begin without messages. retained_at: the entries that hold each message as a retained value."""
        self._sent = sent
        self._retained_at = retained_at
        self._counts = counts
        self._fates: dict[int, _Fate] = {}
        self._last_kept: dict[str, Sent] = {}
        self._last_taken: dict[tuple[str, Machine], Sent] = {}
        self._changed: set[str] = set()
        self._misled_ns = 0
        """The last true time at which a synchronised clock was behind."""

    def note_clock(self, machine: Machine) -> None:
        if machine.clock.is_synchronized and machine.clock.wall_offset_ns < -RIGHT_WITHIN_NS:
            self._misled_ns = machine.schedule.true_ns()

    def note_taken(
        self, sent: Sent, process: Process, time_ns: int, committer: SpoolingCommitter, arrival: Arrival
    ) -> None:
        core, true_ns = process.core, process.machine.schedule.true_ns()
        error_ns = core.cluster_clock.wall_ns() - true_ns
        self.note_clock(process.machine)
        self._last_taken[sent.topic, process.machine] = sent
        self._fates[sent.number] = _Fate(
            process.machine,
            arrival.applied_index,
            time_ns,
            true_ns,
            error_ns,
            # Input of a hang may have arrived as early as it was dated.
            arrived_ns=time_ns - error_ns if process.was_paused_within(AFTER_HANG_NS) else arrival.true_ns,
            is_dropped=committer.is_full and sent.qos == 0,
        )

    def note_retained(self, sent: Sent, machine: Machine) -> None:
        """Note that a broker has passed a retained value on. A full broker makes no reading of it."""
        last = self._last_taken.get((sent.topic, machine), sent)
        self._last_taken[sent.topic, machine] = max(sent, last, key=lambda each: each.rank)

    def note_acknowledged(self, sent: Sent) -> None:
        if fate := self._fates.get(sent.number):
            fate.is_acknowledged = True

    def note_kept(self, sent: Sent, index: int, *, is_merge: bool) -> None:
        if not sent.connection:
            return
        require(not (sent.is_will and is_merge), "broker_will", f"a spool has brought {sent}")
        self._counts["stored_wills"] += sent.is_will
        fate = self._fates[sent.number]
        fate.index = fate.index or index
        fate.is_committed |= not is_merge
        self._last_kept[sent.topic] = max(
            sent, self._last_kept.get(sent.topic, sent), key=lambda each: each.rank
        )
        self._changed.add(sent.topic)

    def check(self, process: Process) -> None:
        """Check the topics that an entry has changed."""
        for topic in sorted(self._changed):
            last = self._last_kept[topic]
            self._counts["checked_order"] += 1
            latest, retained = latest_number(process, topic), retained_number(process, topic)
            if latest is not None and self._sent[latest].rank < last.rank:
                self._check_older_reading(last, self._sent[latest])
            if retained is not None and self._sent[retained].rank < last.rank:
                self._check_older_retained(last, self._sent[retained])
        self._changed.clear()

    def check_online(self, process: Process, connected: list[str]) -> None:
        """Check that the devices of these topics, which are connected, are not offline."""
        for topic in connected:
            numbers = [retained_number(process, topic), latest_number(process, topic)]
            if Reason.UNACKNOWLEDGED.excuses(self._was_dropped_after(*numbers), self._counts) or (
                numbers[1] is not None
                and self._has_wrong_time(self._sent[numbers[1]], self._last_kept[topic])
            ):
                numbers.pop()
            is_online = all(number is not None and not self._sent[number].is_will for number in numbers)
            require(is_online, "broker_will", f"the device of {topic} is connected, but stored as {numbers}")
            self._counts["checked_online"] += 1

    def _was_dropped_after(self, retained: int | None, latest: int | None) -> bool:
        """Return whether a full broker dropped the reading of the retained message, which would be the latest."""
        if retained is None or retained not in self._fates or not self._fates[retained].is_dropped:
            return False
        return latest is None or self._sent[latest].rank < self._sent[retained].rank

    def _check_older_reading(self, last: Sent, found: Sent) -> None:
        if self._has_wrong_time(found, last):
            return
        own, other = self._fates[last.number], self._fates[found.number]
        # A spool's reading, which the other node did not know, may be later by its clock's lead, however small.
        is_unknown = own.applied_index < other.index and not other.is_committed
        has_overtaken = is_unknown and 0 <= other.time_ns - own.time_ns < other.error_ns - own.error_ns
        if not Reason.DATED_AHEAD.excuses(has_overtaken, self._counts):
            self._require_unknown_order(last, found, "broker_latest")
            is_moved = other.time_ns < own.time_ns
            require(
                not is_moved, "broker_latest", f"{last} has moved before the older {found}: {own} and {other}"
            )

    def _check_older_retained(self, last: Sent, found: Sent) -> None:
        # A later value that is on its way may have taken the place of this one.
        is_replaced = self._last_taken[last.topic, self._fates[last.number].machine].rank > last.rank
        is_excused = Reason.UNACKNOWLEDGED.excuses(
            is_replaced or self._is_merged_early(last, found), self._counts
        )
        if not is_excused:
            self._require_unknown_order(last, found, "broker_retained")

    def _is_merged_early(self, last: Sent, found: Sent) -> bool:
        """Return whether the merge of an unacknowledged message overtook its node's commit of an earlier one.

        The earlier one needs that commit for its acknowledgement. The commit of `last` follows, and is checked.
        """
        own, other = self._fates[last.number], self._fates.get(found.number)
        is_owed = found.qos > 0 and other is not None and other.machine is own.machine and other.is_committed
        return is_owed and not (own.is_committed or own.is_acknowledged)

    def _has_wrong_time(self, older: Sent, later: Sent) -> bool:
        """Return whether a wrong clock has dated one of two messages, so that their times are out of order."""
        first, second = self._fates[older.number], self._fates[later.number]
        if older.rank >= later.rank:
            return False
        is_ahead = first.error_ns > RIGHT_WITHIN_NS and first.time_ns > second.arrived_ns
        is_behind = second.error_ns < -RIGHT_WITHIN_NS and first.time_ns > second.time_ns
        # Only a time server may set the cluster's time back. A power cut may not.
        was_set_back = is_behind and self._misled_ns >= first.true_ns
        return Reason.DATED_AHEAD.excuses(is_ahead, self._counts) or Reason.TIME_SERVER.excuses(
            was_set_back, self._counts
        )

    def _require_unknown_order(self, last: Sent, found: Sent, check: str) -> None:
        own, other = self._fates[last.number], self._fates.get(found.number)
        if other is None:
            # A broker whose memory is full retains a message, and makes no reading of it.
            was_known = self._retained_at[found.number][0] <= own.applied_index
        else:
            was_known = other.machine is own.machine or 0 < other.index <= own.applied_index
        is_excused = Reason.CAME_LATE.excuses(not (own.is_committed or was_known), self._counts)
        require(is_excused, check, f"{found} counts, not {last}: {other} and {own}")
