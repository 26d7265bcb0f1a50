"""Health for machines: the process, and whether the cluster takes writes through it."""

from __future__ import annotations

from appliance.model import Role
from appliance.node.standby import StandbyNode
from appliance.node.status.status import NodeStatus
from tests.web.web_port import client


async def test_a_node_without_quorum_is_alive_and_not_ready(node, http) -> None:
    with node.without_majority():
        assert (await http.get("/healthz")).status_code == 200
        answer = await http.get("/readyz")
    assert answer.status_code == 503
    assert answer.text == "not ready: no majority has confirmed a leader within two election timeouts\n"


async def test_a_full_disk_is_not_ready_and_says_so(node, http) -> None:
    node.core.housekeeping.disk_has(0)
    answer = await http.get("/readyz")
    assert (answer.status_code, answer.text) == (503, f"not ready: {node.core.housekeeping.no_room()}\n")


async def test_a_quarantined_node_says_why_it_is_not_ready() -> None:
    status = NodeStatus(name="node-1", role=Role.QUARANTINED, alarms=("quarantined: checksum of entry 7",))
    async with client(StandbyNode(status)) as http:
        answer = await http.get("/readyz")
    assert answer.text == "not ready: this node is quarantined: quarantined: checksum of entry 7\n"


async def test_a_serving_node_is_ready(http) -> None:
    answer = await http.get("/readyz")
    assert (answer.status_code, answer.text) == (200, "ready\n")


async def test_health_needs_no_token_and_no_particular_host(node) -> None:
    async with client(node, needs_token=True, base_url="http://balancer.example.org") as http:
        assert (await http.get("/healthz")).status_code == 200
        assert (await http.get("/readyz")).status_code == 200
