"""The serving node and its lease, in a simulated network with a simulated clock."""

from __future__ import annotations

import os

import pytest
from msgspec.structs import replace

from appliance.replication.scheduler import NEVER, SLACK_NS
from appliance.replication.serving.interfaces import Duty
from appliance.replication.serving.keeper import DISK_STALL_NS, LISTEN_NS, POLL_EVERY_NS
from appliance.replication.serving.lease_reports import REPORT_EVERY_NS
from appliance.state.settings.operations import delete_address, set_address, set_broker
from raftberry.internal.v1.settings_pb2 import BrokerSwitches
from tests.replication.serving.world import ADDRESS, Machine, World
from tests.tiers import sampled

SEEDS = range(int(os.environ.get("RAFTBERRY_TEST_LEASE_SEEDS", "8")))
"""The schedules for each size of cluster. Set the variable to try more."""

BROKER_ON = set_broker(BrokerSwitches(is_on=True))


def holder_of(world: World) -> Machine:
    [holder] = world.holders()
    assert world.learned[holder.segment] is holder
    assert holder.keeper.duty.is_serving
    return holder


def others_of(world: World, holder: Machine) -> list[Machine]:
    return [one for one in world.machines if one is not holder]


def serving_of(world: World) -> list[Machine]:
    return [one for one in world.machines if one.is_running and one.keeper.duty.is_serving]


def announcers_of(world: World) -> list[Machine]:
    awake = [one for one in world.machines if one.is_awake]
    return [one for one in awake if one.keeper.has_shared_name(is_leading=one is world.leader)]


def serves_alone(world: World, machine: Machine) -> None:
    assert serving_of(world) == announcers_of(world) == [machine]


def keeps(machine: Machine) -> None:
    assert machine.has_address


def test_without_address_and_broker_nothing_is_written_sent_or_timed() -> None:
    world = World(3)
    world.run(10)
    assert world.log == []
    assert [one.scheduler.next_run_ns for one in world.machines] == [NEVER] * 3


@pytest.mark.parametrize("has_address", [False, True])
def test_a_node_looks_often_only_while_a_time_out_is_near(has_address: bool) -> None:
    world = World(3).with_address() if has_address else World(3).with_broker()
    world.run(3)
    [serving] = serving_of(world)
    other = others_of(world, serving)[0]
    pauses_ns: list[int] = []

    def note_pause() -> None:
        pauses_ns.append(other.scheduler.next_run_ns - world.now_ns)

    world.run(2, note_pause)
    assert max(pauses_ns) == REPORT_EVERY_NS + SLACK_NS
    serving.cut_power()
    cut_ns = world.now_ns
    while other.keeper._reports.others(in_ns=POLL_EVERY_NS) == other.keeper._reports.others():
        assert world.now_ns - cut_ns < 100 * REPORT_EVERY_NS, "the report never times out"
        world.run(0.05, note_pause)
    assert pauses_ns[-1] <= POLL_EVERY_NS


@pytest.mark.parametrize("excess_ns", [0, 1])
def test_a_stall_counts_from_the_look_that_was_planned(excess_ns: int) -> None:
    world = World(3).with_broker()
    world.run(3)
    keeper = world.machines[0].keeper
    world.now_ns = keeper._job.due_ns + LISTEN_NS + excess_ns
    world.machines[0].run_jobs()
    assert (keeper._listen_until_ns > world.now_ns) == bool(excess_ns)


@pytest.mark.parametrize("seed", SEEDS[:4])
@pytest.mark.slow
def test_without_an_address_the_broker_and_the_name_stay_through_elections(seed: int) -> None:
    world = World(3, seed).with_broker()
    [serving] = serving_of(world)
    written = list(world.log)
    for other in 2 * others_of(world, serving):
        world.leader = other
        world.run(3, lambda: serves_alone(world, serving))
        other.cut_power()
        world.run(3, lambda: serves_alone(world, serving))
        other.start()
    assert world.log == written
    leader = world.leader = others_of(world, serving)[0]
    world.log.append(set_broker(BrokerSwitches()))
    world.run(1)
    assert (serving_of(world), announcers_of(world)) == ([], [leader])


@pytest.mark.parametrize(("fault", "seconds"), [("power", 3), ("hang", 3), ("disk", 0.5), ("leave", 0.5)])
def test_without_an_address_a_node_that_is_not_well_is_replaced(fault: str, seconds: float) -> None:
    world = World(3).with_broker()
    [first] = serving_of(world)
    leader = world.leader = others_of(world, first)[-1]
    first.is_running = fault != "power"
    first.is_hanging = fault == "hang"
    first.commit_busy_ns = DISK_STALL_NS if fault == "disk" else 0
    if fault == "leave":
        first.keeper.leave()
        assert first.keeper.awaits_successor
    world.run(seconds)
    assert (leader.keeper.duty, announcers_of(world)) == (Duty(True, 2), [leader])
    assert not (first.is_awake and first.keeper.awaits_successor)


@pytest.mark.parametrize("seed", SEEDS[:4])
def test_without_an_address_the_broker_returns_to_its_node_after_a_power_cut_of_all(seed: int) -> None:
    world = World(3, seed).with_broker()
    [serving] = serving_of(world)
    for machine in world.machines:
        machine.start()
    world.leader = others_of(world, serving)[0]
    world.run(2)
    assert (serving_of(world), serving.keeper.duty) == ([serving], Duty(True, 2))


@pytest.mark.parametrize("has_address", [False, True])
def test_a_member_without_a_vote_serves_only_while_no_voter_can(has_address: bool) -> None:
    world = World(3)
    copy, *voters = world.machines
    world.members[copy.me.member_id] = replace(copy.member, is_voter=False)
    if has_address:
        world.with_address()
    [serving] = serving_of(world.with_broker())
    world.leader = serving
    serving.keeper.leave()
    world.run(1)
    assert serving_of(world) == [one for one in voters if one is not serving]
    for voter in voters:
        voter.cut_power()
    world.run(8)
    assert serving_of(world) == [copy]
    for voter in voters:
        voter.start()
    world.run(5)
    assert serving_of(world) in ([voters[0]], [voters[1]])


@pytest.mark.parametrize("has_address", [False, True])
def test_a_node_without_the_brokers_port_serves_only_while_no_other_can(has_address: bool) -> None:
    world = (World(3).with_address() if has_address else World(3)).with_broker()
    [first] = serving_of(world)
    second, third = others_of(world, first)
    first.keeper.closed_port_count = second.keeper.closed_port_count = 1
    world.run(3)
    serves_alone(world, third)
    assert world.holders() == [third] * has_address
    third.keeper.closed_port_count = 1
    world.run(10, lambda: serves_alone(world, third))
    third.keeper.closed_port_count = 2
    second.keeper.closed_port_count = 0
    world.run(3)
    serves_alone(world, second)


@pytest.mark.parametrize("has_address", [False, True])
def test_a_node_with_the_brokers_port_stands_in_first(has_address: bool) -> None:
    world = (World(5).with_address() if has_address else World(5)).with_broker()
    [named] = serving_of(world)
    without_port, *dead, with_port = others_of(world, named)
    without_port.keeper.closed_port_count = 1
    for machine in (named, *dead):
        machine.cut_power()
    world.run(12)
    assert serving_of(world) == [with_port]


def test_a_named_node_serves_without_a_majority_and_stands_in_after_a_restart() -> None:
    world = World(3)
    world.log.append(BROKER_ON)
    world.run(2)
    leader = world.leader
    assert leader is not None
    for other in others_of(world, leader):
        other.cut_power()
    world.run(10)
    assert leader.keeper.duty == Duty(True, 1)
    leader.start()
    world.run(3)
    assert leader.keeper.duty == Duty(True, 0)


@pytest.mark.parametrize(("size", "is_leader_left"), [(3, False), (5, False), (5, True)])
def test_without_an_address_one_node_of_a_minority_serves(size: int, is_leader_left: bool) -> None:
    world = World(size)
    world.log.append(BROKER_ON)
    world.run(2)
    assert world.leader is not None
    machines = [world.leader, *others_of(world, world.leader)]
    left = machines[: size // 2] if is_leader_left else machines[-(size // 2) :]
    for machine in machines:
        if machine not in left:
            machine.cut_power()
    world.run(8)
    assert [one for one in left if one.keeper.duty.is_serving] == left[:1]
    for machine in machines:
        if machine not in left:
            machine.start()
    world.run(4, lambda: _serves(left[0]))
    serves_alone(world, left[0])
    assert left[0].keeper.duty.epoch


def _serves(machine: Machine) -> None:
    assert machine.keeper.duty.is_serving


def test_without_an_address_a_follower_serves_while_the_others_hang() -> None:
    world = World(3)
    world.log.append(BROKER_ON)
    world.run(2)
    assert world.leader is not None
    *hanging, last = world.leader, *others_of(world, world.leader)
    for machine in hanging:
        machine.is_hanging = True
    world.run(8)
    assert last.keeper.duty == Duty(True, 0)


def test_without_an_address_a_follower_stands_in_only_while_it_runs_and_is_cut_off() -> None:
    world = World(3)
    world.log.append(BROKER_ON)
    world.run(2)
    assert world.leader is not None
    follower = others_of(world, world.leader)[0]
    follower.is_hanging = True
    follower.segment = 1
    world.run(20)
    follower.is_hanging = False
    world.run(2)
    assert follower.keeper.duty == Duty()
    world.run(4)
    assert follower.keeper.duty == Duty(True, 0)
    follower.segment = 0
    world.run(0.5)
    assert follower.keeper.duty == Duty()


def test_listeners_hear_of_each_change_before_the_address_is_set() -> None:
    world = World(1)
    [only] = world.machines
    heard: list[tuple[Duty, bool]] = []
    only.keeper.listeners.append(lambda: heard.append((only.keeper.duty, only.has_address)))
    world.with_address()
    assert heard[-1] == (Duty(True, 1), False)
    world.log.append(BROKER_ON)
    world.run(5)
    assert heard[-2:] == [(Duty(True, 1), False), (Duty(True, 2), True)]


@pytest.mark.parametrize("seed", SEEDS[:4])
@pytest.mark.slow
def test_elections_and_the_death_of_another_node_move_and_write_nothing(seed: int) -> None:
    world = World(3, seed).with_address()
    holder = holder_of(world)
    written = list(world.log)
    for _ in range(5):
        world.depose()
        world.run(3, lambda: keeps(holder))
    for other in others_of(world, holder):
        other.cut_power()
        world.run(8, lambda: keeps(holder))
    for other in others_of(world, holder):
        other.start()
    world.run(8, lambda: keeps(holder))
    assert world.log == written
    assert sum(one.taken_count for one in world.machines) == 1


@pytest.mark.parametrize("size", [3, 5, 7])
@pytest.mark.parametrize("seed", SEEDS[:4])
def test_another_node_answers_within_five_seconds_of_each_power_cut(size: int, seed: int) -> None:
    world = World(size, seed).with_address()
    for _ in range(size - 1):
        holder_of(world).cut_power()
        world.run(5, lambda: _at_most_one(world))
        assert bool(holder_of(world).keeper.duty.epoch) == bool(world.majority())


def _at_most_one(world: World) -> None:
    assert len(world.holders()) <= 1


def test_the_last_of_seven_nodes_answers_within_five_seconds() -> None:
    world = World(7).with_address()
    last = others_of(world, holder_of(world))[-1]
    for machine in others_of(world, last):
        machine.cut_power()
    world.run(5)
    assert holder_of(world) is last


@pytest.mark.parametrize("seed", SEEDS[:4])
def test_a_holder_that_wakes_from_a_hang_does_not_take_the_address_back(seed: int) -> None:
    world = World(3, seed).with_address()
    hanging = holder_of(world)
    hanging.is_hanging = True
    world.run(5)
    successor = holder_of(world)
    hanging.is_hanging = False
    world.run(5, lambda: keeps(successor))
    assert hanging.taken_count == 1
    assert hanging.keeper.duty == Duty()


def test_a_holder_that_wakes_without_a_majority_does_not_renew_its_expired_lease() -> None:
    world = World(3).with_address()
    hanging = holder_of(world)
    dead, last = others_of(world, hanging)
    dead.cut_power()
    hanging.is_hanging = True
    world.run(8)
    hanging.is_hanging = False
    world.run(5, lambda: keeps(last))
    assert (holder_of(world), hanging.taken_count) == (last, 1)


def test_a_leader_that_wakes_from_a_short_hang_leaves_the_holder_alone() -> None:
    world = World(3).with_address()
    holder = holder_of(world)
    leader = others_of(world, holder)[0]
    leader.is_hanging = True
    world.run(2.6)
    leader.is_hanging = False
    world.leader = leader
    world.run(5, lambda: keeps(holder))
    assert holder.keeper.duty == Duty(True, 1)


def test_a_holder_that_leaves_has_a_successor_at_once() -> None:
    world = World(3).with_address()
    leaving = holder_of(world)
    leaving.keeper.leave()
    assert leaving.keeper.awaits_successor
    world.run(0.4)
    assert not leaving.keeper.awaits_successor
    assert holder_of(world) is not leaving


def test_a_node_that_has_stepped_aside_holds_nothing() -> None:
    world = World(1).with_address()
    only = holder_of(world)
    only.keeper.stop()
    world.run(10)
    assert (world.holders(), only.keeper.duty) == ([], Duty())


def test_a_holder_whose_disk_stalls_is_replaced() -> None:
    world = World(3).with_address()
    stalled = holder_of(world)
    stalled.commit_busy_ns = DISK_STALL_NS - 1
    world.run(2, lambda: keeps(stalled))
    stalled.commit_busy_ns = DISK_STALL_NS
    world.run(1)
    assert holder_of(world) is not stalled


def test_a_node_without_the_unit_says_so_and_is_never_named() -> None:
    world = World(3)
    for machine in world.machines[:2]:
        machine.has_unit = False
    first, _, last = world.with_address().machines
    assert holder_of(world) is last
    assert first.keeper.problem() == f"address: this node cannot hold {ADDRESS}: no unit"
    assert last.keeper.refusal_reasons() == {"pi-1": "no unit", "pi-2": "no unit"}
    last.cut_power()
    world.run(10)
    assert world.holders() == []
    assert first.settings.serving.member_id == last.me.member_id


def in_new_subnet(size: int) -> World:
    """Return a cluster with a broker, whose nodes have restarted and cannot hold its address."""
    world = World(size).with_address()
    world.log.append(BROKER_ON)
    world.run(1)
    for machine in world.machines:
        machine.has_unit = False
        machine.cut_power()
        machine.start()
    return world


@pytest.mark.parametrize("size", [1, 3])
@pytest.mark.slow
def test_one_node_serves_while_no_node_can_hold_the_address(size: int) -> None:
    world = in_new_subnet(size)
    world.run(7)
    [serving] = serving_of(world)
    for _ in range(3):
        world.depose()
        world.run(3, lambda: serves_alone(world, serving))
    assert serving.keeper.duty.epoch == serving.settings.epoch
    assert f"no node holds {ADDRESS}, and none can" in serving.keeper.problem()
    written = list(world.log)
    world.run(10)
    assert world.log == written
    able = world.machines[0] if serving is world.machines[-1] else world.machines[-1]
    able.has_unit = True
    world.run(4)
    assert serving_of(world) == [holder_of(world)] == [able]
    assert able.keeper.problem() == ""


def test_the_last_node_stands_in_although_it_cannot_hold_the_address() -> None:
    world = in_new_subnet(3)
    world.run(2)
    last = next(one for one in world.machines if one.me.member_id != one.settings.serving.member_id)
    for machine in others_of(world, last):
        machine.cut_power()
    world.run(12)
    assert last.keeper.duty == Duty(True, 0)
    assert last.keeper.problem().endswith("no unit")


def test_a_leader_that_cannot_hold_the_address_leaves_the_broker_to_the_holder() -> None:
    world = World(3).with_address()
    world.log.append(BROKER_ON)
    holder = holder_of(world)
    leader = world.leader = others_of(world, holder)[0]
    leader.has_unit = False
    world.run(10)
    leader.is_hanging = True
    world.run(6)
    leader.inbox.clear()
    leader.is_hanging = False
    world.leader = leader
    world.run(5, lambda: keeps(holder))
    assert serving_of(world) == [holder]


@pytest.mark.slow
def test_a_restored_cluster_serves_without_its_address_and_still_asks_for_it() -> None:
    world = in_new_subnet(3)
    former = world.machines[world.machines[0].settings.serving.member_id - 1]
    former.cut_power()
    del world.members[former.me.member_id]
    world.has_stranger = True
    world.run(10)
    serving = serving_of(world)
    assert [one.keeper.duty.epoch for one in serving] == [3]
    for machine in world.machines:
        machine.has_unit = True
    world.run(10)
    assert serving_of(world) == serving
    for machine in others_of(world, former):
        machine.start()
    world.run(10)
    assert serving_of(world) == serving
    assert sum(one.taken_count for one in others_of(world, former)) == 0
    world.has_stranger = False
    world.run(3)
    holder = holder_of(world)
    holder.keeper.leave()
    world.run(3)
    assert holder_of(world) is not holder


def test_a_restored_cluster_does_not_take_an_address_that_is_in_use() -> None:
    world = World(3).with_address()
    former = holder_of(world)
    former.cut_power()
    del world.members[former.me.member_id]
    world.has_stranger = True
    world.run(10)
    assert world.holders() == []
    keeper = others_of(world, former)[0].keeper
    assert "another machine (02:00:00:00:00:01)" in keeper.problem()
    assert list(keeper.refusal_reasons().values()) == ["another machine (02:00:00:00:00:01) answers for it"]
    world.has_stranger = False
    world.run(2)
    assert holder_of(world).keeper.problem() == ""


def test_a_fallback_is_named_when_the_majority_returns_with_the_former_holder() -> None:
    world = World(3).with_address()
    last = others_of(world, holder_of(world))[-1]
    for machine in others_of(world, last):
        machine.cut_power()
    world.run(5)
    assert last.keeper.duty == Duty(True, 0)
    for machine in others_of(world, last):
        machine.start()
    world.run(5, lambda: keeps(last))
    assert holder_of(world).keeper.duty == Duty(True, 2)


def test_of_two_holders_that_meet_the_one_of_the_lower_epoch_yields_at_once() -> None:
    world = World(3).with_address()
    cut_off = holder_of(world)
    cut_off.segment = 1
    world.run(20, lambda: keeps(cut_off))
    [successor] = set(world.holders()) - {cut_off}
    world.learned[0] = cut_off
    cut_off.segment = 0
    world.run(0.5, lambda: keeps(successor))
    assert world.holders() == [successor]
    world.run(1)
    assert holder_of(world) is successor


@pytest.mark.parametrize("is_filtered", [False, True])
def test_of_two_holders_of_one_epoch_the_one_with_the_higher_number_yields(is_filtered: bool) -> None:
    world = World(5).with_address()
    lower, higher = others_of(world, holder_of(world))[1:3]
    for machine in set(world.machines) - {lower, higher}:
        machine.cut_power()
    higher.segment = 1
    higher.is_filtered = is_filtered
    world.run(20)
    assert world.holders() == [lower, higher]
    world.learned[0] = higher
    higher.segment = 0
    world.run(8 if is_filtered else 1.5, lambda: keeps(lower))
    assert holder_of(world) is lower


def test_another_address_replaces_the_first_and_a_deleted_one_is_released() -> None:
    world = World(3).with_address()
    holder = holder_of(world)
    world.log.append(set_address("192.0.2.51"))
    world.run(2)
    assert (holder_of(world), holder.taken_count, holder.keeper.address) == (holder, 2, "192.0.2.51")
    world.log.append(delete_address())
    world.run(0.2, lambda: keeps(holder))
    world.run(0.2)
    assert world.holders() == []


def disturb(world: World) -> None:
    """Let something happen to a machine, most often to a holder."""
    rng = world.rng
    machine = rng.choice(world.machines + 2 * world.holders())
    match rng.randrange(9):
        case 0:
            machine.cut_power()
        case 1:
            machine.cut_power()
            machine.start()
        case 2:
            machine.is_hanging = not machine.is_hanging
        case 3:
            machine.has_link = not machine.has_link
        case 4:
            machine.is_filtered = not machine.is_filtered
        case 5:
            for one in world.machines:
                one.segment = rng.randrange(3)
        case 6:
            world.depose()
        case _:
            for one in rng.sample(world.machines, len(world.machines) - rng.randrange(2)):
                one.segment = 0
                one.has_link = True
                one.is_filtered = one.is_hanging = False
                if not one.is_running:
                    one.start()


@pytest.mark.parametrize("size", [2, 3, 5])
@pytest.mark.parametrize("seed", sampled(SEEDS, every=4))
@pytest.mark.slow
def test_after_any_faults_each_segment_comes_to_rest_with_one_holder(size: int, seed: int) -> None:
    world = World(size, seed).with_address()
    for _ in range(5):
        for _ in range(world.rng.randrange(1, 5)):
            disturb(world)
            world.run(world.rng.random() * 4)
        world.run(15)
        at_rest = (world.holders(), len(world.log), [one.taken_count for one in world.machines])
        world.run(4)
        assert (world.holders(), len(world.log), [one.taken_count for one in world.machines]) == at_rest
        alive = [one for one in world.machines if one.is_awake and one.has_link]
        assert sorted(one.segment for one in world.holders()) == sorted({one.segment for one in alive})
        assert all(one.keeper.duty.is_serving for one in world.holders())
        if majority := world.majority():
            [named] = [one for one in majority if one.keeper.duty.is_serving]
            assert named.keeper.duty.epoch == named.settings.epoch
            assert named in world.holders()
            assert world.learned[named.segment] is named


@pytest.mark.parametrize("size", [2, 3, 5])
@pytest.mark.parametrize("seed", sampled(SEEDS, every=4))
@pytest.mark.slow
def test_without_an_address_a_majority_comes_to_rest_with_one_broker(size: int, seed: int) -> None:
    world = World(size, seed).with_broker()
    for _ in range(5):
        for _ in range(world.rng.randrange(1, 5)):
            disturb(world)
            world.run(world.rng.random() * 4)
        world.run(10)
        at_rest = (serving_of(world), len(world.log))
        world.run(3)
        assert (serving_of(world), len(world.log)) == at_rest
        if majority := world.majority():
            [named] = [one for one in majority if one.keeper.duty.is_serving]
            assert named.keeper.duty.epoch == named.settings.epoch
            assert announcers_of(world) == [named]
