"""What a long history costs from a cold cache: starts after kill -9, backup, snapshot, `verify`, salvage and restore.

It needs root, and three times the largest store on a real disk. Twenty series at 100 Hz fill the store. The other
version has it first, and this tree then upgrades it. Both run from source, since unpacking would hide a start's cost.
The part `return` counts what a member is sent over a link that fails every minute, and after a day of the plant.
"""

from __future__ import annotations

import argparse
import shutil
import statistics
import tempfile
from collections import defaultdict
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Final

from appliance.storage.recent_commits import RECENT_BYTES
from appliance.times.nanoseconds import HOUR_NS
from benchmarks.fast_sensors.calls import Table, write
from benchmarks.harness import checkouts, machine, returning
from benchmarks.harness.cold_cache import Cost, evict, measured
from benchmarks.harness.history import BATCH_NS, batches, extend
from benchmarks.loads.long_series import END, HOME_SENSORS, has_summaries, print_table, store_bytes
from tests.process.support.client import put
from tests.process.support.nodes import Command, Node, Program, wait_for

MB: Final = 1_000_000
TIMEOUT_S: Final = 3_600
SETTINGS: Final = {"RAFTBERRY_STORAGE__SCRUB_INTERVAL": "0s", "RAFTBERRY_WATCH__KEEP_BYTES": "64KiB"}

Figures = Iterator[tuple[str, float]]


def grow(node: Node, start: int, size_bytes: float) -> int:
    """Add readings from `start` on until a stopped node's store has this size. Return the time of the next one."""
    while store_bytes(node) < size_bytes:
        extend(
            node.data,
            start,
            start + HOUR_NS,
            series_count=len(HOME_SENSORS),
            with_summaries=has_summaries(node.program),
        )
        start += HOUR_NS
    return start


def fill(node: Node, size_bytes: float) -> int:
    """Give a new node a store of this size, and leave it stopped. Return the time of the next reading."""
    node.serve()
    # The log must be trimmed, because it lacks the readings that `grow` adds.
    write(node, HOME_SENSORS, batches(END - 10 * BATCH_NS, END))
    node.checkpoint()
    node.terminate()
    return grow(node, END, size_bytes)


def cold_start(node: Node) -> Cost:
    """Start a node, and return its cost up to the first acknowledged write."""
    evict(node.data)
    node.start()
    with measured(node.pid, node.data) as cost:
        node.wait_serving(timeout_s=TIMEOUT_S)
        put(node, "started")
    return cost


def measure_starts(node: Node, rounds: int) -> Figures:
    costs: dict[str, list[Cost]] = defaultdict(list)
    for _ in range(rounds):
        costs["a clean stop"].append(cold_start(node))
        node.kill()
        costs["kill -9"].append(cold_start(node))
        node.kill()
        costs["a second kill -9"].append(cold_start(node))
        node.terminate()
    for end, found in costs.items():
        yield f"start after {end}: MB read", statistics.median(cost.read_bytes for cost in found) / MB
        yield f"start after {end}: single reads", statistics.median(cost.read_count for cost in found)
        yield f"start after {end}: CPU, s", statistics.median(cost.cpu_s for cost in found)


def run_to_end(command: Command) -> None:
    with command:
        command.process.wait(TIMEOUT_S)
        command.wait()


def measure_scans(node: Node) -> Figures:
    file = node.data.with_name("backup")
    node.serve()
    for words in (("backup", str(file)), ("verify",)):
        with measured(node.pid, node.data) as cost:
            run_to_end(Command(*words, "-e", node.socket, "--timeout", "1h", program=node.program))
        yield f"{words[0]}: read, in stores", cost.read_bytes / store_bytes(node)
        yield f"{words[0]}: CPU, s", cost.cpu_s
    node.terminate()
    file.unlink()


def measure_snapshot(node: Node) -> Figures:
    node.serve()
    with Node(
        "n2", node.data.with_name("n2"), program=node.program, secured=True, settings={**SETTINGS}
    ) as replica:
        replica.serve()
        invite = node.invite("--copy")
        words = (
            "join",
            node.client_address,
            invite,
            "--advertise",
            "127.0.0.1",
            "--wait",
            "1h",
            "-e",
            replica.socket,
        )
        with measured(node.pid, node.data) as cost:
            run_to_end(Command(*words, program=node.program))
            wait_for("the snapshot", lambda: "installed" in replica.log, timeout_s=TIMEOUT_S)
        yield "snapshot: CPU of the receiver, s", machine.cpu_of([replica.pid])
    yield "snapshot: CPU of the leader, s", cost.cpu_s
    yield "snapshot: read by the leader, in stores", cost.read_bytes / store_bytes(node)
    node.command("members", "remove", "n2")
    node.terminate()
    shutil.rmtree(replica.data)
    replica.log_path.unlink()


def measure_salvage(node: Node) -> Figures:
    file = node.data.with_name("salvaged")
    command = Command("backup", "--data", str(node.data), "--salvage", str(file), program=node.program)
    with measured(command.process.pid, node.data) as cost:
        run_to_end(command)
    yield "salvage: memory, MB", cost.memory_bytes / MB
    yield "salvage: CPU, s", cost.cpu_s
    yield from measure_restore(file, node.program)
    file.unlink()


def measure_restore(file: Path, program: Program) -> Figures:
    data = file.with_name("restored")
    command = Command("restore", str(file), "--data", str(data), "--name", "n3", program=program)
    with measured(command.process.pid, data) as cost:
        run_to_end(command)
    yield "restore: memory, MB", cost.memory_bytes / MB
    yield "restore: CPU, s", cost.cpu_s
    shutil.rmtree(data)


def measure_size(
    programs: list[Program], gigabytes: float, options: argparse.Namespace, table: Table
) -> None:
    parts: dict[str, Callable[[Node], Figures]] = {
        "start": lambda node: measure_starts(node, options.rounds),
        "scans": measure_scans,
        "snapshot": measure_snapshot,
        "salvage": measure_salvage,
    }
    with (
        tempfile.TemporaryDirectory(prefix="raftberry-recovery-") as folder,
        Node("n1", Path(folder, "n1"), program=programs[0], secured=True, settings={**SETTINGS}) as node,
    ):
        time_ns = fill(node, gigabytes * 1_000 * MB - RECENT_BYTES)
        for program in programs:
            node.program = program
            # Each version finds recent checkpoints, and has compiled its sources.
            time_ns = grow(node, time_ns, store_bytes(node) + RECENT_BYTES)
            node.serve()
            node.terminate()
            column = f"{gigabytes:g} GB, {program.name}"
            table["store, MB"][column] = store_bytes(node) / MB
            for part in options.only:
                for title, figure in parts[part](node):
                    table[title][column] = figure


def measure_return(program: Program, gigabytes: float, table: Table) -> None:
    with (
        tempfile.TemporaryDirectory(prefix="raftberry-recovery-") as folder,
        Node("pi-1", Path(folder, "pi-1"), program=program, secured=True, settings={**SETTINGS}) as node,
    ):
        fill(node, gigabytes * 1_000 * MB)
        for title, figure in returning.measure(node).items():
            table[title][f"{gigabytes:g} GB, {program.name}"] = figure


def main() -> int:
    parser = argparse.ArgumentParser(prog="script/benchmark recovery", description=__doc__)
    parser.add_argument(
        "--against", metavar="COMMIT", help="an earlier version: a commit, or the path of a checkout"
    )
    parser.add_argument("--gigabytes", type=float, nargs="+", default=[0.4, 4], help="the sizes of the store")
    parser.add_argument(
        "--rounds", type=int, default=3, help="the starts of each kind; the table has their median"
    )
    parser.add_argument(
        "--only",
        type=lambda text: text.split(","),
        default="start,scans,snapshot,salvage,return",
        help="the parts to run",
    )
    options = parser.parse_args()
    programs = checkouts.programs_of(options.against, is_source=True)[::-1]
    table: Table = defaultdict(dict)
    if "return" in options.only:
        options.only.remove("return")
        for program in programs:
            # Only with the smallest store, because the link is as slow as Wi-Fi.
            measure_return(program, min(options.gigabytes), table)
    if options.only:
        for gigabytes in options.gigabytes:
            measure_size(programs, gigabytes, options, table)
    print(f"Measured on {machine.description()}\n")
    print_table(table)
    return 0


if __name__ == "__main__":
    raise SystemExit(main())
