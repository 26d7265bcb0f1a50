"""Silences are judged by device, and neither availability nor a will is a sign of life."""

from __future__ import annotations

from dataclasses import replace

import pytest

from appliance import features
from appliance.devices.description import Layer
from appliance.node.alarms import keeper
from appliance.node.alarms.silent_devices import SilentDevices
from appliance.state.alarms.operations import set_alarm, set_alarm_target
from appliance.state.alarms.rules import Condition, Rule
from appliance.state.operations import raise_feature_level
from appliance.state.settings.values import ServingNode
from raftberry.internal.v1 import broker_pb2, command_pb2
from tests.memory_node import MemoryNode, memory_node
from tests.state.alarms.batches import Reading, batch_of, write_batch
from tests.state.alarms.home import MINUTE, PHONE, SECOND, DatedHome
from tests.state.descriptions.changes import own

DEAD = Rule("dead", "*", "*", Condition.SILENT, for_ns=10 * MINUTE)
DEVICES = {
    "Zigbee2MQTT": ("zigbee2mqtt/Freezer temperature", "zigbee2mqtt/Freezer/availability state",
                    "zigbee2mqtt/bridge/state state"),
    "Tasmota": ("tele/plug/SENSOR ENERGY.Power", "tele/plug LWT", "tele/plug/INFO3 Info3.BootCount", "stat/plug POWER"),
    "ESPHome": ("shed/sensor/air state", "shed status", "shed/binary_sensor/door state"),
    "Shelly": ("shellies/shelly1-AB/relay/0 power", "shellies/shelly1-AB online", "shellies/shelly1-AB/input 0"),
}  # fmt: skip
"""For each program: a series that repeats, that of its will, and those that come once."""


@pytest.fixture(autouse=True)
def waiting_is_no_outage(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(keeper, "OUTAGE_NS", 1_000 * MINUTE)


async def send(node: MemoryNode, *series: str, value: float = 1.0) -> None:
    for names in series:
        await node.store(*names.split(), {node.wall_ns() + node.state.position.index: value})


def events(node: MemoryNode) -> list[tuple[str, bool]]:
    return [(one.sensor, one.ringing) for one in node.state.alarms.events.by_id.values()]


@pytest.mark.parametrize("program", DEVICES)
async def test_a_device_rings_once_when_all_of_it_is_silent_and_its_will_changes_nothing(
    program: str,
) -> None:
    repeated, will, *others = DEVICES[program]
    async with memory_node() as node:
        await send(node, will, *others, repeated)
        await node.commit(set_alarm_target(PHONE))
        await node.commit(set_alarm(DEAD))
        for _ in range(6):
            await node.wait(4 * MINUTE)
            await send(node, repeated)
        assert events(node) == []
        for _ in range(6):
            await node.wait(4 * MINUTE)
            await send(node, will, value=0.0)
        await send(node, will)
        await node.wait(MINUTE)
        assert events(node) == [(repeated.split()[0], True)]
        index = node.state.position.index
        await node.wait(60 * MINUTE)
        assert node.state.position.index == index, "the other sensors cause no entries"


async def test_any_sensor_of_a_device_ends_its_silence_and_another_device_does_not() -> None:
    async with memory_node() as node:
        await node.commit(set_alarm(DEAD))
        await send(node, "tele/plug/STATE Heap")
        await node.wait(SECOND)
        await send(node, "tele/plug/SENSOR ENERGY.Power")
        await node.wait(11 * MINUTE)
        await send(node, "tele/lamp/STATE Heap")
        await node.wait(2 * SECOND)
        assert events(node) == [("tele/plug/SENSOR", True)]
        await send(node, "tele/plug/STATE Heap")
        await node.wait(2 * SECOND)
        assert events(node)[1:] == [("tele/plug/SENSOR", False)]


async def test_devices_that_the_owner_puts_on_one_card_ring_each_by_itself() -> None:
    fridge, freezer = ("zigbee2mqtt/Fridge", "temperature"), ("zigbee2mqtt/Freezer", "temperature")
    async with memory_node() as node:
        await send(node, " ".join(fridge), " ".join(freezer))
        await node.commit(own([fridge, freezer], Layer(device="Kitchen")))
        await node.commit(set_alarm(DEAD))
        for _ in range(4):
            await node.wait(4 * MINUTE)
            await send(node, " ".join(fridge))
        assert events(node) == [(freezer[0], True)]


def write(home: DatedHome, metric: str, *values: float) -> command_pb2.Operation:
    readings = [Reading("board", metric, home.unix_ns + n, one) for n, one in enumerate(values)]
    return write_batch(home.state, readings)


@pytest.mark.parametrize("count", [1, 20])
def test_an_alarm_that_names_availability_hears_online_but_not_offline(count: int) -> None:
    home = DatedHome(replace(DEAD, metric="online"))
    home.done(home.apply(write(home, "online", 1.0)))
    assert len(home.wait(10 * MINUTE)) == 1
    home.done(home.apply(write(home, "online", *[0.0] * count)))
    assert home.wait(SECOND) == []
    home.done(home.apply(write(home, "online", *[1.0] * count)))
    assert len(home.wait(SECOND)) == 1


@pytest.mark.parametrize("count", [1, 20])
@pytest.mark.parametrize(
    ("topic", "is_heard"), [("board/state", False), ("board", False), ("other/state", True)]
)
def test_a_will_at_the_own_broker_is_known_by_its_topic(topic: str, count: int, *, is_heard: bool) -> None:
    home = DatedHome(DEAD)
    home.done(home.apply(write(home, "state", 1.0)))
    home.state.settings.serving = ServingNode(epoch=1)
    will = broker_pb2.MqttWill(client_id="board", message={"topic": topic})
    change = command_pb2.ChangeBroker(epoch=1, sequence=1, writer=1, changes=[{"set_will": will}])
    home.done(home.apply(command_pb2.Operation(change_broker=change)))
    assert len(home.wait(10 * MINUTE)) == 1
    batch = home.state.write_operation(
        batch_of([Reading("board", "state", home.unix_ns + n, 0.0) for n in range(count)])
    )
    change = command_pb2.ChangeBroker(
        epoch=1, sequence=2, writer=1, changes=[{"delete_will": "board"}], readings=batch.write_batch
    )
    home.done(home.apply(command_pb2.Operation(change_broker=change)))
    assert len(home.wait(SECOND)) == is_heard


def test_an_upgrade_drops_the_silences_of_availability() -> None:
    home = DatedHome(DEAD, level=features.SILENT_DEVICES - 1)
    home.done(home.apply(write(home, "LWT", 1.0)))
    home.read(20.0)
    assert {event.sensor for event in home.wait(10 * MINUTE)} == {"board", "freezer"}
    home.done(home.apply(raise_feature_level(features.SILENT_DEVICES)))
    home.done(home.apply(write(home, "LWT", 0.0)))
    assert [key[1] for key in home.state.alarms.instances] == ["freezer"]


@pytest.mark.parametrize("count", [1, 20])
@pytest.mark.parametrize(
    ("globs", "names", "value"),
    [
        (("backup", "status"), ("backup", "status"), 0.0),
        (("boards/*", "*"), ("boards/shed", "alive"), 1.0),
        (("board", "*"), ("board", "alive"), 1.0),
        (("zigbee2mqtt/*/availability", "*"), ("zigbee2mqtt/Door/availability", "state"), 1.0),
    ],
)
def test_exit_codes_and_heartbeats_are_signs_of_life(globs, names, value: float, count: int) -> None:
    home = DatedHome(replace(DEAD, sensor=globs[0], metric=globs[1]))
    for _ in range(4):
        readings = [Reading(*names, home.unix_ns + n, value) for n in range(count)]
        home.done(home.apply(write_batch(home.state, readings)))
        assert home.wait(6 * MINUTE) == []
    assert [event.sensor for event in home.wait(4 * MINUTE)] == [names[0]]


def warnings_of(home: DatedHome) -> list[str]:
    for _ in range(3):
        home.state.alarms.search_some()
    return list(home.state.alarms.pattern_warnings().values())


@pytest.mark.parametrize("sensor", ["*", "board"])
def test_an_alarm_warns_of_a_sensor_that_only_says_online(sensor: str) -> None:
    home = DatedHome(replace(DEAD, sensor=sensor), level=features.SILENT_DEVICES - 1)
    home.done(home.apply(write(home, "status", 1.0)))
    assert warnings_of(home) == []
    home.done(home.apply(raise_feature_level(features.SILENT_DEVICES)))
    (warning,) = warnings_of(home)
    assert "board/status" in warning
    home.read(20.0, "board")
    assert warnings_of(home) == []


@pytest.mark.parametrize("program", DEVICES)
def test_the_availability_of_a_watched_device_is_no_reason_to_warn(program: str) -> None:
    home = DatedHome(DEAD)
    for names in DEVICES[program]:
        home.read(1.0, *names.split())
    assert warnings_of(home) == []


def test_a_search_for_devices_begins_anew_in_a_state_that_replaces_its_own() -> None:
    home = DatedHome(DEAD)
    home.read(20.0)
    home.checkpoint()
    home.restart()
    devices = SilentDevices()
    assert not devices.knows(home.state, list(home.state.alarms.instances.values()), 0)
    home.restart()
    home.state.alarms.search_some()
    assert devices.knows(home.state, list(home.state.alarms.instances.values()), 0)
