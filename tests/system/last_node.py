"""Zigbee2MQTT at the last node of three, which acknowledges alone. `script/check alone` runs this."""

from __future__ import annotations

import json
import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.process.support.client import readings_of
from tests.process.support.mqtt import ACCEPTED, Device, answer_to_connect, serving_node
from tests.process.support.nodes import Cluster, Node, wait_for

COMMAND_COUNT = 40
"""More than a client sends without an acknowledgement."""


@contextmanager
def zigbee2mqtt(node: Node, data: Path) -> Iterator[None]:
    data.mkdir()
    configuration = {
        "mqtt": {"server": f"mqtt://{node.broker_address}"},
        "advanced": {"log_level": "warning"},
    }
    (data / "configuration.yaml").write_text(json.dumps(configuration))
    environment = {
        "ZIGBEE2MQTT_DATA": str(data),
        "NODE_PATH": f"{os.environ['RAFTBERRY_BUILD']}/node_modules",
    }
    with subprocess.Popen(
        ["node", Path(__file__).with_name("zigbee2mqtt.cjs")], env=os.environ | environment
    ) as process:
        try:
            with Device(node.broker_address) as watcher:
                watcher.subscribe("zigbee2mqtt/bridge/info")
                assert watcher.receive() == ("zigbee2mqtt/bridge/info", "{}")
            yield
        finally:
            process.kill()


def state_of(level: int) -> str:
    return json.dumps({"brightness": level})


def test_lights_work_with_one_node_and_all_that_it_acknowledged_is_stored(tmp_path: Path) -> None:
    with Cluster(tmp_path) as cluster:
        cluster.start()
        state = cluster.row("mqtt", "broker", "on", "--acknowledge-alone")
        assert state["acknowledge_alone"] is True
        last = serving_node(cluster)
        assert not list(tmp_path.rglob("spool"))
        others = cluster.others(last)
        for node in others:
            node.kill()

        with zigbee2mqtt(last, tmp_path / "zigbee2mqtt"), Device(last.broker_address) as switch:
            switch.subscribe("zigbee2mqtt/lamp")
            for level in range(COMMAND_COUNT):
                switch.publish("zigbee2mqtt/lamp/set", state_of(level))
                assert switch.receive() == ("zigbee2mqtt/lamp", state_of(level))
                # Acknowledgements keep their order, so this one also covers the lamp's state.
                switch.publish("switch/count", str(level))
            print(last.problems())
            assert "this node acknowledges messages alone" in last.problems()
            last.kill()

        last.start()
        wait_for("the broker", lambda: answer_to_connect(last.broker_address) == ACCEPTED)
        assert_retained(last)
        for node in others:
            node.start()
        wait_for("the merge", lambda: not list(tmp_path.rglob("spool")))
        for series in (("zigbee2mqtt/lamp", "brightness"), ("switch", "count")):
            values = [value for _, value in readings_of(cluster.leader().channel, *series)]
            assert values == list(range(COMMAND_COUNT))
        # The next broker has only the cluster's state.
        cluster.kill_all()
        cluster.start()
        assert_retained(serving_node(cluster))
        cluster.wait_equal_state()


def assert_retained(node: Node) -> None:
    with Device(node.broker_address) as late:
        late.subscribe("zigbee2mqtt/lamp")
        assert late.receive() == ("zigbee2mqtt/lamp", state_of(COMMAND_COUNT - 1))
        late.subscribe("homeassistant/#")
        assert len({late.receive()[0] for _ in range(50)}) == 50
