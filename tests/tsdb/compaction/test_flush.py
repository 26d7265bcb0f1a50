"""Checkpoints and compactions keep the readings of a state that never wrote a checkpoint."""

from __future__ import annotations

from functools import partial
from random import Random
from unittest.mock import Mock

import pytest

from appliance import features
from appliance.state import Applied, EntryOutcome, StateOptions, effects
from appliance.state.operations import decode_columns, delete_series, write_readings
from appliance.state.retention.policies import drop_readings
from appliance.tsdb.compaction import flush
from appliance.tsdb.format.segments import read_segments
from appliance.tsdb.options import SegmentSizes
from appliance.tsdb.query.spec import QuerySpec
from appliance.tsdb.series import stats
from appliance.tsdb.series.table import ROWS_PACKED_MIN
from raftberry.internal.v1.command_pb2 import Operation
from tests.state.fakes import Cluster, columns, seeds, write
from tests.state.random_operations import NAMES, OPTIONS, random_operation, span_delete
from tests.state.releases.replay import answers

FIRST_LEVELS = (features.FIRST, features.OLDEST)


@pytest.fixture(autouse=True)
def small_groups(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make groups small, so that series change while they are captured and are copied before the others."""
    monkeypatch.setattr(stats, "GROUP_BITS", 1)
    monkeypatch.setattr(stats.FrozenStats.copy_some, "__defaults__", (1,))


def content(node: Cluster) -> list[object]:
    types = [info.value_type for info in node.state.series("*", "*")]
    return [node.hash(), types, list(node.state.series_names()), *answers(node.state, node.store.reader)]


def verdicts(applied: Applied) -> list[object]:
    return [(one.verdict, repr(one.error), one.series_count, one.index) for one in applied.results]


def effects_of(node: Cluster, outcome: EntryOutcome) -> list[object]:
    """Return the readings that a watch gets. A batch joins neighbouring columns of one series."""
    find_keys = partial(node.state.find_keys, reader=node.store.reader())
    found = effects(node.commands[outcome.index], outcome, find_keys).columns()
    return [
        (one.sensor, one.metric, one.integer, *reading)
        for one, decoded in ((one, decode_columns(one)) for one in found)
        for reading in zip(decoded.times.tolist(), decoded.values.tolist(), strict=True)
    ]


def upkeep(rng: Random, node: Cluster) -> None:
    """Do some of the work that a node does between two entries."""
    steps = (
        node.checkpoint,
        node.begin_checkpoint,
        node.end_checkpoint,
        node.restart,
        partial(node.compact_some, 2_000),
    )
    rng.choices(steps, (6, 2, 1, 1, 14))[0]()


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(8, 120))
def test_any_operations_leave_the_content_of_a_state_without_a_checkpoint_also_through_an_upgrade(
    seed: int,
) -> None:
    rng = Random(seed)
    node, twin = (Cluster(OPTIONS, level=FIRST_LEVELS[seed % len(FIRST_LEVELS)]) for _ in range(2))
    raised_at = rng.randrange(40)

    for turn in range(60):
        if turn == raised_at:
            for one in (node, twin):
                one.raise_level()
        operations = [random_operation(rng, twin) for _ in range(rng.randrange(4))]
        assert verdicts(node.apply(*operations)) == verdicts(twin.apply(*operations))
        upkeep(rng, node)
        if turn % 20 == 19:
            assert content(node) == content(twin)


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(4, 120))
def test_writes_by_ref_have_the_effects_of_those_by_name(seed: int) -> None:
    rng = Random(seed)
    by_ref, by_name = Cluster(OPTIONS), Cluster(OPTIONS)
    expected_effects = {}

    for _ in range(70):
        operation = random_operation(rng, by_name)
        found, expected = by_ref.apply(operation), by_name.apply_unchanged(operation)
        assert (verdicts(found), found.reading_count) == (verdicts(expected), expected.reading_count)
        expected_effects[found.index] = effects_of(by_name, expected.outcome)
        assert effects_of(by_ref, found.outcome) == expected_effects[found.index]
        upkeep(rng, by_ref)

    assert content(by_ref) == content(by_name)
    for index, expected in expected_effects.items():
        assert effects_of(by_ref, by_ref.state.outcome(index, by_ref.store.reader())) == expected


def gateway_operation(rng: Random, turn: int, node: Cluster) -> Operation:
    """Return mostly a reading of each of some series, as gateways send them."""
    match rng.randrange(24):
        case 0:
            return drop_readings([(*rng.choice(NAMES), turn - rng.randrange(40))])
        case 1 if rng.random() < 0.3:
            return delete_series(*rng.choice(NAMES))
        case 3:
            first = turn - rng.randrange(60)
            return span_delete(node, rng.choice(NAMES), first, first + rng.randrange(50))
        case 2:
            times = [turn + index - rng.randrange(30) for index in range(rng.choice([5, 600]))]
            return write(times, [rng.random() for _ in times], *rng.choice(NAMES))
    time = turn - rng.choice([0, 0, 0, rng.randrange(60)])
    some = rng.sample(NAMES, rng.randint(1, len(NAMES)))
    return write_readings([columns([time], [rng.random()], *name) for name in some])


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(1, 3))
def test_readings_stay_through_checkpoints_compactions_drops_and_crashes(seed: int) -> None:
    rng = Random(seed)
    node, twin = Cluster(OPTIONS), Cluster(OPTIONS)
    seen: set[object] = set()

    for turn in range(300):
        operation = gateway_operation(rng, turn, twin)
        for one in (node, twin):
            one.apply(operation)
        upkeep(rng, node)
        # Upkeep alone lets segments pile up, and the last level is reached only once the first has caught up.
        if turn % 25 == 24:
            for _ in range(25):
                node.compact_some(2_000)
        seen.update(table for table, _ in node.store.tables)
        seen.update(segment.level for segment in read_segments(node.store.reader()))
        if turn % 50 == 49:
            assert content(node) == content(twin)

    assert seen >= {"blocks", "heads", "facts", "sheets", 0, 1, 2}


@pytest.mark.parametrize("deletes", [1, 2])
@pytest.mark.slow
def test_a_checkpoint_follows_the_delete_of_many_series_with_readings_in_memory(deletes: int) -> None:
    cluster = Cluster()
    for turn in range(deletes):
        cluster.apply(write_readings([columns([1], [1.0], f"gone{one}") for one in range(ROWS_PACKED_MIN)]))
        cluster.apply(write(list(range(600)), [0.0] * 600, "gone0"), write([turn], [2.0], "kept"))
        cluster.apply(delete_series("gone*", "*"))
        cluster.state.free_deleted_series()
    cluster.reopen()
    chunks = cluster.query(QuerySpec("*", "*"))
    assert [(chunk.sensor, chunk.times.tolist()) for chunk in chunks] == [("kept", list(range(deletes)))]


@pytest.mark.slow
def test_a_checkpoint_encodes_the_readings_of_many_series_in_parts(monkeypatch: pytest.MonkeyPatch) -> None:
    """To encode readings takes several times their size, so a full head must not be encoded at once."""
    series_count, turns, batch_readings_max = 100, 20, 300
    node = Cluster(StateOptions(segments=SegmentSizes(batch_readings_max=batch_readings_max)))
    for turn in range(turns):
        node.commit(write_readings([columns([turn], [1.0], f"s{number}") for number in range(series_count)]))
    expected = content(node)
    cut_row_groups = Mock(wraps=flush.cut_row_groups)
    monkeypatch.setattr(flush, "cut_row_groups", cut_row_groups)
    node.reopen()
    counts = [len(call.args[0].times) for call in cut_row_groups.call_args_list]
    assert sum(counts) == series_count * turns
    assert max(counts) <= batch_readings_max + turns
    assert content(node) == expected
