"""Measures the cost of alarms: `script/benchmark alarms [--rounds N] [--idle SECONDS] [--silent]`.

Two nodes, each a cluster of one, are written to in turn: one without alarms, one that watches all 1,000 series.
Their CPU times are compared within each round, since the machine's speed changes from minute to minute. Without
alarms a write only checks whether any exist; that check is timed separately. Then the watching node is left alone:
it must write nothing to the card. The exit status is 1 if a limit was exceeded.
"""

from __future__ import annotations

import argparse
import os
import statistics
import sys
import tempfile
import time
import timeit
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Final

from appliance.state.results import StateOptions
from appliance.state.tables import Tables
from raftberry.v1 import alarm_pb2, alarm_pb2_grpc, reading_pb2, reading_pb2_grpc
from tests.process.support.nodes import ROOT, Cluster

BUILD: Final = ROOT / "build"
SERIES: Final = 1_000
FIRST_TIME_NS: Final = 1_750_000_000_000_000_000
SINGLES: Final = 2 * SERIES
LISTS: Final = 40
SETTLE_S: Final = 5.0
CALL_TIMEOUT_S: Final = 60.0

NO_ALARMS_MAX: Final = 0.02
WATCHED_MAX: Final = 0.10
"""The most that alarms may add to the cost of a write, as a share of its cost without alarms."""

Messages = Iterator[reading_pb2.StreamWriteRequest]


def single_readings(number: int) -> Messages:
    """Yield messages of one reading each. `number` counts the rounds, so that times rise."""
    for place in range(SINGLES):
        yield reading_pb2.StreamWriteRequest(
            readings=[_reading(place % SERIES, number * 100 + place // SERIES)]
        )


def lists_of_sensors(number: int) -> Messages:
    """Yield messages with one reading of each sensor."""
    for step in range(LISTS):
        readings = [_reading(sensor, number * 100 + step) for sensor in range(SERIES)]
        yield reading_pb2.StreamWriteRequest(readings=readings)


def _reading(sensor: int, second: int) -> reading_pb2.Readings:
    return reading_pb2.Readings(
        sensor=f"room-{sensor}",
        metric="temperature",
        time_unix_nano=[FIRST_TIME_NS + second * 1_000_000_000],
        value=[20 + second % 7 / 10],
    )


LOADS: Final[dict[str, tuple[Callable[[int], Messages], int]]] = {
    "one reading a message": (single_readings, SINGLES),
    "one of each of 1,000 sensors a message": (lists_of_sensors, LISTS),
}
"""The loads, each with its number of messages."""


def write(cluster: Cluster, messages: Messages) -> int:
    """Write all messages through the leader. Return the CPU time that all nodes used, in nanoseconds."""
    stub = reading_pb2_grpc.ReadingServiceStub(cluster.leader().channel)
    before_ns = cpu_ns(cluster)
    for _ in stub.StreamWrite(messages, timeout=CALL_TIMEOUT_S):
        pass
    return cpu_ns(cluster) - before_ns


def cpu_ns(cluster: Cluster) -> int:
    """Return the sum of the nodes' CPU clocks. Imitates clock_getcpuclockid(3), which Python does not offer."""
    return sum(time.clock_gettime_ns(~node.pid << 3 | 2) for node in cluster)


def watch_all(cluster: Cluster, *, is_silence: bool) -> None:
    rule = alarm_pb2.Alarm(name="all", sensor="*", metric="*")
    if is_silence:
        rule.silent_nano = 3_600 * 1_000_000_000
    else:
        rule.above = 60
    stub = alarm_pb2_grpc.AlarmServiceStub(cluster.leader().channel)
    stub.SetAlarm(alarm_pb2.SetAlarmRequest(alarm=rule), timeout=CALL_TIMEOUT_S)


def look_ns() -> float:
    """Return how long a write takes to check whether alarms exist (state/reading_writes.py)."""
    tables = Tables(StateOptions())
    count = 100_000
    return (
        min(timeit.repeat("if tables.alarms.rules: pass", globals={"tables": tables}, number=count))
        / count
        * 1e9
    )


def compare(plain: Cluster, watching: Cluster, rounds: int) -> bool:
    """Print the cost of each load. Return whether all costs are within the limits."""
    number = 0
    is_within = True
    for title, (load, writes) in LOADS.items():
        pairs: list[tuple[int, int]] = []
        for turn in range(rounds + 1):
            number += 1
            if turn % 2:
                pairs.append((write(plain, load(number)), write(watching, load(number))))
            else:
                pairs.append((write(watching, load(number)), write(plain, load(number)))[::-1])
        del pairs[0]
        more = [watched_ns / plain_ns - 1 for plain_ns, watched_ns in pairs]
        write_ns = statistics.median(plain_ns for plain_ns, _ in pairs) / writes
        look = look_ns() / write_ns
        is_within &= look <= NO_ALARMS_MAX and statistics.median(more) <= WATCHED_MAX
        print(f"{title}: {write_ns / 1000:,.1f} us of CPU a message")
        print(f"  without alarms: {look:.3%} of it; at most {NO_ALARMS_MAX:.0%}")
        print(
            f"  with {SERIES:,} watched series: {statistics.median(more):+.1%} ({min(more):+.1%} to {max(more):+.1%}); "
            f"at most {WATCHED_MAX:.0%}",
            flush=True,
        )
    return is_within


def written_while_idle(cluster: Cluster, seconds: float) -> int:
    """Return the bytes that the nodes wrote to files while they were idle."""
    time.sleep(SETTLE_S)
    os.sync()
    before = _written_bytes(cluster)
    time.sleep(seconds)
    return _written_bytes(cluster) - before


def _written_bytes(cluster: Cluster) -> int:
    counts = (Path(f"/proc/{node.pid}/io").read_text().splitlines() for node in cluster)
    return sum(int(line.split()[1]) for lines in counts for line in lines if line.startswith("write_bytes"))


def main() -> int:
    parser = argparse.ArgumentParser(prog="script/benchmark alarms", description=__doc__)
    parser.add_argument("--rounds", type=int, default=15)
    parser.add_argument("--idle", type=float, default=30.0, metavar="SECONDS")
    parser.add_argument("--silent", action="store_true", help="watch for silence instead of a limit")
    arguments = parser.parse_args()
    BUILD.mkdir(exist_ok=True)
    with (
        tempfile.TemporaryDirectory(prefix="alarms-", dir=BUILD) as folder,
        Cluster(Path(folder) / "plain", size=1) as plain,
        Cluster(Path(folder) / "watching", size=1) as watching,
    ):
        plain.start()
        watching.start()
        watch_all(watching, is_silence=arguments.silent)
        is_within = compare(plain, watching, arguments.rounds)
        idle_bytes = written_while_idle(watching, arguments.idle)
    print(f"idle for {arguments.idle:g} s with {SERIES:,} watched series: {idle_bytes:,} bytes written")
    return 0 if is_within and not idle_bytes else 1


if __name__ == "__main__":
    sys.exit(main())
