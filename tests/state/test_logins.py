"""Logins as replicated state, and as a node uses them with its clock."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Any

import pytest

from appliance import errors, limits
from appliance.model import Position
from appliance.node.access.logins import USE_RETRY_NS, Logins
from appliance.node.access.tokens import hash_token
from appliance.state import StateMachine
from appliance.state.logins import is_link
from raftberry.internal.v1 import command_pb2, login_pb2
from tests.replication.harness import FakeClock
from tests.state.fakes import Cluster

SECOND = 10**9
DAY = 86_400 * SECOND


class Desk:
    """A node with a real state. It counts the entries that it proposes."""

    def __init__(self) -> None:
        self.cluster = Cluster()
        self.clock = FakeClock()
        self.logins = Logins(self, self.clock)
        self.entry_count = 0
        self.has_majority = True
        self.failure: Exception | None = None

    @property
    def state(self) -> StateMachine:
        return self.cluster.state

    def has_quorum(self) -> bool:
        return self.has_majority

    def write(self, operation: command_pb2.Operation, *, deadline_ns: int | None) -> asyncio.Future[Any]:
        self.entry_count += 1
        future = asyncio.get_running_loop().create_future()
        if error := self.failure or self.cluster.apply(operation).results[0].error:
            future.set_exception(error)
        else:
            future.set_result(None)
        return future

    async def read_barrier(self, consistency: int, *, deadline_ns: int | None) -> Position:
        return self.state.position

    async def link(self) -> str:
        return (await self.logins.create_link("owner", is_read_only=False))[1]

    async def redeem(self, secret: str) -> str:
        return await self.logins.redeem(secret, browser="Safari on iPhone", replaces=None)

    async def log_in(self) -> str:
        return await self.redeem(await self.link())


def apply(cluster: Cluster, **change: Any) -> errors.NotApplied | None:
    operation = command_pb2.Operation(change_logins=login_pb2.ChangeLogins(time_unix_nano=5, **change))
    return cluster.apply(operation).results[0].error


async def test_a_link_works_once_and_is_no_cookie() -> None:
    desk = Desk()
    secret = await desk.link()
    assert desk.logins.use(secret) is None
    cookie = await desk.redeem(secret)
    assert desk.logins.use(cookie) is not None
    assert desk.logins.use(secret) is None
    for used in (secret, cookie, "", "guess"):
        with pytest.raises(errors.Unauthenticated, match="sudo raftberry login"):
            await desk.redeem(used)
    assert desk.entry_count == 2


def test_of_two_nodes_that_saw_a_link_only_the_first_uses_it() -> None:
    cluster = Cluster()
    assert apply(cluster, create_link={"id": "a", "name": "owner", "hash": b"l" * 32}) is None
    assert apply(cluster, redeem={"link_hash": b"l" * 32, "cookie_hash": b"1" * 32}) is None
    late = apply(cluster, redeem={"link_hash": b"l" * 32, "cookie_hash": b"2" * 32})
    assert isinstance(late, errors.Unauthenticated)
    assert list(cluster.state.access.logins.by_hash) == [b"1" * 32]


@pytest.mark.parametrize("clock", ["wall", "elapsed"])
@pytest.mark.parametrize(("age_ns", "works"), [(600 * SECOND - 1, True), (600 * SECOND, False)])
async def test_a_link_ends_after_ten_minutes_by_either_clock(clock: str, age_ns: int, works: bool) -> None:
    desk = Desk()
    secret = await desk.link()
    if clock == "wall":
        desk.clock.now_ns += age_ns
    else:
        desk.cluster.apply(elapsed_ns=age_ns)
    with suppress(errors.Unauthenticated):
        await desk.redeem(secret)
    assert [is_link(login) for login in await desk.logins.valid()] == ([False] if works else [])


async def test_a_login_lasts_90_days_from_its_last_use() -> None:
    desk = Desk()
    cookie = await desk.log_in()
    for _ in range(3):
        desk.clock.now_ns += 90 * DAY - 1
        assert desk.logins.use(cookie) is not None
    desk.clock.now_ns += 90 * DAY
    assert desk.logins.use(cookie) is None
    assert await desk.logins.valid() == []


async def test_using_a_login_writes_once_an_hour() -> None:
    desk = Desk()
    cookie = await desk.log_in()
    for _ in range(3 * 24 * 6):
        desk.clock.now_ns += 600 * SECOND
        assert desk.logins.use(cookie) is not None
    assert desk.entry_count == 2 + 3 * 24


async def test_a_login_works_while_its_use_cannot_be_written() -> None:
    desk = Desk()
    cookie = await desk.log_in()
    desk.clock.now_ns += 2 * DAY
    desk.has_majority = False
    assert desk.logins.use(cookie) is not None
    assert desk.entry_count == 2
    desk.has_majority = True
    desk.failure = errors.OutcomeUnknown("no answer")
    assert all(desk.logins.use(cookie) for _ in range(5))
    assert desk.entry_count == 3
    desk.failure = None
    desk.clock.now_ns += USE_RETRY_NS
    desk.logins.use(cookie)
    assert (await desk.logins.valid())[0].last_used_unix_nano == desk.clock.wall_ns()


async def test_logins_are_bounded_and_those_that_are_over_make_room() -> None:
    desk = Desk()
    cookie = await desk.log_in()
    for _ in range(limits.LOGINS_MAX - 1):
        await desk.link()
    with pytest.raises(errors.Overloaded, match="raftberry login end"):
        await desk.link()
    desk.clock.now_ns += 600 * SECOND
    await desk.link()
    assert len(desk.state.access.logins.by_id) == 2
    assert desk.logins.use(cookie) is not None


async def test_a_new_login_of_a_browser_ends_its_old_one() -> None:
    desk = Desk()
    old = await desk.log_in()
    new = await desk.logins.redeem(await desk.link(), browser="", replaces=desk.logins.use(old))
    assert desk.logins.use(old) is None
    assert await desk.logins.valid() == [desk.logins.use(new)]


async def test_the_store_keeps_logins_links_and_their_ends_and_no_secret() -> None:
    desk = Desk()
    kept, ended, link = await desk.log_in(), await desk.log_in(), await desk.link()
    desk.cluster.checkpoint()
    before = desk.cluster.hash()
    await desk.logins.end(desk.state.access.logins.by_hash[hash_token(ended)].id)
    after = desk.cluster.hash()
    desk.cluster.reopen()
    assert desk.cluster.hash() == after != before
    assert desk.logins.use(kept) is not None
    assert desk.logins.use(ended) is None
    stored = b"".join(value for _, value in desk.state.access.records())
    assert not [secret for secret in (kept, link) if secret.encode() in stored]
    await desk.redeem(link)


@pytest.mark.parametrize(
    "change",
    [
        {},
        {"end": "b"},
        {"use": "b"},
        {"create_link": {"id": "a", "name": "owner", "hash": b"n" * 32}},
        {"create_link": {"id": "b", "name": "owner", "hash": b"l" * 32}},
        {"create_link": {"id": "b", "name": "owner", "hash": b"short"}},
        {"create_link": {"id": "", "name": "owner", "hash": b"n" * 32}},
        {"redeem": {"link_hash": b"l" * 32, "cookie_hash": b"l" * 32}},
    ],
)
def test_a_wrong_change_is_refused_whole(change: dict[str, Any]) -> None:
    cluster = Cluster()
    apply(cluster, create_link={"id": "a", "name": "owner", "hash": b"l" * 32})
    before = cluster.state.access.records()
    assert apply(cluster, **change) is not None
    assert cluster.state.access.records() == before


def test_the_record_of_a_login_keeps_its_bytes() -> None:
    cluster = Cluster()
    apply(cluster, create_link={"id": "a", "name": "hall", "hash": b"l" * 32, "read_only": True})
    apply(cluster, redeem={"link_hash": b"l" * 32, "cookie_hash": b"c" * 32, "browser": "Edge"})
    value = b"\x01\x0a\x01a\x12\x20" + b"c" * 32 + b"\x1a\x04hall\x20\x01\x2a\x04Edge\x30\x05\x38\x05"
    assert cluster.state.access.records() == [(b"la", value)]


def change(time_ns=0, **fields):
    return command_pb2.Operation(change_logins={"time_unix_nano": time_ns, **fields})


@pytest.mark.parametrize(
    ("is_link", "operation", "is_changed"),
    [
        (False, change(3_600 * SECOND, use="i"), True),
        (False, change(3_600 * SECOND - 1, use="i"), False),
        (True, change(DAY, use="i"), False),
        (False, change(set_page_key={"id": "i", "page_key_hash": b"k"}), True),
        (True, change(set_page_key={"id": "i", "page_key_hash": b"k"}), False),
    ],
)
def test_only_a_login_notes_a_use_an_hour_and_its_first_page_key(is_link, operation, is_changed):
    node = Cluster()
    node.commit(change(create_link={"id": "i", "name": "n", "hash": bytes(32)}))
    node.commit(*[change(redeem={"link_hash": bytes(32), "cookie_hash": b"c" * 32})] * (not is_link))
    before = node.state.access.records()
    node.commit(operation)
    after = node.state.access.records()
    assert (after != before) is is_changed
    if is_changed and operation.change_logins.HasField("set_page_key"):
        node.commit(change(set_page_key={"id": "i", "page_key_hash": b"other"}))
        assert node.state.access.records() == after
