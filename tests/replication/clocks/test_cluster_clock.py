"""The cluster's time follows a synchronised clock, and goes on after its newest stamp while there is none."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from appliance.model import MemberId
from appliance.replication.clocks.cluster_clock import SPOOL_LEAD_NS_MAX
from appliance.replication.clocks.problems import (
    clock_problems,
)
from appliance.state.alarms.operations import set_alarm_target
from appliance.times.nanoseconds import SECOND_NS
from tests.alarms.clusters import MINUTE_MS, PHONE, SECOND_MS, notifications, submit
from tests.replication.clocks.wall_clocks import DAY_S, YEAR_S, set_clocks
from tests.replication.harness import RARE_HEARTBEATS, Cluster, Machine, cluster, put

pytestmark = pytest.mark.slow

NEVER_SET_S = -1_800_000_000


@pytest.fixture
def home() -> Iterator[Cluster]:
    with cluster(consensus=RARE_HEARTBEATS) as made:
        made.elect(MINUTE_MS)
        yield made


def cut_power(made: Cluster, *errors_s: int, synchronized: tuple[int, ...] = ()) -> None:
    """Write an entry, and start all nodes again with these clocks. They are not connected yet."""
    submit(made, put())
    set_clocks(made, *errors_s, synchronized=synchronized)
    for member in list(made.machines):
        made.restart(member)


def errors_s(made: Cluster) -> list[int]:
    """Return by how much the time of each node is wrong."""
    times = [machine.core.cluster_clock.wall_ns() for machine in made.machines.values()]
    return [round((time_ns - made.clock.wall_ns()) / SECOND_NS) for time_ns in times]


def problems(machine: Machine) -> list[str]:
    core = machine.core
    found = clock_problems(
        core.cluster_clock, core.me.member_id, core.members, is_leader=core.engine.is_leader
    )
    return [problem.text for problem in found]


@pytest.mark.parametrize("size", [1, 3])
@pytest.mark.parametrize("error_s", [-20, -3 * DAY_S, NEVER_SET_S])
@pytest.mark.parametrize("is_trimmed", [False, True])
def test_the_time_goes_on_after_a_power_cut_even_before_an_election(
    size: int, error_s: int, is_trimmed: bool
) -> None:
    with cluster(size, consensus=RARE_HEARTBEATS) as made:
        made.elect(MINUTE_MS)
        submit(made, put())
        for machine in made.machines.values() if is_trimmed else ():
            machine.core.checkpoint(lambda position, log=machine.core.log: log.trim_to(position.index))
        made.run_for(100)
        set_clocks(made, *[error_s] * size)
        for member in list(made.machines):
            made.restart(member)
        assert errors_s(made) == [0] * size
        made.elect(MINUTE_MS)
        assert errors_s(made) == [0] * size


@pytest.mark.parametrize("right", [1, 2, 3])
@pytest.mark.parametrize("error_s", [-3 * DAY_S, 10 * YEAR_S])
def test_one_synchronized_clock_counts_before_two_others(home: Cluster, right: int, error_s: int) -> None:
    errors = [0 if number == right else error_s for number in (1, 2, 3)]
    cut_power(home, *errors, synchronized=(right,))
    home.elect(MINUTE_MS)
    assert errors_s(home) == [0, 0, 0]
    assert [text.split()[3] for text in problems(home.leader)] == [f"n{n}" for n in (1, 2, 3) if n != right]
    assert not any(f"n{right}" in text for one in home.machines.values() for text in problems(one))


def test_the_time_of_a_synchronized_clock_outlasts_its_node(home: Cluster) -> None:
    cut_power(home, 0, YEAR_S, YEAR_S, synchronized=(1,))
    home.elect(MINUTE_MS)
    home.disconnect(1, 2)
    home.disconnect(1, 3)
    home.run_for(2 * MINUTE_MS)
    assert errors_s(home) == [0, 0, 0]


@pytest.mark.parametrize("wrong", [1, 2, 3])
def test_synchronized_clocks_go_by_majority(home: Cluster, wrong: int) -> None:
    set_clocks(home, *(DAY_S * (number == wrong) for number in (1, 2, 3)), synchronized=(1, 2, 3))
    home.run_for(5 * SECOND_MS)
    assert errors_s(home) == [0, 0, 0]
    text = f"the clock of n{wrong} is synchronised, but 1 d ahead of another: check the nodes' time servers"
    assert problems(home.leader) == problems(home.machines[MemberId(wrong)]) == [text]


def test_a_time_far_ahead_ends_with_a_synchronized_clock_and_no_power_cut_brings_it_back(
    home: Cluster,
) -> None:
    set_clocks(home, *[10 * YEAR_S] * 3)
    home.run_for(MINUTE_MS)
    submit(home, put())
    set_clocks(home, 0, 0, 0)
    home.run_for(MINUTE_MS)
    assert errors_s(home) == [10 * YEAR_S] * 3
    index = home.leader.core.log.last_index
    set_clocks(home, 0, 0, 0, synchronized=(home.followers[0].member.number,))
    home.run_for(MINUTE_MS)
    assert errors_s(home) == [0, 0, 0]
    assert home.leader.core.log.last_index == index + 1
    set_clocks(home, 0, 0, 0)
    for member in list(home.machines):
        home.restart(member)
    home.elect(MINUTE_MS)
    assert errors_s(home) == [0, 0, 0]


def test_a_node_that_missed_the_correction_does_not_bring_the_old_time_back(home: Cluster) -> None:
    set_clocks(home, *[YEAR_S] * 3)
    home.run_for(MINUTE_MS)
    submit(home, put())
    home.catch_up()
    away = home.followers[0].member.number
    for other in {1, 2, 3} - {away}:
        home.disconnect(away, other)
    set_clocks(home, 0, 0, 0, synchronized=(home.leader.member.number,))
    home.run_for(MINUTE_MS)
    set_clocks(home, 0, 0, 0)
    home.run_for(MINUTE_MS)
    home.elect(MINUTE_MS)
    assert errors_s(home) == [0, 0, 0]


@pytest.mark.parametrize("broken", [1, 2, 3])
def test_one_clock_that_is_ahead_does_not_move_a_house_without_a_time_server(
    home: Cluster, broken: int
) -> None:
    cut_power(home, *(YEAR_S * (number == broken) for number in (1, 2, 3)))
    home.elect(MINUTE_MS)
    submit(home, put())
    assert errors_s(home) == [0, 0, 0]
    (text,) = problems(home.leader)
    assert text.startswith("no clock is synchronised")
    assert f"the clock of n{broken} is 365 d ahead" in text


def test_clocks_that_are_set_by_hand_move_the_time_forward(home: Cluster) -> None:
    cut_power(home, 0, 0, 0)
    home.elect(MINUTE_MS)
    assert problems(home.leader) == []
    set_clocks(home, DAY_S, DAY_S + 5, 0)
    home.run_for(5 * SECOND_MS)
    assert errors_s(home) == [DAY_S] * 3
    set_clocks(home, DAY_S, DAY_S + 5, DAY_S)
    home.run_for(5 * SECOND_MS)
    index = home.elect(MINUTE_MS).core.log.last_index
    home.run_for(2 * MINUTE_MS)
    assert (problems(home.leader), home.leader.core.log.last_index) == ([], index)


def test_a_new_cluster_takes_the_only_clock_that_is_set() -> None:
    with cluster(consensus=RARE_HEARTBEATS) as made:
        set_clocks(made, NEVER_SET_S, NEVER_SET_S, NEVER_SET_S)
        for member in list(made.machines):
            made.restart(member)
        made.elect(MINUTE_MS)
        set_clocks(made, NEVER_SET_S, 0, NEVER_SET_S)
        made.run_for(5 * SECOND_MS)
        assert errors_s(made) == [0, 0, 0]


@pytest.mark.parametrize(
    ("lead_ns", "is_followed"), [(SPOOL_LEAD_NS_MAX, True), (SPOOL_LEAD_NS_MAX + SECOND_NS, False)]
)
def test_the_time_goes_on_after_the_stamps_of_a_spool(home: Cluster, lead_ns: int, is_followed: bool) -> None:
    cut_power(home, 0, 0, 0)
    home.elect(MINUTE_MS)
    clock = home.followers[0].core.cluster_clock
    clock.note_spooled(clock.wall_ns() + lead_ns)
    home.run_for(5 * SECOND_MS)
    assert errors_s(home) == [lead_ns // SECOND_NS * is_followed] * 3


def test_targets_are_notified_of_a_wrong_clock_and_of_its_end(home: Cluster) -> None:
    submit(home, set_alarm_target(PHONE))
    set_clocks(home, 0, 0, -3 * DAY_S, synchronized=(1,))
    home.run_for(110 * SECOND_MS)
    assert notifications(home) == []
    home.run_for(30 * SECOND_MS)
    set_clocks(home, 0, 0, 0, synchronized=(1,))
    home.run_for(2 * MINUTE_MS)
    assert notifications(home) == [
        (
            "The clock of n3 is 3 d behind a synchronised one, which dates the readings: set it "
            "(timedatectl set-ntp false, then set-time, then set-ntp true)",
            True,
        ),
        ("The clock of n3 agrees with the cluster's time again", False),
    ]


def test_targets_are_notified_once_that_no_clock_is_synchronised(home: Cluster) -> None:
    submit(home, set_alarm_target(PHONE))
    cut_power(home, *[-3 * DAY_S] * 3)
    home.elect(MINUTE_MS)
    home.run_for(6 * MINUTE_MS)
    assert "".join(text for text, _ in notifications(home)).count("No clock is synchronised") == 1


@pytest.mark.parametrize(("error_s", "count"), [(YEAR_S, 1), (DAY_S, 0)])
def test_a_node_without_a_majority_doubts_a_clock_that_is_far_after_its_log(
    home: Cluster, error_s: int, count: int
) -> None:
    cut_power(home, *[error_s] * 3)
    texts = problems(home.machines[MemberId(1)])
    assert ["may be wrong: it is 365 d after" in text for text in texts] == [True] * count
