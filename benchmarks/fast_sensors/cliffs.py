"""Bursts, conversions, conditions and exports, each beside the same work for a steady, uncalibrated series.

Each version writes its own store through requests, because the way that readings arrive decides how they are stored.
"""

from __future__ import annotations

import hashlib
import math
import os
import shutil
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Final
from urllib.error import HTTPError

import grpc
import numpy as np
from msgspec import Struct
from msgspec.structs import replace

from appliance.state.retention.policies import DROP_STEPS
from appliance.times.nanoseconds import DAY_NS, SECOND_NS
from appliance.times.text import format_time
from appliance.tsdb.encoding.columns import Times, Values
from benchmarks.fast_sensors.calls import (
    METRIC,
    WINDOW_COUNT,
    Table,
    aggregated,
    are_same,
    chart,
    cpu_ms,
    get,
    medians_ms,
    running,
    wait_until_idle,
    write,
)
from benchmarks.harness import checkouts
from benchmarks.harness.history import BATCH_NS, BATCH_READINGS, STEP_NS
from benchmarks.loads.versions import in_turns
from tests.process.support.nodes import ROOT, Node, Program, raftberry, wait_for

SCALED_READINGS: Final = 100_000_000
REQUEST_READINGS: Final = 30_000
EXPORTED_READINGS: Final = 1_000_000
"""The most readings of an export, which costs far more than any query. They fit into a spreadsheet."""

EXPORTS: Final = {
    "one series": ("--metric", METRIC),
    "a glob": (),
    "`--wide`": ("--wide",),
    "`--for-excel de`": ("--for-excel", "de", "--timezone", "Europe/Berlin"),
}
PEAK: Final = 50.0
PEAK_EVERY: Final = 1_000_003
"""One of so many readings is a PEAK. The others are noise around 10."""

KEEP_NS: Final = DROP_STEPS * BATCH_NS
"""A policy that keeps a multiple of this drops at multiples of BATCH_NS."""

SPREAD_STEP_NS: Final = 60 * STEP_NS
"""The mean interval of a sensor that records five seconds at 100 Hz every five minutes."""


class Sensor(Struct, frozen=True):
    """A sensor that sends `batch` readings at once. They are a burst if `step_ns` is less than `mean_step_ns`."""

    name: str
    batch: int = BATCH_READINGS
    step_ns: int = STEP_NS
    mean_step_ns: int = STEP_NS


STEADY: Final = Sensor("steady")
CONVERTED: Final = Sensor("converted")
YEAR_OLDER: Final = Sensor("year_older")
REWRITTEN: Final = Sensor("rewritten")
SPREAD: Final = Sensor("spread", 500, SPREAD_STEP_NS, SPREAD_STEP_NS)
SHORT_BURSTS: Final = Sensor("short_bursts", 500, STEP_NS, SPREAD_STEP_NS)
LONG_BURSTS: Final = Sensor("long_bursts", 1_024, SECOND_NS // 4_000, SPREAD_STEP_NS)


class History(Struct, frozen=True):
    """The last `count` readings of each sensor before `end`, and the queries of them."""

    count: int
    end: int

    def start(self, sensor: Sensor) -> int:
        return self.end - self.count * sensor.mean_step_ns

    def batches(self, sensor: Sensor) -> Iterator[tuple[Times, Values]]:
        random = np.random.default_rng(1)
        for first in range(0, self.count, sensor.batch):
            offsets = np.arange(min(sensor.batch, self.count - first))
            values = random.normal(10, 1, len(offsets)).round(3)
            values[(first + offsets) % PEAK_EVERY == 0] = PEAK
            yield self.start(sensor) + first * sensor.mean_step_ns + offsets * sensor.step_ns, values

    def chart(self, sensor: Sensor, node: Node) -> list[float]:
        # A shorter history gets fewer windows, so that each has as many readings as in the scaled one.
        points = max(WINDOW_COUNT * self.count // SCALED_READINGS, 10)
        return list(chart(node, sensor.name, self.start(sensor), self.end, points)["max"])

    def recent_chart(self, sensor: Sensor, node: Node) -> list[float]:
        return list(chart(node, sensor.name, self.end - 900 * SECOND_NS, self.end)["max"])

    def daily(self, aggregate: str, sensor: Sensor, node: Node) -> list[float]:
        return aggregated(node, sensor.name, [aggregate], self.start(sensor), self.end, DAY_NS)

    def selected(self, column: str, condition: str, node: Node) -> list[float]:
        statement = f"SELECT {column} FROM {METRIC} WHERE sensor = '{STEADY.name}' {condition}"
        (result,) = get(node.web_address, "/query", db="d", epoch="ms", q=statement)["results"]
        return [value for _, value in result["series"][0]["values"]]


class Case(Struct, frozen=True):
    """A query, and the `baseline` whose cost it should nearly have."""

    title: str
    ask: Callable[[Node], list[float]]
    baseline: Callable[[Node], list[float]]
    is_scaled: bool = True


def _cases(history: History) -> Iterator[Case]:
    whole_chart, recent_chart = history.chart, history.recent_chart
    daily_max = partial(history.daily, "max")
    daily_mean = partial(history.daily, "mean", STEADY)
    influxql_mean = partial(history.selected, "mean(value)", "")
    yield Case("daily `stddev`, beside the mean", partial(history.daily, "stddev", STEADY), daily_mean)
    yield Case("daily `rms`, beside the mean", partial(history.daily, "rms", STEADY), daily_mean)
    yield Case(
        "InfluxQL's `stddev`, beside the mean",
        partial(history.selected, "stddev(value)", ""),
        influxql_mean,
    )
    yield Case(
        "a chart after `correction convert`", partial(whole_chart, CONVERTED), partial(whole_chart, STEADY)
    )
    yield Case("daily maxima of bursts of 500", partial(daily_max, SHORT_BURSTS), partial(daily_max, SPREAD))
    yield Case("a chart of bursts of 1,024", partial(whole_chart, LONG_BURSTS), partial(whole_chart, SPREAD))
    yield Case(
        "a chart of 15 minutes, if one reading is a year older (not scaled)",
        partial(recent_chart, YEAR_OLDER),
        partial(recent_chart, STEADY),
        is_scaled=False,
    )
    yield Case(
        "daily maxima of history written again after retention",
        partial(daily_max, REWRITTEN),
        partial(daily_max, STEADY),
    )
    yield Case(
        "InfluxQL's `WHERE value > X`, beside the mean",
        partial(history.selected, "value", f"AND value > {PEAK - 1}"),
        influxql_mean,
    )


def _command(node: Node, *words: str) -> None:
    """Run a command of the node's own version."""
    raftberry(*words, "-e", node.client_address, "--timeout", "100s", program=node.program)


def _fill(program: Program, folder: Path, history: History) -> None:
    """Write all sensors. The node runs from source, where retention need not wait ten minutes."""
    source = checkouts.program_of(None if program.root == ROOT else str(program.root), is_source=True)
    quick = replace(source, command=(source.command[0], "-m", "tests.process.support.quick_retention"))
    with running(quick, folder) as node:
        write(node, [YEAR_OLDER.name], [(np.array([history.end - 365 * DAY_NS]), np.ones(1))])
        write(node, [STEADY.name, CONVERTED.name, YEAR_OLDER.name, REWRITTEN.name], history.batches(STEADY))
        node.checkpoint()
        # Retention counts from now, and must leave some readings.
        keep_s = ((time.time_ns() - history.end + BATCH_NS) // KEEP_NS + 1) * KEEP_NS // SECOND_NS
        _command(node, "policy", "set", REWRITTEN.name, "--keep", f"{keep_s}s", "--yes")
        wait_for("retention", lambda: sum(history.daily("count", REWRITTEN, node)) < history.count or None)
        _command(node, "policy", "delete", REWRITTEN.name, "--yes")
        node.checkpoint()
        wait_until_idle(node)
        for sensor in (REWRITTEN, SPREAD, SHORT_BURSTS, LONG_BURSTS):
            write(node, [sensor.name], history.batches(sensor), REQUEST_READINGS // sensor.batch)
        _command(node, "correction", "convert", CONVERTED.name, METRIC, "--factor=-0.37", "--offset=1.1")
        node.checkpoint()


def _export_ms(node: Node, file: Path, options: Sequence[str], start: int) -> float:
    """Export the steady series from `start` on, and return the CPU of the node and the command."""
    words = ("export", str(file), "--sensor", STEADY.name, "--start", format_time(start), *options)
    before = os.times()
    node_ms = cpu_ms(node.pid, partial(_command, node, *words))
    after = os.times()
    command_s = after.children_user + after.children_system - before.children_user - before.children_system
    return node_ms + 1_000 * command_s


def _least_export_ms(
    nodes: Sequence[Node], folder: Path, options: Sequence[str], start: int, rounds: int
) -> list[float]:
    """Return each version's least CPU for an export. A command's start varies by more than a short export takes."""
    least_ms = [math.inf] * len(nodes)
    for _, (index, node) in in_turns(list(enumerate(nodes)), rounds):
        least_ms[index] = min(least_ms[index], _export_ms(node, folder / f"{index}.csv", options, start))
    return least_ms


def _digest(file: Path) -> bytes:
    with file.open("rb") as content:
        return hashlib.file_digest(content, "sha256").digest()


def _measure_exports(
    nodes: Sequence[Node], history: History, folder: Path, rounds: int, table: Table
) -> Iterator[str]:
    """Add the CPU of each form without the command's start. Yield the forms whose bytes differ between versions."""
    count = min(history.count, EXPORTED_READINGS)
    starts_ms = _least_export_ms(nodes, folder, (), history.end - STEP_NS, rounds)
    for form, options in EXPORTS.items():
        title = f"`export` of both sides, {form}"
        costs_ms = _least_export_ms(nodes, folder, options, history.end - count * STEP_NS, rounds)
        for node, cost_ms, start_ms in zip(nodes, costs_ms, starts_ms, strict=True):
            table[title][f"{node.program.name}, ms"] = (cost_ms - start_ms) * SCALED_READINGS / count
        if len(set(map(_digest, folder.glob("*.csv")))) > 1:
            yield title


def _measure_queries(nodes: Sequence[Node], history: History, rounds: int, table: Table) -> Iterator[str]:
    """Add each case's CPU, and its ratio to the baseline. Yield the cases whose answers differ between versions."""
    maxima: dict[str, list[float]] = {}
    for node in nodes:
        for case in _cases(history):
            try:
                # Versions differ in the windows that a chart draws between bursts, but not in its highest value.
                found = [max(case.ask(node))]
            except (HTTPError, grpc.RpcError):
                print(f"{node.program.name} does not answer: {case.title}")
                continue
            if not are_same(maxima.setdefault(case.title, found), found):
                yield case.title
            works = {"case": partial(case.ask, node), "baseline": partial(case.baseline, node)}
            costs_ms = medians_ms(node.pid, works, rounds)
            scale = SCALED_READINGS / history.count if case.is_scaled else 1
            table[case.title][f"{node.program.name}, ms"] = costs_ms["case"] * scale
            table[case.title][f"{node.program.name}, times the steady"] = (
                costs_ms["case"] / costs_ms["baseline"]
            )


def measure_cliffs(
    programs: Sequence[Program], folder: Path, count: int, rounds: int, table: Table
) -> list[str]:
    """Add the figures of series of `count` readings, and return the rows in which the versions' answers differ."""
    shutil.rmtree(folder, ignore_errors=True)
    # Retention then hides a quarter of a block. Such a block is not rewritten, so its tombstone stays.
    end = time.time_ns() // BATCH_NS * BATCH_NS - BATCH_NS // 4
    history = History(count // BATCH_READINGS * BATCH_READINGS, end)
    for program in programs:
        _fill(program, folder / program.name, history)
    with ExitStack() as stack:
        nodes = [stack.enter_context(running(program, folder / program.name)) for program in programs]
        for node in nodes:
            wait_until_idle(node)
        different = list(_measure_queries(nodes, history, rounds, table))
        different += _measure_exports(nodes, history, folder, rounds, table)
    shutil.rmtree(folder)
    return different
