"""Silences are judged by device, and a heartbeat is told from an announcement of availability."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from appliance.alarms.silent_devices import SilentDevices
from appliance.consensus import confirmations
from appliance.state.alarms.operations import set_alarm, set_alarm_target
from appliance.state.alarms.rules import Condition, Rule
from raftberry.internal.v1 import broker_pb2, command_pb2
from raftberry.internal.v1.settings_pb2 import ServingNode
from tests.alarms.clusters import submit
from tests.memory_node import MemoryNode, memory_node
from tests.replication.harness import cluster, put
from tests.state.alarms.batches import Reading, batch_of, write_batch
from tests.state.alarms.home import MINUTE, PHONE, SECOND, Home

DEAD = Rule("dead", "*", "*", Condition.SILENT, for_ns=10 * MINUTE)
DEVICES = {
    "Zigbee2MQTT": ("zigbee2mqtt/Freezer temperature", "zigbee2mqtt/Freezer/availability state",
                    "zigbee2mqtt/bridge/state state"),
    "Tasmota": ("tele/plug/SENSOR ENERGY.Power", "tele/plug LWT", "tele/plug/INFO3 Info3.BootCount", "stat/plug POWER"),
    "ESPHome": ("shed/sensor/air state", "shed status", "shed/binary_sensor/door state"),
    "Z-Wave JS UI": ("zwave/Smoke/128/0/level value", "zwave/Smoke/status value", "zwave/Smoke/lastActive value"),
    "Shelly": ("shellies/shelly1-AB/relay/0 power", "shellies/shelly1-AB online", "shellies/shelly1-AB/input 0"),
}  # fmt: skip
"""For each program: a series that repeats, that of its will, and those that come once."""


@pytest.fixture(autouse=True)
def waiting_is_no_outage(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(confirmations, "OUTAGE_NS", 1_000 * MINUTE)


async def send(node: MemoryNode, *series: str, value: float = 1.0, is_from_mqtt: bool = True) -> None:
    for names in series:
        readings = {node.wall_ns() + node.state.position.index: value}
        await node.store(*names.split(), readings, is_from_mqtt=is_from_mqtt)


def events(node: MemoryNode) -> list[tuple[str, bool]]:
    return [(one.sensor, one.ringing) for one in node.state.alarms.events.by_id.values()]


@pytest.mark.parametrize("program", DEVICES)
async def test_a_device_fires_once_when_all_of_it_is_silent_and_its_will_changes_nothing(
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
        await node.wait(60 * MINUTE)
        await send(node, will, value=0.0)
        await node.wait(MINUTE)
        assert events(node) == [(repeated.split()[0], True)]
        index = node.state.position.index
        await node.wait(60 * MINUTE)
        assert node.state.position.index == index, "the other sensors cause no entries"


def write(home: Home, metric: str, *values: float) -> command_pb2.Operation:
    readings = [Reading("board", metric, home.unix_ns + n, one) for n, one in enumerate(values)]
    operation = write_batch(home.state, readings)
    if operation.write_batch.names:
        operation.write_batch.is_from_mqtt = True
    return operation


@pytest.mark.parametrize("count", [1, 20])
def test_an_alarm_that_names_availability_hears_online_but_not_offline(count: int) -> None:
    home = Home(replace(DEAD, metric="online"))
    home.commit(write(home, "online", 1.0))
    assert len(home.wait(10 * MINUTE)) == 1
    home.commit(write(home, "online", *[0.0] * count))
    assert home.wait(SECOND) == []
    home.commit(write(home, "online", *[1.0] * count))
    assert len(home.wait(SECOND)) == 1


@pytest.mark.parametrize("count", [1, 20])
@pytest.mark.parametrize(
    ("topic", "is_heard"), [("board/state", False), ("board", False), ("other/state", True)]
)
def test_a_will_at_the_own_broker_is_known_by_its_topic(topic: str, count: int, *, is_heard: bool) -> None:
    home = Home(DEAD)
    home.commit(write(home, "state", 1.0))
    home.state.settings.serving = ServingNode(epoch=1)
    will = broker_pb2.MqttWill(client_id="board", message={"topic": topic})
    change = command_pb2.ChangeBroker(epoch=1, sequence=1, writer=1, changes=[{"set_will": will}])
    home.commit(command_pb2.Operation(change_broker=change))
    assert len(home.wait(10 * MINUTE)) == 1
    batch = home.state.write_operation(
        batch_of([Reading("board", "state", home.unix_ns + n, 0.0) for n in range(count)])
    )
    change = command_pb2.ChangeBroker(
        epoch=1, sequence=2, writer=1, changes=[{"delete_will": "board"}], readings=batch.write_batch
    )
    home.commit(command_pb2.Operation(change_broker=change))
    assert len(home.wait(SECOND)) == is_heard


Story = dict[int, str]
"""Readings by their minute, as `sensor metric value`, with commas between them. `#` is the number of the story."""


def every(minutes: range, readings: str) -> Story:
    return dict.fromkeys(minutes, readings)


def of_device(measured: str, announced: str, *, has_gateway: bool) -> dict[str, tuple[Story, list[str]]]:
    """Return the life of a healthy device and of one that dies, each with the sensors that fire in the end."""
    start = {0: f"{announced} 1, {measured} 20"}
    afterwards = {15: f"{announced} 0"} | every(range(20, 45, 5), f"{announced} {has_gateway:d}")
    return {
        f"{announced}, healthy": (start | every(range(5, 45, 5), f"{measured} 20"), []),
        f"{announced}, dead": (start | afterwards, measured.split()[:1]),
    }


STORIES = {
    **of_device("zigbee2mqtt/F# temperature", "zigbee2mqtt/F#/availability state", has_gateway=True),
    **of_device("zigbee2mqtt/F# temperature", "zigbee2mqtt/F# availability", has_gateway=True),
    **of_device("home/z2m/F# temperature", "home/z2m/F# availability", has_gateway=True),
    **of_device("zwave/Smoke#/128/0/level value", "zwave/Smoke#/status value", has_gateway=True),
    **of_device("tele/plug#/SENSOR ENERGY.Power", "tele/plug# LWT", has_gateway=False),
    **of_device("shed#/sensor/air state", "shed# status", has_gateway=False),
    **of_device("shellies/shellyht-AB# temperature", "shellies/shellyht-AB# online", has_gateway=False),
    **of_device("board# volts", "board# connected", has_gateway=False),
    "only online": ({0: "proxy# status 1"}, []),
    "only online at a gateway": (every(range(0, 25, 5), "zigbee2mqtt/F# availability 1"), []),
    "a reconnect at once": ({0: "proxy# status 1", 1: "proxy# status 0, proxy# status 1"}, []),
    "a reconnect later": ({0: "proxy# status 1", 25: "proxy# status 0, proxy# status 1"}, []),
    "flashed# five times": (every(range(5), "proxy# status 0, proxy# status 1"), []),
    "offline for good": ({0: "proxy# status 1", 15: "proxy# status 0"}, ["proxy#"]),
    "a job that goes on": (every(range(0, 45, 9), "backup# status 1"), []),
    "a job that stops": (every(range(0, 27, 9), "backup# status 1"), ["backup#"]),
    "an exit code that stops": ({0: "backup# status 0"}, ["backup#"]),
    "a fast heartbeat that stops": (every(range(5), ", ".join(["board# online 1"] * 4)), ["board#"]),
}


@pytest.mark.slow
async def test_dead_devices_and_stopped_heartbeats_fire_once_and_healthy_ones_never() -> None:
    numbered = list(enumerate(STORIES.values()))
    async with memory_node() as node:
        await node.commit(set_alarm(DEAD))
        for minute in range(45):
            said = [
                story[minute].replace("#", str(number)) for number, (story, _) in numbered if minute in story
            ]
            for reading in filter(None, ", ".join(said).split(", ")):
                names, _, value = reading.rpartition(" ")
                await send(node, names, value=float(value), is_from_mqtt=True)
            await node.wait(MINUTE)
        dead = [sensor.replace("#", str(number)) for number, (_, firing) in numbered for sensor in firing]
        assert sorted(events(node)) == [(sensor, True) for sensor in sorted(dead)]


@pytest.mark.parametrize("is_from_mqtt", [False, True])
@pytest.mark.parametrize("glob", ["jobs/backup", "jobs/*"])
@pytest.mark.parametrize(
    ("metric", "value"), [("status", 0.0), ("status", 1.0), ("connected", 0.0), ("availability", 1.0)]
)
async def test_a_heartbeat_named_like_availability_fires_when_it_stops_and_not_before(
    metric: str, value: float, glob: str, *, is_from_mqtt: bool
) -> None:
    async with memory_node() as node:
        await node.commit(set_alarm(replace(DEAD, sensor=glob)))
        for _ in range(3):
            await send(node, f"jobs/backup {metric}", value=value, is_from_mqtt=is_from_mqtt)
            await node.wait(9 * MINUTE)
        assert events(node) == []
        await node.wait(2 * MINUTE)
        assert events(node) == [("jobs/backup", True)]
        await send(node, f"jobs/backup {metric}", is_from_mqtt=is_from_mqtt)
        await node.wait(2 * SECOND)
        assert events(node)[1:] == [("jobs/backup", False)]


@pytest.mark.parametrize(
    ("globs", "series", "value", "is_from_mqtt"),
    [
        (("*", "*"), ["board online"], 1.0, False),
        (("*", "*"), ["board available"], 12.0, True),
        (("*", "*"), ["board online", "board volts"], 1.0, True),
        (("*", "online"), ["board online"], 1.0, True),
        (("board", "*"), ["board online"], 1.0, True),
    ],
)
async def test_one_reading_that_is_more_than_an_announcement_is_watched(
    globs: tuple[str, str], series: list[str], value: float, *, is_from_mqtt: bool
) -> None:
    async with memory_node() as node:
        await node.commit(set_alarm(replace(DEAD, sensor=globs[0], metric=globs[1])))
        await send(node, *series, value=value, is_from_mqtt=is_from_mqtt)
        await node.wait(11 * MINUTE)
        assert events(node) == [("board", True)]


@pytest.mark.parametrize(
    ("count", "length_ns", "is_heartbeat"),
    [
        (3, 10 * MINUTE - 1, False),
        (3, 10 * MINUTE, True),
        (3, 20 * MINUTE, True),
        (3, 20 * MINUTE + 1, False),
        (19, MINUTE, False),
        (20, MINUTE, True),
        (20, 380 * MINUTE, True),
        (20, 380 * MINUTE + 1, False),
    ],
)
def test_a_heartbeat_is_known_by_its_count_and_its_mean_gap(
    count: int, length_ns: int, *, is_heartbeat: bool
) -> None:
    home = Home(DEAD)
    times = [home.unix_ns - length_ns + n for n in range(count - 1)] + [home.unix_ns]
    operation = write_batch(home.state, [Reading("board", "online", time, 1.0) for time in times])
    operation.write_batch.is_from_mqtt = True
    home.commit(operation)
    series = home.state.find_series("board", "online")
    assert series is not None
    assert home.state.alarms.availability.is_announcement(series, DEAD.for_ns) is not is_heartbeat


def test_a_firing_announcement_is_revived_and_a_heartbeat_ends_with_its_next_beat() -> None:
    home = Home(DEAD)
    home.read(1.0, "tele/plug", "LWT")
    beats = [Reading("router", "connected", home.unix_ns - n * MINUTE, 1.0) for n in range(20)]
    home.commit(write_batch(home.state, beats))
    assert {event.sensor for event in home.wait(10 * MINUTE)} == {"tele/plug", "router"}
    devices = SilentDevices()
    firing = list(home.state.alarms.instances.values())
    assert devices.ensure_devices(home.state, firing, 0)
    assert [one.key[1] for one in devices.revived(home.state, firing, 0)] == ["tele/plug"]
    home.commit(write_batch(home.state, [Reading("router", "connected", home.unix_ns, 1.0)]))
    assert [(event.sensor, event.ringing) for event in home.wait(SECOND)] == [("router", False)]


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
    home = Home(replace(DEAD, sensor=globs[0], metric=globs[1]))
    for _ in range(4):
        readings = [Reading(*names, home.unix_ns + n, value) for n in range(count)]
        home.commit(write_batch(home.state, readings))
        assert home.wait(6 * MINUTE) == []
    assert [event.sensor for event in home.wait(4 * MINUTE)] == [names[0]]


def test_the_search_for_devices_does_not_wait_for_another_job_to_link_the_series() -> None:
    home = Home(DEAD)
    home.read(20.0)
    home.reopen()
    devices = SilentDevices()
    silences = list(home.state.alarms.instances.values())
    assert any(
        devices.ensure_devices(home.state, silences, 0) or not devices.search_some(home.state)
        for _ in range(9)
    )


@pytest.mark.slow
def test_a_device_revives_at_once_under_a_leader_whose_idle_time_was_lost() -> None:
    with cluster() as made:
        first, other = made.elect(), made.followers[0].member

        def read(sensor: str) -> None:
            operation = write_batch(first.core.state, [Reading(sensor, "POWER", made.clock.wall_ns(), 1.0)])
            if operation.write_batch.names:
                operation.write_batch.is_from_mqtt = True
            submit(made, operation)

        submit(made, set_alarm(replace(DEAD, for_ns=10 * SECOND)))
        read("stat/plug")
        read("tele/plug/SENSOR")
        made.run_for(40_000)
        instances = first.core.state.alarms.instances.values()
        assert [one.key[1] for one in instances if one.is_firing] == ["tele/plug/SENSOR"]
        made.restart(other.member_id)
        made.connect()
        for name in (other.name, first.member.name):
            made.run_for(500)
            made.leader.core.membership.leadership_transfer.begin(name)
            made.run_for(500)
            submit(made, put())
        read("stat/plug")
        made.run_for(3_000)
        assert made.leader is first
        assert [one.key[1] for one in instances if one.is_firing and one.is_bad] == []
