"""Alarms on a cluster: the leader begins and ends them when they are due, and sends each message once."""

from __future__ import annotations

from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from appliance.alarms.interfaces import Delivery, DeliveryVerdict
from appliance.alarms.silent_devices import SLICE_SERIES
from appliance.errors import RateLimited
from appliance.state.alarms.operations import set_alarm, set_alarm_target
from appliance.state.alarms.rules import Condition, Rule
from tests.alarms.clusters import (
    ALARMS_ONLY,
    FREEZER,
    MINUTE_MS,
    SECOND_MS,
    SECOND_NS,
    SILENT,
    isolate,
    read,
    submit,
)
from tests.replication.harness import Cluster
from tests.replication.retention.writing import write

pytestmark = pytest.mark.slow


def test_an_alarm_fires_once_when_its_time_has_passed(home: Cluster) -> None:
    submit(home, set_alarm(FREEZER))
    read(home, -5.0)
    home.run_for(19 * SECOND_MS)
    assert home.receiver.taken == []
    home.run_for(2 * SECOND_MS)
    assert [message.events[0].ringing for _, message in home.receiver.taken] == [True]
    home.run_for(2 * MINUTE_MS)
    assert len(home.receiver.taken) == 1
    read(home, -20.0)
    home.run_for(62 * SECOND_MS)
    assert [message.events[0].ringing for _, message in home.receiver.taken] == [True, False]


def test_an_idle_cluster_with_alarms_writes_nothing(home: Cluster) -> None:
    submit(home, set_alarm(FREEZER))
    read(home, -20.0)
    home.run_for(5 * SECOND_MS)
    index = home.leader.core.state.position.index
    home.run_for(10 * MINUTE_MS)
    assert home.leader.core.state.position.index == index


def test_a_new_leader_continues_the_timer_of_an_alarm(quick_home: Cluster) -> None:
    submit(quick_home, set_alarm(FREEZER))
    read(quick_home, -5.0)
    quick_home.run_for(10 * SECOND_MS)
    first = quick_home.leader
    isolate(quick_home, first)
    quick_home.run_for(8 * SECOND_MS)
    assert quick_home.receiver.taken == []
    quick_home.run_for(8 * SECOND_MS)
    assert len(quick_home.receiver.taken) == 1
    assert quick_home.receiver.taken[0][0] != first.member.member_id


def test_an_outage_of_the_cluster_raises_no_silence_alarm(quick_home: Cluster) -> None:
    submit(quick_home, set_alarm_target(ALARMS_ONLY))
    submit(quick_home, set_alarm(SILENT))
    read(quick_home, 1.0, "greenhouse")
    for machine in quick_home.machines.values():
        isolate(quick_home, machine)
    quick_home.run_for(40 * SECOND_MS)
    quick_home.connect()
    quick_home.run_for(8 * SECOND_MS)
    read(quick_home, 1.0, "greenhouse")
    quick_home.run_for(18 * SECOND_MS)
    assert quick_home.receiver.taken == []
    quick_home.run_for(4 * SECOND_MS)
    assert len(quick_home.receiver.taken) == 1


def test_frames_that_an_outage_delayed_do_not_shorten_the_sensors_time_to_return(quick_home: Cluster) -> None:
    submit(quick_home, set_alarm_target(ALARMS_ONLY))
    submit(quick_home, set_alarm(SILENT))
    read(quick_home, 1.0, "greenhouse")
    quick_home.run_for(19 * SECOND_MS)
    quick_home.fail_with_frames_under_way(40 * SECOND_MS)
    quick_home.run_for(9 * SECOND_MS)
    assert quick_home.receiver.taken == []
    quick_home.run_for(6 * SECOND_MS)
    assert len(quick_home.receiver.taken) == 1


def test_a_leader_that_lost_its_majority_proposes_no_silence_alarm(quick_home: Cluster) -> None:
    submit(quick_home, set_alarm_target(ALARMS_ONLY))
    submit(quick_home, set_alarm(SILENT))
    read(quick_home, 1.0, "greenhouse")
    quick_home.run_for(19 * SECOND_MS)
    leader = quick_home.leader
    for machine in quick_home.machines.values():
        isolate(quick_home, machine)
    quick_home.run_for(1_500)
    assert leader.core.engine.is_leader
    quick_home.run_for(40 * SECOND_MS)
    # With one other node, the former leader leads again if its log is longer, and commits what it proposed.
    first = leader.member.member_id
    quick_home.connect((first, next(other for other in quick_home.machines if other != first)))
    quick_home.run_for(8 * SECOND_MS)
    read(quick_home, 1.0, "greenhouse")
    quick_home.run_for(7 * SECOND_MS)
    assert quick_home.receiver.taken == []


def test_a_leader_that_is_cut_off_while_sending_has_its_message_sent_again(quick_home: Cluster) -> None:
    quick_home.receiver.answer = lambda *_: None
    submit(quick_home, set_alarm(replace(FREEZER, for_ns=0)))
    read(quick_home, -5.0)
    quick_home.run_for(SECOND_MS)
    assert len(quick_home.receiver.taken) == 1
    quick_home.receiver.answer = lambda *_: Delivery(DeliveryVerdict.SENT)
    isolate(quick_home, quick_home.leader)
    quick_home.run_for(10 * SECOND_MS)
    assert len(quick_home.receiver.taken) == 1, "its report may still come"
    quick_home.run_for(15 * SECOND_MS)
    assert quick_home.receiver.lines() == [1, 1]


def test_a_report_in_time_keeps_a_new_leader_from_sending(quick_home: Cluster) -> None:
    quick_home.receiver.answer = lambda *_: None
    submit(quick_home, set_alarm(replace(FREEZER, for_ns=0)))
    read(quick_home, -5.0)
    quick_home.run_for(SECOND_MS)
    first = quick_home.leader
    isolate(quick_home, first)
    quick_home.run_for(5 * SECOND_MS)
    quick_home.connect()
    quick_home.receiver.late.pop()(Delivery(DeliveryVerdict.SENT))
    quick_home.run_for(40 * SECOND_MS)
    assert quick_home.leader is not first
    assert quick_home.receiver.lines() == [1]
    assert not quick_home.leader.core.state.alarms.events.open_count


@pytest.mark.slow
@pytest.mark.parametrize("slice_series", [20, pytest.param(SLICE_SERIES, marks=pytest.mark.long)])
def test_many_sensors_that_stop_share_few_messages(
    home: Cluster, slice_series: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    submit(home, set_alarm(Rule("all", "s*", "*", Condition.SILENT, for_ns=60 * SECOND_NS)))
    # The search for their devices takes three turns.
    monkeypatch.setattr("appliance.alarms.silent_devices.SLICE_SERIES", slice_series)
    for number in range(2 * slice_series):
        submit(home, write([home.clock.wall_ns()], [1.0], f"s{number}"))
    home.run_for(3 * MINUTE_MS)
    messages = [message for _, message in home.receiver.taken]
    assert sum(len(message.events) for message in messages) == 2 * slice_series
    assert len(messages) <= 3


def test_the_status_names_series_that_no_alarm_watches(
    home: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("appliance.limits.ALARM_INSTANCES_MAX", 1)
    submit(home, set_alarm(Rule("all", "*", "*", Condition.ABOVE, 1.0, 1.0)))
    read(home, 0.0, "one")
    read(home, 0.0, "two")
    assert "does not watch two/t" in " ".join(one.text for one in home.leader.alarm_jobs.keeper.problems())


def test_a_leader_whose_clock_is_behind_judges_readings_by_the_majoritys_time(quick_home: Cluster) -> None:
    core = quick_home.leader.core
    behind = SimpleNamespace(
        monotonic_ns=quick_home.clock.monotonic_ns,
        wall_ns=lambda: quick_home.clock.wall_ns() - 3_600 * SECOND_NS,
    )
    core.clock = core.writes._clock = core.elapsed_clock._clock = core.cluster_clock._clock = behind
    quick_home.run_for(25 * SECOND_MS)
    submit(quick_home, set_alarm(replace(FREEZER, for_ns=0)))
    read(quick_home, -5.0)
    quick_home.run_for(SECOND_MS)
    assert quick_home.receiver.lines() == [1]


def test_a_refused_test_says_when_the_target_may_be_tested_again(home: Cluster) -> None:
    notifications = home.leader.alarm_jobs.notifications
    notifications.test("phone", lambda _: None)
    home.run_for(9 * SECOND_MS)
    with pytest.raises(RateLimited) as refused:
        notifications.test("phone", lambda _: None)
    home.run_for(refused.value.retry_ms)
    notifications.test("phone", lambda _: None)
    assert len(home.receiver.taken) == 2
