"""Limits of MQTT: the broker's connections and state, its users, and ignored topics."""

from __future__ import annotations

import base64
import json

from appliance.rpc import methods
from tests.limits.broker_client import CONNACK, PUBACK, SUBACK, Client, Ended, broker_status, switch_broker
from tests.limits.broker_packets import COMMAND, PERSISTENT, publish, publish_all, subscribe
from tests.limits.manual.limit import Refused, Rig, batches, count, parts, refuse_unless, size, word
from tests.limits.manual.series import names_of_series
from tests.mqtt.broker.codec import client_packets as packets
from tests.process.support.nodes import wait_for

SALT, DIGEST = (base64.b64encode(bytes(length)).decode() for length in (12, 64))
HASH = f"$7$101${SALT}${DIGEST}"
"""A password as Mosquitto's file has it."""


def open_socket(rig: Rig) -> Client:
    if not rig.clients:
        switch_broker(rig.node, is_on=True)
    rig.clients.append(client := Client(rig.node.broker_address))
    rig.held.callback(client.close)
    return client


def ask(client: Client, packet: bytes, answer: int) -> bytes:
    try:
        return client.ask(packet, answer)
    except Ended:
        raise Refused from None


def connect(rig: Rig, name: str = "", **more) -> Client:
    client = open_socket(rig)
    ask(client, packets.connect(name or f"c{len(rig.clients)}", version=5, **more), CONNACK)
    return client


def subscribe_all(client: Client, filters: list[str], at_once: int = 500, qos: int = 0) -> None:
    for some in batches(filters, at_once):
        refuse_unless(max(ask(client, subscribe(some, qos), SUBACK)[-len(some) :]) < 0x80)


def retain(rig: Rig, messages: list[tuple[str, bytes]]) -> None:
    refuse_unless(max(publish_all(connect(rig), messages, retain=True)) < 0x80)


@count("MQTT broker", "2,000 connections")
def mqtt_connections(rig, numbers):
    for _ in numbers:
        connect(rig)


@count("MQTT broker", "1,000 that have not logged in")
def connections_without_login(rig, numbers):
    """Open all anew each time, because the broker does not wait long for a login."""
    for client in rig.clients:
        client.close()
    oldest, *_, newest = [open_socket(rig) for _ in range(numbers.stop)]
    ask(newest, packets.connect("newest", version=5), CONNACK)
    ask(oldest, packets.connect("oldest", version=5), CONNACK)


@size("MQTT broker", "1 MiB")
def packet(rig, size):
    overhead = len(publish(COMMAND, bytes(size - 100), qos=1)) - (size - 100)
    ask(connect(rig), publish(COMMAND, bytes(size - overhead), qos=1), PUBACK)


@size("MQTT broker", "201 levels")
def levels_of_a_topic(rig, size):
    ask(connect(rig), publish("a/" * (size - 1) + "set", qos=1), PUBACK)


@size("MQTT broker", "1,024 bytes")
def client_id(rig, size):
    connect(rig, "c" * size)


def subscribe_in_turn(rig: Rig, filters: list[str]) -> None:
    for some in batches(filters, 1_000):
        subscribe_all(connect(rig), some)


@count("MQTT subscriptions", "100,000", is_long=True)
def subscriptions(rig, numbers):
    subscribe_in_turn(rig, [f"lamp/{number}" for number in numbers])


@count("MQTT subscriptions", "25,000")
def subscriptions_with_wildcards(rig, numbers):
    subscribe_in_turn(rig, [f"lamp/{number % 1_000}/#" for number in numbers])


@count("MQTT subscriptions", "2,000 are shared")
def shared_subscriptions(rig, numbers):
    subscribe_in_turn(rig, [f"$share/group/lamp/{number}" for number in numbers])


@size("MQTT subscriptions", "2,000 filters")
def filters_of_a_packet(rig, size):
    subscribe_all(connect(rig), [f"lamp/{number}" for number in range(size)], at_once=size)


@count("MQTT wills", "5,000", is_long=True)
def wills(rig, numbers):
    """Restart the node between the crowds, whose wills then wait. A will that is published early is retained."""
    for some in batches(numbers, 1_700):
        rig.node.kill()
        for client in rig.clients:
            client.close()
        rig.node.serve()
        switch_broker(rig.node, is_on=True)
        for number in some:
            will = f"lamp/{number}/set", b"off"
            client = connect(rig, will=will, is_will_retained=True, keepalive_s=60_000)
        # The acknowledgement follows the commit of all wills.
        publish_all(client, [(COMMAND, b"on")])
    refuse_unless(not broker_status(rig.node).retained_count)


@count("MQTT wills", "16 MiB", margin=0.005)
def total_bytes_of_wills(rig, numbers):
    for part in parts(len(numbers), 60_000):
        connect(rig, will=(COMMAND, bytes(max(part - len(COMMAND), 0))))


@count("Retained", "20,000", is_long=True)
def retained_messages(rig, numbers):
    retain(rig, [(f"lamp/{number}/set", b"on") for number in numbers])


@count("Retained", "32 MiB", margin=0.0001, is_long=True)
def total_bytes_of_retained_messages(rig, numbers):
    sizes = enumerate(parts(len(numbers), 500_000), numbers.start)
    retain(rig, [(f"{number:08}/set", bytes(part - 12)) for number, part in sizes])


@count("Persistent MQTT sessions", "1,000")
def persistent_sessions(rig, numbers):
    for _ in numbers:
        connect(rig, properties=PERSISTENT)


@count("Persistent MQTT sessions", "10,000 queued messages", is_long=True)
def queued_messages(rig, numbers):
    if not numbers.start:
        subscribe_all(away := connect(rig, properties=PERSISTENT), [COMMAND], qos=1)
        away.send(packets.DISCONNECT)
    publish_all(connect(rig), [(COMMAND, b"on")] * len(numbers))
    refuse_unless(broker_status(rig.node).queued_count == numbers.stop)


@count("Persistent MQTT sessions", "64 MiB", margin=0.01, is_long=True)
def total_bytes_of_queues(rig, numbers):
    if not numbers.start:
        subscribe_all(away := connect(rig, properties=PERSISTENT), [COMMAND], qos=1)
        away.send(packets.DISCONNECT)
    before = broker_status(rig.node).queued_count
    sizes = parts(len(numbers), 500_000)
    publish_all(connect(rig), [(COMMAND, bytes(part)) for part in sizes])
    refuse_unless(broker_status(rig.node).queued_count == before + len(sizes))


@count("Persistent MQTT sessions", "262,000 entries", margin=0.002, is_long=True)
def entries_of_all_queues(rig, numbers):
    session_count = 100
    if not numbers.start:
        for _ in range(session_count):
            subscribe_all(away := connect(rig, properties=PERSISTENT), [COMMAND], qos=1)
            away.send(packets.DISCONNECT)
    before, message_count = broker_status(rig.node).queued_count, len(numbers) // session_count
    publish_all(connect(rig), [(COMMAND, b"on")] * message_count)
    refuse_unless(broker_status(rig.node).queued_count == before + message_count * session_count)


def describe(client: Client, numbers, unit: str, name_bytes: int = 0) -> None:
    """Describe a device with a series for each number. name_bytes: of the names of series, device and room."""
    entity = {"p": "sensor", "unit_of_meas": unit} | ({"name": "s" * name_bytes} if name_bytes else {})
    components = {word(n): entity | {"stat_t": f"{word(n)}/t"} for n in numbers}
    device = word(numbers[0])
    about = {"ids": device} | ({"name": "d" * name_bytes, "sa": "r" * name_bytes} if name_bytes else {})
    config = json.dumps({"dev": about, "cmps": components}).encode()
    publish_all(client, [(f"homeassistant/device/{device}/config", config), (f"{word(numbers[-1])}/t", b"1")])


def unit_of(rig: Rig, number: int) -> str:
    listed = rig.call(methods.LIST_DESCRIPTIONS, sensor=word(number), metric="t")
    return "".join(each.unit for part in listed for each in part.descriptions)


@count("Series that MQTT discovery", "20,000", is_long=True)
def discovered_series(rig, numbers, name_bytes=0):
    """Describe series 0 last, and anew each time. When that shows, the node has dealt with the others."""
    client, unit = connect(rig), word(numbers.stop)
    devices = batches([*filter(None, numbers)], 200)
    for some in devices:
        describe(client, some, "W", name_bytes)
    describe(client, [0], unit)
    wait_for("the last description", lambda: unit_of(rig, 0) == unit)
    refuse_unless(all(unit_of(rig, some[-1]) for some in devices))


@count("Series that MQTT discovery", "4 MiB", margin=0.01, is_long=True)
def total_bytes_of_descriptions(rig, numbers):
    """Give each series three names of 200 bytes. Its own name, its unit and their framing add some 60 more."""
    discovered_series(rig, range(numbers.start // 660, numbers.stop // 660), name_bytes=200)


def hinted_devices(rig: Rig) -> set[str]:
    changes = rig.call(methods.LIST_DEVICE_CHANGES).changes
    return {change.device.removeprefix("homeassistant/") for change in changes}


@count("Changes of devices", "50 hints", is_long=True)
def hints(rig, numbers):
    """Let each device change its unit after a reading, and see whether the first one still has its hint."""
    client = connect(rig)
    for number in numbers:
        describe(client, [number], "Wh")
    wait_for("the first units", lambda: all(unit_of(rig, number) == "Wh" for number in numbers))
    for number in numbers:
        describe(client, [number], "kWh")
    wait_for("the last hint", lambda: word(numbers[-1]) in hinted_devices(rig))
    refuse_unless(hinted_devices(rig) == set(map(word, range(numbers.stop))))


@count("Topics that feed series", "4 MiB", is_long=True)
def total_bytes_of_feeds(rig, numbers):
    """Write series that count 512 bytes each, as a limited user whose topic does not name them."""
    user = {"name": "wall", "publish": ["wall/#"]}
    rig.call(methods.SET_MQTT_USERS, users=[{"user": user, "password": b"secret"}])
    topic = "wall/".ljust(512 - 100 - len(word(0) + "t"), "x")
    sensors = [word(number // 512) for number in numbers[::512]]
    lines = ("\n".join(f"t,sensor={sensor} value=1" for sensor in some) for some in batches(sensors, 100))
    publish_all(connect(rig, login=("wall", "secret")), [(topic, text.encode()) for text in lines])
    refuse_unless({(sensor, "t") for sensor in sensors} <= names_of_series(rig))


@count("Declared keys", "100 filters")
def filters_with_declared_keys(rig, numbers):
    rig.call_all(
        methods.SET_TOPIC_KEYS, ({"keys": {"filter": f"{word(n)}/#", "names": ["id"]}} for n in numbers)
    )


@size("Declared keys", "8 keys")
def declared_keys(rig, size):
    rig.call(
        methods.SET_TOPIC_KEYS, keys={"filter": "a/#", "names": [word(number) for number in range(size)]}
    )


@size("Declared keys", "100 characters")
def declared_key(rig, size):
    rig.call(methods.SET_TOPIC_KEYS, keys={"filter": "a/#", "names": ["ä" * size]})


@size("MQTT users", "1,000")
def users_of_a_password_file(rig, size):
    users = [{"user": {"name": word(number)}, "password_hash": HASH} for number in range(size)]
    rig.call(methods.SET_MQTT_USERS, users=users)


@size("MQTT users", "512 KiB", margin=0.02)
def total_bytes_of_users(rig, size):
    for n, some in enumerate(batches(parts(size, 400), 100)):
        filters = [word(k).ljust(part, "f") for k, part in enumerate(some)]
        rig.call(
            methods.SET_MQTT_USERS,
            users=[{"user": {"name": word(n), "publish": filters}, "password_hash": HASH}],
        )


@size("MQTT users", "100 filters")
def filters_of_a_user(rig, size):
    filters = [word(number).ljust(400, "f") for number in range(size)]
    user = {"name": "device", "publish": filters, "subscribe": filters}
    rig.call(methods.SET_MQTT_USERS, users=[{"user": user, "password_hash": HASH}])


@size("MQTT users", "100 filters")
def subscribed_filters_of_a_user(rig, size):
    user = {"name": "device", "subscribe": [word(number) for number in range(size)]}
    rig.call(methods.SET_MQTT_USERS, users=[{"user": user, "password_hash": HASH}])


@count("Ignored topics", "100 filters")
def ignored_filters(rig, numbers):
    rig.call_all(methods.ADD_IGNORE_RULE, ({"rule": {"filter": f"{word(number)}/#"}} for number in numbers))


@size("Ignored topics", "100 exceptions")
def exceptions_of_a_filter(rig, size):
    rig.call(methods.ADD_IGNORE_RULE, rule={"filter": "a/#", "exceptions": [f"a/{n}" for n in range(size)]})


@count("Ignored topics", "32 KiB")
def total_bytes_of_ignored_filters(rig, numbers):
    for number, part in enumerate(parts(len(numbers), 400), numbers.start):
        rig.call(methods.ADD_IGNORE_RULE, rule={"filter": word(number).ljust(part, "f")[-part:]})
