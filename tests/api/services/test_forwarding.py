"""The cluster's receivers, the reports of a `forward` that runs by hand, and the problems of both."""

from __future__ import annotations

import logging
from collections.abc import AsyncIterator

import grpc
import pytest
from msgspec.structs import asdict, replace

from appliance.api.services.forwarding import AutoForwardService
from appliance.forwarding import ForwardStatus
from appliance.node.status import forwarding
from appliance.node.status.forwarding import LOSS_SHOWN_NS, STALLED_AFTER_NS
from appliance.rpc.methods import (
    GET_AUTO_FORWARD,
    GET_POLICY_FORECAST,
    PUT,
    REPORT_FORWARD,
    START_AUTO_FORWARD,
    STOP_AUTO_FORWARD,
    WRITE,
)
from appliance.state.forward.listing import add_marks
from appliance.state.forward.receivers import store_progress
from appliance.times.nanoseconds import DAY_NS
from raftberry.v1.forward_marks_pb2 import AddMarksRequest, ForwardPosition
from tests.api.harness import Api, serving
from tests.memory_node import NOW_NS, MemoryNode, memory_cluster, until

CENTRE = {"name": "centre", "url": "https://anna@big.example/hush/write?p=hush", "token": "hush"}
EXPIRED = ForwardStatus(
    waiting_count=12_000,
    waiting_since_unix_nano=NOW_NS,
    cause="http_status",
    status_code=401,
    is_failing=True,
)


@pytest.fixture
async def owner(node: MemoryNode) -> AsyncIterator[Api]:
    async with serving(node, extras=[AutoForwardService(node)]) as api:
        yield api


def problems(node: MemoryNode) -> dict[str, str]:
    return {one.code: one.text for one in node.status().problems or () if "forward" in one.code}


async def report(api: Api, status: ForwardStatus, *, name: str = "big:8086", now_ns: int = NOW_NS):
    call = api.stream(REPORT_FORWARD, name=name, status=asdict(status), now_unix_nano=now_ns)
    await call.read()
    return call


async def test_no_answer_and_no_log_line_has_a_secret(owner: Api, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO)
    started = await owner.call(START_AUTO_FORWARD, **CENTRE, password="hush", destination="hush")
    shown = await owner.call(GET_AUTO_FORWARD)
    assert shown.receivers[0].address == "https://big.example"
    assert "action=StartAutoForward name=centre" in caplog.text
    assert "hush" not in f"{started}{shown}{caplog.text}"


@pytest.mark.parametrize(
    "url", ["https://anna@other.example/hush/write?p=hush", "https://anna@big.example/other/write?p=hush"]
)
async def test_a_stored_secret_is_kept_only_for_its_own_url(node: MemoryNode, owner: Api, url: str) -> None:
    await owner.call(START_AUTO_FORWARD, **CENTRE)
    edit = {"name": "centre", "keeps_secret": True}
    assert not (await owner.call(START_AUTO_FORWARD, **edit, url=CENTRE["url"])).changed
    with pytest.raises(grpc.aio.AioRpcError, match="no secret for this URL"):
        await owner.call(START_AUTO_FORWARD, **edit, url=url)
    stored = node.state.settings.forwarding.receivers["centre"]
    assert (stored.url, stored.token) == (CENTRE["url"], "hush")


async def test_a_raw_position_shows_as_the_option_until_that_is_turned_off(
    node: MemoryNode, owner: Api
) -> None:
    async def is_raw():
        return (await owner.call(GET_AUTO_FORWARD)).receivers[0].options.raw

    await owner.call(START_AUTO_FORWARD, **CENTRE)
    assert not await is_raw()
    position = ForwardPosition(id=node.state.settings.forwarding.receivers["centre"].position_id)
    await node.commit(add_marks(AddMarksRequest(position=position, is_new=True)))
    assert await is_raw()
    assert not (await owner.call(START_AUTO_FORWARD, **CENTRE | {"options": {"raw": True}})).changed
    assert (await owner.call(START_AUTO_FORWARD, **CENTRE | {"options": {"raw": False}})).changed
    assert not (await owner.call(START_AUTO_FORWARD, **CENTRE)).changed
    assert not await is_raw()


async def test_a_repeat_writes_nothing_and_a_new_token_keeps_the_position(
    node: MemoryNode, owner: Api
) -> None:
    assert (await owner.call(START_AUTO_FORWARD, **CENTRE)).changed
    index = node.state.position.index
    assert not (await owner.call(START_AUTO_FORWARD, **CENTRE)).changed
    assert node.state.position.index == index
    changed = await owner.call(START_AUTO_FORWARD, **CENTRE | {"token": "new"})
    assert (changed.changed, changed.has_replaced_other) == (True, False)
    assert (await owner.call(START_AUTO_FORWARD, **CENTRE, destination="other")).has_replaced_other
    assert (await owner.call(STOP_AUTO_FORWARD)).names == ["centre"]
    assert not (await owner.call(STOP_AUTO_FORWARD)).changed


async def test_only_a_receiver_without_a_position_adopts_one(owner: Api) -> None:
    assert not (await owner.call(START_AUTO_FORWARD, **CENTRE, adopt_name="big")).has_adopted
    await owner.call(PUT, key="forward/big", value=b"{}")
    assert (await owner.call(START_AUTO_FORWARD, **CENTRE, adopt_name="big")).has_adopted
    again = await owner.call(START_AUTO_FORWARD, **CENTRE, adopt_name="big")
    assert (again.has_adopted, again.had_position, again.changed) == (False, True, False)


@pytest.mark.parametrize(
    "wrong",
    [
        {"url": "big.example/hush"},
        {"url": "https://anna:hush@big.example/"},
        {"url": "https://big.example:hush/"},
        {"token": "hush\r\nX: y"},
        {"ca": "hush"},
        {"name": ""},
        {"options": {"tags": ["site="]}},
    ],
    ids=str,
)
async def test_a_wrong_receiver_is_refused_without_its_secret(owner: Api, wrong: dict) -> None:
    refusal = await owner.refusal(START_AUTO_FORWARD, **CENTRE | wrong)
    assert refusal.code() is grpc.StatusCode.INVALID_ARGUMENT
    assert "hush" not in refusal.details()


async def test_the_leader_alone_raises_a_stored_stall_and_every_node_shows_the_status() -> None:
    async with (
        memory_cluster(2) as (leader, follower),
        serving(follower, extras=[AutoForwardService(follower)]) as api,
    ):
        await api.call(START_AUTO_FORWARD, **CENTRE)
        receiver = leader.state.settings.forwarding.receivers["centre"]
        status = replace(EXPIRED, waiting_since_unix_nano=NOW_NS - DAY_NS)
        await follower.commit(store_progress(receiver, leader.core.engine.term, status=status))
        assert (list(problems(leader)), problems(follower)) == (["auto_forward_stalled"], {})
        assert (leader.metrics().forwarding, follower.metrics().forwarding) == ({"centre": status}, {})
        (shown,) = (await api.call(GET_AUTO_FORWARD)).receivers
        assert (shown.status.waiting_count, shown.last_error) == (
            12_000,
            "it answers with an error (status 401)",
        )
        assert (shown.is_stale, shown.stale_unix_nano) == (True, NOW_NS - DAY_NS)
        await api.call(STOP_AUTO_FORWARD)
        assert not problems(leader)


async def test_a_receiver_that_hangs_is_overdue_before_its_request_fails(
    node: MemoryNode, owner: Api
) -> None:
    await owner.call(START_AUTO_FORWARD, **CENTRE, options={"interval_nano": DAY_NS})
    limit_ns = DAY_NS + forwarding.OVERDUE_AFTER_NS
    for waited_ns, success_ns, is_overdue in (
        (limit_ns, 0, False),
        (limit_ns + 1, 0, True),
        (2 * limit_ns, NOW_NS, False),
    ):
        since_ns = node.wall_ns() - waited_ns
        node.forward_reports.live["centre"] = ForwardStatus(1, since_ns, success_ns)
        assert (await owner.call(GET_AUTO_FORWARD)).receivers[0].is_overdue == is_overdue


async def test_a_stall_is_a_problem_after_an_hour_and_ends_with_the_call(node: MemoryNode, api: Api) -> None:
    index = node.state.position.index
    call = await report(api, EXPIRED)
    node.pass_time(NOW_NS + STALLED_AFTER_NS - 1 - node.wall_ns())
    assert not problems(node)
    node.pass_time(1)
    assert (
        "it answers with an error (status 401). 12,000 readings wait since"
        in problems(node)["forward_stalled"]
    )
    call.cancel()
    await until(lambda: not problems(node))
    assert node.state.position.index == index


@pytest.mark.parametrize(
    ("status", "codes"),
    [
        (replace(EXPIRED, waiting_since_unix_nano=1, last_success_unix_nano=NOW_NS), []),
        (replace(EXPIRED, waiting_since_unix_nano=1, is_failing=False), []),
        (replace(EXPIRED, waiting_since_unix_nano=0, last_success_unix_nano=1), []),
        (replace(EXPIRED, waiting_since_unix_nano=1, cause="of a later version"), ["forward_stalled"]),
        (ForwardStatus(refused_series_count=9, refused_series=("a/b",)), ["forward_refused"]),
        (ForwardStatus(refused_count=1, last_refused_unix_nano=NOW_NS), ["forward_refused"]),
        (ForwardStatus(refused_count=1, last_refused_unix_nano=NOW_NS - LOSS_SHOWN_NS), []),
        (ForwardStatus(lost_count=1, last_lost_unix_nano=NOW_NS), ["forward_lost"]),
        (ForwardStatus(lost_count=1, last_lost_unix_nano=NOW_NS - LOSS_SHOWN_NS), []),
    ],
    ids=[
        "draining",
        "collecting",
        "idle",
        "unknown",
        "series",
        "lines",
        "old-lines",
        "lost",
        "old-loss",
    ],
)
async def test_a_report_raises_these_problems(node: MemoryNode, api: Api, status, codes) -> None:
    call = await report(api, status)
    assert list(problems(node)) == codes
    call.cancel()


async def test_a_wrong_clock_of_the_command_neither_makes_nor_hides_a_stall(
    node: MemoryNode, api: Api
) -> None:
    calls = [await report(api, EXPIRED.shifted(-DAY_NS), now_ns=NOW_NS - DAY_NS)]
    assert not problems(node)
    calls.append(await report(api, EXPIRED.shifted(DAY_NS), now_ns=NOW_NS + 2 * DAY_NS))
    assert list(problems(node)) == ["forward_stalled"]


async def test_the_open_reports_are_bounded(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(forwarding, "FORWARD_REPORTS_MAX", 2)
    calls = [await report(api, EXPIRED, name=name) for name in "ab"]
    with pytest.raises(grpc.RpcError, match="RESOURCE_EXHAUSTED"):
        await report(api, EXPIRED)
    assert not any(call.done() for call in calls)


@pytest.mark.parametrize(("sensor", "is_told"), [("hall", True), ("other", False)])
async def test_a_policy_says_that_its_deletion_waits_for_a_receiver_of_its_series(
    owner: Api, sensor: str, is_told: bool
) -> None:
    readings = {"sensor": "hall", "metric": "t", "time_unix_nano": [NOW_NS - 9 * DAY_NS], "value": [1.0]}
    await owner.call(WRITE, readings=[readings])
    await owner.call(START_AUTO_FORWARD, **CENTRE | {"options": {"sensor": sensor}})
    found = await owner.call(GET_POLICY_FORECAST, policy={"sensor": "*", "metric": "*", "keep_nano": DAY_NS})
    assert [warning.code for warning in found.warnings] == ["readings_lost", *["awaits_forwarding"] * is_told]


@pytest.mark.parametrize(
    ("url", "shown"),
    [
        ("https://hush@big.example/write?u=hush&db=a+b&p=hush", "https://big.example/write?db=a+b"),
        ("https://big.example/hush/write?key=hush#hush", "https://big.example/..."),
    ],
)
async def test_a_receiver_is_listed_with_its_database_and_without_secrets(owner: Api, url, shown) -> None:
    await owner.call(START_AUTO_FORWARD, name="centre", url=url)
    assert (await owner.call(GET_AUTO_FORWARD)).receivers[0].public_url == shown
