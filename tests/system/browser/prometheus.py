"""Tests docs/prometheus with a real Prometheus: it scrapes three nodes, one is killed, and the alert must fire.

Run by script/check web. Prints a transcript.
"""

from __future__ import annotations

import json
import subprocess
import sys
import time
from contextlib import closing, suppress
from pathlib import Path
from typing import Any, Final

import grpc
import httpx

from raftberry.v1 import reading_pb2, reading_pb2_grpc
from tests.process.support.nodes import ROOT, Cluster, free_port
from tests.system.house.machines import wait_until

DOCS: Final = ROOT / "docs" / "prometheus"


class Prometheus:
    """A Prometheus process with the documented configuration. It scrapes our nodes once per second."""

    def __init__(self, folder: Path, targets: list[str], *, rules: str = "", jobs: str = "") -> None:
        """Start Prometheus. `rules` replaces the documented rules; `jobs` adds scrape jobs, as YAML."""
        self.url = f"http://127.0.0.1:{free_port()}"
        text = (DOCS / "prometheus.yml").read_text().replace("15s", "1s")
        for number, target in enumerate(targets, start=1):
            text = text.replace(f"pi-{number}.local:7442", target)
        folder.mkdir(parents=True, exist_ok=True)
        (folder / "prometheus.yml").write_text(text + jobs)
        rules = rules or (DOCS / "raftberry.rules.yml").read_text()
        (folder / "raftberry.rules.yml").write_text(rules)
        self._process = subprocess.Popen(
            [
                "prometheus",
                f"--config.file={folder}/prometheus.yml",
                f"--storage.tsdb.path={folder}/data",
                f"--web.listen-address={self.url.removeprefix('http://')}",
                "--log.level=warn",
            ]
        )

    def close(self) -> None:
        self._process.terminate()
        self._process.wait(60)

    def get(self, path: str, **parameters: str) -> Any:
        answer = httpx.get(f"{self.url}/api/v1/{path}", params=parameters, timeout=30)
        return answer.json()

    def wait_for_targets(self, count: int) -> None:
        def are_up() -> bool:
            # At first it does not listen, and then it answers with plain text.
            with suppress(httpx.HTTPError, ValueError):
                return len(self.query("up == 1")) == count
            return False

        wait_until(f"{count} targets", are_up)

    def query(self, expression: str) -> list[dict[str, Any]]:
        found = self.get("query", query=expression)
        assert found["status"] == "success", f"{expression}: {found}"
        result: list[dict[str, Any]] = found["data"]["result"]
        return result

    def alerts(self) -> dict[tuple[str, str], str]:
        """Return the state of each alert, by (name, instance)."""
        return {
            (alert["labels"]["alertname"], alert["labels"].get("instance", "")): alert["state"]
            for alert in self.get("alerts")["data"]["alerts"]
        }


def write(cluster: Cluster) -> None:
    stub = reading_pb2_grpc.ReadingServiceStub(cluster.nodes[0].channel)
    for value in range(20):
        readings = reading_pb2.Readings(sensor="kitchen", metric="temperature", value=[float(value)])
        stub.Write(reading_pb2.WriteRequest(readings=[readings]), timeout=60)
    try:
        stub.Write(reading_pb2.WriteRequest(readings=[reading_pb2.Readings()]), timeout=60)
    except grpc.RpcError:
        # That is the failed call that the dashboard shall show.
        pass


def check_dashboard(prometheus: Prometheus) -> None:
    """Check that each expression is valid and has values. Only the guard's drops may have none."""
    panels = json.loads((DOCS / "grafana-dashboard.json").read_text())["panels"]
    expressions = [target["expr"] for panel in panels for target in panel["targets"]]
    expressions = [
        each.replace("$job", "raftberry").replace("$__rate_interval", "1m") for each in expressions
    ]
    silent = [each for each in expressions if not prometheus.query(each)]
    print(
        f"dashboard: {len(expressions)} expressions, {len(expressions) - len(silent)} with values; without: {silent}"
    )
    assert all("guard_dropped" in each for each in silent), silent


def main(build: Path) -> None:
    for command in (
        ["promtool", "check", "config", "prometheus.yml"],
        ["promtool", "check", "rules", "raftberry.rules.yml"],
        ["promtool", "test", "rules", "raftberry.rules.test.yml"],
    ):
        print(f"$ {' '.join(command)}", flush=True)
        subprocess.run(command, cwd=DOCS, check=True)
    folder = build / f"prometheus-{time.time_ns()}"
    with Cluster(folder) as cluster:
        cluster.start()
        with closing(Prometheus(folder / "prometheus", [node.web_address for node in cluster])) as prometheus:
            watch_one_be_lost(cluster, prometheus)


def watch_one_be_lost(cluster: Cluster, prometheus: Prometheus) -> None:
    prometheus.wait_for_targets(3)
    write(cluster)
    wait_until("a rate", lambda: prometheus.query("rate(raftberry_readings_applied_total[1m]) > 0"))
    print("three nodes are scraped:")
    for found in prometheus.query('raftberry_role{role="leader"}'):
        print(f"  {found['metric']['instance']} up=1 leader={found['value'][1]}")
    wait_until("a failed call", lambda: prometheus.query('rate(raftberry_requests_total{code!="OK"}[1m])'))
    check_dashboard(prometheus)
    # Ignore the clock alert: a test machine's clock may not be synchronised.
    firing = {name for name, _ in prometheus.alerts()} - {"RaftberryClockNotSynchronized"}
    print(f"alerts: {sorted(firing) or 'none'}")
    assert not firing
    lost = cluster.followers()[0]
    print(f"kill -9 of {lost.name} ({lost.web_address})")
    lost.kill()
    key = ("RaftberryNodeLost", lost.web_address)
    pending_s = wait_until("the alert to be pending", lambda: prometheus.alerts().get(key))
    print(f"  after {pending_s:4.0f} s: RaftberryNodeLost {lost.web_address} is pending")
    firing_s = pending_s + wait_until("the alert to fire", lambda: prometheus.alerts().get(key) == "firing")
    print(f"  after {firing_s:4.0f} s: RaftberryNodeLost {lost.web_address} is firing")
    (found,) = prometheus.query("sum(raftberry_has_quorum)")
    print(f"  nodes that see a majority: {found['value'][1]}")
    lost.start()
    back_s = wait_until("the alert to end", lambda: key not in prometheus.alerts())
    print(f"started again: the alert is gone after {back_s:.0f} s")


if __name__ == "__main__":
    main(Path(sys.argv[1]))
