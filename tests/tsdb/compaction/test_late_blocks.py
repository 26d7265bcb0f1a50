"""No reading is lost while late blocks move to the others."""

from __future__ import annotations

from random import Random

import numpy as np
import pytest

from appliance.tsdb.compaction import late_blocks
from appliance.tsdb.compaction.block_builder import BlockBuilder
from appliance.tsdb.compaction.summary_backfill import BackfillPosition
from appliance.tsdb.encoding.columns import Times
from appliance.tsdb.query.spec import Aggregation, QuerySpec
from tests.replication.harness import cluster
from tests.replication.upkeep.test_backfill import checkpoint
from tests.state.fakes import Cluster, seeds, write
from tests.tsdb.compaction.test_summary_writer import drop_before, settle
from tests.tsdb.query.summaries.stores import SMALL, are_summaries_right
from tests.tsdb.query.test_bursts import bursts

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def bursts_are_filed_as_late(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(BlockBuilder, "_shared_span_max", lambda *_: 0)


@pytest.mark.parametrize("seed", seeds(2, 20))
def test_overwrites_drops_and_restarts_may_come_between_moves(
    seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(late_blocks, "EXAMINED_BLOCKS", 10)
    random, node = Random(seed), Cluster(SMALL)
    expected: dict[int, float] = {}
    position: BackfillPosition | None = None
    move_count = 0

    def store(times: Times) -> None:
        values = [round(random.gauss(0, 9), 3) for _ in times]
        node.apply(write(times, values))
        expected.update(zip(times.tolist(), values, strict=True))

    times = bursts(6_000, 20)
    for end in range(300, len(times), 300):
        store(times[end - 300 : end])
        node.checkpoint()
        at = random.randrange(end - 100)
        match random.choice(["overwrite", "overwrite", "drop", "settle", "restart"]):
            case "overwrite":
                store(times[at : at + 100])
            case "drop":
                drop_before(node, before := times.item(at // 2))
                expected = {time: value for time, value in expected.items() if time >= before}
            case "settle":
                settle(node)
            case _:
                node.restart()
        for _ in range(random.randrange(4)):
            step = node.state.summarize_some(node.store.snapshot(), position or BackfillPosition())
            position = step.following
            if step.changes:
                node.store.commit(step.changes)
            if step.moved:
                node.state.moved(step.moved)
                move_count += 1
        assert node.readings() == expected
        later = [value for time, value in expected.items() if time >= times[at]]
        (chunk,) = node.query(QuerySpec("s", "m", times.item(at), aggregations=(Aggregation.STDDEV,)))
        assert chunk.values[0] == pytest.approx(np.std(later))
    assert move_count
    assert are_summaries_right(node)


def test_a_node_finds_moved_readings_after_its_next_checkpoint() -> None:
    times = bursts(60_000, 500)
    with cluster(size=1) as made:
        leader = made.elect()
        # The first checkpoint at a new feature level begins a backfill, which would move the blocks too early.
        checkpoint(made, leader)
        for burst in np.split(times, len(times) // 500):
            values = np.random.default_rng(burst[0]).normal(size=len(burst)).round(3)
            leader.core.submit(write(burst, values), made.clock.now_ns + 10**10, lambda _: None)
        checkpoint(made, leader)
        with leader.core.store.snapshot() as reader:
            assert list(reader.keys("late"))

        # A start begins the backfill. The checkpoint then stores the length of the longest block from memory.
        made.restart(1)
        leader = made.elect()
        made.run_for(5_000)
        leader.core.submit(write(times[-1:] + 1, [0.0]), made.clock.now_ns + 10**10, lambda _: None)
        checkpoint(made, leader)
        with leader.core.store.snapshot() as reader:
            assert not list(reader.keys("late"))
        for start in times[20_000:30_000:500].tolist():
            spec = QuerySpec("s", "m", start, start + 1)
            chunks = leader.core.state.prepare_query(spec, leader.core.store.snapshot()).run()
            assert [chunk.times.tolist() for chunk in chunks] == [[start]]
