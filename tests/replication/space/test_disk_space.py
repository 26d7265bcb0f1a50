"""A small disk: free pages of the store count as space, and writes are refused before the disk is full."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from appliance.limits import MIB
from appliance.model import Member, MemberId
from appliance.replication.clocks.cluster_clock import SAMPLE_AGE_MAX_NS
from appliance.replication.options import DROP_OLDEST, REFUSE, NodeOptions
from appliance.replication.space import log_sizes
from appliance.replication.space.refusals import MembersWithSpace
from appliance.replication.space.state import SpaceState
from appliance.replication.space.texts import low_disk_problem, refusal_text
from appliance.state.operations import delete_key, delete_series, put_key
from appliance.storage.lmdb_journal import SPARE_BYTES_MAX
from appliance.storage.lmdb_journal_copy import FREE_BYTES_MIN
from appliance.storage.store import StorePages
from raftberry.internal.v1 import peer_pb2
from tests.replication.harness import FakeClock, cluster
from tests.replication.retention.writing import submit
from tests.replication.space.small_disks import (
    DISK_BYTES,
    RARE_CHECKPOINTS,
    SMALL,
    changed,
    fill_disk,
    give_disk,
    observed,
    space_of,
    write_turn,
)


def space_with(*, free: int, file: int, used: int, held: int = 0, when_full: str = DROP_OLDEST) -> SpaceState:
    """Return the space of a node that must keep 256 MiB free. The sizes are in MiB."""
    space = space_of(NodeOptions(when_full=when_full), used * MIB)
    return observed(space, free * MIB, StorePages(file * MIB, used * MIB, (file - used - held) * MIB))


def grown(space: SpaceState, size: int) -> SpaceState:
    """Return the space after the store and its file have grown to so many MiB."""
    return changed(space, store_bytes=size * MIB, pages=StorePages(size * MIB, size * MIB, 0))


@pytest.mark.parametrize(
    ("free", "used", "is_full"),
    [
        (256, 1000, False),
        (255, 1000, True),
        (200, 944, False),
        (200, 945, True),
        (64, 0, False),
        (63, 0, True),
    ],
)
def test_free_pages_stand_in_for_three_quarters_of_the_free_space(
    free: int, used: int, is_full: bool
) -> None:
    assert bool(refusal_text(space_with(free=free, file=1000, used=used, when_full=REFUSE))) == is_full


@pytest.mark.parametrize(("free", "is_full"), [(255, False), (65, False), (64, False), (63, True)])
def test_drop_oldest_goes_on_down_to_a_quarter_of_the_free_space(free: int, is_full: bool) -> None:
    assert space_with(free=free, file=1000, used=1000).disk.is_full == is_full


@pytest.mark.parametrize(("growth", "is_full"), [(67, False), (68, False), (69, True)])
def test_growth_that_is_not_dropped_stops_writes_halfway_to_the_floor(growth: int, is_full: bool) -> None:
    space = space_with(free=200, file=1000, used=1000)
    space = grown(space, 1000 + growth)
    assert space.disk.is_full == is_full
    assert space.disk.can_delete_help


@pytest.mark.parametrize(("size", "excess"), [(15, 0), (16, 0), (17, 1)])
def test_an_empty_store_may_grow_beside_a_large_file(size: int, excess: int) -> None:
    space = space_with(free=200, file=0, used=0)
    space = grown(space, size)
    assert space.excess_bytes == excess * MIB


@pytest.mark.parametrize(
    ("free", "used", "advice"),
    [
        (240, 1000, "16 MiB must be freed: remove other files or delete series"),
        (240, 990, "6 MiB must be freed: remove other files or delete series"),
        (60, 0, "4 MiB must be freed: remove other files"),
    ],
)
def test_a_refusal_says_how_much_is_still_to_be_freed(free: int, used: int, advice: str) -> None:
    space = space_of(NodeOptions(when_full=REFUSE))
    space = observed(space, free * MIB + 1, StorePages(1000 * MIB, used * MIB, (1000 - used) * MIB))
    assert refusal_text(space).endswith(f", and {advice}")


def test_the_growth_of_the_file_counts_before_the_disk_is_observed_again() -> None:
    space = space_with(free=260, file=100, used=100, when_full=REFUSE)
    space = grown(space, 105)
    assert "the disk has 255 MiB free" in refusal_text(space)


@pytest.mark.parametrize("size", [16, 1500])
def test_a_start_without_a_record_drops_nothing(size: int) -> None:
    assert not any(space_with(free=free, file=size, used=size).excess_bytes for free in range(257))


def test_pages_that_a_reader_holds_refuse_writes_and_cause_no_drop() -> None:
    space = space_with(free=150, file=1000, used=900, held=100)
    assert "a backup or a snapshot holds the space" in refusal_text(space)
    assert not space.excess_bytes


@pytest.mark.parametrize(("free", "kept"), [(2000, 64), (576, 40), (0, 32)])
def test_a_small_disk_keeps_a_short_log(free: int, kept: int) -> None:
    assert space_with(free=free, file=0, used=0).log.history_bytes == kept * MIB


def test_only_a_voters_recent_request_from_after_the_last_drop_counts() -> None:
    clock = FakeClock()
    spaces = MembersWithSpace(clock)
    voter = Member(MemberId(1), "n1", 1, "x:1")
    members = {voter.member_id: voter}
    spaces.on_report(voter.member_id, peer_pb2.ClockSample(disk_excess_bytes=7, checkpoint_index=50))
    assert spaces.excess_bytes(members, 50) == 7
    assert spaces.excess_bytes(members, 51) == 0
    assert spaces.excess_bytes({voter.member_id: replace(voter, is_voter=False)}, 50) == 0
    clock.now_ns += SAMPLE_AGE_MAX_NS + 1
    assert spaces.excess_bytes(members, 50) == 0


@pytest.mark.slow
def test_a_disk_that_readings_have_filled_takes_writes_after_a_delete() -> None:
    with cluster(size=1, options=replace(SMALL, when_full=REFUSE)) as made:
        leader = made.elect()
        fill_disk(made)
        assert leader.core.housekeeping.no_room.endswith("remove other files or delete series")
        submit(made, leader, delete_series("*", "*"))
        made.run_for(1_000)
        assert (leader.core.housekeeping.space.disk.free_bytes or 0) < SMALL.disk_free_bytes_min
        write_turn(made, 0)


@pytest.mark.slow
def test_deletions_on_a_full_disk_share_their_checkpoints() -> None:
    with cluster(size=1, options=replace(SMALL, when_full=REFUSE)) as made:
        leader = made.elect()
        keys = [b"k%d" % number for number in range(5)]
        submit(made, leader, *(put_key(key, b"v") for key in keys))
        fill_disk(made)
        indexes = set()
        for key in keys:
            submit(made, leader, delete_key(key))
            made.run_for(500)
            indexes.add(leader.core.housekeeping.checkpoints.latest.index)
        assert len(indexes) == 1
        made.run_for(30_000)
        assert leader.core.housekeeping.checkpoints.latest.index == leader.core.state.position.index


@pytest.mark.parametrize("is_installed", [False, True])
@pytest.mark.slow
def test_the_copy_that_a_snapshot_brings_does_not_fill_the_disk(
    is_installed: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(log_sizes, "BUCKET_BYTES", 200)
    with cluster(options=replace(SMALL, watch_keep_bytes=0, journal_bytes_max=20_000)) as made:
        leader, behind = made.elect(), made.followers[0]
        house = behind.core.housekeeping
        give_disk(behind, DISK_BYTES)
        made.disconnect(leader.member.member_id, behind.member.member_id)
        for turn in range(30):
            write_turn(made, turn)
        made.run_for(100)
        behind.workers.is_stalled = True
        made.connect()
        made.run_for(400)
        assert behind.core.snapshots.receiver.is_receiving
        give_disk(behind, DISK_BYTES - leader.core.store.size_bytes() if is_installed else 0)
        behind.workers.is_stalled = not is_installed
        made.run_for(400)
        assert behind.core.snapshots.receiver.is_receiving != is_installed
        assert house.no_room == ""
        assert house.space.excess_bytes == 0


def test_a_sample_names_its_index_only_after_its_compaction() -> None:
    with cluster(size=1, options=SMALL) as made:
        leader = made.elect()
        made.run_for(100)
        house = leader.core.housekeeping
        before = house.checkpoints.latest
        leader.core.checkpoint(lambda _: None)
        for _ in range(100):
            made.run_jobs(leader)
            leader.workers.run()
            if house.checkpoints.latest != before:
                break
        else:
            pytest.fail("no checkpoint was written")
        sample = peer_pb2.ClockSample()
        house.add_space_report(sample)
        assert sample.checkpoint_index == 0
        made.run_for(1_000)
        house.add_space_report(sample)
        assert sample.checkpoint_index == leader.core.state.position.index > 0


@pytest.mark.slow
def test_a_disk_that_hovers_at_its_floor_costs_no_checkpoints() -> None:
    with cluster(options=RARE_CHECKPOINTS) as made:
        made.elect()
        house = made.followers[0].core.housekeeping
        before = house.checkpoints.latest
        for turn in range(6):
            house.observe_disk(MIB if turn % 2 else 0)
            write_turn(made, turn)
            made.run_for(1_000)
        assert house.checkpoints.latest == before


@pytest.mark.parametrize(
    ("when_full", "limit", "missing"), [(REFUSE, "256 MiB,", 217), (DROP_OLDEST, "64 MiB, a quarter of", 25)]
)
def test_a_refusal_names_the_limit_that_applies(when_full: str, limit: str, missing: int) -> None:
    refusal = refusal_text(space_with(free=39, file=100, used=100, when_full=when_full))
    assert f"39 MiB free (limit {limit} storage.disk_free_min)" in refusal
    assert f" {missing} MiB must be freed" in refusal


@pytest.mark.parametrize("used", [0, 1000])
@pytest.mark.parametrize(("free", "is_low"), [(256, False), (255, True), (64, True), (63, False)])
def test_a_disk_is_low_between_the_limit_and_the_refusal(free: int, used: int, is_low: bool) -> None:
    assert bool(low_disk_problem(space_with(free=free, file=used, used=used))) == is_low


def space_beside_journal(options: NodeOptions, *, free: int, journal: int, reusable: int = 0) -> SpaceState:
    """Return the space of a node with a store of 6,000 MiB, and a journal's file of this size. The sizes are in MiB."""
    space = space_of(options, (6_000 - reusable) * MIB)
    pages = StorePages(6_000 * MIB, space.measured.store_bytes, reusable * MIB)
    return observed(space, free * MIB, pages, journal * MIB)


@pytest.mark.parametrize("free", [80, 96, 200, 300, 319])
@pytest.mark.parametrize("journal", [385, 1_500])
@pytest.mark.parametrize(
    "options",
    [
        NodeOptions(is_journal_automatic=True),
        NodeOptions(journal_bytes_max=2_000 * MIB),
        NodeOptions(journal_bytes_max=2_000 * MIB, checkpoint_bytes_min=256 * MIB),
    ],
)
def test_a_large_journal_on_a_full_disk_keeps_only_a_log_that_can_be_copied(options, journal, free):
    space = space_beside_journal(options, free=free, journal=journal)
    log_bytes = max(
        space.log.history_bytes,
        space.log.bytes_max,
        space.log.bytes_for_absent,
        space.log.room_for_transfer.size_bytes,
    )
    assert 0 < 2 * log_bytes <= min(free * MIB - FREE_BYTES_MIN, journal * MIB - SPARE_BYTES_MAX)


@pytest.mark.parametrize(("free", "journal"), [(79, 1_500), (320, 1_500), (200, 384)])
def test_the_log_for_an_absent_member_is_given_up_only_if_that_frees_needed_space(free, journal):
    space = space_beside_journal(NodeOptions(is_journal_automatic=True), free=free, journal=journal)
    assert space.log.bytes_for_absent == 256 * MIB


@pytest.mark.parametrize("when_full", [REFUSE, DROP_OLDEST])
@pytest.mark.parametrize("room", [600, 700, 900, 1_100])
def test_the_log_for_an_absent_member_ends_before_it_would_be_given_up(room, when_full):
    options = NodeOptions(journal_bytes_max=2_000 * MIB, when_full=when_full)
    allowed = space_beside_journal(options, free=room, journal=0).log.bytes_for_absent // MIB
    space = space_beside_journal(options, free=room - allowed - 8, journal=allowed + 8)
    assert space.log.bytes_for_absent == allowed * MIB >= 256 * MIB


def test_a_store_with_free_pages_leaves_an_absent_member_its_whole_share_of_the_disk():
    options = NodeOptions(journal_bytes_max=2_000 * MIB)
    for free, journal in ((1_100, 0), (250, 850)):
        space = space_beside_journal(options, free=free, journal=journal, reusable=3_000)
        assert space.log.bytes_for_absent == 844 * MIB


@pytest.mark.parametrize(("free", "must_shrink"), [(200, False), (128, False), (127, True)])
def test_a_store_with_free_pages_needs_the_journals_space_only_near_the_floor(free, must_shrink):
    space = space_beside_journal(NodeOptions(), free=free, journal=1_500, reusable=3_000)
    assert space.log.must_shrink_journal == must_shrink
