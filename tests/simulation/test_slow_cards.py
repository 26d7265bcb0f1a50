"""Slow is not dead: a cluster on cheap SD cards elects a leader and keeps it, and a hung card is still left at once."""

import random

import pytest

from appliance.consensus.fitness import TRANSFERS_PER_HOUR_MAX
from appliance.replication.membership.leadership_transfer import LeadershipTransfer
from appliance.state.operations import put_key
from tests.simulation.backlogs import build_backlog, problem, slow_journals, write_for
from tests.simulation.led_stages import election_count, led_stage
from tests.simulation.node import Machine
from tests.simulation.script import Stage, leader_of, process_of


def use_cheap_cards(machines: list[Machine], seed: int = 0) -> None:
    for number, machine in enumerate(machines):
        machine.rng.seed(f"{seed} {number}")
        machine.speed.is_cheap_card = True


def term_of(s: Stage) -> int:
    return max(machine.process.core.engine.term for machine in s.nodes if machine.process)


def is_led(s: Stage) -> bool:
    leader = s.world.leader()
    return leader is not None and process_of(leader).core.engine.has_committed_in_term


@pytest.mark.parametrize("size", [2, 3, 5])
def test_cheap_cards_keep_their_leader_and_store_each_write(size: int) -> None:
    with led_stage(size=size) as s:
        term = term_of(s)
        use_cheap_cards(s.nodes)
        calls = []
        for number in range(70):
            calls.append(s.put(s.nodes[number % size], patience_ms=12_000))
            s.wait(700)
        s.wait(12_000)
        assert ({call.outcome for call in calls}, term_of(s)) == ({"ok"}, term)
        assert "no quicker node can take over" in problem(s)


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize(("size", "returning"), [(3, 3), (3, 2), (5, 5)])
def test_cheap_cards_elect_a_leader_after_a_power_cut(size: int, returning: int, seed: int) -> None:
    with led_stage(size=size) as s:
        s.crash(*s.nodes)
        use_cheap_cards(s.nodes, seed)
        s.start(*s.nodes[:returning])
        s.until(lambda: is_led(s), "elected", within_ms=12_000)
        write_for(s, 8)
        assert election_count(s) == 1


def test_a_node_does_not_campaign_while_its_vote_waits_behind_another_commit() -> None:
    with led_stage() as s:
        leader, candidate, voter = s.nodes
        term, log = term_of(s), process_of(voter).core.log
        slow_journals([candidate], 1_200)
        slow_journals([voter], 1_900)
        s.crash(leader)
        s.wait(2)
        s.stand(candidate)
        s.until(lambda: not process_of(candidate).core.log.is_vote_durable, "stood")
        # The voter learns the term from a refusal, so that its vote needs a second commit.
        s.stand(voter)
        s.until(lambda: log.term > term, "adopted")
        s.until(lambda: is_led(s), "elected")
        assert (leader_of(s.world), term_of(s)) == (candidate, term + 1)


def hang_leader(s: Stage) -> None:
    s.stall(s.nodes[0], 60_000)
    s.put(s.nodes[0])


def assert_steps_down_after(s: Stage, milliseconds: int) -> None:
    engine = process_of(s.nodes[0]).core.engine
    s.wait(milliseconds - 200)
    assert engine.is_leader
    s.wait(400)
    assert not engine.is_leader


@pytest.mark.parametrize(("others_ms", "after_ms"), [(0, 2_000), (400, 2_000), (1_000, 4_000)])
def test_a_leader_with_a_hung_card_steps_down_once_a_follower_is_far_quicker(
    others_ms: int, after_ms: int
) -> None:
    with led_stage() as s:
        slow_journals(s.nodes[1:], others_ms)
        hang_leader(s)
        assert_steps_down_after(s, after_ms)
        s.until(lambda: is_led(s), "elected", within_ms=1_100 + 4 * others_ms)


def test_one_sound_follower_is_enough_to_leave_a_hung_card() -> None:
    with led_stage() as s:
        build_backlog(s, [s.nodes[1]])
        hang_leader(s)
        assert_steps_down_after(s, 2_000)
        s.until(lambda: is_led(s), "elected", within_ms=1_100)
        assert leader_of(s.world) is s.nodes[2]


def test_a_leader_with_a_hung_card_steps_down_at_last_although_no_follower_is_quicker() -> None:
    with led_stage() as s:
        build_backlog(s, s.nodes[1:])
        hang_leader(s)
        assert_steps_down_after(s, 10_000)


@pytest.mark.parametrize("obstacle", ["behind", "full"])
def test_cheap_cards_keep_their_leader_beside_a_quick_node_that_cannot_lead(obstacle: str) -> None:
    with led_stage() as s:
        leader, other, quick = s.nodes
        if obstacle == "full":
            s.patch.setattr(LeadershipTransfer, "_lack_of_space", lambda *_: "its disk is full")
        else:
            s.links.uplinks.receiving_rates[quick.station] = 50_000
            s.append(leader, b"\1" + bytes(300_000))
            s.wait(500)
        use_cheap_cards([leader, other])
        write_for(s, 20)
        assert election_count(s) == 0


def put_lock(s: Stage, ttl_s: int) -> None:
    s.propose_operation(s.nodes[0], put_key("lock", s._value(10), ttl_seconds=ttl_s))
    s.wait(100)


@pytest.mark.parametrize("others_ms", [0, 250])
def test_one_pause_deposes_nobody_while_a_lock_is_short(others_ms: int) -> None:
    with led_stage() as s:
        put_lock(s, 5)
        slow_journals(s.nodes, others_ms)
        s.stall(s.nodes[0], 1_800)
        write_for(s, 5)
        assert election_count(s) == 0


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("pause_ms", [2_400, 4_000])
def test_cards_that_all_pause_now_and_then_do_not_topple_each_leader(pause_ms: int, seed: int) -> None:
    with led_stage() as s:
        rng = random.Random(seed)
        for number in range(700):
            for machine in s.nodes:
                slow_journals([machine], pause_ms if rng.randrange(6) == 0 else 250)
            if number % 3 == 0:
                s.put(s.nodes[number // 3 % 3], patience_ms=30_000)
            s.wait(100)
        assert election_count(s) <= 2


def test_a_node_steps_down_for_a_pause_only_a_few_times_in_an_hour_but_always_for_a_hang() -> None:
    with led_stage() as s:
        first = s.nodes[0]
        for number in range(TRANSFERS_PER_HOUR_MAX + 1):
            s.stall(first, 3_000)
            write_for(s, 5)
            assert (s.world.leader() is first) == (number == TRANSFERS_PER_HOUR_MAX)
            if leader_of(s.world) is not first:
                s.transfer_leadership(leader_of(s.world), first)
            s.wait(500)
        hang_leader(s)
        assert_steps_down_after(s, 10_000)


@pytest.mark.parametrize("others_ms", [1_300, 1_400, 1_500, 1_600])
def test_an_ack_that_has_waited_for_a_slow_card_does_not_call_it_quick(others_ms: int) -> None:
    with led_stage() as s:
        slow_journals(s.nodes[:1], 2_400)
        slow_journals(s.nodes[1:], others_ms)
        s.put(s.nodes[0])
        s.wait(4_000)
        assert s.world.leader() is s.nodes[0]
