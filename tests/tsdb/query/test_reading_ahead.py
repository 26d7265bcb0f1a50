"""A query whose readings another thread decodes ahead gives the same answer, in bounded memory."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from functools import cache

import numpy as np
import pytest

from appliance.model import ValueType
from appliance.tsdb.encoding.columns import encode_columns
from appliance.tsdb.query.iterator import AHEAD_READINGS_MIN
from appliance.tsdb.query.one_series import COARSE_STEP_NS_MIN
from appliance.tsdb.query.spec import Aggregation, QuerySpec
from raftberry.internal.v1 import command_pb2
from tests.state.fakes import Cluster
from tests.tsdb.query.summaries.stores import lose_summaries

SECOND_NS = 10**9
COUNTS = {"a": AHEAD_READINGS_MIN - 1, "b": AHEAD_READINGS_MIN, "c": 400_000, "d": 1, "e": 60_000}


@cache
def filled() -> Cluster:
    node = Cluster()
    for sensor, count in COUNTS.items():
        for values in np.array_split(np.arange(count), count // 5_000 + 1):
            columns = encode_columns(sensor, "m", values * SECOND_NS, values, value_type=ValueType.INTEGER)
            node.apply(command_pb2.Operation(write=command_pb2.WriteReadings(columns=[columns])))
    node.checkpoint()
    # Summaries would spare most of the decoding.
    lose_summaries(node)
    return node


def hourly_sums(sensor, helper):
    spec = QuerySpec(sensor, "m", aggregations=(Aggregation.SUM,), step_ns=COARSE_STEP_NS_MIN)
    return filled().state.prepare_query(spec, filled().store.reader()).run(helper)


def test_each_series_has_its_own_sums_in_order():
    with ThreadPoolExecutor(1) as pool:
        chunks = list(hourly_sums("*", lambda work: pool.submit(work).result))
    assert [(chunk.sensor, chunk.values.tolist()) for chunk in chunks] == [
        (sensor, [sum(range(count)[begin : begin + 3_600]) for begin in range(0, count, 3_600)])
        for sensor, count in COUNTS.items()
    ]


@pytest.mark.parametrize(("sensor", "ahead_max"), [("a", 0), ("b", 1), ("c", 2), ("*", 2)])
def test_only_a_few_large_batches_are_decoded_ahead(sensor, ahead_max):
    waiting = []
    counts = [0]

    def helper(work):
        waiting.append(work)
        counts.append(len(waiting))
        return lambda: waiting.remove(work) or work()

    list(hourly_sums(sensor, helper))
    assert max(counts) == ahead_max
    assert not waiting


@pytest.mark.parametrize(("step_s", "is_large"), [(600, False), (0, True)])
def test_a_median_counts_as_large_only_if_it_collects_a_long_window(step_s, is_large):
    spec = QuerySpec("c", "m", aggregations=(Aggregation.MEDIAN,), step_ns=step_s * SECOND_NS)
    marks = []
    list(filled().state.prepare_query(spec, filled().store.reader()).run(on_large=lambda: marks.append(True)))
    assert bool(marks) == is_large
