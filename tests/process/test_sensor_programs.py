"""The Python programs of docs/programs run, and each write counts once although a node is killed."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import httpx
import pytest

from raftberry_client import Writer
from tests.process.support.client import values_of
from tests.process.support.nodes import THIS_TREE, Cluster, free_address, wait_for
from tests.process.support.sensor_programs import (
    PROGRAMS,
    READINGS,
    board_program,
)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with Cluster(tmp_path_factory.mktemp("sensors"), secured=True) as made:
        made.nodes[1].settings["RAFTBERRY_DEVICES__ADDRESS"] = free_address()
        made.form()
        yield made


@pytest.mark.long
def test_the_pump_follows_its_key(cluster: Cluster, tmp_path: Path) -> None:
    node = cluster.nodes[0]
    node.command("kv", "put", "pump/limit", "4.5")
    token = node.token("pump", "--write", "pump/*", "--key-read", "pump/*")
    command = [sys.executable, str(PROGRAMS / "pump.py"), node.client_address]
    environment = THIS_TREE.environment | {"RAFTBERRY_TOKEN": token}
    with subprocess.Popen(command, cwd=tmp_path, env=environment, stdout=subprocess.PIPE, text=True) as pump:
        try:
            assert pump.stdout.readline() == "the limit is 4.5 bar\n"
            for typed in ("high", "", "nan", "inf"):
                node.command("kv", "put", "pump/limit", typed)
                assert "stays 4.5" in pump.stdout.readline()
            node.command("kv", "put", "pump/limit", "3,5")
            assert pump.stdout.readline() == "the limit is 3.5 bar\n"
            node.command("kv", "delete", "pump/limit")
            assert pump.stdout.readline() == "the limit is 4.0 bar\n"
            wait_for("a reading", lambda: values_of(node, "pump", "limit"))
        finally:
            pump.kill()


@pytest.mark.long
@pytest.mark.parametrize("right", ["read", "key-read"])
def test_the_pump_stops_if_it_may_not_read_its_key(cluster: Cluster, tmp_path: Path, right: str) -> None:
    node = cluster.nodes[0]
    token = node.token(right, "--write", "pump/*", f"--{right}", "well/*")
    command = [sys.executable, str(PROGRAMS / "pump.py"), node.client_address]
    environment = THIS_TREE.environment | {"RAFTBERRY_TOKEN": token}
    done = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 1
    assert "--key-read" in done.stderr


def test_the_board_continues_through_the_next_node_and_repeats_no_reading(
    cluster: Cluster, tmp_path: Path
) -> None:
    node, token = cluster.nodes[1], cluster.nodes[1].token("board", "--write", "balcony/*")
    port = node.settings["RAFTBERRY_DEVICES__ADDRESS"]
    (tmp_path / "device.py").write_text(board_program(free_address(), port, token))
    done = subprocess.run(
        [sys.executable, "device.py"], cwd=tmp_path, capture_output=True, text=True, timeout=120, check=True
    )
    again = {"Authorization": f"Bearer {token}", "Producer": "balcony-x", "Sequence": "1"}
    line = "temperature,device=balcony value=22.5"
    codes = [
        httpx.post(f"http://{port}/write", content=line, headers=again, timeout=60).status_code
        for _ in range(2)
    ]
    sent = [each.split() for each in done.stdout.splitlines()]
    assert sent == [["1", "0"], *([str(number), "204"] for number in range(1, READINGS + 1))]
    assert codes == [204, 204]
    assert values_of(node, "balcony", "temperature") == [21.75] * READINGS + [22.5]


def test_a_batch_that_the_arduino_library_repeats_is_stored_once(cluster: Cluster) -> None:
    """Send the requests that the library sends, taken from its source: InfluxDbClient.cpp, HTTPService.cpp."""
    node, token = cluster.nodes[1], cluster.nodes[1].token("arduino", "--write", "porch/*")
    headers = {
        "Authorization": f"Token {token}",
        "User-Agent": "influxdb-client-arduino/3.13.2 (ESP32 3.0.7)",
        "Content-Type": "text/plain",
    }
    base = f"http://{node.settings['RAFTBERRY_DEVICES__ADDRESS']}"
    with httpx.Client(base_url=base, headers=headers, timeout=60) as http:
        assert http.get("/health").status_code == 200
        url = "/api/v2/write?org=home&bucket=home&precision=s"
        line = "temperature,device=porch value=21.75 1767607200\n"
        assert [http.post(url, content=line).status_code for _ in range(2)] == [204, 204]
    assert values_of(node, "porch", "temperature") == [21.75]


def test_the_client_passes_forbidden_readings_and_spools_them_for_a_better_token(
    cluster: Cluster, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    nodes = [f"http://{node.web_address}" for node in cluster.nodes]
    node = cluster.nodes[1]
    spool = tmp_path / "spool.db"
    narrow = node.token("narrow", "--write", "shed/*", "--rate", "2/s")
    with Writer(nodes, token=narrow, spool=spool) as writer:
        for number in range(200):
            writer.write("barn", level=float(number))
            writer.write("shed", level=float(number))
        assert not writer.flush(60)
        assert writer.waiting == 0
    assert "may not write barn/level" in caplog.text
    assert (len(values_of(node, "shed", "level")), len(values_of(node, "barn", "level"))) == (200, 0)

    with Writer(nodes, token=node.token("wide", "--write", "*"), spool=spool) as writer:
        assert writer.flush(60)
    assert len(values_of(node, "barn", "level")) == 200
