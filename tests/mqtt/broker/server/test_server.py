"""When the broker of a node begins to serve."""

from __future__ import annotations

import asyncio
import socket

import pytest

from appliance.consensus.engine import Engine
from appliance.ingest.left_out import LeftOut
from appliance.mqtt.broker.server.ports import PortOptions
from appliance.mqtt.broker.server.server import BrokerServer
from appliance.replication.serving.interfaces import Duty
from appliance.state.settings.operations import set_broker
from raftberry.internal.v1.command_pb2 import ChangeBroker, Operation
from raftberry.internal.v1.settings_pb2 import BrokerSwitches
from tests.ingest.spool.memory import memory_spool
from tests.memory_node import memory_cluster, until
from tests.state.broker.changes import retain


@pytest.mark.parametrize("is_named", [False, True])
async def test_a_fallback_begins_when_it_has_replayed_its_log(
    is_named: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with memory_cluster(1) as (node,):
        await node.commit(set_broker(BrokerSwitches(is_on=True)))
        await until(lambda: node.serving.duty.epoch)
        if not is_named:
            node.serving.stop()
            node.serving.duty = Duty(is_serving=True)
        server = BrokerServer(node.core, node, memory_spool(node.clock), [], LeftOut(), source_client_id=str)
        with monkeypatch.context() as patch:
            patch.setattr(Engine, "commit_index", node.core.engine.applied_index + 1)
            server.start()
        assert server.describe()["serving"] == is_named
        await until(lambda: server.describe()["serving"])
        await server.stop()


async def test_a_port_counts_as_closed_while_another_program_has_it(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("appliance.mqtt.broker.server.server.TICK_S", 0.001)
    async with memory_cluster(1) as (node,):
        await node.commit(set_broker(BrokerSwitches(is_on=True)))
        with socket.create_server(("127.0.0.1", 0)) as other:
            ports = [PortOptions("broker.address", f"127.0.0.1:{other.getsockname()[1]}", False)]
            server = BrokerServer(
                node.core, node, memory_spool(node.clock), ports, LeftOut(), source_client_id=str
            )
            server.start()
            assert node.serving.closed_port_count == 1
            await until(lambda: server.describe()["serving"])
            assert server.problems()[0].text.endswith("so no node takes messages at that port")
            with monkeypatch.context() as patch:
                patch.setattr(server, "_period", None)
                assert server.problems()[0].text.endswith("or change broker.address")
        await until(lambda: node.serving.closed_port_count == 0)
        await server.stop()


async def test_a_fallback_ends_its_period_as_soon_as_another_node_has_written(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("appliance.mqtt.broker.server.server.TICK_S", 3_600)
    async with memory_cluster(1) as (node,):
        await node.commit(set_broker(BrokerSwitches(is_on=True)))
        await until(lambda: node.serving.duty.epoch)
        node.serving.stop()
        node.serving.duty = Duty(is_serving=True)
        server = BrokerServer(node.core, node, memory_spool(node.clock), [], LeftOut(), source_client_id=str)
        server.start()
        assert server.describe()["serving"]
        change = ChangeBroker(
            epoch=node.state.settings.epoch, writer=7, sequence=1, changes=[retain("lamp", b"offline")]
        )
        await node.commit(Operation(change_broker=change))
        await until(lambda: not server.describe()["serving"])
        await server.stop()


async def test_a_fallback_ends_its_period_as_soon_as_a_snapshot_brings_another_nodes_writes(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("appliance.mqtt.broker.server.server.TICK_S", 3_600)
    async with memory_cluster(3) as (leader, _, node):
        await leader.commit(set_broker(BrokerSwitches(is_on=True)))
        await until(lambda: leader.serving.duty.epoch and node.state.position == leader.state.position)
        node.serving.stop()
        node.serving.duty = Duty(is_serving=True)
        server = BrokerServer(node.core, node, memory_spool(node.clock), [], LeftOut(), source_client_id=str)
        server.start()
        period = server._period
        assert period is not None

        member = node.core.me.member_id
        link = leader.links.pop(member)
        leader.core.on_down(member)
        change = ChangeBroker(
            epoch=leader.state.settings.epoch, writer=7, sequence=1, changes=[retain("lamp", b"offline")]
        )
        await leader.commit(Operation(change_broker=change))
        await leader.trim_log()
        outdated = node.state
        leader.links[member] = link
        leader.core.on_up(member)
        await until(lambda: node.state is not outdated)
        await asyncio.sleep(0)
        assert server._period is not period
        await server.stop()
