"""A member that hangs, goes in circles or has no space for its snapshot makes no progress."""

from __future__ import annotations

import pytest

from appliance.errors import StorageFailed
from appliance.model import Position
from appliance.node.status.catch_up_problems import catch_up_problems
from appliance.replication.membership.catch_up_progress import CatchUpProgress
from appliance.replication.snapshots import receiver
from appliance.replication.snapshots.sender import TransferProgress
from tests.alarms.clusters import MINUTE_MS, SECOND_MS, isolate, submit
from tests.replication.harness import cluster, put
from tests.replication.membership.catching_up import change_leader, said
from tests.replication.snapshots.returns import returning
from tests.storage.memory import MemoryInstaller

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(
    ("reached", "is_progressing"),
    [
        ([50, 50, 50], True),
        ([50, 50, 50, 10], False),
        ([50, 20, 40, 50], False),
        ([50, 50, 50, 51], True),
        ([50, 50, 50, 51, 10], False),
        ([10, 20, 30, 40, 50, 60, 5], True),
        ([50, 0, 0, 0, 10], True),
    ],
)
def test_after_three_attempts_that_got_no_further_only_new_bytes_are_progress(reached, is_progressing):
    progress = CatchUpProgress(0)
    for number, size in enumerate(reached):
        progress.add(0, 1, 0, None)
        progress.add(0, 1, 0, TransferProgress(number, Position(100, 1), size, 100))
    assert progress.status(0, "").progressing == is_progressing


def test_whole_snapshots_that_the_log_outruns_are_no_progress_until_the_log_follows_one():
    progress = CatchUpProgress(0)
    for number in range(1, 5):
        progress.add(
            0, 100 * (number - 1), 0, TransferProgress(number, Position(100 * number, 1), 50 + number, 100)
        )
    assert not progress.status(0, "").progressing
    progress.add(0, 401, 0, None)
    assert progress.status(0, "").progressing


@pytest.mark.parametrize(("step_bytes", "verdicts"), [(0, [True, True, False, False]), (5_000, [True] * 4)])
def test_the_receiver_counts_its_attempts_across_terms_and_tells_each_new_leader(step_bytes, verdicts):
    with returning() as back:
        back.connect()
        for is_progressing in verdicts:
            back.reach_bytes += step_bytes
            change_leader(back)
            for core in (back.leader, back.machine.core):
                status = core.membership.catch_up.status_of(back.member)
                assert (status.progressing, status.snapshot_bytes) == (is_progressing, back.reach_bytes)
                assert ("has restarted" in said(core)) != is_progressing
                assert is_progressing or status.seconds_left is None
        back.finish()
        assert not said(back.leader) + said(back.machine.core)


def test_a_leader_promises_no_time_for_a_snapshot_that_the_disk_has_refused(monkeypatch):
    def refuse(*_: object) -> None:
        raise StorageFailed("store", "no space left on device")

    with returning() as back:
        back.connect()
        with monkeypatch.context() as patch:
            patch.setattr(receiver, "COMMIT_BYTES", 1)
            patch.setattr(MemoryInstaller, "add", refuse)
            back.reach_bytes += 5_000
            back.made.run_for(15 * SECOND_MS)
        status = back.leader.membership.catch_up.status_of(back.member)
        assert (status.progressing, status.seconds_left, status.obstacle) == (False, None, "write_failed")
        assert "its disk did not take the snapshot" in said(back.leader)
        back.made.run_for(5 * MINUTE_MS + 15 * SECOND_MS)
        assert back.leader.membership.catch_up.status_of(back.member).progressing


@pytest.mark.parametrize(("free_bytes", "fits"), [(10_000, False), (100_000, True)])
def test_a_leader_promises_no_time_for_a_snapshot_that_is_larger_than_the_free_space(free_bytes, fits):
    with returning() as back:
        back.machine.core.membership.catch_up._free_bytes = lambda: free_bytes
        back.connect()
        back.reach_bytes += 5_000
        back.made.run_for(15 * SECOND_MS)
        assert back.leader.membership.catch_up.status_of(back.member).progressing
        assert ("min left" in said(back.leader)) == fits
        assert ("larger than the free space" in said(back.leader)) != fits


@pytest.mark.parametrize("does_it_lead", [False, True])
def test_a_frozen_member_never_catches_up_and_is_reported_as_silent(does_it_lead):
    with cluster() as made:
        leader = made.elect()
        frozen = (leader if does_it_lead else made.followers[0]).member.member_id
        made.loses = lambda sender, to, _frame: frozen in (sender, to)
        others = [one.core for member, one in made.machines.items() if member != frozen]
        for _ in range(40):
            made.run_for(SECOND_MS // 2)
            assert not [core for core in others if "catching up" in said(core)]
            if not does_it_lead:
                submit(made, put())
        (problem,) = (problem for core in others for problem in catch_up_problems(core))
        assert problem.code == "not_answering"
        assert problem.text.endswith("no other node may stop until it is back")


def test_a_member_answers_while_the_end_of_its_install_takes_minutes():
    with returning() as back:
        back.connect()
        back.machine.core.snapshots.receiver.is_finishing = True
        for _ in range(120):
            back.made.run_for(SECOND_MS // 2)
            assert back.leader.membership.catch_up.answers(back.member)


def test_a_member_that_is_off_does_not_answer():
    with cluster() as made:
        leader, off = made.elect().core, made.followers[0]
        isolate(made, off)
        assert not leader.membership.catch_up.answers(off.member.member_id)
        assert not said(leader)
