"""Three secured nodes on slow links. `script/check slow-links` runs this."""

from __future__ import annotations

import base64
import os
import random
import re
import ssl
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import httpx
import numpy as np

from appliance.limits import MESSAGE_BYTES_MAX
from raftberry.v1 import cluster_pb2, reading_pb2, reading_pb2_grpc
from raftberry_grpc import Client
from tests.process.support.client import readings_of
from tests.process.support.network import SUBNET, form, in_network, make_pi
from tests.process.support.nodes import READY_TIMEOUT_S, Node, wait_for
from tests.system.commands import enter, run

MBIT = float(os.environ.get("RAFTBERRY_TEST_MBIT", "5"))
QUEUE_MS = int(os.environ.get("RAFTBERRY_TEST_QUEUE_MS", "30"))
BACKLOG_COUNT = 500_000
WAIT_S_MAX = 2.0
SHORT_LOG = {
    "RAFTBERRY_JOURNAL__SIZE_MAX": "32MiB",
    "RAFTBERRY_STORAGE__CHECKPOINT_BYTES": "16MiB",
    "RAFTBERRY_WATCH__KEEP_BYTES": "16MiB",
}
"""A log that holds two of the largest writes for an absent node, but not twelve."""


def noisy_readings(count: int) -> tuple[np.ndarray, np.ndarray]:
    """Return times at about 100 Hz and values, neither of which can be compressed much."""
    rng = np.random.default_rng(1)
    begin_ns = 1_700_000_000 * 10**9
    return begin_ns + np.arange(count) * 10**7 + rng.integers(0, 10**6, count), rng.normal(size=count)


def write_largest(node: Node) -> None:
    """Write nearly as many bytes as a request may have, as texts that hardly compress. Each call replaces the last."""
    rng = random.Random(1)
    texts = [base64.b85encode(rng.randbytes(816)).decode() for _ in range(MESSAGE_BYTES_MAX // 1_040)]
    times, _ = noisy_readings(len(texts))
    readings = reading_pb2.Readings(sensor="pump", metric="log", time_unix_nano=times, text_value=texts)
    stub = reading_pb2_grpc.ReadingServiceStub(node.channel)
    stub.Write(reading_pb2.WriteRequest(readings=[readings]), timeout=READY_TIMEOUT_S)


def host_of(node: Node) -> str:
    return f"{SUBNET}.{node.name.removeprefix('pi-')}"


def leader_of(nodes: list[Node]) -> Node:
    return next(node for node in nodes if node.wait_status().role == cluster_pb2.ROLE_LEADER)


@contextmanager
def slow(nodes: list[Node], *, at_switch: bool) -> Iterator[None]:
    """Limit what each node sends, or what the switch sends to it."""
    places = [
        (("tc",), f"port-{node.name}") if at_switch else ((*enter(node.name), "tc"), "eth0") for node in nodes
    ]
    bucket = ("tbf", "rate", f"{MBIT}mbit", "burst", "64kb", "latency", f"{QUEUE_MS}ms")
    for tc, device in places:
        run(*tc, "qdisc", "replace", "dev", device, "root", *bucket)
    try:
        yield
    finally:
        for tc, device in places:
            run(*tc, "qdisc", "delete", "dev", device, "root")


@contextmanager
def beside_a_sensor(name: str, leader: Node, node: Node) -> Iterator[list[float]]:
    """Let a sensor write through `node` meanwhile, and yield its waits. Check that the leader's term stays."""
    waits_s: list[float] = []
    failures: list[Exception] = []
    is_over = threading.Event()

    def write_on() -> None:
        stub = reading_pb2_grpc.ReadingServiceStub(node.channel)
        request = reading_pb2.WriteRequest(
            readings=[reading_pb2.Readings(sensor="room", metric="t", value=[1])]
        )
        while not is_over.wait(0.1):
            sent_s = time.monotonic()
            try:
                stub.Write(request, timeout=READY_TIMEOUT_S)
            except Exception as error:  # noqa: BLE001 - checked by the test's thread
                failures.append(error)
            waits_s.append(time.monotonic() - sent_s)

    term, began_s = leader.wait_status().term, time.monotonic()
    sensor = threading.Thread(target=write_on)
    sensor.start()
    try:
        yield waits_s
    finally:
        is_over.set()
        sensor.join()
        election_count = leader.wait_status().term - term
        print(
            f"{name}: {time.monotonic() - began_s:.0f} s, {election_count} elections; another sensor waited "
            f"{np.median(waits_s):.2f} s in the median, and {max(waits_s):.2f} s at most",
            flush=True,
        )
    assert (election_count, failures) == (0, [])


def write_backlog(node: Node, token: str, metric: str) -> None:
    times, values = noisy_readings(BACKLOG_COUNT)
    with Client(host_of(node), token, spool=None) as client:
        client.write_many("pump", metric, times, values)
        assert client.flush(timeout_s=3 * READY_TIMEOUT_S), client.last_error


def catch_up(node: Node, leader: Node) -> None:
    goal = leader.wait_status().commit_index
    node.start()
    wait_for("the catch-up", lambda: (status := node.status()) and status.applied_index >= goal)


def count_snapshots(node: Node, token: str) -> int:
    """Return the number of snapshots that a node has installed since its start."""
    response = httpx.get(
        f"https://{host_of(node)}:7442/metrics",
        headers={"Authorization": f"Bearer {token}"},
        verify=ssl.create_default_context(cadata=node.command("token", "ca").stdout),
        trust_env=False,
    )
    found = re.search(r'events_total\{kind="installed"\} (\d+)', response.raise_for_status().text)
    return int(found[1]) if found else 0


def try_slow_links(folder: Path, *, at_switch: bool) -> None:
    nodes = [make_pi(folder, number, settings=SHORT_LOG) for number in (1, 2, 3)]
    form(nodes)
    leader = leader_of(nodes)
    first, second = (node for node in nodes if node is not leader)
    token = leader.token("pump", "--write", "pump/*", "--read", "*")
    print(f"\n{MBIT:g} Mbit/s, limited at {'the switch' if at_switch else 'each node'}", flush=True)

    with slow(nodes, at_switch=at_switch):
        for role, node in (("the leader", leader), ("a follower", first)):
            with beside_a_sensor(f"the largest write through {role}", leader, second):
                write_largest(node)
        with (
            beside_a_sensor("the largest write through each node at once", leader, second),
            ThreadPoolExecutor() as pool,
        ):
            list(pool.map(write_largest, nodes))
        for role, node, other in (("the leader", leader, second), ("a follower", first, first)):
            with beside_a_sensor(f"a backlog through {role}", leader, other) as waits_s:
                write_backlog(node, token, f"backlog-{node.name}")
            assert max(waits_s) <= WAIT_S_MAX

    for name, write_count, snapshot_count in (("a catch-up", 2, 0), ("a snapshot", 12, 1)):
        second.terminate()
        for _ in range(write_count):
            write_largest(leader)
        if snapshot_count:
            leader.checkpoint()
        with slow(nodes, at_switch=at_switch), beside_a_sensor(name, leader, first):
            catch_up(second, leader)
        assert count_snapshots(second, token) == snapshot_count

    assert len(readings_of(second.channel, "pump", f"backlog-{first.name}")) == BACKLOG_COUNT
    leader.command("verify")


@in_network
def test_links_that_are_slow_at_the_nodes(tmp_path: Path) -> None:
    try_slow_links(tmp_path, at_switch=False)


@in_network
def test_links_that_are_slow_at_the_switch(tmp_path: Path) -> None:
    try_slow_links(tmp_path, at_switch=True)
