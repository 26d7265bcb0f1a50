"""A node's disk use stays bounded, even if a follower lags."""

from __future__ import annotations

import itertools
from unittest.mock import patch

import pytest

from appliance.replication.clocks.cluster_clock import SAMPLE_AGE_MAX_NS
from appliance.replication.options import NodeOptions
from appliance.replication.scheduler import NEVER
from appliance.replication.space import log_sizes
from appliance.replication.upkeep import compaction
from appliance.replication.upkeep.checkpoints import Checkpoints
from raftberry.internal.v1.peer_pb2 import ClockSample
from tests.replication.harness import cluster, put

TINY = NodeOptions(journal_bytes_max=4_000, watch_keep_bytes=0, checkpoint_bytes_min=300)


@pytest.mark.slow
def test_a_transfer_without_progress_does_not_let_the_journal_grow(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(log_sizes, "BUCKET_BYTES", 200)
    with cluster(options=TINY) as made:
        leader, behind = made.elect(), made.followers[0]
        pair = leader.core.me.member_id, behind.core.me.member_id
        made.disconnect(*pair)
        made.loses = lambda _, __, frame: frame.HasField("snapshot_chunk")

        def write(count: int) -> None:
            for number in range(count):
                leader.core.submit(put(f"k{number}", bytes(100)), made.clock.now_ns + 10**10, lambda _: None)
                made.run_for(20)

        write(60)
        assert leader.core.log.anchor.index > behind.core.log.last_index
        made.connect()
        made.run_for(500)
        transfer = leader.core.snapshots.sender.progress_of(pair[1])
        assert transfer is not None, "a transfer is under way, and stays so"
        held_from = transfer.position.index
        write(5)
        assert leader.core.log.anchor.index <= held_from < leader.core.housekeeping.checkpoints.latest.index
        write(100)
        assert leader.core.snapshots.sender.progress_of(pair[1]) == transfer
        assert leader.core.housekeeping.sizes.total_bytes < TINY.journal_bytes_max + 1_000


@pytest.mark.slow
@pytest.mark.parametrize("size", [1, 3])
def test_the_log_is_never_trimmed_past_the_checkpoint(monkeypatch: pytest.MonkeyPatch, size: int) -> None:
    monkeypatch.setattr(log_sizes, "BUCKET_BYTES", 200)
    with cluster(size=size, options=TINY) as made:
        core = made.elect().core
        with patch.object(Checkpoints, "advance"):
            for number in range(60):
                core.submit(put(f"k{number}", bytes(100)), made.clock.now_ns + 10**10, lambda _: None)
                made.run_for(20)
            assert core.housekeeping.sizes.total_bytes > 2 * TINY.journal_bytes_max
            for machine in made.machines.values():
                with machine.core.store.snapshot() as reader:
                    assert machine.core.log.anchor.index <= reader.position.index
        core.checkpoint(lambda _: None)
        made.run_for(100)
        assert core.housekeeping.sizes.total_bytes < TINY.journal_bytes_max


def test_compaction_goes_on_after_a_request_for_a_checkpoint_that_exists(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(compaction, "BATCHES_PER_CHECKPOINT", 0)
    with cluster(size=1) as made:
        core = made.elect().core
        answers: list[object] = []
        core.checkpoint(lambda _: core.checkpoint(answers.append))
        made.run_for(100)
        assert answers == [core.state.position]
        assert not core.housekeeping.checkpoints.compactions.is_active


@pytest.mark.parametrize("early_ns", range(1, 6))
def test_a_report_of_no_space_keeps_its_timer_if_it_expires_during_a_step(early_ns: int) -> None:
    with cluster() as made:
        leader = made.elect()
        housekeeping = made.followers[0].core.housekeeping
        housekeeping.on_space_report(leader.member.member_id, ClockSample(no_room="full"))
        expiry_ns = made.clock.monotonic_ns() + SAMPLE_AGE_MAX_NS + 1
        readings_ns = itertools.count(expiry_ns - early_ns)
        job = housekeeping._job
        job.due_ns = job.latest_ns = NEVER
        with patch.object(made.clock, "monotonic_ns", lambda: next(readings_ns)):
            job.step()
        assert job.due_ns == expiry_ns
