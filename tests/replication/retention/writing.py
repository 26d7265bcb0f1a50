"""Writes readings and settings to a cluster in memory, and reads back what retention has left."""

from __future__ import annotations

import numpy as np

from appliance.model import ValueType
from appliance.node.status.origin_problems import OriginProblems
from appliance.node.status.report import own_problems
from appliance.node.status.series_problems import SeriesProblems
from appliance.replication.options import NodeOptions
from appliance.state.operations import (
    encode_columns,
    write_readings,
)
from appliance.times.nanoseconds import SECOND_NS
from appliance.tsdb.query.spec import QuerySpec
from raftberry.internal.v1 import command_pb2
from tests.replication.harness import Cluster, Machine

HOUR_NS = 3_600 * SECOND_NS
OPTIONS = NodeOptions(retention_interval_ns=SECOND_NS)


def write(
    times: list[int], values: list[float], sensor: str = "greenhouse", metric: str = "t"
) -> command_pb2.Operation:
    columns = encode_columns(
        sensor, metric, np.array(times, np.int64), np.array(values), value_type=ValueType.FLOAT
    )
    return write_readings([columns])


def submit(made: Cluster, machine: Machine, *operations: command_pb2.Operation) -> None:
    for operation in operations:
        done: list[object] = []
        machine.core.submit(operation, made.clock.now_ns + 10**10, done.append)
        made.run_for(30)
        assert done


def times_of(machine: Machine, metric: str, sensor: str = "greenhouse") -> list[int]:
    prepared = machine.core.state.prepare_query(QuerySpec(sensor, metric), machine.core.store.snapshot())
    return [time for chunk in prepared.run() for time in chunk.times.tolist()]


def values_of(machine: Machine, metric: str) -> dict[int, float]:
    spec = QuerySpec("greenhouse", metric)
    prepared = machine.core.state.prepare_query(spec, machine.core.store.snapshot())
    return {
        time: value
        for chunk in prepared.run()
        for time, value in zip(chunk.times.tolist(), chunk.values.tolist(), strict=True)
    }


def run_until_clocks_are_known(made: Cluster) -> None:
    made.run_for(11_000)


class Serving:
    started_ns = 0
    origin_problems = OriginProblems()
    series_problems = SeriesProblems()

    def __init__(self, machine: Machine) -> None:
        self.alarm_jobs = machine.alarm_jobs

    def has_quorum(self) -> bool:
        return True


def alarms_of(machine: Machine, word: str) -> list[str]:
    problems = own_problems(machine.core, Serving(machine))  # type: ignore[arg-type]
    return [problem.text for problem in problems if word in problem.text]
