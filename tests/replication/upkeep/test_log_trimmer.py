"""The log grows with the store for an absent member, and past its limit for one that goes on from a snapshot."""

from __future__ import annotations

from random import Random

import pytest
from msgspec.structs import replace

from appliance.consensus import flow, log
from appliance.limits import MIB
from appliance.replication import pipeline
from appliance.replication.options import NodeOptions
from appliance.replication.upkeep.log_trimmer import LogTrimmer
from appliance.replication.upkeep.retained_log import RetainedLog
from appliance.replication.upkeep.watch_history import history_record
from appliance.storage.store import StorePages
from tests.alarms.clusters import MINUTE_MS, SECOND_MS, isolate, submit
from tests.replication.harness import put
from tests.replication.membership.catching_up import said
from tests.replication.snapshots.returns import OPTIONS, returning
from tests.replication.space.small_disks import observed, space_of
from tests.replication.upkeep.absences import AUTOMATIC, miss_again


@pytest.mark.parametrize(
    ("free", "store", "quota", "mappable", "kept"),
    [
        (20_000, 6_000, 15_000, 7_000, 1_500),  # a tenth of the quota
        (20_000, 900, 15_000, 7_000, 900),  # what a snapshot would cost
        (20_000, 10, 15_000, 7_000, 256),
        (13_256, 12_000, 15_000, 7_000, 500),  # room for a snapshot
        (9_000, 12_000, 15_000, 7_000, 256),
        (12_006, 2_000, 15_000, 7_000, 500),  # room for a full store
        (20_000, 6_000, 15_000, 2_000, 1_000),  # the map
    ],
)
def test_the_default_limit_grows_with_the_store_as_far_as_there_is_room(free, store, quota, mappable, kept):
    options = NodeOptions(
        store_bytes_max=quota * MIB, mappable_log_bytes=mappable * MIB, is_journal_automatic=True
    )
    space = space_of(options, store * MIB)
    space = observed(space, free * MIB, StorePages(store * MIB, store * MIB, 0))
    assert space.log.bytes_for_absent == space.log.bytes_max == kept * MIB


@pytest.mark.slow
@pytest.mark.parametrize(
    ("options", "snapshot_count"),
    [(AUTOMATIC, 0), (OPTIONS, 1), (replace(AUTOMATIC, store_bytes_max=400_000), 1)],
)
def test_a_return_costs_what_was_missed_unless_the_owner_or_the_quota_limits_the_log(options, snapshot_count):
    with returning(options) as back:
        miss_again(back, 40)
        assert back.leader.housekeeping.space.measured.journal_bytes < 15_000, (
            "only the usual log counts as used"
        )
        back.finish()
        assert back.machine.core.events.counts["installed"] == snapshot_count
        assert all(one.core.housekeeping.sizes.total_bytes < 15_000 for one in back.made.machines.values())


@pytest.mark.slow
def test_a_follower_keeps_the_log_until_the_member_has_caught_up():
    with returning(AUTOMATIC) as back:
        miss_again(back, 40)
        made = back.made
        made.refuses = lambda _from, to, frame: to == back.member and bool(frame.append_entries.entries)
        made.run_for(15 * SECOND_MS)
        back.connect()
        isolate(made, made.leader)
        made.refuses = lambda *_: False
        made.run_for(MINUTE_MS)
        back.finish()
        assert not back.machine.core.events.counts["installed"]


@pytest.mark.slow
def test_the_long_log_keeps_no_outcomes_and_no_watch_resumes_in_it_after_a_restart():
    with returning(AUTOMATIC) as back:
        miss_again(back, 40)
        back.leader.checkpoint(lambda _: None)
        back.made.settle()
        core = back.made.restart(back.leader.me.member_id).core
        with core.store.snapshot() as reader:
            indexes = [int.from_bytes(key) for key in reader.keys("outcomes")]
        assert len(indexes) < 20 < core.log.last_index - core.log.anchor.index
        assert core.disk.retained_log.history_index == indexes[0] - 1


@pytest.mark.slow
def test_a_restart_does_not_take_a_few_large_entries_after_many_small_ones_for_a_short_tail():
    with returning(NodeOptions()) as back:
        back.finish()
        back.leader.checkpoint(lambda _: None)
        back.made.settle()
        submit(back.made, put("large", Random(0).randbytes(60_000)))
        house = back.made.restart(back.leader.me.member_id).core.housekeeping
        back.connect()
        back.made.run_for(MINUTE_MS)
        house.observe_disk(1_000 * MIB)
        assert house.space.measured.tail_file_bytes >= 60_000


@pytest.mark.slow
def test_the_tail_counts_a_deflated_entry_as_the_journal_holds_it():
    with returning(NodeOptions()) as back:
        house = back.leader.housekeeping
        back.leader.checkpoint(lambda _: None)
        back.made.settle()
        house.observe_disk(1_000 * MIB)
        before_bytes = house.space.measured.tail_file_bytes
        submit(back.made, put("large", bytes(60_000)))
        house.observe_disk(1_000 * MIB)
        assert 0 < house.space.measured.tail_file_bytes - before_bytes < 10_000


def test_the_record_of_the_history_has_these_bytes():
    assert history_record(258) == ("meta", b"history", bytes.fromhex("01 0000000000000102"))


@pytest.mark.slow
def test_a_start_does_not_charge_the_entries_after_the_checkpoint_for_a_long_log():
    with returning(AUTOMATIC) as back:
        core = back.leader
        index, monitor = core.log.anchor.index + 2, core.housekeeping.monitor
        usual_bytes = monitor.state.log.usual_bytes
        retained = RetainedLog(core, checkpoint_index=index, journal_bytes=MIB, usual_bytes=usual_bytes)
        LogTrimmer(core, retained, monitor, core.membership.catch_up, checkpoint_index=index)
        assert retained.sizes.total_bytes - retained.held_bytes <= OPTIONS.checkpoint_bytes_min


@pytest.mark.slow
def test_writes_outrun_neither_a_snapshot_nor_the_log_after_it():
    with returning() as back:
        back.connect()
        back.write(30)
        isolate(back.made, back.machine)
        back.write(30)
        assert back.leader.housekeeping.space.measured.journal_bytes < 15_000
        back.made.refuses = lambda _from, to, frame: to == back.member and bool(frame.append_entries.entries)
        back.reach_bytes = MIB
        back.connect()
        assert back.machine.core.events.counts["installed"] == 1
        back.write(30)
        back.made.refuses = lambda *_: False
        back.finish()
        assert back.offsets().count(0) == 1
        assert back.leader.housekeeping.sizes.total_bytes < 15_000


@pytest.mark.slow
def test_the_log_of_a_transfer_is_given_up_with_it():
    with returning() as back:
        back.connect()
        isolate(back.made, back.machine)
        back.write(50)
        assert back.leader.housekeeping.sizes.total_bytes > 100_000
        back.made.run_for(310 * SECOND_MS)
        assert back.leader.housekeeping.sizes.total_bytes < 25_000


@pytest.mark.slow
def test_the_status_names_the_limit_that_keeps_a_member_from_catching_up():
    with returning(replace(OPTIONS, store_bytes_max=250_000)) as back:
        back.connect()
        back.write(50)
        assert "cannot" not in said(back.leader)
        back.write(50)
        assert f"cannot catch up at this rate, because the quota of {back.leader.me.name}" in said(
            back.leader
        )
        back.finish()
        assert not said(back.leader)


@pytest.mark.slow
def test_a_follower_stores_only_so_much_ahead_of_applying_it(monkeypatch):
    monkeypatch.setattr(pipeline, "BACKLOG_BYTES_MAX", 20_000)
    monkeypatch.setattr(flow, "PEER_IN_FLIGHT_BYTES_MAX", 4_000)
    monkeypatch.setattr(log, "LOG_SLICE_ENTRIES_MAX", 1)
    with returning(NodeOptions()) as back:
        core = back.machine.core
        with monkeypatch.context() as patch:
            core.engine.hold_apply(is_held=True)
            patch.setattr(core.engine, "hold_apply", lambda is_held: None)
            back.connect()
            back.made.run_for(MINUTE_MS)
            assert 8 < core.log.last_index - core.engine.applied_index < 15
        core.scheduler.wake_all()
        back.made.run_for(MINUTE_MS)
        back.finish()


@pytest.mark.slow
def test_the_log_is_kept_however_long_the_end_of_an_install_takes():
    with returning() as back:
        back.connect()

        def stall_at_the_end(_from, _to, frame):
            back.machine.workers.is_stalled |= frame.snapshot_chunk.last
            return False

        back.made.loses = stall_at_the_end
        back.write(30)
        back.made.run_for(11 * MINUTE_MS)
        assert back.machine.core.snapshots.receiver.is_finishing
        back.made.loses = lambda *_: False
        back.machine.workers.is_stalled = False
        back.finish()
        assert back.offsets().count(0) == 1
