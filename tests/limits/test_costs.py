"""Every parser and route gets inputs at its limits, on a real node.

An input of ten times the size may cost about ten times as much, and none may keep the loop from consensus for long.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

import pytest

from tests.limits import (
    broker_packets,
    discovery_messages,
    grpc_requests,
    import_files,
    line_bodies,
    mqtt_messages,
    page_calls,
    reads,
)
from tests.limits.case import Case, Target
from tests.limits.meter import Cost, measure, slowness, time_turns
from tests.mqtt.mosquitto import Mosquitto
from tests.process.support.nodes import Cluster

pytestmark = [pytest.mark.process, pytest.mark.timeout(1_200)]

TURN_MS_MAX: Final = 50
APPLYING: Final = "Node._cycle"
APPLYING_MS_MAX: Final = 300
"""A committed entry is applied whole. The largest has 10,000 series."""

GROWTH_MAX: Final = 30
"""The most that ten times the size may cost. A quadratic cost would give 100."""

UNMEASURED_MS: Final = 100
"""The cost of a request below which the kernel's ticks and the node's own upkeep decide."""

ALLOCATED_MIB_MAX: Final = 250
ATTEMPTS: Final = 3
"""A checkpoint or a pass of the garbage collector may fall into a measurement. It only ever adds to the time."""

WAYS: Final[dict[str, Sequence[Case]]] = {
    "line protocol": line_bodies.CASES,
    "MQTT": mqtt_messages.CASES,
    "broker: packets": broker_packets.PACKETS,
    "broker: state": broker_packets.STATE,
    "broker: clients": broker_packets.CLIENTS,
    "broker: discovery": discovery_messages.CASES,
    "gRPC": grpc_requests.CASES,
    "reads": [*reads.CASES, *page_calls.CASES],
    "import": import_files.CASES,
}


@pytest.fixture
def target(way: str, tmp_path: Path) -> Iterator[Target]:
    broker = Mosquitto(tmp_path / "mosquitto") if way == "MQTT" else None
    with Cluster(tmp_path, size=1) as cluster:
        (node,) = cluster
        time_turns(node)
        try:
            if broker is not None:
                mqtt_messages.start_reading(cluster, broker)
            cluster.start()
            if way == "reads":
                reads.fill(Target(node))
            if way.startswith("broker"):
                broker_packets.start_serving(node)
            yield Target(node, broker.port if broker else 0)
        finally:
            if broker is not None:
                broker.stop()


def time_faults(small: Cost, large: Cost) -> list[str]:
    faults = []
    if large.cpu_ms > GROWTH_MAX * small.cpu_ms + UNMEASURED_MS * slowness():
        faults.append(f"a tenth takes {small.cpu_ms:.0f} ms, all of it {large.cpu_ms:.0f} ms")
    for turn in (*small.turns, *large.turns):
        turn_ms_max = APPLYING_MS_MAX if turn.what == APPLYING else TURN_MS_MAX
        if turn.took_ms > turn_ms_max and turn.took_ms > turn_ms_max * slowness():
            faults.append(f"the loop waits {turn.took_ms:.0f} ms: {turn.what}")
    return faults


@pytest.mark.parametrize("way", WAYS)
def test_inputs_at_the_limits_cost_no_more_than_their_size(way: str, target: Target) -> None:
    for case in WAYS[way]:
        for _ in range(ATTEMPTS):
            small, large = (measure(case, target, size) for size in (case.size // 10, case.size))
            assert large.outcome in case.outcomes.split(), case.name
            assert large.allocated_mib <= ALLOCATED_MIB_MAX, case.name
            if not (faults := time_faults(small, large)):
                break
        assert not faults, f"{case.name}: {faults}"
    assert "Traceback" not in target.node.log
