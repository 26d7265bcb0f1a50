"""The ports for clients of a node that takes no part."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import nullcontext
from functools import partial
from random import Random
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest
from cryptography.hazmat.primitives.asymmetric import ec

from appliance.api.server import ClientServer
from appliance.config.load import load
from appliance.daemon import standing_by
from appliance.daemon.client_ports import local_socket, lock_tokens, make_local_server
from appliance.daemon.lifecycle import Lifecycle
from appliance.errors import NoLeader, Quarantined
from appliance.host.notify import Notifier
from appliance.model import Role
from appliance.node.standby import StandbyNode
from appliance.replication.status import NodeStatus, Problem, with_problems
from appliance.rpc import Server
from appliance.rpc.methods import GET_ADDRESS, GET_AUTO_FORWARD, GET_BACKUPS, GET_DASHBOARD, WRITE
from appliance.security.keyring import Authority
from raftberry_grpc.connection import Connection


@pytest.mark.parametrize("method", [GET_DASHBOARD, GET_ADDRESS, GET_AUTO_FORWARD, GET_BACKUPS])
def test_a_local_call_at_a_node_that_takes_no_part_is_told_why(method, tmp_path_factory):
    config = load(path=None, environment={}, flags={"storage.data": str(tmp_path_factory.mktemp("n"))})
    problem = Problem("quarantined", "quarantined: its card is in another board", stops_writes=True)
    status = with_problems(NodeStatus(name="pi-2", role=Role.QUARANTINED), [problem])
    endpoint = f"unix:{config.client.socket}"

    async def call():
        server = make_local_server(SimpleNamespace(serving=None, parts=None), config, StandbyNode(status))
        async with local_socket(config, server):
            with Connection([endpoint]) as connection:
                await asyncio.to_thread(connection.call_at, endpoint, method, method.request(), timeout_s=60)

    with pytest.raises(Quarantined, match=problem.text):
        asyncio.run(call())


async def test_a_write_that_arrives_as_the_founding_ends_is_refused_as_not_applied(
    tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch
) -> None:
    flags = {"storage.data": str(tmp_path_factory.mktemp("n"))}
    config = load(path=None, environment={}, flags=flags)
    lifecycle = Lifecycle(config, Random(1), Notifier(None), lambda: config)
    ports: asyncio.Queue[ClientServer] = asyncio.Queue()
    is_ready, has_arrived = asyncio.Event(), asyncio.Event()

    def on_any_port(node: StandbyNode, _address: str, **options: Any) -> ClientServer:
        ports.put_nowait(server := ClientServer(node, "127.0.0.1:0", **options))
        return server

    monkeypatch.setattr(standing_by, "ClientServer", on_any_port)
    monkeypatch.setattr(standing_by, "open_web", lambda *_, **__: nullcontext())
    monkeypatch.setattr(lifecycle.notifier, "ready", lambda _: is_ready.set())
    founding = asyncio.create_task(
        standing_by.stand_by_during(
            lifecycle, config, has_arrived.wait(), Role.FOUNDING, "no cluster exists yet"
        )
    )
    port = await ports.get()
    await is_ready.wait()
    begin, stop = Server._begin, Server.stop
    waiting: list[Callable[[], None]] = []

    def hold(*arguments: Any) -> None:
        waiting.append(partial(begin, *arguments))
        has_arrived.set()

    async def stop_before_the_handler(server: Server, grace: float) -> None:
        while waiting:
            asyncio.get_running_loop().call_soon(waiting.pop())
        await stop(server, grace and 60)

    monkeypatch.setattr(Server, "_begin", hold)
    monkeypatch.setattr(Server, "stop", stop_before_the_handler)
    endpoint = f"127.0.0.1:{port.port}"
    request = WRITE.request(readings=[{"sensor": "s", "metric": "t", "value": [1]}])
    with Connection([endpoint]) as connection, pytest.raises(NoLeader, match="no cluster exists yet"):
        await asyncio.to_thread(connection.call_at, endpoint, WRITE, request, timeout_s=60)
    await founding


def test_the_token_of_a_lock_is_that_of_0_9_0():
    """A holder takes the token of its own node to the others, which may have another release."""
    golden = "rbl1_oou710mLKas4voHjuNhYHScUhYpUtgK9yfcWXRTbSzUAAAAAAAAABQAAAABrcV8AbG9jay_DvA=="
    authority = Authority(Authority.create(1).certificate, ec.derive_private_key(7, ec.SECP256R1()))
    core = Mock(**{"me.member_id": 5, "cluster_clock.wall_ns.return_value": 1_800_000_000 * 10**9})
    tokens = lock_tokens(Mock(**{"keyring.authority": authority}), core)

    assert tokens.issue("lock/ü") == golden
    tokens.caller_of(golden).check_key_write("lock/ü")
