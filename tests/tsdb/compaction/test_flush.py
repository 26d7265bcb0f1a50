"""Checkpoints from feature level 6 on: segments, tails and stats beside a state that never wrote a checkpoint."""

from __future__ import annotations

import random

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from appliance import features
from appliance.state import StateMachine
from appliance.state.operations import delete_series, raise_feature_level, write_readings
from appliance.state.retention.policies import drop_readings
from appliance.tsdb.encoding.chunks import Span
from appliance.tsdb.format.segments import read_segments
from appliance.tsdb.query.spec import QuerySpec
from appliance.tsdb.series import stats
from appliance.tsdb.series.table import ROWS_PACKED_MIN
from raftberry.internal.v1 import command_pb2
from tests.legacy.test_objects import METRICS, SENSORS, Node, operations, verdict
from tests.state.fakes import Cluster, columns, write

steps = st.lists(
    st.one_of(
        st.lists(operations, max_size=4),
        st.sampled_from(
            ["checkpoint", "checkpoint", "begin", "end", "restart", "compact", "compact", "look"]
        ),
    ),
    max_size=40,
)


@pytest.fixture(autouse=True)
def small_bounds(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make the limits small, so that some series go into segments and others have their own tails."""
    monkeypatch.setattr(stats, "GROUP_BITS", 1)
    monkeypatch.setattr(stats.FrozenStats.copy_some, "__defaults__", (1,))


def compact(node: Node) -> None:
    """Write one batch of a compaction, if one is due and no checkpoint is under way."""
    if node.work is None:
        batch = node.state.compact_some(node.store.reader, bytes_max=2_000)
        if batch is not None:
            node.store.commit(batch.changes)
            node.state.moved(batch)


@settings(max_examples=250, deadline=None)
@given(steps, st.integers(0, 40))
def test_segments_hold_the_same_readings_as_a_state_without_a_checkpoint(
    script: list[list[command_pb2.Operation] | str], raised_at: int
) -> None:
    node, twin = Node(StateMachine), Node(StateMachine)
    for index, step in enumerate(script):
        if index == raised_at:
            for one in (node, twin):
                one.apply([raise_feature_level(features.SEGMENTS)])
        if isinstance(step, list):
            found, expected = node.apply(step), twin.apply(step)
            assert list(map(verdict, found.results)) == list(map(verdict, expected.results))
            continue
        match step:
            case "checkpoint":
                node.checkpoint()
            case "begin":
                node.begin_checkpoint()
            case "end":
                node.end_checkpoint()
            case "compact":
                compact(node)
            case "restart":
                node.restart()
            case "look":
                assert list(node.answers()) == list(twin.answers())
    assert list(node.answers()) == list(twin.answers())


def span_delete(node: Node, name: tuple[str, str], span: Span) -> command_pb2.Operation:
    """Return a delete as the API forms it: with what stays of the series."""
    kept: list[tuple[int, int]] = []
    for chunk in node.state.prepare_query(QuerySpec(*name), node.store.reader()).run():
        kept += zip(chunk.times.tolist(), chunk.values.view(np.uint64).tolist(), strict=True)
    kept = [reading for reading in kept if not span.first <= reading[0] <= span.last]
    series = node.state.find_series(*name)
    delete = command_pb2.DeleteReadings(
        sensor=name[0],
        metric=name[1],
        first_unix_nano=span.first,
        last_unix_nano=span.last,
        reading_count=series.reading_count if series else 0,
    )
    if kept:
        delete.kept.first_unix_nano, delete.kept.last_unix_nano = kept[0][0], kept[-1][0]
        delete.kept.last_value = kept[-1][1]
    return command_pb2.Operation(delete_readings=delete)


def some_step(rng: random.Random, turn: int, twin: Node) -> list[command_pb2.Operation]:
    """Return a step: mostly a reading of each of some series, as gateways send them."""
    names = [(sensor, metric) for sensor in SENSORS for metric in METRICS]
    match rng.randrange(24):
        case 0:
            return [drop_readings([(*rng.choice(names), turn - rng.randrange(40))])]
        case 1 if rng.random() < 0.3:
            return [delete_series(*rng.choice(names))]
        case 3:
            first = turn - rng.randrange(60)
            return [span_delete(twin, rng.choice(names), Span(first, first + rng.randrange(50)))]
        case 2:
            times = [turn + index - rng.randrange(30) for index in range(rng.choice([5, 600]))]
            return [write_readings([columns(times, [rng.random() for _ in times], *rng.choice(names))])]
    time = turn - rng.choice([0, 0, 0, rng.randrange(60)])
    some = rng.sample(names, rng.randint(1, len(names)))
    return [write_readings([columns([time], [rng.random()], *name) for name in some])]


@pytest.mark.parametrize("seed", [0, 1, 3])
@pytest.mark.slow
def test_readings_stay_through_checkpoints_compactions_drops_and_crashes(seed: int) -> None:
    rng = random.Random(seed)
    node, twin = Node(StateMachine), Node(StateMachine)
    seen: set[object] = set()
    for one in (node, twin):
        one.apply([raise_feature_level(features.SEGMENTS)])
    for turn in range(300):
        step = some_step(rng, turn, twin)
        for one in (node, twin):
            one.apply(step)
        match rng.randrange(24):
            case 0 | 1 | 2 | 3 | 4 | 5:
                node.checkpoint()
            case 6:
                node.begin_checkpoint()
            case 7:
                node.restart()
            case _:
                compact(node)
        seen.update(table for table, _ in node.store.tables)
        seen.update(segment.level for segment in read_segments(node.store.reader()))
        if turn % 50 == 0:
            assert list(node.answers()) == list(twin.answers())
    assert list(node.answers()) == list(twin.answers())
    assert seen >= {"blocks", "heads", "facts", "sheets", 0, 1, 2}


@pytest.mark.parametrize("deletes", [1, 2])
def test_a_checkpoint_follows_the_delete_of_many_series_with_readings_in_memory(deletes: int) -> None:
    cluster = Cluster()
    cluster.raise_level(features.SEGMENTS)
    for turn in range(deletes):
        cluster.apply(write_readings([columns([1], [1.0], f"gone{one}") for one in range(ROWS_PACKED_MIN)]))
        cluster.apply(write(list(range(600)), [0.0] * 600, "gone0"), write([turn], [2.0], "kept"))
        cluster.apply(delete_series("gone*", "*"))
        cluster.state.forget_some()
    cluster.reopen()
    chunks = cluster.state.prepare_query(QuerySpec("*", "*"), cluster.store.reader()).run()
    assert [(chunk.sensor, chunk.times.tolist()) for chunk in chunks] == [("kept", list(range(deletes)))]
