"""The manual's ways from damaged nodes to a working cluster with all readable readings."""

from __future__ import annotations

import itertools
import random
import struct
from pathlib import Path

import pytest

from appliance.storage.ring_file import FILE_BYTES, STRIDE_BYTES
from appliance.storage.ring_pages import RING_PAGE_BYTES, RingPage, decode_any_page
from raftberry.v1 import reading_pb2, reading_pb2_grpc
from tests.process.support.alarm_steps import set_target, texts
from tests.process.support.client import readings_of
from tests.process.support.nodes import Node, raftberry, wait_for
from tests.process.support.webhooks import Receiver

COUNT = 6


def write_into_rings(nodes: list[Node]) -> str:
    """Write readings one by one, so that each node has each in a page of its ring. Return their sensor."""
    stub = reading_pb2_grpc.ReadingServiceStub(nodes[0].channel)
    attempts = itertools.count()

    def attempt() -> str:
        sensor = f"meter-{next(attempts)}"
        for number in range(1, COUNT + 1):
            readings = reading_pb2.Readings(
                sensor=sensor, metric="m", value=[value_of(sensor, number)], time_unix_nano=[number]
            )
            stub.Write(reading_pb2.WriteRequest(readings=[readings]), timeout=60)
            # A node has stored what it has applied, so the next entry gets a commit of its own.
            assert all(len(readings_of(node.channel, sensor, "m")) == number for node in nodes)
        # An election drains the ring.
        return sensor if all(page_of(node, sensor, 2) is not None for node in nodes) else ""

    return wait_for("readings in the rings", attempt)


def value_of(sensor: str, number: int) -> float:
    return random.Random(f"{sensor} {number}").random()


def page_of(node: Node, sensor: str, number: int) -> int | None:
    """Return the offset of the reading's page, if that is of the ring's newest lap."""
    file = node.data / "journal/ring"
    ring = file.read_bytes() if file.exists() else b""
    pages = {
        start: decode_any_page(start // STRIDE_BYTES, ring[start : start + RING_PAGE_BYTES]) or RingPage()
        for start in range(0, FILE_BYTES, STRIDE_BYTES)
    }
    lap = max(page.lap for page in pages.values())
    mark = struct.pack("<d", value_of(sensor, number))
    found = (at for at, page in pages.items() if page.lap == lap for one in page.entries if mark in one[0])
    return next(found, None)


def zero_page(node: Node, sensor: str, number: int) -> None:
    offset = page_of(node, sensor, number)
    assert offset is not None
    with (node.data / "journal/ring").open("r+b") as file:
        file.seek(offset)
        file.write(bytes(RING_PAGE_BYTES))


def salvage(node: Node, folder: Path) -> str:
    file = str(folder / f"{node.name}.backup")
    done = raftberry("backup", "--data", str(node.data), "--salvage", file)
    assert "may be missing: what was written " in done.stderr
    return file


def restore(node: Node, file: str) -> None:
    node.terminate()
    raftberry("restore", file, "--replace", "--name", node.name, "--data", str(node.data))
    node.serve()


def test_every_refusal_of_a_damaged_single_node_names_the_salvage(secured_node: Node, tmp_path: Path) -> None:
    node = secured_node
    sensor = write_into_rings([node])
    node.kill()
    zero_page(node, sensor, 5)
    advice = f"`sudo raftberry backup --data {node.data} --salvage FILE`"
    refused = str(tmp_path / "refused.backup")
    data = ("--data", str(node.data))
    assert advice in raftberry("backup", *data, refused, status=None).stderr
    recover = ("recover", "--force-new-cluster", "--yes", "--name", node.name)
    assert advice in raftberry(*recover, *data, status=None).stderr
    node.start()
    node.wait_problem(advice)
    assert advice in node.log
    assert advice in node.command("backup", "--local", refused, status=None).stderr

    restore(node, salvage(node, tmp_path))
    assert [time for time, _ in readings_of(node.channel, sensor, "m")] == [1, 2, 3, 4, 6]


@pytest.mark.long
def test_three_nodes_in_quarantine_become_a_cluster_with_the_readings_of_all(
    make_cluster, tmp_path: Path, receiver: Receiver
) -> None:
    cluster = make_cluster(secured=True)
    cluster.form()
    first, *others = cluster.nodes
    set_target(first, receiver.url)
    sensor = write_into_rings(cluster.nodes)
    old_id = first.wait_status().cluster_id
    for node in cluster.nodes:
        node.kill()
    for place, node in enumerate(cluster.nodes):
        zero_page(node, sensor, COUNT - place)
        node.rebuild_after = "1ms"
        node.start()
    for node in cluster.nodes:
        node.wait_problem("asks its peers")
        assert "--salvage FILE" in node.problems()
        told = f"Node {node.name} is quarantined: "
        wait_for("a message", lambda told=told: any(told in text for text in texts(receiver, 1)))

    files = [salvage(node, tmp_path) for node in cluster.nodes]
    restore(first, files[0])
    for file in files[1:]:
        first.command("import", file)
    invite = first.invite("--uses", "2")
    for node in others:
        node.join(first, invite, "--discard-data")
    for node in cluster.nodes:
        node.wait_voters(3)
        assert len(readings_of(node.channel, sensor, "m")) == COUNT
    assert first.wait_status().cluster_id != old_id


@pytest.mark.parametrize("damaged", ["journal/ring", "store.1/data.mdb", "CURRENT"])
def test_a_node_that_starts_in_quarantine_notifies_the_targets(
    secured_node: Node, receiver: Receiver, damaged: str
) -> None:
    node = secured_node
    set_target(node, receiver.url)
    sensor = write_into_rings([node])
    node.kill()
    if damaged == "journal/ring":
        zero_page(node, sensor, 5)
    else:
        (node.data / damaged).unlink()
    node.start()
    (text,) = texts(receiver, 1)
    assert f"Node {node.name} is quarantined: " in text
    assert "--salvage FILE" in text
