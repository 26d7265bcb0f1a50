"""Silent series of alarms on values: in a cluster, and on recorded readings."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from pathlib import Path
from unittest.mock import patch

import numpy as np
import pytest

from appliance.node.reads import device_series, liveness
from appliance.node.status import silent_values
from appliance.replication.status import Problem
from appliance.state.alarms.operations import note_silences_notified, set_alarm, set_alarm_target
from appliance.state.alarms.rules import Condition, Rule
from appliance.times.nanoseconds import HOUR_NS, SECOND_NS
from raftberry.internal.v1.command_pb2 import Operation
from tests.alarms.clusters import PHONE
from tests.memory_node import NOW_NS, MemoryNode, memory_cluster, memory_node
from tests.node.reads.replaying import replay
from tests.virtual_loop import in_virtual_time

pytestmark = pytest.mark.slow

MINUTE_NS = 60 * SECOND_NS
RECORDED = Path(__file__).parents[2] / "data/real-sensors"


@pytest.fixture(autouse=True)
def short_steps(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(silent_values, "STEP_S", 1)
    monkeypatch.setattr(silent_values, "aligned_delay_s", float)


async def watch_dead(node: MemoryNode, *sensors: str) -> None:
    for sensor in sensors:
        await node.store(sensor, "t", {NOW_NS - age * MINUTE_NS: -18.0 for age in range(60, 80)})
    await node.commit(set_alarm_target(PHONE))
    await node.commit(set_alarm(Rule("thaw", "*", "t", Condition.ABOVE)))


def blind_alarms(node: MemoryNode) -> list[str]:
    return [one.subject for one in node.status().problems if one.code == "alarm_sensor_silent"]


async def notes(nodes: Sequence[MemoryNode]) -> list[str]:
    await asyncio.sleep(6 * silent_values.STEP_S)
    return [
        message.note.removesuffix(f"\n{silent_values.HINT}")
        for node in nodes
        for message in node.outbox.messages
    ]


@in_virtual_time
async def test_the_next_leader_repeats_nothing_and_sends_the_all_clear(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(silent_values, "END_AFTER_NS", 0)
    async with memory_cluster(3) as nodes:
        first, second, _ = nodes
        await watch_dead(first, "freezer")
        assert await notes(nodes) == ["Alarm thaw cannot fire: freezer T has been silent for 1 h"]
        assert all(blind_alarms(node) for node in nodes)
        await first.transfer_leadership(second.name, deadline_ns=None)
        assert len(await notes(nodes)) == 1
        await second.store("freezer", "t", {NOW_NS: -18.0})
        assert await notes([second]) == ["Alarm thaw can fire again: freezer T is back"]
        assert len(await notes(nodes)) == 2


@in_virtual_time
async def test_the_steps_of_a_pass_make_one_message_and_then_nothing_is_written(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(silent_values, "STEP_SERIES", 10)
    async with memory_node() as node:
        await watch_dead(node, *map(str, range(silent_values.LINES_MAX + 3)))
        (note,) = await notes([node])
        assert note.endswith("\nand 3 more")
        index = node.state.position.index
        await node.wait(MINUTE_NS)
        assert await notes([node]) == [note]
        assert node.state.position.index == index


@in_virtual_time
async def test_an_outage_of_mqtt_excuses_only_its_own_sensors() -> None:
    async with memory_node() as node:
        node.other_problems.append(lambda: [Problem("source_not_reached", "refused")])
        await node.commit(Operation(set_feeds={"feeds": [{"sensor": "plug", "metric": "t", "topics": "a"}]}))
        await watch_dead(node, "freezer", "plug")
        assert await notes([node]) == ["Alarm thaw cannot fire: freezer T has been silent for 1 h"]
        await pass_minutes(node, 2)
        node.other_problems.pop()
        await pass_minutes(node, 4)
        assert not any("plug" in note for note in await notes([node]))
        await pass_minutes(node, 2)
        assert "plug T has been silent" in (await notes([node]))[-1]


async def pass_minutes(node: MemoryNode, count: int) -> None:
    for _ in range(count):
        await node.wait(MINUTE_NS)
        await asyncio.sleep(silent_values.STEP_S)


@in_virtual_time
async def test_dead_series_are_not_read_again_and_a_reading_counts_at_once() -> None:
    async with memory_node() as node:
        await watch_dead(node, *map(str, range(10)))
        await notes([node])
        with patch.object(liveness, "SeriesReader") as read:
            await notes([node])
        assert not read.called
        await node.store("7", "t", {NOW_NS: -18.0})
        await pass_minutes(node, 1)
        assert (await notes([node]))[1:] == ["Alarm thaw can fire again: 7 T is back"]


@in_virtual_time
async def test_siblings_are_searched_once_and_not_for_a_series_that_reports_in_time() -> None:
    async with memory_node() as node:
        await node.store("room", "t", {NOW_NS - age * HOUR_NS: 20.0 for age in range(48)})
        with patch.object(device_series, "capture", side_effect=device_series.capture) as searched:
            for _ in range(2):
                assert await node.silence_of("room", "t") is None
                await node.wait(HOUR_NS)
            assert searched.call_count == 0
            await node.wait(10 * HOUR_NS)
            for _ in range(2):
                assert (await node.silence_of("room", "t")).cause == "overdue"
            assert searched.call_count == 1


@in_virtual_time
async def test_a_silence_that_an_older_version_announced_ends_only_with_a_reading() -> None:
    async with memory_node() as node:
        await watch_dead(node)
        await node.store("freezer", "t", {NOW_NS - HOUR_NS: -18.0})
        await node.commit(note_silences_notified([("thaw", "freezer", "t")], PHONE.name, is_silent=True))
        assert await notes([node]) == []
        await node.store("freezer", "t", {NOW_NS: -18.0})
        assert await notes([node]) == ["Alarm thaw can fire again: freezer T is back"]


@pytest.mark.parametrize(("step_h", "is_read"), [(1, False), (24, True)])
async def test_a_page_marks_a_series_that_has_stopped_without_reading_it(step_h: int, is_read: bool) -> None:
    async with memory_node() as node:
        await node.store("room", "t", {NOW_NS - (30 + age * step_h) * HOUR_NS: 20.0 for age in range(9)})
        with patch.object(liveness, "read_pauses", wraps=liveness.read_pauses) as read:
            silence = await node.silence_of("room", "t", is_age_enough=True)
        assert (read.called, silence is None) == (is_read, is_read)


@pytest.mark.parametrize(("age_min", "is_read"), [(20, False), (40, True)])
async def test_a_page_reads_no_series_that_keeps_its_mean_interval(age_min: int, is_read: bool) -> None:
    async with memory_node() as node:
        await node.store("room", "t", {NOW_NS - (age_min + 15 * age) * MINUTE_NS: 20.0 for age in range(20)})
        with patch.object(liveness, "read_pauses", wraps=liveness.read_pauses) as read:
            assert await node.silence_of("room", "t") is None
        assert read.called == is_read


async def overdue_gaps(metric: str, times: list[int], values: list[float], batch_ns: int = 0) -> list[int]:
    """Replay readings, and return the minutes of each gap during which the node is certain of a silence."""
    shifted = np.array(times) - times[0] + NOW_NS
    async with memory_node() as node:
        reported = await replay(node, metric, shifted, np.array(values), batch_ns)
    return [(times[index] - times[index - 1]) // MINUTE_NS for index in reported]


@pytest.mark.parametrize(
    ("metric", "minutes", "outages"),
    [
        pytest.param("temperature", [1] * 6 + [9, 1, 45, 1, 20, 1, 90], [9, 45, 20, 90], id="dying battery"),
        pytest.param("temperature", [60] * 6 + [600, 900, 700], [600, 900, 700], id="single readings"),
        pytest.param("temperature", [1] * 9 + [30] * 8, [30] * 3, id="a longer interval is learned"),
        pytest.param("temperature", ([1] * 6 + [54]) * 6, [54] * 3, id="a schedule is learned"),
        pytest.param("temperature", [1, 1, 1, 20, 1, 1, 1, 50, 1, 1, 300], [], id="never a timer"),
        pytest.param("energy", [1] * 6 + [9, 1, 45, 1, 300], [], id="a meter rests"),
    ],
)
async def test_outages_do_not_disprove_a_timer(metric: str, minutes: list[int], outages: list[int]) -> None:
    times = np.cumsum([0, *minutes]) * MINUTE_NS
    assert await overdue_gaps(metric, times.tolist(), np.linspace(20, 21, len(times)).tolist()) == outages


@pytest.mark.long
@pytest.mark.parametrize(
    ("name", "outages"),
    [
        ("ambient_temperature_system_failure", [1920, 2880, 9600, 5760, 4260, 1800, 900, 10440]),
        # Detectors on a road send nothing while no car passes.
        ("speed_7578", []),
        ("speed_t4013", [5061]),
        ("TravelTime_387", []),
    ],
)
async def test_recorded_sensors_are_overdue_only_in_their_outages(name: str, outages: list[int]) -> None:
    times, values = np.loadtxt(RECORDED / f"{name}.csv", str, delimiter=",", skiprows=1, unpack=True)
    times_ns = times.astype("datetime64[ns]").astype(np.int64)
    assert await overdue_gaps(name, times_ns.tolist(), values.astype(float).tolist()) == outages
    in_batches = await overdue_gaps(name, times_ns.tolist(), values.astype(float).tolist(), 3 * HOUR_NS)
    assert in_batches == outages


@pytest.mark.parametrize(("reading_count", "is_overdue"), [(5, False), (6, True)])
@in_virtual_time
async def test_a_series_is_read_only_if_it_has_enough_readings_to_show_an_interval(reading_count, is_overdue):
    async with memory_node() as node:
        ages = range(60, 60 + reading_count)
        await node.store("freezer", "t", {NOW_NS - age * MINUTE_NS: -18.0 for age in ages})
        with patch.object(liveness, "read_pauses", wraps=liveness.read_pauses) as read:
            silence = await node.silence_of("freezer", "t")
        assert (silence is not None, read.called) == (is_overdue, is_overdue)
