"""Tests of the broker's promises under faults: a sample of seeds passes, and planted bugs are found by the right check.

`script/check simulate run --broker --seeds 0..300` runs more.
"""

from __future__ import annotations

from collections import Counter

import pytest

from tests.simulation.planted_broker import BROKER_BUGS, Plant
from tests.simulation.schedule import SECOND_NS
from tests.simulation.swarm import run_seed, run_swarm
from tests.simulation.world import Plan

KINDS = frozenset(
    {"crash_leader", "crash_all", "pause_leader", "isolate_leader", "isolate_one", "transfer", "checkpoint"}
)
SEEDS = range(4)


def plan(seed: int) -> Plan:
    """Return a short run of three nodes, in which little but the broker writes."""
    return Plan(seed, size=3, fault_ns=15 * SECOND_NS, kinds=KINDS, operations_per_second=5, has_broker=True)


def test_a_sample_of_seeds_passes_every_checker() -> None:
    reports = [run_seed(plan(seed)) for seed in SEEDS]
    assert [report.failure for report in reports] == [None] * len(SEEDS)
    counts = sum((report.counts for report in reports), Counter[str]())
    expected = ["acknowledged_qos_1", "acknowledged_qos_2", "sent_again_qos_2", "received_qos_2", "stand_ins"]
    expected += ["operations_duplicate", "checked_deliveries", "checked_retained"]
    assert [name for name in expected if not counts[f"broker_{name}"]] == []


@pytest.mark.parametrize("plant", list(BROKER_BUGS))
def test_a_planted_bug_is_found(monkeypatch: pytest.MonkeyPatch, plant: Plant) -> None:
    plant(monkeypatch)
    failure = next(filter(None, (run_seed(plan(seed)).failure for seed in range(20))), "not found")
    assert failure.partition(":")[0] == BROKER_BUGS[plant], failure


def test_a_node_without_a_majority_does_not_repeat_a_completed_message_of_qos_2() -> None:
    """In seed 12156 such a node serves from an outdated state, with packet ids that are stale."""
    for _, summary in run_swarm([Plan(12156, has_broker=True)], jobs=1):
        assert not summary.failures, summary.failures


def test_a_repeat_that_a_lone_node_confirms_needs_that_node_and_no_other() -> None:
    """In seed 37 a clone takes a message, another node takes it too and crashes, and the clone acknowledges it."""
    for _, summary in run_swarm([Plan(37, has_broker=True)], jobs=1):
        assert not summary.failures, summary.failures
