"""The names of series that begin while the serving node has no majority."""

from __future__ import annotations

import asyncio

import pytest

from appliance.ingest.left_out import LeftOut
from appliance.ingest.spool.merger import SpoolMerger
from appliance.mqtt.broker.commits.backlog import ItemKind
from appliance.mqtt.broker.commits.spooling import Majority
from appliance.state.descriptions.assignments import NO_ASSIGNMENT
from appliance.times.nanoseconds import SECOND_NS
from appliance.times.time_slice import finish
from tests.memory_node import NOW_NS, until
from tests.mqtt.recording import House, received, serving, values_of
from tests.system.browser.discovered_house import payload_of

pytestmark = pytest.mark.slow


def board(name: str, value: int) -> dict:
    return {"device_id": name, "ts": NOW_NS // SECOND_NS - 100 + value, "t": value}


def take(period, content: dict, kind: ItemKind = ItemKind.AT_LEAST_ONCE) -> None:
    rows = finish(period.converter.convert(received(0, 1, "s", payload_of(content))))
    period.committer.add((), rows, True, kind)


def notice_the_loss(node, period) -> None:
    while period.committer.majority is Majority.PRESENT:
        node.clock.skipped_ns += SECOND_NS
        period.committer.check_majority()


async def settled(node, period) -> dict[str, list[float]]:
    period.committer.check_majority()
    merger = SpoolMerger(node.core, period._spool, lambda _: None, lambda _: None)
    await until(lambda: period._spool.is_empty and period.committer.is_idle)
    merger.stop()
    await asyncio.gather(*(task for task in asyncio.all_tasks() if task.get_name() == "mqtt feeds"))
    return {sensor: await values_of(node, sensor, "t") for sensor, _ in list(node.state.series_names())}


@pytest.mark.parametrize("kind", [ItemKind.AT_LEAST_ONCE, ItemKind.EXACTLY_ONCE])
@pytest.mark.parametrize("is_noticed_first", [True, False])
async def test_a_new_series_begins_as_a_twin_and_stays_there(node, kind, is_noticed_first: bool) -> None:
    async with serving(node, LeftOut(), ()) as period:
        with node.without_majority():
            if is_noticed_first:
                notice_the_loss(node, period)
            for value, name in enumerate(("freezer", "kitchen", "freezer")):
                take(period, board(name, value), kind)
            notice_the_loss(node, period)
            take(period, board("hall", 3), kind)
        period.committer.check_majority()
        take(period, board("freezer", 4), kind)
        assert await settled(node, period) == {
            "s@id:freezer": [0, 2, 4],
            "s@id:kitchen": [1],
            "s@id:hall": [3],
        }
        assert node.state.descriptions.assignments.get(("s", "t")) == NO_ASSIGNMENT


async def test_readings_that_were_submitted_and_refused_are_stored_once(node) -> None:
    async with serving(node, LeftOut(), ()) as period:
        with node.without_majority():
            take(period, board("freezer", 0))
            await until(lambda: period.committer.problem)
            notice_the_loss(node, period)
            take(period, board("kitchen", 1))
        node.clock.skipped_ns += SECOND_NS
        assert await settled(node, period) == {"s@id:freezer": [0], "s@id:kitchen": [1]}


async def test_a_device_stays_in_its_twin_although_its_assignment_was_committed_after_all(node) -> None:
    house = House(node)
    await house.send(("s", board("freezer", 0)), ("s@id:freezer", {"ts": NOW_NS // SECOND_NS - 99, "t": 1}))
    await house.send(("s", board("freezer", 2)))
    assert await values_of(node, "s@id:freezer", "t") == [1, 2]


async def test_a_series_of_the_state_keeps_its_name(node) -> None:
    await House(node).send(("s", {"ts": NOW_NS // SECOND_NS - 200, "t": -1}))
    async with serving(node, LeftOut(), ()) as period:
        with node.without_majority():
            notice_the_loss(node, period)
            take(period, board("freezer", 0))
        assert await settled(node, period) == {"s": [-1, 0]}
