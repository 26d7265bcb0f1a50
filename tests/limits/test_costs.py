"""Every parser and route gets inputs at its limits, on a real node.

An input of ten times the size may cost about ten times as much, and none may keep the loop from consensus for long.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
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
from tests.limits.timed_node import APPLYING
from tests.mqtt.mosquitto import Mosquitto
from tests.process.support.nodes import Cluster

# The timeout only ends a hang. On a busy machine a way takes ten times its CPU time.
pytestmark = [pytest.mark.process, pytest.mark.timeout(3_600)]

TURN_MS_MAX: Final = 50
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


SAMPLE: Final = (
    "digits that end in a letter",
    "a long integer",
    "a long time",
    "escapes",
    "quotes",
    "many tags",
    "one field again and again",
    "gzip that unpacks past the limit",
    "tags that keep changing",
    "deep lists",
    "deep objects",
    "a long topic",
    "a long key above many",
    "the longest CONNECT",
    "the largest payload",
    "a topic of slashes",
    "the most properties",
    "too many properties",
    "the deepest filters",
    "too many filters",
    "a flood of pings",
    "a discovery message",
    "filters that all match",
    "one connection too many",
    "templates of open tags",
    "a device that is too wide",
    "one long series",
    "unknown fields",
    "empty pieces",
    "parentheses",
    "a long duration",
    "many patterns",
    "a pattern of optional letters",
    "a pattern of repetitions",
    "a pattern of open classes",
    "many rows",
    "medians of windows",
    "a glob of stars",
    "a watch with a glob of stars",
    "a watch from a long id",
    "a long search",
    "a long path",
    "a chart",
    "a page's call with deep nesting",
    "a page's call with a long number",
    "a quote without an end",
    "titles with dates",
    "small windows",
)
"""The names of the cases that CI sends: cheap ones of every way, most of them nearly valid."""


@contextmanager
def serving(folder: Path, *, has_source: bool, has_broker: bool) -> Iterator[Target]:
    """Start a node that notes its long turns. It may read a Mosquitto, and may serve its own broker."""
    with Cluster(folder, size=1) as cluster, ExitStack() as ends:
        (node,) = cluster
        time_turns(node)
        source = Mosquitto(folder / "mosquitto")
        if has_source:
            ends.callback(source.stop)
            mqtt_messages.start_reading(cluster, source)
        cluster.start()
        if has_broker:
            broker_packets.start_serving(node)
        yield Target(node, source.port)
        assert "Traceback" not in node.log


def time_faults(small: Cost, large: Cost) -> list[str]:
    faults = []
    # `slowness` takes 50 ms, so it is asked only when a bound is passed.
    excess_ms = large.cpu_ms - GROWTH_MAX * small.cpu_ms
    if excess_ms > UNMEASURED_MS and excess_ms > UNMEASURED_MS * slowness():
        faults.append(f"a tenth takes {small.cpu_ms:.0f} ms, all of it {large.cpu_ms:.0f} ms")
    for turn in (*small.turns, *large.turns):
        turn_ms_max = APPLYING_MS_MAX if turn.what == APPLYING else TURN_MS_MAX
        if turn.took_ms > turn_ms_max and turn.took_ms > turn_ms_max * slowness():
            faults.append(f"the loop waits {turn.took_ms:.0f} ms: {turn.what}")
    return faults


def measure_whole(case: Case, target: Target) -> Cost:
    cost = measure(case, target, case.size)
    assert cost.outcome in case.outcomes.split(), case.name
    assert cost.allocated_mib <= ALLOCATED_MIB_MAX, case.name
    return cost


def is_cheap(case: Case, target: Target) -> bool:
    """Return whether an input would pass even if a tenth of it cost nothing."""
    return not time_faults(Cost("", 0, [], 0), measure_whole(case, target))


def check(case: Case, target: Target) -> None:
    for _ in range(ATTEMPTS):
        small, large = measure(case, target, case.size // 10), measure_whole(case, target)
        if not (faults := time_faults(small, large)):
            break
    assert not faults, f"{case.name}: {faults}"


def test_a_sample_of_inputs_at_the_limits_costs_no_more_than_its_size(tmp_path: Path) -> None:
    cases = [case for way in WAYS.values() for case in way if case.name in SAMPLE]
    assert {case.name for case in cases} == set(SAMPLE)
    with serving(tmp_path, has_source=True, has_broker=True) as target:
        reads.fill(target, short_series=0, long_series=1)
        for case in cases:
            check(case, target)
        # Every field of every method, so that a new one is tried at once.
        for case in grpc_requests.CASES:
            if case.size == grpc_requests.SMALL_BYTES and not is_cheap(case, target):
                check(case, target)


@pytest.mark.long
@pytest.mark.parametrize("way", WAYS)
def test_inputs_at_the_limits_cost_no_more_than_their_size(way: str, tmp_path: Path) -> None:
    with serving(tmp_path, has_source=way == "MQTT", has_broker=way.startswith("broker")) as target:
        if way == "reads":
            reads.fill(target)
        for case in WAYS[way]:
            check(case, target)
