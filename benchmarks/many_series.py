"""One reading of each of many series: `python -m benchmarks.many_series [--against COMMIT] [--series N] [--rounds N]`.

Three nodes on loopback take messages with one reading of each of some series, as gateways and Telegraf send them, eight
messages in flight at the leader. Told are the rate, the CPU of all nodes, the longest wait of a message (a checkpoint
shows there), the memory of a node and the bytes on its disk for each reading. With --against the same is measured on a
checkout of another commit first. The client runs on the same machine and takes a part of it.
"""

from __future__ import annotations

import argparse
import os
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import numpy as np

from benchmarks.checkouts import checkout
from raftberry.v1 import reading_pb2
from tests.process.nodes import ROOT, Cluster, Node, Program

METRICS: Final = ("temperature", "humidity", "pressure", "battery_voltage", "power")
FIRST_TIME_NS: Final = 1_766_000_000_000_000_000
STEP_NS: Final = 10_000_000_000
IN_FLIGHT: Final = 8
CALL_TIMEOUT_S: Final = 600.0
METHOD: Final = "/raftberry.v1.ReadingService/StreamWrite"


@dataclass(frozen=True, slots=True)
class Figures:
    """The cost of one load."""

    readings_per_second: float
    cpu_s_per_100k: float
    longest_wait_ms: float
    memory_mib: int
    disk_bytes_per_reading: float


class Message:
    """A request whose times and values change in place: to make 5,000 readings anew would take longer than a write."""

    def __init__(self, first: int, count: int) -> None:
        names = [(f"gateway{place // 500:03}-sensor{place % 500 // 5:02}", METRICS[place % 5])
                 for place in range(first, first + count)]  # fmt: skip
        parts = [
            reading_pb2.StreamWriteRequest(
                readings=[reading_pb2.Readings(sensor=sensor, metric=metric, time_unix_nano=[1], value=[1.5])]
            ).SerializeToString()
            for sensor, metric in names
        ]
        ends = np.cumsum([len(part) for part in parts])
        # A reading ends with its packed columns: two bytes and the time, two bytes and the value.
        tails = ends[:, None] - 20 + np.arange(20)
        self._times, self._values = tails[:, 2:10], tails[:, 12:]
        self._raw = np.frombuffer(b"".join(parts), np.uint8).copy()
        self._count = count
        self._base = np.random.default_rng(first).uniform(5, 90, count)

    def at(self, step: int) -> bytes:
        """Return the request with the readings of a step."""
        times = np.full(self._count, FIRST_TIME_NS + step * STEP_NS, np.int64)
        values = np.round(self._base + np.sin(step / 20 + self._base), 1)
        self._raw[self._times] = times.view(np.uint8).reshape(-1, 8)
        self._raw[self._values] = values.view(np.uint8).reshape(-1, 8)
        return self._raw.tobytes()


def send(leader: Node, requests: Iterator[bytes]) -> list[float]:
    """Send all requests and return how long each waited for its answer, in seconds."""
    room = threading.Semaphore(IN_FLIGHT)
    sent: dict[int, float] = {}

    def flow() -> Iterator[bytes]:
        for number, request in enumerate(requests):
            room.acquire()
            sent[number] = time.perf_counter()
            yield request

    call: Callable[..., Any] = leader.channel.stream_stream(
        METHOD, request_serializer=None, response_deserializer=reading_pb2.StreamWriteResponse.FromString
    )
    waits: list[float] = []
    for number, response in enumerate(call(flow(), timeout=CALL_TIMEOUT_S)):
        assert response.status.code == 0, response.status.message
        waits.append(time.perf_counter() - sent.pop(number))
        room.release()
    return waits


def measure(program: Program, *, series: int, per_message: int, rounds: int) -> Figures:
    """Measure one program. Each round writes every series once; the first ones create them and are not counted."""
    with tempfile.TemporaryDirectory(dir=ROOT / "build") as folder, Cluster(Path(folder)) as cluster:
        for node in cluster:
            node.program = program
        cluster.start()
        messages = [Message(first, per_message) for first in range(0, series, per_message)]
        send(cluster.leader(), (message.at(step) for step in range(2) for message in messages))
        cpu_s, begun = cpu_of(cluster), time.perf_counter()
        waits = send(
            cluster.leader(), (message.at(step) for step in range(2, 2 + rounds) for message in messages)
        )
        took_s, count = time.perf_counter() - begun, rounds * series
        cpu_s = cpu_of(cluster) - cpu_s
        memory_mib = max(memory_of(node) for node in cluster)
        cluster.wait_equal_state()
        for node in cluster:
            node.request_checkpoint()
        disk_bytes = disk_of(cluster.nodes[0].data)
        return Figures(
            count / took_s,
            cpu_s / count * 100_000,
            1_000 * max(waits),
            memory_mib,
            disk_bytes / ((2 + rounds) * series),
        )


def cpu_of(cluster: Cluster) -> float:
    """Return the CPU seconds of all nodes: clock_getcpuclockid(3), which Python does not offer."""
    return sum(time.clock_gettime(~node.pid << 3 | 2) for node in cluster)


def memory_of(node: Node) -> int:
    """Return the node's own memory in MiB, without files that it maps."""
    status = Path(f"/proc/{node.pid}/status").read_text()
    line = next(line for line in status.splitlines() if line.startswith("RssAnon"))
    return int(line.split()[1]) // 1024


def disk_of(folder: Path) -> int:
    """Return the bytes that journal and store take on the disk."""
    return sum(path.stat().st_blocks * 512 for path in folder.rglob("*") if path.is_file())


def show(name: str, figures: Figures) -> None:
    print(
        f"{name:>12} {figures.readings_per_second:>12,.0f} {figures.cpu_s_per_100k:>14.2f} "
        f"{figures.longest_wait_ms:>12,.0f} {figures.memory_mib:>8} {figures.disk_bytes_per_reading:>14.1f}",
        flush=True,
    )


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--against", metavar="COMMIT", help="measure this commit, too")
    parser.add_argument("--series", type=int, default=100_000)
    parser.add_argument("--per-message", type=int, default=5_000)
    parser.add_argument("--rounds", type=int, default=20, help="readings of each series")
    options = parser.parse_args()
    if options.series % options.per_message:
        parser.error("--series is a multiple of --per-message")
    (ROOT / "build").mkdir(exist_ok=True)
    sizes = {"series": options.series, "per_message": options.per_message, "rounds": options.rounds}
    print(
        f"{options.series:,} series, {options.per_message:,} a message, on {os.cpu_count()} cores",
        file=sys.stderr,
    )
    print("     program   readings/s  CPU s/100,000  longest ms  node MiB  bytes/reading")
    with tempfile.TemporaryDirectory() as folder:
        if options.against:
            show(options.against, measure(checkout(options.against, Path(folder)), **sizes))
        show("this tree", measure(Program(), **sizes))


if __name__ == "__main__":
    main()
