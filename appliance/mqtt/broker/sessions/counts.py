"""The counters of the broker, for status and metrics."""

from __future__ import annotations

from collections import Counter
from enum import StrEnum, auto
from typing import Final

from msgspec import Struct, field

from appliance import limits
from appliance.mqtt.broker.sessions.rights import is_reserved
from appliance.node.status.arrivals import Arrivals, Reason, Sender, without_tokens
from appliance.util.shell import shell_command
from appliance.util.units import format_mib

EXAMPLE_CHARACTERS_MAX: Final = 100
"""The length to which a client id or topic is cut for the log and the status. Clients may send 64 KiB."""

CLIENT_ID_BYTES_MAX: Final = 1_024
"""Far above real client ids, and below the 64 KiB of MQTT, because each session and will stores its id."""


class Refusal(StrEnum):
    """A reason why the broker refused or dropped something. The values are labels of a metric."""

    PROTOCOL = auto()
    PACKET_SIZE = auto()
    PACKET_ITEMS = auto()
    TOPIC_LEVELS = auto()
    CLIENT_ID_SIZE = auto()
    LOGIN = auto()
    TIMEOUT = auto()
    NOT_AUTHORIZED = auto()
    CONNECTIONS = auto()
    INPUT_MEMORY = auto()
    SESSIONS = auto()
    SUBSCRIPTIONS = auto()
    WILLS = auto()
    RETAINED = auto()
    PACKET_IDS = auto()
    QUEUE = auto()
    QUEUE_MEMORY = auto()
    QUEUE_ALONE = auto()
    SLOW_SUBSCRIBER = auto()
    CLIENT_PACKET_SIZE = auto()
    EXPIRED = auto()
    NOT_STORED = auto()
    SESSION_EVICTED = auto()
    WILL_SENT_EARLY = auto()
    SHARED_CLIENT_ID = auto()

    @property
    def text(self) -> str:
        return _TEXTS[self]


_TEXTS: Final = {
    Refusal.PROTOCOL: "a client broke the protocol",
    Refusal.PACKET_SIZE: f"a packet is larger than {format_mib(limits.BROKER_PACKET_BYTES_MAX)}",
    Refusal.PACKET_ITEMS: (
        f"a packet has more than {limits.BROKER_FILTERS_PER_PACKET_MAX:,} topic filters "
        f"or {limits.BROKER_PROPERTIES_MAX:,} properties"
    ),
    Refusal.TOPIC_LEVELS: f"a topic or a filter has more than {limits.TOPIC_LEVELS_MAX} levels",
    Refusal.CLIENT_ID_SIZE: f"a client id has more than {CLIENT_ID_BYTES_MAX:,} bytes",
    Refusal.LOGIN: "a login failed",
    Refusal.TIMEOUT: "a client was silent for too long",
    Refusal.NOT_AUTHORIZED: "the user may not use this topic",
    Refusal.CONNECTIONS: f"the broker has its limit of {limits.BROKER_CONNECTIONS_MAX:,} connections",
    Refusal.INPUT_MEMORY: "unfinished packets fill the broker's memory",
    Refusal.SESSIONS: f"the broker has its limit of {limits.PERSISTENT_SESSIONS_MAX:,} persistent sessions",
    Refusal.SUBSCRIPTIONS: "the broker has its limit of subscriptions",
    Refusal.WILLS: "the broker has its limit of wills",
    Refusal.RETAINED: (
        f"the broker has its limit of {limits.RETAINED_MESSAGES_MAX:,} retained messages, "
        f"or {format_mib(limits.RETAINED_BYTES_MAX)}"
    ),
    Refusal.PACKET_IDS: "too many messages with QoS 2 wait for their PUBREL",
    Refusal.QUEUE: f"{limits.QUEUED_MESSAGES_MAX:,} messages wait for one subscriber, which misses the next",
    Refusal.QUEUE_MEMORY: (
        f"{format_mib(limits.QUEUED_BYTES_MAX)} of messages wait in persistent sessions, so no more are kept"
    ),
    Refusal.QUEUE_ALONE: "without a majority, no more messages are kept for absent clients",
    Refusal.SLOW_SUBSCRIBER: "the messages for a slow subscriber filled the broker's memory",
    Refusal.CLIENT_PACKET_SIZE: "a packet is larger than its client accepts",
    Refusal.EXPIRED: "a message expired before its subscriber took it",
    Refusal.NOT_STORED: "a message could not be stored, and was not acknowledged",
    Refusal.SESSION_EVICTED: "the session of an absent client was ended, with its queue, to make space",
    Refusal.WILL_SENT_EARLY: "the will of an absent client was published before its time, to make space",
    Refusal.SHARED_CLIENT_ID: "connections with one client id throw each other out",
}

_REASONS: Final = {
    Refusal.PROTOCOL: Reason.UNREADABLE,
    Refusal.NOT_AUTHORIZED: Reason.RIGHTS,
    Refusal.NOT_STORED: Reason.UNAVAILABLE,
    Refusal.SHARED_CLIENT_ID: Reason.UNAVAILABLE,
}
"""The reasons for the record of arrivals. All others are limits."""


class BrokerCounts(Struct):
    """Counters since the node began. They outlive a Broker."""

    connects: int = 0
    received: int = 0
    sent: int = 0
    refusals: Counter[Refusal] = field(default_factory=Counter)
    arrivals: Arrivals = field(default_factory=Arrivals)
    _last: dict[Refusal, tuple[str, str]] = field(default_factory=dict)

    def refuse(
        self,
        refusal: Refusal,
        client_id: str,
        detail: str = "",
        sender: Sender | None = None,
        *,
        is_subscription: bool = False,
    ) -> None:
        """Count a refusal, and keep it as the latest example of its kind. With a sender, also note it in `arrivals`."""
        if sender is not None:
            text = f"{refusal.text}: {detail[:EXAMPLE_CHARACTERS_MAX]}" if detail else refusal.text
            command = ""
            if refusal is Refusal.NOT_AUTHORIZED and (is_subscription or not is_reserved(detail)):
                command = shell_command("sudo raftberry mqtt user set", sender.name, options=["--all-topics"])
                text += f"; change the topic, or the user's filters: `{command}` allows all topics"
            topic = detail if refusal is Refusal.NOT_AUTHORIZED else ""
            reason = _REASONS.get(refusal, Reason.LIMIT)
            self.arrivals.note_refusal(sender, reason, text, topic=topic, command=command)
        self.refusals[refusal] += 1
        self._last[refusal] = (client_id[:EXAMPLE_CHARACTERS_MAX], detail[:EXAMPLE_CHARACTERS_MAX])

    @property
    def examples(self) -> dict[Refusal, str]:
        """The client, and the topic or another detail, of the last refusal of each kind."""
        return {
            refusal: without_tokens(": ".join(filter(None, (client_id and f"client {client_id}", detail))))
            for refusal, (client_id, detail) in self._last.items()
        }


class BrokerStatistics(Struct, frozen=True):
    """The current counts and sizes of a broker's state."""

    connections: int = 0
    persistent_sessions: int = 0
    subscriptions: int = 0
    retained_messages: int = 0
    retained_bytes: int = 0
    queued_messages: int = 0
    queued_bytes: int = 0
