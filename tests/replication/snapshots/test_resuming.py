"""A snapshot outlasts a lost link or a stalled disk, and ends when nobody will continue it."""

from __future__ import annotations

import random

import pytest

from appliance.replication.snapshots import receiver
from appliance.replication.snapshots.sender import WINDOW
from tests.alarms.clusters import MINUTE_MS, SECOND_MS, isolate
from tests.replication.snapshots.returns import CHUNK_BYTES, returning
from tests.storage.memory import MemoryInstaller

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(("outage_s", "transfer_count"), [(8, 1), (280, 1), (310, 2)])
def test_a_transfer_resumes_after_a_lost_link_within_five_minutes(outage_s: int, transfer_count: int) -> None:
    with returning() as back:
        back.connect()
        isolate(back.made, back.machine)
        back.made.run_for(outage_s * SECOND_MS)
        assert back.machine.core.snapshots.receiver.is_receiving == (transfer_count == 1)
        assert (back.leader.snapshots.sender.progress_of(back.member) is not None) == (transfer_count == 1)
        back.finish()
        assert back.offsets().count(0) == back.offsets().count(49_000) == transfer_count


def test_a_stalled_disk_is_sent_no_chunk_twice() -> None:
    with returning() as back:
        back.machine.workers.is_stalled = True
        back.connect()
        back.made.run_for(2 * MINUTE_MS)
        assert len(back.offsets()) == WINDOW
        back.machine.workers.is_stalled = False
        back.finish()
        assert len(back.offsets()) == len(set(back.offsets()))


def test_a_transfer_that_moves_has_no_time_limit() -> None:
    with returning() as back:
        back.connect()
        for _ in range(4):
            back.made.run_for(4 * MINUTE_MS)
            back.reach_bytes += CHUNK_BYTES
        back.finish()
        assert back.offsets().count(0) == 1


@pytest.mark.parametrize("seed", range(3))
def test_a_transfer_survives_the_loss_of_any_chunks_and_answers(seed: int) -> None:
    with returning() as back:
        back.connect()
        rng = random.Random(seed)
        back.made.loses = lambda _from, _to, frame: (
            "snapshot" in frame.WhichOneof("kind") and rng.random() < 0.2
        )
        back.made.run_for(8 * MINUTE_MS)
        assert back.machine.core.state.key("k0") == back.leader.state.key("k0")
        assert back.offsets().count(0) == 1


def test_a_restarted_receiver_gets_a_new_transfer_at_once() -> None:
    with returning() as back:
        back.connect()
        back.machine = back.made.restart(back.member)
        back.connect()
        assert back.offsets().count(0) == 2
        back.finish()


def test_a_new_term_discards_what_has_arrived() -> None:
    with returning() as back:
        back.connect()
        back.made.loses = lambda _from, _to, frame: frame.HasField("snapshot_chunk")
        isolate(back.made, back.made.leader)
        back.made.run_for(MINUTE_MS)
        assert not back.machine.core.snapshots.receiver.is_receiving


@pytest.mark.parametrize(("commit_bytes", "counts"), [(receiver.COMMIT_BYTES, {1}), (30_000, {4, 5})])
def test_the_receiver_commits_in_batches_of_bounded_size(monkeypatch, commit_bytes, counts) -> None:
    add, sizes_bytes = MemoryInstaller.add, []

    def note_commit(installer, records):
        records = list(records)
        sizes_bytes.append(sum(len(value) for *_, value in records))
        add(installer, records)

    monkeypatch.setattr(MemoryInstaller, "add", note_commit)
    monkeypatch.setattr(receiver, "COMMIT_BYTES", commit_bytes)
    with returning() as back:
        back.finish()
    assert len(sizes_bytes) in counts
    assert max(sizes_bytes) < commit_bytes + 3_000
    assert sum(sizes_bytes) > 100_000
