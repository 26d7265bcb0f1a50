"""Promises 1 to 3 under faults: each acknowledged write is on every node exactly once, and states are equal."""

from __future__ import annotations

import random
import time
from collections.abc import Callable

import pytest

from tests.process.support.faults import Faults
from tests.process.support.nodes import Cluster
from tests.process.support.writers import check_all, start_writers

DURATION_S = 60.0
DURATION_S_MAX = 400.0
"""The longest duration. Each fault waits for the recovery from the one before, which takes longer on slow
machines."""

SEED = 20_240_601


@pytest.mark.timeout(600)
def test_kills_and_pauses_neither_lose_nor_repeat_an_acknowledged_write(cluster: Cluster) -> None:
    faults = Faults(cluster, random.Random(SEED))
    writers = start_writers(cluster.endpoints)
    begin = time.monotonic()
    menu = [
        faults.kill_leader,
        faults.kill_any,
        faults.kill_in_committer,
        faults.kill_leader,
        faults.pause_follower,
        faults.kill_any,
        faults.kill_in_committer,
        faults.kill_leader,
        faults.pause_leader,
    ]
    goals = {"kills": 30, "leader_kills": 10, "committer_kills": 5, "pauses": 4}
    turn = 0
    while time.monotonic() - begin < DURATION_S or not faults.counts.is_enough(**goals):
        assert time.monotonic() - begin < DURATION_S_MAX, f"too few faults in time: {faults.summary()}"
        menu[turn % len(menu)]()
        turn += 1
    print(f"{faults.summary()}; {check_all(cluster, writers, begun=begin)}")


@pytest.mark.timeout(600)
def test_kills_of_a_single_node_lose_no_acknowledged_write(make_cluster: Callable[..., Cluster]) -> None:
    single = make_cluster(size=1)
    single.start()
    faults = Faults(single, random.Random(SEED))
    writers = start_writers(single.endpoints)
    begin = time.monotonic()
    goals = {"kills": 12, "leader_kills": 10, "committer_kills": 5, "pauses": 0}
    turn = 0
    while time.monotonic() - begin < 20 or not faults.counts.is_enough(**goals):
        assert time.monotonic() - begin < DURATION_S_MAX, f"too few faults in time: {faults.summary()}"
        if turn % 2:
            faults.kill_in_committer(single.nodes[0])
        else:
            faults.kill_leader()
        turn += 1
    print(f"{faults.summary()}; {check_all(single, writers, begun=begin)}")
