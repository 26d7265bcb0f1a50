"""The status of a receiver on the leader: what it takes over from before, and when it is stored."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from appliance.daemon.background import joined_task
from appliance.forward.auto import statuses
from appliance.forward.auto.statuses import NEWS_AFTER_S, STATISTICS_AFTER_S, StatusKeeper
from appliance.forwarding import ForwardStatus
from appliance.state.forward.listing import add_marks
from appliance.state.forward.receivers import StoredReceiver, set_receiver, store_progress
from appliance.times.nanoseconds import HOUR_NS
from raftberry.v1.forward_marks_pb2 import AddMarksRequest, ForwardPosition
from tests.memory_node import NOW_NS, MemoryNode, memory_node, until
from tests.state.fakes import write

CENTRE = StoredReceiver("centre", "https://big.example/")
STALLED = ForwardStatus(
    waiting_count=5,
    waiting_since_unix_nano=NOW_NS - 2 * HOUR_NS,
    last_success_unix_nano=NOW_NS - 3 * HOUR_NS,
    cause="timeout",
    failed_unix_nano=NOW_NS - 2 * HOUR_NS,
    is_failing=True,
    lost_count=7,
    last_lost_unix_nano=1,
)


@pytest.fixture
async def node() -> AsyncIterator[MemoryNode]:
    async with memory_node() as node:
        await node.commit(set_receiver(CENTRE))
        yield node


def keeper_of(node: MemoryNode) -> StatusKeeper:
    return StatusKeeper(node, node.core.engine.term, [CENTRE])


def stall(node: MemoryNode) -> str:
    return "".join(one.text for one in node.status().problems or () if one.code == "auto_forward_stalled")


async def test_a_new_leader_goes_on_with_the_hour_and_the_counts_of_the_last(node: MemoryNode) -> None:
    await node.commit(store_progress(CENTRE, node.core.engine.term, status=STALLED))
    keeper = keeper_of(node)
    keeper.note("centre", ForwardStatus(), NOW_NS)
    anew = ForwardStatus(waiting_count=5, waiting_since_unix_nano=NOW_NS, cause="timeout", is_failing=True)
    keeper.note("centre", anew, NOW_NS)
    assert "it does not answer. 5 readings wait since" in stall(node)

    draining = ForwardStatus(waiting_count=1, waiting_since_unix_nano=NOW_NS, last_success_unix_nano=NOW_NS)
    keeper.note("centre", draining, NOW_NS)
    assert not stall(node)
    assert node.forward_reports.status_of("centre") == replace(
        draining, cause="timeout", lost_count=7, last_lost_unix_nano=1
    )


async def test_a_new_loss_is_a_problem_although_the_new_leader_has_counted_fewer(node: MemoryNode) -> None:
    before = replace(STALLED, refused_count=7, last_refused_unix_nano=1)
    await node.commit(store_progress(CENTRE, node.core.engine.term, status=before))
    anew = ForwardStatus(
        lost_count=1, last_lost_unix_nano=NOW_NS, refused_count=1, last_refused_unix_nano=NOW_NS
    )
    keeper_of(node).note("centre", anew, NOW_NS)
    assert {"auto_forward_lost", "auto_forward_refused"} <= {one.code for one in node.status().problems or ()}


async def test_a_process_that_does_not_run_is_a_stall_after_an_hour(node: MemoryNode) -> None:
    keeper = keeper_of(node)
    for _ in range(2):
        keeper.note_down("centre")
        assert not stall(node)
        node.pass_time(HOUR_NS // 2)
    assert "the forwarding process does not work" in stall(node)


async def test_news_is_stored_soon_statistics_seldom_and_no_change_never(
    node: MemoryNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    clock = SimpleNamespace(now_s=0.0)
    monkeypatch.setattr(statuses, "LOOK_EVERY_S", 0)
    fake_time = SimpleNamespace(monotonic=lambda: clock.now_s, monotonic_ns=node.core.clock.monotonic_ns)
    monkeypatch.setattr(statuses, "time", fake_time)
    keeper = keeper_of(node)
    stored = node.state.settings.forwarding.statuses

    async def is_proposed_after(seconds: float) -> bool:
        clock.now_s += seconds
        is_due = keeper._is_due("centre")
        if is_due:
            await until(lambda: stored.get("centre") == node.forward_reports.live["centre"])
        await asyncio.sleep(0)
        return is_due

    async with joined_task(keeper.run(), name="statuses"):
        keeper.note("centre", ForwardStatus(), NOW_NS)
        assert await is_proposed_after(0)
        keeper.note("centre", STALLED, NOW_NS)
        assert [await is_proposed_after(one) for one in (NEWS_AFTER_S - 1, 1)] == [False, True]
        keeper.note("centre", replace(STALLED, waiting_count=6), NOW_NS)
        assert [await is_proposed_after(one) for one in (STATISTICS_AFTER_S - 1, 1)] == [False, True]
        assert not await is_proposed_after(100 * STATISTICS_AFTER_S)


async def test_a_flapping_link_is_stored_no_more_often_than_statistics_until_it_has_been_steady(
    node: MemoryNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    clock = SimpleNamespace(now_s=0.0)
    monkeypatch.setattr(statuses, "time", SimpleNamespace(monotonic=lambda: clock.now_s))
    keeper = keeper_of(node)

    def count_stores(seconds: int, *, is_failing: Callable[[float], bool]) -> int:
        count = 0
        for _ in range(seconds // 5):
            clock.now_s += 5
            keeper.note("centre", replace(STALLED, is_failing=is_failing(clock.now_s)), NOW_NS)
            if status := keeper._take_if_due("centre"):
                node.state.settings.forwarding.statuses["centre"] = status
                count += 1
        return count

    assert count_stores(86_400, is_failing=lambda now_s: now_s % 30 < 15) <= 86_400 / STATISTICS_AFTER_S + 10
    assert count_stores(3_600, is_failing=lambda _: False) <= 1
    assert count_stores(5, is_failing=lambda _: True) == 1
    assert count_stores(int(NEWS_AFTER_S), is_failing=lambda _: False) == 1


@pytest.mark.parametrize("news", [{"is_failing": True}, {"refused_count": 1}])
async def test_the_first_news_under_a_leader_is_stored_soon_after_hours_of_statistics(
    node: MemoryNode, monkeypatch: pytest.MonkeyPatch, news: dict
) -> None:
    clock = SimpleNamespace(now_s=0.0)
    monkeypatch.setattr(statuses, "time", SimpleNamespace(monotonic=lambda: clock.now_s))
    stored = node.state.settings.forwarding.statuses
    steady = stored["centre"] = replace(STALLED, is_failing=False)
    keeper = keeper_of(node)
    for count in range(12):
        clock.now_s += STATISTICS_AFTER_S
        keeper.note("centre", replace(steady, waiting_count=count), NOW_NS)
        stored["centre"] = keeper._take_if_due("centre")
    clock.now_s += NEWS_AFTER_S
    keeper.note("centre", replace(steady, **news), NOW_NS)
    assert keeper._take_if_due("centre")


async def test_a_refusal_replaces_an_older_error_and_is_named_in_the_problem(node: MemoryNode) -> None:
    keeper = keeper_of(node)
    keeper.note("centre", STALLED, NOW_NS)
    refused = ForwardStatus(
        cause="other_type",
        status_code=400,
        failed_unix_nano=NOW_NS,
        refused_count=1,
        last_refused_unix_nano=NOW_NS,
        refusal_causes=("unset_clock",),
        refused_series_count=2,
        refused_series=("a/m", "b/m"),
        refused_series_causes=("not_permitted", "other_type"),
    )
    keeper.note("centre", refused, NOW_NS)
    assert node.forward_reports.status_of("centre").cause == "other_type"
    (text,) = (one.text for one in node.status().problems if one.code == "auto_forward_refused")
    assert "(a/m: the token may not write that series; b/m: it holds another type in that field)" in text
    assert "permanently (their time is in 1970, as from a clock that is not set)" in text
    keeper.note("centre", ForwardStatus(resent_unix_nano=NOW_NS + 1), NOW_NS)
    assert "auto_forward_refused" not in {one.code for one in node.status().problems or ()}


async def begin(node: MemoryNode, position: ForwardPosition, *, has_twins: bool = True) -> None:
    operation = add_marks(AddMarksRequest(position=position, is_new=True, is_corrected=True))
    if not has_twins:
        operation.change_forwarding.add_marks.sensors[:] = [position.sensor]
    await node.commit(operation)


def twin_problems(node: MemoryNode) -> list[str]:
    return [one.text for one in node.status().problems or () if one.code.endswith("forward_twin")]


async def test_a_twin_is_a_problem_until_the_same_database_gets_it(node: MemoryNode) -> None:
    shop = StoredReceiver("shop", "http://h/write?db=a&p=hush", sensor="ice box", metric="t", position_id=1)
    await node.commit(set_receiver(replace(shop, tags=("site=7",))))
    await begin(node, ForwardPosition(id=1, sensor="ice box", metric="t"), has_twins=False)
    for sensor, metric in (("ice box", "t"), ("ice box@id:2", "rssi"), ("hall@id:2", "t")):
        await node.commit(write([NOW_NS], [1.0], sensor=sensor, metric=metric))
    assert not twin_problems(node)

    await node.commit(write([NOW_NS], [1.0], sensor="ice box@id:2", metric="t"))
    (text,) = twin_problems(node)
    assert "does not send ice box@id:2" in text
    assert "on URL --name shop-twins --sensor 'ice box@id:*' --metric t --tag site=7`" in text
    for position_id, url in ((2, "http://h/write?db=b"), (3, "http://h/write?db=a")):
        assert twin_problems(node)
        second = StoredReceiver("second", url, sensor="ice box@id:*", position_id=position_id)
        await node.commit(set_receiver(second))
        await begin(node, ForwardPosition(id=position_id, sensor=second.sensor))
    assert not twin_problems(node)


@pytest.mark.parametrize("has_twins", [False, True])
async def test_a_twin_that_a_command_leaves_out_is_a_problem(node: MemoryNode, has_twins: bool) -> None:
    await begin(node, ForwardPosition(name="big", sensor="box"), has_twins=has_twins)
    await begin(node, ForwardPosition(name="twins", sensor="box@id:*"))
    await node.commit(write([NOW_NS], [1.0], sensor="box@id:2"))
    with node.forward_reports.reported("big", ForwardStatus()):
        assert ["--sensor 'box@id:*'" in text for text in twin_problems(node)] == (
            [] if has_twins else [True]
        )
        with node.forward_reports.reported("twins", ForwardStatus()):
            assert not twin_problems(node)
