"""A change of members that was asked of a follower ends as "nothing was changed" only if it never happens (H53)."""

import pytest

from appliance.errors import ConditionFailed, NoLeader, NotFound, OutcomeUnknown, Quarantined
from appliance.model import Configuration, MemberId, hex_id
from appliance.state.membership import AddLearner, DemoteMember, PromoteMember, RemoveMember, ReplaceMember
from tests.simulation.member_changes import ask, change
from tests.simulation.node import Machine
from tests.simulation.schedule import MILLISECOND_NS
from tests.simulation.script import process_of, stage

NEW = AddLearner(MemberId(99), "new", "new:7441", promote=False)


def has_member(machine: Machine, member_id: MemberId) -> bool:
    return process_of(machine).core.state.configuration.member(member_id) is not None


@pytest.mark.parametrize("end", ["deadline", "stop"])
def test_a_request_without_an_answer_has_an_unknown_outcome(end: str) -> None:
    with stage() as s:
        leader, asked, _ = s.nodes
        s.elect(leader)
        s.hold(asked, leader)
        heard = ask(s.world, asked, NEW, patience_s=1)
        s.wait(100)
        if end == "stop":
            process = process_of(asked)
            process.call(lambda: process.core.membership.changes.fail_all(Quarantined("it stops")))
        s.wait(1_000)
        assert [type(outcome) for outcome in heard] == [OutcomeUnknown]
        s.release(asked, leader)
        s.until(lambda: has_member(leader, NEW.member_id), "changed")


def test_a_request_that_never_left_has_changed_nothing() -> None:
    with stage() as s:
        leader, asked, _ = s.nodes
        s.elect(leader)
        s.cut(asked)
        heard = ask(s.world, asked, NEW, patience_s=1)
        s.wait(1_100)
        assert [type(outcome) for outcome in heard] == [NoLeader]


@pytest.mark.parametrize("delay_ms", [1, 20, 40, 90])
def test_a_request_that_the_leader_keeps_putting_off_has_changed_nothing(delay_ms: int) -> None:
    with stage() as s:
        leader, asked, _ = s.nodes
        s.elect(leader)
        change(s.world, leader, NEW)
        s.links.delay_ns = delay_ms * MILLISECOND_NS
        heard = ask(s.world, asked, PromoteMember(NEW.member_id), patience_s=2)
        s.wait(2_100)
        assert [type(outcome) for outcome in heard] == [NoLeader]


def test_a_late_refusal_does_not_count_while_a_later_attempt_is_on_its_way() -> None:
    with stage() as s:
        leader, asked, other = s.nodes
        s.elect(leader)
        s.cut(leader, other)
        s.hold(leader, asked)
        heard = ask(s.world, asked, DemoteMember(asked.member_id))
        s.wait(100)
        s.hold(asked, leader)
        s.wait(500)
        s.release(leader, asked)
        s.connect(leader, other)
        assert not heard, "the first attempt was refused, since the other voter was not connected"
        s.release(asked, leader)
        s.until(lambda: bool(heard), "answered_in_time")
        assert isinstance(heard[0], Configuration)


def test_a_leader_that_is_elected_again_ignores_an_attempt_of_its_earlier_term() -> None:
    with stage() as s:
        first, asked, second = s.nodes
        s.elect(first)
        s.hold(asked, first)
        wanted = DemoteMember(asked.member_id)
        heard = ask(s.world, asked, wanted)
        s.wait(10)
        s.transfer_leadership(first, second)
        s.wait(100)
        s.cut(second, first)
        s.until(lambda: bool(heard), "answered_in_time")
        assert isinstance(heard[0], ConditionFailed)
        s.connect(second, first)
        s.wait(200)
        s.transfer_leadership(second, first)
        s.until(lambda: process_of(first).core.engine.has_committed_in_term, "elected")
        s.release(asked, first)
        s.wait(500)
        assert asked.member_id in process_of(first).core.log.configuration.voters


def test_a_number_that_comes_twice_is_no_new_attempt() -> None:
    with stage() as s:
        leader, asked, other = s.nodes
        s.elect(leader)
        s.cut(leader, other)
        heard = ask(s.world, asked, DemoteMember(asked.member_id))
        s.wait(100)
        assert [type(outcome) for outcome in heard] == [ConditionFailed]
        s.connect(leader, other)
        s.links.repeat(asked.member_id, leader.member_id, "membership_request", -1)
        s.wait(100)
        assert asked.member_id not in process_of(leader).core.log.configuration.learners


def test_a_change_succeeds_although_each_answer_takes_longer_than_the_first_timeout() -> None:
    with stage() as s:
        leader, asked, gone = s.nodes
        s.elect(leader)
        s.links.delay_ns = 400 * MILLISECOND_NS
        change(s.world, asked, RemoveMember(gone.member_id))
        assert not has_member(leader, gone.member_id)


def test_a_repeated_replacement_learns_that_its_successor_was_removed() -> None:
    """That the old member is unknown is true too, but sounds as if the replacement had never been made."""
    with stage(5) as s:
        leader, asker, _, _, old = s.nodes
        s.elect(leader)
        s.wait(300)
        s.hold(leader, asker)
        successor = MemberId(99)
        outcomes: list[object] = []
        process, leading = process_of(asker), process_of(leader)
        change = ReplaceMember(old.member_id, successor, "10.0.0.99:7441")
        process.call(lambda: process.core.change_members(change, 1 << 62, outcomes.append))
        s.until(lambda: leading.core.state.configuration.member(successor) is not None, "replaced")
        leading.call(lambda: leading.core.change_members(RemoveMember(successor), 1 << 62, lambda _: None))
        s.until(lambda: successor in leading.core.state.configuration.removed, "removed")
        s.release(leader, asker)
        s.until(lambda: bool(outcomes), "answered_in_time")
        assert isinstance(outcomes[0], NotFound), "a node that asks to be rebuilt takes this class as final"
        assert f"replaced by {hex_id(successor)}, which was removed since" in str(outcomes[0])
