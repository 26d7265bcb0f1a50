"""Which messages without a reading are their sender's fault, and which are skipped on purpose."""

from __future__ import annotations

from appliance.ingest.left_out import LeftOut
from appliance.node.status.arrivals import Sender, Way
from appliance.state.settings.ignore_rules import IgnoreRule
from appliance.state.settings.operations import add_ignore_rule
from tests.mqtt.recording import received, recorder_for, ticking_node

FAULTS = {
    "shed": b'{"temperature":nan}',
    "cellar": b'{"temperature":21,5}',
    "attic/temperature": b"nan",
    "hall": b'{"temperature":nan,"humidity":51}',
    "lab/RESULT": b'{"Command":"Unknown"}',
    "stat/pump/RESULT": b'{"Command":',
    "probe": b'{"id":7,"temperature":nan}',
    "tele/porch/SENSOR": b'{"Time":"2026-01-01T00:00:00","AM2301":{"Temperature":null}}',
}
OF_WORKING_DEVICES = {
    "zigbee2mqtt/Lamp/set": b'{"state":"ON"}',
    "zigbee2mqtt/Lamp/get": b'{"state":""}',
    "zigbee2mqtt/Lamp/availability": b'{"state":"online"}',
    "zigbee2mqtt/bridge/state": b'{"state":"online"}',
    "zigbee2mqtt/bridge/logging": b'{"level":"info","message":"MQTT publish: topic"}',
    "zigbee2mqtt/bridge/groups": b"[]",
    "zigbee2mqtt/bridge/info": b'{"version":"2.1.0","permit_join":false}',
    "zigbee2mqtt/Switch/action": b"single",
    "zigbee2mqtt/Dimmer": b'{"action_rate":null,"battery":97}',
    "zigbee2mqtt/Motion": b'{"battery":null,"occupancy":true,"temperature":null}',
    "zigbee2mqtt/Old": b"",
    "tele/plug/LWT": b"Online",
    "tele/plug/INFO1": b'{"Info1":{"Module":"Sonoff Basic","Version":"14.1.0"}}',
    "cmnd/plug/POWER": b"",
    "stat/plug/RESULT": b'{"POWER":"ON"}',
    "stat/lamp/RESULT": b'{"Command":"Unknown"}',
    "fan/stat/RESULT": b'{"Delay":"5s"}',
    "stat/lamp/UPGRADE": b'{"Upgrade":"Successful. Restarting"}',
    "garage/status": b"online",
    "garage/debug": b"[D][sensor:094]: Sending state 21.5",
    "homeassistant/status": b"online",
    "shellies/announce": b'{"id":"shelly1-A4CF12","model":"SHSW-1","mac":"A4CF12","ip":"10.0.0.9"}',
    "shellyplus1-a8032a/online": b"true",
}


async def faults_of(messages: dict[str, bytes], ignored: tuple[str, ...] = ()) -> dict[str, str]:
    """Return the details of the refusals that are faults, by topic. Each message has a sender of its own."""
    async with ticking_node() as node:
        for pattern in ignored:
            await node.commit(add_ignore_rule(IgnoreRule(pattern)))
        recorder = recorder_for(node, LeftOut(), None)
        for topic, payload in messages.items():
            await recorder.record([received(0, 0, topic, payload, sender=Sender(Way.BROKER, client=topic))])
        return {
            each.topic: each.detail for each in node.arrivals.report().refusals if each.reason != "skipped"
        }


async def test_a_lost_value_is_a_refusal_with_its_topic():
    assert (await faults_of(FAULTS)).keys() == FAULTS.keys()


async def test_a_device_that_works_has_no_fault():
    assert await faults_of(OF_WORKING_DEVICES) == {}


async def test_a_failed_probe_that_the_owner_ignores_is_no_fault():
    assert await faults_of({"hall": FAULTS["hall"]}, ignored=("hall/temperature",)) == {}
