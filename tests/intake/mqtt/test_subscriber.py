"""The subscriber with a real Mosquitto: the messages that are stored, acknowledged and sent again."""

from __future__ import annotations

import asyncio
import random
from collections.abc import AsyncIterator, Callable
from pathlib import Path

import pytest

from appliance import features
from appliance.errors import NoLeader
from appliance.intake.left_out import LeftOut
from appliance.intake.mqtt.broker import Broker
from appliance.intake.mqtt.connection import Connection
from appliance.intake.mqtt.inbox import Arrival
from appliance.intake.mqtt.subscriber import REMEMBERED_MAX, ArrivalTimes, Subscriber
from appliance.state.operations import encode_command, raise_feature_level, set_series
from tests.cluster.proxy import Proxy
from tests.intake.fake_node import FakeNode
from tests.intake.mosquitto import Mosquitto


async def until(is_so: Callable[[], bool]) -> None:
    async with asyncio.timeout(30):
        while not is_so():
            await asyncio.sleep(0.02)


class Leader:
    """A node with a subscriber. `leads` says whether the node is the leader."""

    def __init__(
        self,
        broker: Mosquitto,
        node: FakeNode,
        *,
        series_max: int = 1_000,
        port: int = 0,
        keepalive_s: int = 1,
    ) -> None:
        self.leads = True
        address = Broker("127.0.0.1", port or broker.port)
        self.left_out = LeftOut()
        self.subscriber = Subscriber(
            node,
            self.left_out,
            host=address.address,
            connect=lambda: Connection(address, "raftberry-test", ["home/#"], keepalive_s=keepalive_s),
            is_leading=lambda: self.leads,
            confirm=lambda: asyncio.sleep(0),
            topics=["home/#"],
            series_max=series_max,
        )
        self.task = asyncio.create_task(self.subscriber.run())

    async def connected(self) -> None:
        await until(lambda: self.subscriber.is_connected)

    async def stop(self) -> None:
        self.task.cancel()
        await asyncio.wait([self.task])


@pytest.fixture
async def broker(tmp_path: Path) -> AsyncIterator[Mosquitto]:
    mosquitto = Mosquitto(tmp_path)
    mosquitto.start()
    yield mosquitto
    mosquitto.stop()


def has(node: FakeNode, sensor: str, metric: str) -> bool:
    return node.state.find_series(sensor, metric) is not None


@pytest.mark.slow
async def test_a_message_becomes_readings(broker: Mosquitto) -> None:
    node = FakeNode()
    leader = Leader(broker, node)
    await leader.connected()
    await asyncio.to_thread(broker.publish, "home/kitchen", '{"temperature": 21.5, "name": "x"}')
    await until(lambda: has(node, "home/kitchen", "temperature"))
    assert [value for _, value in node.readings("home/kitchen", "temperature")] == [21.5]
    assert leader.left_out.counts == {("mqtt", "text"): 1}
    await leader.stop()


@pytest.mark.slow
async def test_a_message_that_was_not_stored_is_sent_to_the_next_leader(broker: Mosquitto) -> None:
    first, second = FakeNode(), FakeNode()
    first.failures.extend([NoLeader("no leader")] * 10_000)
    leader = Leader(broker, first)
    await leader.connected()
    await asyncio.to_thread(broker.publish, "home/kitchen/temperature", "21.5")
    await until(lambda: len(first.failures) < 10_000)
    leader.leads = False
    await until(lambda: not leader.subscriber.is_connected)
    successor = Leader(broker, second)
    await until(lambda: has(second, "home/kitchen", "temperature"))
    assert not first.operations
    await leader.stop()
    await successor.stop()


@pytest.mark.slow
async def test_the_broker_keeps_messages_through_its_restart(broker: Mosquitto) -> None:
    node = FakeNode()
    leader = Leader(broker, node)
    await leader.connected()
    leader.leads = False
    await until(lambda: not leader.subscriber.is_connected)
    await asyncio.to_thread(broker.publish_all, [("home/hall/count", str(value)) for value in range(50)])
    broker.stop()
    broker.start()
    leader.leads = True
    await until(lambda: has(node, "home/hall", "count") and len(node.readings("home/hall", "count")) == 50)
    assert [value for _, value in node.readings("home/hall", "count")] == list(range(50))
    await leader.stop()


@pytest.mark.slow
async def test_no_message_is_lost_when_the_network_drops_all_packets(broker: Mosquitto) -> None:
    network = Proxy("127.0.0.1", random.Random(1), lambda _: "node")
    port = int(network.listen("broker", ("127.0.0.1", broker.port)).rpartition(":")[2])
    node = FakeNode()
    leader = Leader(broker, node, port=port)
    await leader.connected()
    silent = leader.subscriber.connection
    assert silent is not None
    network.path("node", "broker").is_blocked = network.path("broker", "node").is_blocked = True
    await asyncio.to_thread(broker.publish, "home/hall/count", "7")
    await until(silent.ended.done)
    assert not has(node, "home/hall", "count")
    network.mend()
    await until(lambda: has(node, "home/hall", "count"))
    assert [value for _, value in node.readings("home/hall", "count")] == [7]
    await leader.stop()
    await asyncio.to_thread(network.close)


@pytest.mark.slow
async def test_a_retained_message_is_not_stored(broker: Mosquitto) -> None:
    await asyncio.to_thread(broker.publish, "home/hall/temperature", "19", retain=True)
    node = FakeNode()
    leader = Leader(broker, node)
    await leader.connected()
    await asyncio.to_thread(broker.publish, "home/hall/temperature", "20")
    await until(lambda: has(node, "home/hall", "temperature"))
    assert [value for _, value in node.readings("home/hall", "temperature")] == [20.0]
    await leader.stop()


@pytest.mark.slow
async def test_mqtt_does_not_create_the_last_tenth_of_the_series(broker: Mosquitto) -> None:
    node = FakeNode()
    made = [raise_feature_level(features.ROLL_UP_ALLOWANCE), set_series("a", "b@1m.mean", unit="", labels={})]
    node.state.apply(node.state.position.index + 1, 1, encode_command(made, time_unix_nano=0, elapsed_nano=0))
    leader = Leader(broker, node, series_max=10)
    await leader.connected()
    await asyncio.to_thread(broker.publish_all, [(f"home/hall/m{each}", "1") for each in range(12)])
    await until(lambda: leader.subscriber.message_count == 12)
    assert node.state.series_count == 9 + 1, "the roll-up does not count"
    assert leader.left_out.counts == {("mqtt", "refused"): 3}
    await leader.stop()


def test_messages_of_one_moment_get_different_times_and_keep_them() -> None:
    times = ArrivalTimes()
    first = [times.time_of(Arrival(mid, 1, "a/b", b"1"), 1_000) for mid in range(1, 51)]
    assert first == sorted(set(first))
    again = [times.time_of(Arrival(mid, 1, "a/b", b"1", is_repeated=True), 9_000_000) for mid in range(1, 51)]
    assert again == first
    assert times.time_of(Arrival(1, 1, "a/b", b"2", is_repeated=True), 20_000_000) == 20_000_000


@pytest.mark.parametrize("count", [REMEMBERED_MAX - 1, REMEMBERED_MAX, REMEMBERED_MAX + 1])
def test_the_oldest_arrival_time_is_forgotten_above_the_limit(count: int) -> None:
    times = ArrivalTimes()
    for mid in range(1, count + 1):
        times.time_of(Arrival(mid, 1, "a/b", b"1"), 1_000)
    again = times.time_of(Arrival(1, 1, "a/b", b"1", is_repeated=True), 9_000_000)
    assert again == (1_000 if count <= REMEMBERED_MAX else 9_000_000)
