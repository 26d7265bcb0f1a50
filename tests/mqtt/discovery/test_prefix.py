"""The owner sets another prefix of discovery topics."""

from __future__ import annotations

import grpc
import pytest

from appliance import features, limits
from appliance.devices.descriptions import Descriptions
from appliance.errors import ConditionFailed
from appliance.ingest.left_out import LeftOut
from appliance.mqtt.discovery.configs import discovery_filters, is_discovery
from appliance.mqtt.messages.topics import Filters
from appliance.rpc.methods import GET_DISCOVERY_PREFIX, SET_DISCOVERY_PREFIX
from appliance.state.descriptions.layer import Layer, with_words
from appliance.state.settings.operations import set_discovery_prefix
from tests.api.harness import serving as serving_api
from tests.memory_node import memory_node, until
from tests.mqtt.discovery.test_discovered_descriptions import CONFIG, SENSOR
from tests.mqtt.recording import serving
from tests.node.alarms.test_reminders import cluster, submit
from tests.state.descriptions.changes import own
from tests.system.browser.discovered_house import payload_of


async def test_a_prefix_takes_effect_on_retained_messages_and_ends_with_its_descriptions() -> None:
    async with memory_node() as node, serving_api(node) as api, serving(node, LeftOut(), ()) as period:
        period.broker.publish("home/ha/sensor/a/config", payload_of(SENSOR), retain=True)
        period.converter.discovery.hear(CONFIG, payload_of(SENSOR | {"stat_t": "tank/other"}))
        await until(lambda: node.state.descriptions.discovery.topics() and node.state.broker.retained)
        assert node.state.descriptions.discovery.topics() == [CONFIG]
        await api.call(SET_DISCOVERY_PREFIX, prefix="home/ha/")
        assert (await api.call(GET_DISCOVERY_PREFIX)).prefix == "home/ha"
        period.follow(node.serving.duty.epoch)
        await until(lambda: Descriptions(node.state).describe("tank", "level").unit == "L")
        await api.call(SET_DISCOVERY_PREFIX, prefix="homeassistant")
        assert (node.state.settings.discovery_prefix, node.state.descriptions.discovery.topics()) == (
            "",
            [CONFIG],
        )


async def test_a_prefix_that_cannot_begin_a_discovery_topic_is_refused() -> None:
    async with memory_node() as node, serving_api(node) as api:
        longest = "a" * limits.NAME_BYTES_MAX
        await api.call(SET_DISCOVERY_PREFIX, prefix=longest)
        for prefix in ("ha/#", "+", "a//b", "$SYS", "a\nb", "tasmota/discovery", longest + "a"):
            refusal = await api.refusal(SET_DISCOVERY_PREFIX, prefix=prefix)
            assert refusal.code() is grpc.StatusCode.INVALID_ARGUMENT
        assert node.state.settings.discovery_prefix == longest


@pytest.mark.parametrize(
    "topic", ["a/b/sensor/c/config", "a/b/sensor/c/d/config", CONFIG, "tasmota/discovery/0200/config"]
)
def test_a_source_is_asked_for_each_discovery_topic(topic: str) -> None:
    assert is_discovery(topic, "a/b")
    assert Filters(discovery_filters("a/b")).matching(topic)


def test_a_cluster_with_an_earlier_node_refuses_a_prefix_and_words_for_other_numbers() -> None:
    levels = {1: features.LEVEL, 2: features.LEVEL, 3: features.DISCOVERY_PREFIX - 1}
    with cluster(levels=levels) as made:
        made.elect(60_000)
        made.run_for(1_000)
        submit(made, own([("a", "b")], with_words(Layer(), {1: "open"})))
        for operation in set_discovery_prefix("ha"), own([("a", "b")], with_words(Layer(), {22: "open"})):
            with pytest.raises(ConditionFailed, match=r"needs feature level 12.*upgrade every node"):
                submit(made, operation)
