"""The node on a real event loop: results of threads, callers that leave, and the end. No ports, no sleeps."""

from __future__ import annotations

import asyncio
import io
import threading
from collections.abc import AsyncIterator, Callable, Iterator
from unittest.mock import patch

import pytest
from msgspec.structs import replace

from appliance.consensus import Engine
from appliance.errors import CorruptData, NoLeader, Overloaded, Quarantined, StorageFailed
from appliance.limits import KIB, SCANS_MAX
from appliance.model import MemberId
from appliance.node import runtime
from appliance.node.links import CoreLinks
from appliance.node.reads import scan
from appliance.node.reads.scan import RunningScan
from appliance.node.recovery.backup_file import BackupReader
from appliance.node.workers import ThreadWorkers
from appliance.replication.scheduler import Event
from appliance.state.membership import RemoveMember
from appliance.state.operations import put_key
from appliance.tsdb.query.spec import QuerySpec
from raftberry.internal.v1.peer_pb2 import Refusal
from raftberry.v1 import reading_pb2
from tests.memory_node import MemoryNode, memory_cluster, memory_node, until
from tests.replication.harness import MILLISECOND_NS, put

ME = MemberId(1)


@pytest.fixture
async def node() -> AsyncIterator[MemoryNode]:
    async with memory_node(has_threads=True) as node:
        yield node


async def brought_back(workers: ThreadWorkers) -> None:
    """Wait until the committer has done all its jobs and their callbacks have run."""
    done = asyncio.Event()
    workers.write("journal", lambda: None, lambda _: done.set())
    await done.wait()


def failing(error: BaseException) -> Callable[[], None]:
    def work() -> None:
        raise error

    return work


async def left_while_computed(running: RunningScan[object], is_begun: threading.Event) -> asyncio.Task[None]:
    """Return the cancelled task of a caller that was reading."""

    async def read() -> None:
        async for _ in running:
            pass

    reading = asyncio.create_task(read())
    await asyncio.get_running_loop().run_in_executor(None, is_begun.wait)
    reading.cancel()
    return reading


async def test_damage_found_in_a_thread_causes_a_quarantine_and_not_the_end(node: MemoryNode) -> None:
    node.workers.write("store", failing(CorruptData("store", "a wrong checksum")), lambda _: None)
    await brought_back(node.workers)
    assert "a wrong checksum" in node.core.out_of_service_reason


async def test_a_bug_in_a_threads_callback_ends_the_node(node: MemoryNode) -> None:
    bug = AssertionError("a bug")
    node.workers.write("store", lambda: None, lambda _: failing(bug)())
    await brought_back(node.workers)
    assert node.fatal_errors.pop() is bug


@pytest.mark.parametrize("cause", ["damage", "refusal"])
async def test_a_quarantine_that_cannot_be_stored_ends_the_node(node: MemoryNode, cause: str) -> None:
    read_only = StorageFailed("writing QUARANTINED: Read-only file system")
    node.core._hooks = replace(node.core._hooks, on_quarantined=lambda _: failing(read_only)())
    if cause == "damage":
        node.handle(failing(CorruptData("store", "a wrong checksum")))
    else:
        CoreLinks(node.core, node).on_refused(MemberId(2), Refusal(reason=Refusal.REASON_AMNESIA))
    assert node.fatal_errors.pop() is read_only


async def test_damage_found_by_a_query_is_reported_as_a_quarantine(node: MemoryNode) -> None:
    def chunks() -> Iterator[object]:
        yield from ()
        raise CorruptData("store blocks", "a wrong checksum")

    running = RunningScan(
        chunks(), node.core.store.snapshot(), node.workers, position=node.state.position, at_once=8
    )
    with pytest.raises(Quarantined, match="a wrong checksum"):
        [batch async for batch in running]
    assert "a wrong checksum" in node.core.out_of_service_reason


async def test_a_caller_may_leave_while_its_query_is_computed(node: MemoryNode) -> None:
    is_begun, may_end, is_closed = threading.Event(), threading.Event(), threading.Event()

    def chunks() -> Iterator[object]:
        try:
            is_begun.set()
            may_end.wait(10)
            yield object()
        finally:
            is_closed.set()

    running = RunningScan(
        chunks(), node.core.store.snapshot(), node.workers, position=node.state.position, at_once=8
    )

    await left_while_computed(running, is_begun)
    closing = asyncio.create_task(running.aclose())
    await asyncio.sleep(0)
    may_end.set()
    await closing
    assert is_closed.is_set()


async def test_a_cancelled_query_soon_frees_its_thread_and_takes_no_other(node: MemoryNode) -> None:
    is_begun, is_abandoned = threading.Event(), threading.Event()
    ends: list[str] = []

    def chunks() -> Iterator[object]:
        try:
            yield object()
            is_begun.set()
            is_abandoned.wait(10)
            yield object()
            ends.append("computed on")
        finally:
            ends.append("items")

    reader = node.core.store.snapshot()
    close = reader.close
    reader.close = lambda: (close(), ends.append("reader"))[0]  # type: ignore[method-assign, func-returns-value]
    may_abandon: list[Callable[[], None]] = []
    running = RunningScan(
        chunks(),
        reader,
        node.workers,
        position=node.state.position,
        at_once=8,
        abandon=lambda: may_abandon.append(is_abandoned.set),
        on_close=lambda: ends.append("room"),
    )

    reading = await left_while_computed(running, is_begun)
    leaving = asyncio.create_task(running.aclose())
    await asyncio.sleep(0)
    leaving.cancel()
    await asyncio.wait([reading, leaving])
    # The second of two threads is free, and the thread that computes has not ended yet.
    assert await asyncio.wait_for(node.workers.in_pool(lambda: "an answer"), 5) == "an answer"
    assert ends == []
    may_abandon.pop()()
    await running.aclose()
    assert ends == ["items", "reader", "room"]
    assert not may_abandon


async def test_a_query_cancelled_before_a_thread_is_free_computes_nothing(node: MemoryNode) -> None:
    may_end = threading.Event()
    others = [asyncio.create_task(node.workers.in_pool(may_end.wait)) for _ in range(2)]
    await asyncio.sleep(0)
    begun: list[int] = []
    reader = node.core.store.snapshot()
    running = RunningScan(
        map(begun.append, [1]),
        reader,
        node.workers,
        position=reader.position,
        at_once=8,
        task=node.workers.queries.new_task(),
    )
    reading = asyncio.ensure_future(anext(aiter(running)))
    await asyncio.sleep(0)
    reading.cancel()
    closing = asyncio.create_task(running.aclose())
    await asyncio.sleep(0)
    may_end.set()
    await asyncio.gather(closing, *others)
    assert begun == []
    with pytest.raises(AssertionError):
        reader.get("meta", b"")


async def test_the_replay_for_a_recovery_counts_as_a_query_after_its_caller_has_left(
    node: MemoryNode,
) -> None:
    begun, may_end = threading.Event(), threading.Event()

    def slow_search(_: object) -> None:
        begun.set()
        may_end.wait()

    with patch("appliance.node.runtime.replay"), patch("appliance.node.runtime.newest_reading", slow_search):
        asking = asyncio.create_task(node.newest_stored())
        try:
            await until(begun.is_set)
            asking.cancel()
            await asyncio.wait([asking])
            assert node._scan_capacity.taken_count == 1
        finally:
            may_end.set()
    await until(lambda: node._scan_capacity.taken_count == 0)


async def test_a_caller_that_leaves_during_its_checkpoint_does_no_harm(node: MemoryNode) -> None:
    leaving = asyncio.create_task(node.checkpoint())
    await asyncio.sleep(0)
    leaving.cancel()
    assert await node.checkpoint() == node.state.position


async def test_a_stop_does_not_wait_for_a_checkpoint_that_never_ends(
    node: MemoryNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(runtime, "LAST_CHECKPOINT_S_MAX", 0)
    monkeypatch.setattr(node.core.snapshots.receiver, "_incoming", object())
    monkeypatch.setattr(node.core.snapshots.receiver, "abandon_if_overtaken", lambda: None)
    await asyncio.wait_for(node.stop(deadline_ns=0), 10)
    assert node.core.out_of_service_reason


async def test_a_query_returns_the_index_of_its_state_not_of_the_last_checkpoint(node: MemoryNode) -> None:
    await node.checkpoint()
    await node.commit(put())
    result = await node.query(QuerySpec("", ""))
    assert result.position == node.state.position
    await result.aclose()


async def test_a_short_scan_takes_a_thread_once(node: MemoryNode, monkeypatch: pytest.MonkeyPatch) -> None:
    hops = []
    real = node.workers.in_upkeep

    async def counted(work: Callable[[], object]) -> object:
        hops.append(work)
        return await real(work)

    monkeypatch.setattr(node.workers, "in_upkeep", counted)
    reader = node.core.store.snapshot()
    running = RunningScan(iter("abc"), reader, node.workers, position=reader.position, at_once=8)
    assert [batch async for batch in running] == [["a", "b", "c"]]
    await running.aclose()
    assert len(hops) == 1
    assert running.is_closed


async def test_a_batch_ends_with_the_item_that_reaches_its_bound(node: MemoryNode) -> None:
    reader = node.core.store.snapshot()
    sizes = iter([3, 3, 3, 9, 1])
    running = RunningScan(
        sizes, reader, node.workers, position=reader.position, at_once=8, size_of=lambda size: size
    )
    assert [batch async for batch in running] == [[3, 3, 3], [9], [1]]
    await running.aclose()


async def test_queries_without_a_reader_leave_threads_for_the_nodes_own_work(
    node: MemoryNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(scan, "SCAN_WAIT_S", 0.01)
    for _ in range(2):
        stalled = [await node.query(QuerySpec("", "")) for _ in range(SCANS_MAX)]
        with pytest.raises(Overloaded, match=f"{SCANS_MAX} queries .* ask another node"):
            await node.query(QuerySpec("", ""))
        with pytest.raises(Overloaded):
            await node.state_hash()
        for one in stalled:
            await one.aclose()
            await one.aclose()


async def test_a_query_waits_a_moment_for_another_to_end(node: MemoryNode) -> None:
    others = [await node.query(QuerySpec("", "")) for _ in range(SCANS_MAX)]
    waiting = asyncio.create_task(node.query(QuerySpec("", "")))
    await asyncio.sleep(0)
    assert not waiting.done()
    leaving = asyncio.create_task(node.query(QuerySpec("", "")))
    await asyncio.sleep(0)
    leaving.cancel()
    for one in others:
        await one.aclose()
    await (await waiting).aclose()
    for one in [await node.query(QuerySpec("", "")) for _ in range(SCANS_MAX)]:
        await one.aclose()


async def test_a_query_that_fails_at_its_start_keeps_no_memory(
    node: MemoryNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(*_: object) -> None:
        raise AssertionError("a bug")

    with monkeypatch.context() as broken:
        broken.setattr(node.state, "begin_query", fail)
        for _ in range(SCANS_MAX + 1):
            with pytest.raises(AssertionError):
                await node.query(QuerySpec("", ""))
    await (await node.query(QuerySpec("", ""))).aclose()


async def test_a_diverged_node_promises_no_rebuild_before_it_stands_by(node: MemoryNode) -> None:
    node.core.diverge("n1 has started from an older disk image")
    problem = node.status().problems[0]
    assert problem.text.startswith("diverged: n1 has started")
    assert "is not rebuilt" in problem.text


@pytest.mark.slow
async def test_watches_and_queries_of_a_node_in_quarantine_are_refused(node: MemoryNode) -> None:
    watch = node.watches.watch(None)
    waiting = asyncio.ensure_future(anext(watch))
    await asyncio.sleep(0)
    node.core.quarantine("its card is broken")
    with pytest.raises(Quarantined):
        await waiting
    with pytest.raises(Quarantined):
        await node.query(QuerySpec("*", "*"))
    with pytest.raises(Quarantined):
        await node.checkpoint()


async def test_a_node_in_quarantine_gives_a_backup_of_its_own_copy_only(node: MemoryNode) -> None:
    await node.commit(put_key("kept", b"1"), deadline_ns=None)
    node.core.quarantine("its peers say that it lost data")
    with pytest.raises(Quarantined):
        await node.backup(reading_pb2.CONSISTENCY_LINEARIZABLE, deadline_ns=None)
    backup = await node.backup(reading_pb2.CONSISTENCY_LOCAL, deadline_ns=None)
    data = b"".join([chunk async for chunks in backup for chunk in chunks])
    assert ("keys", b"kept") in [record[:2] for record in BackupReader(io.BytesIO(data)).records()]


async def test_a_local_backup_without_a_majority_holds_the_entries_whose_commit_is_unknown():
    async with memory_cluster(2) as (leader, follower):
        # The follower's acknowledgement is lost, and to it that looks like a commit that it never heard of.
        follower.links.clear()
        index = follower.core.log.last_index
        leader.submit(put_key("kept", b"1"), lambda _: None, deadline_ns=None)
        await until(lambda: follower.core.log.durable_index > index)
        with follower.without_majority():
            backup = await follower.backup(reading_pb2.CONSISTENCY_LOCAL, deadline_ns=None)
        data = b"".join([chunk async for chunks in backup for chunk in chunks])
        assert ("keys", b"kept") in [record[:2] for record in BackupReader(io.BytesIO(data)).records()]
        assert follower.state.key_count == 0


async def test_a_cancelled_watch_leaves_nothing_behind(node: MemoryNode) -> None:
    for _ in range(5):
        waiting = asyncio.ensure_future(anext(node.watches.watch(None)))
        await asyncio.sleep(0)
        waiting.cancel()
        await asyncio.wait([waiting])
    assert not node.watches._waiting
    assert node.watches.count == 0


async def test_decoded_entries_are_kept_by_size(node: MemoryNode, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(node.watches._decoded, "_bytes_max", 50 * KIB)
    watch = node.watches.watch(node.core.state.position.index)
    for _ in range(10):
        await node.commit(put(value=bytes(16 * KIB)))
        applied = await anext(watch)
        assert applied.index == node.core.state.position.index
    assert 0 < len(node.watches._decoded) <= 3


async def test_only_one_of_two_simultaneous_backups_runs(node: MemoryNode) -> None:
    """Both requests check for another backup before either waits for its checkpoint."""
    asked = [node.backup(runtime.LOCAL, deadline_ns=None) for _ in range(2)]
    given = await asyncio.gather(*asked, return_exceptions=True)
    scans = [one for one in given if isinstance(one, RunningScan)]
    for one in scans:
        await one.aclose()
    assert len(scans) == 1
    assert [type(one) for one in given if one not in scans] == [Overloaded]
    # A request that was refused, or cancelled while it waited, does not prevent the next one.
    leaving = asyncio.create_task(node.backup(runtime.LOCAL, deadline_ns=None))
    await asyncio.sleep(0)
    leaving.cancel()
    await asyncio.wait({leaving})
    await (await node.backup(runtime.LOCAL, deadline_ns=None)).aclose()


async def test_no_caller_waits_for_a_leader_that_is_silent(
    node: MemoryNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    silence = NoLeader("this node has heard no leader for 9.9 s")
    monkeypatch.setattr(Engine, "silence", lambda _: silence)
    for asked in (
        node.change_members(RemoveMember(ME), deadline_ns=None),
        node.transfer_leadership("", deadline_ns=None),
    ):
        with pytest.raises(NoLeader, match="has heard no leader"):
            await asked
    node.core.quarantine("a wrong checksum")
    for asked in (
        node.change_members(RemoveMember(ME), deadline_ns=None),
        node.transfer_leadership("", deadline_ns=None),
    ):
        with pytest.raises(Quarantined, match="a wrong checksum"):
            await asked


async def test_background_work_runs_after_the_answers_of_its_entry(node: MemoryNode) -> None:
    order: list[str] = []
    node.core.scheduler.add(lambda: order.append("background"), on=[Event.APPLIED])
    await until(lambda: order)
    order.clear()
    node.submit(put(), lambda _: order.append("told"), deadline_ns=None)
    await until(lambda: len(order) == 2)
    assert order == ["told", "background"]


@pytest.mark.parametrize("is_woken_first", [False, True])
async def test_the_lag_of_the_loop_is_measured(node: MemoryNode, is_woken_first: bool) -> None:
    blocked_ns = 200 * MILLISECOND_NS
    await node.wait()
    node.clock.skipped_ns += node.core.consensus_options.heartbeat_ns + 2 * blocked_ns
    if is_woken_first:
        node.wake()
    await until(lambda: node.loop_latency.longest_ns()["lag"] >= blocked_ns)


async def test_a_job_that_nothing_wakes_still_runs(monkeypatch):
    monkeypatch.setattr(runtime, "WAKE_ALL_EVERY_S", 0)
    async with memory_node() as node:
        runs = []
        node._scheduler.add(lambda: runs.append(None))
        # The node in memory was started without this safety net.
        for task in node._tasks:
            task.cancel()
        node.start()
        await until(lambda: len(runs) > 3)


async def test_a_checkpoint_and_a_backup_wait_for_no_query(node: MemoryNode) -> None:
    may_end = threading.Event()
    queries = [asyncio.create_task(node.workers.in_pool(may_end.wait)) for _ in range(SCANS_MAX)]
    try:
        async with asyncio.timeout(60):
            await node.store("hall", "temperature", {1: 21.5})
            backup = await node.backup(runtime.LOCAL, deadline_ns=None)
            assert [chunk async for chunk in backup]
            assert backup.position == node.state.position
            await backup.aclose()
    finally:
        may_end.set()
        await asyncio.gather(*queries)


async def test_a_query_lets_others_go_first_while_it_reads(
    node: MemoryNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    asked = []
    monkeypatch.setattr(node.workers.queries, "give_way", asked.append)
    await node.store("hall", "temperature", {1: 21.5})
    result = await node.query(QuerySpec("hall", "temperature"))
    assert [batch async for batch in result]
    await result.aclose()
    assert asked
