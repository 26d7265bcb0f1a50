"""Single writes and watchers of this tree beside other versions, etcd and the minimal nodes of harness/bare.py.

All clusters run at once and take each load in turn, so that a change of the machine's speed affects them alike. An idle
cluster takes about 3% of a core.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Final

from benchmarks.harness import packages
from benchmarks.harness.figures import Figures
from benchmarks.loads import reading, writing
from benchmarks.loads.floor import PARTS
from benchmarks.loads.writing import WriteLoad
from benchmarks.systems import System, make
from benchmarks.systems.raftberry import Raftberry
from tests.process.support.nodes import Program

LOADS: Final = (
    writing.UNARY[0],
    WriteLoad("unary-64-leader", "unary, 64 clients at the leader", 64, is_at_leader=True),
    writing.BULK[0],
)
FLOORS: Final = (PARTS, "bare-pysyncobj")
WATCHERS: Final = 100
EVENTS: Final = 100
SECONDS: Final = 1.0


def measure(programs: Sequence[Program], folder: Path, *, rounds: int) -> Figures:
    """Return the figures of every round. The load client must be built."""
    packages.fetch("etcd")
    systems: list[System] = [
        *(Raftberry(folder / str(place), program) for place, program in enumerate(programs)),
        *(make(name, folder / name) for name in ("etcd", *FLOORS)),
    ]
    figures = Figures()
    with ExitStack() as running:
        for system in systems:
            running.callback(system.stop)
            system.start()
        for number in range(rounds):
            _measure_round(figures, systems[:: -1 if number % 2 else 1], folder, number)
    return figures


def _measure_round(figures: Figures, systems: Sequence[System], folder: Path, number: int) -> None:
    first_series = number * writing.SERIES_APART
    for load in LOADS:
        for system in systems:
            # Bulk is compared between versions only.
            if load.is_stream and not isinstance(system, Raftberry):
                continue
            extent = ("--seconds", SECONDS, *(("--skip-read-back",) if system.name in FLOORS else ()))
            writing.measure(figures, system, folder, load, extent, first_series=first_series)
        first_series += load.series or load.clients
    for system in systems:
        reading.measure_watch(figures, system, WATCHERS, events=EVENTS, series=first_series)
