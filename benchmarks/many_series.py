"""One reading of each of many series: `python -m benchmarks.many_series [--against COMMIT] [--influxdb]`.

Three nodes on loopback take messages as gateways and Telegraf send them, eight in flight at the leader. Each load runs
on empty nodes of each version in turn. CPU is that of all nodes. The client shares the machine with them.
"""

from __future__ import annotations

import argparse
import tempfile
from collections.abc import Callable
from dataclasses import fields
from functools import partial
from pathlib import Path
from typing import Final

from benchmarks import gateway_loads, machine, packages
from benchmarks.checkouts import checkout
from benchmarks.gateway_loads import SHAPES, Rows, Shape, Sizes
from benchmarks.systems.influxdb import Influxdb
from tests.process.nodes import ROOT, Cluster, Program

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
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--against", metavar="COMMIT", help="measure this commit or checkout, too")
    parser.add_argument("--influxdb", action="store_true", help="measure the rates of Debian's InfluxDB, too")
    parser.add_argument("--only", nargs="+", choices=LOADS, default=list(LOADS), help="loads")
    for size in fields(Sizes):
        parser.add_argument(
            f"--{size.name.replace('_', '-')}", type=int, default=size.default, help="default: %(default)s"
        )
    return parser.parse_args()


def main() -> None:
    options = parse_options()
    sizes = Sizes(**{size.name: getattr(options, size.name) for size in fields(Sizes)})
    (ROOT / "build").mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory() as folder:
        programs = [Program(), *([checkout(options.against, Path(folder))] if options.against else [])]
        names = [program.name for program in programs] + ["influxdb"] * options.influxdb
        print(f"{machine.description()}\n\n| | {' | '.join(names)} |\n|---|{'--:|' * len(names)}")
        for name in options.only:
            columns = [measure(program, LOADS[name], sizes) for program in programs]
            if options.influxdb:
                columns.append(measure_influxdb(SHAPES[name], sizes) if name in SHAPES else {})
            show(columns)


if __name__ == "__main__":
    main()
