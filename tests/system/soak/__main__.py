"""`script/check memory`: runs the load, prints the curve of the node's memory, and judges its second half."""

from __future__ import annotations

import argparse
import json
import shutil
import signal
import statistics
import sys
import time
from collections import Counter
from contextlib import ExitStack
from pathlib import Path
from typing import Final

import psutil

from appliance.limits import MIB
from tests.process.support.nodes import Node, Program, wait_for
from tests.system.plant.users import Repeated
from tests.system.soak.node import MARK
from tests.system.soak.users import Users

RISE_MIB_MAX: Final = 1.0
SAMPLE_COUNT: Final = 60

GARBAGE_COUNT_MAX: Final = 100
"""Of objects in cycles that the collector has frozen. They show a leak long before the curve does."""

SMALL_THREAD_CACHES: Final = {"GLIBC_TUNABLES": "glibc.malloc.tcache_count=1"}
"""malloc keeps up to 240 kB of freed blocks for each thread. They count as used, and take hours to gather."""


def ask(node: Node, number: signal.Signals) -> dict[str, int]:
    """Return the figures that the node logs at a signal."""
    with node.log_path.open() as log:
        log.seek(0, 2)
        node.signal(number)
        line = wait_for("the node's figures", lambda: next((line for line in log if MARK in line), None))
    return json.loads(line.partition(MARK)[2])


def follow(node: Node, minutes: float) -> list[float]:
    """Print the node's memory at even intervals, and return the MiB of anonymous memory at each."""
    print("minute  anonymous MiB  malloc: used  free  Python's blocks  CPU s")
    began_s = time.monotonic()
    curve = []
    for number in range(1, SAMPLE_COUNT + 1):
        time.sleep(max(0, began_s + 60 * minutes * number / SAMPLE_COUNT - time.monotonic()))
        sizes = ask(node, signal.SIGUSR1)
        curve.append(sizes["anonymous_bytes"] / MIB)
        print(
            f"{(time.monotonic() - began_s) / 60:6.1f}{curve[-1]:15.2f}{sizes['used_bytes'] / MIB:14.2f}"
            f"{sizes['free_bytes'] / MIB:6.1f}{sizes['block_count']:17,}"
            f"{sum(psutil.Process(node.pid).cpu_times()[:2]):7.0f}",
            flush=True,
        )
    return curve


def run(node: Node, minutes: float, only: list[str]) -> list[str]:
    """Run the steps that `only` names, or all, and return what failed."""
    with ExitStack() as stack:
        users = Users(node, stack)
        if unknown := set(only) - users.steps.keys():
            return [f"there is no step {min(unknown)}, but {', '.join(users.steps)}"]
        if not only:
            print("filling the table of past writers", flush=True)
            users.fill_producers()
        ask(node, signal.SIGUSR2)
        running = [Repeated(name, *step) for name, step in users.steps.items() if name in only or not only]
        for step in running:
            stack.callback(step.stop)
        curve = follow(node, minutes)
    garbage = Counter(ask(node, signal.SIGUSR2))

    half = curve[len(curve) // 2 :]
    # A fitted line, because memory also rises and falls between two checkpoints.
    rise_mib = statistics.linear_regression(range(len(half)), half).slope * len(half)
    print("steps:", ", ".join(f"{len(step.durations_s):,} {step.name}" for step in running))
    print(f"notifications: {len(users.receiver.messages)}")
    print(f"frozen garbage: {garbage.total()} objects", dict(garbage.most_common(12)))
    print(f"rise in the last {minutes / 2:g} minutes: {rise_mib:.2f} MiB")
    failures = [
        f"{step.name}: {len(step.errors)} errors: {step.errors[0]}" for step in running if step.errors
    ]
    if rise_mib >= RISE_MIB_MAX:
        failures.append(f"memory rose by {rise_mib:.2f} MiB")
    if garbage.total() > GARBAGE_COUNT_MAX:
        failures.append(f"{garbage.total()} objects are garbage that the node does not free")
    return failures


def main() -> int:
    parser = argparse.ArgumentParser(prog="script/check memory")
    parser.add_argument("--minutes", type=float, default=15)
    parser.add_argument("--only", nargs="+", default=[], metavar="STEP")
    options = parser.parse_args()
    folder = Path("build/memory").resolve()
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir(parents=True)
    program = Program(command=(sys.executable, "-m", f"{__package__}.node"), may_fork=False)
    with Node("n1", folder / "n1", secured=True, program=program) as node:
        node.settings |= SMALL_THREAD_CACHES
        failures = run(node, options.minutes, options.only)
    print("\n".join(f"FAILED: {failure}" for failure in failures) or "passed")
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
