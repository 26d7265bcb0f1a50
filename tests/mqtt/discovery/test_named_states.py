"""A value that discovery names as a state is stored, whatever its topic or its key looks like."""

from __future__ import annotations

import pytest

from appliance.mqtt.messages.large_messages import VALUES_MAX
from tests.mqtt.discovery.test_discovered_descriptions import CONFIG
from tests.mqtt.recording import House


def latest(house) -> dict[str, object]:
    found = house.node.state.latest("", "", include_text=True)
    return {f"{each.sensor} {each.metric}": each.value for each in found}


async def test_the_next_node_knows_the_topic_of_a_trigger(house) -> None:
    await house.send((CONFIG, {"atype": "trigger", "t": "button/action"}))
    assert House(house.node).discovery.names("button/action")


@pytest.mark.parametrize("index", [0, VALUES_MAX - 1, VALUES_MAX + 5])
@pytest.mark.parametrize("is_list", [False, True])
async def test_a_named_number_is_kept_from_a_message_with_too_many(house, index: int, is_list: bool) -> None:
    panels = {str(each): {"power": each} for each in range(VALUES_MAX + 10)}
    await house.send(
        (CONFIG, {"stat_t": "roof", "val_tpl": f"{{{{ value_json.panels[{index}].power }}}}"}),
        ("roof", {"panels": list(panels.values()) if is_list else panels}),
    )
    assert latest(house) == {f"roof panels.{index}.power": index}
    assert house.left_out.counts["mqtt", "refused"] == VALUES_MAX + 9
    assert ("only those that discovery names" in str(house.problems)) is not is_list
