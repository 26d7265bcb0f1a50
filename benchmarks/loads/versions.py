"""What small writes and doing nothing cost, beside another version and etcd: medians, and their ratios.

    script/benchmark versions --against COMMIT [--only PART,...] [--quick] [--source]

idle    CPU and memory of an idle cluster
house   CPU, wear and memory under the usual house
writes  one client by gRPC, MQTT and line protocol, with and without pauses; bulk
flushes gRPC on this disk, and with flushes of 3 to 10 ms: one client, also beside a sensor; 64 clients
sensors the wear by 20 and by 100 sensors that each write once a second, on both kinds of disk
delays  from a write to a watcher on each node, and through a broker that a follower serves
imports CPU of `import` for a small table, without and with roll-ups
lists   CPU for a list of 10,000 keys; etcd has no TLS here
mqtt    CPU for MQTT messages with few and with many values
start   CPU until a restarted follower tells systemd that it is ready
waits   CPU of one node for a month's panel, beside InfluxDB and VictoriaMetrics, and for charts, also over roll-ups;
        the time from its start to the first write
kill, freeze, cut
        the time without writes after that fault of the leader

All parts take about 45 minutes. In each, the clusters run at once and take short turns, so that a change of the
machine's speed affects them alike.
"""

from __future__ import annotations

import argparse
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager
from functools import partial
from pathlib import Path
from typing import Final, TypeVar

from msgspec import Struct, field
from msgspec.structs import replace

from benchmarks.harness import machine, packages
from benchmarks.harness.addresses import with_tls
from benchmarks.harness.checkouts import add_source_option, programs_of
from benchmarks.harness.figures import FAST_DISK, SLOW_DISK, Figures
from benchmarks.harness.flushes import slow_flushes
from benchmarks.harness.installed import enter_own_network
from benchmarks.loads import broker, everyday_jobs, failing, keeping, reading, waits, writing
from benchmarks.loads.house import Step, take_steps, usual_house
from benchmarks.loads.writing import Way, WriteLoad
from benchmarks.reports import markdown
from benchmarks.systems import Etcd, System, running
from benchmarks.systems.influxdb import Influxdb
from benchmarks.systems.raftberry import Raftberry
from benchmarks.systems.victoriametrics import VictoriaMetrics
from tests.process.support.nodes import ROOT, Program

DISKS: Final = {
    FAST_DISK: (),
    SLOW_DISK: slow_flushes(3, 10),
}
"""The prefix of a node's command for each kind of disk."""

BESIDE_SENSOR: Final = WriteLoad(
    "unary-beside",
    "unary, 1 client beside a sensor with 10 writes a second",
    1,
    is_at_leader=True,
    beside_ms=100,
)
FLUSH_LOADS: Final = (writing.UNARY[0], BESIDE_SENSOR, writing.UNARY[1])
SENSOR_LOADS: Final = tuple(
    WriteLoad(f"unary-{count}-steady", f"{count} sensors, each every second", count, every_ms=1_000)
    for count in (20, 100)
)
REST_MS: Final = 40
"""The pause after a lone write. It is longer than any delay by which writes share a frame or a commit."""

SINGLE_LOADS: Final = (
    WriteLoad("mqtt-lone", "MQTT with QoS 1, lone writes at the leader", 1, rest_ms=REST_MS),
    WriteLoad("lines-lone", "line protocol, lone writes at the leader", 1, rest_ms=REST_MS),
    WriteLoad("unary-lone", "unary, lone writes at the leader", 1, is_at_leader=True, rest_ms=REST_MS),
    WriteLoad("mqtt-1", "MQTT with QoS 1, 1 client at the leader", 1),
    WriteLoad("lines-1", "line protocol, 1 client at the leader", 1),
)
EVENTS: Final = 100
WRITE_S: Final = 1
SENSORS_S: Final = 8
IDLE_S: Final = 5

Each = TypeVar("Each")


class Scale(Struct, frozen=True):
    """The repetitions and durations of a run."""

    rounds: int
    faults: int
    house_s: float
    floor_count: int


FULL: Final = Scale(rounds=7, faults=9, house_s=120, floor_count=3)
QUICK: Final = Scale(rounds=1, faults=1, house_s=20, floor_count=1)


def in_turns(systems: Sequence[Each], rounds: int) -> Iterator[tuple[int, Each]]:
    """Yield each system in each round, with the round's number. Every second round reverses the order."""
    for number in range(rounds):
        for system in systems[:: -1 if number % 2 else 1]:
            yield number, system


class Run(Struct, frozen=True):
    """One invocation. Each part starts its own clusters, and adds to the figures."""

    programs: Sequence[Program]
    folder: Path
    scale: Scale
    figures: Figures = field(default_factory=Figures)

    def idle(self) -> None:
        with self.versions() as versions, self.etcd() as etcd:
            systems: list[System] = [*versions, etcd]
            time.sleep(keeping.SETTLE_S)
            for _ in range(self.scale.rounds):
                with keeping.steady_costs(self.figures, "idle", "idle cluster", systems):
                    time.sleep(IDLE_S)

    def house(self, rounds: int = 1) -> None:
        """Run the house on each version. Its time is cut into `rounds`, each with figures of its own."""
        with self.versions() as versions, ExitStack() as stack:
            steps = []
            for place, version in enumerate(versions):
                serving = broker.serving_broker(version.cluster)
                own = stack.enter_context(usual_house(version.cluster, serving, self.scale.house_s))
                # Two clusters that work at the same moment would wait for each other.
                steps += [Step(step.time_s + place / 10, step.take) for step in own]
            round_s = self.scale.house_s / rounds
            for number in range(rounds):
                own = [step for step in steps if min(step.time_s // round_s, rounds - 1) == number]
                # A round lasts its time also if the house is quiet at its end.
                own.append(Step((number + 1) * round_s, lambda: None))
                with keeping.steady_costs(self.figures, "house", "the usual house", versions):
                    take_steps(Step(step.time_s - number * round_s, step.take) for step in own)

    def writes(self) -> None:
        with self.versions() as versions:
            for version in versions:
                broker.serving_broker(version.cluster)
            self.write(versions, (*SINGLE_LOADS, *writing.BULK), WRITE_S, self.scale.rounds)

    def flushes(self) -> None:
        for disk, prefix in DISKS.items():
            with self.versions(prefix=prefix) as versions, self.etcd(prefix=prefix) as etcd:
                self.write([*versions, etcd], on_disk(disk, FLUSH_LOADS), WRITE_S, 2 * self.scale.rounds)

    def sensors(self) -> None:
        for disk, prefix in DISKS.items():
            with self.versions(prefix=prefix) as versions:
                self.write(versions, on_disk(disk, SENSOR_LOADS), SENSORS_S, min(self.scale.rounds, 3))

    def write(
        self,
        systems: Sequence[System],
        loads: Sequence[WriteLoad],
        seconds: float,
        rounds: int,
        first_place: int = 0,
    ) -> None:
        """Measure each load on series of its own, which begin at its place times SERIES_APART."""
        for place, load in enumerate(loads, first_place):
            for number, system in in_turns(systems, rounds):
                writing.measure(
                    *(self.figures, system, self.folder, load, ("--seconds", seconds)),
                    first_series=place * writing.SERIES_APART + number * (load.series or load.clients),
                    way=_way_of(load, system),
                )

    def delays(self) -> None:
        with self.versions() as versions, self.etcd() as etcd:
            systems: list[System] = [*versions, etcd]
            for number, system in in_turns(systems, self.scale.rounds):
                # Each node has one watcher, so the last is that of the slower follower.
                reading.measure_watch(
                    self.figures, system, len(system.endpoints), events=EVENTS, series=number
                )
            brokers = [broker.serving_follower(version.cluster, version.name) for version in versions]
            for _, serving in in_turns(brokers, self.scale.rounds):
                broker.measure_lone_messages(self.figures, serving, count=EVENTS)

    def imports(self) -> None:
        title = f"`import` of {everyday_jobs.ROWS:,} rows"
        with self.versions() as versions:
            measure = partial(everyday_jobs.measure_import, self.figures, folder=self.folder)
            for number, version in in_turns(versions, self.scale.rounds):
                measure(version, sensor=f"plain{number}", title=title)
            for version in versions:
                version.cluster.command("policy", "set", "*", "--rollup", "1h")
            for number, version in in_turns(versions, self.scale.rounds):
                measure(version, sensor=f"rolled{number}", title=f"{title} with roll-ups")

    def lists(self) -> None:
        # Python's gRPC does not offer the curve of the certificates that etcd makes.
        plain_etcd = running(Etcd(self.folder / "etcd", has_tls=False))
        with self.versions() as versions, plain_etcd as etcd, ExitStack() as stack:
            systems: list[System] = [*versions, etcd]
            lists = [(system, stack.enter_context(everyday_jobs.stored_keys(system))) for system in systems]
            for _, (system, list_keys) in in_turns(lists, 2 * self.scale.rounds):
                everyday_jobs.measure_list(self.figures, system, list_keys)

    def mqtt(self) -> None:
        with self.versions() as versions:
            brokers = [broker.serving_broker(version.cluster, version.name) for version in versions]
            for shape in everyday_jobs.SENDERS:
                for number, serving in in_turns(brokers, 1 + self.scale.rounds):
                    # The first round creates the series.
                    everyday_jobs.measure_messages(self.figures if number else Figures(), serving, shape)

    def start(self) -> None:
        with self.versions() as versions:
            for _, version in in_turns(versions, self.scale.rounds):
                keeping.measure_ready(self.figures, version)

    def waits(self) -> None:
        with (
            self.versions(size=1) as versions,
            running(Influxdb(self.folder / "influxdb")) as influxdb,
            running(VictoriaMetrics(self.folder / "victoriametrics")) as victoria,
        ):
            for number, (place, version) in in_turns([*enumerate(versions)], self.scale.rounds):
                waits.measure_first_write(self.figures, version, self.folder / f"new-{number}-{place}" / "n1")
            waits.fill(versions, [influxdb, victoria], self.scale.floor_count)
            # The requests are short and vary widely, so each floor and field gets a round.
            rounds = len(waits.FIELDS) * self.scale.floor_count
            for number, system in in_turns([*versions, influxdb, victoria], rounds):
                waits.measure_reads(self.figures, system, number, self.scale.floor_count)

    def fail(self, fault: str) -> None:
        is_linked = fault == "cut"
        with self.versions(is_linked=is_linked) as versions, self.etcd(is_linked=is_linked) as etcd:
            systems: list[System] = [*versions, etcd]
            for trial, system in in_turns(systems, self.scale.faults):
                # etcd's gaps are long, and only for orientation.
                if system is not etcd or trial % 3 == 0:
                    failing.measure_fault(self.figures, system, fault, trial=trial, after_s=1.5)

    @contextmanager
    def versions(
        self, *, is_linked: bool = False, prefix: Sequence[str] = (), size: int = 3
    ) -> Iterator[list[Raftberry]]:
        versions = [Raftberry(self.folder / str(place), one, size) for place, one in enumerate(self.programs)]
        with ExitStack() as stack:
            for version in versions:
                for node in version.cluster:
                    node.prefix = tuple(prefix)
                stack.enter_context(running(version, is_linked=is_linked))
            yield versions

    def etcd(self, *, is_linked: bool = False, prefix: Sequence[str] = ()) -> AbstractContextManager[System]:
        etcd = Etcd(self.folder / "etcd")
        etcd.prefix = prefix
        return running(etcd, is_linked=is_linked)


def on_disk(disk: str, loads: Sequence[WriteLoad]) -> list[WriteLoad]:
    return [replace(load, key=f"{load.key}, {disk}", title=f"{disk}: {load.title}") for load in loads]


def _way_of(load: WriteLoad, system: System) -> Way | None:
    protocol = load.key.partition("-")[0]
    if not isinstance(system, Raftberry) or protocol not in ("mqtt", "lines"):
        return None
    cluster = system.cluster
    leader = cluster.leader()
    if protocol == "mqtt":
        return Way("mqtt", [with_tls(leader.broker_tls_address), cluster.grpc_address(leader)])
    return Way("lines", [cluster.web_address(leader), cluster.grpc_address(leader)])


PARTS: Final[dict[str, Callable[[Run], None]]] = {
    "idle": Run.idle,
    "house": Run.house,
    "writes": Run.writes,
    "flushes": Run.flushes,
    "sensors": Run.sensors,
    "delays": Run.delays,
    "imports": Run.imports,
    "lists": Run.lists,
    "mqtt": Run.mqtt,
    "start": Run.start,
    "waits": Run.waits,
    **{fault: partial(Run.fail, fault=fault) for fault in failing.FAULTS},
}


def main() -> int:
    parser = argparse.ArgumentParser(
        prog="script/benchmark versions",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--against", metavar="COMMIT", help="a commit, or the path of a checkout")
    parser.add_argument("--only", type=lambda text: text.split(","), default=list(PARTS), metavar="PART,...")
    parser.add_argument("--quick", action="store_true", help="one short round: a look, not a result")
    add_source_option(parser)
    options = parser.parse_args()
    if unknown := set(options.only) - set(PARTS):
        parser.error(f"{min(unknown)} is none of {', '.join(PARTS)}")
    programs = programs_of(options.against, is_source=options.source)
    for system in ("etcd", *(("influxdb", "victoriametrics") if "waits" in options.only else ())):
        packages.fetch(system)
    enter_own_network()
    with tempfile.TemporaryDirectory(dir=ROOT / "build") as folder:
        run = Run(programs, Path(folder), QUICK if options.quick else FULL)
        for part in options.only:
            begun_s = time.monotonic()
            with run.figures.trying(part, "raftberry"):
                PARTS[part](run)
            print(f"part {part} took {time.monotonic() - begun_s:.0f} s", file=sys.stderr)
    print(machine.description(), markdown.ratio_table(run.figures), sep="\n\n")
    print(markdown.all_failures(run.figures))
    return bool(run.figures.failures)


if __name__ == "__main__":
    raise SystemExit(main())
