"""Starts a node, writes and reads its fast series, and takes its CPU time."""

from __future__ import annotations

import statistics
import time
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any, Final
from urllib.parse import urlencode
from urllib.request import urlopen

import msgspec
import numpy as np

from appliance.times.nanoseconds import MILLISECOND_NS
from appliance.tools.calls.texts import numbers_of
from appliance.tsdb.encoding.columns import Times, Values
from appliance.util.batched import batched
from benchmarks.harness import machine
from benchmarks.harness.installed import Service
from benchmarks.loads.versions import in_turns
from raftberry.v1 import reading_pb2, reading_pb2_grpc
from tests.process.support.nodes import Node, Program

WINDOW_COUNT: Final = 800
METRIC: Final = "force"
TIMEOUT_S: Final = 900
IDLE_S: Final = 5
IDLE_CPU_MS: Final = 40
REPEATED_MS_MAX: Final = 3_000

Table = dict[str, dict[str, float]]
"""The figure of each row and system."""


def _field(tag: int, content: bytes) -> bytes:
    """Encode a field of protobuf that has a length. The generated classes would convert each reading to Python."""
    head, size = bytes([tag << 3 | 2]), len(content)
    while size > 127:
        head, size = head + bytes([size & 127 | 128]), size >> 7
    return head + bytes([size]) + content


@contextmanager
def running(program: Program, folder: Path) -> Iterator[Node]:
    settings = {"RAFTBERRY_STORAGE__SCRUB_INTERVAL": "0s"}
    with Service("n1", folder / "n1", program=program, settings=settings) as node:
        node.serve()
        yield node
        node.terminate()


def write(
    node: Node, sensors: Sequence[str], readings: Iterable[tuple[Times, Values]], batch_count: int = 1
) -> None:
    """Write `batch_count` batches of each series in each request. A stream keeps several on their way, in order."""

    def encoded() -> Iterator[bytes]:
        for times, values in readings:
            columns = _field(2, METRIC.encode()) + _field(4, times.tobytes()) + _field(5, values.tobytes())
            yield b"".join(_field(1, _field(1, sensor.encode()) + columns) for sensor in sensors)

    stream: Callable[..., Iterator[bytes]] = node.channel.stream_stream(
        "/raftberry.v1.ReadingService/StreamWrite"
    )
    deque(stream(map(b"".join, batched(encoded(), batch_count))), maxlen=0)


def wait_until_idle(node: Node) -> None:
    while cpu_ms(node.pid, partial(time.sleep, IDLE_S)) > IDLE_CPU_MS:
        pass


def get(address: str, path: str, **parameters: object) -> Any:
    with urlopen(f"http://{address}{path}?{urlencode(parameters, doseq=True)}", timeout=TIMEOUT_S) as answer:
        return msgspec.json.decode(answer.read())


def chart(node: Node, sensor: str, start: int, end: int, points: int = WINDOW_COUNT) -> Any:
    span = {"start": start // MILLISECOND_NS, "end": end // MILLISECOND_NS, "points": points}
    return get(node.web_address, "/api/v1/chart", sensor=sensor, metric=METRIC, timezone="UTC", **span)


def aggregated(
    node: Node, sensor: str, aggregates: Sequence[str], start: int, end: int, width_ns: int
) -> list[float]:
    request = reading_pb2.QueryRequest(
        sensor=sensor,
        metric=METRIC,
        start_time_unix_nano=start,
        end_time_unix_nano=end,
        aggregations=[f"AGGREGATION_{name.upper()}" for name in aggregates],
        step_nano=width_ns,
    )
    responses = reading_pb2_grpc.ReadingServiceStub(node.channel).Query(request, timeout=TIMEOUT_S)
    return [
        value for response in responses for readings in response.readings for value in numbers_of(readings)
    ]


def cpu_ms(pid: int, work: Callable[[], object]) -> float:
    before = machine.cpu_of([pid])
    work()
    return (machine.cpu_of([pid]) - before) * 1_000


def medians_ms(pid: int, works: Mapping[str, Callable[[], object]], rounds: int) -> dict[str, float]:
    """Do the works in turns, and return their median CPU times. One that takes seconds is not repeated."""
    found: dict[str, list[float]] = {title: [] for title in works}
    for _ in range(rounds):
        for title, work in works.items():
            if min(found[title], default=0) < REPEATED_MS_MAX:
                found[title].append(cpu_ms(pid, work))
    return {title: statistics.median(times) for title, times in found.items()}


def medians_in_turns_ms(
    nodes: Sequence[Node], ask: Callable[[Node], object], rounds: int
) -> dict[str, float]:
    """Return the median CPU time of each version. They take turns, because the machine's speed changes."""
    found: dict[str, list[float]] = {node.program.name: [] for node in nodes}
    for _, node in in_turns(nodes, rounds):
        if min(times := found[node.program.name], default=0) < REPEATED_MS_MAX:
            times.append(cpu_ms(node.pid, partial(ask, node)))
    return {name: statistics.median(times) for name, times in found.items()}


def are_same(values: list[float], others: list[float]) -> bool:
    return len(values) == len(others) and np.allclose(values, others, rtol=1e-12, atol=0)
