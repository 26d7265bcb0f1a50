"""A long log on real files: it is read off the loop, its space comes back, and its damage stops no node."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack, closing
from itertools import count
from pathlib import Path
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from appliance.errors import CorruptData, Overloaded
from appliance.limits import GIB, MIB
from appliance.replication.space import log_limits
from appliance.state.operations import put_key
from appliance.storage import lmdb_journal, lmdb_journal_copy
from appliance.storage.lmdb_journal import LmdbJournal
from appliance.storage.ring_file import open_journal
from tests.alarms.clusters import MINUTE_MS, SECOND_MS
from tests.replication import harness
from tests.replication.snapshots.returns import OPTIONS, Return, returning
from tests.replication.upkeep.absences import AUTOMATIC, miss_again
from tests.storage.journal_files import spoil_in_place

pytestmark = pytest.mark.slow


@pytest.fixture
def back(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Return]:
    """Yield a member that has missed 40 entries, which its leader has only in the journal."""
    members = count(1)
    with ExitStack() as stack:

        def new_journal(_disk):
            folder = tmp_path / str(next(members)) / "journal"
            folder.parent.mkdir()
            LmdbJournal.create(folder, map_bytes=16 * MIB).close()
            journal = open_journal(folder, map_bytes=16 * MIB, raise_directory_format=lambda: None)
            journal.allow_ring = lambda: None
            return stack.enter_context(closing(journal))

        monkeypatch.setattr(harness, "MemoryJournal", new_journal)
        back = stack.enter_context(returning(AUTOMATIC))
        miss_again(back, 40)
        back.leader.log.evict(back.leader.engine.commit_index, 0)
        yield back


@pytest.fixture
def file(back: Return, tmp_path: Path) -> Path:
    return tmp_path / str(back.leader.me.member_id) / "journal/data.mdb"


def spoil_entry(back: Return, file: Path, index: int) -> None:
    spoil_in_place(file, back.leader.log.read(index, 1)[0][0])


def test_a_slow_read_of_the_old_log_holds_up_neither_writes_nor_heartbeats(back):
    follower = back.machine.core
    last_index = follower.log.last_index
    back.made.leader.workers.holds_reads = True
    back.connect()
    back.write(2)
    back.made.run_for(MINUTE_MS)
    assert follower.log.last_index == last_index, "the loop has read the entries"
    silence_ns = back.made.clock.now_ns - follower.heard_ns[back.leader.me.member_id]
    assert silence_ns <= harness.RARE_HEARTBEATS.heartbeat_ns
    back.made.leader.workers.release_reads()
    back.made.settle()
    assert follower.log.last == back.leader.log.last


def test_a_trim_waits_for_a_slow_disk_off_the_loop_and_its_log_counts_as_gone(back):
    leader, workers = back.leader, back.made.leader.workers
    anchor = leader.log.anchor
    workers.holds_reads = True
    leader.reconfigure(OPTIONS)
    back.write(2)
    assert leader.log.anchor == anchor, "the loop has read the new anchor's term"
    assert leader.housekeeping.space.measured.journal_bytes < 15_000
    workers.release_reads()
    back.made.settle()
    assert leader.housekeeping.sizes.total_bytes < 25_000
    assert leader.housekeeping.space.measured.journal_bytes < 15_000


def test_a_trim_past_damage_reads_off_the_loop(back):
    leader, workers = back.leader, back.made.leader.workers
    anchor = leader.log.anchor
    error = CorruptData("journal", "damaged")
    error.log_index = anchor.index + 5
    workers.holds_reads = True
    leader.disk.retained_log.trim_past_damage(error)
    assert leader.log.anchor == anchor
    workers.release_reads()
    back.made.settle()
    assert leader.log.anchor.index == error.log_index + 1


def test_entries_that_were_read_for_an_earlier_term_are_not_sent(back):
    workers = back.made.leader.workers
    workers.holds_reads = True
    back.connect()
    back.leader.engine.transfer(back.leader.engine.transfer_candidates()[0])
    back.finish()
    assert workers.held
    back.made.sent.clear()
    workers.release_reads()
    back.made.settle()
    assert not any(frame.append_entries.entries for *_, frame in back.made.sent)


def test_free_pages_of_the_journal_are_room_for_the_next_long_log(back, file):
    house = back.leader.housekeeping
    back.finish()
    house.observe_disk(GIB)
    assert house.space.measured.observed.journal_bytes > 0.8 * file.stat().st_size


def test_a_running_node_gives_the_space_back_without_a_write(back, file, monkeypatch):
    size_bytes = file.stat().st_size
    monkeypatch.setattr(lmdb_journal, "SPARE_BYTES_MAX", size_bytes // 2)
    monkeypatch.setattr(lmdb_journal, "COPY_ENTRIES_MAX", 1)
    back.finish()
    assert file.stat().st_size < size_bytes / 2
    back.write(3)
    back.finish()


@pytest.mark.parametrize(
    ("has_checkpoint", "room_bytes", "does_shrink"),
    [(True, 100_000, True), (False, 100_000, True), (False, 30_000, False)],
    ids=["short tail", "long tail", "no room for a checkpoint"],
)
def test_a_full_disk_gets_the_journals_space_back_and_takes_writes_again(
    back, file, monkeypatch, has_checkpoint, room_bytes, does_shrink
):
    leader, house = back.leader, back.leader.housekeeping
    options = replace(OPTIONS, journal_bytes_max=GIB, checkpoint_bytes_min=256 * MIB)
    leader.reconfigure(replace(options, disk_free_bytes_min=lmdb_journal_copy.FREE_BYTES_MIN + 200_000))
    for _ in range(6):
        back.write(25)
    if has_checkpoint:
        house.checkpoints.request(lambda _: None)
        back.made.run_for(SECOND_MS)
    size_bytes, anchor, checkpoint = file.stat().st_size, leader.log.anchor, house.checkpoints.latest

    def free_bytes() -> int:
        return lmdb_journal_copy.FREE_BYTES_MIN + room_bytes + size_bytes - file.stat().st_size

    monkeypatch.setattr("shutil.disk_usage", lambda _: SimpleNamespace(free=free_bytes()))
    monkeypatch.setattr(lmdb_journal, "SPARE_BYTES_MAX", 100_000)
    monkeypatch.setattr(lmdb_journal, "COPY_BYTES_MAX", 4_000)
    monkeypatch.setattr(log_limits, "SHRINKING_LOG_BYTES", 4_000)
    # With so small a disk, the log's share of it would cause a trim too.
    monkeypatch.setattr(log_limits, "room_for_absent_bytes", lambda *_: 1 << 40)
    house.observe_disk(free_bytes())
    with pytest.raises(Overloaded, match="refusing writes"):
        house.check_space(put_key("key", b"value"))
    back.made.run_for(5 * SECOND_MS)
    if not does_shrink:
        assert (leader.log.anchor, house.checkpoints.latest) == (anchor, checkpoint)
        return
    assert file.stat().st_size < size_bytes / 4
    house.observe_disk(free_bytes())
    last_index = leader.log.last_index
    back.write(3)
    assert leader.engine.commit_index == last_index + 3


def test_a_write_goes_between_the_empty_commits_of_a_copy(back, monkeypatch):
    made, outcomes = back.made, []
    made.run_for(SECOND_MS)
    monkeypatch.setattr(back.leader.journal, "is_copying", lambda: not outcomes)
    made.leader.workers.is_stalled = True
    back.leader.log.on_queued()
    made.settle()
    assert back.leader.pipeline.is_committing
    back.leader.submit(put_key("key", b"value"), made.clock.now_ns + 10**10, outcomes.append)
    made.leader.workers.is_stalled = False
    made.settle()
    assert not isinstance(outcomes[0], Exception)


@pytest.mark.parametrize("finder", ["follower", "scrub", "trim"])
def test_damage_in_the_long_log_costs_only_the_entries_up_to_there(back, file, finder):
    leader = back.leader
    index = back.machine.core.log.last_index + 5
    spoil_entry(back, file, index)
    spoil_entry(back, file, index + 1)
    if finder == "follower":
        back.connect()
    elif finder == "scrub":
        leader.reconfigure(replace(AUTOMATIC, scrub_interval_ns=10**9))
        back.made.run_for(20 * SECOND_MS)
        assert leader.log.anchor.index == index + 2
    else:
        back.write(25)
    assert leader.log.anchor.index > index
    assert (file.parents[1] / "DISK_DAMAGED").exists()
    back.finish()
    assert back.made.leader.core is leader


def test_damage_in_entries_that_a_salvage_could_use_is_left_to_a_start(back, file):
    spoil_entry(back, file, back.leader.disk.retained_log.history_index + 1)
    with pytest.raises(CorruptData) as raised:
        back.connect()
    assert raised.value.is_in_log
