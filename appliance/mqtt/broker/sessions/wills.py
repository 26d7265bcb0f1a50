"""The wills of all clients, by the keys of their sessions.

Invariant: a will leaves the durable state in the entry that publishes it.
"""

from __future__ import annotations

from collections.abc import Container
from enum import Enum, auto
from typing import Final

from msgspec import Struct

from appliance.mqtt.broker.codec.packets import Will
from appliance.mqtt.broker.sessions.commit_queue import CommitQueue
from appliance.mqtt.broker.sessions.counts import BrokerCounts, Refusal
from appliance.mqtt.broker.sessions.interfaces import RightsOf
from appliance.mqtt.broker.sessions.registry import ABSENCE_NS
from appliance.mqtt.broker.sessions.router import Router
from appliance.mqtt.message import Publication, expiry_time, time_of_leaving, wall_time
from appliance.state.broker.bounds import BrokerBounds, message_bytes
from appliance.times.clock import Clock
from appliance.times.nanoseconds import SECOND_NS
from appliance.times.time_slice import Steps
from raftberry.internal.v1.broker_pb2 import BrokerChange, MqttMessage, MqttWill

RETURN_S: Final = 60
"""The least time that a client has to return after a failover."""

RETRY_S: Final = 30
"""The time for a client to connect again once it has noticed a failover. Home Assistant tries every 10 s."""

WITHDRAWAL_NS: Final = SECOND_NS // 2
"""The time for which a withdrawn will stays stored, so that a client that returns at once writes nothing."""


class _WillPhase(Enum):
    ARMED = auto()
    """The client is connected."""

    WITHDRAWN = auto()
    """The client has sent DISCONNECT."""

    DELAYED = auto()
    """The client is gone. Its will waits for the delay, or for the end of the session."""

    IN_DOUBT = auto()
    """The broker has ended the connection, or has moved. Any return of the client cancels the will."""


class _Entry(Struct, eq=False):
    key: str
    user: str
    will: Will
    keepalive_s: int
    phase: _WillPhase = _WillPhase.ARMED
    due_ns: int = 0
    left_ns: int | None = None
    """The time at which the client was lost, until it is stored."""

    earliest_ns: int = 0

    @property
    def client_id(self) -> str:
        return _client_id(self.key)

    @property
    def content(self) -> tuple[str, str, bytes]:
        return self.user, self.will.topic, self.will.payload


class Wills:
    def __init__(
        self,
        bounds: BrokerBounds,
        router: Router,
        session_keys: Container[str],
        commits: CommitQueue,
        rights_of: RightsOf,
        clock: Clock,
        counts: BrokerCounts,
    ) -> None:
        self._bounds = bounds
        self._router = router
        self._session_keys = session_keys
        self._commits = commits
        self._rights_of = rights_of
        self._clock = clock
        self._counts = counts
        self._entries: dict[str, _Entry] = {}
        self._waiting: dict[str, _Entry] = {}
        """The wills that are not ARMED."""

        self._in_doubt: dict[tuple[str, str, bytes], dict[_Entry, None]] = {}
        """The wills that are IN_DOUBT, by their content."""

        self._by_device: dict[tuple[str, str], _Entry] = {}
        """All wills, by client id and topic. These two identify a device, whatever its user."""

        self._size_bytes = 0

    def make_space(self, key: str, will: Will) -> bool:
        """Make space for the will of the client `key`, and return whether it fits.

        At a limit, the oldest waiting wills of absent clients are published early, but only if that makes it fit.
        """
        bounds = self._bounds
        old = self._entries.get(key)
        excess_count = len(self._entries) + (old is None) - bounds.wills_max
        excess_bytes = (
            self._size_bytes + _size(will) - (_size(old.will) if old else 0) - bounds.will_bytes_max
        )
        share_bytes = bounds.will_bytes_max // bounds.wills_max
        early: list[_Entry] = []
        for entry in self._waiting.values():
            if excess_count <= 0 and excess_bytes <= 0:
                break
            if entry is not old and (excess_count > 0 or _size(entry.will) >= share_bytes):
                early.append(entry)
                excess_count -= 1
                excess_bytes -= _size(entry.will)
        if excess_count > 0 or excess_bytes > 0:
            return False
        for entry in early:
            if entry.phase is _WillPhase.WITHDRAWN:
                self._delete(entry)
            else:
                self._counts.refuse(Refusal.WILL_SENT_EARLY, entry.client_id, entry.will.topic)
                self._publish(entry)
        return True

    def connect(self, key: str, user: str, will: Will | None, keepalive_s: int, *, is_resumed: bool) -> None:
        """Register a new connection's will, and publish or cancel the client's previous will."""
        old = self._entries.get(key)
        former = None if will is None else self._by_device.get((_client_id(key), will.topic))
        if former is not None and former is not old:
            # The device has another user now. Its former will must not follow what it publishes next.
            if former.phase in (_WillPhase.ARMED, _WillPhase.DELAYED):
                self._publish(former)
            else:
                self._delete(former)
        if old is None:
            # Some clients have another id for each connection. An equal will shows that they have returned.
            if will is not None and (twins := self._in_doubt.get((user, will.topic, will.payload))):
                self._delete(next(iter(twins)))
        elif old.phase in (_WillPhase.ARMED, _WillPhase.DELAYED) and not is_resumed:
            self._publish(old)
        elif will is None:
            self._delete(old)
        else:
            self._forget(old)
        if will is not None:
            self._store(self._remember(_Entry(key, user, will, keepalive_s)))
            if old is None or old.will != will:
                self._commits.flush()

    def note_earliest(self, key: str, earliest_ns: int) -> None:
        """Note the earliest time that a client's messages can get, so that its will is not dated before them."""
        if entry := self._entries.get(key):
            entry.earliest_ns = earliest_ns

    def restore(self, stored: MqttWill) -> None:
        message = stored.message
        expiry_s = stored.expiry_seconds if stored.HasField("expiry_seconds") else None
        will = Will(
            message.topic, message.payload, message.qos, stored.retain, message.properties, expiry_s,
            stored.delay_seconds,
        )  # fmt: skip
        entry = self._remember(_Entry(stored.client_id, stored.user, will, stored.keepalive_seconds))
        phase = _WillPhase.DELAYED if stored.disconnected_unix_nano else _WillPhase.IN_DOUBT
        self._await_return(entry, phase, time_of_leaving(stored.disconnected_unix_nano, self._clock))

    def withdraw(self, key: str) -> None:
        """Cancel the will of a client that has sent DISCONNECT. Its deletion is delayed by WITHDRAWAL_NS."""
        if entry := self._entries.get(key):
            self._wait(entry, _WillPhase.WITHDRAWN, self._clock.monotonic_ns() + WITHDRAWAL_NS)

    def doubt(self, key: str) -> None:
        """Give a client that the broker has disconnected time to return, before its will is published."""
        if entry := self._entries.get(key):
            self._await_return(entry, _WillPhase.IN_DOUBT, self._clock.monotonic_ns())

    def lose(self, key: str, session_expiry_s: int) -> None:
        """Publish the will of a client that is gone, now or after its delay."""
        if entry := self._entries.get(key):
            if delay_s := min(entry.will.delay_s, session_expiry_s):
                entry.left_ns = self._clock.monotonic_ns()
                self._wait(entry, _WillPhase.DELAYED, entry.left_ns + delay_s * SECOND_NS)
            else:
                self._publish(entry)

    def sweep(self, *, is_stopping: bool) -> Steps[None]:
        """Publish the wills whose delay is over, delete withdrawn ones, and store disconnect times that are due.

        is_stopping: publish no will, and commit all delayed changes now.
        """
        for entry in list(self._waiting.values()):
            now_ns = self._clock.monotonic_ns()
            if self._waiting.get(entry.key) is not entry:
                continue
            if entry.phase is _WillPhase.WITHDRAWN:
                if is_stopping or now_ns >= entry.due_ns:
                    self._delete(entry)
            elif not is_stopping and (now_ns >= entry.due_ns or self._has_lost_session(entry)):
                self._publish(entry)
            elif entry.left_ns is not None and (is_stopping or now_ns >= entry.left_ns + ABSENCE_NS):
                self._store(entry)
                entry.left_ns = None
            yield

    def _has_lost_session(self, entry: _Entry) -> bool:
        return entry.phase is _WillPhase.DELAYED and entry.key not in self._session_keys

    def _await_return(self, entry: _Entry, phase: _WillPhase, left_ns: int) -> None:
        # A listener sends its ping after one keepalive, and paho waits another for the answer.
        return_s = max(RETURN_S, 2 * entry.keepalive_s + RETRY_S)
        return_ns = self._clock.monotonic_ns() + return_s * SECOND_NS
        self._wait(entry, phase, max(return_ns, left_ns + entry.will.delay_s * SECOND_NS))

    def _wait(self, entry: _Entry, phase: _WillPhase, due_ns: int) -> None:
        entry.phase = phase
        entry.due_ns = due_ns
        self._waiting[entry.key] = entry
        if phase is _WillPhase.IN_DOUBT:
            self._in_doubt.setdefault(entry.content, {})[entry] = None

    def _publish(self, entry: _Entry) -> None:
        will = entry.will
        rights = self._rights_of(entry.user)
        # The will of a deleted user was allowed when it came. Without it the device would seem online for ever.
        if rights is not None and not rights.may_publish(will.topic):
            self._counts.refuse(Refusal.NOT_AUTHORIZED, entry.client_id, will.topic)
            self._delete(entry)
            return
        self._forget(entry)
        expires_ns = expiry_time(will.expiry_s, self._clock)
        message = Publication(will.topic, will.payload, will.qos, will.retain, will.properties, expires_ns)
        message.earliest_ns = entry.earliest_ns
        if rights is None or rights.publish is not None:
            message.limited_user = entry.user
        self._router.route(message, changes=[BrokerChange(delete_will=entry.key)])
        if will.qos:
            self._commits.flush()

    def _store(self, entry: _Entry) -> None:
        will = entry.will
        stored = MqttWill(
            client_id=entry.key,
            user=entry.user,
            message=MqttMessage(
                topic=will.topic, payload=will.payload, qos=will.qos, properties=will.properties
            ),
            retain=will.retain,
            delay_seconds=will.delay_s,
            keepalive_seconds=entry.keepalive_s,
            expiry_seconds=will.expiry_s,
            disconnected_unix_nano=0 if entry.left_ns is None else wall_time(entry.left_ns, self._clock),
        )
        self._commits.add(BrokerChange(set_will=stored))

    def _delete(self, entry: _Entry) -> None:
        self._forget(entry)
        self._commits.add(BrokerChange(delete_will=entry.key))
        self._commits.flush()

    def _remember(self, entry: _Entry) -> _Entry:
        self._entries[entry.key] = self._by_device[entry.client_id, entry.will.topic] = entry
        self._size_bytes += _size(entry.will)
        return entry

    def _forget(self, entry: _Entry) -> None:
        del self._entries[entry.key]
        self._by_device.pop((entry.client_id, entry.will.topic), None)
        self._waiting.pop(entry.key, None)
        if entry.phase is _WillPhase.IN_DOUBT:
            del self._in_doubt[entry.content][entry]
            if not self._in_doubt[entry.content]:
                del self._in_doubt[entry.content]
        self._size_bytes -= _size(entry.will)


def _client_id(key: str) -> str:
    return key.partition("\0")[2]


def _size(will: Will) -> int:
    return message_bytes(will.topic, will.payload, will.properties)
