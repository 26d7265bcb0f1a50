"""Measures what the package costs a small machine: the memory of a node and of locks, and the CPU of commands.

Memory is what the kernel cannot take back: anonymous pages, of which shared ones count once, and files in /dev/shm.
Each version's executable is laid out as its package does it, below a temporary folder. Needs root.
"""

from __future__ import annotations

import argparse
import resource
import shutil
import statistics
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Final

import psutil
from msgspec.structs import replace

from benchmarks.harness import machine
from benchmarks.harness.checkouts import programs_of
from benchmarks.harness.installed import InstalledCluster, enter_own_network
from benchmarks.loads.many_series import show
from tests.process.support.nodes import READY_TIMEOUT_S, ROOT, Command, Node, Program, raftberry, wait_for

COMMANDS: Final = (("write", "kitchen", "temperature", "21.5"), ("latest",), ("status",))

SETTLE_S: Final = 15.0
"""The wait before memory is read. A lock has been renewed by then."""


def install(program: Program, prefix: Path) -> Program:
    """Copy the executable to PREFIX/bin, and unpack it if its package would."""
    (prefix / "bin").mkdir(parents=True)
    (prefix / "lib").mkdir()
    executable = shutil.copy(program.command[0], prefix / "bin")
    if "--unpack" in (program.root / "packaging/debian/raftberry.postinst").read_text():
        subprocess.run([executable, "--unpack"], check=True)
    return replace(program, command=(executable,))


def memory_mb(pid: int) -> float:
    """Return the memory of an executable's first process and all its descendants."""
    first = psutil.Process(pid)
    anonymous_kib = 0
    folders = set()
    for process in (first, *first.children(recursive=True)):
        rollup = Path(f"/proc/{process.pid}/smaps_rollup").read_text()
        anonymous_kib += int(rollup.partition("Pss_Anon:")[2].split()[0])
        folders.add(Path(process.environ().get("_PYI_APPLICATION_HOME_DIR", "")))
    unpacked_bytes = sum(machine.disk_bytes(one) for one in folders if one.is_relative_to("/dev/shm"))
    return (anonymous_kib * 1024 + unpacked_bytes) / 1e6


@contextmanager
def held_lock(node: Node, key: str) -> Iterator[int]:
    """Run `kv lock`, and yield its process id when it holds the lock."""
    words = "kv", "lock", key, "-e", node.socket, "--", "sh", "-c", "echo held >&2; exec sleep infinity"
    with Command(*words, program=node.program) as command:
        try:
            wait_for(f"the lock {key}", lambda: "held\n" in command.stderr)
            yield command.process.pid
        finally:
            # SIGKILL would leave its files in /dev/shm.
            psutil.Process(command.process.pid).terminate()
            command.wait(status=None)


def measure_memory(node: Node, lock_count: int) -> dict[str, float]:
    assert node.process is not None
    time.sleep(SETTLE_S)
    idle_mb = memory_mb(node.process.pid)
    with ExitStack() as stack:
        locks = [stack.enter_context(held_lock(node, f"lock/{number}")) for number in range(lock_count)]
        time.sleep(SETTLE_S)
        locks_mb = sum(map(memory_mb, locks))
        return {
            "an idle node: MB": idle_mb,
            f"a node with {lock_count} locks: MB": memory_mb(node.process.pid) + locks_mb,
            "- each `kv lock`: MB": locks_mb / lock_count,
        }


def command_cpu_ms(node: Node, words: tuple[str, ...]) -> float:
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    raftberry(*words, "-e", node.socket, "--timeout", f"{READY_TIMEOUT_S:.0f}s", program=node.program)
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return 1_000 * (after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime)


def main() -> None:
    parser = argparse.ArgumentParser(
        prog="script/benchmark footprint",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--against", metavar="COMMIT", help="measure this commit or checkout, too")
    parser.add_argument("--locks", type=int, default=5, help="locks that are held beside the node")
    parser.add_argument("--turns", type=int, default=11, help="runs of each command, for the median")
    options = parser.parse_args()
    if min(options.locks, options.turns) < 1:
        parser.error("--locks and --turns must be at least 1")
    programs = programs_of(options.against, is_source=False)
    enter_own_network()
    with tempfile.TemporaryDirectory(dir=ROOT / "build") as folder, ExitStack() as stack:
        nodes = []
        for number, program in enumerate(programs):
            place = Path(folder, str(number))
            cluster = stack.enter_context(InstalledCluster(place, install(program, place), size=1))
            cluster.start()
            nodes += cluster.nodes
        columns = [measure_memory(node, options.locks) for node in nodes]
        for words in COMMANDS:
            # The versions take turns, so that a busy moment hits all of them.
            turns = [[command_cpu_ms(node, words) for node in nodes] for _ in range(options.turns)]
            for column, times_ms in zip(columns, zip(*turns, strict=True), strict=True):
                column[f"`{words[0]}`: ms of CPU"] = statistics.median(times_ms)
    print(machine.description())
    print(f"\n| | {' | '.join(program.name for program in programs)} |\n|---|{'--:|' * len(programs)}")
    show(columns)


if __name__ == "__main__":
    main()
