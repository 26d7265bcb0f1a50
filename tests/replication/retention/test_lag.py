"""Retention's own time on running nodes: no clock that nothing confirms lets a policy delete early."""

from __future__ import annotations

import logging

import pytest

from appliance import features
from appliance.model import MemberId
from appliance.names.policies import Policy, RollUp
from appliance.replication.retention.lag import retention_now_ns
from appliance.state.layouts import RETENTION_KEY
from appliance.state.retention.clock import confirm_time
from appliance.storage.store import StoreBatch
from appliance.times.nanoseconds import DAY_NS, SECOND_NS
from tests.replication.harness import Cluster, put
from tests.replication.retention.houses import count, house, run, set_clocks
from tests.replication.retention.writing import HOUR_NS, alarms_of, submit, times_of, write

pytestmark = pytest.mark.slow

YEAR_NS = 365 * DAY_NS
HELD = "retention is held"


def restart(made: Cluster, *, off_ns: int = 0, level: int = features.LEVEL) -> None:
    made.clock.wall_offset_ns += off_ns
    for member in list(made.machines):
        made.restart(member, level=level)
    made.elect()


def checkpoint(made: Cluster) -> None:
    for machine in made.machines.values():
        machine.core.checkpoint(lambda _: None)
    made.settle()


def lag_hours(made: Cluster) -> int:
    return round((made.clock.wall_ns() - retention_now_ns(made.leader.core)) / HOUR_NS)


@pytest.mark.parametrize("size", [1, 3])
@pytest.mark.parametrize(
    ("error_ns", "is_synchronized"), [(20 * DAY_NS, False), (5 * YEAR_NS, False), (5 * YEAR_NS, True)]
)
def test_a_clock_that_jumps_ahead_deletes_nothing_across_restarts(
    size: int, error_ns: int, is_synchronized: bool
) -> None:
    with house(size) as made:
        set_clocks(made, error_ns, is_synchronized=is_synchronized)
        for step in (restart, checkpoint, restart):
            run(made, 25 * HOUR_NS)
            submit(made, made.leader, put())
            step(made)
        run(made)
        assert count(made) == 5
        (text,) = alarms_of(made.leader, HELD)
        assert "sudo raftberry policy confirm-time" in text

        set_clocks(made, 0, is_synchronized=True)
        run(made)
        assert (count(made), alarms_of(made.leader, HELD)) == (5, [])
        assert len({one.core.state.hash(one.core.store.snapshot()) for one in made.machines.values()}) == 1


def test_many_small_jumps_add_up_to_nothing() -> None:
    with house() as made:
        for number in range(1, 13):
            set_clocks(made, number * DAY_NS, is_synchronized=False)
            restart(made)
            submit(made, made.leader, put())
        run(made)
        assert (count(made), lag_hours(made)) == (5, 0)


def test_a_synchronised_clock_makes_up_for_an_outage_after_a_day_also_in_an_idle_cluster() -> None:
    with house() as made:
        restart(made, off_ns=20 * DAY_NS)
        run(made, 23 * HOUR_NS)
        index = made.leader.core.log.last_index
        assert count(made) == 5
        assert "until a time server has kept the clock for a day" in alarms_of(made.leader, HELD)[0]
        run(made, HOUR_NS // 2)
        assert made.leader.core.log.last_index == index
        run(made, HOUR_NS)
        assert (count(made), alarms_of(made.leader, HELD)) == (0, [])


@pytest.mark.parametrize("is_synchronized", [True, False])
def test_a_pi_that_is_off_every_night_rolls_up_and_drops(is_synchronized: bool) -> None:
    policy = Policy("*", "*", 6 * DAY_NS, (RollUp(HOUR_NS, 0),))
    with house(policy=policy, is_synchronized=is_synchronized) as made:
        for day in range(10):
            submit(made, made.leader, write([made.clock.wall_ns()], [1.0], metric="daily"))
            run(made, 16 * HOUR_NS)
            assert len(times_of(made.leader, "daily@1h.mean")) == day + 1
            assert not alarms_of(made.leader, HELD)
            restart(made, off_ns=8 * HOUR_NS)
        assert (count(made), len(times_of(made.leader, "t@1h.mean"))) == (0, 5)
        assert lag_hours(made) <= 24 if is_synchronized else lag_hours(made) == 80


def test_the_time_that_commits_take_is_running_time() -> None:
    with house(is_synchronized=False) as made:
        leader = made.leader
        leader.workers.is_stalled = True
        leader.core.submit(put(), made.clock.now_ns + DAY_NS, lambda _: None)
        made.run_for(2_000)
        leader.workers.is_stalled = False
        made.run_for(1_000)
        submit(made, leader, put())
        assert made.clock.wall_ns() - retention_now_ns(leader.core) < SECOND_NS


def test_a_confirmation_does_not_cover_a_jump_after_the_forecast() -> None:
    with house() as made:
        seen_ns = made.clock.wall_ns()
        set_clocks(made, YEAR_NS, is_synchronized=True)
        submit(made, made.leader, confirm_time(seen_ns))
        run(made)
        assert count(made) == 5


def test_an_upgraded_store_does_not_trust_the_clock_of_its_first_start() -> None:
    with house(level=features.OLDEST) as made:
        checkpoint(made)
        store = made.leader.core.store
        store.commit(StoreBatch(position=made.leader.core.state.position, deletes=[("meta", RETENTION_KEY)]))
        set_clocks(made, 5 * YEAR_NS, is_synchronized=False)
        restart(made)
        run(made)
        assert (made.leader.core.state.feature_level, count(made), lag_hours(made)) == (features.LEVEL, 5, 0)


def test_a_clock_that_jumps_during_an_upgrade_node_by_node_deletes_nothing() -> None:
    with house(3, level=features.OLDEST) as made:
        set_clocks(made, 5 * YEAR_NS, is_synchronized=True)
        for member in (1, 2, 3):
            run(made)
            submit(made, made.leader, put())
            checkpoint(made)
            made.restart(MemberId(member))
            made.elect()
        run(made)
        assert (made.leader.core.state.feature_level, count(made)) == (features.LEVEL, 5)
        assert len({one.core.state.hash(one.core.store.snapshot()) for one in made.machines.values()}) == 1


def test_each_drop_by_a_policy_is_logged(caplog: pytest.LogCaptureFixture) -> None:
    with house(policy=Policy("*", "*", 64 * HOUR_NS)) as made, caplog.at_level(logging.INFO):
        run(made)
        assert count(made) == 3
    assert [text for text in caplog.messages if "dropping" in text] == [
        "dropping readings by policy: before=2027-01-12T16:00:00Z series=['greenhouse/t']"
    ]
