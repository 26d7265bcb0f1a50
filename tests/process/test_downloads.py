"""A download of a million readings: complete, and with little memory on the node."""

from __future__ import annotations

import csv
from pathlib import Path

import httpx
import numpy as np
import pytest

from appliance.host.resources import read_resources
from tests.process.support.client import write
from tests.process.support.nodes import Node, Program

BEGIN_NS = 1_700_000_000_000_000_000
COUNT = 1_000_000
AT_ONCE = 100_000
GROWTH_BYTES_MAX = 20_000_000


@pytest.mark.long
def test_a_download_of_a_million_readings_equals_the_export_and_needs_little_memory(
    start_cluster, tmp_path: Path
) -> None:
    (node,) = start_cluster(size=1, program=Program(may_fork=False))
    for first in range(0, COUNT, AT_ONCE):
        numbers = np.arange(first, first + AT_ONCE)
        write(node, "cellar", "humidity", numbers * 0.01, BEGIN_NS + numbers * 1_000_000_000)
    downloaded, exported = tmp_path / "downloaded.csv", tmp_path / "exported.csv"
    grown = download(node, downloaded)
    node.command("export", str(exported), "--sensor", "cellar*")

    times, values = readings(downloaded)
    assert len(times) == COUNT
    for ours, theirs in zip((times, values), readings(exported), strict=True):
        assert np.array_equal(ours, theirs)
    assert grown < GROWTH_BYTES_MAX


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
