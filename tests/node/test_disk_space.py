"""A small disk: free pages of the store count as space, and `drop_oldest` acts before the disk is full."""

from __future__ import annotations

import random
from dataclasses import replace
from itertools import permutations

import numpy as np
import pytest

from appliance.limits import MIB
from appliance.model import Member, MemberId, Role
from appliance.node.clocks.cluster_clock import SAMPLE_AGE_MAX_NS
from appliance.node.disk_space import DiskSpace
from appliance.node.options import DROP_OLDEST, REFUSE, NodeOptions
from appliance.node.space import Space
from appliance.node.upkeep import log_sizes
from appliance.node.upkeep.last_drop import dropped_records
from appliance.node.upkeep.members_with_space import MembersWithSpace
from appliance.state.membership import DemoteMember, PromoteMember
from appliance.state.operations import delete_key, delete_series, put_key
from appliance.state.retention.policies import drop_readings
from appliance.storage.store import StorePages
from appliance.tsdb.compaction.oldest_readings import Drop
from raftberry.internal.v1 import peer_pb2
from tests.node.harness import Cluster, FakeClock, Machine, cluster
from tests.node.retention.test_keeper import submit, times_of, write

SMALL = NodeOptions(
    when_full=DROP_OLDEST, checkpoint_bytes_min=20_000, journal_bytes_max=60_000, disk_free_bytes_min=MIB
)
RARE_CHECKPOINTS = replace(SMALL, checkpoint_bytes_min=MIB, journal_bytes_max=4 * MIB)
DISK_BYTES = MIB + 400_000


def space_with(*, free: int, file: int, used: int, held: int = 0, when_full: str = DROP_OLDEST) -> Space:
    """Return the space of a node that must keep 256 MiB free. The sizes are in MiB."""
    space = Space(lambda: NodeOptions(when_full=when_full))
    space.store_bytes = used * MIB
    space.disk.observe(free * MIB, StorePages(file * MIB, used * MIB, (file - used - held) * MIB))
    return space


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
    assert bool(space_with(free=free, file=1000, used=used, when_full=REFUSE).refusal()) == is_full


@pytest.mark.parametrize(("free", "is_full"), [(255, False), (65, False), (64, False), (63, True)])
def test_drop_oldest_goes_on_down_to_a_quarter_of_the_free_space(free: int, is_full: bool) -> None:
    assert space_with(free=free, file=1000, used=1000).disk.is_full == is_full


@pytest.mark.parametrize(("growth", "is_full"), [(31, False), (32, False), (33, True)])
def test_growth_that_is_not_dropped_fills_the_disk(growth: int, is_full: bool) -> None:
    disk = space_with(free=200, file=1000, used=1000).disk
    disk.note_pages(full_pages(1000 + growth))
    assert disk.is_full == is_full


@pytest.mark.parametrize(("size", "excess"), [(15, 0), (16, 0), (17, 1)])
def test_an_empty_store_may_grow_beside_a_large_file(size: int, excess: int) -> None:
    disk = space_with(free=200, file=0, used=0).disk
    disk.note_pages(full_pages(size))
    assert disk.excess_bytes == excess * MIB


@pytest.mark.parametrize(
    ("free", "used", "advice"),
    [
        (240, 1000, "16 MiB must be freed: remove other files or delete series"),
        (240, 990, "6 MiB must be freed: remove other files or delete series"),
        (60, 0, "4 MiB must be freed: remove other files"),
    ],
)
def test_a_refusal_says_how_much_is_still_to_be_freed(free: int, used: int, advice: str) -> None:
    space = Space(lambda: NodeOptions(when_full=REFUSE))
    space.disk.observe(free * MIB + 1, StorePages(1000 * MIB, used * MIB, (1000 - used) * MIB))
    assert space.refusal().endswith(f", and {advice}")


def test_the_growth_of_the_file_counts_before_the_disk_is_observed_again() -> None:
    space = space_with(free=260, file=100, used=100, when_full=REFUSE)
    space.disk.note_pages(full_pages(105))
    assert "the disk has 255 MiB free" in space.refusal()


@pytest.mark.parametrize("size", [16, 1500])
def test_a_start_without_a_record_drops_nothing(size: int) -> None:
    assert not any(space_with(free=free, file=size, used=size).disk.excess_bytes for free in range(257))


def full_pages(size: int) -> StorePages:
    return StorePages(size * MIB, size * MIB, 0)


@pytest.mark.parametrize(
    ("others", "growth", "excess"),
    [
        pytest.param(0, 100, 0, id="the store grows to the mark"),
        pytest.param(0, 101, 1, id="the store grows past the mark"),
        pytest.param(0, 250, 150, id="the store fills the disk"),
        pytest.param(160, 0, 0, id="other files pass the mark"),
        pytest.param(160, 3, 3, id="the store grows after them"),
        pytest.param(201, 0, 0, id="other files fill the disk"),
        pytest.param(350, 3, 3, id="the store grows beside a large file"),
        pytest.param(400, 3, 0, id="dropping the growth would not help"),
    ],
)
def test_only_the_stores_own_growth_is_dropped(others: int, growth: int, excess: int) -> None:
    disk = space_with(free=456, file=1400, used=1400).disk
    disk.observe((456 - others) * MIB, full_pages(1400))
    disk.observe((456 - others - growth) * MIB, full_pages(1400 + growth))
    assert disk.excess_bytes == excess * MIB


def restarted(disk: DiskSpace, member: int = 1) -> DiskSpace:
    """Return the disk of a member that starts from a checkpoint of member 1."""
    ((_, _, value),) = disk.records(MemberId(1))
    again = DiskSpace(lambda: NodeOptions(when_full=DROP_OLDEST))
    again.restore(MemberId(member), value)
    return again


@pytest.mark.parametrize(
    ("others", "growth", "excess"),
    [
        pytest.param(0, 100, 0, id="the last checkpoint fits"),
        pytest.param(0, 350, 250, id="the last checkpoint fills the disk"),
        pytest.param(201, 0, 0, id="other files or a smaller card leave 1 MiB too little"),
        pytest.param(101, 100, 0, id="other files follow a checkpoint that fitted"),
    ],
)
def test_a_start_knows_what_has_filled_the_disk(others: int, growth: int, excess: int) -> None:
    before = space_with(free=456, file=1400, used=1400).disk
    # The second checkpoint began before the disk was observed.
    disk = restarted(restarted(before))
    disk.observe((456 - others - growth) * MIB, full_pages(1400 + growth))
    assert disk.excess_bytes == excess * MIB


def test_a_store_that_shrank_before_a_start_may_grow_back_to_what_has_fitted() -> None:
    before = space_with(free=260, file=1600, used=1600).disk
    before.observe(340 * MIB, full_pages(1520))
    disk = restarted(before)
    disk.observe(340 * MIB, full_pages(1520))
    disk.observe(250 * MIB, full_pages(1610))
    assert disk.excess_bytes == 10 * MIB


def test_the_record_of_another_member_is_ignored() -> None:
    """It comes with a snapshot or a restore."""
    disk = restarted(space_with(free=456, file=1400, used=1400).disk, member=2)
    assert disk.records(MemberId(2)) == []
    disk.observe(206 * MIB, full_pages(1650))
    assert disk.excess_bytes == 0


def test_the_record_has_its_golden_bytes() -> None:
    disk = DiskSpace(NodeOptions)
    disk.observe(287 * MIB, full_pages(1))
    golden = bytes.fromhex("02 0000000000000007 0000000001e00000 0000000000100000")
    assert disk.records(MemberId(7)) == [("meta", b"disk", golden)]
    for unknown in (b"\x03" + golden[1:], golden[:-1]):
        again = DiskSpace(lambda: NodeOptions(when_full=DROP_OLDEST))
        again.restore(MemberId(7), unknown)
        assert again.records(MemberId(7)) == []


def test_the_record_of_the_last_drop_has_its_golden_bytes() -> None:
    assert dropped_records(7) == [("meta", b"dropped", bytes.fromhex("01 0000000000000007"))]


class Card:
    """A disk that is observed after each change. `limit` is the size of the store that fills it. Sizes are in MiB."""

    def __init__(self, *, used: int, limit: int) -> None:
        self.disk = DiskSpace(lambda: NodeOptions(when_full=DROP_OLDEST))
        self.used = self.file = used
        self.limit = limit
        self.change()

    def change(self, *, store: int = 0, others: int = 0) -> None:
        self.used += store
        self.file = max(self.file, self.used)
        self.limit -= others
        pages = StorePages(self.file * MIB, self.used * MIB, (self.file - self.used) * MIB)
        self.disk.observe((self.limit + 256 - self.file) * MIB, pages)


def test_new_readings_may_use_all_pages_of_deleted_ones() -> None:
    card = Card(used=1600, limit=1500)
    card.change(store=-1000)
    card.change(store=1001)
    assert card.disk.excess_bytes == MIB


def test_other_files_that_take_the_space_of_a_drop_cause_no_further_drop() -> None:
    card = Card(used=1500, limit=1600)
    card.change(store=-75)
    while not card.disk.is_full:
        card.change(store=1)
        assert card.disk.excess_bytes == 0
        card.change(others=20)


@pytest.mark.parametrize("seed", range(5))
def test_own_growth_never_fills_a_disk_for_good_and_other_files_drop_nothing(seed: int) -> None:
    rng = random.Random(seed)
    card = Card(used=1500, limit=rng.randrange(1450, 1650))
    for _ in range(2_000):
        action = rng.choice(["write", "write", "write", "others", "delete", "restart"])
        if action == "write":
            card.change(store=rng.randrange(30))
            while card.disk.excess_bytes:
                card.change(store=-card.used // 20)
            assert not card.disk.is_full
        elif action == "others":
            card.change(others=card.limit - rng.randrange(1450, 1650))
        elif action == "delete":
            card.change(store=-rng.randrange(30))
        elif action == "restart":
            card.disk = restarted(card.disk)
            card.change()
        assert card.disk.excess_bytes == 0


def test_pages_that_a_reader_holds_refuse_writes_and_cause_no_drop() -> None:
    space = space_with(free=250, file=1000, used=900, held=100)
    assert "a backup or a snapshot holds the space" in space.refusal()
    assert not space.wants_less()


@pytest.mark.parametrize(("free", "kept"), [(2000, 64), (576, 40), (0, 32)])
def test_a_small_disk_keeps_a_short_log(free: int, kept: int) -> None:
    assert space_with(free=free, file=0, used=0).log_bytes_kept() == kept * MIB


def test_only_a_voters_recent_request_from_after_the_last_drop_counts() -> None:
    clock = FakeClock()
    spaces = MembersWithSpace(clock)
    voter = Member(MemberId(1), "n1", 1, "x:1")
    members = {voter.member_id: voter}
    spaces.heard(voter.member_id, peer_pb2.ClockSample(disk_excess_bytes=7, checkpoint_index=50))
    assert spaces.excess_bytes(members, 50) == 7
    assert spaces.excess_bytes(members, 51) == 0
    assert spaces.excess_bytes({voter.member_id: replace(voter, is_voter=False)}, 50) == 0
    clock.now_ns += SAMPLE_AGE_MAX_NS + 1
    assert spaces.excess_bytes(members, 50) == 0


def give_disk(machine: Machine, size_bytes: int) -> None:
    """Tell a node of a disk on which only its store grows."""
    machine.core.housekeeping.disk_has(size_bytes - machine.core.store.pages().file_bytes)


def write_turn(made: Cluster, turn: int) -> None:
    times = [1_000_000 * turn + place * 1_000 for place in range(1_000)]
    submit(made, made.leader, write(times, np.random.default_rng(turn).normal(size=1_000).tolist()))


def write_checkpoints(made: Cluster) -> None:
    for machine in made.machines.values():
        machine.core.checkpoint(lambda _: None)
    made.run_for(6_000)


def fill_disk(made: Cluster, size_bytes: int = DISK_BYTES) -> None:
    give_disk(made.leader, size_bytes)
    for turn in range(100):
        if made.leader.core.housekeeping.no_room():
            return
        write_turn(made, turn)
        made.run_for(100)
    pytest.fail("the disk never filled")


def test_a_disk_that_readings_have_filled_takes_writes_after_a_delete() -> None:
    with cluster(size=1, options=replace(SMALL, when_full=REFUSE)) as made:
        leader = made.elect()
        fill_disk(made)
        assert leader.core.housekeeping.no_room().endswith("remove other files or delete series")
        submit(made, leader, delete_series("*", "*"))
        made.run_for(1_000)
        assert (leader.core.housekeeping.space.disk.free_bytes or 0) < SMALL.disk_free_bytes_min
        write_turn(made, 0)


@pytest.mark.parametrize(("checkpoint_bytes", "size_bytes"), [(20_000, DISK_BYTES), (300_000, MIB + 150_000)])
def test_a_start_with_drop_oldest_frees_a_disk_that_readings_have_filled(
    checkpoint_bytes: int, size_bytes: int
) -> None:
    options = replace(SMALL, checkpoint_bytes_min=checkpoint_bytes, journal_bytes_max=3 * checkpoint_bytes)
    with cluster(size=1, options=replace(options, when_full=REFUSE)) as made:
        made.elect()
        fill_disk(made, size_bytes)
        made.restart(1).core.options = options
        leader = made.elect()
        give_disk(leader, size_bytes)
        assert leader.core.housekeeping.space.has_excess
        made.run_for(5_000)
        assert not leader.core.housekeeping.space.has_excess
        assert leader.core.housekeeping.no_room() == ""


@pytest.mark.parametrize("missing_bytes", [1_000, 600_000])
def test_a_store_keeps_its_size_on_a_disk_that_was_full_before_its_first_record(missing_bytes: int) -> None:
    with cluster(size=1, options=SMALL) as made:
        leader = made.elect()
        for turn in range(40):
            write_turn(made, turn)
        made.run_for(100)
        give_disk(leader, MIB + leader.core.store.pages().used_bytes - missing_bytes)
        made.run_for(1_000)
        assert len(times_of(leader, "t")) == 40_000
        for turn in range(40, 70):
            made.run_for(1_000)
            write_turn(made, turn)
        assert 36_000 < len(times_of(leader, "t")) < 44_000


def test_a_start_drops_nothing_for_the_files_of_other_programs() -> None:
    with cluster(size=1, options=SMALL) as made:
        give_disk(made.elect(), DISK_BYTES)
        for turn in range(20):
            write_turn(made, turn)
        made.run_for(100)
        made.restart(1).core.options = SMALL
        leader = made.elect()
        give_disk(leader, MIB + leader.core.store.pages().used_bytes - 1_000)
        made.run_for(5_000)
        assert len(times_of(leader, "t")) == 20_000
        assert leader.core.housekeeping.no_room() == ""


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


@pytest.mark.parametrize("is_leader_small", [True, False])
@pytest.mark.slow
def test_the_oldest_readings_are_dropped_for_the_smallest_disk(is_leader_small: bool) -> None:
    with cluster(options=SMALL) as made:
        leader = made.elect()
        small = leader if is_leader_small else made.followers[0]
        give_disk(small, DISK_BYTES)
        for turn in range(64):
            write_turn(made, turn)
            made.run_for(6_000 if turn > 40 else 10)
            assert small.core.housekeeping.space.refusal() == ""
        assert made.leader is leader
        assert 0.8 < small.core.store.size_bytes() / (DISK_BYTES - MIB) < 1
        assert times_of(small, "t")[0] > 0


@pytest.mark.slow
def test_one_round_meets_the_request_of_a_follower() -> None:
    with cluster(options=replace(SMALL, when_full=REFUSE)) as made:
        leader = made.elect()
        small = made.followers[0]
        give_disk(small, MIB + 220_000)
        for turn in range(40):
            write_turn(made, turn)
        assert small.core.housekeeping.space.disk.is_full
        for machine in made.machines.values():
            machine.core.options = SMALL
        made.run_for(12_000)
        assert not small.core.housekeeping.space.disk.is_full
        assert len(times_of(leader, "t")) > 28_000


@pytest.mark.parametrize("is_met", [True, False])
def test_a_restarted_leader_knows_which_request_its_last_drop_has_met(is_met: bool) -> None:
    with cluster(size=2, options=SMALL) as made:
        leader = made.elect()
        for turn in range(10):
            write_turn(made, turn)
        submit(made, leader, drop_readings([Drop("greenhouse", "t", 350_000, False)]))
        measured_index = leader.core.state.position.index - is_met
        submit(made, leader, put_key(b"k", b"v"))
        for machine in made.machines.values():
            machine.core.checkpoint(lambda _: None)
        made.run_for(100)
        for member in (1, 2):
            made.restart(member).core.options = SMALL
        leader = made.elect()
        request = peer_pb2.ClockSample(disk_excess_bytes=1_000, checkpoint_index=measured_index)
        leader.core.housekeeping.members_with_space.heard(made.followers[0].member.member_id, request)
        leader.core.request_wake()
        made.run_for(500)
        assert (len(times_of(leader, "t")) == 9_650) == is_met


@pytest.mark.parametrize("goes_on_writing", [False, True])
def test_other_files_that_slowly_fill_the_disk_do_not_shrink_the_store(goes_on_writing: bool) -> None:
    with cluster(size=1, options=SMALL) as made:
        leader = made.elect()
        for turn in range(40):
            write_turn(made, turn)
        for turn, size_bytes in enumerate(range(DISK_BYTES, 400_000, -10_000), 40):
            give_disk(leader, size_bytes)
            if goes_on_writing and not leader.core.housekeeping.no_room():
                write_turn(made, turn)
            made.run_for(300)
        assert "remove other files" in leader.core.housekeeping.no_room()
        assert len(times_of(leader, "t")) >= (37_000 if goes_on_writing else 40_000)


@pytest.mark.parametrize("is_installed", [False, True])
def test_the_copy_that_a_snapshot_brings_does_not_fill_the_disk(
    is_installed: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(log_sizes, "MARK_BYTES", 200)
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
        assert behind.core.receiver.is_receiving
        give_disk(behind, DISK_BYTES - leader.core.store.size_bytes() if is_installed else 0)
        behind.workers.is_stalled = not is_installed
        made.run_for(400)
        assert behind.core.receiver.is_receiving != is_installed
        assert house.no_room() == ""
        assert house.space.disk.excess_bytes == 0


def test_a_sample_names_a_checkpoint_only_after_its_compaction() -> None:
    with cluster(size=1, options=SMALL) as made:
        leader = made.elect()
        made.run_for(100)
        house = leader.core.housekeeping
        before = house.checkpoints.latest
        leader.core.checkpoint(lambda _: None)
        for _ in range(100):
            leader.core.upkeep()
            leader.workers.run()
            if house.checkpoints.latest != before:
                break
        else:
            pytest.fail("no checkpoint was written")
        sample = peer_pb2.ClockSample()
        house._add_space(sample)
        assert sample.checkpoint_index == 0
        made.run_for(1_000)
        house._add_space(sample)
        assert sample.checkpoint_index == house.checkpoints.latest.index > 0


def test_a_leader_measures_the_drop_of_its_predecessor_before_it_drops_more() -> None:
    with cluster(size=1, options=replace(SMALL, checkpoint_bytes_min=MIB)) as made:
        leader = made.elect()
        for turn in range(10):
            write_turn(made, turn)
        leader.core.checkpoint(lambda _: None)
        made.run_for(100)
        submit(made, leader, drop_readings([Drop("greenhouse", "t", 350_000, False)]))
        made.run_for(100)
        used_bytes = leader.core.housekeeping.space.used_bytes
        leader.core.options = replace(leader.core.options, store_bytes_max=used_bytes * 100 // 81)
        leader.core.housekeeping.space.log_bytes_kept = lambda: MIB  # type: ignore[method-assign]
        made.run_for(1_000)
        assert not leader.core.housekeeping.space.is_tight
        assert len(times_of(leader, "t")) == 9_650


def test_a_drop_is_as_large_as_the_leaders_own_disk_needs(caplog: pytest.LogCaptureFixture) -> None:
    with cluster(size=1, options=replace(SMALL, when_full=REFUSE, checkpoint_bytes_min=MIB)) as made:
        leader = made.elect()
        give_disk(leader, MIB + 250_000)
        for turn in range(40):
            write_turn(made, turn)
        leader.core.checkpoint(lambda _: None)
        made.run_for(100)
        leader.core.options = SMALL
        made.run_for(2_000)
        assert not leader.core.housekeeping.space.has_excess
        assert caplog.text.count("dropping the oldest") in (1, 2)
        assert len(times_of(leader, "t")) > 28_000


def test_a_follower_says_that_other_files_keep_the_store_from_growing() -> None:
    with cluster(options=SMALL) as made:
        made.elect()
        small = made.followers[0]
        give_disk(small, DISK_BYTES)
        for turn in range(10):
            write_turn(made, turn)
        space = small.core.housekeeping.space
        assert not space.low_disk_problem()
        give_disk(small, MIB - 1_000)
        assert "new readings replace the oldest on all nodes" in space.low_disk_problem()
        assert not space.refusal()
        give_disk(small, DISK_BYTES)
        assert not space.low_disk_problem()


@pytest.mark.parametrize("steps", list(permutations(["checkpoint", "promote", "restart"])), ids="-".join)
def test_the_history_that_a_node_gets_before_its_vote_is_no_growth(steps: tuple[str, ...]) -> None:
    with cluster(options=RARE_CHECKPOINTS) as made:
        leader = made.elect()
        new = made.followers[0]
        member = new.member.member_id
        leader.core.change_members(DemoteMember(member), 1 << 62, lambda _: None)
        made.run_for(1_000)
        give_disk(new, MIB - 1_000)
        write_checkpoints(made)
        for turn in range(20):
            write_turn(made, turn)
        for step in steps:
            made.run_for(1_000)
            if step == "checkpoint":
                write_checkpoints(made)
            elif step == "promote":
                leader.core.change_members(PromoteMember(member), 1 << 62, lambda _: None)
            else:
                new = made.restart(member)
                new.core.options = RARE_CHECKPOINTS
                give_disk(new, MIB - 1_000)
                made.connect()
        made.run_for(1_000)
        write_checkpoints(made)
        assert new.core.role is Role.FOLLOWER
        assert len(times_of(leader, "t")) == 20_000

        for turn in range(20, 25):
            write_turn(made, turn)
        write_checkpoints(made)
        assert 17_000 < len(times_of(leader, "t")) < 22_000


@pytest.mark.parametrize("is_restarted", [False, True])
def test_space_that_returns_drops_nothing_of_what_the_other_nodes_took_meanwhile(is_restarted: bool) -> None:
    card = Card(used=100, limit=200)
    card.change(others=300)
    before_checkpoint = restarted(card.disk)
    card.change(store=20)
    if is_restarted:
        card.disk = before_checkpoint
    card.change(others=-150)
    assert not card.disk.is_full
    assert card.disk.excess_bytes == 0
    card.change(store=1)
    assert card.disk.excess_bytes == MIB


@pytest.mark.parametrize(
    "steps", [("checkpoint", "free"), ("free",), ("restart", "free"), ("lower the limit",)], ids="-".join
)
def test_space_that_returns_drops_nothing_of_what_waits_for_a_checkpoint(steps: tuple[str, ...]) -> None:
    with cluster(options=RARE_CHECKPOINTS) as made:
        leader = made.elect()
        full = made.followers[0]
        for turn in range(20):
            write_turn(made, turn)
        write_checkpoints(made)
        disk_bytes = full.core.store.pages().file_bytes + 200_000
        give_disk(full, disk_bytes)
        for turn in range(20, 26):
            write_turn(made, turn)
        assert full.core.housekeeping.space.disk.is_full
        for step in steps:
            if step == "checkpoint":
                write_checkpoints(made)
            elif step == "free":
                disk_bytes += 600_000
            elif step == "lower the limit":
                full.core.options = replace(RARE_CHECKPOINTS, disk_free_bytes_min=MIB // 4)
            else:
                full = made.restart(full.member.member_id)
                full.core.options = RARE_CHECKPOINTS
                made.connect()
            give_disk(full, disk_bytes)
            made.run_for(2_000)
        write_checkpoints(made)
        write_checkpoints(made)
        assert len(times_of(leader, "t")) == 26_000

        for turn in range(26, 31):
            write_turn(made, turn)
        write_checkpoints(made)
        assert len(times_of(leader, "t")) < 28_000


def test_a_disk_that_hovers_at_its_floor_costs_no_checkpoints() -> None:
    with cluster(options=RARE_CHECKPOINTS) as made:
        made.elect()
        house = made.followers[0].core.housekeeping
        before = house.checkpoints.latest
        for turn in range(6):
            house.disk_has(MIB if turn % 2 else 0)
            write_turn(made, turn)
            made.run_for(1_000)
        assert house.checkpoints.latest == before


@pytest.mark.parametrize(
    ("when_full", "limit", "missing"), [(REFUSE, "256 MiB,", 217), (DROP_OLDEST, "64 MiB, a quarter of", 25)]
)
def test_a_refusal_names_the_limit_that_applies(when_full: str, limit: str, missing: int) -> None:
    refusal = space_with(free=39, file=100, used=100, when_full=when_full).refusal()
    assert f"39 MiB free (limit {limit} storage.disk_free_min)" in refusal
    assert f" {missing} MiB must be freed" in refusal


@pytest.mark.parametrize("used", [0, 1000])
@pytest.mark.parametrize(("free", "is_low"), [(256, False), (255, True), (64, True), (63, False)])
def test_a_disk_is_low_between_the_limit_and_the_refusal(free: int, used: int, is_low: bool) -> None:
    assert bool(space_with(free=free, file=used, used=used).low_disk_problem()) == is_low
