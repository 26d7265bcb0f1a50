"""The cluster's own MQTT broker: every kind of packet at its limit, and clients that are many, slow or wrong.

Each case leaves no connection, session or retained message behind.
"""

from __future__ import annotations

import itertools
from collections.abc import Callable
from typing import Any, Final

from appliance import limits
from appliance.mqtt.broker.sessions.counts import CLIENT_ID_BYTES_MAX
from appliance.mqtt.broker.sessions.subscriptions import WILDCARD_MAX
from raftberry.v1 import mqtt_pb2, mqtt_pb2_grpc
from tests.limits import mqtt_messages
from tests.limits.broker_client import (
    CONNACK,
    PINGRESP,
    PUBACK,
    PUBCOMP,
    PUBLISH,
    SUBACK,
    UNSUBACK,
    Client,
    Ended,
    allow_many_connections,
    broker_status,
    switch_broker,
)
from tests.limits.case import Case, Target, unique
from tests.mqtt.broker.codec import client_packets as packets
from tests.mqtt.broker.codec.client_packets import user_property
from tests.process.support.nodes import READY_TIMEOUT_S, Node, wait_for

BYTES: Final = limits.BROKER_PACKET_BYTES_MAX - 200
TEXT_BYTES: Final = 65_535
FILTERS: Final = limits.BROKER_FILTERS_PER_PACKET_MAX
PROPERTIES: Final = limits.BROKER_PROPERTIES_MAX
CONNECTIONS: Final = limits.BROKER_CONNECTIONS_MAX
LEVELS: Final = limits.TOPIC_LEVELS_MAX

COMMAND: Final = "lamp/set"
"""A topic that gives no readings."""

PERSISTENT: Final = b"\x11\0\0\x0e\x10"


def start_serving(node: Node) -> None:
    allow_many_connections()
    user = mqtt_pb2.NewMqttUser(user=mqtt_pb2.MqttUser(name="device"), password=b"right")
    request = mqtt_pb2.SetMqttUsersRequest(users=[user])
    mqtt_pb2_grpc.MqttServiceStub(node.channel).SetMqttUsers(request, timeout=READY_TIMEOUT_S)
    switch_broker(node, is_on=True)


class Clients:
    """The connections of one case, in MQTT 5."""

    def __init__(self, target: Target) -> None:
        self.node = target.node
        self.timeout_s = target.timeout_s
        self._open: list[Client] = []

    def socket(self) -> Client:
        self._open.append(Client(self.node.broker_address, timeout_s=self.timeout_s))
        return self._open[-1]

    def connect(self, name: str = "", **more: Any) -> Client:
        client = self.socket()
        client.ask(packets.connect(name or f"c{unique()}", version=5, **more), CONNACK)
        return client

    def subscriber(self, *filters: str, qos: int = 0, **more: Any) -> Client:
        client = self.connect(**more)
        client.ask(subscribe(list(filters), qos), SUBACK)
        return client

    def close(self) -> None:
        while self._open:
            self._open.pop().close()
        wait_for("all connections to end", lambda: not broker_status(self.node).connection_count)


def case(
    name: str, run: Callable[[Clients, int], object], size: int, outcomes: str = "passed", **more: bool
) -> Case:
    """Return a case whose outcome is `passed`, or the reason for which the broker ended a connection."""

    def send(target: Target, size: int) -> str:
        clients = Clients(target)
        try:
            run(clients, size)
        except Ended as ended:
            return str(ended)
        finally:
            clients.close()
        return "passed"

    return Case(name, send, size, outcomes, **more)


def packet(name: str, make: Callable[[int], bytes], size: int, answer: int, outcomes: str = "passed") -> Case:
    return case(name, lambda clients, size: clients.connect().ask(make(size), answer), size, outcomes)


def publish(topic: str, payload: bytes = b"", properties: bytes = b"", **more: Any) -> bytes:
    return packets.publish(topic, payload, properties=properties, **more)


def subscribe(filters: list[str], qos: int = 0, properties: bytes = b"") -> bytes:
    return packets.subscribe(filters, qos, properties=properties)


def publish_all(client: Client, messages: list[tuple[str, bytes]], **more: Any) -> list[int]:
    """Publish with QoS 1, 16 messages at a time, and return the reason codes."""
    reasons = []
    for start in range(0, len(messages), 16):
        some = list(enumerate(messages[start : start + 16], 1))
        client.send(b"".join(publish(*message, qos=1, packet_id=number, **more) for number, message in some))
        reasons += [(client.expect(PUBACK) + b"\0")[2] for _ in some]
    return reasons


def retain_all(client: Client, topics: list[str], payload: bytes) -> None:
    client.send(b"".join(publish(topic, payload, retain=True) for topic in topics))
    client.ask(publish(COMMAND, qos=1), PUBACK)


def properties_of(size: int) -> bytes:
    """Return up to PROPERTIES properties, in characters that take the longest to check."""
    return user_property("k", "\U0010f000" * 259) * (size * PROPERTIES // BYTES)


def reading(payload: Callable[[int], bytes]) -> Callable[[Clients, int], object]:
    return lambda clients, size: publish_all(clients.connect(), [("home/device", payload(size))])


def flood(data: bytes, answer: int) -> Callable[[Clients, int], None]:
    def run(clients: Clients, count: int) -> None:
        client = clients.connect()
        with client.sending(data * count):
            for _ in range(count):
                client.expect(answer)

    return run


def long_connect(clients: Clients, size: int) -> None:
    text = "x" * size
    clients.connect(
        text[:CLIENT_ID_BYTES_MAX], will=(text, text.encode()), properties=properties_of(size * 10)
    )


def overlapping_filters(clients: Clients, count: int) -> None:
    """Subscribe to filters that all match one topic, each with its own identifier."""
    client = clients.connect()
    for number, levels in enumerate(itertools.islice(itertools.product("a+", repeat=14), count), 1):
        identifier = b"\x0b" + packets.varint(number)
        client.ask(subscribe(["/".join(levels) + "/set"], properties=identifier), SUBACK)
    client.send(publish("a/" * 14 + "set") * 20)
    for _ in range(20):
        assert len(client.expect(PUBLISH)) > 2 * count


def matching_subscriptions(clients: Clients, count: int) -> None:
    """Let 1,000 persistent sessions have subscriptions that all match one topic."""
    filters = ["/".join(levels) + "/set" for levels in itertools.product("a+", repeat=7)][-25:]
    names = [f"session{number}" for number in range(count // len(filters))]
    subscribers = [clients.connect(name, properties=PERSISTENT) for name in names]
    for subscriber in subscribers:
        subscriber.ask(subscribe(filters, 1, b"\x0b\1"), SUBACK)
    publish_all(clients.connect(), [("a/" * 7 + "set", b"on")] * 3)
    subscribers[0].expect(PUBLISH)
    for name in names:
        clients.connect(name)


def retained_messages(clients: Clients, count: int) -> None:
    """Fill the broker with retained messages, let it begin again, and read them."""
    topics = [f"device/{number}/config" for number in range(count)]
    retain_all(
        clients.connect(), topics, bytes(limits.RETAINED_BYTES_MAX // limits.RETAINED_MESSAGES_MAX - 30)
    )
    for is_on in (False, True):
        switch_broker(clients.node, is_on=is_on)
    client = clients.subscriber("device/+/none", "+/+/none", "#")
    for _ in topics:
        client.expect(PUBLISH)
    clients.subscriber(*["#"] * 100)
    retain_all(clients.connect(), topics, b"")
    assert broker_status(clients.node).retained_count == 0


def full_queue(clients: Clients, count: int) -> None:
    """Queue messages for a client that is away. It then takes them without acknowledging any, and starts anew."""
    clients.subscriber(COMMAND, qos=1, name="away", properties=PERSISTENT).send(packets.DISCONNECT)
    publish_all(clients.connect(), [(COMMAND, bytes(1_000))] * count)
    assert broker_status(clients.node).queued_count == count
    clients.connect("away", is_clean=False, properties=PERSISTENT).expect(PUBLISH)
    clients.connect("away")


def persistent_sessions(clients: Clients, count: int) -> None:
    names = [f"session{number}" for number in range(count)]
    for name in names:
        clients.subscriber(COMMAND, qos=1, name=name, properties=PERSISTENT)
    clients.close()
    publish_all(clients.connect(), [(COMMAND, b"on")] * 20)
    assert broker_status(clients.node).queued_count == 20 * count
    for name in names:
        clients.connect(name)


def many_subscribers(payload_bytes: int, messages: int, qos: int) -> Callable[[Clients, int], None]:
    """Return a case in which the clients have wills, read late, and all leave at once."""

    def run(clients: Clients, count: int) -> None:
        subscribers = [
            clients.subscriber(COMMAND, qos=qos, will=("lamp/state/set", b"off")) for _ in range(count - 1)
        ]
        publish_all(clients.connect(), [(COMMAND, bytes(payload_bytes))] * messages)
        for subscriber in subscribers:
            assert len(subscriber.expect(PUBLISH)) > payload_bytes

    return run


def wills_for_all(clients: Clients, count: int) -> None:
    """Let clients lose their connections at once. 500 others subscribe to their wills, and do not read."""
    leaving = [clients.connect(will=(COMMAND, b"off")) for _ in range(count)]
    for _ in range(500):
        clients.subscriber(COMMAND)
    reader = clients.subscriber(COMMAND)
    for client in leaving:
        client.close()
    for _ in leaving:
        reader.expect(PUBLISH)


def one_too_many(clients: Clients, count: int) -> None:
    for _ in range(count):
        clients.connect()


def slow_subscribers(clients: Clients, count: int) -> None:
    """Publish to clients that never read. Another client gets every message."""
    for qos in (0, 1) * 10:
        clients.subscriber(COMMAND, qos=qos)
    client = clients.subscriber(COMMAND)
    for _ in range(count):
        client.ask(publish(COMMAND, bytes(100_000)), PUBLISH)


def unfinished_packets(clients: Clients, count: int) -> None:
    """Send all but the end of the largest packet on many connections. Another client is still served."""
    other = clients.connect()
    unfinished = (b"\x10" + packets.varint(BYTES) + bytes(BYTES))[:-1], publish(COMMAND, bytes(BYTES))[:-1]
    for number in range(count):
        client = clients.connect() if number % 2 else clients.socket()
        client.socket.setblocking(False)
        try:
            client.send(unfinished[number % 2])
        except BlockingIOError:
            # The broker need not read it.
            pass
        other.ping()


def wrong_passwords(clients: Clients, count: int) -> None:
    """Try passwords on many connections at once. A client that knows the right one still gets in."""
    other = clients.subscriber(COMMAND, login=("device", "right"))
    guessers = [clients.socket() for _ in range(count)]
    for guesser in guessers:
        guesser.send(packets.connect("guesser", version=5, login=("device", f"wrong{unique()}")))
    other.ask(publish(COMMAND), PUBLISH)
    clients.connect(login=("device", "right"))
    # The broker drops the oldest connections that have not logged in. Only the newest is sure of an answer.
    guessers[-1].expect(CONNACK)


PACKETS: Final = [
    case("the longest CONNECT", long_connect, TEXT_BYTES),
    packet("the largest payload", lambda size: publish(COMMAND, bytes(size), qos=1), BYTES, PUBACK),
    packet(
        "far past the limit",
        lambda size: publish(COMMAND, bytes(size), qos=1),
        9_000_000,
        PUBACK,
        "0x95 closed",
    ),
    packet(
        "the longest topic", lambda size: publish("ä" * (size // 2 - 2) + "/set", qos=1), TEXT_BYTES, PUBACK
    ),
    packet("a topic of slashes", lambda size: publish("/" * size, qos=1), TEXT_BYTES, PUBACK, "0x90"),
    packet(
        "the most properties", lambda size: publish(COMMAND, b"", properties_of(size), qos=1), BYTES, PUBACK
    ),
    packet(
        "too many properties",
        lambda count: publish(COMMAND, b"", user_property("", "") * count),
        200_000,
        PUBACK,
        "0x97",
    ),
    packet(
        "acknowledgements with the most properties",
        lambda size: packets.packet(0x62, b"\0\1\0", packets.listed(properties_of(size))) * 5,
        BYTES,
        PUBCOMP,
    ),
    packet(
        "the most filters", lambda count: subscribe([f"{n:0500}/#" for n in range(count)]), FILTERS, SUBACK
    ),
    packet(
        "the deepest filters",
        lambda count: subscribe([f"{n}" + "/+" * (LEVELS - 1) for n in range(count)]),
        FILTERS,
        SUBACK,
    ),
    packet("too many filters", lambda count: subscribe(["a"] * count), 200_000, SUBACK, "0x97"),
    packet(
        "the longest UNSUBSCRIBE",
        lambda count: packets.unsubscribe(["+/" * (LEVELS - 1) + "#"] * count, properties=b""),
        FILTERS,
        UNSUBACK,
    ),
    case("a flood of pings", flood(packets.PINGREQ, PINGRESP), 100_000),
    case("a flood of subscriptions", flood(subscribe(["a/#"]), SUBACK), 20_000),
    packet(
        "a flood of readings",
        lambda count: publish("home/t", b"21.5") * count + publish(COMMAND, qos=1),
        10_000,
        PUBACK,
    ),
    case("a message of many keys", reading(mqtt_messages.long_key_above_many), BYTES, makes_series=True),
    case(
        "a discovery message",
        lambda clients, size: publish_all(
            clients.connect(), [("homeassistant/sensor/a/config", b"[" * size)]
        ),
        BYTES,
    ),
]
STATE: Final = [
    case("filters that all match", overlapping_filters, limits.WILDCARD_LEVELS_MAX // 3 - 20),
    case("the most retained messages", retained_messages, limits.RETAINED_MESSAGES_MAX),
    case("the longest queue", full_queue, limits.QUEUED_MESSAGES_MAX),
    case("the most persistent sessions", persistent_sessions, limits.PERSISTENT_SESSIONS_MAX),
    case("the most subscriptions", matching_subscriptions, WILDCARD_MAX),
]
CLIENTS: Final = [
    case("the most subscribers", many_subscribers(10, 16, qos=1), CONNECTIONS),
    case("wills for all subscribers", wills_for_all, 300),
    case("the largest payload for many", many_subscribers(BYTES, 1, qos=1), 300),
    case("one connection too many", one_too_many, CONNECTIONS + 1, "0x89 0x97"),
    case("subscribers that never read", slow_subscribers, 1_500),
    case("packets that never end", unfinished_packets, 600),
    case("a flood of wrong passwords", wrong_passwords, 1_500, "0x86 0x87"),
]
