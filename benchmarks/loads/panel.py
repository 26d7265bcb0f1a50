"""The time of a large panel of Grafana, beside InfluxDB: `script/benchmark panel [--days N] [--rounds N]`.

A node and an `influxd` hold ten series with a reading every 10 s. Both are asked in turn for what a panel shows of
them: a window for each pixel. It prints the median times until the whole answer is there, their ratio, and the
longest turn of the node's event loop meanwhile, in CPU. The answers are compared.
"""

from __future__ import annotations

import argparse
import statistics
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

import httpx
import numpy as np

from benchmarks.harness import packages
from benchmarks.harness.timed_turns import LONG_MS, VARIABLE, turns_since
from benchmarks.systems.influxdb import Influxdb
from raftberry.v1 import reading_pb2, reading_pb2_grpc
from tests.process.support.nodes import ROOT, Cluster, Node, Program
from tests.system.influxql_answers import is_alike

SERIES: Final = 10
STEP_S: Final = 10
PIXELS: Final = 1_000
START_S: Final = 1_766_016_000
AT_ONCE: Final = 20_000
"""Readings in one request."""

STATEMENTS: Final = {
    "mean": 'mean("value")',
    "max": 'max("value")',
    "last": 'last("value")',
}


def values_of(series: int, count: int) -> np.ndarray[Any, np.dtype[np.float64]]:
    """Return a temperature that wanders, with one digit after the point."""
    steps = np.random.default_rng(series).normal(0, 0.05, count)
    return np.round(20 + series + np.cumsum(steps), 1)


def slices(count: int) -> Iterator[slice]:
    """Return the readings of each request."""
    return (slice(begin, begin + AT_ONCE) for begin in range(0, count, AT_ONCE))


def fill_node(node: Node, count: int) -> None:
    """Write every series, in order of time, and have a checkpoint made."""
    stub = reading_pb2_grpc.ReadingServiceStub(node.channel)
    columns = [values_of(series, count) for series in range(SERIES)]
    times = (START_S + STEP_S * np.arange(count)) * 1_000_000_000
    for part in slices(count):
        for series, values in enumerate(columns):
            readings = reading_pb2.Readings(
                sensor=f"air/room=r{series}", metric="air", time_unix_nano=times[part], value=values[part]
            )
            stub.Write(reading_pb2.WriteRequest(readings=[readings]), timeout=60)
    node.request_checkpoint()


def fill_influxdb(http: httpx.Client, url: str, count: int) -> None:
    """Write the same by the line protocol."""
    columns = [values_of(series, count).tolist() for series in range(SERIES)]
    for part in slices(count):
        for series, values in enumerate(columns):
            lines = "\n".join(
                f"air,room=r{series} value={value} {START_S + STEP_S * place}"
                for place, value in enumerate(values[part], part.start)
            )
            http.post(f"{url}/write?db=bench&precision=s", content=lines).raise_for_status()


def statement(column: str, span_s: int) -> str:
    """Return what Grafana asks for a panel."""
    return (
        f'SELECT {column} FROM "air" WHERE time >= {START_S}000ms and time <= {START_S + span_s - 1}000ms '
        f'GROUP BY time({span_s // PIXELS}s), "room"::tag fill(null)'
    )


def measure(http: httpx.Client, urls: list[str], asked: str, rounds: int) -> tuple[float, float]:
    """Return the median milliseconds of both systems. They are queried in turn, after one query to warm up."""
    took_ms: list[list[float]] = [[], []]
    for number in range(rounds + 1):
        answers = []
        for url, times in zip(urls, took_ms, strict=True):
            begun = time.perf_counter()
            answer = http.get(f"{url}/query", params={"db": "bench", "q": asked, "epoch": "ms"})
            if number:
                times.append(1_000 * (time.perf_counter() - begun))
            answers.append(answer.raise_for_status().json())
        assert len(answers[1]["results"][0]["series"]) == SERIES
        assert is_alike(*answers), f"the answers differ: {asked}"
    ours, theirs = (statistics.median(times) for times in took_ms)
    return ours, theirs


def longest_turn(path: Path, begun: float) -> str:
    """Return the longest turn since a time."""
    turn = max(turns_since(path, begun), default=None)
    return f"{turn.took_ms:.1f} ms: {turn.what}" if turn else f"under {LONG_MS} ms"


def main() -> None:
    parser = argparse.ArgumentParser(
        prog="script/benchmark panel",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--days", type=int, default=30)
    parser.add_argument("--rounds", type=int, default=9)
    options = parser.parse_args()
    packages.fetch("influxdb")
    span_s = options.days * 86_400
    count = span_s // STEP_S
    (ROOT / "build").mkdir(exist_ok=True)
    with (
        tempfile.TemporaryDirectory(dir=ROOT / "build") as name,
        Cluster(Path(name), size=1) as cluster,
        httpx.Client(timeout=120, trust_env=False) as http,
    ):
        node = cluster.nodes[0]
        turns = Path(name) / "turns"
        command = (*Program().command[:-1], "benchmarks.harness.timed_turns")
        node.program = Program(command=command)
        node.settings[VARIABLE] = str(turns)
        influxdb = Influxdb(Path(name) / "influxdb")
        try:
            influxdb.start()
            cluster.start()
            urls = [f"http://{node.web_address}", f"http://{influxdb.endpoints[0]}"]
            fill_influxdb(http, urls[1], count)
            fill_node(node, count)
            print(f"{SERIES * count:,} readings in {SERIES} series, {PIXELS:,} windows of each")
            print("         raftberry ms  influxdb ms  ratio  longest turn")
            for title, column in STATEMENTS.items():
                begun = time.monotonic()
                ours, theirs = measure(http, urls, statement(column, span_s), options.rounds)
                turn = longest_turn(turns, begun)
                print(f"{title:>8} {ours:>13.1f} {theirs:>12.1f} {ours / theirs:>6.2f}  {turn}", flush=True)
        finally:
            influxdb.stop()


if __name__ == "__main__":
    main()
