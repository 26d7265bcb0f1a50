"""A family of stray series leaves places for a new sensor, and the status says what happens."""

from __future__ import annotations

from unittest.mock import Mock

import pytest

from appliance.ingest.left_out import LeftOut
from appliance.ingest.named_rows import NamedRows
from appliance.node.status import series_problems
from appliance.state.operations import delete_series
from tests.memory_node import NOW_NS, MemoryNode, memory_node
from tests.mqtt.recording import received, recorder_for

pytestmark = pytest.mark.slow

LIMIT = 200
PHONE = "home/gateway/BTtoMQTT/7A{:010X}"


async def write(node: MemoryNode, *sensors: str) -> dict[str, int]:
    losses = await NamedRows().store(node, [((sensor, "rssi"), NOW_NS, 1.0) for sensor in sensors])
    return losses.counts


def warning(node: MemoryNode) -> str:
    return "".join(each.text for each in node.status().problems if each.code == "series_limit")


async def test_a_new_sensor_is_stored_after_mqtt_has_dropped_passing_phones() -> None:
    async with memory_node(series_max=LIMIT) as node:
        recorder = recorder_for(node, LeftOut(), ["#"], series_max=LIMIT)
        topics = [*map(PHONE.format, range(LIMIT)), "zigbee2mqtt/Cellar"]
        await recorder.record([received(0, 0, topic, b'{"a": 1}') for topic in topics])
        assert await node.readings("zigbee2mqtt/Cellar", "a")
        assert node.state.series_count == LIMIT * 9 // 10 + 1
        (dropped,) = recorder.converter.problems()
        assert "no series was left for 20 values" in dropped.text
        assert PHONE.format(LIMIT - 1) in dropped.text
        assert "zigbee2mqtt/Cellar" not in dropped.text
        assert "180 are like 'home/gateway/BTtoMQTT/#'" in warning(node)
        await node.commit(delete_series("home/*", "*"))
        assert (warning(node), recorder.converter.problems()) == ("", [])


async def test_a_batch_loses_only_the_series_of_the_family_that_filled_the_limit() -> None:
    async with memory_node(series_max=LIMIT) as node:
        assert await write(node, *map(PHONE.format, range(LIMIT + 5)), "cellar") == {"refused": 5}
        recorder = recorder_for(node, LeftOut(), ["#"], series_max=LIMIT)
        await recorder.record([received(0, 0, "zigbee2mqtt/Attic", b'{"rssi": 1}')])
        assert await node.readings("cellar", "rssi")
        assert await node.readings("zigbee2mqtt/Attic", "rssi")


async def test_the_status_warns_earlier_if_one_family_has_most_series() -> None:
    async with memory_node(series_max=LIMIT) as node:
        await write(node, *map(PHONE.format, range(LIMIT // 2 - 1)))
        assert not warning(node)
        await write(node, "cellar")
        assert "there are 100, the limit is 200; about 99 are like 'home/gateway/BTtoMQTT/#'" in warning(node)
        await node.commit(delete_series("*", "*"))
        await write(node, *("x" * length for length in range(1, 160)))
        assert not warning(node)
        await write(node, "cellar")
        assert "there are 160, the limit is 200; at the limit" in warning(node)


async def test_the_status_names_no_filter_that_matches_one_sensor_of_many() -> None:
    async with memory_node(series_max=LIMIT) as node:
        await write(node, *(f"sensor-{number}" for number in range(LIMIT)))
        assert "about 200 are like the sensor 'sensor-199', and no filter" in warning(node)


async def test_the_status_does_not_sample_again_for_each_new_series(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(series_problems, "SAMPLINGS_PER_LIMIT", 10)
    monkeypatch.setattr(series_problems, "filter_like", proposed := Mock(return_value="home/#"))
    async with memory_node(series_max=LIMIT) as node:
        problems = series_problems.SeriesProblems()
        for count in (160, 161, 180):
            await write(node, *map(PHONE.format, range(count)))
            assert (
                f"there are {count}, the limit is 200; about {count} are"
                in problems.problems(node.state)[0].text
            )
        assert proposed.call_count == 2


async def test_many_stray_families_do_not_lock_out_named_devices() -> None:
    async with memory_node(series_max=1_000) as node:
        await write(node, *map(PHONE.format, range(880)), *(f"z/{'x' * size}" for size in range(1, 21)))
        recorder = recorder_for(node, LeftOut(), ["#"], series_max=1_000)
        topics = [*(f"{model}/{number}" for model in "abc" for number in range(80)), "z/Cellar"]
        await recorder.record([received(0, 0, topic, b'{"a": 1}') for topic in topics])
        assert not await node.readings("c/79", "a")
        assert await node.readings("z/Cellar", "a")
