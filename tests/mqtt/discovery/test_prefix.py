"""The owner sets another prefix of discovery topics."""

from __future__ import annotations

import pytest

from appliance.mqtt.discovery.configs import discovery_filters, is_discovery
from appliance.mqtt.messages.topics import Filters
from tests.mqtt.discovery.test_discovered_descriptions import CONFIG


@pytest.mark.parametrize(
    "topic", ["a/b/sensor/c/config", "a/b/sensor/c/d/config", CONFIG, "tasmota/discovery/0200/config"]
)
def test_a_source_is_asked_for_each_discovery_topic(topic: str) -> None:
    assert is_discovery(topic, "a/b")
    assert Filters(discovery_filters("a/b")).matching(topic)
