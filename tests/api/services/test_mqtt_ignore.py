"""MqttIgnoreService as a client sees it."""

from __future__ import annotations

import pytest
from grpc import StatusCode

from appliance import features, limits
from appliance.api.services import mqtt_ignore
from appliance.devices.description import Layer
from appliance.devices.discovered import discovery_operations
from appliance.devices.regulars import BRIEF_NS
from appliance.names.origins import FieldType, Origin
from appliance.rpc.methods import (
    ADD_IGNORE_RULE,
    DELETE_IGNORE_RULE,
    DELETE_IGNORED_SERIES,
    GET_IGNORE_PROPOSAL,
    LIST_IGNORE_RULES,
    PREVIEW_IGNORE_RULE,
)
from tests.api.harness import Api, serving
from tests.memory_node import NOW_NS, memory_node

PHONES = [f"home/gw/BTtoMQTT/7A{number}" for number in range(4)]
THERMOMETER = "home/gw/BTtoMQTT/A4C1"


async def test_a_proposed_rule_keeps_the_regular_device_and_deletes_the_others(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(mqtt_ignore, "DELETED_PER_CALL_MAX", 4)
    monkeypatch.setattr(limits, "DELETED_PER_OPERATION_MAX", 3)
    node = api.node
    for phone in PHONES:
        await node.store(phone, "rssi", {NOW_NS: 1.0})
    await node.store(PHONES[0], "rssi@1h.mean", {NOW_NS: 1.0})
    await node.store(PHONES[0], "name", {NOW_NS: "phone"})
    await node.store(THERMOMETER, "tempc", {NOW_NS - BRIEF_NS: 1.0, NOW_NS: 1.0})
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


@pytest.mark.parametrize("topic_filter", ["", "a/#/b", "a+", "x" * (limits.MQTT_TEXT_BYTES_MAX + 1)])
async def test_a_wrong_filter_is_refused(api: Api, topic_filter: str) -> None:
    for rule in ({"filter": topic_filter}, {"filter": "a", "exceptions": [topic_filter]}):
        for method in (ADD_IGNORE_RULE, PREVIEW_IGNORE_RULE):
            assert (await api.refusal(method, rule=rule)).code() == StatusCode.INVALID_ARGUMENT


async def test_only_a_stored_rule_deletes_series(api: Api) -> None:
    for method in (DELETE_IGNORE_RULE, DELETE_IGNORED_SERIES):
        assert (await api.refusal(method, filter="#")).code() == StatusCode.NOT_FOUND


async def test_a_cluster_with_an_earlier_version_refuses_rules() -> None:
    async with memory_node(level=features.IGNORE_RULES - 1) as node, serving(node) as api:
        refusal = await api.refusal(ADD_IGNORE_RULE, rule={"filter": "a/#"})
        assert "ignoring topics needs feature level 12" in refusal.details()
        assert not (await api.call(LIST_IGNORE_RULES)).rules
