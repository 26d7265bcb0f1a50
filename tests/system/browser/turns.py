"""Measures how long the dashboard's requests block the loop of a node with 100,000 series, while sensors write to
it.

Run by script/check web turns. Each round starts the node anew, so that it has kept nothing. Figures are medians of the
rounds. The command fails if the longest turn of a request takes more than 5 ms of CPU.
"""

from __future__ import annotations

import tempfile
import time
from collections import defaultdict
from pathlib import Path
from statistics import median
from typing import Final

import httpx

from benchmarks.harness.timed_turns import ABOVE_VARIABLE, LONG_MS, VARIABLE, Turn, turns_since
from tests.process.support.nodes import ROOT, Cluster, Node, Program
from tests.system.browser import loads

SERIES: Final = 100_000
ROUNDS: Final = 3
TURN_MS_MAX: Final = 5.0
OF_PAGES: Final = ("run_asgi", "_EventStream", "Observing")
"""Substrings that identify the tasks that serve pages, by their names."""

REQUESTS: Final = (
    "series",
    "series?offset=50",
    "series?q=s09+m7",
    "series?sort=-value&rollups=0&limit=200",
    "home",
    "home?offset=9000",
    "home?q=m",
    "curves?" + "&".join(f"s=s{number:05}%0Am1" for number in range(20)),
    "chart?sensor=s00001&metric=m1",
)


def time_turns(node: Node, notes: Path, above_ms: float = LONG_MS) -> None:
    """Make a node note its turns, from its next start on."""
    node.program = Program(command=(*Program().command[:-1], "benchmarks.harness.timed_turns"))
    node.settings |= {VARIABLE: str(notes), ABOVE_VARIABLE: str(above_ms)}


def is_for_pages(turn: Turn) -> bool:
    return any(part in turn.what for part in OF_PAGES)


def ask(http: httpx.Client, path: str, notes: Path) -> tuple[float, float]:
    """Return the milliseconds that a request took, and the longest turn of the loop that served pages meanwhile."""
    begin_s = time.monotonic()
    http.get(path).raise_for_status()
    took_ms = 1_000 * (time.monotonic() - begin_s)
    # The node logs a turn only after it has sent the answer, so wait for one more request.
    http.get("session")
    turns = [turn for turn in turns_since(notes, begin_s) if is_for_pages(turn)]
    return took_ms, max((turn.took_ms for turn in turns), default=LONG_MS)


def measure(folder: Path) -> dict[str, list[tuple[float, float]]]:
    """Return the result of `ask` for each request and round."""
    found = defaultdict(list)
    notes = folder / "turns"
    with Cluster(folder, size=1) as cluster:
        (node,) = cluster
        time_turns(node, notes)
        cluster.start()
        loads.fill(node, loads.series(SERIES), minutes=1)
        for _ in range(ROUNDS):
            node.terminate()
            cluster.start()
            with (
                loads.sensors(node),
                httpx.Client(
                    base_url=f"http://{node.web_address}/api/v1/", timeout=120, trust_env=False
                ) as http,
                http.stream("GET", "live?paced=1"),
            ):
                for path in REQUESTS:
                    found[path].append(ask(http, path, notes))
    assert OF_PAGES[0] in notes.read_text(), "the tasks of requests have another name now"
    return found


def main() -> int:
    with tempfile.TemporaryDirectory(dir=ROOT / "build") as folder:
        found = measure(Path(folder))
    slow_count = 0
    for path, rounds in found.items():
        took_ms, turns_ms = zip(*rounds, strict=True)
        print(f"{path[:40]:40} {median(took_ms):6.0f} ms, longest turn {median(turns_ms):4.1f} ms {turns_ms}")
        slow_count += median(turns_ms) > TURN_MS_MAX
    return 1 if slow_count else 0


if __name__ == "__main__":
    raise SystemExit(main())
