"""Raft's own rules switched off, one function each, and the scripts that lead to the point where only a rule helps.

A rule without a script has its test in test_installs.py or test_confirmations.py, and the short mode searches for it.
"""

from __future__ import annotations

import sys
from typing import Any

from appliance.consensus import log, snapshot_chunks
from appliance.consensus.core import Core
from appliance.consensus.engine import Engine
from appliance.consensus.guard import Guard
from appliance.consensus.log import LogImage
from appliance.consensus.progress import Progress
from appliance.consensus.reads import Reads
from appliance.model import Entry
from appliance.replication.core import NodeCore
from appliance.replication.membership.changes import Changes
from appliance.replication.writes.follower_proposals import FollowerProposals
from appliance.replication.writes.proposals import Proposals
from appliance.state.membership import DemoteMember
from tests.simulation.ablation.callers import remove
from tests.simulation.ablation.log import frame_of
from tests.simulation.ablation.snapshots import SMALL
from tests.simulation.mutation import Patch, mutate
from tests.simulation.schedule import SECOND_NS
from tests.simulation.script import process_of, stage

# elections -----------------------------------------------------------------------------------------------


def vote_ignores_log(patch: Patch) -> None:
    mutate(patch, Guard, "_on_request_vote", "=asked.last_log_index", "=1 << 40")


def a_log_grows_between_pre_vote_and_vote() -> None:
    with stage() as s:
        leader, candidate, voter = s.nodes
        s.elect(leader)
        s.cut(leader, candidate)
        s.hold(leader, voter)
        s.wait(600)
        s.hold(voter, candidate)
        s.stand(candidate)
        s.wait(10)
        s.release(leader, voter)
        call = s.put(leader)
        s.until(lambda: call.outcome == "ok", "answered_in_time")
        s.release(voter, candidate)
        s.until(lambda: process_of(voter).core.engine.term == 2, "asked")
        s.finish()


def learner_obeys_timeout_now(patch: Patch) -> None:
    mutate(patch, Guard, "receive", "if self._replica.is_voter and", "if")


def a_learner_is_asked_to_take_over() -> None:
    """Deliver the request after the loss of the vote, as when a snapshot on the other lane has overtaken it."""
    with stage() as s:
        leader, _, learner = s.nodes
        s.elect(leader)
        s.wait(300)
        asked = process_of(leader)
        deadline_ns = leader.clock.monotonic_ns() + SECOND_NS
        change = DemoteMember(learner.member_id)
        asked.call(lambda: asked.core.change_members(change, deadline_ns, lambda _: None))
        s.until(lambda: learner.member_id in process_of(learner).core.log.configuration.learners, "demoted")
        frame = frame_of(leader, learner)
        frame.timeout_now.SetInParent()
        s.links.inject(leader.member_id, learner.member_id, frame.SerializeToString())
        s.wait(50)
        s.finish()


# commits -------------------------------------------------------------------------------------------------


def acks_survive_the_term(patch: Patch) -> None:
    mutate(patch, Progress, "forget_term", "self.acknowledged_index = 0", "pass")


def a_leader_returns_after_its_entries_were_replaced() -> None:
    """Let b acknowledge entries of a, which c then replaces by fewer. Then a leads again."""
    with stage(5) as s:
        a, b, c, d, e = s.nodes
        s.elect(a)
        s.cut(a, c, d, e)
        s.cut(b, c, d, e)
        s.propose(a, 10)
        s.wait(50)
        s.elect(c)
        s.connect(a)
        s.connect(b)
        s.wait(500)
        s.transfer_leadership(c, a)
        s.until(lambda: process_of(a).core.engine.has_committed_in_term, "elected")
        s.hold(a, b)
        s.put(a)
        s.wait(50)
        s.finish()


def commit_of_older_term(patch: Patch) -> None:
    """Commit whatever a majority has, as in figure 8 of the paper. PySyncObj's tick is shown entries of this term."""
    read = Core._SyncObj__getEntries

    def of_this_term(core: Core, *arguments: Any) -> list[Entry]:
        entries = read(core, *arguments)
        if sys._getframe(1).f_code.co_name != "_onTick":
            return entries
        return [(command, index, core.term) for command, index, _ in entries]

    patch.setattr(Core, "_SyncObj__getEntries", of_this_term)


def a_majority_has_an_old_entry_before_the_new_one() -> None:
    with stage() as s:
        leader, follower, other = s.nodes
        s.patch.setattr(log, "LOG_SLICE_ENTRIES_MAX", 1)
        s.elect(leader)
        s.cut(leader)
        s.propose(leader, 1)
        core = process_of(leader).core
        old_index = core.log.last_index
        s.until(lambda: not core.engine.is_leader, "no_lonely_leader")
        s.connect(leader)
        s.stand(leader)
        s.until(lambda: core.engine.is_leader, "elected")
        s.hold(leader, follower, other)
        while core.engine.match_index(follower.member_id) < old_index:
            s.links.deliver(leader.member_id, follower.member_id, 1)
            s.wait(20)
        s.expect(core.engine.match_index(follower.member_id) == old_index, "apart")
        s.finish()


def truncated_stays_durable(patch: Patch) -> None:
    mutate(patch, LogImage, "truncate_from", "self._cut_in_flight(index - 1)", "pass")


def entries_are_truncated_while_they_are_written() -> None:
    with stage() as s:
        old, new, _ = s.nodes
        s.elect(old)
        s.cut(old)
        s.stall(old, 1_000)
        s.propose(old, 10)
        s.elect(new)
        s.connect(old)
        s.until(lambda: process_of(old).core.events.counts["truncated"] > 0, "truncated", within_ms=800)
        s.wait(1_000)
        s.finish()


# members -------------------------------------------------------------------------------------------------


def change_before_first_commit(patch: Patch) -> None:
    mutate(patch, Changes, "_reason_to_wait", "not node.engine.has_committed_in_term", "False")
    mutate(patch, Engine, "propose_configuration", "assert self.has_committed_in_term", "pass")


def a_new_leader_is_asked_for_a_change() -> None:
    with stage() as s:
        old, new, other = s.nodes
        s.elect(old)
        s.wait(300)
        s.crash(old)
        s.stand(new)
        s.until(lambda: process_of(new).core.engine.is_leader, "elected")
        s.hold(other, new)
        remove(new, old)
        s.wait(1_100)
        s.finish()


def configuration_survives_truncation(patch: Patch) -> None:
    mutate(patch, LogImage, "truncate_from", "if self.configuration.index >= index", "if False")


def a_change_is_truncated() -> None:
    with stage() as s:
        old, new, other = s.nodes
        s.elect(old)
        s.cut(old)
        remove(old, other)
        s.wait(1_100)
        s.elect(new)
        s.connect(old)
        s.until(lambda: process_of(old).core.events.counts["truncated"] > 0, "truncated")
        s.finish()


# snapshots -----------------------------------------------------------------------------------------------


def chunk_leaves_the_term(patch: Patch) -> None:
    mutate(patch, Engine, "admit_snapshot", "self._guard.follow_term(member, frame.term)", "pass")


def append_during_install(patch: Patch) -> None:
    mutate(patch, NodeCore, "_dispatch", "if self.snapshots.receiver.is_finishing", "if False")


def a_leader_with_the_whole_log_follows_the_sender_of_a_snapshot() -> None:
    """Let the new leader send the missing entries while the follower's disk still installs the snapshot."""
    with stage(node=SMALL) as s:
        old, new, follower = s.nodes
        s.patch.setattr(snapshot_chunks, "SNAPSHOT_CHUNK_BYTES", 1 << 20)
        s.elect(old)
        s.cut(follower)
        s.propose(old, 80, size=60)
        s.wait(100)
        s.checkpoint(old)
        s.stall(follower, 2_000)
        s.connect(old, follower)
        receiver = process_of(follower).core.snapshots.receiver
        s.until(lambda: receiver.is_finishing, "snapshot", within_ms=500)
        s.transfer_leadership(old, new)
        s.until(lambda: process_of(new).core.engine.is_leader, "handed_over")
        s.connect(new, follower)
        s.wait(500)
        s.expect(receiver.is_finishing, "snapshot")
        s.finish()


# callers -------------------------------------------------------------------------------------------------


def retry_after_snapshot(patch: Patch) -> None:
    """Send a write again that a snapshot may hold, although nothing would recognise it."""
    condition = "proposal.is_idempotent and is_remembered(_producer_key_of(proposal))"
    mutate(patch, Proposals, "on_snapshot_installed", condition, "True")


def forward_taken_twice(patch: Patch) -> None:
    mutate(patch, FollowerProposals, "put", "self.has_taken(member, frame.boot_count, request)", "False")


def a_forward_is_repeated_on_a_new_link() -> None:
    with stage() as s:
        leader, follower, _ = s.nodes
        s.elect(leader)
        s.hold(leader, follower)
        s.put(follower)
        s.wait(50)
        s.cut(leader, follower)
        s.connect(leader, follower)
        s.wait(300)
        s.finish()


def read_needs_one_echo(patch: Patch) -> None:
    mutate(patch, Reads, "_confirm", "rounds[needed - 1]", "rounds[0]")


def a_leader_with_one_follower_of_four_is_asked() -> None:
    with stage(5) as s:
        leader, _, *others = s.nodes
        s.elect(leader)
        s.cut(leader, *others)
        s.read(leader)
        s.wait(50)
        s.finish()


def confirmation_dated_by_its_arrival(patch: Patch) -> None:
    mutate(patch, Reads, "_note_confirmed", "confirmed.begun_ns", "self._replica.now_ns()")
