"""Bulk writes and locks, beside other versions and etcd. Each version is called by its own SDK.

    script/benchmark sdk_jobs --against COMMIT,... [--only PART,...] [--quick] [--source]

write_many  the rate of a million readings, with flushes of 0.1 to 0.3 s
bulk        the CPU of the nodes for bulk writes on this disk, by the load client
free_lock   the time to take and release a free lock, and the CPU of client and nodes; etcd has no TLS here
handover    the flushes of each node when a lock changes hands among 50 waiters

All parts take about five minutes. A version before 0.9.0 has no locks, and takes part only in `bulk`.
"""

from __future__ import annotations

import argparse
import os
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Final, NamedTuple

from msgspec.structs import replace

from benchmarks.harness import machine, packages
from benchmarks.harness.addresses import TIMEOUT_S
from benchmarks.harness.checkouts import add_source_option, program_of
from benchmarks.harness.figures import FAST_DISK, SLOW_DISK
from benchmarks.harness.flushes import flush_count, slow_flushes
from benchmarks.harness.installed import enter_own_network
from benchmarks.loads import writing
from benchmarks.loads.versions import FULL, QUICK, WRITE_S, Run, in_turns
from benchmarks.reports import markdown
from benchmarks.sdk import jobs
from benchmarks.systems import Etcd, System, running
from benchmarks.systems.raftberry import Raftberry
from tests.process.support.nodes import ROOT, plain_channel

SDK: Final = Path("clients", "python")


class Job(NamedTuple):
    """The function that takes a job's next step, and the process of its client."""

    step: Callable[[], float]
    pid: int


@contextmanager
def sdk_job(name: str, version: Raftberry, *, node_count: int = 3) -> Iterator[Job]:
    """Run a job of jobs.py with the SDK of a version. Its first node is the leader."""
    leader = version.cluster.leader()
    nodes = [node.client_address for node in (leader, *version.cluster.followers())][:node_count]
    rights = [word for right in ("--write", "--read", "--key-write", "--key-read") for word in (right, "*")]
    environment = {
        "PYTHONPATH": str(leader.program.root / SDK),
        "RAFTBERRY_TOKEN": leader.token(f"{name}-{node_count}", *rights),
        "HOME": str(leader.data.parent),
    }
    command = [sys.executable, jobs.__file__, name, *nodes]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=environment) as process:

        def step() -> float:
            assert process.stdin
            assert process.stdout
            process.stdin.write(b"\n")
            process.stdin.flush()
            return float(process.stdout.readline())

        try:
            yield Job(step, process.pid)
        finally:
            process.kill()


@contextmanager
def etcd_lock(etcd: Etcd) -> Iterator[Job]:
    """Yield a job that measures as `jobs.free_lock` does. A lock needs a lease, and ends with it."""
    # The lease has the id 1 and lasts 60 s, and the lock has the name "a".
    requests = {
        "/etcdserverpb.Lease/LeaseGrant": b"\x08\x3c\x10\x01",
        "/v3lockpb.Lock/Lock": b"\x0a\x01a\x10\x01",
        "/etcdserverpb.Lease/LeaseRevoke": b"\x08\x01",
    }
    with plain_channel(etcd.endpoints[etcd.leader()]) as channel:

        def take_and_release() -> None:
            for path, request in requests.items():
                call: Callable[..., bytes] = channel.unary_unary(path)
                call(request, TIMEOUT_S)

        yield Job(lambda: jobs.median_ms(take_and_release), os.getpid())


def write_many(run: Run) -> None:
    title = "`write_many`, flushes of 0.1 to 0.3 s"
    with run.versions(prefix=slow_flushes(100, 300)) as versions, ExitStack() as stack:
        turns = [(version, stack.enter_context(sdk_job("write_many", version))) for version in versions]
        for _, (version, job) in in_turns(turns, min(run.scale.rounds, 2)):
            run.figures.note(title, title, "rate", version.name, job.step())


def bulk(run: Run) -> None:
    with run.versions() as versions:
        run.write(versions, writing.BULK[:1], WRITE_S, 2 * run.scale.rounds)


def free_lock(run: Run) -> None:
    etcd = Etcd(run.folder / "etcd", has_tls=False)
    with run.versions() as versions, running(etcd), ExitStack() as stack:
        turns: list[tuple[str, System, Job]] = [
            (given, version, stack.enter_context(sdk_job("free_lock", version, node_count=count)))
            for given, count in (("all nodes", 3), ("one node", 1))
            for version in versions
        ]
        turns.append(("all nodes", etcd, stack.enter_context(etcd_lock(etcd))))
        for number, (given, system, job) in in_turns(turns, 1 + run.scale.rounds):
            title, pids = f"a free lock is taken and released, given {given}", [job.pid, *system.pids()]
            begun_s, took_ms = machine.cpu_of(pids), job.step()
            cpu_ms = 1_000 * (machine.cpu_of(pids) - begun_s) / jobs.LOCKS
            # The first round starts the programs.
            if number:
                run.figures.note(title, title, "ms", system.name, took_ms)
                run.figures.note(title, title, "cpu-job", system.name, cpu_ms)


def handover(run: Run) -> None:
    for disk, prefix in ((FAST_DISK, slow_flushes(0, 0)), (SLOW_DISK, slow_flushes(3, 10))):
        title = f"a lock changes hands among {jobs.WAITERS} waiters, {disk}"
        with run.versions(prefix=prefix) as versions, ExitStack() as stack:
            turns = [(version, stack.enter_context(sdk_job("handover", version))) for version in versions]
            for _, (version, job) in in_turns(turns, run.scale.rounds):
                pids = version.pids()
                revision, before = job.step(), flush_count(pids)
                assert job.step() > revision, "the lock has no new holder"
                flushes = (flush_count(pids) - before) / len(pids)
                run.figures.note(title, title, "flush-count", version.name, flushes)


PARTS: Final = {part.__name__: part for part in (write_many, bulk, free_lock, handover)}


def main() -> int:
    parser = argparse.ArgumentParser(
        prog="script/benchmark sdk_jobs",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--against", type=lambda text: text.split(","), default=[], metavar="COMMIT,...")
    parser.add_argument("--only", type=lambda text: text.split(","), default=list(PARTS), metavar="PART,...")
    parser.add_argument("--quick", action="store_true", help="one short round: a look, not a result")
    add_source_option(parser)
    options = parser.parse_args()
    if unknown := set(options.only) - set(PARTS):
        parser.error(f"{min(unknown)} is none of {', '.join(PARTS)}")
    programs = [program_of(version, is_source=options.source) for version in (None, *options.against)]
    with_locks = [one for one in programs if (one.root / SDK / "raftberry_grpc/locks.py").exists()]
    if "free_lock" in options.only:
        packages.fetch("etcd")
    enter_own_network()
    with tempfile.TemporaryDirectory(dir=ROOT / "build") as folder:
        run = Run(programs, Path(folder), QUICK if options.quick else FULL)
        for part in options.only:
            with run.figures.trying(part, "raftberry"):
                PARTS[part](run if part == "bulk" else replace(run, programs=with_locks))
    print(machine.description(), markdown.ratio_table(run.figures), sep="\n\n")
    print(markdown.all_failures(run.figures))
    return bool(run.figures.failures)


if __name__ == "__main__":
    raise SystemExit(main())
