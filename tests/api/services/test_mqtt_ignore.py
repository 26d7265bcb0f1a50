"""MqttIgnoreService as a client sees it."""

from __future__ import annotations

import pytest

from appliance import limits
from appliance.api.services import mqtt_ignore
from appliance.devices.description import Layer
from appliance.devices.discovered import discovery_operations
from appliance.devices.regulars import BRIEF_NS
from appliance.names.families import MANY_IDS
from appliance.names.origins import FieldType, Origin
from appliance.rpc.methods import (
    ADD_IGNORE_RULE,
    DELETE_IGNORED_SERIES,
    GET_IGNORE_PROPOSAL,
    PREVIEW_IGNORE_RULE,
    SET_DEVICE,
)
from appliance.state.alarms.operations import set_alarm
from appliance.state.alarms.rules import Condition, Rule
from raftberry.internal.v1.command_pb2 import Operation
from tests.api.harness import Api
from tests.memory_node import NOW_NS

pytestmark = pytest.mark.slow

PHONES = [f"home/gw/BTtoMQTT/7A{number}" for number in range(4)]
THERMOMETER = "home/gw/BTtoMQTT/A4C1"


async def test_a_proposed_rule_keeps_the_regular_device_and_deletes_the_others(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(mqtt_ignore, "DELETED_PER_CALL_MAX", 4)
    monkeypatch.setattr(limits, "DELETED_PER_OPERATION_MAX", 3)
    node = api.node
    for phone in PHONES:
        await node.store(phone, "rssi", {NOW_NS: 1.0}, is_from_mqtt=True)
    await node.store(PHONES[0], "rssi@1h.mean", {NOW_NS: 1.0})
    await node.store(PHONES[0], "name", {NOW_NS: "phone"}, is_from_mqtt=True)
    await node.store(THERMOMETER, "tempc", {NOW_NS - BRIEF_NS: 1.0, NOW_NS: 1.0}, is_from_mqtt=True)
    await node.store("home/gw/BTtoMQTT/1", "by_http", {NOW_NS: 1.0}, Origin("m", (), "f", FieldType.FLOAT))
    topics = [(sensor, {(sensor, "rssi"): Layer(name="Signal")}) for sensor in (PHONES[0], THERMOMETER)]
    for operation in discovery_operations(node.state.descriptions, topics):
        await node.commit(operation)

    proposal = await api.call(GET_IGNORE_PROPOSAL, sensor=PHONES[0])
    found = await api.call(PREVIEW_IGNORE_RULE, rule=proposal.rule)
    assert (found.rule.filter, found.rule.exceptions) == ("home/gw/BTtoMQTT/#", [f"{THERMOMETER}/#"])
    assert (found.series_count, found.sensor_count, found.sensors, found.regular_count) == (6, 4, PHONES, 0)
    without = await api.call(PREVIEW_IGNORE_RULE, rule={"filter": found.rule.filter})
    assert without.regular_sensors == [THERMOMETER]

    await api.call(ADD_IGNORE_RULE, rule=found.rule)
    answers = [await api.call(DELETE_IGNORED_SERIES, filter=found.rule.filter) for _ in range(2)]
    assert [(each.series_count, each.has_more) for each in answers] == [(4, True), (2, False)]
    assert [metric for _, metric in node.state.series_names(include_text=True)] == ["tempc", "by_http"]
    assert node.state.descriptions.discovery.topics() == [THERMOMETER]


@pytest.mark.parametrize(
    ("filters", "name", "feed", "outcome"),
    [
        ("z/+/+", "z/Hall temperature", "", "doubtful"),
        ("shellies/+", "shellies/x temperature", "", "doubtful"),
        ("home/kitchen", "home/kitchen t", "", "doubtful"),
        ("# z/#", "imported t", "", "doubtful"),
        ("+/+/#", "a/b t", "", "doubtful"),
        ("z/+/linkquality", "z/Hall linkquality", "", "deleted"),
        ("z/#", "z/Hall t", "", "deleted"),
        ("wired/#", "wired/28-0316a2794bff temperature", "", "unmatched"),
        ("pi/# telegraf/#", "pi cpu.idle", "telegraf/pi/cpu", "unmatched"),
        ("pi/# telegraf/pi/cpu", "pi cpu.idle", "telegraf/+/cpu", "unmatched"),
        ("telegraf/#", "pi cpu.idle", "telegraf/+/cpu", "deleted"),
        ("telegraf/+", "pi cpu.idle", "telegraf/#", "doubtful"),
        ("rtl/events", "rtl/events/Toyota/f1 kPa", "rtl/events", "deleted"),
        ("z/# z/Hall[1]/#", "z/Hall%5B1] t", "", "unmatched"),
        ("z/# z/Hall/rgb", "z/Hall rgb.0", "", "unmatched"),
        ("home/# home/gw/BTtoMQTT", "home/gw/BTtoMQTT/7A01 rssi", "", "unmatched"),
    ],
)
async def test_only_series_that_are_surely_ignored_are_deleted(
    api: Api, filters: str, name: str, feed: str, outcome: str
) -> None:
    sensor, metric = name.split()
    await api.node.store(sensor, metric, {NOW_NS: 1.0}, is_from_mqtt=True)
    feeds = [{"sensor": sensor, "metric": metric, "topics": feed}]
    await api.node.commit(Operation(set_feeds={"feeds": feeds}))
    topic_filter, *exceptions = filters.split()
    rule = {"filter": topic_filter, "exceptions": exceptions}
    found = await api.call(PREVIEW_IGNORE_RULE, rule=rule)
    await api.call(ADD_IGNORE_RULE, rule=rule)
    await api.call(DELETE_IGNORED_SERIES, filter=topic_filter)
    assert api.node.state.series_count == (outcome != "deleted")
    assert (found.series_count, found.doubtful_count) == (outcome == "deleted", outcome == "doubtful")


async def store_sensors(api: Api, sensors: list[str], *, are_regular: bool = False) -> None:
    for sensor in sensors:
        await api.node.store(
            sensor, "m", {NOW_NS - BRIEF_NS * are_regular: 1.0, NOW_NS: 1.0}, is_from_mqtt=True
        )


@pytest.mark.parametrize(
    ("sensors", "are_regular", "proposed"),
    [
        (["z/0x00158d0001a2b3c4", "z/Cellar"], False, "z/0x00158d0001a2b3c4/#"),
        (["r/Citroen/a0e99762", "r/Citroen/a3a65d88", "r/Citroen/abdcaffa"], False, "r/Citroen/#"),
        (["tele/plug1/SENSOR", "tele/plug2/SENSOR"], True, "tele/plug1/SENSOR/#"),
        ([f"tele/plug{number}/SENSOR" for number in range(60)], True, "tele/plug0/SENSOR/#"),
        ([f"evcc/site/forecast/solar/{slot}" for slot in range(60)], True, "evcc/site/forecast/solar/#"),
    ],
)
async def test_a_proposal_does_not_cover_the_house(
    api: Api, sensors: list[str], are_regular: bool, proposed: str
) -> None:
    await store_sensors(api, sensors, are_regular=are_regular)
    rule = (await api.call(GET_IGNORE_PROPOSAL, sensor=sensors[0])).rule
    assert (rule.filter, rule.exceptions) == (proposed, [])


async def test_a_proposal_excepts_named_and_watched_devices_first(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "MQTT_FILTERS_MAX", 3)
    node = api.node
    await store_sensors(api, ["ble/r1", "ble/r2", "ble/r3", "ble/r4"], are_regular=True)
    await node.store("ble/r4", "m", {NOW_NS - 1: 1.0})
    await store_sensors(api, [f"ble/{number}" for number in range(20)])
    topics = [("config", {("ble/7", "m"): Layer(device="tag")})]
    for operation in discovery_operations(node.state.descriptions, topics):
        await node.commit(operation)
    await api.call(SET_DEVICE, device="tag", room="Shed")
    await node.commit(set_alarm(Rule("leak", "ble/8", "m", Condition.ABOVE, 5.0, 5.0)))
    rule = (await api.call(GET_IGNORE_PROPOSAL, sensor="ble/0")).rule
    assert (rule.filter, sorted(rule.exceptions)) == ("ble/#", ["ble/7/#", "ble/8/#", "ble/r4/#"])


@pytest.mark.parametrize(
    ("passing", "own", "excepted"),
    [
        ("e/md:{}/hall", ["e/anna/office", "e/anna/bath"], "e/anna/#"),
        ("e/md:{}/hall", ["e/A/12"], "e/A/12/#"),
        ("e/md:{}/hall", ["e/md:0/bath"], "e/md:0/bath/#"),
        ("e/{}", ["e/shed"], "e/shed/#"),
    ],
)
async def test_an_exception_holds_for_a_device_in_every_room(
    api: Api, passing: str, own: list[str], excepted: str
) -> None:
    await store_sensors(api, [passing.format(number) for number in range(MANY_IDS + 1)])
    await store_sensors(api, ["e/md:99/attic"])
    await store_sensors(api, own, are_regular=True)
    proposal = await api.call(GET_IGNORE_PROPOSAL, sensor=passing.format(0))
    assert proposal.rule.exceptions == [excepted]
