"""A frame that arrives late makes no leader of a node that may not be one (H50, H51)."""

from appliance.model import Role
from appliance.state.membership import DemoteMember
from tests.simulation.member_changes import change
from tests.simulation.script import process_of, stage
from tests.simulation.short_logs import KEEPS_NO_LOG


def test_a_candidate_follows_the_sender_of_a_snapshot() -> None:
    with stage(node=KEEPS_NO_LOG) as s:
        winner, _, loser = s.nodes
        s.cut(loser, winner)
        s.stall(loser, 20)
        s.stand(winner, loser)
        s.wait(100)
        candidate = process_of(loser).core.engine
        assert (candidate.role, candidate.term) == (Role.CANDIDATE, process_of(winner).core.engine.term)
        s.propose(winner, 20, size=60)
        s.wait(100)
        s.checkpoint(winner)
        s.hold(winner, loser)
        s.connect(winner, loser)
        s.until(lambda: bool(s.links.under_way(winner.member_id, loser.member_id, "bulk")), "sent")
        s.links.deliver(winner.member_id, loser.member_id, 1, "bulk")
        assert (candidate.role, candidate.leader) == (Role.FOLLOWER, winner.member_id)
        s.finish()


def test_a_request_to_take_over_ends_with_the_vote() -> None:
    with stage() as s:
        leader, _, heir = s.nodes
        s.elect(leader)
        s.pause(heir)
        s.transfer_leadership(leader, heir)
        change(s.world, leader, DemoteMember(heir.member_id))
        s.wait(500)
        s.resume(heir)
        s.wait(500)
        core = process_of(heir).core
        assert (core.role, core.events.counts["became_candidate"]) == (Role.LEARNER, 0)
        assert process_of(leader).core.engine.is_leader
        s.finish()
