"""Ignored topics give no readings and no descriptions, at either broker, and are still delivered."""

from __future__ import annotations

import json
from unittest.mock import Mock

import pytest

from appliance import features, limits
from appliance.ingest.left_out import LeftOut
from appliance.mqtt.broker.sessions.rights import Rights
from appliance.mqtt.discovery.keeper import Discovery
from appliance.rpc.methods import ADD_IGNORE_RULE, DELETE_IGNORED_SERIES, PREVIEW_IGNORE_RULE
from appliance.state.operations import raise_feature_level
from appliance.state.settings.ignore_rules import IgnoreRule
from appliance.state.settings.operations import add_ignore_rule, delete_ignore_rule
from tests.api.harness import serving as serving_api
from tests.memory_node import memory_node, until
from tests.mqtt.broker.codec import client_packets as wire
from tests.mqtt.broker.sessions.rig import connect_packet
from tests.mqtt.recording import serving
from tests.mqtt.test_same_rules import from_a_source, through_the_broker

RULES = [
    IgnoreRule("evcc/site/forecast/#"),
    IgnoreRule("rtl_433/+/events/Toyota/#"),
    IgnoreRule("frigate/stats/cpu_usages/#"),
    IgnoreRule("home/+/BTtoMQTT/#", ("home/+/BTtoMQTT/A4C1/#",)),
]
MESSAGES = [
    ("evcc/site/forecast/solar/1/value", "5"),
    ("evcc/site/pvPower", "5"),
    ("rtl_433/pi/events", '{"model": "Toyota", "id": "f1a2", "pressure_kPa": 230}'),
    ("rtl_433/pi/events", '{"model": "Nexus-TH", "id": 42, "humidity": 50}'),
    ("frigate/stats", '{"cpu_usages": {"733": {"mem": 1}}, "detection_fps": 2}'),
    ("home/gw/BTtoMQTT/7A01", '{"rssi": -90}'),
    ("home/gw/BTtoMQTT/A4C1", '{"tempc": 20}'),
]


@pytest.mark.parametrize("send", [through_the_broker, from_a_source])
async def test_ignored_values_are_counted_and_not_stored(send) -> None:
    async with memory_node() as node:
        for rule in RULES:
            await node.commit(add_ignore_rule(rule))
        left_out = LeftOut()
        await send(node, left_out, MESSAGES * 3)
        assert sorted(node.state.series_names()) == [
            ("evcc/site", "pvPower"),
            ("frigate/stats", "detection_fps"),
            ("home/gw/BTtoMQTT/A4C1", "tempc"),
            ("rtl_433/pi/events/Nexus-TH/42", "humidity"),
        ]
        assert left_out.counts == {("mqtt", "ignored"): 4 * 3}
        await node.commit(delete_ignore_rule(RULES[0].filter))
        await send(node, left_out, MESSAGES[:1])
        assert await node.readings("evcc/site/forecast/solar/1", "value")


async def test_an_ignored_message_is_delivered() -> None:
    async with memory_node() as node, serving(node, LeftOut(), ("#",)) as period:
        await node.commit(add_ignore_rule(IgnoreRule("#")))
        link, answers = Mock(), bytearray()
        link.write = answers.extend
        link.check_login = lambda *_: connection.login(Rights())
        connection = period.broker.open(link)
        connection.receive(connect_packet("both", version=4))
        connection.receive(b"\x82\x06\x00\x01\x00\x01#\x00")
        connection.receive(wire.publish("a/b", b"12345", qos=1, packet_id=7))
        await until(lambda: b"\x40\x02\x00\x07" in answers and b"a/b12345" in answers)
        assert not node.state.series_count


async def announce(discovery: Discovery, *state_topics: str) -> None:
    for topic in state_topics:
        config = {"stat_t": topic, "val_tpl": "{{ value_json.rssi }}", "name": "Signal"}
        discovery.hear(f"homeassistant/sensor/{topic.replace('/', '-')}/config", json.dumps(config).encode())
    await discovery.store_waiting()


async def test_discovery_describes_an_ignored_series_only_while_it_exists() -> None:
    async with memory_node() as node:
        await node.store("ble/2", "rssi", {1: 1.0})
        await node.commit(add_ignore_rule(IgnoreRule("ble/#")))
        await node.commit(add_ignore_rule(IgnoreRule("homeassistant/sensor/hall/#")))
        await announce(Discovery(node, LeftOut(), Mock()), "ble/1", "ble/2", "hall", "cellar")
        assert [topic.split("/")[2] for topic in node.state.descriptions.discovery.topics()] == [
            "ble-2",
            "cellar",
        ]


async def test_a_large_family_does_not_take_the_last_descriptions(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "DISCOVERED_SERIES_MAX", 8)
    async with memory_node(series_max=100) as node:
        discovery = Discovery(node, LeftOut(), Mock())
        for sensor in (*(f"ble/{number}" for number in range(10)), "cellar"):
            await node.store(sensor, "rssi", {1: 1.0})
            await announce(discovery, sensor)
        assert discovery.describes(("cellar", "rssi"))
        assert node.state.descriptions.discovery.series_count == 7


async def test_an_ignored_discovery_message_erases_no_description() -> None:
    async with memory_node() as node:
        discovery = Discovery(node, LeftOut(), Mock())
        await announce(discovery, "hall")
        await node.commit(add_ignore_rule(IgnoreRule("homeassistant/#")))
        await announce(discovery, "hall")
        assert discovery.describes(("hall", "rssi"))
        discovery.hear("homeassistant/sensor/hall/config", b"")
        await discovery.store_waiting()
        assert not discovery.describes(("hall", "rssi"))


@pytest.mark.parametrize("send", [through_the_broker, from_a_source])
async def test_a_rule_deletes_only_the_series_that_mqtt_has_created(send) -> None:
    async with memory_node() as node, serving_api(node) as api:
        await node.store("ble/imported", "rssi", {1: 1.0})
        await node.store("ble/continued", "rssi", {1: 1.0})
        await send(node, LeftOut(), [("ble/7A01", '{"rssi": -90}'), ("ble/continued", '{"rssi": -90}')])
        found = await api.call(PREVIEW_IGNORE_RULE, rule={"filter": "ble/#"})
        assert (found.series_count, found.doubtful_count) == (1, 2)
        await api.call(ADD_IGNORE_RULE, rule=found.rule)
        await api.call(DELETE_IGNORED_SERIES, filter="ble/#", include_older=True)
        assert sorted(node.state.series_names()) == [("ble/continued", "rssi"), ("ble/imported", "rssi")]


@pytest.mark.parametrize("send", [through_the_broker, from_a_source])
async def test_series_from_before_the_upgrade_are_deleted_on_request(send) -> None:
    async with memory_node(level=features.MQTT_MARKS - 1) as node, serving_api(node) as api:
        await send(node, LeftOut(), [(f"ble/{each}", '{"rssi": -90}') for each in ("gone", "back")])
        await node.commit(raise_feature_level(features.MQTT_MARKS))
        await send(node, LeftOut(), [("ble/back", '{"rssi": -91}')])
        await until(lambda: node.state.descriptions.feeds.topics)
        found = await api.call(PREVIEW_IGNORE_RULE, rule={"filter": "ble/#"})
        assert (found.series_count, found.older_count, found.doubtful_count) == (1, 1, 0)
        await api.call(ADD_IGNORE_RULE, rule=found.rule)
        await api.call(DELETE_IGNORED_SERIES, filter="ble/#")
        assert list(node.state.series_names()) == [("ble/gone", "rssi")]
        await api.call(DELETE_IGNORED_SERIES, filter="ble/#", include_older=True)
        assert not node.state.series_count
