"""The owner's calls reach the serving node from any node."""

from __future__ import annotations

import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from typing import Any
from unittest.mock import Mock

import pytest
from grpc import StatusCode

from appliance import limits
from appliance.errors import NoLeader, OutcomeUnknown
from appliance.ingest.left_out import LeftOut
from appliance.mqtt.broker.server.owner_calls import OwnerCalls
from appliance.mqtt.broker.server.server import BrokerServer
from appliance.rpc.methods import (
    DELETE_MQTT_CLIENTS,
    DELETE_RETAINED,
    LIST_MQTT_CLIENTS,
    LIST_RETAINED,
    SET_BROKER,
    Method,
)
from raftberry.internal.v1.peer_pb2 import Frame
from tests.api.harness import Api, serving
from tests.ingest.spool.memory import memory_spool
from tests.memory_node import memory_cluster, until


@asynccontextmanager
async def follower_of_broker() -> AsyncIterator[tuple[Api, BrokerServer, OwnerCalls]]:
    """Yield the port and the calls of a node that does not serve, and the broker of the one that does."""
    async with memory_cluster(2) as nodes:
        servers, calls = [], []
        for node, other in (nodes, nodes[::-1]):
            me = node.core.me.member_id
            servers.append(
                BrokerServer(node.core, node, memory_spool(node.clock), [], LeftOut(), source_client_id=str)
            )
            links = Mock(frame=Frame, send=partial(node._send, is_bulk=True), peers=node.links.keys)
            calls.append(OwnerCalls(node, links, servers[-1].answer_owner))
            other.links[me].on_broker_call = calls[-1].on_frame
            servers[-1].start()
        async with serving(nodes[1], ask_broker=calls[1].ask) as api:
            await api.call(SET_BROKER, settings={"on": True})
            await until(lambda: servers[0].describe()["serving"])
            # The follower applies that entry later, and has no node to ask until then.
            await until(lambda: nodes[1].state.settings.serving == nodes[0].state.settings.serving)
            yield api, servers[0], calls[1]
        for server in servers:
            await server.stop()


async def test_a_node_that_does_not_serve_lists_and_deletes() -> None:
    async with follower_of_broker() as (api, server, _):
        stored: list[str] = []
        server.publish("a", b"\xffon", True, stored.append)
        await until(lambda: stored)
        assert (await api.call(LIST_MQTT_CLIENTS)).matched_count == 0
        (message,) = (await api.call(LIST_RETAINED, page_size=limits.BROKER_LISTED_MAX)).messages
        assert (message.topic, message.payload_bytes, message.payload_start) == ("a", 3, "\ufffdon")
        assert (await api.call(DELETE_RETAINED, selection={"filter": "#"})).deleted_count == 1
        await until(lambda: not len(api.node.state.broker.retained))
        await server.stop()
        assert (await api.refusal(LIST_RETAINED)).code() is StatusCode.UNAVAILABLE


async def test_a_delete_without_an_answer_has_an_unknown_outcome() -> None:
    async with follower_of_broker() as (_, _, calls):
        for method, error in ((LIST_RETAINED, NoLeader), (DELETE_RETAINED, OutcomeUnknown)):
            with pytest.raises(error, match="not answered"):
                await calls.ask(method, method.request(), time.monotonic_ns())


@pytest.mark.parametrize(
    ("method", "fields", "words"),
    [
        (LIST_RETAINED, {}, "the broker is off"),
        (LIST_RETAINED, {"selection": {"filter": "a/#/b"}}, "is no topic"),
        (LIST_MQTT_CLIENTS, {"page_size": limits.BROKER_LISTED_MAX + 1}, "at most 1000"),
        (LIST_MQTT_CLIENTS, {"page_token": "x"}, "next_page_token"),
        (DELETE_MQTT_CLIENTS, {}, "no condition"),
        (DELETE_RETAINED, {"selection": {"search": ""}}, "no condition"),
    ],
)
async def test_a_wrong_call_is_refused(method: Method, fields: dict[str, Any], words: str) -> None:
    async with memory_cluster(1) as (node,), serving(node) as api:
        assert words in (await api.refusal(method, **fields)).details()


def test_a_call_of_a_later_version_is_answered_as_not_served() -> None:
    links = Mock(frame=Frame)
    OwnerCalls(Mock(), links, Mock()).on_frame(2, Frame(broker_call={"request": 7, "method": "Later"}))
    links.send.assert_called_once_with(2, Frame(broker_call_reply={"request": 7}))
