"""Promises 1 to 3 under faults: each acknowledged write is on every node exactly once, and states are equal."""

from __future__ import annotations

import random

import pytest

from tests.process.support.faults import FAILPOINTS, Faults
from tests.process.support.writers import PAUSE_S, check_all, start_writers, wait_more

SEED = 20_240_601
ON_ANY_CLUSTER = [
    Faults.kill_leader,
    Faults.kill_while_starting,
    *[Faults.kill_in_committer] * len(FAILPOINTS),
]
ON_THREE = [
    Faults.kill_follower,
    Faults.pause_follower,
    Faults.pause_leader,
    Faults.kill_leader,
    Faults.kill_all,
]


@pytest.mark.parametrize(
    ("size", "menu", "pause_s"),
    [
        # A single node is the harder case for these, because no peer brings back what it loses.
        pytest.param(1, ON_ANY_CLUSTER, PAUSE_S, id="once-1"),
        pytest.param(3, ON_THREE, PAUSE_S, id="once-3"),
        pytest.param(1, 5 * ON_ANY_CLUSTER, 0, id="flat out-1", marks=pytest.mark.long),
        pytest.param(3, 5 * (ON_ANY_CLUSTER + ON_THREE), 0, id="flat out-3", marks=pytest.mark.long),
    ],
)
def test_kills_and_pauses_neither_lose_nor_repeat_an_acknowledged_write(
    start_cluster, size, menu, pause_s
) -> None:
    cluster = start_cluster(size=size)
    faults = Faults(cluster, random.Random(SEED))
    writers = start_writers(cluster.endpoints, pause_s=pause_s)
    for fault in menu:
        wait_more(writers, f"before {fault.__name__}")
        fault(faults)
    print(check_all(cluster, writers))
