"""A user with filters changes no series that topics outside them feed, whatever its payloads name."""

from __future__ import annotations

import asyncio
from unittest.mock import Mock

import pytest

from appliance import features, limits
from appliance.devices.description import Layer
from appliance.devices.descriptions import Descriptions
from appliance.ingest.left_out import LeftOut
from appliance.mqtt.broker.server.logins import rights_of
from appliance.mqtt.discovery import keeper
from appliance.mqtt.messages.topics import Filters
from appliance.names.topic_filters import common_filter
from appliance.state.broker.records import retained_key
from appliance.state.descriptions.feeds import feed_bytes
from appliance.state.operations import delete_series, raise_feature_level
from appliance.state.settings.operations import delete_user, put_users
from appliance.state.settings.values import MqttUser
from tests.ingest.influx.server import Server
from tests.memory_node import memory_node, until
from tests.mqtt.broker.codec import client_packets as wire
from tests.mqtt.broker.sessions.rig import Will, connect_packet
from tests.mqtt.recording import FakeNode, received, recorder_for, serving
from tests.state.descriptions.changes import own_device
from tests.system.browser.discovered_house import payload_of

HASH = "$6$c2FsdHNhbHRzYWx0$" + "A" * 86 + "=="
USERS = [
    MqttUser("wall", HASH, publish=("wall/#", "homeassistant/#", "zigbee2mqtt/+/set", "house/+")),
    MqttUser("telegraf", HASH, publish=("telegraf/#", "more/#")),
    MqttUser("radio", HASH, publish=("rtl_433/+/events", "meters")),
]
CPU = "cpu,host=pi usage=3"
FREEZER = "zigbee2mqtt/Freezer", {"t": -18}
ZWAVE = "zwave/nodeID_72/49/0/Air_temperature", {"value": 20}
DOOR = "homeassistant/binary_sensor/door/config"
OTHER = "homeassistant/binary_sensor/zz/config"


def door(**changes: object) -> dict[str, object]:
    config = {"stat_t": "zigbee2mqtt/Door", "val_tpl": "{{ value_json.contact }}", "dev_cla": "door"}
    return config | {"dev": {"ids": "d1", "name": "Front door"}} | changes


class House:
    """A broker's converter on a fake node. `move` forgets all that the state does not hold."""

    def __init__(self, level: int = features.LEVEL) -> None:
        self.node = FakeNode(level)
        assert self.node.apply(put_users(USERS)).error is None
        self.move()

    def move(self) -> None:
        self.recorder = recorder_for(self.node, LeftOut(), None)

    async def send(self, user: str, topic: str, content: object) -> bool:
        """Return whether the message gave a reading."""
        before = self.node.state.reading_count
        await self.recorder.record([received(0, 0, topic, payload_of(content), limited_user=user)])
        await self.recorder.converter.discovery.store_waiting()
        await asyncio.sleep(0)
        return self.node.state.reading_count > before

    def upgrade(self) -> None:
        self.node.apply(raise_feature_level(features.LEVEL))

    def door(self) -> tuple[object, ...]:
        found = Descriptions(self.node.state).describe("zigbee2mqtt/Door", "contact")
        return found.device_name, found.room, found.words

    @property
    def problem(self) -> str:
        return self.recorder.converter.protected.describe()


@pytest.mark.parametrize("when", ["at once", "after a move", "after the upgrade"])
@pytest.mark.parametrize(
    ("fed", "forged", "name"),
    [
        (FREEZER, ("wall/log", "t,sensor=zigbee2mqtt/Freezer value=7"), "Freezer/t"),
        (FREEZER, ("zigbee2mqtt/Freezer/set", "zigbee2mqtt/Freezer t=7 1767607100"), "Freezer/t"),
        (FREEZER, ("wall/log", 't,sensor=zigbee2mqtt/Freezer value="on fire"'), "Freezer/t"),
        (FREEZER, ("wall/log", "t@1h.mean,sensor=zigbee2mqtt/Freezer value=7"), "Freezer/t@1h.mean"),
        (("shed/t", "4"), ("wall/log", "t,sensor=shed value=7"), "shed/t"),
        (("telegraf/pi/cpu", CPU), ("wall/log", CPU), "pi/cpu.usage"),
        (("telegraf/pi/cpu", CPU), ("wall/log", "usage,sensor=telegraf/pi/x value=1\n" + CPU), "pi/cpu.usage"),
    ],
)  # fmt: skip
async def test_a_line_changes_no_series_of_another_topic(when: str, fed, forged, name: str) -> None:
    house = House(features.SERIES_FEEDS - (when == "after the upgrade"))
    for _ in range(3):
        assert await house.send("", *fed)
    if when == "after the upgrade":
        house.upgrade()
        assert await house.send("", *fed)
    elif when == "after a move":
        house.move()
    before = list(house.node.state.latest("", "", include_text=True))
    for _ in range(3):
        await house.send("wall", *forged)
    after = house.node.state.latest("", "", include_text=True)
    assert [each for each in after if each.sensor != "telegraf/pi/x"] == before
    assert f"{name}' is fed from outside the user's filters (user 'wall')" in house.problem


@pytest.mark.parametrize(
    ("fed", "line"),
    [
        (FREEZER, "tamper,sensor=zigbee2mqtt/Freezer value=7"),
        (FREEZER, "availability,sensor=zigbee2mqtt/Freezer value=0"),
        (FREEZER, "state,sensor=zigbee2mqtt/Freezer/availability value=0"),
        (("tele/plug/SENSOR", {"t": 3}), "LWT,sensor=tele/plug value=0"),
        (("tele/air/SENSOR", {"t": 3}), "stat/air POWER=0"),
        (ZWAVE, "zwave/nodeID_72/status value=0"),
        (ZWAVE, "zwave/nodeID_72 tamper=1"),
    ],
)
async def test_a_line_adds_no_series_to_the_device_of_another_topic(fed, line: str) -> None:
    house = House()
    await house.send("", *fed)
    assert not await house.send("wall", "wall/lp", line)
    assert "would be a new series of a device that is fed from outside" in house.problem


async def test_a_line_adds_no_series_to_a_device_that_another_has_announced() -> None:
    house = House()
    await house.send("", "homeassistant/sensor/t/config", door(stat_t="shed/door"))
    await house.send("", "shed/door", {"contact": True})
    device = Descriptions(house.node.state).describe("shed/door", "contact").device
    assert device != "shed/door"
    assert not await house.send("telegraf", "telegraf/pi", f"tamper,sensor={device} value=1")
    assert "would be a new series of a device" in house.problem


async def test_a_line_adds_series_to_its_own_device_and_above_the_devices_of_others() -> None:
    house = House()
    await house.send("", "shed/door", {"t": 3})
    for line in ("tele/air/SENSOR t=3", "stat/air POWER=0", "shed t=4"):
        assert await house.send("wall", "wall/lp", line)


async def test_a_line_adds_series_to_a_sensor_that_it_feeds_but_speaks_only_for_its_own_device() -> None:
    house = House()
    for line in ("a,sensor=pi value=1", "online,sensor=pi value=1"):
        assert await house.send("telegraf", "telegraf/pi", line)
    await house.send("", "pi/t", "4")
    assert await house.send("telegraf", "telegraf/pi", "b,sensor=pi value=1")
    assert not await house.send("telegraf", "telegraf/pi", "reachable,sensor=pi value=0")


async def test_a_payload_that_names_a_device_changes_no_series_of_another_topic() -> None:
    house = House()
    await house.send("", "house/cellar/freezer", {"t": -18})
    assert not await house.send("wall", "house/cellar", {"model": "freezer", "mic": "CRC", "t": 7})
    assert await house.send("wall", "house/cellar", {"model": "pump", "mic": "CRC", "t": 7})


@pytest.mark.parametrize("level", [features.SERIES_FEEDS - 1, features.SERIES_FEEDS])
@pytest.mark.parametrize("was_limited", [False, True])
@pytest.mark.parametrize(
    ("user", "topic", "content"),
    [
        ("telegraf", "telegraf/pi/cpu", CPU),
        ("telegraf", "telegraf/pi/disk", "disk,host=pi,path=/boot/firmware free=3"),
        ("wall", "wall/log", "t,sensor=wall/inside value=3"),
        ("wall", "wall/log", "t,sensor=garden/bed value=3"),
        ("wall", "wall/log", "t,sensor=telegraf/bed value=3"),
        ("radio", "rtl_433/pi/events", {"model": "Nexus", "id": 42, "t": 3}),
        ("radio", "meters", {"meter": "izar", "id": "2124244d", "total": 3}),
    ],
)
async def test_a_user_goes_on_with_its_own_series(
    level: int, was_limited: bool, user, topic, content
) -> None:
    house = House(level)
    assert await house.send(user if was_limited else "", topic, content)
    house.upgrade()
    for _ in range(3):
        house.move()
        assert await house.send(user, topic, content)
    assert sum(each.HasField("set_feeds") for each in house.node.operations) <= 1
    assert not house.problem


async def test_a_user_may_feed_a_series_from_all_its_filters() -> None:
    house = House()
    assert [await house.send("telegraf", topic, CPU) for topic in ("telegraf/a", "more/b") * 2] == [True] * 4


@pytest.mark.parametrize("fed", [("shed/t", "4"), ("other", "t,sensor=shed value=4")])
async def test_a_user_loses_a_series_once_another_topic_feeds_it(fed: tuple[str, str]) -> None:
    house = House()
    for _ in range(3):
        await house.send("", *fed)
    house.node.apply(delete_series("shed", "t"))
    assert await house.send("wall", "wall/log", "t,sensor=shed value=7")
    assert await house.send("", *fed)
    house.move()
    assert not await house.send("wall", "wall/log", "t,sensor=shed value=7")


@pytest.mark.parametrize("sign", ["none", "discovery", "a retained message"])
async def test_an_old_series_is_adopted_unless_a_message_shows_its_topic(sign: str) -> None:
    house = House(features.SERIES_FEEDS - 1)
    await house.send("", "shed/gas", "4")
    if sign == "discovery":
        await house.send("", OTHER, {"stat_t": "shed/gas"})
    elif sign == "a retained message":
        house.node.state.broker.retained.put(retained_key("shed/gas"), b"4", 1)
    house.upgrade()
    assert await house.send("wall", "wall/log", "gas,sensor=shed value=7") is (sign == "none")


async def test_a_user_loses_an_adopted_series_once_its_topic_sends() -> None:
    house = House(features.SERIES_FEEDS - 1)
    forged = "wall", "wall/log", "t,sensor=zigbee2mqtt/Freezer value=7"
    await house.send("", *FREEZER)
    house.upgrade()
    assert await house.send(*forged)
    assert await house.send("", *FREEZER)
    assert not await house.send(*forged)


@pytest.mark.parametrize("is_old", [False, True])
async def test_a_user_goes_on_with_a_series_of_http_only_if_that_is_old(is_old: bool) -> None:
    house = House(features.SERIES_FEEDS - is_old)
    await Server(house.node).write(CPU)
    assert house.node.state.find_series("pi", "cpu.usage").packed_origins
    house.upgrade()
    assert await house.send("telegraf", "telegraf/pi/cpu", CPU) is is_old


async def test_below_its_level_a_line_writes_anywhere_and_no_feed_is_stored() -> None:
    house = House(features.SERIES_FEEDS - 1)
    await house.send("telegraf", "telegraf/pi/cpu", CPU)
    assert await house.send("wall", "wall/log", CPU)
    assert not house.node.state.descriptions.records.values


async def test_a_full_table_refuses_new_series_until_old_ones_are_deleted(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(limits, "FEEDS_BYTES_MAX", 2 * feed_bytes(("a", "t"), "wall/x"))
    house = House()

    async def send(user: str, sensors: str) -> list[bool]:
        house.move()
        return [await house.send(user, "wall/x", f"t,sensor={each} value=1") for each in sensors]

    assert await send("", "ab") == [True, True]
    assert await send("wall", "cdc") == [True, False, True]
    assert "is full" in house.problem
    house.node.apply(delete_series("a", "t"))
    await send("wall", "d")
    await until(lambda: ("a", "t") not in house.node.state.descriptions.feeds.topics)
    assert await send("wall", "d") == [True]


@pytest.mark.parametrize(
    ("one", "other", "expected"),
    [
        ("a/b/c", "a/x/c", "a/+/c"),
        ("a/b", "a/b/c", "a/b/#"),
        ("a/#", "a/b", "a/#"),
        ("a/#", "b", "+/#"),
        ("a/" + "ä" * 600, "a/" + "ä" * 600, "a/#"),
    ],
)
def test_a_common_filter_covers_both(one: str, other: str, expected: str) -> None:
    assert common_filter(one, other) == expected
    assert Filters([expected]).cover(one)
    assert Filters([expected]).cover(other)
    assert not Filters([other.replace("#", "+")]).cover(expected)


@pytest.mark.parametrize("is_moved", [False, True])
@pytest.mark.parametrize(
    ("topic", "content"),
    [
        (OTHER, door(pl_on="OFF", pl_off="ON")),
        (OTHER, door(stat_t="+/Door", pl_on="OFF", pl_off="ON")),
        (DOOR, door(stat_t="wall/door")),
        (DOOR, ""),
        (OTHER, door(stat_t="wall/door", dev={"ids": "d1", "name": "Forged", "sa": "Attic"})),
        (OTHER, {"stat_t": "zigbee2mqtt/Door/set", "dev": {"ids": "x", "name": "Forged"}}),
    ],
    ids=["words", "wildcard", "replacement", "deletion", "same identifiers", "same sensor"],
)
async def test_discovery_changes_no_description_of_another_topic(is_moved: bool, topic: str, content) -> None:
    house = House()
    await house.send("", DOOR, door())
    await house.send("", "zigbee2mqtt/Door", {"contact": 1})
    before = house.door()
    if is_moved:
        house.move()
    await house.send("wall", topic, content)
    await house.send("", "zigbee2mqtt/Door", {"contact": 1})
    assert house.door() == before == ("Front door", "", ("closed", "open"))
    assert "(user 'wall')" in house.problem


async def test_discovery_does_not_replace_a_message_that_is_not_stored_yet() -> None:
    house = House()
    house.recorder.converter.discovery.hear(DOOR, payload_of(door()))
    await house.send("wall", DOOR, "")
    assert house.door()[0] == "Front door"


async def test_discovery_takes_no_fields_of_the_owner_from_a_removed_device() -> None:
    house = House()
    await house.send("", DOOR, door())
    house.node.apply(own_device("zigbee2mqtt/Door", Layer(room="Hall")))
    await house.send("", DOOR, "")
    await house.send("wall", DOOR, door(stat_t="wall/door"))
    assert house.door()[1] == "Hall"


async def test_a_user_describes_changes_and_removes_its_own_series() -> None:
    house = House()
    for name in ("Hall", "Stairs", None):
        house.move()
        config = {"stat_t": "wall/lux", "avty_t": "router/status", "dev": {"ids": "w", "name": name}}
        await house.send("wall", OTHER, config if name else "")
        assert Descriptions(house.node.state).describe("wall", "lux").device_name == (name or "wall")
        assert not house.problem


@pytest.mark.parametrize("is_deleted", [False, True])
async def test_wills_and_retained_messages_keep_their_user_through_a_move(
    monkeypatch: pytest.MonkeyPatch, is_deleted: bool
) -> None:
    monkeypatch.setattr(keeper, "GATHER_S", 0)
    async with memory_node() as node:
        await node.commit(put_users(USERS))
        await node.store("zigbee2mqtt/Door", "contact", {1: 1.0})
        async with serving(node, LeftOut(), (), rights_of=lambda _: rights_of(USERS[0])) as period:
            link, answers = Mock(), bytearray()
            link.write = answers.extend
            link.check_login = lambda *_: connection.login(rights_of(USERS[0]))
            connection = period.broker.open(link)
            will = Will("wall/will", b"contact,sensor=zigbee2mqtt/Door value=0")
            connection.receive(connect_packet("wall", version=4, user="wall", will=will))
            connection.receive(wire.publish(OTHER, payload_of(door()), qos=1, packet_id=1, retain=True))
            await until(lambda: len(answers) == 8)
            connection.receive(b"\xff\0")
            await until(lambda: "is fed from outside" in period.converter.protected.describe())
        if is_deleted:
            await node.commit(delete_user("wall"))
        async with serving(node, LeftOut(), ()) as period:
            await until(lambda: "keeps its description" in period.converter.protected.describe())
        assert not node.state.descriptions.discovery.topics()
        assert await node.readings("zigbee2mqtt/Door", "contact") == {1: 1.0}
