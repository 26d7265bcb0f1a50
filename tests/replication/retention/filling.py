"""Fills the stores of a cluster in memory, and reads their forecasts."""

from __future__ import annotations

import numpy as np
import pytest

from appliance.limits import MIB
from appliance.names.policies import Policy, RollUp
from appliance.replication.options import NodeOptions
from appliance.replication.space.share import store_bytes_max
from appliance.state.retention.policies import set_policy
from appliance.times.nanoseconds import HOUR_NS
from appliance.util.units import parse_keep
from tests.replication.harness import Cluster
from tests.replication.retention.writing import submit, write

OPTIONS = NodeOptions(store_bytes_max=MIB, watch_keep_bytes=0, disk_free_bytes_min=MIB)
PERCENT_READINGS = 1_200
"""The readings that take about 1% of the store's space."""

HOURLY = (RollUp(HOUR_NS, 0),)
three = pytest.mark.parametrize("made", [3], indirect=True)


def store(made: Cluster, percent: float, span_ns: int, *, age_ns: int = 0, metric: str = "t") -> None:
    count = int(percent * PERCENT_READINGS)
    times = made.clock.wall_ns() - age_ns - span_ns + span_ns // count * np.arange(count)
    values = np.random.default_rng(count).normal(size=count)
    submit(made, made.leader, write(times.tolist(), values.tolist(), metric=metric))
    made.catch_up()
    for machine in made.machines.values():
        machine.core.checkpoint(lambda _: None)
    made.settle()


def warning(made: Cluster) -> str:
    made.run_for(50)
    problem = made.leader.core.retention.space_forecast.problem
    return problem.text if problem else ""


def shares(made: Cluster) -> list[float]:
    spaces = [machine.core.housekeeping.space for machine in made.machines.values()]
    return [space.measured.store_bytes / store_bytes_max(space) for space in spaces]


def keep(made: Cluster, period: str, roll_ups: tuple[RollUp, ...] = (), metric: str = "t") -> None:
    submit(made, made.leader, set_policy(Policy("greenhouse", metric, parse_keep(period), roll_ups)))
