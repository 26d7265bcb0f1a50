"""`raftberry forward`: bytes per reading with TLS, the rate in bulk, memory with 100,000 series, and wear.

    script/benchmark forward [--against ae32dc04] [--only bytes,bulk,memory,wear]

One node of this tree holds the readings. The receiver only counts, so the rate is the sender's. Except in bulk, it
names no known database, which makes `forward` wait for its disk as for VictoriaMetrics'.
"""

from __future__ import annotations

import argparse
import os
import socket
import ssl
import statistics
import struct
import subprocess
import tempfile
import threading
import time
import uuid
import zlib
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import partial
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from random import Random
from typing import Final, NamedTuple

from appliance import limits
from benchmarks.harness import machine
from benchmarks.harness.checkouts import programs_of
from benchmarks.loads import house
from benchmarks.loads.house import Step, take_steps
from raftberry.v1 import reading_pb2, reading_pb2_grpc
from tests.alarms.notify.certificates import make_certificate
from tests.process.support.nodes import THIS_TREE, Cluster, Command, Node, Program, wait_for

SECOND_NS: Final = 10**9
PARTS: Final = ("bytes", "bulk", "memory", "wear")

PACKET_BYTES: Final = 52
"""The headers of IPv4 and of TCP with timestamps."""

SEGMENT_BYTES: Final = 1_388
"""The payload of a packet on a mobile link. Loopback sends larger ones."""

_TCP_INFO: Final = struct.Struct("=120xQQII")
"""Of Linux's tcp_info: the bytes acknowledged and received, and the segments out and in."""

SHAPES: Final = ((1, 1, 1_000_000), (100, 5, 2_000), (1_000, 10, 50), (5_000, 1, 20))
"""The sensors, their metrics, and the readings of each series."""


class Sink(ThreadingHTTPServer):
    """A receiver that counts lines, and the bytes of its connections."""

    daemon_threads = True

    def __init__(self, certificate: Path | None = None) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        if certificate:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(certificate)
            self.socket = context.wrap_socket(self.socket, server_side=True)
        self.url = f"{'https' if certificate else 'http'}://127.0.0.1:{self.server_port}/write?db=farm"
        self.status = 204
        self.syncs_first = False
        self.line_count = 0
        self.link_bytes: dict[object, int] = {}
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def __exit__(self, *_: object) -> None:
        self.shutdown()
        self.server_close()

    def handle_error(self, *_: object) -> None:
        """Ignore the connection of a sender that was killed."""


class _Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    server: Sink

    def do_POST(self) -> None:
        lines = zlib.decompress(self.rfile.read(int(self.headers["Content-Length"])), 31)
        self.send_response(self.server.status)
        # With these, the answer is as long as InfluxDB's.
        for name in ("Request-Id", "X-Request-Id"):
            self.send_header(name, str(uuid.uuid4()))
        if self.server.syncs_first:
            self.send_header("X-Influxdb-Build", "OSS")
        self.send_header("Content-Length", "0")
        self.end_headers()
        info = self.connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO.size)
        sent, received, segments_out, segments_in = _TCP_INFO.unpack(info)
        # Each further packet of a real link may get an acknowledgement of its own.
        packets = segments_out + segments_in + 2 * (received // SEGMENT_BYTES)
        self.server.link_bytes[self] = sent + received + packets * PACKET_BYTES
        if self.server.status == 204:
            self.server.line_count += lines.count(b"\n")

    def log_message(self, *_: object) -> None: ...


class Run(NamedTuple):
    """What one `forward --once` took. The CPU is that of the command and the node."""

    seconds: float
    cpu_s: float
    peak_bytes: int


@contextmanager
def running_node() -> Iterator[Node]:
    with (
        tempfile.TemporaryDirectory(prefix="raftberry-forward-") as folder,
        Cluster(Path(folder), size=1) as cluster,
    ):
        cluster.start()
        yield cluster.leader()


def readings(sensor: str, metric: str, times: range, random: Random) -> reading_pb2.Readings:
    values = [round(random.gauss(21, 1), 2) for _ in times]
    return reading_pb2.Readings(sensor=sensor, metric=metric, time_unix_nano=times, value=values)


def send(node: Node, *found: reading_pb2.Readings) -> None:
    reading_pb2_grpc.ReadingServiceStub(node.channel).Write(
        reading_pb2.WriteRequest(readings=found), timeout=120
    )


def fill(node: Node, sensor_count: int, metric_count: int, length: int, age_s: int = 0) -> int:
    """Write series with a reading a second, and return the number of readings."""
    random, end_ns = Random(0), time.time_ns() - age_s * SECOND_NS
    times = range(end_ns - length * SECOND_NS, end_ns, SECOND_NS)
    pieces = [
        (f"hall/sensor{sensor}", f"metric{metric}", times[first : first + 50_000])
        for sensor in range(sensor_count)
        for metric in range(metric_count)
        for first in range(0, length, 50_000)
    ]
    at_once = min(max(50_000 // length, 1), 2_000)
    for first in range(0, len(pieces), at_once):
        send(node, *(readings(*piece, random) for piece in pieces[first : first + at_once]))
    return sensor_count * metric_count * length


def forwarding(node: Node, sink: Sink, program: Program, *options: str) -> Command:
    return Command("forward", sink.url, "-e", node.client_address, *options, program=program)


def run_once(node: Node, program: Program, count: int) -> Run:
    with Sink() as sink:
        # A single run would otherwise end with ten seconds of waiting.
        sink.syncs_first = True
        node_cpu_s, began_s = machine.cpu_of([node.pid]), time.monotonic()
        words = ("forward", sink.url, "--once", "--name", uuid.uuid4().hex, "-e", node.client_address)
        process = subprocess.Popen(
            [*program.command, *words], cwd=program.root, env=program.environment, stderr=subprocess.DEVNULL
        )
        peak_bytes = 0
        while not (ended := os.wait4(process.pid, os.WNOHANG))[0]:
            peak_bytes = max(peak_bytes, peak_of(process.pid))
            time.sleep(0.02)
        _, process.returncode, usage = ended
        assert (process.returncode, sink.line_count) == (0, count), (
            process.returncode,
            sink.line_count,
            count,
        )
        cpu_s = usage.ru_utime + usage.ru_stime + machine.cpu_of([node.pid]) - node_cpu_s
        return Run(time.monotonic() - began_s, cpu_s, peak_bytes)


def peak_of(pid: int) -> int:
    """Return the most resident memory that a process has had. That of `wait4` would include its parent's."""
    lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    return max((int(line.split()[1]) << 10 for line in lines if line.startswith("VmHWM")), default=0)


def measure_bytes(programs: list[Program], seconds: int) -> None:
    """Let 20 sensors each write once a second, with times in nanoseconds."""
    with running_node() as node, ExitStack() as stack:
        authority, certificate = make_certificate(node.data.parent, "127.0.0.1")
        sinks = [stack.enter_context(Sink(certificate)) for _ in programs]
        fill(node, 1, 1, 1)
        for program, sink in zip(programs, sinks, strict=True):
            options = ("--receiver-ca", str(authority), "--tag", "site=farm7")
            command = Command(
                *("forward", sink.url, "-e", node.client_address, *options),
                program=program,
                settings={"INFLUX_TOKEN": "t" * 88},
            )
            stack.enter_context(command)
        wait_for("the first reading", lambda: all(sink.line_count for sink in sinks))
        before = [(sum(sink.link_bytes.values()), sink.line_count) for sink in sinks]
        random = Random(0)

        def write(sensor: int) -> None:
            now_ns = time.time_ns()
            send(node, readings(f"pump{sensor}", "pressure", range(now_ns, now_ns + 1), random))

        take_steps(Step(number / 20, partial(write, number % 20)) for number in range(20 * seconds))
        for program, sink, (link_bytes, line_count) in zip(programs, sinks, before, strict=True):
            size = (sum(sink.link_bytes.values()) - link_bytes) / (sink.line_count - line_count)
            print(f"bytes per reading with TLS, TCP and IP, {program.name}: {size:.1f}", flush=True)


def measure_bulk(programs: list[Program], rounds: int) -> None:
    for shape in SHAPES:
        with running_node() as node:
            count = fill(node, *shape)
            runs = [[run_once(node, program, count) for program in programs] for _ in range(rounds)]
        for program, own in zip(programs, zip(*runs, strict=True), strict=True):
            seconds, cpu_s, _ = map(statistics.median, zip(*own, strict=True))
            print(
                f"{' x '.join(f'{size:,}' for size in shape)} readings, {program.name}: "
                f"{count / seconds:,.0f} a second, {count / cpu_s:,.0f} a second of CPU",
                flush=True,
            )


def measure_memory(programs: list[Program]) -> None:
    shape = limits.SERIES_MAX // 10, 10, 1
    with running_node() as node:
        count = fill(node, *shape, age_s=3_600)
        for program in programs:
            run = run_once(node, program, count)
            print(
                f"the history of {count:,} series, {program.name}: {run.peak_bytes >> 20} MiB at the peak, "
                f"{run.cpu_s:.1f} s of CPU",
                flush=True,
            )
        with Sink() as sink, forwarding(node, sink, THIS_TREE) as command:
            wait_for("the history", lambda: sink.line_count >= count, timeout_s=600)
            sink.status, sink.line_count = 502, 0
            fill(node, *shape)
            wait_for("the outage", lambda: "takes no readings" in command.stderr, timeout_s=600)
            sink.status = 204
            wait_for("the backlog", lambda: sink.line_count >= count, timeout_s=600)
            print(
                f"with an outage too, this tree: {peak_of(command.process.pid) >> 20} MiB at the peak",
                flush=True,
            )


def house_steps(node: Node, seconds: int) -> list[Step]:
    """Return the writes of the usual house's Home Assistant. Without its devices, the share of `forward` is larger."""
    return house.home_assistant_steps(node.web_address, seconds)


def plant_steps(node: Node, seconds: int) -> list[Step]:
    """Return the writes of 20 series at 100 Hz, and of 10,000 that have a reading a minute."""
    random = Random(0)
    fill(node, 1_000, 10, 1)
    began_ns = time.time_ns()

    def write(tick: int) -> None:
        now_ns = began_ns + tick * SECOND_NS // 5
        fast = range(now_ns, now_ns + SECOND_NS // 5, SECOND_NS // 100)
        slow = (f"hall/sensor{sensor}" for sensor in range(tick % 300, 1_000, 300))
        send(
            node,
            *(readings(f"machine{number}", "vibration", fast, random) for number in range(20)),
            *(
                readings(sensor, f"metric{metric}", fast[:1], random)
                for sensor in slow
                for metric in range(10)
            ),
        )

    return [Step(tick / 5, partial(write, tick)) for tick in range(5 * seconds)]


def written_bytes(
    load: Callable[[Node, int], list[Step]], seconds: int, status: int | None
) -> tuple[int, int]:
    """Return the bytes and entries that a node writes while the receiver answers `status`, or without `forward`."""
    with running_node() as node, Sink() as sink, ExitStack() as stack:
        steps = load(node, seconds)
        if status is not None:
            command = stack.enter_context(forwarding(node, sink, THIS_TREE))
            wait_for("the history", lambda: "all stored readings" in command.stderr, timeout_s=600)
            sink.status = status
        # The history's last save is no part of the steady state.
        time.sleep(30)
        node.checkpoint()
        size, index = machine.written_by(node.pid), node.wait_voters(1).applied_index
        take_steps([*steps, Step(seconds, lambda: None)])
        return machine.written_by(node.pid) - size, node.wait_voters(1).applied_index - index


def measure_wear(seconds: int) -> None:
    """Count without the checkpoint at the end, which would make the share of `forward` look smaller."""
    loads = {"a house": house_steps, "a plant": plant_steps}
    with ThreadPoolExecutor(3 * len(loads)) as pool:
        runs = {
            name: [pool.submit(written_bytes, load, seconds, status) for status in (None, 204, 502)]
            for name, load in loads.items()
        }
    for name, (alone, *others) in runs.items():
        size, entry_count = alone.result()
        print(f"{name} writes {size:,} bytes and {entry_count:,} entries in {seconds} s")
        for case, other in zip(("while it sends", "in an outage"), others, strict=True):
            more_bytes, more_entries = other.result()[0] - size, other.result()[1] - entry_count
            print(f"  {case}, `forward` adds {more_bytes / size:.1%}, and {more_entries} entries", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(prog="script/benchmark forward", description=__doc__)
    parser.add_argument("--against", metavar="COMMIT", help="also run the command of this commit or checkout")
    parser.add_argument("--only", default=",".join(PARTS), help=f"some of {','.join(PARTS)}")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=int, default=600, help="for how long bytes and wear are counted")
    asked = parser.parse_args()
    parts = asked.only.split(",")
    if not set(parts) <= set(PARTS):
        parser.error(f"--only takes some of {','.join(PARTS)}")
    programs = programs_of(asked.against, is_source=True)
    print(machine.description(), flush=True)
    if "bytes" in parts:
        measure_bytes(programs, asked.seconds)
    if "bulk" in parts:
        measure_bulk(programs, asked.rounds)
    if "memory" in parts:
        measure_memory(programs)
    if "wear" in parts:
        measure_wear(asked.seconds)


if __name__ == "__main__":
    main()
