"""No caller waits for ever, and no node loops without work. The cores are real; the test moves time and frames."""

from __future__ import annotations

import random
import re
from itertools import pairwise

import pytest

from appliance.consensus import flow
from appliance.errors import NoLeader, NotApplied, OutcomeUnknown
from appliance.model import MemberId, Role
from appliance.replication.writes import next_entry
from appliance.state.membership import DemoteMember
from appliance.state.operations import put_key
from appliance.state.settings.operations import set_broker
from raftberry.internal.v1 import peer_pb2
from raftberry.internal.v1.settings_pb2 import BrokerSwitches
from tests.replication.harness import MILLISECOND_NS, Cluster, Machine, cluster, put

DAY_MS = 86_400_000


def member(machine: Machine) -> MemberId:
    return machine.core.me.member_id


def deadline(made: Cluster, seconds: int = 10) -> int:
    return made.clock.now_ns + seconds * 1_000 * MILLISECOND_NS


def write(made: Cluster, machine: Machine, size: int = 1, seconds: int = 10) -> list[object]:
    outcomes: list[object] = []
    # Zeros would be compressed, and fill no window of flow control.
    operation = put(value=random.Random(0).randbytes(size))
    machine.core.submit(
        operation,
        deadline(made, seconds),
        lambda done: outcomes.append(done if isinstance(done, Exception) else done.index),
    )
    return outcomes


def has_entries(frame: peer_pb2.Frame) -> bool:
    return bool(frame.append_entries.entries)


@pytest.mark.parametrize("is_told", [True, False])
@pytest.mark.slow
def test_lost_entries_are_sent_again(monkeypatch: pytest.MonkeyPatch, is_told: bool) -> None:
    monkeypatch.setattr(flow, "PEER_IN_FLIGHT_BYTES_MAX", 4_000)
    with cluster() as made:
        leader = made.elect()
        behind = made.followers[0]

        def is_to_behind(_: MemberId, to: MemberId, frame: peer_pb2.Frame) -> bool:
            return to == member(behind) and has_entries(frame)

        if is_told:
            made.refuses = is_to_behind
        else:
            made.loses = is_to_behind
        assert write(made, leader, 9_000) == []
        made.run_for(500)
        made.refuses = made.loses = lambda *_: False
        made.run_for(5_000)
        assert behind.core.engine.applied_index == leader.core.engine.applied_index


@pytest.mark.slow
def test_a_full_lane_is_not_tried_in_a_loop(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(flow, "PEER_IN_FLIGHT_BYTES_MAX", 4_000)
    with cluster() as made:
        leader = made.elect()
        tries = []

        def refuses(_: MemberId, to: MemberId, frame: peer_pb2.Frame) -> bool:
            if to == member(made.followers[0]) and has_entries(frame):
                tries.append(made.clock.now_ns)
                return True
            return False

        made.refuses = refuses
        write(made, leader, 9_000)
        made.run_for(3_000)
        assert 10 < len(tries) < 30, "about once in a heartbeat"


def test_an_ack_that_did_not_fit_into_a_lane_is_sent_later(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(flow, "PEER_IN_FLIGHT_BYTES_MAX", 4_000)
    with cluster() as made:
        leader = made.elect()
        gone, last = made.followers
        made.disconnect(member(leader), member(gone))
        made.disconnect(member(last), member(gone))
        made.refuses = lambda _, to, frame: to == member(leader) and frame.HasField("append_entries_reply")
        outcomes = write(made, leader, 9_000)
        made.run_for(100)
        assert outcomes == []
        made.refuses = lambda *_: False
        made.run_for(1_000)
        assert len(outcomes) == 1
        assert isinstance(outcomes[0], int)


def test_a_probe_is_acknowledged_although_the_heartbeat_before_it_was_just_answered(monkeypatch):
    """The leader waits for an ack that the follower has sent before, as it does after it has resent entries."""
    monkeypatch.setattr(flow, "PEER_IN_FLIGHT_BYTES_MAX", 4_000)
    with cluster() as made:
        leader = made.elect()
        made.loses = lambda _, __, frame: frame.HasField("append_entries_reply")
        outcomes = write(made, leader, 9_000)
        made.run_for(400)
        made.loses = lambda *_: False
        made.run_for(1_000)
        assert [type(one) for one in outcomes] == [int]


def test_a_failed_snapshot_transfer_leaves_no_follower_paused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(flow, "PEER_IN_FLIGHT_BYTES_MAX", 4_000)
    with cluster() as made:
        leader = made.elect()
        behind = made.followers[0]
        leader.core.engine.begin_snapshot_for(member(behind))
        made.loses = lambda _, to, frame: to == member(behind) and has_entries(frame)
        write(made, leader, 9_000)
        made.run_for(100)
        made.loses = lambda *_: False
        leader.core.engine.end_snapshot_for(member(behind), None)
        made.run_for(1_000)
        assert behind.core.engine.applied_index == leader.core.engine.applied_index


@pytest.mark.slow
def test_a_read_at_the_leader_waits_for_no_timer() -> None:
    with cluster() as made:
        leader = made.elect()
        for _ in range(300):
            made.run_for(1)
            answers: list[NotApplied | None] = []
            leader.core.read_barrier(deadline(made), answers.append)
            made.settle()
            assert answers == [None]


@pytest.mark.slow
@pytest.mark.parametrize("has_watchers", [False, True])
def test_followers_learn_of_a_commit_at_once_if_they_have_watchers_and_else_within_a_heartbeat(
    has_watchers: bool,
) -> None:
    with cluster() as made:
        leader = made.elect()
        made.followers[0].core.engine.set_watchers(has_watchers=has_watchers)
        for _ in range(5):
            made.run_for(23)
            write(made, leader)
            made.run_for(0 if has_watchers else 152)
            applied = {machine.core.engine.applied_index for machine in made.machines.values()}
            assert applied == {leader.core.engine.commit_index}


@pytest.mark.slow
def test_an_idle_leader_is_heard_every_heartbeat() -> None:
    with cluster() as made:
        leader = made.elect()
        follower = member(made.followers[0])
        made.sent.clear()
        made.run_for(3_000)
        times = [when for when, sender, to, _ in made.sent if sender == member(leader) and to == follower]
        gaps = [later - earlier for earlier, later in pairwise(times)]
        assert max(gaps) <= 160 * MILLISECOND_NS


@pytest.mark.parametrize("has_broker", [False, True])
@pytest.mark.slow
def test_an_idle_leader_wakes_only_for_its_heartbeats(has_broker: bool) -> None:
    with cluster() as made:
        leader = made.elect()
        made.run_for(500)
        leader.core.submit(set_broker(BrokerSwitches(is_on=has_broker)), deadline(made), lambda _: None)
        made.run_for(3_000)
        assert leader.core.serving.duty.is_serving == has_broker
        timers_ns = set()
        for _ in range(300):
            made.run_for(10)
            timers_ns.add(leader.wake_ns)
        assert 19 <= len(timers_ns) <= 21


@pytest.mark.slow
def test_a_node_that_led_long_ago_can_lead_again() -> None:
    with cluster() as made:
        first = made.elect()
        for other in made.followers:
            made.disconnect(member(first), member(other))
        made.run_for(5_000)
        made.connect()
        made.run_for(1_000)
        made.clock.now_ns += 60 * DAY_MS * MILLISECOND_NS
        made.run_for(5_000)
        for _ in range(100):
            if first.core.engine.is_leader:
                break
            made.leader.core.membership.leadership_transfer.begin(first.core.me.name)
            made.run_for(200)
        assert first.core.role is Role.LEADER
        made.run_for(1_000)
        assert len(write(made, first)) == 0
        made.run_for(100)
        assert first.core.engine.confirmed_ns() is not None


def test_a_follower_with_a_stalled_card_runs_few_cycles() -> None:
    with cluster() as made:
        leader = made.elect()
        stalled = made.followers[0]
        stalled.workers.is_stalled = True
        write(made, leader)
        made.run_for(100)
        for other in made.machines.values():
            if other is not stalled:
                made.disconnect(member(stalled), member(other))
        began = stalled.run_count
        made.run_for(5_000)
        assert stalled.run_count - began < 100


def test_a_former_leader_is_not_asked_in_a_loop() -> None:
    with cluster() as made:
        leader = made.elect()
        follower = made.followers[0]
        leader.core.engine._core.step_down()
        outcomes = write(made, follower)
        answers: list[NotApplied | None] = []
        follower.core.read_barrier(deadline(made), answers.append)
        made.settle(rounds_max=50)
        assert (outcomes, answers) == ([], [])
        made.run_for(5_000)
        assert isinstance(outcomes[0], int)
        assert answers == [None]


def test_repeated_forwards_use_frames_of_the_usual_size(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(next_entry, "BATCH_BYTES_TARGET", 1_000)
    with cluster() as made:
        leader, follower = made.elect(), made.followers[0]
        made.loses = lambda _, __, frame: frame.HasField("forward")
        outcomes = [write(made, follower, 400) for _ in range(20)]
        made.run_for(20)
        made.disconnect(member(leader), member(follower))
        made.loses = lambda *_: False
        made.sent.clear()
        made.connect()
        made.run_for(1_000)
        assert all(isinstance(outcome[0], int) for outcome in outcomes)
        forwards = [frame.ByteSize() for _, _, _, frame in made.sent if frame.HasField("forward")]
        assert max(forwards) < 2_000


def test_repeated_forwards_wait_for_space_in_the_lane_and_go_first() -> None:
    with cluster() as made:
        leader, follower = made.elect(), made.followers[0]
        made.loses = lambda _, __, frame: frame.HasField("forward")
        old = write(made, follower)
        made.run_for(20)
        made.disconnect(member(leader), member(follower))
        made.loses = lambda *_: False
        made.refuses = lambda _, __, frame: frame.HasField("forward")
        made.connect()
        new = write(made, follower)
        made.run_for(300)
        assert (old, new) == ([], [])
        made.refuses = lambda *_: False
        made.run_for(1_000)
        assert isinstance(old[0], int)
        assert isinstance(new[0], int)
        assert old[0] <= new[0]


def test_forwards_lost_in_a_long_cut_are_sent_again_to_the_same_leader() -> None:
    with cluster() as made:
        leader, follower = made.elect(), made.followers[0]
        term = leader.core.engine.term
        made.loses = lambda _, __, frame: frame.HasField("forward")
        outcomes = write(made, follower)
        made.run_for(20)
        made.loses = lambda *_: False
        for other in made.machines.values():
            if other is not follower:
                made.disconnect(member(follower), member(other))
        made.run_for(1_500)
        assert follower.core.engine.leader is None
        made.connect()
        made.run_for(1_000)
        assert leader.core.engine.term == term
        assert isinstance(outcomes[0], int)


def test_a_follower_that_alone_cannot_reach_the_leader_answers_its_callers() -> None:
    """The others hear the leader and elect no other one, so its callers would wait in vain."""
    with cluster() as made:
        leader, follower = made.elect(), made.followers[0]
        reads: list[NotApplied | None] = []
        made.loses = lambda sender, _, __: sender == member(follower)
        sent = write(made, follower, seconds=60)
        made.run_for(20)
        made.loses = lambda *_: False
        made.disconnect(member(leader), member(follower))
        waiting = write(made, follower, seconds=60)
        follower.core.read_barrier(deadline(made, 60), reads.append)
        made.run_for(1_500)
        assert sent == waiting == reads == []
        made.run_for(2_000)
        assert [type(outcome) for outcome in sent] == [OutcomeUnknown]
        assert [type(outcome) for outcome in waiting] == [NoLeader]
        assert re.search(r"for 2\.\d s \(limit 2\.0 s\)", str(waiting[0]))
        assert [type(outcome) for outcome in reads] == [NoLeader]


def test_a_node_that_knows_no_leader_says_so_at_once_until_it_hears_one() -> None:
    with cluster() as made:
        leader, follower = made.elect(), made.followers[0]
        made.disconnect(member(leader), member(follower))
        made.run_for(4_000)
        reads: list[NotApplied | None] = []
        with pytest.raises(NoLeader):
            write(made, follower)
        follower.core.read_barrier(deadline(made), reads.append)
        assert [type(outcome) for outcome in reads] == [NoLeader]
        made.connect()
        made.run_for(500)
        outcomes = write(made, follower)
        made.run_for(100)
        assert isinstance(outcomes[0], int)


@pytest.mark.slow
def test_a_node_that_was_stopped_for_long_asks_first_who_leads() -> None:
    """Its clock has advanced, and it hears from the leader in a moment."""
    with cluster() as made:
        made.elect()
        follower = made.followers[0]
        outcomes = write(made, follower, seconds=60)
        made.clock.now_ns += 30_000 * MILLISECOND_NS
        made.run_for(3_000)
        assert isinstance(outcomes[0], int)


def test_a_transfer_to_a_node_that_is_gone_holds_no_write() -> None:
    with cluster() as made:
        leader, gone = made.elect(), made.followers[0]
        made.disconnect(member(leader), member(gone))
        with pytest.raises(NotApplied, match="not connected"):
            leader.core.membership.leadership_transfer.begin(gone.core.me.name)
        outcomes = write(made, leader)
        made.settle()
        assert isinstance(outcomes[0], int)


def test_a_job_whose_entry_was_truncated_proposes_again_in_its_next_term() -> None:
    with cluster() as made:
        leader = made.elect()
        for other in made.followers:
            made.disconnect(member(leader), member(other))
        for _ in range(10):
            leader.core.writes.propose_own([])
        leader.core.retention.key_expiry._proposals.propose([])
        made.run_for(5_000)
        made.connect()
        made.run_for(1_000)
        made.leader.core.membership.leadership_transfer.begin(leader.core.me.name)
        made.run_for(1_000)
        assert made.leader is leader
        leader.core.submit(put_key("k", b"v", ttl_seconds=1), deadline(made), lambda _: None)
        made.run_for(100)
        assert leader.core.state.key_count == 1
        made.run_for(2_000)
        assert leader.core.state.key_count == 0


def test_a_deposed_leader_gives_unknown_or_an_outcome_but_never_nothing() -> None:
    with cluster() as made:
        leader = made.elect()
        for other in made.followers:
            made.disconnect(member(leader), member(other))
        outcomes = write(made, leader, seconds=3)
        made.run_for(4_000)
        assert len(outcomes) == 1
        assert isinstance(outcomes[0], OutcomeUnknown)


@pytest.mark.parametrize("number", [0, 1])
def test_leadership_is_not_handed_to_a_node_that_does_not_answer(number: int) -> None:
    """The node is paused, or has just lost power: its connection is still up, and all nodes have the whole log."""
    with cluster() as made:
        leader, silent, other = made.elect(), made.followers[number], made.followers[1 - number]
        made.loses = lambda sender, *_: sender == member(silent)
        made.run_for(1_000)
        with pytest.raises(NotApplied, match="does not answer"):
            leader.core.membership.leadership_transfer.begin(silent.core.me.name)
        assert leader.core.membership.leadership_transfer.begin("") == member(other)


def test_a_node_that_did_not_take_over_is_not_asked_again_at_once() -> None:
    with cluster() as made:
        leader = made.elect()
        made.loses = lambda *message: message[2].HasField("timeout_now")
        first = leader.core.membership.leadership_transfer.begin("")
        made.run_for(100)
        assert leader.core.membership.leadership_transfer.begin("") == first, "the attempt goes on"
        outcomes = write(made, leader)
        made.run_for(600)
        assert isinstance(outcomes[0], int), "writes go on"
        assert leader.core.membership.leadership_transfer.begin("") != first


def commit(made: Cluster, machine: Machine) -> None:
    outcomes = write(made, machine)
    made.settle()
    assert len(outcomes) == 1


def test_a_write_through_a_follower_is_answered_without_a_heartbeat() -> None:
    with cluster() as made:
        made.elect()
        commit(made, made.followers[0])


@pytest.mark.parametrize("may_defer", [False, True])
@pytest.mark.slow
def test_a_write_takes_one_frame_to_each_follower_that_is_not_deferred_and_one_back(may_defer: bool) -> None:
    with cluster() as made:
        leader = made.elect()
        made.run_for(1_100)
        commit(made, leader)
        made.sent.clear()
        if not may_defer:
            leader.core.engine.keep_followers_current()
        for _ in range(10):
            commit(made, leader)
        assert len(made.sent) == 10 * (2 if may_defer else 4)


def test_the_leaders_own_commit_wakes_it() -> None:
    """No time passes here, so only the commit itself can let the write be answered."""
    with cluster() as made:
        leader = made.elect()
        made.run_for(20)
        leader.workers.is_stalled = True
        outcomes = write(made, leader)
        made.settle()
        assert all(one.core.log.durable_index == leader.core.log.last_index for one in made.followers)
        assert outcomes == []
        leader.workers.is_stalled = False
        made.settle()
        assert len(outcomes) == 1


def test_writes_continue_after_a_commit_that_has_no_entries() -> None:
    with cluster() as made:
        leader = made.elect()
        made.run_for(20)
        leader.workers.is_stalled = True
        leader.core.log.trim_to(2)
        made.settle()
        assert leader.core.pipeline.is_committing
        outcomes = write(made, leader)
        made.settle()
        assert outcomes == []
        leader.workers.is_stalled = False
        made.settle()
        assert len(outcomes) == 1


def test_entries_that_become_durable_late_are_applied_at_once() -> None:
    """The follower learned of the commit before the entry was on its own disk."""
    with cluster() as made:
        leader, slow = made.elect(), made.followers[0]
        made.run_for(20)
        slow.workers.is_stalled = True
        outcomes = write(made, leader)
        made.run_for(200)
        assert len(outcomes) == 1
        assert slow.core.engine.applied_index < leader.core.engine.applied_index
        slow.workers.is_stalled = False
        made.settle()
        assert slow.core.engine.applied_index == leader.core.engine.applied_index


def test_a_forward_behind_an_entry_in_flight_does_not_wake_the_leader() -> None:
    with cluster() as made:
        leader, follower = made.elect(), made.followers[0]
        made.run_for(20)
        first = write(made, leader)
        made.run_jobs(leader)
        leader.is_woken = False
        forward = follower.core.new_frame()
        forward.forward.requests.append(1)
        operation = put("other")
        operation.origin_member, operation.origin_boot, operation.origin_request = member(follower), 7, 1
        forward.forward.operations.append(operation.SerializeToString())
        leader.core.on_frame(member(follower), forward)
        assert not leader.is_woken
        made.settle()
        made.run_for(100)
        assert len(first) == 1
        assert leader.core.log.last_index == leader.core.engine.applied_index
        assert leader.core.state.key("other") is not None


def test_a_read_waits_no_longer_for_a_voter_that_is_demoted() -> None:
    with cluster(2) as made:
        leader, other = made.elect(), made.followers[0]
        made.run_for(500)
        made.loses = lambda sender, *_: sender == member(other)
        answers: list[NotApplied | None] = []
        leader.core.read_barrier(deadline(made), answers.append)
        made.settle()
        assert answers == []
        leader.core.change_members(DemoteMember(member(other)), deadline(made), lambda _: None)
        made.settle()
        assert answers == [None]
