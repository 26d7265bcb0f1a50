"""Alarms at a real Mosquitto: what it is sent, what it keeps, and what becomes of messages that it does not take."""

from __future__ import annotations

import asyncio
import json
import secrets
import socket
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from appliance.alarms.interfaces import Delivery, DeliveryVerdict, Message
from appliance.mqtt.alarms import AlarmPublisher, BrokerRelay
from appliance.mqtt.converter import is_notification
from appliance.mqtt.message import Publication
from appliance.mqtt.source.connection import SourceConnection
from appliance.mqtt.source.reader import SourceSettings
from appliance.state import StateMachine, StateOptions
from appliance.state.alarms.rules import Target
from appliance.util.mqtt_address import BrokerAddress
from raftberry.internal.v1 import command_pb2
from tests.alarms.notify.messages import message
from tests.mqtt.mosquitto import Mosquitto

TARGET = Target("broker", "mqtt", "mqtt:home/alarms")


def connection(port: int, *topics: str) -> SourceConnection:
    return SourceConnection(
        BrokerAddress("127.0.0.1", port), f"test-{secrets.token_hex(4)}", topics, is_remembered=False
    )


async def send(
    port: int, sent: Message, *firing: str, may_send: bool = True, timeout_s: float = 30
) -> Delivery:
    delivery: asyncio.Future[Delivery] = asyncio.get_running_loop().create_future()
    state = Mock(settings=StateMachine(StateOptions()).settings, alarms=Mock(notified_names=lambda _: firing))
    sender = AlarmPublisher(
        SourceSettings(BrokerAddress("127.0.0.1", port), ()), lambda: state, Mock(), timeout_s
    )
    sender.send(sent, lambda: may_send, delivery.set_result)
    return await delivery


async def kept(broker: Mosquitto) -> dict[str, Publication]:
    """Return the broker's retained messages by topic. A last message of our own marks their end."""
    reader = connection(broker.port, "home/#")
    await reader.connected.wait()
    await asyncio.to_thread(broker.publish, "home/end", "end")
    found: dict[str, Publication] = {}
    async with asyncio.timeout(30):
        while "home/end" not in found:
            arrivals = await reader.take()
            reader.acknowledge(arrivals)
            found |= {arrival.topic: arrival for arrival in arrivals}
    reader.close()
    del found["home/end"]
    return found


@pytest.mark.slow
async def test_the_broker_retains_the_state_of_each_alarm(broker: Mosquitto) -> None:
    cold, damp = message("mqtt", "hall", firing=False), message("mqtt", "attic", alarm="damp +5 #1")
    damp.events[0].id += 1
    both = Message(TARGET, cold.events + damp.events, (0, 0))
    assert await send(broker.port, both, "freezer", "damp +5 #1") == Delivery(DeliveryVerdict.SENT)
    found = await kept(broker)
    assert list(found) == ["home/alarms/freezer", "home/alarms/damp %2B5 %231"]
    assert all(arrival.retain for arrival in found.values())
    freezer = json.loads(found["home/alarms/freezer"].payload)
    assert freezer["ringing"], "another series of this alarm still fires"
    assert [(alarm["sensor"], alarm["state"]) for alarm in freezer["alarms"]] == [("hall", "over")]

    await send(broker.port, replace(both, events=cold.events, ages_ns=(0,)))
    assert not json.loads((await kept(broker))["home/alarms/freezer"].payload)["ringing"]


@pytest.mark.slow
async def test_a_test_message_is_published_but_not_retained(broker: Mosquitto) -> None:
    reader = connection(broker.port, "home/#")
    await reader.connected.wait()
    assert await send(broker.port, Message(TARGET, note="This is a test.")) == Delivery(DeliveryVerdict.SENT)
    (arrival,) = await reader.take()
    reader.close()
    assert (arrival.topic, json.loads(arrival.payload)["text"]) == ("home/alarms", "This is a test.")
    assert is_notification(arrival.topic, arrival.payload, [TARGET])
    assert await kept(broker) == {}


@pytest.mark.slow
async def test_a_former_leader_publishes_nothing(broker: Mosquitto) -> None:
    delivery = await send(broker.port, replace(message("mqtt", "hall"), target=TARGET), may_send=False)
    assert delivery == Delivery(DeliveryVerdict.WITHHELD)
    assert await kept(broker) == {}


async def test_a_message_to_an_absent_or_silent_broker_counts_as_not_sent() -> None:
    sent = replace(message("mqtt", "hall"), target=TARGET)
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        delivery = await send(closed.getsockname()[1], sent)
        assert (delivery.verdict, delivery.reason) == (DeliveryVerdict.FAILED, "Connection refused")
    with socket.create_server(("127.0.0.1", 0)) as silent:
        delivery = await send(silent.getsockname()[1], sent, timeout_s=0.2)
        assert delivery == Delivery(DeliveryVerdict.FAILED, "the broker does not answer within 0.2 s")


async def test_the_own_broker_gets_each_event_once_while_the_source_is_down() -> None:
    published: list[Publication] = []

    async def publish(publication: Publication) -> str:
        published.append(publication)
        return ""

    async def send_to_both(sent: Message) -> Delivery:
        delivery: asyncio.Future[Delivery] = asyncio.get_running_loop().create_future()
        sender.send(sent, lambda: True, delivery.set_result)
        return await delivery

    settings = StateMachine(StateOptions()).settings
    state = Mock(settings=Mock(source=settings.source), alarms=Mock(notified_names=lambda _: ()))
    events = [command_pb2.AlarmEvent(id=number, rule={"name": "warm"}, text="hot") for number in (1, 2)]
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        source = SourceSettings(BrokerAddress("127.0.0.1", closed.getsockname()[1]), ())
        sender = AlarmPublisher(source, lambda: state, lambda: Mock(BrokerRelay, publish=publish))
        delivery = Delivery(DeliveryVerdict.FAILED)
        for count in (1, 1, 2, 2):
            sent = Message(TARGET, tuple(events[:count]), (0,) * count, reached=delivery.reached)
            delivery = await send_to_both(sent)
            assert (delivery.verdict, delivery.reason) == (DeliveryVerdict.FAILED, "Connection refused")
    assert [[one["id"] for one in json.loads(each.payload)["alarms"]] for each in published] == [
        ["1-0"],
        ["2-0"],
    ]


def test_messages_of_devices_near_a_targets_topic_are_not_alarms() -> None:
    reading = b'{"id": "7", "temperature": 21.5}'
    assert not is_notification("home/alarms/siren", reading, [TARGET])
    notice = b'{"id": "7", "title": "x", "ringing": true, "text": "x", "alarms": []}'
    assert is_notification("home/alarms/freezer", notice, [TARGET])
    assert not is_notification("home/alarmsystem", notice, [TARGET])
