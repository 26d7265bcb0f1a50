"""Health for machines: the process, and whether the cluster takes writes through it."""

from __future__ import annotations

import pytest

from appliance.model import Role
from appliance.node.standby import StandbyNode
from appliance.replication.clocks.cluster_clock import TimeSource
from appliance.replication.status import NodeStatus
from tests.web.web_port import client


async def test_a_node_without_quorum_is_alive_and_not_ready(node, http) -> None:
    with node.without_majority():
        assert (await http.get("/healthz")).status_code == 200
        answer = await http.get("/readyz")
    assert answer.status_code == 503
    assert answer.text == "not ready: no majority has confirmed a leader within two election timeouts\n"


async def test_a_node_reports_the_clusters_time_only_while_it_is_sure_of_it(node, http, monkeypatch) -> None:
    async def reported() -> str | None:
        return (await http.get("/readyz")).headers.get("X-Raftberry-Time")

    clock = node.cluster_clock
    assert clock.wall_ns() <= int(await reported()) <= clock.wall_ns()
    said = (await http.get("/readyz")).headers["X-Raftberry-Time-Synchronized"]
    assert said == str(clock.is_synchronized).lower()
    with node.without_majority():
        assert await reported() is None
    monkeypatch.setattr(clock, "_read_own", lambda: None)
    monkeypatch.setattr(clock, "source", TimeSource.PROVISIONAL)
    assert await reported() is None


async def test_a_quarantined_node_says_why_it_is_not_ready() -> None:
    status = NodeStatus(name="node-1", role=Role.QUARANTINED, alarms=("quarantined: checksum of entry 7",))
    async with client(StandbyNode(status)) as http:
        answer = await http.get("/readyz")
    assert answer.text == "not ready: this node is quarantined: quarantined: checksum of entry 7\n"


@pytest.mark.parametrize("needs_token", [False, True])
@pytest.mark.parametrize("query", ["SELECT value FROM level", "SHOW MEASUREMENTS"])
async def test_a_node_that_stands_by_refuses_influxql_in_place_of_finding_nothing(query, needs_token) -> None:
    status = NodeStatus(name="node-1", role=Role.QUARANTINED)
    async with client(StandbyNode(status), needs_token=needs_token) as http:
        assert (await http.get("/query", params={"q": query})).status_code == 503


@pytest.mark.parametrize("view", ["series", "home", "alarms", "curves"])
async def test_a_node_that_stands_by_refuses_a_view_in_place_of_an_empty_one(view) -> None:
    status = NodeStatus(name="node-1", role=Role.QUARANTINED, alarms=("quarantined: checksum of entry 7",))
    async with client(StandbyNode(status)) as http:
        answer = await http.get(f"/api/v1/{view}")
    assert answer.status_code == 503
    assert "checksum of entry 7" in answer.text


async def test_a_node_without_quorum_answers_influxql_only_with_a_local_read(node, http) -> None:
    await node.store("cellar", "level", {1: 7.5})
    address = "/query?q=SELECT+value+FROM+level"
    with node.without_majority():
        assert (await http.get(address)).status_code == 503
        assert "7.5" in (await http.get(f"{address}&consistency=local")).text
