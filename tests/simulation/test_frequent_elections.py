"""Leaders that follow an election timeout too often are a problem. Transfers and clean stops are none."""

import pytest

from appliance.node.status.leader_problems import ELECTIONS_MAX, elections_problem
from appliance.replication.membership import elections
from tests.simulation.led_stages import election_count, led_stage
from tests.simulation.schedule import SECOND_NS
from tests.simulation.script import Stage, leader_of, process_of


def problems(s: Stage) -> set[str]:
    return {elections_problem(process_of(one).core) for one in s.nodes}


def test_more_than_three_timeouts_are_one_problem_on_all_nodes_until_they_are_old(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(elections, "RECENT_NS", 30 * SECOND_NS)
    with led_stage() as s:
        for _ in range(ELECTIONS_MAX + 1):
            assert problems(s) == {""}
            frozen = leader_of(s.world)
            s.pause(frozen)
            s.wait(3_000)
            s.resume(frozen)
            s.wait(1_000)
        (text,) = problems(s)
        assert "by cable, or raise `cluster.election_timeout_min`" in text
        s.wait(20_000)
        assert problems(s) == {""}


def test_transfers_do_not_count() -> None:
    with led_stage() as s:
        for number in range(1, 7):
            s.transfer_leadership(leader_of(s.world), s.nodes[number % 3])
            s.wait(500)
        assert election_count(s) == 6
        assert [process_of(one).core.membership.elections.count() for one in s.nodes] == [0, 0, 0]


def test_an_election_that_waited_for_the_restart_of_one_of_two_voters_does_not_count() -> None:
    with led_stage(size=2) as s:
        s.crash(s.nodes[1])
        s.wait(5_000)
        s.start(s.nodes[1])
        s.until(lambda: election_count(s) == 1, "elected")
        s.wait(500)
        assert [process_of(one).core.membership.elections.count() for one in s.nodes] == [0, 0]
