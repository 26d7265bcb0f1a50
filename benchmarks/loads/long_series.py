"""Charts, aggregates and Home of series at 100 Hz, with up to a billion readings: the node's CPU and what it reads.

It needs 10 GB of disk. With --against, that version writes the older days, and this tree upgrades a copy.
The table has medians, and says whether all versions gave the same means.
"""

from __future__ import annotations

import argparse
import os
import shutil
import statistics
import subprocess
import tempfile
import time
from collections import defaultdict, deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from typing import Any, Final
from urllib.error import HTTPError
from urllib.parse import urlencode
from urllib.request import urlopen

import msgspec
import numpy as np
import psutil
from numpy.typing import NDArray

from appliance.times.nanoseconds import DAY_NS, MILLISECOND_NS, SECOND_NS
from benchmarks.harness import checkouts, machine, packages
from benchmarks.harness.installed import Service
from benchmarks.loads.large_queries import fill_once
from benchmarks.systems.victoriametrics import VictoriaMetrics
from raftberry.v1 import reading_pb2, reading_pb2_grpc
from tests.process.support.nodes import Node, Program

STEP_NS: Final = 10 * MILLISECOND_NS
JITTER_NS: Final = 200_000
"""How late a reading may be, as a loop with a sleep dates it."""

BATCH_READINGS: Final = 4_000
BACKLOG_READINGS: Final = 30_000
"""The readings in a request for the older days. Smaller ones would take three times as long to write."""

END: Final = 20_000 * DAY_NS + 12_345 * SECOND_NS
"""The end of the long series. It is fixed, so that kept stores have the same readings."""

WINDOW_COUNT: Final = 800
HOME_SENSORS: Final = [f"press{number}" for number in range(20)]
METRIC: Final = "force"
TIMEOUT_S: Final = 900
IDLE_S: Final = 5
IDLE_CPU_MS: Final = 40
REPEATED_MS_MAX: Final = 3_000

Table = dict[str, dict[str, float]]
"""The figure of each row and system."""


class Filled(msgspec.Struct):
    """What it cost to write a store. start_cpu_s: before that, as for the summaries of an older version's blocks."""

    start_cpu_s: float
    cpu_ns_each: float
    written_bytes_each: float
    store_bytes_each: float


def batches(start: int, end: int, count: int) -> Iterator[tuple[NDArray[np.int64], NDArray[np.float64]]]:
    """Yield the readings of a 16-bit converter. They are the same for every system."""
    random = np.random.default_rng(1)
    for begin in range(start, end, count * STEP_NS):
        times = np.arange(begin, min(begin + count * STEP_NS, end), STEP_NS)
        values = np.rint(12_000 + 3_000 * np.sin(times / 9e12) + random.normal(0, 8, len(times)))
        yield times + random.integers(0, JITTER_NS, len(times)), values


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


def write(node: Node, sensors: Sequence[str], start: int, end: int, count: int) -> None:
    """Write a batch of each series in each request. A stream keeps several on their way, in order."""

    def requests() -> Iterator[bytes]:
        for times, values in batches(start, end, count):
            columns = _field(2, METRIC.encode()) + _field(4, times.tobytes()) + _field(5, values.tobytes())
            yield b"".join(_field(1, _field(1, sensor.encode()) + columns) for sensor in sensors)

    stream: Callable[..., Iterator[bytes]] = node.channel.stream_stream(
        "/raftberry.v1.ReadingService/StreamWrite"
    )
    deque(stream(requests()), maxlen=0)


def store_bytes(node: Node) -> int:
    return sum(map(machine.disk_bytes, node.data.glob("store.*")))


def wait_until_idle(node: Node) -> None:
    while cpu_ms(node.pid, partial(time.sleep, IDLE_S)) > IDLE_CPU_MS:
        pass


def fill(program: Program, folder: Path, sensors: Sequence[str], start: int, end: int) -> Filled:
    """Let a node finish what its start brings, write the series to it, and return the costs."""
    with running(program, folder) as node:
        started_s = machine.cpu_of([node.pid])
        wait_until_idle(node)
        before = machine.cpu_of([node.pid]), machine.written_by(node.pid), store_bytes(node)
        write(node, sensors, start, end, BATCH_READINGS)
        wait_until_idle(node)
        after = machine.cpu_of([node.pid]), machine.written_by(node.pid), store_bytes(node)
    count = len(sensors) * (end - start) // STEP_NS
    cpu_s, written_bytes, stored_bytes = (
        (late - early) / count for early, late in zip(before, after, strict=True)
    )
    return Filled(before[0] - started_s, cpu_s * 1e9, written_bytes, stored_bytes)


def fill_long_series(
    programs: Sequence[Program], folder: Path, days: float, long_days: float
) -> list[Filled]:
    """Give each version a store in `folder`, unless it has one. The last version writes the older days for all."""
    start, middle = END - int(long_days * DAY_NS), END - int(days * DAY_NS)

    def fill_older() -> None:
        with running(programs[-1], folder / "older") as node:
            write(node, HOME_SENSORS[:1], start, middle, BACKLOG_READINGS)

    found = []
    for program in programs:
        own = folder / program.name
        if not (note := own / "filled.json").exists():
            fill_once(folder / "older", fill_older)
            shutil.rmtree(own, ignore_errors=True)
            shutil.copytree(folder / "older" / "n1", own / "n1")
            note.write_bytes(msgspec.json.encode(fill(program, own, HOME_SENSORS[:1], middle, END)))
        found.append(msgspec.json.decode(note.read_bytes(), type=Filled))
    return found


def get(address: str, path: str, **parameters: object) -> Any:
    with urlopen(f"http://{address}{path}?{urlencode(parameters, doseq=True)}", timeout=TIMEOUT_S) as answer:
        return msgspec.json.decode(answer.read())


def chart(node: Node, start: int, end: int) -> list[float]:
    span = {"start": start // MILLISECOND_NS, "end": end // MILLISECOND_NS, "points": WINDOW_COUNT}
    answer = get(
        node.web_address, "/api/v1/chart", sensor=HOME_SENSORS[0], metric=METRIC, timezone="UTC", **span
    )
    return list(answer["mean"])


def by_influxql(node: Node, start: int, end: int, width_ns: int) -> list[float]:
    span = f"time >= {start} AND time < {end} GROUP BY time({width_ns}ns) fill(none)"
    statement = f"SELECT mean(value), max(value) FROM {METRIC} WHERE {span}"
    answer = get(node.web_address, "/query", db="d", epoch="ms", q=statement)
    return [mean for _, mean, _ in answer["results"][0]["series"][0]["values"]]


def by_grpc(node: Node, start: int, end: int, width_ns: int) -> list[float]:
    request = reading_pb2.QueryRequest(
        sensor=HOME_SENSORS[0],
        metric=METRIC,
        start_time_unix_nano=start,
        end_time_unix_nano=end,
        aggregations=[reading_pb2.AGGREGATION_MEAN, reading_pb2.AGGREGATION_MAX],
        step_nano=width_ns,
    )
    responses = reading_pb2_grpc.ReadingServiceStub(node.channel).Query(request, timeout=TIMEOUT_S)
    return [value for response in responses for readings in response.readings for value in readings.value]


def curves(node: Node, sensors: Sequence[str]) -> None:
    get(node.web_address, "/api/v1/curves", s=[f"{sensor}\n{METRIC}" for sensor in sensors])


def cpu_ms(pid: int, work: Callable[[], object]) -> float:
    before = machine.cpu_of([pid])
    work()
    return (machine.cpu_of([pid]) - before) * 1_000


def questions(end: int, days: float, long_days: float) -> dict[str, Callable[[Node], list[float]]]:
    """Return the queries of one series by their titles. An odd width is no multiple of five seconds."""
    start, long_start = end - int(days * DAY_NS), end - int(long_days * DAY_NS)
    width, long_width = _round_width(days), _round_width(long_days)
    odd, long_odd = width + SECOND_NS, long_width + SECOND_NS
    long = f"{long_days * DAY_NS / STEP_NS / 1e6:,.0f} million readings"
    return {
        f"chart of {days:g} days": lambda node: chart(node, start, end),
        f"mean and maximum of {days:g} days, InfluxQL": lambda node: by_influxql(node, start, end, width),
        "- gRPC": lambda node: by_grpc(node, start, end, width),
        "- gRPC, odd windows": lambda node: by_grpc(node, start, end, odd),
        f"the same of {long}, InfluxQL": lambda node: by_influxql(node, long_start, end, long_width),
        f"- gRPC, {long}": lambda node: by_grpc(node, long_start, end, long_width),
        f"- gRPC, odd windows, {long}": lambda node: by_grpc(node, long_start, end, long_odd),
    }


def _round_width(days: float) -> int:
    """Return the width of WINDOW_COUNT windows, in whole minutes."""
    return max(round(days * 1_440 / WINDOW_COUNT), 1) * 60 * SECOND_NS


def evict(node: Node) -> None:
    """Remove the store from the kernel's cache, apart from the pages that the node has mapped."""
    for path in node.data.glob("store.*/data.mdb"):
        with path.open("rb") as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def cold_bytes(program: Program, folder: Path, ask: Callable[[Node], object]) -> int:
    """Return the bytes that a query reads from the disk when nothing of the store is cached."""
    with running(program, folder) as node:
        evict(node)
        process = psutil.Process(node.pid)
        before = process.io_counters().read_bytes
        ask(node)
        return int(process.io_counters().read_bytes - before)


def median_ms(pid: int, work: Callable[[], object], rounds: int) -> float:
    """Return the median CPU time of some rounds. One that takes seconds varies little, and is not repeated."""
    found = [cpu_ms(pid, work)]
    while len(found) < rounds and found[-1] < REPEATED_MS_MAX:
        found.append(cpu_ms(pid, work))
    return statistics.median(found)


def measure_one_series(
    program: Program, folder: Path, filled: Filled, options: argparse.Namespace, table: Table
) -> dict[str, list[float]]:
    """Add the figures of one long series to the table, and return the answers."""
    asked = questions(END, options.days, options.long_days)
    answers: dict[str, list[float]] = {}

    def answer(node: Node, title: str) -> None:
        answers[title] = asked[title](node)

    with running(program, folder) as node:
        for path in node.data.glob("store.*/data.mdb"):
            subprocess.run(["cat", path], stdout=subprocess.DEVNULL, check=True)
        for title in asked:
            try:
                table[f"{title}, ms"][program.name] = median_ms(
                    node.pid, partial(answer, node, title), options.rounds
                )
            except HTTPError as error:
                # A version that decodes every reading may pass InfluxQL's limits.
                print(f"{program.name} has refused {title}: {error.read().decode()}", flush=True)
    table["after the start with the older days, until idle, s"][program.name] = filled.start_cpu_s
    series_bytes = filled.store_bytes_each * options.days * DAY_NS / STEP_NS
    for title, ask in zip(("chart", "InfluxQL", "gRPC", "odd windows"), asked.values(), strict=False):
        share = cold_bytes(program, folder, ask) / series_bytes
        table[f"read from a cold cache, % of the {options.days:g} days: {title}"][program.name] = 100 * share
    _add_costs(table, "one series", program, filled)
    return answers


def measure_home(program: Program, folder: Path, rounds: int, table: Table) -> None:
    """Add the figures of 20 series with a day of readings up to now."""
    shutil.rmtree(folder, ignore_errors=True)
    now = time.time_ns()
    filled = fill(program, folder, HOME_SENSORS, now - DAY_NS, now)
    found: list[float] = []
    while len(found) < rounds and sum(found) < REPEATED_MS_MAX:
        # A node keeps its curves for five minutes.
        with running(program, folder) as node:
            curves(node, ["unknown"])
            found.append(cpu_ms(node.pid, lambda: curves(node, HOME_SENSORS)))
    table["Home's curves of 20 series, ms"][program.name] = statistics.median(found)
    _add_costs(table, "20 series", program, filled)
    shutil.rmtree(folder)


def _add_costs(table: Table, load: str, program: Program, filled: Filled) -> None:
    table[f"writing {load}: CPU for a reading, ns"][program.name] = filled.cpu_ns_each
    table[f"writing {load}: bytes written for a reading"][program.name] = filled.written_bytes_each
    table[f"writing {load}: bytes in the store for a reading"][program.name] = filled.store_bytes_each


def measure_victoriametrics(folder: Path, options: argparse.Namespace, table: Table) -> None:
    """Add its CPU for mean and maximum. It keeps milliseconds, so it has no jitter to store."""
    packages.fetch("victoriametrics")
    end, start = END, END - int(options.days * DAY_NS)
    width_s = _round_width(options.days) // SECOND_NS
    system = VictoriaMetrics(folder, ["-search.maxSamplesPerSeries=0", "-search.maxQueryDuration=15m"])
    try:
        system.start()
        for times, values in batches(start, end, BACKLOG_READINGS):
            line = {
                "metric": {"__name__": METRIC},
                "values": values.tolist(),
                "timestamps": (times // MILLISECOND_NS).tolist(),
            }
            urlopen(f"http://{system.address}/api/v1/import", msgspec.json.encode(line), TIMEOUT_S).close()
        system.flush()
        query = f'aggr_over_time(("avg_over_time", "max_over_time"), {METRIC}[{width_s}s])'
        span = {"start": start // SECOND_NS, "end": end // SECOND_NS, "step": width_s}

        def ask() -> None:
            mean, _ = get(system.address, "/api/v1/query_range", query=query, **span)["data"]["result"]
            assert len(mean["values"]) >= (end - start) // SECOND_NS // width_s - 1, "it has lost readings"

        ask()
        title = f"mean and maximum of {options.days:g} days, InfluxQL, ms"
        table[title]["VictoriaMetrics"] = median_ms(system.pids()[0], ask, options.rounds)
    finally:
        system.stop()
        shutil.rmtree(folder)


def print_table(table: Table) -> None:
    systems = list(dict.fromkeys(system for row in table.values() for system in row))
    print(f"| | {' | '.join(systems)} |\n|---|{'--:|' * len(systems)}")
    for title, row in table.items():
        cells = (f"{row[one]:,.{0 if row[one] >= 100 else 2}f}" if one in row else "" for one in systems)
        print(f"| {title} | {' | '.join(cells)} |")


def _are_same(values: list[float], others: list[float]) -> bool:
    return len(values) == len(others) and np.allclose(values, others, rtol=1e-12, atol=0)


def main() -> int:
    parser = argparse.ArgumentParser(prog="script/benchmark long_series", description=__doc__)
    parser.add_argument(
        "--against", metavar="COMMIT", help="another version: a commit, or the path of a checkout"
    )
    parser.add_argument("--days", type=float, default=30)
    parser.add_argument(
        "--long-days", type=float, default=116, help="the whole series; the default has a billion"
    )
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--only", default="series,home,victoriametrics", help="the parts to run")
    parser.add_argument(
        "--keep", type=Path, metavar="FOLDER", help="keep the long series there for the next run"
    )
    checkouts.add_source_option(parser)
    options = parser.parse_args()
    parts = options.only.split(",")
    table: Table = defaultdict(dict)
    answers = []
    with ExitStack() as stack:
        folder = options.keep or Path(
            stack.enter_context(tempfile.TemporaryDirectory(prefix="raftberry-long-"))
        )
        programs = checkouts.programs_of(options.against, is_source=options.source)
        if "series" in parts:
            stores = folder / f"{options.days:g}-of-{options.long_days:g}"
            filled = fill_long_series(programs, stores, options.days, options.long_days)
            answers = [
                measure_one_series(program, stores / program.name, costs, options, table)
                for program, costs in zip(programs, filled, strict=True)
            ]
        for program in programs if "home" in parts else ():
            measure_home(program, folder / "home", options.rounds, table)
        if "victoriametrics" in parts:
            measure_victoriametrics(folder / "victoriametrics", options, table)
    print(f"Measured on {machine.description()}\n")
    print_table(table)
    different = [
        title
        for other in answers[1:]
        for title, values in answers[0].items()
        if title in other and not _are_same(values, other[title])
    ]
    if len(answers) > 1:
        print(f"\nThe answers differ: {'; '.join(different)}" if different else "\nThe answers are the same.")
    return int(bool(different))


if __name__ == "__main__":
    raise SystemExit(main())
