"""A value that discovery names as a state is stored, whatever its topic or its key looks like."""

from __future__ import annotations

import pytest

from appliance import features
from appliance.mqtt.messages.large_messages import VALUES_MAX
from appliance.state.operations import raise_feature_level
from tests.mqtt.discovery.test_discovered_descriptions import CONFIG, Reader
from tests.mqtt.recording import FakeNode


def latest(reader: Reader) -> dict[str, object]:
    found = reader.node.state.latest("", "", include_text=True)
    return {f"{each.sensor} {each.metric}": each.value for each in found}


def config(topic: str, path: str = "") -> tuple[str, dict[str, str]]:
    return CONFIG, {"stat_t": topic} | ({"val_tpl": f"{{{{ value_json.{path} }}}}"} if path else {})


@pytest.mark.parametrize("when", ["at once", "later", "after a restart"])
@pytest.mark.parametrize(
    ("topic", "path", "content", "expected"),
    [
        ("plug/mode/get", "", "eco", {"plug/mode get": "eco"}),
        ("heater/target/set", "", "21", {"heater/target set": 21}),
        ("valve/mode", "", "heat", {"valve mode": "heat"}),
        ("pad", "scene_id", {"scene_id": 7, "group_id": 3}, {"pad scene_id": 7}),
        ("trv", "sensor", {"sensor": "floor", "mac": "ab"}, {"trv sensor": "floor"}),
        ("z/bridge/info", "version", {"version": "2.1.0", "key": "x", "port": 80}, {"z/bridge/info version": "2.1.0"}),
    ],
)  # fmt: skip
async def test_a_named_state_is_stored(when: str, topic: str, path: str, content: object, expected) -> None:
    reader = Reader()
    if when == "at once":
        await reader.send(config(topic, path), (topic, content))
    else:
        await reader.send(config(topic, path))
        await (reader if when == "later" else Reader(reader.node)).send((topic, content))
    assert latest(reader) == expected


@pytest.mark.parametrize(
    ("entity", "content", "expected"),
    [
        ({"atype": "trigger", "t": "button/action"}, "single", {"button action": "single"}),
        (
            {"stat_t": "button/action", "val_tpl": "{{ value_json.side }} {{ value_json.kind }}"},
            {"side": "left", "kind": "long"},
            {"button/action side": "left", "button/action kind": "long"},
        ),
    ],
)
async def test_a_topic_whose_entity_describes_no_series_is_named_after_a_restart(
    entity, content, expected
) -> None:
    reader = Reader()
    await reader.send((CONFIG, entity))
    await Reader(reader.node).send(("button/action", content))
    assert latest(reader) == expected


async def test_such_a_topic_is_stored_when_all_nodes_know_its_marker() -> None:
    reader = Reader(FakeNode(level=features.STATE_TOPIC_MARKERS - 1))
    await reader.send((CONFIG, {"atype": "trigger", "t": "button/action"}))
    assert not reader.node.state.descriptions.discovery.of_topic(CONFIG)
    reader.node.apply(raise_feature_level(features.STATE_TOPIC_MARKERS))
    await reader.send()
    assert Reader(reader.node).discovery.names("button/action")


async def test_a_state_that_discovery_no_longer_names_is_not_stored() -> None:
    reader = Reader()
    await reader.send(config("heater/target/set"))
    await reader.send((CONFIG, ""))
    await reader.send(("heater/target/set", "21"))
    assert not latest(reader)


async def test_numbers_at_get_are_stored_and_requests_are_not() -> None:
    reader = Reader()
    await reader.send(
        ("plug/power/get", "17.25"),
        ("wallbox/get/voltages", "[230,231]"),
        ("z/lamp/get", {"state": "ON", "color": ""}),
        ("plug/1/get", ""),
        ("zigbee2mqtt/bridge/state", {"state": "offline"}),
    )
    assert latest(reader) == {
        "plug/power get": 17.25,
        "wallbox/get voltages.0": 230,
        "wallbox/get voltages.1": 231,
        "zigbee2mqtt/bridge/state state": 0,
    }


@pytest.mark.parametrize("index", [0, VALUES_MAX - 1, VALUES_MAX + 5])
@pytest.mark.parametrize("is_list", [False, True])
async def test_a_named_number_is_kept_from_a_message_with_too_many(index: int, is_list: bool) -> None:
    panels = {str(each): {"power": each} for each in range(VALUES_MAX + 10)}
    reader = Reader()
    await reader.send(
        config("roof", f"panels[{index}].power"),
        ("roof", {"panels": list(panels.values()) if is_list else panels}),
    )
    assert latest(reader) == {f"roof panels.{index}.power": index}
    assert reader.left_out.counts["mqtt", "refused"] == VALUES_MAX + 9
    assert ("only those that discovery names" in reader.problems) is not is_list
