"""Ignored topics give no readings, at either broker, and a rule deletes only the series of MQTT."""

from __future__ import annotations

import pytest

from appliance import limits
from appliance.ingest.left_out import LeftOut
from appliance.rpc.methods import ADD_IGNORE_RULE, DELETE_IGNORED_SERIES, PREVIEW_IGNORE_RULE
from appliance.state.settings.ignore_rules import IgnoreRule
from appliance.state.settings.operations import add_ignore_rule, delete_ignore_rule
from tests.api.harness import serving as serving_api
from tests.memory_node import memory_node, until
from tests.mqtt.recording import House, predate_feeds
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


async def test_a_large_family_does_not_take_the_last_descriptions(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "DISCOVERED_SERIES_MAX", 8)
    async with memory_node(series_max=100) as node:
        house = House(node)
        for sensor in (*(f"ble/{number}" for number in range(10)), "cellar"):
            await node.store(sensor, "rssi", {1: 1.0})
            config = {"stat_t": f"{sensor}/rssi", "name": "Signal"}
            await house.send((f"homeassistant/sensor/{sensor}/config", config))
        assert house.discovery.describes(("cellar", "rssi"))
        assert node.state.descriptions.discovery.series_count == 7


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
async def test_series_from_before_the_table_of_feeds_are_deleted_on_request(send) -> None:
    async with memory_node() as node, serving_api(node) as api:
        await send(node, LeftOut(), [(f"ble/{each}", '{"rssi": -90}') for each in ("gone", "back")])
        predate_feeds(node)
        await send(node, LeftOut(), [("ble/back", '{"rssi": -91}')])
        await until(lambda: node.state.descriptions.feeds.topics)
        found = await api.call(PREVIEW_IGNORE_RULE, rule={"filter": "ble/#"})
        assert (found.series_count, found.older_count, found.doubtful_count) == (1, 1, 0)
        await api.call(ADD_IGNORE_RULE, rule=found.rule)
        await api.call(DELETE_IGNORED_SERIES, filter="ble/#")
        assert list(node.state.series_names()) == [("ble/gone", "rssi")]
        await api.call(DELETE_IGNORED_SERIES, filter="ble/#", include_older=True)
        assert not node.state.series_count
