"""Three nodes take a write every 10 ms while the inputs of this package arrive by every way at once.

Nothing may be lost, no election may happen, and no node may allocate more than MEMORY_MIB_MAX, although the store
reaches its limit on series. It needs a machine that is otherwise idle, because an election is a matter of time.
"""

from __future__ import annotations

import argparse
import itertools
import statistics
import sys
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Sequence
from concurrent.futures import ProcessPoolExecutor, wait
from multiprocessing import get_context
from pathlib import Path
from typing import Final, NamedTuple

import grpc

from appliance.host.memory_bound import MAX_PERCENT
from raftberry.v1 import reading_pb2_grpc
from tests.limits import grpc_requests, line_bodies, mqtt_messages, reads
from tests.limits.case import Case, Target
from tests.limits.meter import own_mib, peak_mib
from tests.mqtt.mosquitto import Mosquitto
from tests.process.support.client import readings_of, write_request
from tests.process.support.nodes import READY_TIMEOUT_S, Cluster, Node

MEMORY_MIB_MAX: Final = 512 * MAX_PERCENT // 100
"""A node is ended at this size on a machine with 512 MiB, which is half of what the manual recommends for a plant.

At the limit on series, the leader holds about 200 MiB. The queries' 64 MiB, a body of 25 MB and a checkpoint of up to
70 MiB come on top. Chance decides which of them coincide, so the bound must have room for all.
"""

INTERVAL_S: Final = 0.01
NO_ANSWER: Final = "no answer"

WAYS: Final[dict[str, Sequence[Case]]] = {
    "line protocol": line_bodies.CASES,
    "line protocol, backwards": line_bodies.CASES[::-1],
    "MQTT": mqtt_messages.CASES,
    "gRPC": grpc_requests.CASES[::-1],
    "InfluxQL": reads.INFLUXQL,
    "InfluxQL, backwards": reads.INFLUXQL[::-1],
    "other reads": [*reads.GRPC, *reads.WEB],
}


class SentCase(NamedTuple):
    name: str
    outcome: str
    took_s: float
    ended_s: float


class Sensor(threading.Thread):
    """Writes a reading every INTERVAL_S, or as soon as the one before is acknowledged."""

    def __init__(self, node: Node) -> None:
        super().__init__(daemon=True)
        self._stub = reading_pb2_grpc.ReadingServiceStub(node.channel)
        self.stopping = threading.Event()
        self.took_s: list[float] = []
        self.failures: list[str] = []

    def write(self) -> None:
        number, begun = len(self.took_s) + 1, time.monotonic()
        try:
            self._stub.Write(write_request("steady", "count", [number], [number]), timeout=READY_TIMEOUT_S)
        except grpc.RpcError as error:
            self.failures.append(error.details())
        else:
            self.took_s.append(time.monotonic() - begun)

    def run(self) -> None:
        while not self.stopping.wait(INTERVAL_S):
            self.write()


def send(way: str, addresses: tuple[str, str], broker_port: int, seconds: float) -> list[SentCase]:
    """Send all cases of a way in their largest size, and go on until the time is over."""
    node = Node("", Path(), client_address=addresses[0], web_address=addresses[1])
    target = Target(node, broker_port, timeout_s=READY_TIMEOUT_S)
    end = time.monotonic() + seconds
    sent: list[SentCase] = []
    for case in itertools.cycle(WAYS[way]):
        if len(sent) >= len(WAYS[way]) and time.monotonic() > end:
            break
        begun_s = time.monotonic()
        try:
            outcome = case.send(target, case.size)
        except TimeoutError:
            outcome = NO_ANSWER
        ended_s = time.monotonic()
        # gRPC has one status for the caller's timeout and for a node's answer that a write took too long.
        if outcome == grpc.StatusCode.DEADLINE_EXCEEDED.name and ended_s - begun_s >= target.timeout_s:
            outcome = NO_ANSWER
        sent.append(SentCase(case.name, outcome, ended_s - begun_s, ended_s))
    return sent


def storm(cluster: Cluster, broker: Mosquitto, seconds: float) -> list[str]:
    """Run the storm against the leader, print the figures, and return what went wrong."""
    mqtt_messages.start_reading(cluster, broker)
    leader = cluster.leader()
    reads.fill(Target(leader))
    term = leader.status(timeout_s=READY_TIMEOUT_S).term
    sensor = Sensor(leader)
    sensor.write()
    sensor.start()
    addresses = leader.client_address, leader.web_address
    with ProcessPoolExecutor(len(WAYS), get_context("spawn")) as senders:
        sent = {way: senders.submit(send, way, addresses, broker.port, seconds) for way in WAYS}
        own = [0] * len(cluster.nodes)
        peak_s = 0.0
        while wait(sent.values(), INTERVAL_S).not_done:
            now = list(map(own_mib, cluster))
            if max(now) > max(own):
                peak_s = time.monotonic()
            own = list(map(max, own, now))
        print(f"most memory of each node: {own} MiB; with the pages of files {[*map(peak_mib, cluster)]} MiB")
        cases = {way: future.result() for way, future in sent.items()}
    sensor.stopping.set()
    sensor.join()
    for way, each in cases.items():
        at_peak = next((case.name for case in each if case.ended_s >= peak_s), "nothing")
        print(f"{way}: {dict(Counter(case.outcome for case in each))}; at the peak of memory: {at_peak}")
        slowest = max(each, key=lambda case: case.took_s)
        print(f"    slowest: {slowest.name}, {slowest.took_s:.0f} s")
    elections = max(node.status(timeout_s=READY_TIMEOUT_S).term for node in cluster) - term
    took_ms = [1_000 * took_s for took_s in sensor.took_s]
    print(
        f"{len(took_ms)} writes acknowledged: median {statistics.median(took_ms):.0f} ms, "
        f"longest {max(took_ms):.0f} ms; {elections} elections"
    )
    stored = [[value for _, value in readings_of(node.channel, "steady", "count")] for node in cluster]
    unanswered = [case.name for each in cases.values() for case in each if case.outcome == NO_ANSWER]
    checks = {
        f"inputs got no answer: {unanswered}": bool(unanswered),
        "there was an election": elections > 0,
        f"a node allocated more than {MEMORY_MIB_MAX} MiB": max(own) > MEMORY_MIB_MAX,
        f"writes failed: {sensor.failures[:1]}": bool(sensor.failures),
        "an acknowledged reading is missing": any(one != list(range(1, len(took_ms) + 1)) for one in stored),
        "a node logged a fault": any("Traceback" in node.log for node in cluster),
    }
    return [fault for fault, is_found in checks.items() if is_found]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=float, default=60, help="the least time for which inputs arrive")
    seconds = parser.parse_args().seconds
    with tempfile.TemporaryDirectory() as folder, Cluster(Path(folder)) as cluster:
        broker = Mosquitto(Path(folder) / "mosquitto")
        try:
            faults = storm(cluster, broker, seconds)
        finally:
            broker.stop()
    print("\n".join(faults) or "all checks passed")
    return int(bool(faults))


if __name__ == "__main__":
    sys.exit(main())
