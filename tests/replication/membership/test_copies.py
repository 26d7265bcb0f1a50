"""What the owner is told of one voter and its copy."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from msgspec.structs import replace

from appliance.limits import GIB
from appliance.model import ClusterId, MemberId
from appliance.node.status.catch_up_problems import catch_up_problems
from appliance.replication.status import Problem
from appliance.state.alarms.operations import set_alarm_target
from appliance.state.membership import AddLearner, DemoteMember
from tests.alarms.clusters import (
    MINUTE_MS,
    PHONE,
    SECOND_MS,
    isolate,
    notifications,
    report_own_problems,
    submit,
)
from tests.memory_node import memory_cluster
from tests.replication.harness import RARE_HEARTBEATS, Cluster, cluster, put

pytestmark = pytest.mark.slow

FIRST, COPY = MemberId(1), MemberId(2)


@pytest.fixture
def home() -> Iterator[Cluster]:
    with cluster(size=2, consensus=RARE_HEARTBEATS) as made:
        made.elect(MINUTE_MS)
        made.run_for(20 * SECOND_MS)
        made.leader.core.change_members(DemoteMember(COPY), 1 << 62, lambda _: None)
        made.run_for(20 * SECOND_MS)
        assert made.leader.core.state.configuration.copies == (COPY,)
        submit(made, set_alarm_target(PHONE))
        made.run_for(20 * SECOND_MS)
        yield made


def test_each_side_of_a_cut_tells_what_it_means_and_the_copy_what_to_type(home: Cluster) -> None:
    home.disconnect(FIRST, COPY)
    submit(home, put())
    home.run_for(3 * MINUTE_MS)
    off, alone = sorted((text for text, _ in notifications(home)), reverse=True)
    assert off == "The replica n2 has not answered for 2 min: new readings are stored on n1 only"
    assert "if n1 is permanently gone, type `sudo raftberry recover` on n2" in alone
    assert alone.index("recover --moved-card") < alone.index("permanently gone")
    home.connect()
    home.run_for(MINUTE_MS)
    assert ("The replica n2 follows again", False) in notifications(home)


def test_the_note_of_an_outage_names_the_cards_that_wait_and_offers_no_recovery(home: Cluster) -> None:
    waiting = Problem("moved_cards", "moved cards wait: type this on n1")
    home.machines[COPY].alarm_jobs.node_problems.outage_causes.append(lambda: [waiting])
    home.disconnect(FIRST, COPY)
    home.run_for(3 * MINUTE_MS)
    (alone,) = (text for text, _ in notifications(home) if "alone" in text)
    assert alone.endswith("watches no alarms. Moved cards wait: type this on n1.")


def test_a_copy_that_answers_but_gets_no_entries_is_far_behind_after_a_minute(home: Cluster) -> None:
    leader = home.leader.core
    home.refuses = lambda _from, _to, frame: bool(frame.append_entries.entries)
    submit(home, put())
    home.run_for(50 * SECOND_MS)
    assert not list(catch_up_problems(leader))
    home.run_for(20 * SECOND_MS)
    assert [(problem.code, problem.stops_writes) for problem in catch_up_problems(leader)] == [
        ("copy_behind", False)
    ]
    assert not home.machines[COPY].core.membership.replicas.takeover()
    home.run_for(140 * SECOND_MS)
    home.refuses = lambda *_: False
    home.run_for(30 * SECOND_MS)
    assert not list(catch_up_problems(leader))
    assert notifications(home) == [
        ("The replica n2 is far behind: new readings are stored on n1 only", True),
        ("The replica n2 follows again", False),
    ]


@pytest.mark.parametrize("outlived", [(), (ClusterId(6),)])
def test_an_only_voter_stands_by_for_its_recovered_copy_however_long_it_has_run(
    home: Cluster, outlived: tuple[ClusterId, ...]
) -> None:
    home.machines[FIRST].told.outlived.extend(outlived)
    first, copy = home.restart(FIRST).core, home.machines[COPY].core
    copy.me = replace(
        copy.me,
        cluster_id=ClusterId(6),
        superseded=(first.me.cluster_id,),
        recovered_index=copy.log.last_index,
    )
    home.run_for(2 * MINUTE_MS)
    refusal = copy.check_hello(first.hello(COPY))
    assert refusal is not None
    first.on_refused(refusal)
    assert "n1 (0000000000000001) stands by" in home.machines[FIRST].told.removed[0]
    assert list(copy.membership.superseding.left_behind()) == ["n1"]


@pytest.mark.parametrize("lacking", [0, 1])
def test_an_old_member_with_entries_beyond_the_recovery_is_told_once(home: Cluster, lacking: int) -> None:
    first, copy = (home.machines[member].core for member in (FIRST, COPY))
    hello = first.hello(COPY)
    hello.hello.cluster_id = 4
    copy.me = replace(copy.me, superseded=(ClusterId(4),), recovered_index=hello.high_index - lacking)
    copy.options = replace(copy.options, own_command="docker exec -it raftberry raftberry")
    report_own_problems(home.machines[COPY])
    for _ in range(2):
        assert copy.check_hello(hello) is not None
        home.run_for(12 * SECOND_MS)
    assert list(copy.membership.superseding.left_behind()) == ["n1"] * lacking
    assert all(
        "`sudo raftberry backup --local FILE` there" in text
        for text in copy.membership.superseding.left_behind().values()
    )
    assert [text.partition(",")[0] for text, _ in notifications(home)] == ["Node n2: n1 is back"] * lacking


@pytest.mark.parametrize("later_terms", [0, 1])
def test_an_old_member_with_a_shorter_log_is_reported_if_its_term_is_later(
    home: Cluster, later_terms: int
) -> None:
    first, copy = (home.machines[member].core for member in (FIRST, COPY))
    hello = first.hello(COPY)
    hello.hello.cluster_id = 4
    copy.me = replace(
        copy.me, superseded=(ClusterId(4),), recovered_index=hello.high_index + 30, recovered_term=hello.term
    )
    hello.term += later_terms
    copy.check_hello(hello)
    assert list(copy.membership.superseding.left_behind()) == ["n1"] * later_terms


def test_the_targets_hear_that_an_old_member_with_more_entries_has_joined_anew(home: Cluster) -> None:
    first = home.machines[FIRST].core
    hello = home.machines[COPY].core.hello(FIRST)
    hello.hello.cluster_id = 4
    hello.hello.name = "old"
    report_own_problems(home.machines[FIRST])
    first.me = replace(first.me, superseded=(ClusterId(4),), recovered_index=1)
    first.check_hello(hello)
    home.run_for(20 * SECOND_MS)
    assert [is_firing for _, is_firing in notifications(home)] == [True]
    first.change_members(AddLearner(MemberId(9), "old", "old:7441"), 1 << 62, lambda _: None)
    home.run_for(80 * SECOND_MS)
    ((text, is_firing),) = notifications(home)[1:]
    assert not is_firing
    assert text.endswith("If you saved that member's readings, `sudo raftberry import FILE` adds them.")


def test_an_earlier_member_of_the_same_name_does_not_pass_for_the_join(
    home: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    first = home.machines[FIRST].core
    hello = home.machines[COPY].core.hello(FIRST)
    hello.hello.cluster_id = 4
    first.me = replace(first.me, superseded=(ClusterId(4),), recovered_index=1)
    first.check_hello(hello)
    home.run_for(20 * SECOND_MS)
    assert (
        "ends with the join, or automatically after 7 days"
        in first.membership.superseding.left_behind()["n2"]
    )
    monkeypatch.setattr("appliance.replication.membership.superseding.RETURNED_SHOWN_NS", 0)
    home.run_for(20 * SECOND_MS)
    assert not first.membership.superseding.left_behind()


async def test_two_voters_with_a_copy_are_told_to_let_it_vote() -> None:
    async with memory_cluster(2) as (node, *_):
        assert "members demote NAME" in node.status().alarms[0]
        await node.change_members(AddLearner(MemberId(9), "nas", "nas:7441", promote=False), deadline_ns=None)
        assert "members promote --all" in node.status().alarms[0]


async def test_the_only_voter_stops_without_a_transfer_to_its_copy(caplog: pytest.LogCaptureFixture) -> None:
    async with memory_cluster(2) as (node, _):
        await node.change_members(DemoteMember(COPY), deadline_ns=None)
        await node.stop(deadline_ns=0)
    assert "hand leadership over" not in caplog.text


def test_a_copy_in_a_container_names_the_command_for_its_host(home: Cluster) -> None:
    core = home.machines[COPY].core
    core.reconfigure(replace(core.options, own_command="docker exec -it raftberry raftberry"))
    isolate(home, home.machines[COPY])
    home.run_for(MINUTE_MS)
    assert "`docker exec -it raftberry raftberry recover` on n2" in core.membership.replicas.takeover()


def test_the_small_disk_of_a_copy_does_not_lower_the_quota(home: Cluster) -> None:
    for member, size in ((FIRST, 30 * GIB), (COPY, 9 * GIB)):
        core = home.machines[member].core
        core.reconfigure(
            replace(core.options, store_bytes_max=size, disk_quota_bytes=size, is_quota_of_disk=True)
        )
    home.run_for(MINUTE_MS)
    assert home.leader.core.housekeeping.space.quota.size_bytes == 30 * GIB
