"""Each turn of the loop handles only a slice of the series, however many there are. Counted, not timed."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from types import SimpleNamespace
from typing import Any, cast

import numpy as np
import pytest

from appliance.api import convert
from appliance.api.services import key_value
from appliance.api.services.key_value import KeyValueService
from appliance.limits import APPLY_BYTES_MAX, KIB, MESSAGE_BYTES_MAX, VALUE_BYTES_MAX
from appliance.model import ValueType
from appliance.names.policies import Policy
from appliance.node import yielding
from appliance.node.access.access import Everyone
from appliance.node.reads import watches
from appliance.node.reads.scan import capture
from appliance.node.status.loop_latency import LONG_NS, PERIOD_NS, LoopLatency
from appliance.replication.options import DROP_OLDEST, NodeOptions
from appliance.replication.retention import keeper as retention
from appliance.state import KeyRecord, StateMachine
from appliance.state.operations import delete_key, delete_series, encode_columns, write_readings
from appliance.state.retention.policies import set_policy
from appliance.times.nanoseconds import SECOND_NS
from appliance.tsdb.compaction.oldest_readings import Drop
from appliance.tsdb.query.spec import QuerySpec
from appliance.tsdb.series import stats
from appliance.tsdb.series import table as series_table
from appliance.tsdb.series.capture import NAMES_PER_STEP
from appliance.tsdb.series.stats import GROUPS_PER_STEP, FrozenStats
from appliance.tsdb.series.table import SeriesTable
from appliance.util.capture import CAPTURED_PER_STEP
from raftberry.internal.v1 import command_pb2
from raftberry.v1 import key_value_pb2
from tests.memory_node import MemoryNode
from tests.replication.harness import cluster, put
from tests.state.fakes import Cluster

SERIES = 4 * CAPTURED_PER_STEP + 5
OPTIONS = NodeOptions(retention_interval_ns=SECOND_NS)


@pytest.fixture(autouse=True)
def yield_after_every_step(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(yielding, "SLICE_NS", 0)


def write_all(count: int = SERIES, time: int = 1) -> command_pb2.Operation:
    return write_readings(
        encode_columns(f"s{number:04}", "m", np.array([time]), np.array([1.5]), value_type=ValueType.FLOAT)
        for number in range(count)
    )


@contextmanager
def counted(
    owner: type, name: str, monkeypatch: pytest.MonkeyPatch, turn: Callable[[], int]
) -> Iterator[Counter[int]]:
    """Count the calls of a method in each turn."""
    calls: Counter[int] = Counter()
    real = getattr(owner, name)

    def counting(*arguments: object, **named: object) -> object:
        calls[turn()] += 1
        return real(*arguments, **named)

    with monkeypatch.context() as patched:
        patched.setattr(owner, name, counting)
        yield calls


class LoopTurns:
    """Counts the turns of the loop."""

    def __init__(self) -> None:
        self.count = 0
        self._next()

    def _next(self) -> None:
        self.count += 1
        self._handle = asyncio.get_running_loop().call_soon(self._next)

    def close(self) -> None:
        self._handle.cancel()


@pytest.mark.slow
async def test_reads_of_many_series_take_a_slice_per_turn_and_show_one_moment(
    node: MemoryNode,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    turns = LoopTurns()
    await node.commit(write_all())
    state = node.state
    looks: Counter[int] = Counter()

    def is_visible(_sensor: str, _metric: str) -> bool:
        looks[turns.count] += 1
        return True

    with counted(FrozenStats, "copy_some", monkeypatch, lambda: turns.count) as copies:
        running = asyncio.create_task(node.query(QuerySpec("s*", "*", is_visible=is_visible)))
        latest = state.begin_latest("*", "")
        assert not latest.capture_some()
        await node.commit(write_all(SERIES + 3, time=2))
        await node.commit(delete_series("*7", "*"))
        result = await running
        found = [chunk async for chunks in result for chunk in chunks]
        await result.aclose()
    assert [chunk.sensor for chunk in found] == [f"s{number:04}" for number in range(SERIES)]
    assert {chunk.times.tolist()[0] for chunk in found} == {1}
    assert sum(looks.values()) == SERIES
    assert max(looks.values()) <= NAMES_PER_STEP
    assert max(copies.values()) <= 2, "one for each read"
    await capture(latest)
    assert [one.time for one in latest.results()] == [1] * SERIES
    turns.close()


@pytest.mark.parametrize("limit", [0, 3])
async def test_keys_are_read_and_sent_a_slice_per_turn_and_show_one_moment(
    limit: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    held, turns = Cluster(), LoopTurns()
    names = [f"k{number:04}" for number in range(SERIES)]
    held.apply(*(put(name, b"1") for name in names))
    looks: Counter[int] = Counter()
    made: Counter[int] = Counter()
    fill = convert.fill_key_value

    class Reader(Everyone):
        def check_keys_read(self) -> Callable[[str], bool]:
            return self.may_read

        def may_read(self, key: str) -> bool:
            looks[turns.count] += 1
            return key >= names[CAPTURED_PER_STEP + 9]

    async def barrier(*_: object, **__: object) -> None: ...

    def counting(*arguments: Any) -> None:
        made[turns.count] += 1
        fill(*arguments)

    monkeypatch.setattr(key_value, "present_caller", Reader)
    monkeypatch.setattr(convert, "fill_key_value", counting)
    monkeypatch.setattr(key_value, "KEYS_PER_MESSAGE", 100)
    service: Any = KeyValueService(cast(Any, SimpleNamespace(state=held.state, read_barrier=barrier)))
    request = key_value_pb2.ListRequest(limit=limit)
    responses = []

    async def read() -> None:
        async for response in service.List(request, SimpleNamespace(time_remaining=lambda: None)):
            responses.append(response)
            await asyncio.sleep(0)

    position = held.state.position
    reading = asyncio.create_task(read())
    while not looks:
        await asyncio.sleep(0)
    held.apply(put(names[-1], b"2"), put("k9999", b"2"), delete_key(names[-2]), put(names[140], b"2"))
    await reading
    found = [(one.key, one.value) for response in responses for one in response.key_values]
    assert found == [(name, b"1") for name in names[CAPTURED_PER_STEP + 9 :][: limit or SERIES]]
    assert {(response.index, response.term) for response in responses} == {(position.index, position.term)}
    assert max(looks.values()) <= CAPTURED_PER_STEP
    assert sum(looks.values()) == (2 * CAPTURED_PER_STEP if limit else SERIES)
    assert max(made.values()) <= 100
    turns.close()


def test_the_memory_of_many_deleted_series_is_released(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(series_table, "ROWS_PACKED_MIN", SERIES - 1)
    with cluster(size=1) as made:
        leader = made.elect()
        leader.core.submit(write_all(), made.clock.now_ns + 10**10, lambda _: None)
        made.run_for(50)
        state = leader.core.state
        table: SeriesTable = state._tables.series
        for pattern, rows in (("s0001", SERIES), ("s*", 0)):
            state.apply(state.position.index + 1, state.position.term, _entry(delete_series(pattern, "*")))
            leader.core.scheduler.wake_all()
            made.run_jobs(leader)
            assert table.stats.count == rows
        assert (state.series_count, state.reading_count) == (0, 0)


async def test_a_cancelled_query_releases_its_moment(
    node: MemoryNode,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(stats, "GROUP_BITS", 1)
    await node.commit(write_all())
    running = asyncio.create_task(node.query(QuerySpec("*", "*")))
    await asyncio.sleep(0)
    table: SeriesTable = node.state._tables.series
    assert table.stats._copies
    running.cancel()
    await asyncio.gather(running, return_exceptions=True)
    assert not table.stats._copies


def test_a_checkpoint_of_many_series_captures_a_slice_per_turn(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(stats, "GROUP_BITS", 1)
    with cluster(size=1) as made:
        leader = made.elect()
        leader.core.submit(write_all(), made.clock.now_ns + 10**10, lambda _: None)
        made.run_for(50)
        told: list[object] = []
        with counted(FrozenStats, "copy_group", monkeypatch, lambda: leader.run_count) as calls:
            leader.core.checkpoint(told.append)
            made.run_for(50)
        assert told == [leader.core.state.position]
        assert sum(calls.values()) == SERIES // 2 + 1
        assert max(calls.values()) <= GROUPS_PER_STEP


@pytest.mark.slow
def test_a_checkpoint_contains_the_state_at_its_beginning(monkeypatch: pytest.MonkeyPatch) -> None:
    with cluster(size=1) as made:
        leader = made.elect()
        core = leader.core
        core.submit(write_all(), made.clock.now_ns + 10**10, lambda _: None)
        made.run_for(50)
        expected, position = core.state.hash(core.store.snapshot()), core.state.position
        leader.workers.is_stalled = True
        core.checkpoint(lambda _: None)
        made.run_jobs(leader)
        leader.workers.is_stalled = False
        core.state.apply(position.index + 1, position.term, _entry(write_all(SERIES, time=2)))
        for _ in range(SERIES // CAPTURED_PER_STEP + 2):
            made.run_jobs(leader)
            leader.workers.run()
        with core.store.snapshot() as reader:
            restored = StateMachine.restore(reader)
        assert restored.position == position
        assert restored.hash(core.store.snapshot()) == expected


def _entry(operation: command_pb2.Operation) -> bytes:
    return command_pb2.Command(format=1, operations=[operation]).SerializeToString()


@pytest.mark.parametrize("by", ["age", "size"])
def test_retention_drops_a_few_series_per_entry(by: str, monkeypatch: pytest.MonkeyPatch) -> None:
    quota = NodeOptions(retention_interval_ns=SECOND_NS, when_full=DROP_OLDEST)
    with cluster(size=1, options=OPTIONS if by == "age" else quota) as made:
        leader = made.elect()
        now = made.clock.wall_ns()
        for time in (now - 100 * 3_600 * SECOND_NS, now):
            leader.core.submit(write_all(100, time=time), made.clock.now_ns + 10**10, lambda _: None)
            made.run_for(50)
        drops: list[int] = []
        real = retention.drop_readings

        def dropping(names: list[tuple[str, str, int]]) -> command_pb2.Operation:
            drops.append(len(names))
            return real(names)

        monkeypatch.setattr(retention, "drop_readings", dropping)
        if by == "age":
            policy = set_policy(Policy("*", "*", 3_600 * SECOND_NS))
            leader.core.submit(policy, made.clock.now_ns + 10**10, lambda _: None)
        else:
            keeper = leader.core.retention.keeper
            keeper._work.evicted_drops = [Drop(f"s{number:04}", "m", now) for number in range(100)]
            keeper._job.wake()
        made.run_for(5_000)
        assert sum(drops) == 100
        assert max(drops) <= retention.DROPS_PER_ENTRY
        firsts = {series.first_time for series in leader.core.state.series("", "")}
        assert min(firsts) > now - 2 * 3_600 * SECOND_NS  # type: ignore[type-var, operator]


@pytest.mark.slow
def test_a_tick_applies_a_bounded_number_of_entries(monkeypatch: pytest.MonkeyPatch) -> None:
    with cluster() as made:
        leader = made.elect()
        behind = made.followers[0]
        pair = leader.core.me.member_id, behind.core.me.member_id
        made.disconnect(*pair)
        for number in range(40):
            leader.core.submit(put(f"k{number}", bytes(4 * KIB)), made.clock.now_ns + 10**10, lambda _: None)
            made.run_for(20)
        made.connect()
        with counted(StateMachine, "apply", monkeypatch, lambda: behind.run_count) as applied:
            made.run_for(500)
        assert behind.core.state.position == leader.core.state.position
        assert 1 < max(applied.values()) <= 2 * APPLY_BYTES_MAX // (4 * KIB)


async def test_each_turn_wakes_some_watchers_and_all_are_woken(
    node: MemoryNode,
) -> None:
    turns = LoopTurns()
    await node.commit(put())
    after = node.core.state.position.index
    first_seen: Counter[int] = Counter()

    async def follow() -> list[int]:
        found, watch = [], node.watches.watch(after)
        for _ in range(3):
            found.append((await anext(watch)).index)
            first_seen[turns.count] += len(found) == 1
        await watch.aclose()  # type: ignore[attr-defined]
        return found

    tasks = [asyncio.create_task(follow()) for _ in range(10 * watches.WAKES_PER_ITERATION)]
    await asyncio.sleep(0)
    for _ in range(3):
        await node.commit(put())
    expected = [after + 1, after + 2, after + 3]
    assert await asyncio.gather(*tasks) == [expected] * len(tasks)
    assert sum(first_seen.values()) == len(tasks)
    assert max(first_seen.values()) <= watches.WAKES_PER_ITERATION
    turns.close()


def test_long_turns_are_counted_and_the_longest_is_forgotten_after_two_minutes() -> None:
    now = 0
    turns = LoopLatency(lambda: now)
    turns.observe("cycle", LONG_NS)
    turns.observe("lag", LONG_NS + 1)
    assert turns.long_counts == {"lag": 1}
    now += PERIOD_NS
    assert turns.longest_ns() == {"cycle": LONG_NS, "result": 0, "lag": LONG_NS + 1}
    now += PERIOD_NS
    assert turns.longest_ns() == {"cycle": 0, "result": 0, "lag": 0}
    assert turns.long_counts == {"lag": 1}


def test_the_largest_values_of_a_list_fit_into_its_responses() -> None:
    records = [KeyRecord(f"k{number}", bytes(VALUE_BYTES_MAX), 1, 1, 1) for number in range(40)]
    groups = list(key_value._in_responses(records))
    assert [record for group in groups for record in group] == records
    assert max(map(len, groups)) * VALUE_BYTES_MAX <= MESSAGE_BYTES_MAX // 2
