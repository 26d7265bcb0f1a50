"""The retained messages that a bridge repeats on connecting give no readings."""

from __future__ import annotations

import pytest

from appliance.mqtt.broker.codec.packets import NO_LOCAL, RETAIN_AS_PUBLISHED
from appliance.mqtt.broker.sessions.bridges import COPY_PAUSE_NS, REPLAY_PAUSE_NS
from tests.mqtt.broker.codec import client_packets as wire
from tests.mqtt.broker.sessions.rig import Client, Rig, Will


@pytest.fixture
def rig() -> Rig:
    rig = Rig()
    for topic in ("shed", "attic", "cellar"):
        rig.connect().publish(topic, b"4", qos=1, retain=True)
    rig.move()
    return rig


def bridge(rig: Rig, sign: str = "will") -> Client:
    if sign == "flag":
        return rig.connect("b", version=4, is_bridge=True)
    client = rig.connect("b", will=Will("$SYS/broker/connection/b/state") if sign == "will" else None)
    if sign == "subscribe":
        client.subscribe("lamps/#", options=NO_LOCAL | RETAIN_AS_PUBLISHED)
    elif sign == "unsubscribe":
        client.send(wire.unsubscribe(["#"], properties=b""))
    return client


def gives_reading(rig: Rig, client: Client, topic: str, payload: bytes = b"4", qos: int = 1) -> bool:
    before = rig.reading_count
    client.publish(topic, payload, qos=qos, retain=True)
    rig.wait(1.5)
    return rig.reading_count > before


@pytest.mark.parametrize("sign", ["flag", "will", "subscribe", "unsubscribe"])
@pytest.mark.parametrize("qos", [0, 1])
def test_each_copy_of_a_bridge_s_replay_gives_no_reading(rig: Rig, sign: str, qos: int) -> None:
    client = bridge(rig, sign)
    sent = [("shed", b"4"), ("shed", b"4"), ("attic", b"5"), ("attic", b"5"), ("new", b"4")]
    assert [gives_reading(rig, client, *each, qos) for each in sent] == [False, False, True, False, True]


def test_an_unchanged_value_after_the_copies_gives_a_reading(rig: Rig) -> None:
    client = bridge(rig)
    found = []
    for share in (2, 0.7, 0.7, 1, 0):
        rig.wait(share * COPY_PAUSE_NS / 1e9)
        found.append(gives_reading(rig, client, "shed"))
    assert found == [False, False, False, True, True]


def test_a_fast_sensor_behind_a_bridge_does_not_prolong_the_replay(rig: Rig) -> None:
    client = bridge(rig)
    found = [gives_reading(rig, client, "shed") for _ in range(int(REPLAY_PAUSE_NS / 1.5e9) + 2)]
    assert found[-1]


def test_a_repeated_message_is_still_delivered(rig: Rig) -> None:
    watcher = rig.subscriber("shed")
    watcher.take()
    assert not gives_reading(rig, bridge(rig), "shed")
    assert watcher.payloads() == [b"4"]


def test_the_unchanged_value_of_a_device_gives_a_reading(rig: Rig) -> None:
    device = rig.connect("esphome", will=Will("esphome/status"))
    device.subscribe("esphome/command", options=NO_LOCAL)
    device.send(wire.unsubscribe(["esphome/command"], properties=b""))
    assert gives_reading(rig, device, "shed")


def test_the_replay_ends_after_a_pause(rig: Rig) -> None:
    client = bridge(rig)
    found = []
    for topic, share in (("shed", 0.9), ("attic", 0.9), ("cellar", 1)):
        rig.wait(share * REPLAY_PAUSE_NS / 1e9)
        found.append(gives_reading(rig, client, topic))
    assert found == [False, False, True]
