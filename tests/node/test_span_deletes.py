"""Deletes of a span of time that fail, or race with writes and with each other."""

from __future__ import annotations

import asyncio
import math
from functools import partial

import pytest

from appliance.errors import ConditionFailed, Overloaded
from appliance.names.policies import Policy, RollUp
from appliance.node import span_deletes
from appliance.node.span_deletes import TRIES_MAX, delete_span
from appliance.node.together import SERIES_AT_ONCE
from appliance.state.retention.policies import set_policy
from appliance.tsdb.encoding.chunks import Span
from appliance.tsdb.series.stats import NOTHING_WRITTEN
from tests.memory_node import MemoryNode, memory_node, until
from tests.state.fakes import write

HOUR = 3_600_000_000_000


async def times(node: MemoryNode, metric: str) -> list[int]:
    return list(await node.readings("s", metric))


async def roll_up(node: MemoryNode) -> dict[int, float]:
    """Return the hourly means after retention has done all its work."""
    await node.commit(set_policy(Policy("*", "*", 0, (RollUp(HOUR, 0),))))
    node.pass_time(HOUR)
    series = node.state.find_series("s", "m")
    policy = node.state.retention.policies.find("s", "m")

    def is_done() -> bool:
        return all(start == NOTHING_WRITTEN for _, start in node.state.retention.unrolled(series, policy))

    await until(is_done)
    return await node.readings("s", "m@1h.mean")


async def test_a_delete_that_fails_leaves_no_hole_in_the_roll_up(node: MemoryNode) -> None:
    await node.store("s", "m", {1: 1.0, 2: 98.0, 3: 3.0})
    await roll_up(node)
    node.write_errors.extend([None, Overloaded("busy")])
    with pytest.raises(Overloaded):
        await delete_span(node, "s", "m", Span(2, 2), deadline_ns=None)
    assert await roll_up(node) == {0: 34.0}


def write_before_deletes(node: MemoryNode, count: int) -> None:
    """Let a sensor write a new reading just before each of the next deletes."""
    submit = node.submit
    new_times = list(range(10, 10 + count))

    def submit_second(operation, tell, *, deadline_ns, **_):
        if new_times:
            submit(write([new_times.pop(0)], [0.5]), lambda _: None, deadline_ns=None)
        submit(operation, tell, deadline_ns=deadline_ns)

    node.submit = submit_second


async def test_a_delete_is_retried_after_a_concurrent_write(node: MemoryNode) -> None:
    await node.commit(write([1, 5, 9], [1.0, 5.0, 9.0]))
    write_before_deletes(node, 2)
    deleted = await delete_span(node, "s", "m", Span(5, 99), deadline_ns=None)
    assert (await times(node, "m"), deleted.reading_count) == ([1], 4)


async def test_the_oldest_readings_of_a_series_that_is_written_constantly_are_deleted(
    node: MemoryNode,
) -> None:
    await node.commit(write([1, 5, 9], [1.0, 5.0, 9.0]))
    write_before_deletes(node, 2 * TRIES_MAX)
    deleted = await delete_span(node, "s", "m", Span(0, 5), deadline_ns=None)
    assert (await times(node, "m"), deleted.reading_count) == ([9, 10], 2)


@pytest.mark.parametrize(("last", "count"), [(2, 2), (3, 3), (4, 4), (5, 4), (7, 5)])
async def test_nan_is_deleted_and_is_counted_unless_the_span_has_many_readings(
    node: MemoryNode, monkeypatch: pytest.MonkeyPatch, last: int, count: int
) -> None:
    monkeypatch.setattr(span_deletes, "RECOUNTED_READINGS_MAX", 4)
    await node.commit(
        write([1, 2, 3, 4, 5, 6, 7, 8], [math.nan, math.nan, 3.0, 4.0, 5.0, 6.0, 7.0, math.nan])
    )
    deleted = await delete_span(node, "s", "m", Span(1, last), deadline_ns=None)
    assert (await times(node, "m"), deleted.reading_count) == (list(range(last + 1, 9)), count)


async def test_a_long_span_of_nan_is_deleted_without_reading_all_of_it(node: MemoryNode) -> None:
    count = 150_000
    for begin in range(0, count, 50_000):
        await node.commit(write(list(range(begin, begin + 50_000)), [math.nan] * 50_000))
    await node.commit(write([count], [1.0]))
    deleted = await delete_span(node, "s", "m", Span(0, count - 1), deadline_ns=None)
    assert (await times(node, "m"), deleted.reading_count) == ([count], 100_000)


async def test_a_delete_gives_up_on_a_series_that_is_written_constantly(node: MemoryNode) -> None:
    await node.commit(write([1, 5, 9], [1.0, 5.0, 9.0]))
    write_before_deletes(node, 2 * TRIES_MAX)
    with pytest.raises(ConditionFailed, match="written to meanwhile"):
        await delete_span(node, "s", "m", Span(5, 99), deadline_ns=None)
    assert len(await times(node, "m")) == 3 + TRIES_MAX


@pytest.mark.slow
@pytest.mark.parametrize("values", [[1.0, 2.0, 3.0, 4.0], ["a", "b", "c", "d"]], ids=["numbers", "texts"])
@pytest.mark.parametrize(
    "deleted", [(3, 4), (4, 3), (1, 2), (2, 1), (2, 3, 4), (4, 1, 3), (1, 2, 3, 4)], ids=str
)
async def test_deletes_at_once_leave_the_ends_of_the_readings_that_stay(
    node: MemoryNode, values: list, deleted: tuple[int, ...]
) -> None:
    readings = dict(enumerate(values, 1))
    await node.store("s", "m", readings)
    await asyncio.gather(*(delete_span(node, "s", "m", Span(at, at), deadline_ns=None) for at in deleted))
    left = [at for at in readings if at not in deleted]
    ends = [(one.first_time, one.last_time) for one in node.state.series("s", "m", include_text=True)]
    assert ends == ([(left[0], left[-1])] if left else [])
    latest = node.state.latest("s", "m", include_text=True)
    assert [one.value for one in latest] == [readings[at] for at in left[-1:]]


async def test_a_delete_is_counted() -> None:
    async with memory_node() as node:
        await node.commit(write([1, 5, 9], [1.0, 5.0, 9.0]))
        await delete_span(node, "s", "m", Span(9, 9), deadline_ns=None)
        assert (await times(node, "m"), node.state.delete_count("s", "m")) == ([1, 5], 1)


@pytest.mark.slow
async def test_all_series_are_listed_once_however_many_match(
    node: MemoryNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    for place in range(30):
        await node.commit(write([1, 5], [1.0, 5.0], f"s{place}"))
    listed: list[tuple[str, str]] = []
    begin_series = node.state.begin_series

    def counted(sensor: str, metric: str, *, include_text: bool = False) -> object:
        listed.append((sensor, metric))
        return begin_series(sensor, metric, include_text=include_text)

    monkeypatch.setattr(node.state, "begin_series", counted)
    deleted = await delete_span(node, "*", "m", Span(5, 9), deadline_ns=None)
    assert deleted.series_count == 30
    assert [names for names in listed if "*" in names] == [("*", "m*")]


async def test_the_deletes_of_several_series_wait_for_their_commits_together(node: MemoryNode) -> None:
    for place in range(2 * SERIES_AT_ONCE):
        await node.commit(write([1, 5], [1.0, 5.0], f"s{place}"))
    submit, held = node.submit, []
    node.submit = lambda *arguments, **options: held.append(partial(submit, *arguments, **options))
    deleting = asyncio.create_task(delete_span(node, "*", "m", Span(5, 9), deadline_ns=None))
    await until(lambda: len(held) == SERIES_AT_ONCE)
    node.submit = submit
    for release in held:
        release()
    assert (await deleting).reading_count == 2 * SERIES_AT_ONCE
