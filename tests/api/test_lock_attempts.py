"""Attempts to take a lock that cannot succeed stay out of the log."""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack

import grpc
from grpc import aio

from appliance.api.keys import lock_attempts
from appliance.errors import Overloaded
from appliance.rpc.methods import TRANSACT
from tests.api.harness import reason_of, serving
from tests.memory_node import memory_cluster, until


def attempt(holder: str = "a", key: str = "lock") -> dict:
    return {
        "conditions": [{"key": key, "create_revision": 0}],
        "puts": [{"key": key, "value": holder.encode(), "ttl_seconds": 30}],
    }


def logged(node) -> int:
    return sum(one.HasField("transact") for one in node.operations)


async def test_of_many_waiters_one_wins_and_each_node_logs_one_at_most():
    async with memory_cluster(3) as nodes, AsyncExitStack() as stack:
        apis = [await stack.enter_async_context(serving(node)) for node in nodes]
        calls = [apis[number % 3].call(TRANSACT, **attempt(str(number))) for number in range(50)]
        answers = await asyncio.gather(*calls, return_exceptions=True)
        (winner,) = (at for at, answer in enumerate(answers) if not isinstance(answer, aio.AioRpcError))
        del answers[winner]
        assert {reason_of(answer)[0] for answer in answers} == {"CONDITION_FAILED"}
        assert nodes[0].state.key("lock").value == str(winner).encode()
        assert logged(nodes[0]) <= 3


async def test_a_node_that_is_behind_refuses_no_lock_that_was_released(api, monkeypatch):
    await api.call(TRANSACT, **attempt("old"))

    async def catch_up(*_):
        await api.call(TRANSACT, deletes=["lock"])

    monkeypatch.setattr(lock_attempts, "read_barrier", catch_up)
    await api.call(TRANSACT, **attempt("new"))
    assert api.node.state.key("lock").value == b"new"


async def test_a_node_without_a_majority_does_not_say_that_a_lock_is_held(api):
    await api.call(TRANSACT, **attempt())
    with api.node.without_majority():
        assert reason_of(await api.refusal(TRANSACT, **attempt()))[0] == "NO_LEADER"


async def test_a_numbered_attempt_that_is_sent_again_succeeds_again(api):
    await api.call(TRANSACT, producer_id="p", sequence=1, **attempt())
    assert (await api.call(TRANSACT, producer_id="p", sequence=1, **attempt())).duplicate


async def test_a_failed_attempt_leaves_the_lock_to_the_next(api):
    api.node.write_errors.append(Overloaded("busy"))
    assert (await api.refusal(TRANSACT, **attempt())).code() == grpc.StatusCode.RESOURCE_EXHAUSTED
    await api.call(TRANSACT, **attempt())


async def test_an_attempt_that_hangs_holds_up_no_other_key_and_its_own_not_for_ever(api, monkeypatch):
    commit, hanging = api.node.commit, []

    async def hang_once(operation, **options):
        if not hanging:
            hanging.append(operation)
            await asyncio.Event().wait()
        return await commit(operation, **options)

    monkeypatch.setattr(api.node, "commit", hang_once)
    first = api.stream(TRANSACT, **attempt())
    await until(lambda: hanging)
    await api.call(TRANSACT, **attempt(key="other"))
    monkeypatch.setattr(lock_attempts, "deadline_ns", lambda _: lock_attempts.time.monotonic_ns() + 10**7)
    await api.call(TRANSACT, **attempt())
    first.cancel()
