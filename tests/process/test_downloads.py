"""A download of a million readings: complete, and with little memory on the node."""

from __future__ import annotations

import csv
import subprocess
from collections.abc import Callable
from pathlib import Path

import httpx
import numpy as np

from appliance.host.resources import read_resources
from raftberry.v1 import reading_pb2, reading_pb2_grpc
from tests.process.support.nodes import Cluster, Node, Program

BEGIN_NS = 1_700_000_000_000_000_000
COUNT = 1_000_000
AT_ONCE = 100_000
GROWTH_BYTES_MAX = 20_000_000


def test_a_download_of_a_million_readings_equals_the_export_and_needs_little_memory(
    make_cluster: Callable[..., Cluster], tmp_path: Path
) -> None:
    cluster = make_cluster(size=1)
    cluster.nodes[0].program = Program(may_fork=False)
    cluster.start()
    (node,) = cluster.nodes
    for first in range(0, COUNT, AT_ONCE):
        write(node, range(first, first + AT_ONCE))
    downloaded, exported = tmp_path / "downloaded.csv", tmp_path / "exported.csv"
    grown = download(node, downloaded)
    command = [*node.program.command, "export", str(exported), "--sensor", "cellar*"]
    environment = node.program.environment | {"RAFTBERRY_ENDPOINTS": node.client_address}
    subprocess.run([*command, "--timeout", "60s"], env=environment, cwd=node.program.root, check=True)

    times, values = readings(downloaded)
    assert len(times) == COUNT
    for ours, theirs in zip((times, values), readings(exported), strict=True):
        assert np.array_equal(ours, theirs)
    assert grown < GROWTH_BYTES_MAX


def write(node: Node, numbers: range) -> None:
    series = reading_pb2.Readings(
        sensor="cellar",
        metric="humidity",
        time_unix_nano=[BEGIN_NS + number * 1_000_000_000 for number in numbers],
        value=[number * 0.01 for number in numbers],
    )
    stub = reading_pb2_grpc.ReadingServiceStub(node.channel)
    stub.Write(reading_pb2.WriteRequest(readings=[series]), timeout=60)


def download(node: Node, path: Path) -> int:
    """Download the readings to a file. Return by how many bytes the node's memory grew at most."""
    before = most = memory_bytes(node)
    url = f"http://{node.web_address}/api/v1/readings?sensor=cellar&metric=humidity"
    with path.open("wb") as file, httpx.stream("GET", url, timeout=60) as answer:
        assert answer.status_code == 200
        for part in answer.iter_bytes(1 << 20):
            file.write(part)
            most = max(most, memory_bytes(node))
    return most - before


def memory_bytes(node: Node) -> int:
    found = read_resources(node.data, proc=Path(f"/proc/{node.pid}")).memory_bytes
    assert found is not None
    return found


def readings(path: Path) -> tuple[np.ndarray, np.ndarray]:
    with path.open(encoding="utf-8", newline="") as file:
        rows = list(csv.DictReader(file))
    assert {(row["sensor"], row["metric"]) for row in rows} == {("cellar", "humidity")}
    times = np.array([row["time"].removesuffix("Z") for row in rows], "datetime64[ns]")
    return times, np.array([float(row["value"]) for row in rows])
