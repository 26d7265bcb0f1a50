"""The figures that the README leads with: many sensors with the SDK's message, beside etcd and another version.

    script/benchmark headline --against COMMIT [--rounds N] [--source]  measure, in a quarter of an hour
    script/benchmark headline --publish                                 put the last run into the pages

Sensors write in loops, by calls as the SDK does and by streams, and once a second. They are measured with flushes of
3 to 10 ms, and most of them on this disk too. Single readings, bulk and the usual house show that a gain for sensors
has cost nothing elsewhere. The clusters run at once, and take short turns.
"""

from __future__ import annotations

import argparse
import json
import os
import resource
import sys
import tempfile
import time
from pathlib import Path
from typing import Final

from benchmarks.harness import machine, packages
from benchmarks.harness.checkouts import add_source_option, programs_of
from benchmarks.harness.client import ClientFailed
from benchmarks.harness.figures import FAST_DISK, SLOW_DISK
from benchmarks.harness.installed import enter_own_network
from benchmarks.loads import versions, writing
from benchmarks.reports import headline, markdown
from benchmarks.systems import System
from tests.process.support.nodes import ROOT

RAW: Final = ROOT / "build" / "benchmarks" / "headline.json"

HOUSE_ROUND_S: Final = 12
MESSAGES_S: Final = 2
"""Long enough for each of 1,000 sensors to send several messages to the slowest system."""

FLEET_S: Final = 6

SENSOR_LOADS: Final = {
    FAST_DISK: (*writing.MESSAGES, writing.STREAMED_MESSAGES),
    SLOW_DISK: (*writing.FEW_MESSAGES, *writing.MESSAGES, writing.STREAMED_MESSAGES, writing.PACED_MESSAGES),
}
BARE_LOADS: Final = {FAST_DISK: (writing.UNARY[0], writing.BULK[0]), SLOW_DISK: ()}
ONCE_LOADS: Final = {FAST_DISK: (), SLOW_DISK: (writing.FLEET,)}
"""These have one round, because their sensors take long to connect."""


def measure_writes(run: versions.Run, disk: str) -> None:
    prefix, rounds = versions.DISKS[disk], run.scale.rounds
    with run.versions(prefix=prefix) as ours, run.etcd(prefix=prefix) as etcd:
        systems: list[System] = [*ours, etcd]
        measure_sensors(run, systems, versions.on_disk(disk, SENSOR_LOADS[disk]), MESSAGES_S, rounds)
        # Bulk and the fleet come last, because the systems go on to store them during the others' turns.
        run.write(systems, versions.on_disk(disk, BARE_LOADS[disk]), versions.WRITE_S, rounds, first_place=3)
        for system in systems:
            try:
                measure_sensors(run, [system], versions.on_disk(disk, ONCE_LOADS[disk]), FLEET_S, 1)
            except ClientFailed as failure:
                # To fail under such a load is a result, which the tables show as an empty cell.
                print(f"benchmark: {failure}", file=sys.stderr)


def measure_sensors(
    run: versions.Run, systems: list[System], loads: list[writing.WriteLoad], seconds: float, rounds: int
) -> None:
    """Measure each load with the same sensors in each round, as a cluster has them from day to day."""
    for load in loads:
        for _, system in versions.in_turns(systems, rounds):
            writing.measure(run.figures, system, run.folder, load, ("--seconds", seconds), first_series=0)


def measure(run: versions.Run) -> None:
    for disk in versions.DISKS:
        with run.figures.trying(disk, "raftberry"):
            measure_writes(run, disk)
    with run.figures.trying("house", "raftberry"):
        run.house(run.scale.rounds)


def main() -> int:
    parser = argparse.ArgumentParser(
        prog="script/benchmark headline",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--against", metavar="COMMIT", help="a commit, or the path of a checkout")
    parser.add_argument("--rounds", type=int, default=5, help="each takes about two minutes (default: 5)")
    parser.add_argument(
        "--publish", action="store_true", help="no measuring: tables and chart of the last run"
    )
    add_source_option(parser)
    options = parser.parse_args()
    if options.publish:
        if not RAW.exists():
            parser.error(f"there is no run to publish in {RAW}: measure first")
        headline.publish(json.loads(RAW.read_text("utf-8")))
        return 0
    if options.rounds < 1:
        parser.error("--rounds is at least 1")
    programs = programs_of(options.against, is_source=options.source)
    packages.fetch("etcd")
    setting = {
        "command": " ".join([parser.prog, *sys.argv[1:]]),
        "machine": machine.description(),
        "load_average": os.getloadavg()[0],
        "versions": {"etcd": packages.version("etcd")},
    }
    enter_own_network()
    # The load client and the systems inherit the limit, and need a file for each sensor.
    files_max = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    begun_s = time.monotonic()
    with tempfile.TemporaryDirectory(dir=ROOT / "build") as folder:
        scale = versions.Scale(
            options.rounds, faults=0, house_s=options.rounds * HOUSE_ROUND_S, floor_count=0
        )
        run = versions.Run(programs, Path(folder), scale)
        measure(run)
    RAW.write_text(json.dumps(setting | {"figures": run.figures.as_json()}, indent=1) + "\n", "utf-8")
    print(
        f"It took {time.monotonic() - begun_s:.0f} s. Raw figures: {RAW.relative_to(ROOT)}", file=sys.stderr
    )
    print(
        setting["machine"], headline.ratio_table(run.figures), markdown.all_failures(run.figures), sep="\n\n"
    )
    return bool(run.figures.failures)


if __name__ == "__main__":
    raise SystemExit(main())
