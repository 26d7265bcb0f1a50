"""A house on a slow board: CPU for Home, and elections on a stand-in for Raspberry Pis.

    script/benchmark board [--against COMMIT] [--only home,elections] [--seconds 600] [--source]

home       A phone opens Home on a node with four years of readings: first after the node's start, then again.
elections  The usual house with an open page and Grafana, on harness/slow_board.py. It needs root and a quiet machine.

CPU times are those of this machine. The stand-in assumes that a Pi 4 takes 6 times as long.
"""

from __future__ import annotations

import argparse
import http.client
import tempfile
import time
import urllib.parse
from collections import Counter
from collections.abc import Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor, wait
from contextlib import ExitStack, closing
from functools import partial
from http import HTTPStatus
from pathlib import Path
from typing import Final

import numpy as np
from playwright.sync_api import Browser, Route, sync_playwright

from appliance.times.nanoseconds import DAY_NS, SECOND_NS
from benchmarks.harness import machine
from benchmarks.harness.addresses import connect_http
from benchmarks.harness.checkouts import add_source_option, programs_of
from benchmarks.harness.installed import InstalledCluster, Service, enter_own_network
from benchmarks.harness.machine import cpu_of
from benchmarks.harness.slow_board import PI_3, PI_4, Board, slowed, start_with_card
from benchmarks.loads.broker import serving_broker
from benchmarks.loads.house import Step, take_steps, usual_house
from benchmarks.loads.large_queries import fill
from raftberry.internal.v1 import wire_pb2
from tests.process.support.nodes import ROOT, Cluster, Node, Program
from tests.system.browser.tour import launch

Row = tuple[str, Sequence[float]]
"""A title, and the figure of each version."""

PARTS: Final = ("home", "elections")

HOME: Final = "/api/v1/home"
PAGE_EVERY_S: Final = 5
GRAFANA_EVERY_S: Final = 30
PANEL: Final = (
    'SELECT mean("value") FROM "{}" WHERE time > now() - 24h GROUP BY time(5m), "entity_id" fill(null)'
)
PANEL_UNITS: Final = ("W", "V", "kWh", "%", "°C", "dBm")

CURVES: Final = "**/api/v1/curves?*"
ROOM_COUNT: Final = 25
DEVICES: Final[dict[str, tuple[int, dict[str, float]]]] = {
    "climate": (300, {"temperature": 21, "humidity": 50, "battery": 90, "linkquality": 100}),
    "plug": (60, {"power": 60, "energy": 0.002, "voltage": 230, "current": 0.3, "linkquality": 100}),
}
"""The devices of a room: the seconds between their readings, and their usual values. A meter rises by its value."""

YEARS: Final = 4
DENSE_NS: Final = 8 * DAY_NS
"""The span that Home reads. Before it, a series has a reading in each SPARSE_NS, so that it is written in seconds."""

SPARSE_NS: Final = 1_800 * SECOND_NS


def years_of_readings() -> Iterator[bytes]:
    """Yield the requests that write the readings of each device, up to now."""
    now_ns = time.time_ns()
    random = np.random.default_rng(0)
    sparse = np.arange(now_ns - YEARS * 365 * DAY_NS, now_ns - DENSE_NS, SPARSE_NS)
    for room in range(ROOM_COUNT):
        for device, (pause_s, usual_values) in DEVICES.items():
            times = np.concatenate((sparse, np.arange(now_ns - DENSE_NS, now_ns, pause_s * SECOND_NS)))
            for metric, usual in usual_values.items():
                values = random.normal(usual, usual / 50, len(times))
                columns = wire_pb2.ReadingsColumns(
                    sensor=f"zigbee2mqtt/Room {room} {device}".encode(),
                    metric=metric.encode(),
                    time_unix_nano=[times.tobytes()],
                    value=[(values.cumsum() if metric == "energy" else values).round(2).tobytes()],
                )
                yield wire_pb2.WriteRequestColumns(readings=[columns]).SerializeToString()


def home_cpu_ms(browser: Browser, node: Node) -> tuple[float, float]:
    """Return the node's CPU time until a new phone shows Home's values, and until it has their curves."""
    times_s = [cpu_of([node.pid])]

    def note_values_shown(route: Route) -> None:
        times_s.append(cpu_of([node.pid]))
        route.continue_()

    with browser.new_context(viewport={"width": 390, "height": 844}) as context:
        page = context.new_page()
        page.route(CURVES, note_values_shown)
        with page.expect_response(CURVES, timeout=120_000) as curves:
            page.goto(f"http://{node.web_address}/")
        assert curves.value.json()["curves"]
        return 1_000 * (times_s[1] - times_s[0]), 1_000 * (cpu_of([node.pid]) - times_s[0])


def measure_home(programs: Sequence[Program], folder: Path) -> Iterator[Row]:
    figures = []
    with sync_playwright() as playwright, closing(launch(playwright)) as browser:
        for program in programs:
            data = folder / f"home-{program.name}"
            fill(program, data, years_of_readings())
            # This node has no TLS, so that the phone needs no login.
            with Service("n1", data / "n1", program=program) as node:
                node.serve()
                figures.append((*home_cpu_ms(browser, node), home_cpu_ms(browser, node)[1]))
    values, curves, again = zip(*figures, strict=True)
    yield f"Home after a start, ms of CPU (goal: {500 / PI_4.slowdown:.0f}): its values", values
    yield "- with the curves in view", curves
    yield "- the same on the next phone", again


def read(address: str, path: str, *, is_endless: bool = False) -> int | None:
    """Request a path, read the answer to its end, and return its status. None if the answer is cut off.

    is_endless: the answer is a stream, which the node's stop cuts off.
    """
    with closing(connect_http(address)) as connection:
        connection.request("GET", path)
        response = connection.getresponse()
        try:
            response.read()
        except (http.client.IncompleteRead, ConnectionError):
            return response.status if is_endless else None
        return response.status


def count_elections(program: Program, board: Board, folder: Path, seconds: float) -> int:
    reads: list[tuple[str, Future[int | None]]] = []
    streams: list[tuple[str, Future[int | None]]] = []
    refusals: list[AssertionError] = []
    with (
        ThreadPoolExecutor(max_workers=32) as readers,
        InstalledCluster(folder, program) as cluster,
        ExitStack() as stack,
    ):
        for node in cluster:
            start_with_card(node, board)
        cluster.open()
        steps = stack.enter_context(usual_house(cluster, serving_broker(cluster), seconds))
        leader = cluster.web_address(cluster.leader())
        first_term = term_of(cluster)
        for node in cluster:
            stack.enter_context(slowed(node, board.slowdown))

        def begin_read(path: str) -> None:
            reads.append((path, readers.submit(read, leader, path)))

        def refresh_home() -> None:
            # The page asks again only after it has its answer. Grafana does not wait.
            if all(future.done() for path, future in reads if path == HOME):
                begin_read(HOME)

        def begin_stream(path: str) -> None:
            streams.append((path, readers.submit(read, leader, path, is_endless=True)))

        steps.append(Step(0, partial(begin_stream, "/api/v1/live?paced=1")))
        steps += [Step(at, refresh_home) for at in range(0, int(seconds), PAGE_EVERY_S)]
        for unit in PANEL_UNITS:
            path = "/query?" + urllib.parse.urlencode({"db": "bench", "epoch": "ms", "q": PANEL.format(unit)})
            steps += [Step(at, partial(begin_read, path)) for at in range(10, int(seconds), GRAFANA_EVERY_S)]
        take_steps(Step(step.time_s, partial(despite_refusal, step, refusals)) for step in steps)
        election_count = term_of(cluster) - first_term
        wait([future for _, future in reads])
    failed = Counter(
        f"{path.partition('?')[0]}: {outcome}"
        for path, future in reads + streams
        if (outcome := future.exception() or future.result()) != HTTPStatus.OK
    )
    failed.update(f"write: {refusal}" for refusal in refusals)
    # An election may fail a read or a write. A count of 0 is true only if the node had all the load.
    if failed and not election_count:
        raise SystemExit(f"The {board.name} had no election, but these requests failed: {dict(failed)}")
    return election_count


def despite_refusal(step: Step, refusals: list[AssertionError]) -> None:
    """Take a step, and note if its write is refused."""
    try:
        step.take()
    except AssertionError as refusal:
        refusals.append(refusal)


def term_of(cluster: Cluster) -> int:
    status = cluster.leader().status(timeout_s=60)
    assert status is not None
    return status.term


def measure_elections(programs: Sequence[Program], folder: Path, seconds: float) -> Iterator[Row]:
    for board in (PI_4, PI_3):
        # --endpoint splits at spaces, so the path of a node's socket must have none.
        counts = [
            count_elections(program, board, Path(tempfile.mkdtemp(dir=folder)), seconds)
            for program in programs
        ]
        yield f"Elections in {seconds:g} s as a {board.name} (goal: 0)", counts


def main() -> None:
    parser = argparse.ArgumentParser(
        prog="script/benchmark board",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--against", metavar="COMMIT", help="a commit, or the path of a checkout")
    parser.add_argument("--only", type=lambda text: text.split(","), default=PARTS, metavar="PART,...")
    parser.add_argument("--seconds", type=float, default=600, help="the length of each run of the house")
    add_source_option(parser)
    options = parser.parse_args()
    if unknown := set(options.only) - set(PARTS):
        parser.error(f"{min(unknown)} is none of {', '.join(PARTS)}")
    (ROOT / "build").mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory(dir=ROOT / "build") as name:
        folder = Path(name)
        programs = programs_of(options.against, is_source=options.source)
        enter_own_network()
        parts = {
            "home": measure_home(programs, folder),
            "elections": measure_elections(programs, folder, options.seconds),
        }
        print(machine.description())
        print(f"\n| | {' | '.join(program.name for program in programs)} |\n|---|{'--:|' * len(programs)}")
        for part in options.only:
            for title, figures in parts[part]:
                print(f"| {title} | {' | '.join(f'{figure:.3g}' for figure in figures)} |", flush=True)


if __name__ == "__main__":
    main()
