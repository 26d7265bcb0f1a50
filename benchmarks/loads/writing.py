"""The write loads. Each measures rate, latency, CPU of the nodes, and bytes written to the device.

Invariant: no figure includes the client's reading back afterwards.
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from pathlib import Path
from typing import Final, NamedTuple

from msgspec import Struct

from benchmarks.harness import machine
from benchmarks.harness.client import ClientFailed, Load, Result
from benchmarks.harness.figures import Figures
from benchmarks.harness.flushes import flush_count
from benchmarks.systems import System


class WriteLoad(Struct, frozen=True):
    """One shape of load; the client knows how each system takes it."""

    key: str
    title: str
    clients: int
    in_flight: int = 1
    batch: int = 1
    series: int = 0
    """The number of series. 0 means one per client."""

    series_per_message: int = 1
    is_stream: bool = False
    is_at_leader: bool = False
    rest_ms: int = 0
    """The pause of a client after each answer."""

    every_ms: int = 0
    """The period of clients that write by the clock. Each has a random phase."""

    beside_ms: int = 0
    """The period of one more client, whose writes do not count."""

    is_message: bool = False
    """Whether each client is a sensor that sends the SDK's message: a reading of each of its series, numbered."""

    def options(self, first_series: int) -> list[str | float]:
        return [
            *("--clients", self.clients, "--in-flight", self.in_flight, "--batch", self.batch),
            *("--series", self.series or self.clients, "--series-per-message", self.series_per_message),
            *("--first-series", first_series, "--rest-ms", self.rest_ms, "--every-ms", self.every_ms),
            *(("--streams",) if self.is_stream else ()),
            *(("--metrics", self.series_per_message) if self.is_message else ()),
        ]


class Way(NamedTuple):
    """The protocol by which the load client writes, and its endpoints."""

    protocol: str
    endpoints: list[str]


UNARY: Final = (
    WriteLoad("unary-1", "unary, 1 client at the leader", 1, is_at_leader=True),
    *(WriteLoad(f"unary-{clients}", f"unary, {clients:,} clients", clients) for clients in (64, 1000)),
)
MESSAGE_VALUES: Final = 5


def sensors(kind: str, count: int, how: str, *, is_stream: bool = False, every_ms: int = 0) -> WriteLoad:
    """Return the load of sensors that each send the SDK's message."""
    return WriteLoad(
        f"{kind}-{count}",
        f"{count:,} sensors {how}",
        count,
        batch=MESSAGE_VALUES,
        series=count * MESSAGE_VALUES,
        series_per_message=MESSAGE_VALUES,
        is_message=True,
        is_stream=is_stream,
        every_ms=every_ms,
    )


MESSAGES: Final = tuple(sensors("messages", count, "with the SDK's message") for count in (300, 1000))
FEW_MESSAGES: Final = tuple(sensors("messages", count, "with the SDK's message") for count in (1, 16))
STREAMED_MESSAGES: Final = sensors("streamed", 300, "with a stream each", is_stream=True)
PACED_MESSAGES: Final = sensors("paced", 300, "that write once a second", every_ms=1_000)
FLEET: Final = sensors("paced", 5_400, "that write once a second", every_ms=1_000)
"""Nine tenths of the connections that three nodes take. A sensor whose answer is late skips a turn, so the rate is the
number of such sensors that the cluster carries."""

STREAM: Final = (
    *(
        WriteLoad(
            f"stream-{batch}", f"64 streams, {batch:,} a message, 1 in flight", 64, 1, batch, is_stream=True
        )
        for batch in (1, 100)
    ),
    WriteLoad("stream-1-deep", "64 streams, 1 a message, 8 in flight", 64, 8, is_stream=True),
)
BULK: Final = (
    *(
        WriteLoad(
            key,
            f"bulk, 1,000 of one sensor a message, {in_flight} in flight",
            1,
            in_flight,
            1000,
            8,
            is_stream=True,
            is_at_leader=True,
        )
        for key, in_flight in (("bulk", 8), ("bulk-deep", 64))
    ),
    WriteLoad(
        "bulk-many",
        "bulk, 1 of each of 1,000 sensors a message, 8 in flight",
        *(1, 8, 1000, 1000, 1000),
        is_stream=True,
        is_at_leader=True,
    ),
)
SETS: Final = {"unary": UNARY, "stream": STREAM, "bulk": BULK}
SERIES_APART: Final = 10_000
"""The distance between the first series numbers of two loads, so that each load has its own series."""


def measure_set(
    figures: Figures, system: System, folder: Path, loads: Sequence[WriteLoad], seconds: float
) -> None:
    """Measure all loads of a set on one running cluster."""
    for number, load in enumerate(loads):
        try:
            measure(figures, system, folder, load, ["--seconds", seconds], first_series=number * SERIES_APART)
        except ClientFailed as failure:
            figures.fail(load.key, load.title, system.name, str(failure))


def measure(
    figures: Figures,
    system: System,
    folder: Path,
    load: WriteLoad,
    extent: Sequence[str | float],
    *,
    first_series: int,
    way: Way | None = None,
) -> Result:
    """Measure one load, and the client's own CPU use.

    extent: the client's options for the load's size. way: another than the system's own protocol.
    """
    way = way or Way(system.protocol, leader_first(system)[: 1 if load.is_at_leader else None])
    client = Load(way.protocol, "write", way.endpoints, *load.options(first_series), *extent, "--pause")
    client.wait_for("ready")
    sensor = None
    if load.beside_ms:
        options = WriteLoad("", "", 1, every_ms=load.beside_ms).options(first_series + SERIES_APART // 2)
        sensor = Load(way.protocol, "write", way.endpoints, *options, *extent, "--pause")
        sensor.wait_for("ready")
    os.sync()
    device = machine.device_bytes_written(folder)
    flushes_before = flush_count(system.pids())
    before = machine.usages(system.pids())
    if sensor is not None:
        sensor.go_on()
    client.go_on()
    client.wait_for("written")
    after = machine.usages(system.pids())
    flushes = flush_count(system.pids()) - flushes_before
    os.sync()
    device_after = machine.device_bytes_written(folder)
    client.go_on()
    result = client.result()
    if sensor is not None:
        sensor.result()

    def note(quantity: str, value: float) -> None:
        figures.note(load.key, load.title, quantity, system.name, value)

    cpu_s = sum(late.cpu_s - early.cpu_s for early, late in zip(before, after, strict=True))
    if load.is_message:
        note("writes", result["per_second"] / load.batch)
        note("cpu-write", cpu_s / result["readings"] * load.batch * 1e6)
    else:
        note("rate", result["per_second"])
        note("cpu", cpu_s / result["readings"] * 100_000)
    if flushes:
        note("flushes", flushes / len(system.pids()) * result["per_second"] / result["readings"])
    note("p50", result["p50_ms"])
    note("p99", result["p99_ms"])
    if device is not None and device_after is not None:
        note("device", (device_after - device) / result["readings"] / len(system.pids()))
    note("client", result["client_cpu_share"] * 100)
    return result


def leader_first(system: System) -> list[str]:
    """Return the endpoints, the leader first. With Redis the client uses only the first: replicas take no writes."""
    leader = system.leader()
    return system.endpoints[leader:] + system.endpoints[:leader]
