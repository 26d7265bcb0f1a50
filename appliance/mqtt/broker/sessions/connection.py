"""The state machine of one client connection, from its CONNECT to its close.

Invariant: the calls of the server only record events. The work is done in the scheduler's steps, a packet in each.
Packets that arrived before the socket closed are still handled.
"""

from __future__ import annotations

from collections.abc import Callable
from enum import Enum, auto
from typing import Final

from msgspec import Struct

from appliance.limits import MIB
from appliance.mqtt.broker.codec import encode
from appliance.mqtt.broker.codec.packets import Connect
from appliance.mqtt.broker.codec.reasons import PacketError, ReasonCode
from appliance.mqtt.broker.sessions import admission
from appliance.mqtt.broker.sessions.buffers import InputBuffer, OutputBuffer
from appliance.mqtt.broker.sessions.conversation import Conversation, DisconnectKind
from appliance.mqtt.broker.sessions.counts import Refusal
from appliance.mqtt.broker.sessions.interfaces import ClientLink, Denied
from appliance.mqtt.broker.sessions.parts import BrokerParts
from appliance.mqtt.broker.sessions.receiver import LimitReached
from appliance.mqtt.broker.sessions.rights import Rights
from appliance.mqtt.broker.sessions.scheduler import advance
from appliance.mqtt.broker.sessions.session import Delivery, session_key
from appliance.mqtt.broker.sessions.shared_ids import fingerprint_of
from appliance.mqtt.broker.topics import TOO_DEEP
from appliance.node.status.arrivals import Sender, mqtt_sender
from appliance.times.nanoseconds import SECOND_NS

CONNECT_NS: Final = 10 * SECOND_NS
LOGIN_NS: Final = 60 * SECOND_NS
"""The timeouts for the CONNECT to arrive, and for its login to be checked.

The second is long because all devices queue for their password checks after a failover.
"""

_LOGIN_REASONS: Final = {
    Denied.BAD_LOGIN: ReasonCode.BAD_USER_NAME_OR_PASSWORD,
    Denied.NOT_AUTHORIZED: ReasonCode.NOT_AUTHORIZED,
}
_PACKET_LIMITS: Final = {
    ReasonCode.PACKET_TOO_LARGE: Refusal.PACKET_SIZE,
    ReasonCode.QUOTA_EXCEEDED: Refusal.PACKET_ITEMS,
}


class LinkPhase(Enum):
    OPENED = auto()
    """It waits for its CONNECT."""

    LOGGING_IN = auto()
    """The server checks the login."""

    LOGGED_IN = auto()
    """It waits until the broker is restored, and until the client's last connection has no input left."""

    CONNECTED = auto()
    DISMISSED = auto()
    """Nothing passes any more, and its next step closes it."""

    CLOSED = auto()


class _Ending(Struct, frozen=True):
    """A pending close, which happens after the input that has arrived is handled."""

    kind: DisconnectKind
    reason: ReasonCode | None
    """The reason code for the client's DISCONNECT. None: the socket is gone already."""

    text: str


class MqttConnection:
    __slots__ = (
        "_address", "_connect", "_connections", "_conversation", "_ending", "_input", "_link", "_number", "_on_closed",
        "_output", "_parts", "phase", "rights",
    )  # fmt: skip

    def __init__(self, parts: BrokerParts, connections: Connections, link: ClientLink, address: str) -> None:
        self._address = address
        self._parts = parts
        self._connections = connections
        self._link = link
        self._input = InputBuffer(link, parts.clock)
        self._output = OutputBuffer(link)
        self._connect = Connect(0, "")
        self._number = 0
        """The sequence number of its CONNECT, which shows which of two connections of a client is newer."""

        self._conversation: Conversation | None = None
        self._ending: _Ending | None = None
        self._on_closed: list[Callable[[], None]] = []
        self.phase = LinkPhase.OPENED
        self.rights: Rights | None = None
        connections.all[self] = 0

    @property
    def client_id(self) -> str:
        return self._connect.client_id

    @property
    def sender(self) -> Sender:
        if self._conversation is not None and self._conversation.session.sender is not None:
            return self._conversation.session.sender
        return mqtt_sender(self.rights.user if self.rights else "", self.client_id, self._address)

    @property
    def can_receive(self) -> bool:
        return self.phase is LinkPhase.CONNECTED and not self._is_lost

    # The server calls these.

    def receive(self, data: bytes) -> None:
        if self._ending is not None or self.phase is LinkPhase.CLOSED:
            return
        self._input.feed(data)
        if self.phase is LinkPhase.CONNECTED:
            self._input.note_seen()
        self._count_input()
        self._resume()
        while largest := self._connections.largest_over_limit():
            self._parts.counts.refuse(Refusal.INPUT_MEMORY, largest.client_id)
            largest.dismiss(ReasonCode.QUOTA_EXCEEDED, Refusal.INPUT_MEMORY.text)

    def login(self, verdict: Rights | Denied) -> None:
        if self.phase is not LinkPhase.LOGGING_IN:
            return
        if isinstance(verdict, Rights):
            self.rights = verdict
            self.phase = LinkPhase.LOGGED_IN
            self._resume()
            return
        user = self._connect.user or ""
        # A name that is no user's may be a password in the wrong field.
        named = f"user {user}" if user and self._parts.rights_of(user) else "no known user"
        self._parts.counts.refuse(Refusal.LOGIN, self.client_id, f"{named}, at {self._address}")
        self._close(DisconnectKind.LOST, encode.connack(self._input.decoder.version, _LOGIN_REASONS[verdict]))

    def pause_writing(self) -> None:
        self._output.is_paused = True

    def resume_writing(self) -> None:
        self._output.is_paused = False
        self.wake()

    def lost(self) -> None:
        disconnect_kind = DisconnectKind.LOST if self._ending is None else self._ending.kind
        self._end_behind_input(disconnect_kind, None, "")

    # The broker calls these.

    def wake(self) -> None:
        self._parts.scheduler.add_output(self._write)

    def proceed(self, delivery: Delivery) -> None:
        assert self._conversation is not None
        self._conversation.sender.proceed(delivery)
        self.wake()

    def end(
        self, reason: ReasonCode, text: str, disconnect_kind: DisconnectKind = DisconnectKind.LOST
    ) -> None:
        """Close the connection now. Send a DISCONNECT with the reason if the client has had its CONNACK."""
        last = admission.disconnect(self._connect, reason, text) if self._conversation else b""
        self._close(disconnect_kind, last)

    def dismiss(self, reason: ReasonCode, text: str) -> None:
        """Discard the unhandled input, and close the connection in its next step."""
        if self.phase is not LinkPhase.CLOSED:
            self.phase = LinkPhase.DISMISSED
            self._connections.count_input(self, 0)
            self._input.drop()
            self._end_behind_input(DisconnectKind.LOST, reason, text)

    def send_away(self, reason: ReasonCode, text: str) -> None:
        """Close the connection once the input that has arrived is handled. Its will waits for the client to return."""
        if self._ending is None:
            self._end_behind_input(DisconnectKind.SENT_AWAY, reason, text)

    def when_closed(self, callback: Callable[[], None]) -> None:
        self._on_closed.append(callback)

    def check(self) -> None:
        """Run the periodic checks: close on a connect, login or keepalive timeout, or to make the client resend.

        Also wake the sender if packets no longer have to wait for a commit.
        """
        if self._conversation is not None and self._conversation.receiver.wants_repeat:
            self.send_away(ReasonCode.SERVER_BUSY, Refusal.NOT_STORED.text)
        if self._conversation is not None and self._conversation.sender.tick():
            self.wake()
        if self.phase is LinkPhase.CONNECTED:
            # MQTT allows one and a half keepalive intervals.
            allowed_ns = self._connect.keepalive_s * SECOND_NS * 3 // 2
            # The silence is not the client's fault if the broker has paused reading.
            if not self._input.is_reading and not self._output.is_clogged:
                self._input.note_seen()
        else:
            allowed_ns = {LinkPhase.OPENED: CONNECT_NS, LinkPhase.LOGGING_IN: LOGIN_NS}.get(self.phase, 0)
        if allowed_ns and self._input.is_silent_for(allowed_ns):
            self._parts.counts.refuse(Refusal.TIMEOUT, self.client_id)
            self.end(ReasonCode.KEEP_ALIVE_TIMEOUT, Refusal.TIMEOUT.text)

    # Input.

    def _resume(self) -> None:
        self._parts.scheduler.add_input(self._step)

    def _step(self) -> bool:
        try:
            match self.phase:
                case LinkPhase.CONNECTED:
                    return self._converse()
                case LinkPhase.OPENED:
                    return self._take_connect()
                case LinkPhase.LOGGED_IN:
                    return self._admit()
                case _:
                    return self._end_if_due()
        except PacketError as error:
            self._fail(error)
            return False

    def _take_connect(self) -> bool:
        connect = self._input.decoder.next_packet()
        if not isinstance(connect, Connect):
            return self._await_input()
        self._connect = connect
        self._number = self._connections.next_number()
        self._input.note_seen()
        if problem := admission.problem_of(connect):
            is_limit = problem[0] is ReasonCode.CLIENT_IDENTIFIER_NOT_VALID
            refusal, detail = (Refusal.CLIENT_ID_SIZE, "") if is_limit else (Refusal.PROTOCOL, problem[1])
            self._parts.counts.refuse(refusal, self.client_id, detail, self.sender)
            self._close(DisconnectKind.LOST, admission.refusing_connack(connect, *problem))
            return False
        self.phase = LinkPhase.LOGGING_IN
        password, connect.password = connect.password, None
        self._link.check_login(connect.user, password)
        return True

    def _admit(self) -> bool:
        parts, connections, connect, rights = self._parts, self._connections, self._connect, self.rights
        assert rights is not None
        is_sent_away = self._ending is not None and self._ending.kind is DisconnectKind.SENT_AWAY
        if is_sent_away or connections.must_wait(self._resume):
            return self._end_if_due()
        # An assigned id would make a new sender of each connection.
        sender = self.sender
        assigned_id = None if connect.client_id else connections.client_id_for(self._number)
        connect.client_id = assigned_id or connect.client_id
        previous = connections.connected.get(session_key(rights.user, connect.client_id))
        if previous is not None and previous._number > self._number:
            # The client gave up on this connection while it waited.
            self._close(DisconnectKind.TAKEN_OVER, b"")
            return False
        if previous is not None and previous._ending is not None:
            previous.when_closed(self._resume)
            return False
        has_space = previous is not None or not connections.is_full
        if refusal := admission.make_space(parts, connect, rights, assigned_id, has_space=has_space):
            self._close(DisconnectKind.LOST, admission.refuse(parts, connect, refusal, sender))
            return False
        if previous is not None:
            old, new = (
                fingerprint_of(previous._address, previous._connect),
                fingerprint_of(self._address, connect),
            )
            parts.shared_ids.note_takeover(session_key(rights.user, connect.client_id), sender, old, new)
            previous.end(
                ReasonCode.SESSION_TAKEN_OVER,
                "another connection has this client id",
                DisconnectKind.TAKEN_OVER,
            )
        session, is_resumed = admission.admit(parts, connect, rights)
        session.sender = sender
        parts.counts.arrivals.note_contact(sender)
        session.client = connections.connected[session.key] = self
        self._conversation = Conversation(parts, session, connect, self._output, self._answer)
        if not self._input.decoder.buffered_bytes:
            self._conversation.receiver.earliest_ns = now_ns = parts.clock.monotonic_ns()
            parts.wills.note_earliest(session.key, now_ns)
        self.phase = LinkPhase.CONNECTED
        self._input.note_seen()
        self._answer(admission.connack(connect, assigned_id, is_resumed=is_resumed))
        return True

    def _converse(self) -> bool:
        conversation = self._conversation
        assert conversation is not None
        if self._parts.commits.must_wait(conversation.own_count, self._resume):
            return False
        if conversation.task is not None:
            if not advance(conversation.task):
                conversation.task = None
            return True
        if self._output.is_clogged and self._ending is None:
            return False
        packet = self._input.decoder.next_packet()
        if packet is None:
            return self._await_input()
        if disconnect_kind := conversation.take(packet):
            self._close(disconnect_kind, b"")
        return disconnect_kind is None

    def _await_input(self) -> bool:
        self._count_input()
        if self._ending is None:
            self._input.read_on()
        return self._end_if_due()

    def _count_input(self) -> None:
        alias_bytes = self._conversation.receiver.alias_bytes if self._conversation else 0
        self._connections.count_input(self, self._input.decoder.buffered_bytes + alias_bytes)

    # Output.

    def _answer(self, packet: bytes) -> None:
        if not self.can_receive:
            return
        if admission.fits(self._connect, packet):
            self._output.add_answer(packet)
            self.wake()
        else:
            self._parts.counts.refuse(Refusal.CLIENT_PACKET_SIZE, self.client_id)
            self.dismiss(ReasonCode.PACKET_TOO_LARGE, Refusal.CLIENT_PACKET_SIZE.text)

    def _write(self) -> bool:
        output = self._output
        if output.is_paused or not self.can_receive:
            return False
        assert self._conversation is not None
        has_more = self._conversation.sender.fill()
        was_clogged = output.is_clogged
        output.write()
        if was_clogged and not output.is_clogged:
            self._resume()
        return has_more or output.size_bytes > 0

    # The end.

    @property
    def _is_lost(self) -> bool:
        return self._ending is not None and self._ending.reason is None

    def _end_behind_input(
        self, disconnect_kind: DisconnectKind, reason: ReasonCode | None, text: str
    ) -> None:
        self._ending = _Ending(disconnect_kind, reason, text)
        self._resume()

    def _end_if_due(self) -> bool:
        if (ending := self._ending) is not None:
            self.end(ending.reason or ReasonCode.UNSPECIFIED_ERROR, ending.text, ending.kind)
        return False

    def _fail(self, error: PacketError) -> None:
        refusal = _PACKET_LIMITS.get(error.reason, Refusal.PROTOCOL)
        if isinstance(error, LimitReached):
            refusal = error.refusal
        elif str(error).endswith(TOO_DEEP):
            refusal = Refusal.TOPIC_LEVELS
        detail = f"{error.topic}: {error}" if error.topic else str(error)
        self._parts.counts.refuse(refusal, self.client_id, detail, self.sender)
        if self.phase is LinkPhase.OPENED:
            self._close(DisconnectKind.LOST, encode.refused_connect(self._input.decoder.version, error))
        else:
            self.end(error.reason, str(error))

    def _close(self, disconnect_kind: DisconnectKind, last: bytes) -> None:
        if self.phase is LinkPhase.CLOSED:
            return
        self.phase = LinkPhase.CLOSED
        self._connections.remove(self)
        self._input.drop()
        if self._is_lost:
            self._output.clear()
        else:
            self._output.close(last)
        if conversation := self._conversation:
            self._conversation = None
            del self._connections.connected[conversation.session.key]
            conversation.end(disconnect_kind)
        while self._on_closed:
            self._on_closed.pop(0)()


INPUT_BYTES_MAX: Final = 64 * MIB
"""The memory of unhandled input and of topic aliases, for all connections."""


class Connections:
    """The connections of a broker, and the limits that they share."""

    def __init__(self, count_max: int, id_prefix: str) -> None:
        self._count_max = count_max
        self._id_prefix = id_prefix
        self._connect_count = 0
        self._input_bytes = 0
        self._waiters: list[Callable[[], None]] | None = []
        """The connections that wait until the broker is restored. None from then on."""

        self.all: dict[MqttConnection, int] = {}
        """Each connection, with the size of its input when that was last counted."""

        self.connected: dict[str, MqttConnection] = {}
        """The connections that have a session, by its key."""

    @property
    def is_full(self) -> bool:
        return len(self.connected) >= self._count_max

    def next_number(self) -> int:
        """Return the next sequence number, for a CONNECT that has just arrived."""
        self._connect_count += 1
        return self._connect_count

    def client_id_for(self, number: int) -> str:
        return f"{self._id_prefix}{number}"

    def must_wait(self, resume: Callable[[], None]) -> bool:
        """Return whether the broker is not restored yet. If so, `resume` is called later."""
        if self._waiters is not None:
            self._waiters.append(resume)
        return self._waiters is not None

    def open_all(self) -> None:
        waiters, self._waiters = self._waiters or [], None
        for resume in waiters:
            resume()

    def count_input(self, connection: MqttConnection, size_bytes: int) -> None:
        self._input_bytes += size_bytes - self.all[connection]
        self.all[connection] = size_bytes

    def largest_over_limit(self) -> MqttConnection | None:
        """Return the connection with the most buffered input if the total exceeds INPUT_BYTES_MAX, or else None."""
        return max(self.all, key=self.all.__getitem__) if self._input_bytes > INPUT_BYTES_MAX else None

    def remove(self, connection: MqttConnection) -> None:
        self._input_bytes -= self.all.pop(connection)
