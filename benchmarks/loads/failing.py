"""Measures the gap in acknowledgements when the leader is killed, frozen or cut off from the others.

Invariant: Raftberry is written through its SDK with the default settings, beginning at the node that fails. The other
systems have a writer that tries the next node after a quarter of a second. Acknowledged writes are read back after the
fault has ended.
"""

from __future__ import annotations

import time
from concurrent.futures import ThreadPoolExecutor
from itertools import pairwise
from typing import Final

from benchmarks.harness.addresses import TIMEOUT_S, Address
from benchmarks.harness.client import Load
from benchmarks.harness.figures import Figures
from benchmarks.systems import System
from raftberry_grpc import Client

FAULTS: Final = {
    "kill": "leader killed (kill -9)",
    "freeze": "leader frozen (SIGSTOP)",
    "cut": "leader cut off",
}
BEFORE_S: Final = 1.0
SERIES: Final = 80_000
SLOW: Final = frozenset({"nats", "redis"})
"""The systems with long gaps, which are observed for longer."""

SHARES: Final = {"raftberry": 1, "etcd": 2, "etcd-500ms": 2}
"""The divisor of each system's number of trials (default: 3). Ours gets the most, because its worst case counts."""


def measure_faults(figures: Figures, system: System, fault: str, *, trials: int) -> None:
    """Measure `trials` faults of one kind. The cluster recovers fully before each."""
    after_s = 12.0 if system.name in SLOW else 4.0
    for trial in range(max(1, trials // SHARES.get(system.name, 3))):
        measure_fault(figures, system, fault, trial=trial, after_s=after_s)


def measure_fault(figures: Figures, system: System, fault: str, *, trial: int, after_s: float) -> None:
    """Measure one fault. It lasts for after_s, or until a write is acknowledged if that takes longer."""
    write = _write_by_sdk if system.protocol == "raftberry" else _write_by_load
    gap_s, loss = write(system, fault, trial, after_s)
    title = f"{FAULTS[fault]}: nothing acknowledged"
    figures.note(f"gap-{fault}", title, "gap", system.name, gap_s)
    if loss is not None:
        figures.fail(f"gap-{fault}", title, system.name, loss)
    time.sleep(1.0)


def _write_by_sdk(system: System, fault: str, trial: int, after_s: float) -> tuple[float, str | None]:
    """Return the longest time between two acknowledgements, and what was lost."""
    leader = system.leader()
    addresses = [Address.parse(endpoint) for endpoint in leader_first_but_last(system, leader)]
    nodes, token = [address.host_and_port for address in addresses], addresses[0].token
    sensor = f"gap-{fault}-{trial}"
    acknowledged_s: list[float] = []

    def write_until(end_s: float) -> None:
        while not acknowledged_s or acknowledged_s[-1] < end_s:
            client.write(sensor, {"number": len(acknowledged_s)})
            if not client.flush(TIMEOUT_S):
                raise RuntimeError(f"the SDK has delivered nothing: {client.last_error}")
            acknowledged_s.append(time.monotonic())

    # A default spool would outlast this cluster.
    with Client(nodes, token, spool=None) as client, ThreadPoolExecutor(1) as thread:
        write_until(0)
        writing = thread.submit(write_until, time.monotonic() + BEFORE_S + after_s)
        time.sleep(BEFORE_S)
        _inject(system, fault, leader)
        writing.result()
    _mend(system, fault, leader)
    system.leader()
    with Client(nodes[-1], token, spool=None, timeout_s=TIMEOUT_S) as reader:
        stored = [reading.value for reading in reader.query(sensor)]
    is_whole = stored == list(range(len(acknowledged_s)))
    gap_s = max(later - earlier for earlier, later in pairwise(acknowledged_s))
    return (
        gap_s,
        None if is_whole else f"{len(acknowledged_s)} readings were acknowledged, and {len(stored)} stored",
    )


def _write_by_load(system: System, fault: str, trial: int, after_s: float) -> tuple[float, str | None]:
    leader = system.leader()
    client = Load(
        *(system.protocol, "gap", leader_first_but_last(system, leader), "--clients", 1),
        *("--seconds", BEFORE_S + after_s, "--first-series", SERIES + trial, "--pause"),
    )
    client.wait_for("ready")
    client.go_on()
    time.sleep(BEFORE_S)
    _inject(system, fault, leader)
    client.wait_for("written")
    _mend(system, fault, leader)
    system.leader()
    client.go_on()
    result = client.result()
    return result["gap_s"], client.remarks if result["lost"] else None


def leader_first_but_last(system: System, leader: int) -> list[str]:
    """Return the endpoints, the leader first. The writer reads back through the last one, which has no fault."""
    return system.endpoints[leader:] + system.endpoints[:leader]


def _inject(system: System, fault: str, leader: int) -> None:
    if fault == "kill":
        system.kill(leader)
    elif fault == "freeze":
        system.freeze(leader)
    else:
        assert system.links is not None
        system.links.cut(leader)


def _mend(system: System, fault: str, leader: int) -> None:
    if fault == "kill":
        system.start_one(leader)
    elif fault == "freeze":
        system.thaw(leader)
    else:
        assert system.links is not None
        system.links.mend()
    time.sleep(1.5)
