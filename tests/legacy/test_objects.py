"""Compares the state with the model that has an object per series. They answer alike and open each other's store."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from typing import Any

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from appliance import features
from appliance.model import ValueType
from appliance.names.roll_ups import roll_up_metric
from appliance.state import EntryEffects, EntryOutcome, StateMachine, StateOptions, effects
from appliance.state.operations import (
    delete_series,
    encode_columns,
    encode_command,
    raise_feature_level,
    set_series,
    write_readings,
)
from appliance.state.results import Applied, OperationResult
from appliance.state.retention.policies import (
    Policy,
    RollUp,
    delete_policy,
    drop_readings,
    mark_roll_ups,
    set_policy,
)
from appliance.tsdb.options import SegmentSizes
from appliance.tsdb.query.spec import Aggregation, QuerySpec
from appliance.tsdb.series import stats
from raftberry.internal.v1 import command_pb2
from tests.legacy.objects.machine import StateMachine as ObjectMachine
from tests.state.fakes import FakeStore, columns

SIZES = SegmentSizes(
    own_tail_readings_min=4,
    segments_per_compaction=2,
    batch_readings_max=20,
    slice_bytes=400,
    names_per_slice=2,
)
OPTIONS = StateOptions(series_max=24, producers_max=3, page_bytes=160, segments=SIZES)
SENSORS = ("a", "b", "c")
METRICS = ("x", "y", "z@1s.count", "w")
SECOND = 1_000_000_000

Machine = StateMachine | ObjectMachine


class Node:
    """A state machine of either kind with a store of its own."""

    def __init__(self, kind: type[Machine]) -> None:
        self.kind, self.store = kind, FakeStore()
        self.state: Any = kind(OPTIONS)
        self.commands: dict[int, bytes] = {}
        self.work: Any = None

    def apply(self, operations: list[command_pb2.Operation]) -> Applied:
        command = encode_command(operations, time_unix_nano=0, elapsed_nano=1)
        index = self.state.position.index + 1
        self.commands[index] = command
        applied: Applied = self.state.apply(index, 1, command)
        return applied

    def begin_checkpoint(self) -> None:
        if self.work is None:
            self.work = self.state.begin_checkpoint()

    def end_checkpoint(self) -> None:
        if self.work is not None:
            while not self.work.capture_some():
                pass
            for batch in self.work.batches(self.store.reader):
                self.store.commit(batch)
            self.state.checkpoint_done(self.work)
            self.work = None

    def checkpoint(self) -> None:
        self.end_checkpoint()
        self.begin_checkpoint()
        self.end_checkpoint()

    def restart(self) -> None:
        self.state, self.work = self.kind.restore(self.store.reader(), OPTIONS), None
        for index, command in self.commands.items():
            self.state.apply(index, 1, command)

    def change_kind(self) -> None:
        """Restart with the other implementation on the same data."""
        self.kind = ObjectMachine if self.kind is StateMachine else StateMachine
        self.restart()

    def effects(self, outcome: EntryOutcome) -> EntryEffects:
        find_keys = partial(self.state.find_keys, reader=self.store.reader())
        found = effects(self.commands[outcome.index], outcome, find_keys)
        return EntryEffects(tuple(found.columns()), found.key_events)

    def answers(self) -> Iterator[object]:
        yield self.state.hash(self.store.reader())
        yield self.state.series_count, self.state.reading_count, list(self.state.series_names())
        yield [str(one) for one in self.state.latest("", "")]
        for info in self.state.series("*", "*"):
            yield info.sensor, info.metric, info.unit, dict(info.labels), info.value_type, info.reading_count
            yield info.first_time, info.last_time
        for sensor, metric in (("*", "*"), ("a", "x"), ("[ab]", "y")):
            for descending in (False, True):
                spec = QuerySpec(sensor, metric, -20, 10**12, limit=700, descending=descending)
                for chunk in self.state.prepare_query(spec, self.store.reader()).run():
                    yield chunk.sensor, chunk.metric, chunk.times.tolist(), chunk.values.tobytes()


def verdict(result: OperationResult) -> tuple[object, ...]:
    return result.verdict, type(result.error).__name__, str(result.error), result.series_count, result.index


times = st.one_of(
    st.integers(-50, 50),
    st.integers(0, 60).map(lambda second: second * SECOND),
    st.sampled_from([-(1 << 63), (1 << 63) - 1]),
)
names = st.tuples(st.sampled_from(SENSORS), st.sampled_from(METRICS))


@st.composite
def some_columns(draw: st.DrawFn) -> command_pb2.SeriesColumns:
    value_type = draw(st.sampled_from([ValueType.FLOAT] * 3 + [ValueType.INTEGER]))
    count = draw(st.sampled_from([1, 1, 2, 5, 70, 130, 600]))
    if count > 5:
        start, step = draw(st.integers(-200, 200)), draw(st.sampled_from([1, 3, -1, 0, SECOND]))
        stamps = [start + step * place for place in range(count)]
    else:
        stamps = draw(st.lists(times, min_size=count, max_size=count))
    first = draw(st.integers(-9, 9))
    return columns(
        stamps, [float(first + place) for place in range(count)], *draw(names), value_type=value_type
    )


@st.composite
def writes(draw: st.DrawFn) -> command_pb2.Operation:
    producer, sequence = draw(st.sampled_from([("", 0), ("p", 1), ("p", 2), ("q", 3), ("r", 2000), ("s", 1)]))
    if draw(st.booleans()):
        written = draw(st.lists(some_columns(), min_size=1, max_size=3))
    else:
        wanted = draw(st.lists(names, min_size=1, max_size=12, unique=draw(st.booleans())))
        first = draw(times)
        written = [
            columns([min(first, 10**15) + place], [place / 8], *name) for place, name in enumerate(wanted)
        ]
    return write_readings(written, producer_id=producer, sequence=sequence)


@st.composite
def roll_ups(draw: st.DrawFn) -> command_pb2.Operation:
    """Draw windows as the leader writes them. Their mark may be outdated."""
    sensor, metric = draw(names)
    count = encode_columns(
        sensor,
        roll_up_metric(metric, SECOND, "count"),
        np.array([0]),
        np.array([3]),
        value_type=ValueType.INTEGER,
    )
    rolled = command_pb2.RollUpReadings(
        sensor=sensor,
        metric=metric,
        width_nano=SECOND,
        mark_index=draw(st.integers(2, 12)),
        rolled_to_unix_nano=draw(st.integers(0, 60)) * SECOND,
        columns=[count],
    )
    return command_pb2.Operation(roll_up=rolled)


operations = st.one_of(
    writes(),
    writes(),
    writes(),
    roll_ups(),
    st.builds(
        lambda name, unit: set_series(*name, unit=unit, labels={"l": unit}), names, st.sampled_from("C%")
    ),
    st.builds(delete_series, st.sampled_from([*SENSORS, "[bc]"]), st.sampled_from([*METRICS, "*"])),
    st.builds(
        drop_readings,
        st.lists(st.builds(lambda name, time: (*name, time), names, times), min_size=1, max_size=4),
    ),
    st.builds(mark_roll_ups, st.lists(names, min_size=1, max_size=4)),
    st.sampled_from(
        [
            set_policy(Policy("*", "*", 3_600 * SECOND, (RollUp(SECOND, 0),))),
            set_policy(Policy("a", "x", 60 * SECOND)),
            delete_policy("*", "*"),
            raise_feature_level(3),
        ]
    ),
)
steps = st.lists(
    st.one_of(
        st.lists(operations, max_size=4),
        st.sampled_from(["checkpoint", "begin", "end", "restart", "change", "look"]),
    ),
    max_size=40,
)


@pytest.fixture(autouse=True)
def small_groups(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make groups small, so that series change while they are captured and are copied out of turn."""
    monkeypatch.setattr(stats, "GROUP_BITS", 1)
    monkeypatch.setattr(stats.FrozenStats.copy_some, "__defaults__", (1,))


@settings(max_examples=250, deadline=None)
@given(steps)
def test_both_kinds_of_state_agree_and_open_the_store_of_the_other(
    script: list[list[command_pb2.Operation] | str],
) -> None:
    node, model = Node(StateMachine), Node(ObjectMachine)
    for step in script:
        if isinstance(step, list):
            found, expected = node.apply(step), model.apply(step)
            assert list(map(verdict, found.results)) == list(map(verdict, expected.results))
            assert (found.outcome, found.reading_count) == (expected.outcome, expected.reading_count)
            continue
        for one in (node, model):
            match step:
                case "checkpoint":
                    one.checkpoint()
                case "begin":
                    one.begin_checkpoint()
                case "end":
                    one.end_checkpoint()
                case "restart":
                    one.restart()
                case "change":
                    one.change_kind()
        if step == "look":
            assert list(node.answers()) == list(model.answers())
    assert list(node.answers()) == list(model.answers())


@settings(max_examples=250, deadline=None)
@given(steps, st.integers(0, 40))
def test_writes_by_number_have_the_effect_of_those_by_name(
    script: list[list[command_pb2.Operation] | str], raised_at: int
) -> None:
    by_number, by_name = Node(StateMachine), Node(StateMachine)
    told: dict[int, tuple[object, object]] = {}
    for place, step in enumerate(script):
        if place == raised_at:
            for one in (by_number, by_name):
                one.apply([raise_feature_level(features.SERIES_REFS)])
        for operation in step if isinstance(step, list) else ():
            numbered = by_number.state.with_refs(operation)
            found, expected = by_number.apply([numbered]), by_name.apply([operation])
            assert verdict(found.results[0]) == verdict(expected.results[0])
            assert found.reading_count == expected.reading_count
            told[expected.index] = (
                by_number.effects(found.outcome),
                by_name.effects(expected.outcome),
            )
        for one in (by_number, by_name):
            match step:
                case "checkpoint":
                    one.checkpoint()
                case "begin":
                    one.begin_checkpoint()
                case "end":
                    one.end_checkpoint()
                case "restart" | "change":
                    one.restart()
    assert list(by_number.answers()) == list(by_name.answers())
    for index, (found, expected) in told.items():
        assert found == expected
        assert by_number.effects(by_number.state.outcome(index, by_number.store.reader())) == expected


def test_both_kinds_of_state_give_the_same_aggregates() -> None:
    found = []
    for kind in (StateMachine, ObjectMachine):
        node = Node(kind)
        for turn in range(40):
            node.apply([write_readings([columns([turn * SECOND], [turn / 3], sensor) for sensor in SENSORS])])
            if turn % 9 == 4:
                node.checkpoint()
        spec = QuerySpec("*", "*", 0, aggregations=(Aggregation.MEAN, Aggregation.COUNT), step_ns=7 * SECOND)
        chunks = node.state.prepare_query(spec, node.store.reader()).run()
        found.append([(one.sensor, one.times.tolist(), one.values.tolist()) for one in chunks])
    assert found[0] == found[1]
