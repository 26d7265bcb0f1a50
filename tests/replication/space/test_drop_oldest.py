"""With `drop_oldest` a full store keeps its size: it drops about as much as arrives, whoever filled the disk."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import permutations

import pytest
from msgspec import Struct, field
from msgspec.structs import replace

from appliance.limits import MIB
from appliance.model import MemberId, Role
from appliance.node.status.report import own_problems
from appliance.replication.options import REFUSE, NodeOptions
from appliance.replication.space import log_sizes
from appliance.replication.space.kept_size import KeptSize
from appliance.replication.space.texts import low_disk_problem, quota_problem, refusal_text
from appliance.state.alarms.operations import set_alarm_target
from appliance.state.membership import DemoteMember, PromoteMember
from appliance.state.operations import delete_series, put_key
from appliance.state.retention.policies import drop_readings
from appliance.storage.store import StoreBatch
from appliance.tsdb.compaction.oldest_readings import Drop
from appliance.tsdb.compaction.reclaim import GARBAGE_PART
from raftberry.internal.v1 import peer_pb2
from tests.alarms.clusters import PHONE, notifications, report_own_problems
from tests.replication.harness import Cluster, Machine, cluster
from tests.replication.retention.writing import Serving, submit, times_of
from tests.replication.space.small_disks import (
    DISK_BYTES,
    RARE_CHECKPOINTS,
    SMALL,
    fill_disk,
    give_disk,
    write_turn,
)
from tests.tiers import sampled

pytestmark = pytest.mark.slow

OPTIONS = replace(RARE_CHECKPOINTS, watch_keep_bytes=0)
ROOMY = 100 * MIB
LOW = MIB - 100_000
"""Free space between the floor and `disk_free_bytes_min`."""

BELOW_FLOOR = 200_000


class House(Struct, dict=True):
    """A cluster that is written to in turns of 1,000 readings, of about 7 kB in the store."""

    made: Cluster
    turn_count: int = 0
    disks_bytes: dict[MemberId, int] = field(default_factory=dict)

    def write(self, turn_count: int) -> None:
        for _ in range(turn_count):
            write_turn(self.made, self.turn_count)
            self.turn_count += 1
        self.made.catch_up()

    def checkpoint(self) -> None:
        self.made.catch_up()
        for machine in self.made.machines.values():
            machine.core.checkpoint(lambda _: None)
        self.made.run_for(300)

    def leave_free(self, machine: Machine, free_bytes: int) -> None:
        """Let other files take all of a disk but so much."""
        self.disks_bytes[machine.member.member_id] = machine.core.store.pages().file_bytes + free_bytes
        machine.core.housekeeping.observe_disk(free_bytes)
        self.made.run_for(300)

    def restart(self, machine: Machine) -> Machine:
        """Cut a machine's power, so that it replays the log after its last checkpoint."""
        started = self.made.restart(machine.member.member_id)
        started.core.reconfigure(machine.core.options)
        give_disk(started, self.disks_bytes.get(machine.member.member_id, ROOMY))
        self.made.elect()
        return started

    def dropped_turns(self) -> float:
        """Return how much is gone, after every drop that further checkpoints may bring."""
        self.checkpoint()
        self.checkpoint()
        return self.turn_count - len(times_of(self.made.leader, "t")) / 1_000


def about(turn_count: float) -> object:
    return pytest.approx(turn_count, rel=0.15, abs=0.05)


@pytest.fixture
def house(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Iterator[House]:
    """Yield three nodes, or as many as the parameter says, with 40 turns in their stores."""
    monkeypatch.setattr(log_sizes, "BUCKET_BYTES", 10_000)
    with cluster(size=getattr(request, "param", 3), options=OPTIONS) as made:
        made.elect()
        house = House(made, turn_count=40)
        for machine in made.machines.values():
            give_disk(machine, ROOMY)
        for turn in range(0, 40, 8):
            write_turn(made, turn, 8)
        house.checkpoint()
        yield house


alone = pytest.mark.parametrize("house", [1], indirect=True, ids=["alone"])


def quota_of_disk(size_bytes: int) -> NodeOptions:
    return replace(OPTIONS, store_bytes_max=size_bytes, disk_quota_bytes=size_bytes, is_quota_of_disk=True)


# other files ---------------------------------------------------------------------------------------------


@pytest.mark.parametrize("where", ["follower", "leader", "all"])
@pytest.mark.parametrize("arrived", [0, 1, 8])
def test_a_foreign_file_costs_as_much_as_arrives_while_it_lies_there(
    house: House, where: str, arrived: int
) -> None:
    made = house.made
    machines = {
        "follower": made.followers[:1],
        "leader": [made.leader],
        "all": [made.leader, *made.followers],
    }[where]
    for machine in machines:
        house.leave_free(machine, LOW)
    house.write(arrived)
    assert house.dropped_turns() == about(arrived)
    for machine in machines:
        house.leave_free(machine, ROOMY)
    house.write(5)
    assert house.dropped_turns() == about(arrived)


def test_a_foreign_file_that_is_gone_before_the_next_checkpoint_costs_nothing(house: House) -> None:
    house.leave_free(house.made.followers[0], LOW)
    house.write(5)
    house.leave_free(house.made.followers[0], ROOMY)
    assert house.dropped_turns() == 0


@pytest.mark.parametrize(("arrived", "is_restarted"), [(0, False), (0, True), (3, False)])
def test_what_came_before_a_foreign_file_and_waits_for_a_checkpoint_costs_nothing(
    house: House, arrived: int, is_restarted: bool
) -> None:
    house.write(15)
    house.leave_free(house.made.followers[0], LOW)
    if is_restarted:
        house.restart(house.made.followers[0])
    house.write(arrived)
    assert house.dropped_turns() == about(arrived)


@alone
@pytest.mark.parametrize("goes_on_writing", [False, True])
def test_other_files_that_slowly_fill_the_disk_do_not_shrink_the_store(
    house: House, goes_on_writing: bool
) -> None:
    leader = house.made.leader
    for free_bytes in range(MIB + 50_000, BELOW_FLOOR - 50_000, -50_000):
        house.leave_free(leader, free_bytes)
        house.write(goes_on_writing and not leader.core.housekeeping.no_room)
        house.checkpoint()
    assert "remove other files" in leader.core.housekeeping.no_room
    assert house.turn_count - house.dropped_turns() >= 40


@pytest.mark.parametrize(
    "steps",
    [
        *sampled(permutations(["release", "restart", "checkpoint"]), every=2),
        ("release",),
        ("lower the limit", "restart"),
    ],
    ids="-".join,
)
def test_a_partial_release_of_space_drops_nothing_of_what_the_others_took(
    house: House, steps: tuple[str, ...]
) -> None:
    full = house.made.followers[0]
    house.leave_free(full, BELOW_FLOOR)
    house.write(6)
    assert full.core.housekeeping.space.disk.is_full
    for step in steps:
        if step == "checkpoint":
            house.checkpoint()
        elif step == "release":
            house.leave_free(full, LOW)
        elif step == "lower the limit":
            full.core.reconfigure(replace(OPTIONS, disk_free_bytes_min=MIB // 4))
        else:
            full = house.restart(full)
    assert house.dropped_turns() == 0
    house.write(5)
    assert house.dropped_turns() == about(5)


@alone
def test_the_space_of_deleted_readings_counts_as_free(house: House) -> None:
    leader = house.made.leader
    house.leave_free(leader, BELOW_FLOOR * 2)
    submit(house.made, leader, drop_readings([Drop("greenhouse", "t", 10 * 1_000_000)]))
    house.checkpoint()
    house.write(9)
    assert house.dropped_turns() == 10


@alone
def test_growth_that_the_arrivals_do_not_explain_costs_no_readings(house: House) -> None:
    leader = house.made.leader
    house.leave_free(leader, LOW)
    submit(house.made, leader, put_key(b"k", b"v"))
    leader.core.store.commit(
        StoreBatch(leader.core.store.checkpoint(), puts=[("meta", b"page", bytes(16_384))])
    )
    assert house.dropped_turns() == about(0)


@alone
def test_drops_that_free_nothing_yet_end_when_their_block_is_worth_rewriting(house: House) -> None:
    house.leave_free(house.made.leader, LOW)
    submit(house.made, house.made.leader, put_key(b"k", bytes(500)))
    dropped = [0.0, house.dropped_turns()]
    while dropped[-1] > dropped[-2]:
        assert dropped[-1] <= house.turn_count / GARBAGE_PART + dropped[1], "the last round crosses that part"
        dropped.append(house.dropped_turns())
    assert dropped[-1] > 0
    assert house.made.leader.core.housekeeping.space.excess_bytes == 0


# quotas --------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("who", ["a follower", "the leader", "a member that joins"])
@pytest.mark.parametrize("percent_full", [90, 200])
def test_a_smaller_disk_stops_the_growth_and_cuts_nothing(house: House, who: str, percent_full: int) -> None:
    made = house.made
    for machine in made.machines.values():
        machine.core.reconfigure(quota_of_disk(ROOMY))
    small = made.leader if who == "the leader" else made.followers[0]
    if who == "a member that joins":
        made.leader.core.change_members(DemoteMember(small.member.member_id), 1 << 62, lambda _: None)
        made.run_for(1_000)
    small.core.reconfigure(quota_of_disk(small.core.store.size_bytes() * 100 // percent_full))
    if who == "a member that joins":
        house.write(5)
        made.leader.core.change_members(PromoteMember(small.member.member_id), 1 << 62, lambda _: None)
    made.run_for(11_000)
    assert house.dropped_turns() == about(0)
    house.write(8)
    assert house.dropped_turns() == about(8)
    assert [machine.core.housekeeping.no_room for machine in made.machines.values()] == ["", "", ""]


@alone
@pytest.mark.parametrize("percent", [50, 97])
def test_a_lower_size_max_shrinks_the_store_to_its_limit_and_no_further(house: House, percent: int) -> None:
    core = house.made.leader.core
    limit_bytes = core.store.size_bytes() * percent // 100
    core.reconfigure(replace(OPTIONS, store_bytes_max=limit_bytes * 100 // 80))
    house.made.run_for(1_000)
    assert house.dropped_turns() == about(40 - 0.4 * percent)
    assert core.store.size_bytes() == pytest.approx(limit_bytes, rel=0.01)
    assert core.housekeeping.no_room == ""


def test_a_lower_size_max_on_a_follower_alone_does_not_shrink_the_store(house: House) -> None:
    house.made.followers[0].core.reconfigure(replace(OPTIONS, store_bytes_max=100_000))
    house.made.run_for(1_000)
    assert house.dropped_turns() == 0


def test_the_log_for_a_slow_follower_costs_no_readings_and_stops_no_writes(house: House) -> None:
    made = house.made
    for machine in made.machines.values():
        machine.core.reconfigure(replace(OPTIONS, store_bytes_max=MIB))
    made.followers[0].workers.is_stalled = True
    house.write(50)
    assert house.dropped_turns() == 0


# the store's own growth ----------------------------------------------------------------------------------


@pytest.mark.parametrize("is_leader_small", [True, False])
def test_readings_fill_the_smallest_disk_and_then_replace_the_oldest(is_leader_small: bool) -> None:
    with cluster(options=SMALL) as made:
        leader = made.elect()
        small = leader if is_leader_small else made.followers[0]
        give_disk(small, DISK_BYTES)
        for turn in range(100):
            write_turn(made, turn)
            assert refusal_text(small.core.housekeeping.space) == ""
        assert made.leader is leader
        assert 1 < small.core.store.size_bytes() / (DISK_BYTES - MIB) < 1.2, (
            "over the limit by two checkpoints at most"
        )
        assert times_of(small, "t")[0] > 0


@alone
@pytest.mark.parametrize(("free_bytes", "is_urgent"), [(LOW, False), (MIB // 4 + 80_000, True)])
def test_a_drop_costs_a_checkpoint_only_near_the_floor(
    house: House, free_bytes: int, is_urgent: bool
) -> None:
    leader = house.made.leader
    house.leave_free(leader, free_bytes)
    house.write(3)
    index = leader.core.state.position.index
    house.checkpoint()
    house.write(3)
    house.made.run_for(60_000)
    assert times_of(leader, "t")[0] > 0
    assert leader.core.housekeeping.checkpoints.latest.index == index + is_urgent


@alone
@pytest.mark.parametrize("when", ["before the checkpoint", "before the drop"])
def test_a_store_does_not_outgrow_its_disk_by_restarts(house: House, when: str) -> None:
    house.leave_free(house.made.leader, LOW)
    house.write(1)
    house.checkpoint()
    for _ in range(5):
        house.write(4)
        leader = house.made.leader
        if when == "before the drop":
            leader.core.retention.keeper._job.step = lambda: None
            house.checkpoint()
        house.restart(leader)
        house.checkpoint()
    assert house.dropped_turns() == about(21)


def test_a_disk_that_readings_have_filled_takes_writes_again_with_drop_oldest_and_loses_nothing_yet() -> None:
    with cluster(size=1, options=replace(SMALL, when_full=REFUSE)) as made:
        leader = made.elect()
        fill_disk(made)
        count = len(times_of(leader, "t"))
        leader.core.reconfigure(SMALL)
        made.run_for(5_000)
        assert leader.core.housekeeping.no_room == ""
        assert len(times_of(leader, "t")) == count


# members and versions ------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "steps", sampled(permutations(["checkpoint", "promote", "restart"]), every=2), ids="-".join
)
def test_the_history_that_a_node_gets_before_its_vote_is_no_growth(
    house: House, steps: tuple[str, ...]
) -> None:
    made = house.made
    new = made.followers[0]
    made.leader.core.change_members(DemoteMember(new.member.member_id), 1 << 62, lambda _: None)
    made.run_for(1_000)
    house.leave_free(new, LOW)
    house.checkpoint()
    house.write(10)
    for step in steps:
        made.run_for(1_000)
        if step == "checkpoint":
            house.checkpoint()
        elif step == "promote":
            made.leader.core.change_members(PromoteMember(new.member.member_id), 1 << 62, lambda _: None)
        else:
            new = house.restart(new)
    made.run_for(1_000)
    assert new.core.role is Role.FOLLOWER
    assert house.dropped_turns() == 0
    house.write(5)
    assert house.dropped_turns() == about(5)


def test_voters_that_checkpoint_at_different_times_cause_one_drop_for_one_arrival(house: House) -> None:
    machines = list(house.made.machines.values())
    for machine in machines:
        house.leave_free(machine, LOW)
    for machine in machines * 3:
        house.write(2)
        machine.core.checkpoint(lambda _: None)
        house.made.run_for(300)
    assert house.dropped_turns() == about(18)


@pytest.mark.parametrize("house", [2], indirect=True)
@pytest.mark.parametrize("is_met", [True, False])
def test_a_restarted_leader_ignores_a_request_that_its_last_drop_may_have_met(
    house: House, is_met: bool
) -> None:
    """The request is that of version 0.3 too, which names its checkpoint."""
    made = house.made
    before_drop = made.leader.core.state.position.index
    submit(made, made.leader, drop_readings([Drop("greenhouse", "t", 1_000_000)]), put_key(b"k", b"v"))
    house.checkpoint()
    for machine in list(made.machines.values()):
        house.restart(machine)
    index = before_drop if is_met else made.followers[0].core.housekeeping.checkpoints.latest.index
    request = peer_pb2.ClockSample(disk_excess_bytes=7_000, checkpoint_index=index)
    made.leader.core.on_clock_sample(made.followers[0].member.member_id, request)
    made.leader.core.scheduler.wake_all()
    assert house.dropped_turns() == about(1 if is_met else 2)


@alone
def test_a_store_with_the_records_of_version_0_3_opens_and_keeps_its_size(house: House) -> None:
    leader = house.made.leader
    mark = bytes.fromhex("02 0000000000000001 0000000000001000 0000000000001000")
    records = [("meta", b"disk", mark), ("meta", b"dropped", bytes.fromhex("01 0000000000000007"))]
    leader.core.store.commit(StoreBatch(position=leader.core.store.checkpoint(), puts=records))
    house.leave_free(leader, LOW)
    house.restart(leader)
    assert house.dropped_turns() == about(0)
    house.write(5)
    assert house.dropped_turns() == about(5)


def test_the_record_has_its_golden_bytes_and_counts_for_its_own_member_only() -> None:
    golden = bytes.fromhex("03 0000000000000007 0000000000100000")
    kept = KeptSize(MemberId(7), golden, store_bytes=5 * MIB, last_index=0)
    kept.note_space(0, is_full=True)
    assert kept.begin_checkpoint(0) == ("meta", b"disk", golden)
    for member, stored in ((8, golden), (7, b"\x04" + golden[1:]), (7, golden[:-1])):
        assert KeptSize(MemberId(member), stored, store_bytes=5 * MIB, last_index=0).size_bytes == 5 * MIB


# the owner is told ---------------------------------------------------------------------------------------


@alone
@pytest.mark.parametrize("limit", ["disk", "quota"])
def test_the_alarm_targets_hear_once_that_new_readings_replace_old_ones(house: House, limit: str) -> None:
    made = house.made
    core = made.leader.core
    report_own_problems(made.leader)
    submit(made, made.leader, set_alarm_target(PHONE))
    if limit == "disk":
        house.leave_free(made.leader, LOW)
    else:
        core.reconfigure(quota_of_disk(core.store.size_bytes()))
    for _ in range(2):
        house.write(2)
        house.checkpoint()
        house.checkpoint()
        made.run_for(80_000)
    ((text, is_problem),) = notifications(made)
    assert is_problem
    assert "new readings replace the oldest on all nodes" in text
    core.reconfigure(OPTIONS)
    house.leave_free(made.leader, ROOMY)
    made.run_for(80_000)
    assert [is_problem for _, is_problem in notifications(made)] == [True, False]


@alone
@pytest.mark.parametrize("limit", ["disk", "quota"])
def test_deleting_series_ends_the_problem_of_a_full_store_without_further_writes(
    house: House, limit: str
) -> None:
    made = house.made
    core = made.leader.core
    if limit == "disk":
        house.leave_free(made.leader, LOW)
    else:
        core.reconfigure(quota_of_disk(core.store.size_bytes()))
    house.write(2)
    house.dropped_turns()
    space = core.housekeeping.space
    assert quota_problem(space) or low_disk_problem(space)
    submit(made, made.leader, delete_series("*", "*"))
    made.run_for(1_100)
    space = core.housekeeping.space
    assert (quota_problem(space), low_disk_problem(space)) == ("", "")


@alone
def test_a_delete_is_checkpointed_when_the_disk_gets_low_afterwards(house: House) -> None:
    made = house.made
    core = made.leader.core
    submit(made, made.leader, delete_series("*", "*"))
    deleted_index = core.state.position.index
    made.run_for(2_000)
    assert core.housekeeping.checkpoints.latest.index < deleted_index
    house.leave_free(made.leader, LOW)
    made.run_for(100)
    assert core.housekeeping.checkpoints.latest.index >= deleted_index


@alone
def test_a_delete_is_checkpointed_after_a_pause_in_which_the_disk_got_low(house: House) -> None:
    made = house.made
    core = made.leader.core
    house.leave_free(made.leader, LOW)
    submit(made, made.leader, delete_series("first", "*"))
    house.leave_free(made.leader, ROOMY)
    submit(made, made.leader, delete_series("second", "*"))
    house.leave_free(made.leader, LOW)
    assert core.housekeeping.checkpoints.latest.index < core.state.position.index
    made.run_for(500)
    assert core.housekeeping.checkpoints.latest == core.state.position


def test_a_leader_that_steps_down_between_two_drops_frees_the_space_of_the_first(house: House) -> None:
    made = house.made
    core = made.leader.core
    core.reconfigure(replace(OPTIONS, store_bytes_max=core.store.size_bytes() // 2, when_full=REFUSE))
    made.run_for(2_000)
    core.retention.keeper._work.proposed_index = 1 << 62
    submit(made, made.leader, drop_readings([("greenhouse", "t", made.clock.wall_ns())]))
    assert core.housekeeping.checkpoints.latest != core.state.position
    for other in made.followers:
        made.disconnect(core.me.member_id, other.member.member_id)
    made.run_for(5_000)
    assert core.housekeeping.checkpoints.latest == core.state.position


@alone
def test_many_deletes_in_a_full_store_cause_one_checkpoint_a_second(house: House) -> None:
    made = house.made
    core = made.leader.core
    house.leave_free(made.leader, LOW)
    house.write(2)
    house.dropped_turns()
    before = core.events.counts["checkpointed"]
    # A delete of a span takes one entry for each series.
    for number in range(20):
        submit(made, made.leader, delete_series(f"sensor-{number}", "*"))
        made.run_for(10)
    last_delete_index = core.state.position.index
    made.run_for(1_000)
    assert core.events.counts["checkpointed"] - before == 2
    assert core.housekeeping.checkpoints.latest.index >= last_delete_index


def test_the_quota_of_a_member_without_a_vote_drops_nothing_and_is_no_problem(house: House) -> None:
    core = house.made.followers[0].core
    house.made.leader.core.change_members(DemoteMember(core.me.member_id), 1 << 62, lambda _: None)
    house.made.run_for(1_000)
    core.reconfigure(quota_of_disk(core.store.size_bytes()))
    house.write(5)
    assert house.dropped_turns() == 0
    assert "quota_reached" not in {
        one.code for one in own_problems(core, Serving(house.made.followers[0])) if one.text
    }  # type: ignore[arg-type]
