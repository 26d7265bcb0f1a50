"""Access control at the client port: every method is checked, and answers show only what a token's scopes allow."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from itertools import product
from typing import Any
from unittest.mock import Mock, patch

import grpc
import pytest
from google.rpc import error_details_pb2, status_pb2
from grpc import aio
from msgspec.structs import asdict, replace

from appliance.api import open_streams, visible_status
from appliance.api.access import present_caller
from appliance.api.services import key_value
from appliance.api.watch_messages import WatchMessages
from appliance.errors import NoLeader, Unauthenticated
from appliance.node.access.access import Access
from appliance.node.access.lock_tokens import LIFETIME_S, LockTokens
from appliance.node.access.tokens import hash_token
from appliance.replication.status import Problem, with_problems
from appliance.rpc.methods import (
    ADD_MARKS,
    CONFIRM_MARKS,
    CREATE_TOKEN,
    DELETE_SERIES,
    GET_STATUS,
    LIST,
    LIST_ENDPOINTS,
    LIST_MARKS,
    METHODS,
    REPORT_FORWARD,
    REVOKE_TOKEN,
    STREAM_WRITE,
    TRANSACT,
    WATCH,
    WATCH_EVENTS,
    WATCH_KEYS,
    WRITE,
    Method,
    Token,
)
from appliance.state.membership import AddLearner
from appliance.state.record_format import copy_of
from raftberry.internal.v1 import command_pb2
from raftberry.internal.v1.command_pb2 import CreateToken
from raftberry.v1 import reading_pb2
from tests.api.harness import Api, reason_of, serving
from tests.memory_node import MemoryNode
from tests.replication.harness import FakeClock, put

TOKENS = {
    "writer": CreateToken(name="writer", hash=b"", write=("greenhouse/*",), key_write=("heating/*",)),
    "reader": CreateToken(name="reader", hash=b"", read=("greenhouse/*",), key_read=("heating/*",)),
    "twin": CreateToken(name="twin", hash=b"", read=("greenhouse/*",), key_read=("heating/*",)),
    "cook": CreateToken(name="cook", hash=b"", read=("kitchen/*",), key_read=("oven/*",)),
    "baker": CreateToken(name="baker", hash=b"", read=("greenhouse/*",), key_read=("oven/*",)),
    "operator": CreateToken(name="operator", hash=b"", write=("*",), operator=True),
    "wall": CreateToken(name="wall", hash=b"", read=("*",)),
    "slow": CreateToken(name="slow", hash=b"", write=("*",), requests_per_second=1),
}


@pytest.fixture
async def secured(node: MemoryNode) -> AsyncIterator[Api]:
    """A port that needs a token. Each token's secret is its name, and the clock of their rates stands still."""
    for text, record in TOKENS.items():
        message = copy_of(record)
        message.hash = hash_token(text)
        await node.commit(command_pb2.Operation(create_token=message))
    node.operations.clear()
    async with serving(
        node, access=Access(lambda: node.state.access, FakeClock(), is_token_required=True)
    ) as api:
        yield api


def readings(*sensors: str) -> list[reading_pb2.Readings]:
    return [reading_pb2.Readings(sensor=one, metric="m", time_unix_nano=[1], value=[1.0]) for one in sensors]


async def code_of(api: Api, path: str) -> grpc.StatusCode:
    with pytest.raises(aio.AioRpcError) as caught:
        await api.send_bytes(path, b"")
    return caught.value.code()


async def test_no_method_answers_without_a_token(secured: Api) -> None:
    for path in secured.server.handlers:
        for api in (secured, secured.using("guessed")):
            assert await code_of(api, path) is grpc.StatusCode.UNAUTHENTICATED, path
    assert secured.node.operations == []


async def test_the_token_of_a_lock_opens_one_key_for_a_time_while_its_node_is_a_member(
    node: MemoryNode,
) -> None:
    clock, (own,) = Mock(**{"wall_ns.return_value": 0}), node.state.configuration.voters

    def tokens(secret: bytes = b"s", issuer: int = own) -> LockTokens:
        return LockTokens(lambda: secret, lambda: node.state.configuration, issuer, clock)

    await node.commit(command_pb2.Operation(put=command_pb2.PutKey(key="lock/ü2")))
    access = Access(lambda: node.state.access, clock, is_token_required=True, lock_tokens=tokens())
    async with serving(node, access=access) as api:
        text = tokens().issue("lock/ü")
        holder = api.using(text)
        await holder.call(TRANSACT, puts=[{"key": "lock/ü", "ttl_seconds": 5}])
        listed = holder.channel.unary_stream(LIST.path, bytes, LIST.response.FromString)(
            b"", metadata=holder.metadata
        )
        assert [one.key async for part in listed for one in part.key_values] == ["lock/ü"]
        for other in (
            {"deletes": ["lock/ü2"]},
            {"deletes": ["lock/ü"], "conditions": [{"key": "k", "mod_revision": 0}]},
        ):
            assert (await holder.refusal(TRANSACT, **other)).code() is grpc.StatusCode.PERMISSION_DENIED
        opened = {one.path for one in (TRANSACT, LIST, WATCH_KEYS, LIST_ENDPOINTS)}
        for path in set(api.server.handlers) - opened:
            assert await code_of(holder, path) is grpc.StatusCode.UNAUTHENTICATED, path
        of_others = tokens(secret=b"t").issue("lock/ü"), tokens(issuer=own + 1).issue("lock/ü")
        for wrong in (*of_others, text[:-4], text[:-4] + "AAAA", "rbl1_", "rbl1_!"):
            assert await code_of(api.using(wrong), TRANSACT.path) is grpc.StatusCode.UNAUTHENTICATED, wrong
        clock.wall_ns.return_value = LIFETIME_S * 10**9 - 1
        await holder.call(TRANSACT, deletes=["lock/ü"])
        clock.wall_ns.return_value += 1
        assert await code_of(holder, TRANSACT.path) is grpc.StatusCode.UNAUTHENTICATED
    with pytest.raises(NoLeader):
        tokens(secret=b"").caller_of(text)


async def test_a_method_that_is_not_opened_needs_the_operators_right(secured: Api) -> None:
    # tests/rpc/test_rights.py pins the table.
    opened = {one.name for one in METHODS if one.token is Token.ANY}
    closed = [path for path in secured.server.handlers if path.rpartition(".")[2] not in opened]
    assert {"/api.v1.RaftService/Remove", DELETE_SERIES.path} <= set(closed)
    for path in closed:
        for token in ("writer", "reader"):
            assert await code_of(secured.using(token), path) is grpc.StatusCode.PERMISSION_DENIED, path
    assert secured.node.operations == []


async def test_a_node_without_tokens_takes_operator_calls_only_with_an_operators_token(secured: Api) -> None:
    node = secured.node
    async with serving(
        node, access=Access(lambda: node.state.access, FakeClock(), is_token_required=False)
    ) as api:
        opened = {one.path for one in METHODS if one.token is Token.ANY}
        for path in set(api.server.handlers) - opened:
            assert await code_of(api, path) is grpc.StatusCode.PERMISSION_DENIED, path
            assert await code_of(api.using("wall"), path) is grpc.StatusCode.PERMISSION_DENIED, path
            assert await code_of(api.using("guessed"), path) is grpc.StatusCode.UNAUTHENTICATED, path
        assert node.operations == []
        await api.call(WRITE, readings=readings("kitchen"))
        await api.using("guessed").call(WRITE, readings=readings("hall"))
        await api.using("operator").call(REVOKE_TOKEN, name="writer")
    assert len(node.operations) == 3


async def test_a_refusal_says_what_is_missing_in_a_rich_status(secured: Api) -> None:
    refusal = await secured.using("writer").refusal(WRITE, readings=readings("kitchen"))
    assert refusal.code() is grpc.StatusCode.PERMISSION_DENIED
    assert "kitchen/m" in refusal.details()
    fields = {"sensor": "kitchen", "metric": "m", "write_scopes": '["greenhouse/*"]'}
    assert reason_of(refusal) == ("PERMISSION_DENIED", {"outcome": "NOT_APPLIED", **fields})
    assert secured.node.operations == []


async def test_a_stream_checks_each_request_and_notices_a_revoked_token(secured: Api) -> None:
    stream = secured.channel.stream_stream(
        STREAM_WRITE.path, STREAM_WRITE.request.SerializeToString, STREAM_WRITE.response.FromString
    )(metadata=secured.using("writer").metadata)

    async def code(sensor: str) -> int:
        await stream.write(STREAM_WRITE.request(readings=readings(sensor)))
        return (await stream.read()).status.code

    codes = [await code(sensor) for sensor in ("greenhouse", "kitchen", "greenhouse")]
    assert codes == [0, grpc.StatusCode.PERMISSION_DENIED.value[0], 0]
    await secured.using("operator").call(REVOKE_TOKEN, name="writer")
    assert await code("greenhouse") == grpc.StatusCode.UNAUTHENTICATED.value[0]
    assert len(secured.node.operations) == 3
    stream.cancel()


@pytest.mark.parametrize("is_narrowed", [False, True], ids=["revoked", "narrowed"])
async def test_the_next_write_on_a_connection_notices_a_changed_token(
    secured: Api, is_narrowed: bool
) -> None:
    writer = secured.using("writer")
    with patch.object(Access, "authorize", autospec=True, side_effect=Access.authorize) as authorize:
        for _ in range(3):
            await writer.call(WRITE, readings=readings("greenhouse"))
    assert authorize.call_count == 1
    if is_narrowed:
        narrow = CreateToken(name="writer", hash=hash_token("writer"), write=("shed/*",))
        await secured.node.commit(command_pb2.Operation(create_token=narrow))
    else:
        await secured.using("operator").call(REVOKE_TOKEN, name="writer")
    code = (await writer.refusal(WRITE, readings=readings("greenhouse"))).code()
    assert code is (grpc.StatusCode.PERMISSION_DENIED if is_narrowed else grpc.StatusCode.UNAUTHENTICATED)


async def test_the_next_write_on_a_connection_notices_that_its_token_has_expired(node: MemoryNode) -> None:
    clock = FakeClock()
    brief = CreateToken(
        name="brief", hash=hash_token("brief"), write=("*",), expires_unix_nano=clock.wall_ns() + 1
    )
    await node.commit(command_pb2.Operation(create_token=brief))
    async with serving(node, access=Access(lambda: node.state.access, clock, is_token_required=True)) as api:
        await api.using("brief").call(WRITE, readings=readings("s"))
        clock.now_ns += 1
        refusal = await api.using("brief").refusal(WRITE, readings=readings("s"))
    assert refusal.code() is grpc.StatusCode.UNAUTHENTICATED


async def test_a_write_lends_its_rights_to_no_other_call_on_its_connection(secured: Api) -> None:
    await secured.using("operator").call(WRITE, readings=readings("kitchen"))
    assert await code_of(secured, WRITE.path) is grpc.StatusCode.UNAUTHENTICATED
    refusal = await secured.using("writer").refusal(WRITE, readings=readings("kitchen"))
    assert refusal.code() is grpc.StatusCode.PERMISSION_DENIED
    refusal = await secured.using("writer").refusal(REVOKE_TOKEN, name="operator")
    assert refusal.code() is grpc.StatusCode.PERMISSION_DENIED


async def first_message(api: Api, method: Method, **fields: Any) -> Any:
    """Return the first message of a watch that begins before the last entry."""
    watch = api.stream(method, after_index=api.node.state.position.index - 1, **fields)
    message = await watch.read()
    watch.cancel()
    return message


async def watched_sensors(api: Api, token: str, glob: str = "") -> list[str]:
    return [one.sensor for one in (await first_message(api.using(token), WATCH, sensor=glob)).readings]


async def test_watches_of_readings_share_messages_only_if_their_scopes_are_equal(secured: Api) -> None:
    await secured.using("operator").call(WRITE, readings=readings("greenhouse", "kitchen"))
    with patch.object(WatchMessages, "of", autospec=True, side_effect=WatchMessages.of) as make:
        seen = [await watched_sensors(secured, token) for token in ("reader", "cook", "twin", "reader")]
    assert seen == [["greenhouse"], ["kitchen"], ["greenhouse"], ["greenhouse"]]
    assert make.call_count == 2


async def test_watches_of_globs_with_two_spellings_share_no_messages(secured: Api) -> None:
    """The state is asked for all series in both cases, and only the filters differ."""
    await secured.using("operator").call(WRITE, readings=readings("greenhouse/\u00e4", "greenhouse/\u00f6"))
    assert await watched_sensors(secured, "reader", "*a\u0308") == ["greenhouse/\u00e4"]
    assert await watched_sensors(secured, "reader", "*o\u0308") == ["greenhouse/\u00f6"]


async def test_watches_of_keys_share_messages_only_if_their_scopes_are_equal(secured: Api) -> None:
    await asyncio.gather(secured.node.commit(put("heating/mode")), secured.node.commit(put("oven/mode")))
    seen = []
    with patch.object(key_value, "key_messages", side_effect=key_value.key_messages) as make:
        for token in ("reader", "cook", "twin", "baker"):
            message = await first_message(secured.using(token), WATCH_KEYS, is_prefix=True)
            seen.append([event.key_value.key for event in message.events])
    assert seen == [["heating/mode"], ["oven/mode"], ["heating/mode"], ["oven/mode"]]
    assert make.call_count == 3


async def test_a_watch_shows_only_what_the_token_may_read_and_ends_with_it(secured: Api) -> None:
    operator = secured.using("operator")
    await operator.call(WRITE, readings=readings("greenhouse", "kitchen"))
    watch = secured.using("reader").stream(WATCH, after_index=1)
    assert [one.sensor for one in (await watch.read()).readings] == ["greenhouse"]
    await operator.call(REVOKE_TOKEN, name="reader")
    await operator.call(WRITE, readings=readings("greenhouse"))
    with pytest.raises(aio.AioRpcError) as end:
        await watch.read()
    assert end.value.code() is grpc.StatusCode.UNAUTHENTICATED


@pytest.mark.parametrize("method", [WATCH, WATCH_KEYS, WATCH_EVENTS], ids=lambda one: one.name)
async def test_an_idle_stream_ends_with_its_token(secured: Api, method: Method) -> None:
    fields = {"is_prefix": True} if method is WATCH_KEYS else {}
    with patch.object(open_streams, "CHECK_EVERY_S", 0.01):
        revoked, kept = (secured.using(token).stream(method, **fields) for token in ("reader", "twin"))
        for stream in (revoked, kept):
            await stream.initial_metadata()
        await secured.using("operator").call(REVOKE_TOKEN, name="reader")
        with pytest.raises(aio.AioRpcError) as end:
            async for _ in revoked:
                pass
    assert end.value.code() is grpc.StatusCode.UNAUTHENTICATED
    assert kept.cancel()


@pytest.mark.parametrize(
    ("token", "sees_names"), [("writer", False), ("reader", False), ("wall", True), ("operator", True)]
)
async def test_a_problem_that_is_not_listed_shows_a_limited_token_only_its_code(
    secured: Api, token: str, sees_names: bool
) -> None:
    node = secured.node
    await node.change_members(AddLearner(2, "node-2", "h:1", promote=False), deadline_ns=None)
    problems = [Problem("no_majority", "no majority"), Problem("added_tomorrow", "cellar/safe is open")]
    own = with_problems(node.status(), problems)
    own = replace(own, peers=tuple(replace(peer, connected=True) for peer in own.peers))
    of_peer = {"name": "node-2", "role": "follower", "alarms": list(own.alarms)}

    async def ask_peers(*_: object) -> dict[str, Any]:
        return {"node-2": of_peer | {"problems": list(map(asdict, problems))}}

    access = Access(lambda: node.state.access, FakeClock(), is_token_required=True)
    async with serving(node, access=access, ask_peers=ask_peers) as api:
        with patch.object(node, "status", return_value=own):
            alone = await api.using(token).call(GET_STATUS)
            whole = await api.using(token).call(GET_STATUS, asks_peers=True)
    (peer,) = whole.peer_statuses
    for status in (alone, whole, peer):
        assert status.alarms[0] == "no majority"
        assert status.alarms[1].startswith("cellar/safe" if sees_names else "added_tomorrow: ")
        assert [one.text for one in status.problems] == status.alarms
        assert [one.code for one in status.problems] == ["no_majority", "added_tomorrow"]
        assert [one.severity for one in status.problems] == ["outage", "warning"]
    assert ("cellar" in str(whole)) is sees_names


async def test_a_limited_token_can_monitor_backups_and_ports(secured: Api) -> None:
    problems = [Problem("backup", "no fresh backup"), Problem("broker_port_closed", "port 1883 is in use")]
    with patch.object(secured.node, "status", return_value=with_problems(secured.node.status(), problems)):
        status = await secured.using("writer").call(GET_STATUS)
    assert status.alarms == [one.text for one in problems]


async def test_a_field_of_the_status_that_is_not_listed_is_hidden_from_a_limited_token(secured: Api) -> None:
    with patch.object(visible_status, "PUBLIC_TEXT_FIELDS", visible_status.PUBLIC_TEXT_FIELDS - {"leader"}):
        limited, whole = [await secured.using(token).call(GET_STATUS) for token in ("writer", "wall")]
    assert (limited.name, limited.leader, limited.term) == (whole.name, "", whole.term)
    assert whole.leader


async def test_a_refusal_by_rate_limit_has_a_retry_delay(secured: Api) -> None:
    await secured.using("slow").call(WRITE, readings=readings("s"))
    refusal = await secured.using("slow").refusal(WRITE, readings=readings("s"))
    assert refusal.code() is grpc.StatusCode.RESOURCE_EXHAUSTED
    status = status_pb2.Status.FromString(dict(refusal.trailing_metadata())["grpc-status-details-bin"])
    retry = error_details_pb2.RetryInfo()
    assert any(detail.Unpack(retry) for detail in status.details)
    assert 0 < retry.retry_delay.ToMilliseconds() <= 1_001


async def test_only_the_hash_of_a_token_is_stored(secured: Api) -> None:
    made = await secured.using("operator").call(CREATE_TOKEN, name="new", rights={"read": ["*"]})
    stored = secured.node.operations[-1].create_token
    assert stored.hash == hash_token(made.token)
    assert made.token not in str(stored)


def test_a_call_that_passed_no_gate_has_no_rights() -> None:
    with pytest.raises(Unauthenticated):
        present_caller()


@pytest.mark.parametrize(("name", "code"), [("mine", None), ("other", grpc.StatusCode.PERMISSION_DENIED)])
async def test_a_forward_reports_by_the_right_to_its_position(
    node: MemoryNode, secured: Api, name, code
) -> None:
    token = CreateToken(name="uplink", hash=hash_token("uplink"), read=("*",), key_write=("forward/mine*",))
    await node.commit(command_pb2.Operation(create_token=token))
    call = secured.using("uplink").stream(REPORT_FORWARD, name=name)
    if code is None:
        assert await call.read() is not aio.EOF
    else:
        assert await call.code() is code


async def test_marks_need_the_right_to_the_position_and_show_only_readable_series(
    node: MemoryNode, secured: Api
) -> None:
    token = CreateToken(
        name="uplink", hash=hash_token("uplink"), read=("hall/*",), key_write=("forward/mine",)
    )
    await node.commit(command_pb2.Operation(create_token=token))
    for sensor in ("hall", "safe"):
        await secured.using("operator").call(WRITE, readings=readings(sensor))
    uplink = secured.using("uplink")
    for method, position in product((ADD_MARKS, LIST_MARKS, CONFIRM_MARKS), ({"name": "other"}, {"id": 1})):
        call = uplink.stream(method, position=position)
        assert await call.code() is grpc.StatusCode.PERMISSION_DENIED
    await uplink.call(ADD_MARKS, position={"name": "mine"}, is_new=True)
    listing = await uplink.stream(LIST_MARKS, position={"name": "mine"}).read()
    assert [mark.sensor for mark in listing.marks] == ["hall"]
