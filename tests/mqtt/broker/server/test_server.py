"""When the broker of a node begins to serve."""

from __future__ import annotations

import pytest

from appliance.consensus.engine import Engine
from appliance.ingest.left_out import LeftOut
from appliance.mqtt.broker.server.server import BrokerServer
from appliance.node.serving.duty import Duty
from appliance.state.settings.operations import set_broker
from appliance.state.settings.values import BrokerSwitches
from tests.ingest.spool.memory import memory_spool
from tests.memory_node import memory_cluster, until


@pytest.mark.parametrize("is_named", [False, True])
async def test_a_stand_in_begins_when_it_has_replayed_its_log(
    is_named: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with memory_cluster(1) as (node,):
        await node.commit(set_broker(BrokerSwitches(is_on=True)))
        await until(lambda: node.serving.duty.epoch)
        if not is_named:
            node.serving.stop()
            node.serving.duty = Duty(is_serving=True)
        server = BrokerServer(node.core, node, memory_spool(node.clock), [], LeftOut(), source_client_id="")
        with monkeypatch.context() as patch:
            patch.setattr(Engine, "commit_index", node.core.engine.applied_index + 1)
            server.start()
        assert server.describe()["serving"] == is_named
        await until(lambda: server.describe()["serving"])
        await server.stop()
