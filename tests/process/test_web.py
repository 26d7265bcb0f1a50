"""The web port of real nodes: metrics, readiness, and one page that shows the whole cluster."""

from __future__ import annotations

import json
import socket
from collections.abc import Callable
from pathlib import Path

import httpx
from prometheus_client.parser import text_string_to_metric_families

from tests.process.support.client import write
from tests.process.support.logins import fetch
from tests.process.support.network import in_network
from tests.process.support.nodes import Cluster, Node, wait_for


def metric(node: Node, name: str) -> dict[frozenset[tuple[str, str]], float]:
    return {
        frozenset(sample.labels.items()): sample.value
        for family in text_string_to_metric_families(fetch(node, "/metrics").text)
        for sample in family.samples
        if sample.name == name
    }


def test_every_node_reports_metrics_and_counts_calls(shared_cluster: Cluster) -> None:
    node = shared_cluster.nodes[0]
    before = metric(node, "raftberry_readings_applied_total")[frozenset()]
    write(node, "kitchen", "temperature", [21.5])
    assert metric(node, "raftberry_readings_applied_total")[frozenset()] == before + 1
    calls = metric(node, "raftberry_requests_total")
    assert calls[frozenset({("method", "ReadingService/Write"), ("code", "OK")})] >= 1
    assert (
        sum(metric(each, "raftberry_role")[frozenset({("role", "leader")})] for each in shared_cluster) == 1
    )
    assert all(fetch(each, "/readyz").text == "ready\n" for each in shared_cluster)


def test_a_written_series_is_listed_and_has_a_chart(shared_cluster: Cluster) -> None:
    node = shared_cluster.nodes[1]
    times = [1_700_000_040_000_000_000 + second * 1_000_000_000 for second in range(6_000)]
    write(node, "attic", "humidity", range(6_000), times)
    (row,) = wait_for(
        "the series in the list", lambda: fetch(node, "/api/v1/series?q=attic").json()["series"]
    )
    assert (row["value"], row["reading_count"]) == (5_999.0, 6_000)
    span = "start=1700000040000&end=1700006040000&points=100"
    chart = fetch(node, f"/api/v1/chart?sensor=attic&metric=humidity&{span}").json()
    assert chart["step_ms"] == 60_000
    assert (chart["min"][0], chart["mean"][0], chart["max"][0]) == (0.0, 29.5, 59.0)
    assert len(chart["times_ms"]) == 100


def test_one_web_port_reports_the_status_of_every_node(shared_cluster: Cluster) -> None:
    seen: dict[str, object] = {}
    with httpx.stream(
        "GET", f"http://{shared_cluster.nodes[2].web_address}/api/v1/live", timeout=60
    ) as answer:
        assert answer.headers["content-type"].startswith("text/event-stream")
        for line in answer.iter_lines():
            if line.startswith("data:"):
                found = json.loads(line.removeprefix("data:"))
                if found.get("status"):
                    seen[found["node"]] = found["status"]["role"]
            if len(seen) == 3:
                break
    assert sorted(seen) == ["n1", "n2", "n3"]
    assert list(seen.values()).count("leader") == 1


def test_a_node_without_a_majority_is_healthy_but_not_ready_and_takes_no_write(cluster: Cluster) -> None:
    left, *others = cluster.nodes
    for node in others:
        node.kill()
    wait_for("readiness to go", lambda: fetch(left, "/readyz").status_code == 503, timeout_s=60)
    assert "no majority" in fetch(left, "/readyz").text
    assert fetch(left, "/healthz").status_code == 200
    assert metric(left, "raftberry_has_quorum")[frozenset()] == 0
    answer = fetch(left, "/write", "a x=1")
    assert (answer.status_code, answer.headers["retry-after"]) == (503, "5")
    assert fetch(left, "/ping").status_code == 204


def test_readyz_explains_that_a_node_waits_for_its_founders(
    make_cluster: Callable[..., Cluster],
) -> None:
    node = make_cluster().nodes[0]
    node.start()

    def reason() -> str | None:
        try:
            return fetch(node, "/readyz").text
        except httpx.TransportError:
            return None

    text = wait_for("the web port", reason, timeout_s=60)
    assert text.startswith("not ready: this node is founding: waiting for the other initial members")
    assert metric(node, "raftberry_role")[frozenset({("role", "founding")})] == 1


@in_network
def test_the_web_port_has_both_families_unless_a_proxy_holds_one(tmp_path: Path) -> None:
    with Node("n1", tmp_path / "n1", web_address="0.0.0.0:7442") as node:
        with socket.create_server(("::", 7442), family=socket.AF_INET6):
            node.serve()
        node.kill()
        node.serve()
        for host in ("127.0.0.1", "[::1]"):
            assert httpx.get(f"http://{host}:7442/metrics", trust_env=False, timeout=120).status_code == 200
