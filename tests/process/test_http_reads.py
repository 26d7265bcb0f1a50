"""Reads by HTTP see every acknowledged write, or are refused."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor

import httpx

from tests.process.support.nodes import Cluster, Node

LAST = {"q": "SELECT last(value) FROM temperature"}
READINGS = {"sensor": "freezer", "format": "json"}


def ask(node: Node, path: str, parameters: dict[str, str], **headers: str) -> httpx.Response:
    url = f"http://{node.web_address}{path}"
    return httpx.get(url, params=parameters, headers=headers, timeout=60, trust_env=False, verify=False)


def last_of(answer: httpx.Response) -> float:
    return float(answer.json()["results"][0]["series"][0]["values"][0][1])


def test_a_read_has_the_write_of_another_node_and_needs_a_majority(cluster: Cluster) -> None:
    writer = cluster.leader()
    reader, third = (node for node in cluster if node is not writer)
    with httpx.Client(base_url=f"http://{writer.web_address}", timeout=60, trust_env=False) as http:
        for value in range(10):
            line = f"temperature,sensor=freezer value={value} {1_700_000_000 + value}"
            while (status := http.post("/write?precision=s", content=line).status_code) == 503:
                pass
            assert status == 204
            if value % 2:
                assert last_of(ask(reader, "/query", LAST)) == value
            else:
                assert ask(reader, "/api/v1/readings", READINGS).json()[-1]["value"] == value
    writer.kill()
    third.kill()
    with ThreadPoolExecutor() as pool:
        for refused in pool.map(ask, [reader] * 2, ["/query", "/api/v1/readings"], [LAST, READINGS]):
            assert refused.status_code == 503
            assert "Raftberry-Consistency: local" in refused.json()["error"]
    assert last_of(ask(reader, "/query", LAST, **{"Raftberry-Consistency": "local"})) == 9
    assert len(ask(reader, "/api/v1/readings", READINGS | {"consistency": "local"}).json()) == 10
