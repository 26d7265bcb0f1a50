"""A message gives the same readings and the same counts through the cluster's broker as from a source."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from unittest.mock import Mock

import pytest

from appliance import limits
from appliance.errors import NotApplied
from appliance.ingest.left_out import LeftOut
from appliance.mqtt import converter
from appliance.mqtt.broker.sessions.rights import Rights
from tests.memory_node import NOW_NS, MemoryNode, memory_node, until
from tests.mqtt.broker.codec import client_packets as wire
from tests.mqtt.broker.sessions.rig import connect_packet
from tests.mqtt.recording import received, recorder_for, serving

pytestmark = pytest.mark.slow

BIG = 2**53 + 1
Messages = Sequence[tuple[str, str]]


@pytest.fixture
async def node() -> AsyncIterator[MemoryNode]:
    async with memory_node(series_max=4) as node:
        await node.store("whole", "n", {1: 1})
        yield node


async def from_a_source(node: MemoryNode, left_out: LeftOut, messages: Messages) -> None:
    recorder = recorder_for(node, left_out, ["#"])
    await recorder.record([received(0, 0, topic, payload.encode()) for topic, payload in messages])


async def through_the_broker(node: MemoryNode, left_out: LeftOut, messages: Messages) -> None:
    """Send the messages with QoS 1, and wait until all are acknowledged."""
    link, answers = Mock(), bytearray()
    link.write = answers.extend
    link.check_login = lambda *_: connection.login(Rights())
    async with serving(node, left_out, ("#",)) as period:
        connection = period.broker.open(link)
        connection.receive(connect_packet("meter", version=4))
        for number, (topic, payload) in enumerate(messages, 1):
            connection.receive(wire.publish(topic, payload.encode(), qos=1, packet_id=number))
        await until(lambda: len(answers) == 4 + 4 * len(messages))


@pytest.mark.parametrize("send", [through_the_broker, from_a_source])
@pytest.mark.parametrize(
    ("messages", "latest", "counts"),
    [
        ([("in", f"n,sensor=new value={BIG}i")], {"new/n": BIG - 1}, {"rounded": 1}),
        ([("in", f"n,sensor=new value={2**64 - 1}u")], {"new/n": 2.0**64}, {"rounded": 1}),
        ([("in", f"n,sensor=new value={BIG - 1}i")], {"new/n": BIG - 1}, {}),
        ([("in", f"n,sensor=whole value={BIG}i")], {"whole/n": BIG}, {}),
        ([("in", f"n,sensor=whole value={2**63}u")], {}, {"refused": 1}),
        ([("whole/n", "2.5"), ("whole/n", "1e19"), ("whole/n", "7")], {"whole/n": 7}, {"refused": 2}),
        ([("a*/n", "1"), ("b/n", "2")], {"a%2A/n": 1, "b/n": 2}, {}),
        ([("a/t", "x" * (limits.TEXT_BYTES_MAX + 1)), ("a/n", "1")], {"a/n": 1}, {"text": 1}),
        (
            [("a", '{"w":1,"x":1,"y":1,"z":1,"t":"heat"}'), ("whole/n", "2")],
            {"whole/n": 2, "a/t": "heat"},
            {"refused": 4},
        ),
    ],
    ids=[
        "rounded",
        "unsigned",
        "exact",
        "whole",
        "too large",
        "fractions",
        "odd name",
        "long text",
        "no series left",
    ],
)
async def test_what_is_not_stored_as_it_came_is_counted(
    node: MemoryNode, send, messages, latest, counts
) -> None:
    left_out = LeftOut()
    await send(node, left_out, messages)
    stored = {
        f"{each.sensor}/{each.metric}": each.value for each in node.state.latest("", "", include_text=True)
    }
    assert stored == {"whole/n": 1} | latest
    assert {reason: count for (_, reason), count in left_out.counts.items()} == counts


@pytest.mark.parametrize("send", [through_the_broker, from_a_source])
async def test_a_late_message_is_compared_with_what_is_stored_at_its_time(node: MemoryNode, send) -> None:
    times = [NOW_NS - seconds * 10**9 for seconds in (30, 20, 10)]
    await node.store("pump", "power", {times[0]: 5.0, times[2]: 7.0})
    late = [
        ("in", f"power,sensor=pump value={value} {time}") for value, time in ((6, times[1]), (5, times[0]))
    ]
    await send(node, LeftOut(), late)
    assert await node.readings("pump", "power") == dict(zip(times, [5, 6, 7], strict=True))


async def test_without_a_clock_a_source_keeps_its_message_and_the_broker_gives_it_up(
    node: MemoryNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(converter, "CLOCK_WAIT_NS", converter.RETRY_S * 1e9 / 2)
    monkeypatch.setattr(node, "wall_ns", Mock(side_effect=NotApplied("the clock is not set")))
    left_out = LeftOut()
    with pytest.raises(NotApplied):
        await from_a_source(node, left_out, [("a/n", "1")])
    await through_the_broker(node, left_out, [("a/n", "1")])
    assert left_out.counts == {("mqtt", "unreadable"): 1}
