"""A house's readings under a policy, on running nodes."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from appliance import features
from appliance.names.policies import Policy
from appliance.state.retention.policies import set_policy
from appliance.times.nanoseconds import DAY_NS
from tests.replication.harness import Cluster, cluster
from tests.replication.retention.writing import HOUR_NS, submit, times_of, write

KEEP = Policy("*", "*", 10 * DAY_NS)


@contextmanager
def house(
    size: int = 1, *, level: int = features.LEVEL, policy: Policy = KEEP, is_synchronized: bool = True
) -> Iterator[Cluster]:
    """Run a cluster with one reading for each of the last five days."""
    with cluster(size, levels=dict.fromkeys(range(1, size + 1), level)) as made:
        set_clocks(made, 0, is_synchronized=is_synchronized)
        leader = made.elect()
        submit(made, leader, write([made.clock.wall_ns() - age * DAY_NS for age in range(5)], [1.0] * 5))
        submit(made, leader, set_policy(policy))
        yield made


def set_clocks(made: Cluster, error_ns: int, *, is_synchronized: bool) -> None:
    for clock in made.clocks.values():
        clock.error_ns = error_ns
        clock.is_synchronized = is_synchronized


def run(made: Cluster, duration_ns: int = HOUR_NS // 4) -> None:
    """Let the nodes run without a write, at least until retention has looked at the series."""
    made.run_for(1_100)
    made.clock.now_ns += duration_ns
    made.elect(3_000)


def count(made: Cluster) -> int:
    return len(times_of(made.leader, "t"))
