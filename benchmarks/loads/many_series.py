"""One reading of each of many series: `script/benchmark many_series [--against COMMIT] [--influxdb]`.

Three nodes on loopback take messages as gateways and Telegraf send them, eight in flight at the leader. Each load runs
on empty nodes of each version in turn. CPU is that of all nodes. The client shares the machine with them.

--tables prints other tables. `queries` has the CPU of statements over 1,000 series. `large` has queries of 100 million
readings, and `verify` a check of a billion. The stores of these two stay in build/large-data for the next run.
"""

from __future__ import annotations

import argparse
import tempfile
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Final

from msgspec.structs import fields

from benchmarks.harness import machine, packages
from benchmarks.harness.checkouts import programs_of
from benchmarks.loads import gateway_loads
from benchmarks.loads.gateway_loads import SHAPES, Rows, Shape, Sizes
from benchmarks.loads.large_data import TwoYears
from benchmarks.loads.wide_queries import measure_queries
from benchmarks.reports import speed_tables
from benchmarks.systems.influxdb import Influxdb
from tests.process.support.nodes import ROOT, Cluster, Program

Load = Callable[[Cluster, Sizes], Rows]

LOADS: Final[dict[str, Load]] = {
    **{name: partial(gateway_loads.rate, shape) for name, shape in SHAPES.items()},
    "one": gateway_loads.one_series,
    "kept": gateway_loads.kept,
    "waits": gateway_loads.waits,
}


def measure(program: Program, load: Load, sizes: Sizes) -> dict[str, float]:
    with tempfile.TemporaryDirectory(dir=ROOT / "build") as folder, Cluster(Path(folder)) as cluster:
        for node in cluster:
            node.program = program
        cluster.start()
        return dict(load(cluster, sizes))


def measure_influxdb(shape: Shape, sizes: Sizes) -> dict[str, float]:
    packages.fetch("influxdb")
    with tempfile.TemporaryDirectory(dir=ROOT / "build") as folder:
        influxdb = Influxdb(Path(folder) / "influxdb")
        try:
            influxdb.start()
            return dict(gateway_loads.influxdb_rate(shape, influxdb, sizes))
        finally:
            influxdb.stop()


def show(columns: list[dict[str, float]]) -> None:
    for row in columns[0]:
        cells = [f"{column[row]:,.{0 if column[row] >= 20 else 2}f}" if column else "" for column in columns]
        print("|", " | ".join([row, *cells]), "|", flush=True)


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="script/benchmark many_series",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--against", metavar="COMMIT", help="measure this commit or checkout, too")
    parser.add_argument("--influxdb", action="store_true", help="measure Debian's InfluxDB, too")
    parser.add_argument("--only", nargs="+", choices=LOADS, default=list(LOADS), help="loads")
    parser.add_argument(
        "--tables", nargs="+", choices=("series", "queries", "large", "verify"), default=["series"]
    )
    parser.add_argument("--large-series", type=int, default=1_000, help="series of 100,000 readings to query")
    for size in fields(Sizes):
        parser.add_argument(
            f"--{size.name.replace('_', '-')}", type=int, default=size.default, help="default: %(default)s"
        )
    return parser.parse_args()


def show_head(names: list[str]) -> None:
    print(f"| | {' | '.join(names)} |\n|---|{'--:|' * len(names)}")


def show_queries(programs: list[Program]) -> None:
    show_head([program.name for program in programs])
    for title, costs_ms in measure_queries(programs):
        show([{f"{title}, ms": cost_ms} for cost_ms in costs_ms])


def show_series(programs: list[Program], options: argparse.Namespace) -> None:
    sizes = Sizes(**{size.name: getattr(options, size.name) for size in fields(Sizes)})
    show_head([program.name for program in programs] + ["influxdb"] * options.influxdb)
    for name in options.only:
        columns = [measure(program, LOADS[name], sizes) for program in programs]
        if options.influxdb:
            columns.append(measure_influxdb(SHAPES[name], sizes) if name in SHAPES else {})
        show(columns)


def main() -> None:
    options = parse_options()
    (ROOT / "build").mkdir(exist_ok=True)
    others: dict[str, Callable[[list[Program]], speed_tables.Table]] = {
        "large": partial(
            speed_tables.large, data=TwoYears(options.large_series), with_influxdb=options.influxdb
        ),
        "verify": speed_tables.verify,
    }
    programs = programs_of(options.against, is_source=True)
    print(machine.description())
    for table in options.tables:
        print(flush=True)
        if table in others:
            print(speed_tables.markdown(others[table](programs)))
        elif table == "queries":
            show_queries(programs)
        else:
            show_series(programs, options)


if __name__ == "__main__":
    main()
