"""Charts, aggregates and Home of series at 100 Hz, with up to a billion readings: the node's CPU and what it reads.

It needs 6 GB of disk. A version without summaries decodes every reading, so it gets only the shorter history and the
first questions. The table has medians, and says whether all versions gave the same means. The part `cliffs` compares
bursts, conversions, conditions and exports with a steady series.
"""

from __future__ import annotations

import argparse
import math
import shutil
import statistics
import subprocess
import tempfile
import time
from collections import defaultdict
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from functools import partial
from itertools import starmap
from pathlib import Path
from typing import Final
from urllib.request import urlopen

import msgspec
import numpy as np
import psutil
from numpy.typing import NDArray

from appliance.times.nanoseconds import DAY_NS, MILLISECOND_NS, SECOND_NS
from appliance.tsdb.encoding.columns import Times, Values
from appliance.util.batched import batched
from benchmarks.fast_sensors.calls import (
    METRIC,
    REPEATED_MS_MAX,
    TIMEOUT_S,
    WINDOW_COUNT,
    Table,
    aggregated,
    are_same,
    chart,
    cpu_ms,
    get,
    medians_in_turns_ms,
    running,
    wait_until_idle,
    write,
)
from benchmarks.fast_sensors.cliffs import SCALED_READINGS, measure_cliffs
from benchmarks.harness import checkouts, machine, packages
from benchmarks.harness.cold_cache import evict
from benchmarks.harness.history import BATCH_NS, BATCH_READINGS, STEP_NS, batches, extend
from benchmarks.loads.large_queries import fill_once
from benchmarks.loads.versions import in_turns
from benchmarks.systems.victoriametrics import VictoriaMetrics
from tests.process.support.nodes import Node, Program

END: Final = 20_000 * DAY_NS + 12_345 * SECOND_NS
"""The end of the long series. It is fixed, so that kept stores have the same readings."""

HOME_SENSORS: Final = [f"press{number}" for number in range(20)]
KINDS: Final = ("chart", "InfluxQL", "gRPC", "odd windows")
"""Short names of the first `questions`."""

DECODED_QUESTIONS: Final = 3
"""The number of `questions` that a version without summaries gets."""

WRITE_TURNS: Final = 20


def store_bytes(node: Node) -> int:
    return sum(map(machine.disk_bytes, node.data.glob("store.*")))


def has_summaries(program: Program) -> bool:
    return (program.root / "appliance/tsdb/format/summaries.py").exists()


def fill(program: Program, folder: Path, sensors: Sequence[str], start: int, end: int) -> None:
    with running(program, folder) as node:
        write(node, sensors, batches(start, start + BATCH_NS))
    extend(node.data, start + BATCH_NS, end, series_count=len(sensors), with_summaries=has_summaries(program))


def by_influxql(node: Node, start: int, end: int, width_ns: int) -> list[float]:
    span = f"time >= {start} AND time < {end} GROUP BY time({width_ns}ns) fill(none)"
    statement = f"SELECT mean(value), max(value) FROM {METRIC} WHERE {span}"
    answer = get(node.web_address, "/query", db="d", epoch="ms", q=statement)
    return [mean for _, mean, _ in answer["results"][0]["series"][0]["values"]]


def by_grpc(node: Node, start: int, end: int, width_ns: int) -> list[float]:
    return aggregated(node, HOME_SENSORS[0], ["mean", "max"], start, end, width_ns)


def curves(node: Node, sensors: Sequence[str]) -> None:
    get(node.web_address, "/api/v1/curves", s=[f"{sensor}\n{METRIC}" for sensor in sensors])


def questions(end: int, days: float, long_days: float) -> dict[str, Callable[[Node], list[float]]]:
    """Return the queries of one series by their titles. An odd width is no multiple of five seconds."""
    start, long_start = end - int(days * DAY_NS), end - int(long_days * DAY_NS)
    width, long_width = _round_width(days), _round_width(long_days)
    odd, long_odd = width + SECOND_NS, long_width + SECOND_NS
    long = f"{long_days * DAY_NS / STEP_NS / 1e6:,.0f} million readings"
    return {
        f"chart of {days:g} days": lambda node: chart(node, HOME_SENSORS[0], start, end)["mean"],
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


def cold_bytes(program: Program, folder: Path, ask: Callable[[Node], object]) -> int:
    """Return the bytes that a query reads from the disk when nothing of the store is cached."""
    with running(program, folder) as node:
        evict(node.data)
        process = psutil.Process(node.pid)
        before = process.io_counters().read_bytes
        ask(node)
        return int(process.io_counters().read_bytes - before)


def _fill_one_series(program: Program, folder: Path, options: argparse.Namespace) -> tuple[Path, float]:
    """Fill a version's store with the long series. Return the store's folder, and the days of the series."""
    # A chart's first window also depends on readings before its range.
    days = options.long_days if has_summaries(program) else min(options.long_days, options.days + 1)
    folder /= f"{program.name}-{days:g}"
    start = END - math.ceil(days * DAY_NS / BATCH_NS) * BATCH_NS
    fill_once(folder, partial(fill, program, folder, HOME_SENSORS[:1], start, END))
    return folder, days


def measure_one_series(
    programs: Sequence[Program], folder: Path, options: argparse.Namespace, table: Table
) -> list[str]:
    """Add the figures of one long series to the table, and return the rows in which the versions' answers differ."""
    asked = questions(END, options.days, options.long_days)
    stores = [_fill_one_series(program, folder, options) for program in programs]
    different = []
    with ExitStack() as stack:
        nodes = [
            stack.enter_context(running(one, path)) for one, (path, _) in zip(programs, stores, strict=True)
        ]
        sizes_bytes = list(map(store_bytes, nodes))
        for path in (path for node in nodes for path in node.data.glob("store.*/data.mdb")):
            subprocess.run(["cat", path], stdout=subprocess.DEVNULL, check=True)
        for number, (title, ask) in enumerate(asked.items()):
            able = [node for node in nodes if number < DECODED_QUESTIONS or has_summaries(node.program)]
            ours, *others = map(ask, able)
            if not all(are_same(ours, other) for other in others):
                different.append(title)
            table[f"{title}, ms"] = medians_in_turns_ms(able, ask, 3 * options.rounds)
    for program, (path, days), size_bytes in zip(programs, stores, sizes_bytes, strict=True):
        for kind, ask in zip(KINDS, asked.values(), strict=False):
            if kind == "gRPC" or has_summaries(program):
                share = cold_bytes(program, path, ask) / (size_bytes * options.days / days)
                table[f"read from a cold cache, % of the {options.days:g} days: {kind}"][program.name] = (
                    100 * share
                )
    return different


def measure_home(programs: Sequence[Program], folder: Path, rounds: int, table: Table) -> None:
    """Add the figures of 20 series with a day of readings up to now."""
    shutil.rmtree(folder, ignore_errors=True)
    now = END + (time.time_ns() - END) // BATCH_NS * BATCH_NS
    for program in programs:
        fill(program, folder / program.name, HOME_SENSORS, now - DAY_NS, now)
    found: dict[str, list[float]] = defaultdict(list)
    for _, program in in_turns(programs, rounds):
        if sum(found[program.name]) < REPEATED_MS_MAX:
            # A node keeps its curves for five minutes.
            with running(program, folder / program.name) as node:
                curves(node, ["unknown"])
                found[program.name].append(cpu_ms(node.pid, partial(curves, node, HOME_SENSORS)))
    table["Home's curves of 20 series, ms"] = {name: statistics.median(runs) for name, runs in found.items()}
    shutil.rmtree(folder)


def measure_house(programs: Sequence[Program], folder: Path, rounds: int, table: Table) -> None:
    """Add the figures of a series with one reading a minute, which must not pay for the summaries of fast ones."""
    shutil.rmtree(folder, ignore_errors=True)
    random = np.random.default_rng(1)
    times = np.arange(END - 365 * DAY_NS, END, 60 * SECOND_NS)
    times += random.integers(0, SECOND_NS, len(times))
    values = (20 + random.normal(0, 0.02, len(times)).cumsum()).round(1)
    for program in programs:
        with running(program, folder / program.name) as node:
            write(node, HOME_SENSORS[:1], zip(np.split(times, 365), np.split(values, 365), strict=True))
    with ExitStack() as stack:
        nodes = [stack.enter_context(running(program, folder / program.name)) for program in programs]
        for span, days in {"day": 1, "week": 7, "year": 365}.items():
            for kind, ask in zip(KINDS[:3], questions(END, days, days).values(), strict=False):
                table[f"a {span} of a house's series, {kind}, ms"] = medians_in_turns_ms(nodes, ask, rounds)
    shutil.rmtree(folder)


def _costs(node: Node) -> NDArray[np.float64]:
    """Return the CPU in ns, and the bytes written. The kernel's `write_bytes` would count whole folios."""
    return np.array([machine.cpu_of([node.pid]) * 1e9, psutil.Process(node.pid).io_counters().write_chars])


def measure_writes(
    programs: Sequence[Program], folder: Path, sensors: Sequence[str], count: int, table: Table
) -> None:
    """Add the costs of bulk writes. The versions take short turns, because the machine's speed changes."""
    shutil.rmtree(folder, ignore_errors=True)
    turn_ns = math.ceil(count / WRITE_TURNS / len(sensors) / BATCH_READINGS) * BATCH_NS
    written_count = turn_ns // STEP_NS * WRITE_TURNS * len(sensors)
    with ExitStack() as stack:
        nodes = [stack.enter_context(running(program, folder / program.name)) for program in programs]
        for node in nodes:
            wait_until_idle(node)
        before = np.array([_costs(node) for node in nodes])
        for turn, node in in_turns(nodes, WRITE_TURNS):
            write(node, sensors, batches(END + turn * turn_ns, END + (turn + 1) * turn_ns))
        for node in nodes:
            wait_until_idle(node)
        costs = np.array([_costs(node) for node in nodes]) - before
    for program, node, (cpu_ns, written_bytes) in zip(programs, nodes, costs, strict=True):
        totals = {"CPU, ns": cpu_ns, "bytes written": written_bytes, "bytes in the store": store_bytes(node)}
        for title, total in totals.items():
            table[f"writing {len(sensors)} series, for a reading: {title}"][program.name] = (
                total / written_count
            )
    shutil.rmtree(folder)


def _json_line(times: Times, values: Values) -> bytes:
    columns = {"values": values.astype(np.int64).tolist(), "timestamps": (times // MILLISECOND_NS).tolist()}
    return msgspec.json.encode({"metric": {"__name__": METRIC}, **columns})


def measure_victoriametrics(folder: Path, options: argparse.Namespace, table: Table) -> None:
    """Add its CPU for mean and maximum. It keeps milliseconds, so it has no jitter to store."""
    packages.fetch("victoriametrics")
    end, start = END, END - int(options.days * DAY_NS)
    width_s = _round_width(options.days) // SECOND_NS
    system = VictoriaMetrics(folder, ["-search.maxSamplesPerSeries=0", "-search.maxQueryDuration=15m"])
    try:
        system.start()
        for request_batches in batched(batches(start, end), 100):
            lines = b"\n".join(starmap(_json_line, request_batches))
            urlopen(f"http://{system.address}/api/v1/import", lines, TIMEOUT_S).close()
        system.flush()
        query = f'aggr_over_time(("avg_over_time", "max_over_time"), {METRIC}[{width_s}s])'
        span = {"start": start // SECOND_NS, "end": end // SECOND_NS, "step": width_s}

        def ask() -> None:
            mean, _ = get(system.address, "/api/v1/query_range", query=query, **span)["data"]["result"]
            assert len(mean["values"]) >= (end - start) // SECOND_NS // width_s - 1, "it has lost readings"

        title = f"mean and maximum of {options.days:g} days, InfluxQL, ms"
        table[title]["VictoriaMetrics"] = min(cpu_ms(system.pids()[0], ask) for _ in range(2))
    finally:
        system.stop()
        shutil.rmtree(folder)


def print_table(table: Table) -> None:
    systems = list(dict.fromkeys(system for row in table.values() for system in row))
    print(f"| | {' | '.join(systems)} |\n|---|{'--:|' * len(systems)}")
    for title, row in table.items():
        cells = (f"{row[name]:,.{0 if row[name] >= 100 else 2}f}" if name in row else "" for name in systems)
        print(f"| {title} | {' | '.join(cells)} |")


def main() -> int:
    parser = argparse.ArgumentParser(prog="script/benchmark long_series", description=__doc__)
    parser.add_argument(
        "--against", metavar="COMMIT", help="another version: a commit, or the path of a checkout"
    )
    parser.add_argument("--days", type=float, default=30)
    parser.add_argument(
        "--long-days", type=float, default=116, help="the whole series; the default has a billion"
    )
    parser.add_argument(
        "--millions",
        type=float,
        default=16,
        help="the readings of each series in `cliffs`, and of all in `writes`",
    )
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument(
        "--only", default="series,home,house,cliffs,writes,victoriametrics", help="the parts to run"
    )
    parser.add_argument(
        "--keep", type=Path, metavar="FOLDER", help="keep the long series there for the next run"
    )
    checkouts.add_source_option(parser)
    options = parser.parse_args()
    parts = options.only.split(",")
    table: Table = defaultdict(dict)
    cliffs: Table = defaultdict(dict)
    count = int(options.millions * 1e6)
    different = []
    with ExitStack() as stack:
        folder = options.keep or Path(
            stack.enter_context(tempfile.TemporaryDirectory(prefix="raftberry-long-"))
        )
        programs = checkouts.programs_of(options.against, is_source=options.source)
        if "series" in parts:
            different += measure_one_series(programs, folder, options, table)
        if "home" in parts:
            measure_home(programs, folder / "home", options.rounds, table)
        if "house" in parts:
            measure_house(programs, folder / "house", 3 * options.rounds, table)
        if "cliffs" in parts:
            different += measure_cliffs(programs, folder / "cliffs", count, options.rounds, cliffs)
        for sensors in (HOME_SENSORS[:1], HOME_SENSORS) if "writes" in parts else ():
            measure_writes(programs, folder / "writes", sensors, count, table)
        if "victoriametrics" in parts:
            measure_victoriametrics(folder / "victoriametrics", options, table)
    print(f"Measured on {machine.description()}\n")
    if table:
        print_table(table)
    if cliffs:
        print(f"\nCPU for series of {count:,} readings, scaled to {SCALED_READINGS:,}\n")
        print_table(cliffs)
    if options.against and ("series" in parts or cliffs):
        print(f"\nThe answers differ: {'; '.join(different)}" if different else "\nThe answers are the same.")
    return int(bool(different))


if __name__ == "__main__":
    raise SystemExit(main())
