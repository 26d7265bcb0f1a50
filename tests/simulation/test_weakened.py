"""A leader with a slow link, disk or apply gives way to a better node, and only to a better one (H55, H56)."""

import random
from collections import Counter

import pytest

from appliance.consensus.fitness import TRANSFERS_PER_HOUR_MAX
from appliance.consensus.link_probe import LinkProber
from appliance.consensus.slow_link import SlowLink
from appliance.model import MemberId
from appliance.node.status.waiting_writes import waiting_problem
from appliance.replication.membership.leadership_transfer import LeadershipTransfer
from appliance.replication.writes import follower_proposals
from appliance.replication.writes.write_path import WritePath
from appliance.state.settings.operations import set_broker
from raftberry.internal.v1.settings_pb2 import BrokerSwitches
from tests.simulation.failure import CheckFailed
from tests.simulation.led_stages import append_large, election_count, led_stage, stall_stores
from tests.simulation.node import Machine
from tests.simulation.schedule import MILLISECOND_NS, SECOND_NS
from tests.simulation.script import calm_world, finish, leader_of, process_of, stop_clients
from tests.simulation.weakened import Weakness, run_weakened
from tests.simulation.world import Mode


def elections_while_weakened(weakness: Weakness, who: str, size: int = 3) -> int:
    with calm_world(size=size, is_tiny=False) as world:
        stop_clients(world)
        leader = leader_of(world)
        follower = next(one for one in world.machines if one is not leader)
        weak = {"leader": [leader], "follower": [follower], "both": [leader, follower], "all": world.machines}
        run_weakened(world, world.machines, weak[who], weakness, random.Random(1))
        finish(world)
        world.run_until(lambda: not any(waiting_problem(process_of(one).core) for one in world.machines))
        return world.counts["weakened_leader_replaced"]


@pytest.mark.parametrize("weakness", Weakness)
def test_a_weak_leader_is_replaced(weakness: Weakness) -> None:
    assert elections_while_weakened(weakness, "leader") == 1


def test_a_leader_whose_link_fails_after_a_probe_in_vain_is_replaced_when_the_next_is_due() -> None:
    with calm_world(is_tiny=False) as world:
        stop_clients(world)
        run_weakened(world, world.machines, world.machines, Weakness.SLOW_SENDING, random.Random(1))
        world.run_for(5 * SECOND_NS)
        run_weakened(world, world.machines, [leader_of(world)], Weakness.SLOW_SENDING, random.Random(1))
        assert world.counts["weakened_leader_replaced"] == world.counts["weakened_in_probe_back_off"] == 1
        finish(world)


def test_a_seed_weakens_its_voters_only_after_a_late_removal(monkeypatch: pytest.MonkeyPatch) -> None:
    writers: list[Machine] = []
    monkeypatch.setattr("tests.simulation.world.run_weakened", lambda _, voters, *__: writers.extend(voters))
    with calm_world(is_tiny=False) as world:
        stop_clients(world)
        leaving = next(one for one in world.machines if one is not leader_of(world))
        world.members._remove(leaving.member_id)
        world._weaken()
        assert writers == [one for one in world.machines if one is not leaving]


def alarms_while_the_leader_is_weak(weakness: Weakness) -> None:
    with calm_world(is_tiny=False, mode=Mode.ALARMS) as world:
        world.run_for(3 * SECOND_NS)
        stop_clients(world)
        assert world.alarms is not None
        world._settle_alarms(world.alarms)
        run_weakened(world, world.machines, [leader_of(world)], weakness, random.Random(1))
        finish(world)


@pytest.mark.long
@pytest.mark.parametrize("weakness", [Weakness.SLOW_JOURNAL, Weakness.SLOW_APPLY])
def test_alarms_are_sent_although_the_leader_was_slow(weakness: Weakness) -> None:
    alarms_while_the_leader_is_weak(weakness)


@pytest.mark.long
def test_the_checks_notice_alarms_that_wait_for_apply(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(LeadershipTransfer, "_attempt", lambda *_: None)
    with pytest.raises(CheckFailed, match="healthy_majority_alarms"):
        alarms_while_the_leader_is_weak(Weakness.SLOW_APPLY)


@pytest.mark.long
@pytest.mark.parametrize("weakness", Weakness)
@pytest.mark.parametrize(("who", "size", "count"), [("follower", 3, 0), ("all", 3, 0), ("both", 5, 1)])
def test_only_a_sound_node_takes_over(weakness: Weakness, who: str, size: int, count: int) -> None:
    assert elections_while_weakened(weakness, who, size) == count


@pytest.mark.long
@pytest.mark.parametrize(
    ("owner", "method", "weakness", "who", "check"),
    [
        (SlowLink, "sample", Weakness.SLOW_SENDING, "leader", "healthy_majority_commits"),
        (SlowLink, "sample", Weakness.SLOW_RECEIVING, "leader", "healthy_majority_commits"),
        (LeadershipTransfer, "_attempt", Weakness.HUNG_STORE, "leader", "healthy_majority_commits"),
        (LeadershipTransfer, "_attempt", Weakness.SLOW_JOURNAL, "leader", "healthy_majority_commits"),
        (LeadershipTransfer, "slow_for_ns", Weakness.SLOW_APPLY, "leader", "slow_leader_is_told"),
        (LeadershipTransfer, "slow_for_ns", Weakness.SLOW_JOURNAL, "all", "slow_leader_is_told"),
        (WritePath, "_can_propose", Weakness.CHEAP_CARD, "all", "slow_cards_commit"),
        (WritePath, "delayed_ns", Weakness.SLOW_SENDING, "all", "waiting_is_told"),
    ],
)
def test_the_checks_notice_a_missing_rule(
    monkeypatch: pytest.MonkeyPatch, owner: type, method: str, weakness: Weakness, who: str, check: str
) -> None:
    monkeypatch.setattr(owner, method, lambda *_: 0)
    with pytest.raises(CheckFailed, match=check):
        elections_while_weakened(weakness, who)


# links ---------------------------------------------------------------------------------------------------


def test_a_transfer_asks_a_slow_disk_before_a_follower_that_lacks_the_log() -> None:
    with led_stage() as s:
        leader, slow, behind = s.nodes
        slow.speed.journal_extra_ns = 700 * MILLISECOND_NS
        s.links.uplinks.receiving_rates[behind.station] = 50_000
        append_large(s, 200_000)
        s.wait(15_000)
        s.transfer_leadership(leader, None)
        s.until(lambda: s.world.leader() is slow, "elected", within_ms=3_000)


@pytest.mark.parametrize(
    ("leader_kbit", "others_kbit", "count"),
    [(50, 100_000, 1), (3_000, 100_000, 1), (200, 200, 0), (5_000, 5_000, 0), (3_000, 6_000, 0)],
)
def test_a_leader_gives_way_within_one_large_entry_if_other_links_are_far_quicker(
    leader_kbit: int, others_kbit: int, count: int
) -> None:
    with led_stage() as s:
        s.links.uplinks.bits_per_second = 1_000 * others_kbit
        s.links.uplinks.sending_rates[s.nodes[0].station] = 1_000 * leader_kbit
        append_large(s, 4_000_000)
        s.wait(15_000)
        assert election_count(s) == count


def test_a_leader_with_a_slow_link_hands_over_after_a_probe() -> None:
    with led_stage() as s:
        s.links.uplinks.sending_rates[s.nodes[0].station] = 200_000
        append_large(s, 200_000)
        s.wait(8_000)
        assert election_count(s) == 1


def test_a_leader_stays_if_its_link_is_quick_again_at_the_probe() -> None:
    with led_stage() as s:
        s.links.uplinks.sending_rates[s.nodes[0].station] = 200_000
        append_large(s, 200_000)
        s.until(lambda: process_of(s.nodes[0]).core.engine._slow_link._probe_count > 0, "probed")
        s.links.uplinks.lift_limits()
        s.wait(8_000)
        assert election_count(s) == 0


@pytest.mark.parametrize("size", [3, 5])
def test_a_probe_of_equally_slow_links_takes_less_than_a_second_of_each(size: int) -> None:
    with led_stage(size=size) as s:
        sent_bytes: Counter[LinkProber] = Counter()
        send = LinkProber._send

        def count(prober: LinkProber, member: MemberId, number: int, padding: int, *, is_echo: bool) -> None:
            sent_bytes[prober] += padding
            send(prober, member, number, padding, is_echo=is_echo)

        s.patch.setattr(LinkProber, "_send", count)
        s.links.uplinks.bits_per_second = 200_000
        append_large(s, 200_000)
        s.wait(9_000)
        assert process_of(s.nodes[0]).core.engine._slow_link._probe_count == 1
        assert 0 < max(sent_bytes.values()) < 200_000 // 8


def test_a_probe_outlasts_a_lost_packet_between_the_followers() -> None:
    with led_stage() as s:
        leader, first, second = s.nodes
        s.links.uplinks.sending_rates[leader.station] = 200_000
        append_large(s, 200_000)
        s.until(lambda: process_of(leader).core.engine._slow_link._probe_count > 0, "probed")
        s.hold(first, second)
        s.wait(400)
        s.release(first, second)
        s.until(lambda: election_count(s) == 1, "elected", within_ms=4_000)


def test_the_last_frames_of_a_leader_that_has_stepped_down_delay_no_election() -> None:
    with led_stage() as s:
        s.links.uplinks.sending_rates[s.nodes[0].station] = 200_000
        s.stall(s.nodes[0], 2_500)
        append_large(s, 1_000_000)
        s.until(lambda: election_count(s) == 1, "elected", within_ms=5_000)


def test_a_node_gives_way_only_a_few_times_in_an_hour() -> None:
    with led_stage() as s:
        first = s.nodes[0]
        for number in range(TRANSFERS_PER_HOUR_MAX + 1):
            s.links.uplinks.sending_rates[first.station] = 200_000
            append_large(s, 200_000)
            s.wait(8_000)
            assert (leader_of(s.world) is first) == (number == TRANSFERS_PER_HOUR_MAX)
            s.links.uplinks.lift_limits()
            s.wait(1_000)
            s.transfer_leadership(leader_of(s.world), first)
            s.wait(500)


# stores --------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(("seconds", "count"), [(3, 0), (5, 1)])
def test_a_store_may_hold_writes_for_four_seconds(seconds: int, count: int) -> None:
    with led_stage() as s:
        stall_stores(s, s.nodes[:1], seconds)
        s.wait(6_000)
        assert election_count(s) == count


def test_a_hung_store_that_holds_no_writes_deposes_nobody() -> None:
    with led_stage() as s:
        s.nodes[0].speed.store_stalled_until_ns = s.world.schedule.now_ns + 60 * SECOND_NS
        s.checkpoint(s.nodes[0])
        s.wait(12_000)
        assert (election_count(s), waiting_problem(process_of(s.nodes[0]).core)) == (0, "")


def test_a_store_that_hangs_for_a_minute_gives_way_to_nodes_that_once_had_slow_links() -> None:
    with led_stage() as s:
        leader, *followers = s.nodes
        for follower in followers:
            process_of(follower).core.engine._election.abstain()
        stall_stores(s, [leader], 100)
        s.wait(58_000)
        assert election_count(s) == 0
        s.until(lambda: election_count(s) == 1, "elected", within_ms=4_000)


def test_equally_slow_stores_that_stall_in_turn_keep_their_leader() -> None:
    with led_stage() as s:
        for machines in (s.nodes, s.nodes[:1], s.nodes[1:], s.nodes[:1]):
            stall_stores(s, machines, 8)
            s.wait(8_500)
        assert election_count(s) == 0


def test_a_node_whose_store_is_stalled_does_not_take_over_but_leads_if_no_other_can() -> None:
    with led_stage() as s:
        leader, *followers = s.nodes
        stall_stores(s, followers, 10)
        s.wait(4_500)
        s.transfer_leadership(leader, followers[0])
        s.wait(100)
        assert election_count(s) == 0
        s.crash(leader)
        s.until(lambda: election_count(s) == 1, "elected", within_ms=1_500)


@pytest.mark.parametrize("size", [3, 5])
def test_a_stalled_node_with_the_longest_log_leads_until_a_sound_one_has_that_log(size: int) -> None:
    with led_stage(size=size) as s:
        leader, sound, *others = s.nodes
        stall_stores(s, others, 100)
        s.cut(leader, sound)
        s.propose(leader, 1)
        s.wait(5_000)
        s.crash(leader)
        s.until(lambda: s.world.leader() is sound, "elected", within_ms=15_000)
        call = s.put(sound)
        s.wait(5_000)
        assert (call.outcome, election_count(s)) == ("ok", 2)


@pytest.mark.parametrize("sound_number", [1, 2])
def test_a_leader_on_a_slow_link_finds_the_successor_whose_store_works(sound_number: int) -> None:
    with led_stage() as s:
        stall_stores(s, [s.nodes[3 - sound_number]], 100)
        s.links.uplinks.sending_rates[s.nodes[0].station] = 200_000
        append_large(s, 1_000_000)
        s.wait(12_000)
        assert (leader_of(s.world), election_count(s)) == (s.nodes[sound_number], 1)


def test_requests_that_all_successors_refuse_are_no_transfers() -> None:
    with led_stage() as s:
        stall_stores(s, s.nodes[1:], 45)
        s.links.uplinks.sending_rates[s.nodes[0].station] = 200_000
        append_large(s, 2_000_000)
        s.wait(44_000)
        assert election_count(s) == 0
        s.until(lambda: election_count(s) == 1, "elected", within_ms=15_000)


def test_a_transfer_tries_each_follower() -> None:
    with led_stage(size=5) as s:
        process = process_of(s.nodes[0])
        first_choices = process.core.engine.transfer_candidates()[:2]
        stall_stores(s, [machine for machine in s.nodes if machine.member_id in first_choices], 100)
        s.wait(4_500)
        for _ in range(3):
            process.call(lambda: process.core.membership.leadership_transfer.on_request(""))
            s.wait(600)
        assert election_count(s) == 1


def test_the_broker_leaves_a_node_whose_store_hangs() -> None:
    with led_stage() as s:
        first, *others = s.nodes
        s.propose_operation(first, set_broker(BrokerSwitches(is_on=True)))
        s.until(lambda: process_of(first).core.serving.duty.is_serving, "served")
        stall_stores(s, [first], 100)
        s.wait(25_000)
        assert process_of(first).core.serving.duty.is_serving
        s.until(lambda: any(process_of(one).core.serving.duty.is_serving for one in others), "served")


# the problem ---------------------------------------------------------------------------------------------


def test_a_write_that_no_majority_stores_is_a_problem_even_after_its_caller_has_left() -> None:
    with led_stage() as s:
        leader, stalled, absent = s.nodes
        core = process_of(leader).core
        s.crash(absent)
        s.wait(5_000)
        s.stall(stalled, 11_000)
        s.put(leader, patience_ms=1_000)
        s.wait(9_900)
        assert not waiting_problem(core)
        s.wait(200)
        assert "for 10 s: no majority has stored them (missing: node-2, node-3)" in waiting_problem(core)
        s.wait(2_000)
        assert not waiting_problem(core)


def test_callers_that_give_up_early_and_try_again_make_a_problem_until_one_succeeds() -> None:
    with led_stage() as s:
        leader, follower, _ = s.nodes
        core = process_of(follower).core
        s.hold(follower, leader)
        for second in range(12):
            s.put(follower, patience_ms=500)
            assert bool(waiting_problem(core)) == (second >= 10)
            s.wait(1_000)
        s.release(follower, leader)
        s.put(follower)
        s.wait(500)
        s.put(follower)
        assert not waiting_problem(core)


def test_refusals_of_a_leader_with_a_full_queue_are_a_problem_until_the_retries_end() -> None:
    with led_stage() as s:
        follower = s.nodes[1]
        s.patch.setattr(follower_proposals, "PROPOSALS_PENDING_MAX", 0)
        for _ in range(3):
            assert not waiting_problem(process_of(follower).core)
            s.put(follower)
            s.wait(6_000)
        assert waiting_problem(process_of(follower).core)
        s.wait(5_000)
        assert not waiting_problem(process_of(follower).core)
