"""The series that a user with filters may write if they predate the table of feeds, and while that is full."""

from __future__ import annotations

import pytest

from appliance import limits
from appliance.mqtt.messages.topics import Filters
from appliance.names.origins import FieldType, Origin
from appliance.names.topic_filters import common_filter
from appliance.state.broker.records import retained_key
from appliance.state.descriptions.feeds import feed_bytes
from appliance.state.operations import delete_series
from appliance.state.settings.operations import put_users
from appliance.state.settings.values import MqttUser
from tests.mqtt.recording import House, predate_feeds

pytestmark = pytest.mark.slow

HASH = "$6$c2FsdHNhbHRzYWx0$" + "A" * 86 + "=="
USERS = [
    MqttUser("wall", HASH, publish=("wall/#", "zigbee2mqtt/+/set", "house/+")),
    MqttUser("telegraf", HASH, publish=("telegraf/#", "more/#")),
    MqttUser("radio", HASH, publish=("rtl_433/+/events", "meters")),
]
CPU = "cpu,host=pi usage=3"
FREEZER = "zigbee2mqtt/Freezer", {"t": -18}
OTHER = "homeassistant/binary_sensor/zz/config"


@pytest.fixture
async def house(node):
    await node.commit(put_users(USERS))
    return House(node)


def make_series_old(house):
    predate_feeds(house.node)
    house.move()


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
async def test_a_line_changes_no_old_series_of_another_topic(house, fed, forged, name: str) -> None:
    for _ in range(3):
        assert await house.send(fed)
    make_series_old(house)
    assert await house.send(fed)
    before = list(house.node.state.latest("", "", include_text=True))
    for _ in range(3):
        await house.send(forged, user="wall")
    after = house.node.state.latest("", "", include_text=True)
    assert [each for each in after if each.sensor != "telegraf/pi/x"] == before
    assert (
        f"{name}' is fed from outside the user's filters (user 'wall')"
        in house.converter.protected.describe()
    )


@pytest.mark.parametrize("is_old", [False, True])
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
    house, is_old: bool, was_limited: bool, user, topic, content
) -> None:
    assert await house.send((topic, content), user=user if was_limited else "")
    if is_old:
        make_series_old(house)
    for _ in range(3):
        house.move()
        assert await house.send((topic, content), user=user)
    assert sum(bool(each.set_feeds.feeds) for each in house.node.operations) <= 1 + is_old
    assert not house.converter.protected.describe()


@pytest.mark.parametrize("sign", ["none", "discovery", "a retained message"])
async def test_an_old_series_is_adopted_unless_a_message_shows_its_topic(house, sign: str) -> None:
    await house.send(("shed/gas", "4"))
    if sign == "discovery":
        await house.send((OTHER, {"stat_t": "shed/gas"}))
    elif sign == "a retained message":
        house.node.state.broker.retained.put(retained_key("shed/gas"), b"4", 1)
    make_series_old(house)
    assert await house.send(("wall/log", "gas,sensor=shed value=7"), user="wall") is (sign == "none")


async def test_a_user_loses_an_adopted_series_once_its_topic_sends(house) -> None:
    forged = "wall/log", "t,sensor=zigbee2mqtt/Freezer value=7"
    await house.send(FREEZER)
    make_series_old(house)
    assert await house.send(forged, user="wall")
    assert await house.send(FREEZER)
    assert not await house.send(forged, user="wall")


async def test_a_user_goes_on_with_an_old_series_of_http(house) -> None:
    await house.node.store(
        "pi", "cpu.usage", {1: 3.0}, Origin("cpu", (("host", "pi"),), "usage", FieldType.FLOAT)
    )
    make_series_old(house)
    assert await house.send(("telegraf/pi/cpu", CPU), user="telegraf")


async def test_a_full_table_refuses_new_series_until_old_ones_are_deleted(
    house,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(limits, "FEEDS_BYTES_MAX", 2 * feed_bytes(("a", "t"), "wall/x"))

    async def send(user: str, sensors: str) -> list[bool]:
        house.move()
        return [await house.send(("wall/x", f"t,sensor={each} value=1"), user=user) for each in sensors]

    assert await send("", "ab") == [True, True]
    assert await send("wall", "cdc") == [True, False, True]
    assert "is full" in house.converter.protected.describe()
    await house.node.commit(delete_series("a", "t"))
    await send("wall", "d")
    assert ("a", "t") not in house.node.state.descriptions.feeds.topics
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
