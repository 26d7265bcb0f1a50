"""Flow control: a slow follower has a bounded number of entries in flight, and a paused one is resumed."""

from __future__ import annotations

import pytest

from appliance.consensus import flow, log
from appliance.limits import ENTRY_BYTES_MAX
from appliance.state.membership import RemoveMember
from appliance.state.operations import put_key
from raftberry.internal.v1 import peer_pb2
from tests.simulation.ablation.log import frame_of
from tests.simulation.node import Machine
from tests.simulation.schedule import SECOND_NS
from tests.simulation.script import Stage, process_of, stage
from tests.simulation.short_logs import KEEPS_NO_LOG


def remove_by_force(asked: Machine, gone: Machine) -> None:
    process = process_of(asked)
    deadline_ns = asked.clock.monotonic_ns() + SECOND_NS // 5
    change = RemoveMember(gone.member_id, force=True)
    process.call(lambda: process.core.change_members(change, deadline_ns, lambda _: None))


@pytest.mark.parametrize("is_paused", [True, False])
def test_a_paused_member_whose_removal_is_truncated_receives_the_log_again(is_paused: bool) -> None:
    """Its connection never broke, so no other event makes PySyncObj send to it again."""
    with stage() as s:
        a, b, m = s.nodes
        s.patch.setattr(flow, "PEER_IN_FLIGHT_BYTES_MAX", 4_000)
        s.patch.setattr(log, "LOG_SLICE_BYTES_MAX", 1_200)
        s.elect(a)
        s.hold(a, m)
        for _ in range(10 * is_paused):
            s.propose(a, 1, size=1_000)
            s.wait(5)
        s.wait(50)
        core = process_of(a).core
        assert core.engine._replica.followers[m.member_id].window.is_paused is is_paused
        s.cut(a, b)
        remove_by_force(a, m)
        s.wait(30)
        assert core.log.configuration.member(m.member_id) is None
        s.release(a, m)
        s.wait(700)
        s.elect(b)
        s.connect(a, b)
        s.wait(400)
        assert core.log.configuration.member(m.member_id) is not None, "its removal was truncated"
        s.transfer_leadership(b, a)
        s.until(lambda: core.engine.is_leader and core.engine.has_committed_in_term, "elected")
        s.crash(b)
        call = s.put(a)
        s.wait(3_000)
        s.expect(call.outcome == "ok", "answered_in_time")
        s.finish()


@pytest.mark.parametrize("seconds", [3, pytest.param(15, marks=pytest.mark.long)])
def test_a_follower_with_a_stalled_card_holds_a_bounded_number_of_entries(seconds: int) -> None:
    with stage() as s:
        a, _, f = s.nodes
        s.patch.setattr(flow, "PEER_IN_FLIGHT_BYTES_MAX", 4_000)
        s.patch.setattr(log, "LOG_SLICE_BYTES_MAX", 1_200)
        s.elect(a)
        s.stall(f, 30_000)
        for _ in range(seconds * 50):
            s.propose(a, 1, size=1_000)
            s.wait(20)
        held = process_of(f).core.log
        s.expect(held.last_index - held.durable_index <= 6, "under_way_is_bounded")
        s.finish()


def entries_sent(s: Stage, source: Machine, target: Machine) -> int:
    frames = map(peer_pb2.Frame.FromString, s.links.delivered[source.member_id, target.member_id])
    return sum(len(frame.append_entries.entries) for frame in frames)


def test_a_stall_during_a_catch_up_causes_no_snapshot_and_no_repetition() -> None:
    """A new leader's match index of the follower is 0, which lies before the start of its log."""
    with stage(node=KEEPS_NO_LOG) as s:
        old, new, interim = s.nodes
        s.patch.setattr(flow, "PEER_IN_FLIGHT_BYTES_MAX", 4_000)
        s.patch.setattr(log, "LOG_SLICE_BYTES_MAX", 1_200)
        s.elect(old)
        s.propose(old, 5)
        s.wait(300)
        s.checkpoint(new)
        s.crash(old)
        # The follower then rejects the first probe, which needs no disk, and is sent entries.
        s.elect(interim)
        s.transfer_leadership(interim, new)
        s.until(lambda: process_of(new).core.engine.has_committed_in_term, "elected")
        s.propose(new, 30, size=1_000)
        s.wait(300)
        s.start(old)
        s.stall(old, 5_000)
        leader, returned = process_of(new).core, process_of(old).core
        s.wait(1_000)
        assert leader.engine._replica.followers[old.member_id].window.is_paused
        assert leader.engine.match_index(old.member_id) < leader.log.anchor.index < returned.log.last_index
        sent_count = entries_sent(s, new, old)
        s.wait(3_500)
        assert entries_sent(s, new, old) == sent_count
        assert leader.snapshots.sender.progress_of(old.member_id) is None
        s.until(lambda: returned.log.last_index == leader.log.last_index, "converged")
        s.finish()


def test_a_backlog_is_sent_once_after_a_link_was_lost_with_entries_in_flight() -> None:
    with stage() as s:
        a, _, f = s.nodes
        s.patch.setattr(flow, "PEER_IN_FLIGHT_BYTES_MAX", 4_000)
        s.patch.setattr(log, "LOG_SLICE_ENTRIES_MAX", 1)
        s.elect(a)
        leader, follower = process_of(a).core, process_of(f).core
        s.hold(a, f)
        for _ in range(20):
            s.propose(a, 1, size=1_000)
            s.wait(10)
        s.cut(a, f)
        s.release(a, f)
        s.wait(100)
        sent_count = entries_sent(s, a, f)
        missed_count = leader.log.last_index - follower.log.last_index
        s.connect(a, f)
        s.until(lambda: follower.log.last_index == leader.log.last_index, "converged")
        assert entries_sent(s, a, f) - sent_count == missed_count
        s.finish()


def test_a_paused_follower_that_has_dropped_its_entries_gets_them_again() -> None:
    with stage() as s:
        a, _, f = s.nodes
        s.patch.setattr(flow, "PEER_IN_FLIGHT_BYTES_MAX", 4_000)
        s.elect(a)
        leader, follower = process_of(a).core, process_of(f).core
        follower.snapshots.receiver.is_finishing = True
        s.propose(a, 10, size=1_000)
        s.wait(100)
        assert leader.engine._replica.followers[f.member_id].window.is_paused
        follower.snapshots.receiver.is_finishing = False
        s.until(lambda: follower.log.last_index == leader.log.last_index, "converged", within_ms=500)
        s.finish()


def test_an_operation_that_is_too_large_for_an_entry_is_dropped() -> None:
    with stage() as s:
        a, b, _ = s.nodes
        s.elect(a)
        frame = frame_of(b, a)
        operation = put_key("k", b"")
        operation.origin_member = b.member_id
        operation.origin_boot = process_of(b).nonce
        operation.origin_request = 1
        operation.put.value = bytes(ENTRY_BYTES_MAX - 1 - len(operation.SerializeToString()) - 8)
        frame.forward.requests.append(1)
        frame.forward.operations.append(operation.SerializeToString())
        s.links.inject(b.member_id, a.member_id, frame.SerializeToString())
        s.wait(50)
        s.expect(process_of(a).core.engine.dropped_count["impossible_forward"] == 1, "no_bug")
        s.finish()
