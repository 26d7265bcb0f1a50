"""The CPU of a month's panels and charts, and the start of a cluster of one: the part `waits` of `versions`."""

from __future__ import annotations

import json
import time
from collections.abc import Iterator
from contextlib import closing, suppress
from functools import partial
from pathlib import Path
from typing import Final
from urllib.parse import urlencode

import httpx
import numpy as np

from benchmarks.harness import machine
from benchmarks.harness.addresses import connect_http
from benchmarks.harness.figures import Figures
from benchmarks.harness.installed import Service
from benchmarks.loads import keeping, panels
from benchmarks.loads.panels import DAY_S, END_S, Panel
from benchmarks.systems import System
from benchmarks.systems.raftberry import Raftberry
from benchmarks.systems.victoriametrics import VictoriaMetrics
from tests.process.support.logins import fetch
from tests.process.support.nodes import wait_for

FIELDS: Final = ("temperature", "humidity", "co2", "power", "voltage")
FLOOR_ROOMS: Final = 20

ROLL_UP_S: Final = 1_500
"""A node applies its policies every ten minutes, and may drop readings only in the round after their roll-up."""

IDLE_SHARE_MAX: Final = 0.02
"""Of a core. Above it, roll-ups or compactions still run, whose CPU would count as that of a request."""


def _address_of(system: System) -> str:
    if isinstance(system, Raftberry):
        return system.cluster.web_address(system.cluster.nodes[0])
    return system.endpoints[0]


def _building_lines(floor_count: int) -> Iterator[str]:
    """Yield a month of a building whose rooms each report FIELDS once a minute, at seconds of their own."""
    rooms = range(floor_count * FLOOR_ROOMS)
    random = np.random.default_rng(0)
    values = np.full((len(rooms), len(FIELDS)), 20.0)
    line = "climate,floor=f%d,room=r%d " + ",".join(f"{field}=%.2f" for field in FIELDS) + " %d"
    for minute_s in range(END_S - 30 * DAY_S, END_S, 60):
        values += random.normal(0, 0.05, values.shape)
        for room, own, late_s in zip(
            rooms, values.tolist(), random.integers(2, size=len(rooms)), strict=True
        ):
            yield line % (room // FLOOR_ROOMS, room, *own, minute_s + room % 57 + late_s)


def fill(versions: list[Raftberry], others: list[System], floor_count: int) -> None:
    """Give all the building. The versions also get a sensor of 90 days: wait until all but a week is rolled up."""
    connections = [connect_http(_address_of(system)) for system in (*versions, *others)]
    panels.fill(connections[: len(versions)], panels.series_lines(["old,sensor=hall"], 90 * DAY_S, 60))
    keep = f"{int(time.time()) - END_S + 7 * DAY_S}s"
    for version in versions:
        version.cluster.command(
            "policy", "set", "hall/*", "--keep", keep, "--rollup", "5m", "--rollup", "1h", "--yes"
        )
    panels.fill(connections, _building_lines(floor_count))
    for connection in connections:
        connection.close()
    for other in others:
        if isinstance(other, VictoriaMetrics):
            other.flush()
    for version in versions:
        ends_s = time.monotonic() + ROLL_UP_S
        while not json.loads(_ask(version, _chart("hall", "old", 30))[1])["rolled_ms"]:
            assert time.monotonic() < ends_s, f"{version.name} has made no roll-ups"
            time.sleep(keeping.SETTLE_S)
    for version in versions:
        wait_for(f"{version.name} to end its upkeep", partial(_is_idle, version), timeout_s=ROLL_UP_S)


def _is_idle(system: System) -> bool:
    begun_s = machine.cpu_of(system.pids())
    time.sleep(keeping.SETTLE_S)
    return machine.cpu_of(system.pids()) - begun_s < IDLE_SHARE_MAX * keeping.SETTLE_S


def _chart(sensor: str, metric: str, days: int) -> str:
    span = {"start": (END_S - days * DAY_S) * 1_000, "end": END_S * 1_000}
    fields = {"sensor": sensor, "metric": metric, "points": 1_000, "timezone": "Europe/Rome"}
    return f"/api/v1/chart?{urlencode(fields | span)}"


def _ask(system: System, path: str) -> tuple[float, bytes]:
    """Return the milliseconds of the system's CPU for a request, without its handshake, and the answer."""
    with closing(connect_http(_address_of(system))) as connection:
        connection.connect()
        begun_s = machine.cpu_of(system.pids())
        _, answer = panels.ask(connection, path)
        return 1_000 * (machine.cpu_of(system.pids()) - begun_s), answer


def measure_reads(figures: Figures, system: System, number: int, floor_count: int) -> None:
    """Measure one round. Its panel has series that no earlier panel has read."""
    field, floor = FIELDS[number % len(FIELDS)], number // len(FIELDS)
    panel = Panel(
        "Grafana: 20 series over 30 days",
        f"SELECT mean({field}) FROM climate WHERE floor = 'f{floor}' AND {{span}} GROUP BY time(1h), room",
        f'avg_over_time(climate_{field}{{floor="f{floor}"}}[1h])',
        30 * DAY_S,
        3_600,
    )
    path = panels.paths_of(panel)[2 if isinstance(system, VictoriaMetrics) else 0]
    paths = {f"{panel.title}, first view": path, f"{panel.title}, repeated": path}
    if isinstance(system, Raftberry):
        sensor = f"floor=f{floor_count - 1}/room=r{floor_count * FLOOR_ROOMS - 1 - number}"
        paths["a chart of 30 days"] = _chart(sensor, f"climate.{FIELDS[-1]}", 30)
        paths |= {f"a chart of {days} days over roll-ups": _chart("hall", "old", days) for days in (30, 90)}
    for title, path in paths.items():
        cpu_ms, answer = _ask(system, path)
        assert len(answer) > 10_000, f"{title}: {answer!r}"
        figures.note(title, title, "cpu-job", system.name, cpu_ms)


def measure_first_write(figures: Figures, version: Raftberry, folder: Path) -> None:
    """Start a new cluster of one. The wall time counts here, because an election's wait takes no CPU."""

    def is_stored() -> bool:
        with suppress(httpx.TransportError):
            return fetch(node, "/write", "start value=1").is_success
        return False

    with Service("n1", folder, program=version.cluster.nodes[0].program) as node:
        begun_s = time.monotonic()
        node.start()
        wait_for("the first write", is_stored)
        title = "a cluster of one, from its start to the first write"
        figures.note("first-write", title, "seconds", version.name, time.monotonic() - begun_s)
        figures.note("first-write", title, "cpu-s", version.name, machine.cpu_of([node.pid]))
