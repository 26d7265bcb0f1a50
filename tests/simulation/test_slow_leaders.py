"""A leader that delays work hands over, and no transfer or election prefers a node that would (H56, H58)."""

import pytest

from appliance.consensus.fitness import TRANSFERS_PER_HOUR_MAX
from appliance.node.status.leader_problems import slow_disk_problem
from appliance.replication.membership.leadership_transfer import LeadershipTransfer
from tests.simulation.backlogs import build_backlog, problem, slow_journals, write_for
from tests.simulation.led_stages import append_large, election_count, led_stage, stall_stores
from tests.simulation.node import Machine
from tests.simulation.schedule import MILLISECOND_NS
from tests.simulation.script import Stage, leader_of, process_of


def transfer(s: Stage) -> Machine:
    """Transfer leadership without a name, as the command and a clean stop do. Return the new leader."""
    old = leader_of(s.world)
    process = process_of(old)
    for _ in range(250):
        process.call(lambda: process.core.membership.leadership_transfer.on_request(""))
        s.wait(20)
        if s.world.leader() not in (None, old):
            break
    s.wait(400)
    return leader_of(s.world)


# journals ------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("leader_ms", "others_ms", "count", "is_told"),
    [
        (1_500, 0, 1, False),
        (700, 100, 1, False),
        (400, 0, 0, False),
        (1_500, 500, 0, True),
        (1_500, 1_500, 0, True),
    ],
)
def test_a_slow_journal_gives_way_to_a_far_quicker_one_or_is_a_problem(
    leader_ms: int, others_ms: int, count: int, is_told: bool
) -> None:
    with led_stage() as s:
        slow_journals(s.nodes[:1], leader_ms)
        slow_journals(s.nodes[1:], others_ms)
        write_for(s, 35)
        assert election_count(s) == count
        assert ("no quicker node can take over: a commit of its journal takes" in problem(s)) == is_told
        slow_journals(s.nodes, 0)
        write_for(s, 5, every_ms=100)
        assert (election_count(s), problem(s)) == (count, "")


@pytest.mark.parametrize(
    ("numbers", "milliseconds", "told"),
    [([0], 1_500, [0]), ([1, 2], 1_500, [1, 2]), ([0, 1, 2], 1_500, [1, 2]), ([1, 2], 400, [])],
    ids=["after a transfer", "both followers", "the leader has its own problem", "healthy SD cards"],
)
def test_a_follower_reports_its_slow_journal(numbers: list[int], milliseconds: int, told: list[int]) -> None:
    with led_stage() as s:

        def reporters() -> list[int]:
            return [number for number, node in enumerate(s.nodes) if slow_disk_problem(process_of(node).core)]

        slow_journals([s.nodes[number] for number in numbers], milliseconds)
        write_for(s, 35)
        assert reporters() == told
        slow_journals(s.nodes, 0)
        write_for(s, 5, every_ms=100)
        assert reporters() == []


def test_a_follower_that_is_busy_with_its_log_does_not_blame_its_disk() -> None:
    with led_stage() as s:
        late = s.nodes[1]
        slow_journals([late], 900)
        write_for(s, 25)
        assert slow_disk_problem(process_of(late).core)
        build_backlog(s, [late])
        s.wait(3_000)
        assert not slow_disk_problem(process_of(late).core)


def test_the_shown_latency_follows_a_journal_that_has_become_slow() -> None:
    with led_stage() as s:
        write_for(s, 10, every_ms=100)
        slow_journals(s.nodes)
        write_for(s, 30)
        assert problem(s)
        assert process_of(s.nodes[0]).core.pipeline.median_ns() >= 1_500 * MILLISECOND_NS


def test_rare_writes_that_are_all_slow_cause_a_transfer() -> None:
    with led_stage() as s:
        slow_journals(s.nodes[:1])
        write_for(s, 50, every_ms=5_000)
        assert election_count(s) == 1


def test_the_pause_of_a_healthy_card_deposes_nobody() -> None:
    with led_stage() as s:
        slow_journals(s.nodes[:1], 1_700)
        write_for(s, 5)
        slow_journals(s.nodes[:1], 0)
        s.wait(20_000)
        assert (election_count(s), problem(s)) == (0, "")


def test_the_time_that_large_entries_take_on_a_healthy_card_is_no_delay() -> None:
    with led_stage() as s:
        slow_journals(s.nodes[:1], 900)
        for _ in range(24):
            append_large(s, 1_000_000)
            s.wait(1_000)
        assert (election_count(s), problem(s)) == (0, "")


@pytest.mark.parametrize("sound_number", [1, 2])
def test_a_transfer_from_a_slow_journal_under_load_finds_the_sound_follower(sound_number: int) -> None:
    with led_stage() as s:
        build_backlog(s, [s.nodes[3 - sound_number]])
        slow_journals(s.nodes[:1], 800)
        write_for(s, 1, every_ms=100)
        assert transfer(s) is s.nodes[sound_number]


def test_a_slow_leader_does_not_transfer_leadership_to_a_full_disk() -> None:
    with led_stage() as s:
        s.patch.setattr(LeadershipTransfer, "_lack_of_space", lambda *_: "its disk is full")
        slow_journals(s.nodes[:1])
        write_for(s, 25)
        assert election_count(s) == 0
        assert problem(s)


def test_a_slow_leader_never_hands_back_to_a_node_that_gave_way_for_its_link() -> None:
    with led_stage() as s:
        first, *others = s.nodes
        s.links.uplinks.sending_rates[first.station] = 200_000
        append_large(s, 200_000)
        s.until(lambda: election_count(s) == 1, "elected", within_ms=15_000)
        s.links.uplinks.lift_limits()
        slow_journals(others)
        write_for(s, 30)
        assert election_count(s) == 1
        assert problem(s)


# apply ---------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("late_number", [1, 2])
def test_a_transfer_avoids_a_node_that_has_not_applied_its_log(late_number: int) -> None:
    with led_stage() as s:
        late = s.nodes[late_number]
        build_backlog(s, [late])
        assert late not in [transfer(s) for _ in range(3)]
        assert election_count(s) == 3


def test_a_transfer_takes_a_slow_node_if_there_is_no_other() -> None:
    with led_stage() as s:
        build_backlog(s, s.nodes[1:])
        assert transfer(s) in s.nodes[1:]


def test_a_named_node_with_a_backlog_takes_over_and_hands_over_only_a_few_times_in_an_hour() -> None:
    with led_stage() as s:
        late = s.nodes[1]
        build_backlog(s, [late], entries=500)
        for number in range(TRANSFERS_PER_HOUR_MAX + 1):
            s.transfer_leadership(leader_of(s.world), late)
            s.wait(3_000)
            assert leader_of(s.world) is late
            s.wait(5_000)
            assert (leader_of(s.world) is late) == (number == TRANSFERS_PER_HOUR_MAX)
        assert "too often in this hour: writes and alarms wait for" in problem(s)


def test_a_leader_that_hangs_hands_over_however_often_it_has() -> None:
    with led_stage() as s:
        s.patch.setattr(LeadershipTransfer, "has_transferred_often", lambda _: True)
        stall_stores(s, s.nodes[:1], 100)
        s.wait(58_000)
        assert election_count(s) == 0
        s.until(lambda: election_count(s) == 1, "elected", within_ms=4_000)


def test_nodes_that_all_start_with_long_logs_elect_at_once_and_keep_their_leader() -> None:
    with led_stage() as s:
        s.propose(s.nodes[0], 300)
        s.wait(1_000)
        s.propose(s.nodes[0], 1)
        s.wait(500)
        s.crash(*s.nodes)
        for machine, entry_ms in zip(s.nodes, (95, 100, 105), strict=True):
            s.world.restart(machine)
            process_of(machine).set_apply_time(entry_ms * MILLISECOND_NS)
        s.until(lambda: election_count(s) == 1, "elected", within_ms=1_200)
        s.wait(15_000)
        assert "writes and alarms wait for" in problem(s)
        s.wait(10_000)
        assert election_count(s) == 1
        # A node that is done seconds before the leader may still take over.
        s.wait(10_000)
        assert election_count(s) <= 2
        assert not problem(s)


# elections -----------------------------------------------------------------------------------------------


@pytest.mark.parametrize("size", [3, 5])
def test_a_quick_voter_stands_in_for_a_slow_candidate_without_a_further_timeout(size: int) -> None:
    with led_stage(size=size) as s:
        leader, late, *sound = s.nodes
        build_backlog(s, [late])
        s.crash(leader)
        s.wait(5)
        s.stand(late)
        s.until(lambda: election_count(s) == 1, "elected", within_ms=200)
        assert leader_of(s.world) in sound


def test_a_slow_candidate_insists_if_the_quick_voter_cannot_win() -> None:
    with led_stage(size=5) as s:
        leader, late, *sound = s.nodes
        build_backlog(s, [late])
        for one in sound:
            s.cut(one, *(other for other in sound if other is not one))
        s.crash(leader)
        s.until(lambda: s.world.leader() is late, "elected", within_ms=3_500)


@pytest.mark.parametrize("slow_count", [1, 2])
def test_an_election_ends_although_it_needs_a_journal_slower_than_its_timeout(slow_count: int) -> None:
    with led_stage() as s:
        slow_journals(s.nodes[1 : 1 + slow_count])
        s.crash(s.nodes[0])
        s.until(lambda: election_count(s) == 1, "elected", within_ms=8_000)
        call = s.put(leader_of(s.world))
        s.wait(6_000)
        assert (call.outcome, election_count(s)) == ("ok", 1)


def test_the_timer_follows_the_timeout_that_begins_with_a_durable_vote() -> None:
    with led_stage() as s:
        _, candidate, voter = s.nodes
        core = process_of(voter).core
        slow_journals([voter], 100)
        s.transfer_leadership(s.nodes[0], candidate)
        s.until(lambda: not core.log.is_vote_durable, "asked")
        s.hold(candidate, voter)
        s.until(lambda: core.log.is_vote_durable, "voted")
        assert core._consensus_job.due_ns == core.engine._election.deadline_ns
