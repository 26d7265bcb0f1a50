"""A member is back only when it has caught up. Until then the status shows its progress."""

from __future__ import annotations

import pytest

from appliance.consensus import log
from appliance.consensus.overtaking import is_overtaking
from appliance.node.status.catch_up_problems import catch_up_problems
from appliance.replication.options import NodeOptions
from appliance.state.alarms.operations import set_alarm_target
from tests.alarms.clusters import MINUTE_MS, PHONE, SECOND_MS, isolate, notifications_of_the_leader, submit
from tests.replication.harness import RARE_HEARTBEATS, cluster, put
from tests.replication.membership.catching_up import said
from tests.replication.snapshots.returns import CHUNK_BYTES, Return, returning

pytestmark = pytest.mark.slow


def test_a_voter_is_back_only_after_its_snapshot_whose_progress_is_shown() -> None:
    with returning() as back:
        name = back.machine.member.name
        back.made.run_for(130 * SECOND_MS)
        assert not said(back.leader)
        back.connect()
        for _ in range(8):
            back.reach_bytes += 2 * CHUNK_BYTES
            back.made.run_for(10 * SECOND_MS)
        status = back.leader.membership.catch_up.status_of(back.member)
        total_bytes = back.leader.store.size_bytes()
        assert status.snapshot_bytes == 66_000
        assert status.seconds_left == pytest.approx((total_bytes - 66_000) / 200, rel=0.25)
        assert said(back.leader).startswith(
            f"{name} is catching up: it has {6_600_000 // total_bytes}% of a snapshot"
        )
        assert said(back.leader).endswith("min left; no other node may stop until it is done")
        assert said(back.machine.core).startswith("this node is catching up")
        back.made.run_for(MINUTE_MS)
        assert "gets no further" in said(back.leader)
        assert len(notifications_of_the_leader(back.made)) == 1
        back.finish()
        assert not said(back.leader) + said(back.machine.core)
        assert notifications_of_the_leader(back.made)[1:] == [(f"Node {name} is back", False)]


def test_a_new_leader_that_can_commit_nothing_names_the_voter_that_it_waits_for() -> None:
    with returning() as back:
        back.connect()
        isolate(back.made, back.made.leader)
        back.made.run_for(MINUTE_MS)
        assert not back.made.leader.core.engine.has_committed_in_term
        assert "is catching up" in said(back.made.leader.core)


def test_a_voter_that_has_the_log_is_behind_until_it_has_applied_it(monkeypatch: pytest.MonkeyPatch) -> None:
    with returning(NodeOptions()) as back:
        engine = back.machine.core.engine
        engine.hold_apply(is_held=True)
        monkeypatch.setattr(engine, "hold_apply", lambda is_held: None)
        back.connect()
        back.made.run_for(140 * SECOND_MS)
        assert back.leader.engine.match_index(back.member) == back.leader.log.last_index
        assert "0% of the log that it missed" in said(back.leader)
        monkeypatch.undo()
        back.machine.core.scheduler.wake_all()
        back.finish()
        name = back.machine.member.name
        assert notifications_of_the_leader(back.made) == [
            (f"Node {name} is far behind: no other node may stop until it has caught up", True),
            (f"Node {name} is back", False),
        ]


def test_a_member_that_begins_again_and_again_makes_no_progress() -> None:
    with returning() as back:
        verdicts = []
        for _ in range(4):
            back.machine = back.made.restart(back.member)
            back.connect()
            verdicts.append(back.leader.membership.catch_up.status_of(back.member).progressing)
        assert verdicts == [True, True, True, False]


def test_after_a_power_cut_of_all_nodes_a_first_ack_releases_no_log(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(log, "LOG_SLICE_ENTRIES_MAX", 1)
    with cluster() as made:
        reach_index = made.elect().core.log.last_index + 3
        member = made.followers[0].member.member_id
        isolate(made, made.followers[0])
        for _ in range(20):
            submit(made, put())
        for one in list(made.machines):
            made.restart(one)
        made.refuses = lambda _from, to, frame: (
            to == member and reach_index <= frame.append_entries.prev_log_index < reach_index + 3
        )
        leader = made.elect().core
        assert leader.engine.match_index(member) == reach_index
        assert all(one.core.membership.catch_up.is_any_behind for one in made.machines.values())
        made.refuses = lambda *_: False
        made.run_for(4 * SECOND_MS)
        assert not any(one.core.membership.catch_up.is_any_behind for one in made.machines.values())


@pytest.mark.parametrize(("write_count", "is_progressing"), [(1, True), (3, False)])
def test_a_member_progresses_only_while_its_gap_closes(
    monkeypatch: pytest.MonkeyPatch, write_count: int, is_progressing: bool
) -> None:
    monkeypatch.setattr(log, "LOG_SLICE_ENTRIES_MAX", 1)
    with returning(NodeOptions()) as back:
        reach_index = back.machine.core.log.last_index
        back.made.refuses = lambda _from, to, frame: (
            to == back.member and frame.append_entries.prev_log_index >= reach_index
        )
        back.connect()
        for _ in range(8):
            reach_index += 2
            back.write(write_count)
            back.made.run_for(10 * SECOND_MS)
        assert back.machine.core.log.last_index == reach_index
        assert back.leader.membership.catch_up.status_of(back.member).progressing == is_progressing


@pytest.mark.parametrize("acked_count", [0, 3])
def test_a_leader_that_has_just_started_names_a_member_that_is_behind(
    monkeypatch: pytest.MonkeyPatch, acked_count: int
) -> None:
    monkeypatch.setattr(log, "LOG_SLICE_ENTRIES_MAX", 1)
    with cluster() as made:
        reach_index = made.elect().core.log.last_index + acked_count
        behind = made.followers[0].member
        isolate(made, made.followers[0])
        for _ in range(20):
            submit(made, put())
        for member in list(made.machines):
            made.restart(member)
        made.refuses = lambda _from, to, frame: (
            to == behind.member_id and frame.append_entries.prev_log_index == reach_index
        )
        assert [problem.node for problem in catch_up_problems(made.elect().core)] == [behind.name]


def test_progress_through_large_entries_shows_while_more_small_ones_arrive(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(log, "LOG_SLICE_ENTRIES_MAX", 1)
    with returning(NodeOptions()) as back:
        reach_index = back.machine.core.log.last_index + 1
        back.made.refuses = lambda _from, to, frame: (
            to == back.member and frame.append_entries.prev_log_index == reach_index
        )
        back.connect()
        for _ in range(8):
            reach_index += 4
            for _ in range(5):
                submit(back.made, put())
            back.made.run_for(10 * SECOND_MS)
        assert back.machine.core.log.last_index == reach_index
        status = back.leader.membership.catch_up.status_of(back.member)
        assert status.progressing
        assert status.percent == pytest.approx(62, abs=4)
        assert status.seconds_left == pytest.approx(55, abs=15)


def test_a_member_that_lacks_log_says_so_itself(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(log, "LOG_SLICE_ENTRIES_MAX", 1)
    with returning(NodeOptions()) as back:
        reach_index = back.machine.core.log.last_index + 3
        back.made.refuses = lambda _from, to, frame: (
            to == back.member and frame.append_entries.prev_log_index == reach_index
        )
        back.connect()
        assert said(back.machine.core).startswith(
            "this node is catching up: it has a part of the log that it missed;"
        )
        assert not said(back.made.followers[1].core)
        back.made.run_for(MINUTE_MS)
        assert "gets no further" in said(back.machine.core)
        back.made.refuses = lambda *_: False
        back.finish()
        assert not said(back.machine.core)


def test_targets_hear_of_a_voter_that_stays_behind_on_a_link_that_comes_and_goes() -> None:
    with returning() as back:
        for _ in range(4):
            back.connect()
            isolate(back.made, back.machine)
            back.made.run_for(40 * SECOND_MS)
        text = f"Node {back.machine.member.name} is far behind: no other node may stop until it has caught up"
        assert notifications_of_the_leader(back.made) == [(text, True)]


@pytest.mark.parametrize(
    ("absent_count", "warning"), [(0, ""), (1, ": no other node may stop until it has caught up")]
)
def test_targets_of_five_voters_are_warned_only_if_none_can_be_spared(
    absent_count: int, warning: str
) -> None:
    with cluster(5, consensus=RARE_HEARTBEATS) as made:
        made.elect(MINUTE_MS)
        submit(made, set_alarm_target(PHONE))
        behind, *others = made.followers
        for machine in others[:absent_count]:
            isolate(made, machine)
        made.refuses = lambda _from, to, frame: (
            to == behind.member.member_id and bool(frame.append_entries.entries)
        )
        submit(made, put())
        made.run_for(3 * MINUTE_MS)
        assert (f"Node {behind.member.name} is far behind{warning}", True) in notifications_of_the_leader(
            made
        )


def hold_backlog(back: Return) -> None:
    """Connect the member, but let no frame with entries arrive whole."""
    back.made.refuses = lambda _from, to, frame: to == back.member and bool(frame.append_entries.entries)
    back.connect()


def hold_live_lane(back: Return) -> None:
    back.made.refuses = lambda _from, to, frame: to == back.member and not is_overtaking(frame)


def trickle(back: Return, duration_s: int) -> None:
    """Deliver 500 bytes a second that complete no frame. The rest of the live lane waits behind them."""
    refuses = back.made.refuses
    hold_live_lane(back)
    for _ in range(duration_s):
        back.machine.core.on_receiving(back.leader.me.member_id, 500)
        back.made.run_for(SECOND_MS)
    back.made.refuses = refuses


def test_a_member_progresses_while_one_frame_takes_minutes_to_arrive(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(log, "LOG_SLICE_ENTRIES_MAX", 40)
    with returning(NodeOptions()) as back:
        hold_backlog(back)
        trickle(back, 100)
        assert back.machine.core.membership.catch_up.status_of(back.member).progressing
        status = back.leader.membership.catch_up.status_of(back.member)
        assert status.progressing
        assert status.percent == pytest.approx(50, abs=5)
        assert status.seconds_left == pytest.approx(100, rel=0.25)
        back.made.run_for(65 * SECOND_MS)
        assert "gets no further" in said(back.leader)
        assert "gets no further" in said(back.machine.core)


def test_progress_does_not_fall_when_a_frame_was_larger_than_estimated(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(log, "LOG_SLICE_ENTRIES_MAX", 1)
    with returning(NodeOptions()) as back:
        reach_index = back.machine.core.log.last_index + 1
        hold_backlog(back)
        trickle(back, 40)
        percent = back.leader.membership.catch_up.status_of(back.member).percent
        back.made.refuses = lambda _from, to, frame: (
            to == back.member and frame.append_entries.prev_log_index == reach_index
        )
        back.made.run_for(8 * SECOND_MS)
        assert back.leader.engine.match_index(back.member) == reach_index
        assert back.leader.membership.catch_up.status_of(back.member).percent >= percent > 10


def test_a_frame_that_begins_anew_on_each_link_is_no_progress(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(log, "LOG_SLICE_ENTRIES_MAX", 40)
    with returning(NodeOptions()) as back:
        hold_backlog(back)
        hold_live_lane(back)
        for duration_s in (30, 25, 25, 25):
            isolate(back.made, back.machine)
            back.connect()
            trickle(back, duration_s)
        assert "gets no further" in said(back.leader)
        assert "gets no further" in said(back.machine.core)


def test_frames_that_add_nothing_to_the_log_are_no_progress(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(log, "LOG_SLICE_ENTRIES_MAX", 40)
    with returning(NodeOptions()) as back:
        hold_backlog(back)
        for _ in range(10):
            trickle(back, 4)
            back.made.run_for(4 * SECOND_MS)
        assert "gets no further" in said(back.leader)
        assert "gets no further" in said(back.machine.core)


def test_arriving_bytes_are_no_progress_of_a_member_whose_disk_hangs() -> None:
    with returning(NodeOptions()) as back:
        back.machine.workers.is_stalled = True
        back.connect()
        trickle(back, 70)
        assert "gets no further" in said(back.leader)
        assert "gets no further" in said(back.machine.core)
