"""A declaration of MQTT keys warns of a forwarding that would miss the new names."""

from __future__ import annotations

import pytest

from appliance.api.warnings.declarations import declaration_warnings
from appliance.state.forward.receivers import StoredReceiver, set_receiver
from appliance.state.settings.topic_keys import TopicKeys
from tests.mqtt.recording import House, ticking_node


@pytest.mark.parametrize(
    ("sensor", "advised"), [("boards", ["--sensor 'boards*'"]), ("boards*", []), ("*", []), ("other", [])]
)
async def test_a_forwarding_that_would_miss_the_new_names_gets_a_wider_glob(
    sensor: str, advised: list
) -> None:
    async with ticking_node() as node:
        await House(node).send(("boards", {"location": "hall", "t": 1}))
        await node.commit(
            set_receiver(StoredReceiver("centre", "http://centre", sensor=sensor, position_id=1))
        )
        warnings = await declaration_warnings(node, TopicKeys("boards", ("location",)))
    assert [warning.text.split("`")[-2] for warning in warnings] == advised
