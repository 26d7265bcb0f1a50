"""A node warns before its store is full, unless policies hold it, and a shorter policy frees it at once."""

from __future__ import annotations

import re
from collections.abc import Iterator
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from appliance.limits import MIB
from appliance.node.status.report import report
from appliance.replication.options import DROP_OLDEST
from appliance.replication.space import log_sizes
from appliance.state.alarms.operations import set_alarm_target
from appliance.times.nanoseconds import DAY_NS, HOUR_NS, SECOND_NS
from tests.alarms.clusters import PHONE, notifications, report_own_problems
from tests.replication.harness import Cluster, cluster
from tests.replication.membership.replicas import make_replica
from tests.replication.retention.filling import (
    HOURLY,
    OPTIONS,
    PERCENT_READINGS,
    keep,
    shares,
    store,
    three,
    warning,
)
from tests.replication.retention.writing import submit, times_of, values_of
from tests.replication.space.small_disks import give_disk

pytestmark = pytest.mark.slow


@pytest.fixture
def made(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Iterator[Cluster]:
    monkeypatch.setattr(log_sizes, "BUCKET_BYTES", 1_000)
    with cluster(size=getattr(request, "param", 1), options=OPTIONS) as made:
        made.elect()
        yield made


def live(made: Cluster, hours: int, percent_a_day: float) -> list[str]:
    """Let a sensor write, and return the warnings of each hour."""
    found = []
    for _ in range(hours):
        made.clock.now_ns += HOUR_NS
        made.run_for(1)
        made.leader.core.housekeeping.observe_disk(None)
        store(made, percent_a_day / 24, HOUR_NS)
        found.append(warning(made))
    return found


def days_left(made: Cluster) -> float | None:
    seconds = report(made.leader.core, Mock(started_ns=0), 0).room_lasts_seconds
    return None if seconds is None else seconds * SECOND_NS / DAY_NS


def follow_advice(made: Cluster) -> None:
    (period,) = re.findall(r"`sudo raftberry policy set greenhouse/t --keep (\w+)", warning(made))
    keep(made, period)
    made.run_for(2_000)


def test_three_quarters_warn_without_a_known_growth_and_after_a_restart(made: Cluster) -> None:
    keep(made, "1d", metric="other")
    store(made, 70, 70 * DAY_NS, age_ns=10 * DAY_NS)
    assert not warning(made)
    store(made, 10, 10 * DAY_NS)
    assert "writes stop at 100%. Largest: greenhouse/t (" in warning(made)
    made.restart(1).core.reconfigure(OPTIONS)
    made.elect()
    follow_advice(made)
    assert not warning(made)
    assert 0.4 < shares(made)[0] < 0.7


def test_a_month_left_warns_and_the_advice_ends_that_before_anything_is_dropped(made: Cluster) -> None:
    assert re.search(r"writes stop in about 1\d days", live(made, 50, 5)[-1])
    assert 10 < days_left(made) < 20
    follow_advice(made)
    assert days_left(made) > 3650
    assert not any(live(made, 52, 5))


def test_one_import_is_no_growth(made: Cluster) -> None:
    live(made, 24, 0.5)
    store(made, 50, 300 * DAY_NS, age_ns=DAY_NS)
    assert not any(live(made, 30, 0.5))


@pytest.mark.parametrize(("keep_days", "stored_days"), [(2, 0), (2, 2), (30, 30), (30, 20), (365, 365)])
def test_a_store_that_a_policy_holds_causes_no_warning(
    made: Cluster, keep_days: int, stored_days: int
) -> None:
    keep(made, f"{keep_days}d")
    if stored_days:
        store(made, 87 * stored_days / keep_days, stored_days * DAY_NS)
    assert set(live(made, 52, 87 / keep_days)) == {""}
    assert shares(made)[0] > 0.75 * stored_days / keep_days
    assert days_left(made) is None or days_left(made) > 3650


def test_the_space_ends_in_time_if_a_policy_keeps_more_than_fits(made: Cluster) -> None:
    keep(made, "1y")
    store(made, 20, 20 * DAY_NS)
    assert not any(live(made, 52, 1))
    assert 60 < days_left(made) < 180


def test_a_policy_that_keeps_more_than_fits_warns(made: Cluster) -> None:
    keep(made, "30d")
    store(made, 80, 20 * DAY_NS)
    assert "--keep 14d`" in warning(made)


def test_a_sensor_that_becomes_faster_under_its_policy_warns(made: Cluster) -> None:
    keep(made, "90d")
    store(made, 40, 90 * DAY_NS)
    assert "--keep 21d`" in live(made, 52, 4)[-1]
    assert shares(made)[0] < 0.6


def test_drop_oldest_needs_no_warning(made: Cluster) -> None:
    store(made, 80, 20 * DAY_NS)
    assert warning(made)
    made.leader.core.reconfigure(replace(OPTIONS, when_full=DROP_OLDEST))
    assert not warning(made)


def notify(made: Cluster) -> None:
    submit(made, made.leader, set_alarm_target(PHONE))
    for machine in made.machines.values():
        report_own_problems(machine)


def messages(made: Cluster, seconds: int) -> list[str]:
    made.run_for(1_000 * seconds)
    return [text for text, _ in notifications(made) if "space" in text]


@three
def test_the_quota_is_notified_once_whoever_leads(made: Cluster) -> None:
    notify(made)
    store(made, 80, 20 * DAY_NS)
    assert len(messages(made, 20)) == 1
    old = made.leader
    for follower in made.followers:
        made.disconnect(old.member.member_id, follower.member.member_id)
    made.run_for(5_000)
    assert made.elect() is not old
    assert len(messages(made, 20)) == 1
    assert warning(made)


@pytest.mark.long
def test_the_last_percents_are_notified_again(made: Cluster) -> None:
    notify(made)
    store(made, 80, 20 * DAY_NS)
    assert len(messages(made, 620)) == 1
    store(made, 18, 20 * DAY_NS, metric="u")
    assert len(messages(made, 20)) == 2


@three
def test_a_follower_notifies_of_its_small_disk(made: Cluster) -> None:
    notify(made)
    store(made, 40, 20 * DAY_NS)
    small = made.followers[0]
    give_disk(small, MIB + small.core.store.size_bytes() * 5 // 4)
    (text,) = messages(made, 80)
    assert re.match(rf"Node {small.member.name}: .* that this disk leaves it.* Remove other files", text)


@pytest.mark.parametrize(("disk_bytes", "is_suggested"), [(2 * MIB, True), (100 * MIB, False)])
def test_no_policy_is_suggested_if_other_files_fill_the_disk(
    made: Cluster, disk_bytes: int, is_suggested: bool
) -> None:
    made.leader.core.reconfigure(replace(OPTIONS, disk_size_bytes=disk_bytes))
    store(made, 60, 20 * DAY_NS)
    give_disk(made.leader, MIB + made.leader.core.store.size_bytes() * 5 // 4)
    made.run_for(80_000)
    assert "Remove other files" in warning(made)
    assert ("policy set" in warning(made)) == ("Largest" in warning(made)) == is_suggested


@pytest.mark.parametrize("made", [2], indirect=True)
def test_a_small_replica_asks_for_space_and_for_no_delete(made: Cluster) -> None:
    make_replica(made)
    notify(made)
    store(made, 40, 20 * DAY_NS)
    (replica,) = made.followers
    give_disk(replica, MIB + replica.core.store.size_bytes() * 5 // 4)
    (text,) = messages(made, 80)
    assert "this replica" in text
    assert not re.search("delete|writes stop", text)


@three
@pytest.mark.parametrize("is_quota_of_disk", [False, True])
def test_the_smaller_quota_of_a_follower_is_notified_once(made: Cluster, is_quota_of_disk: bool) -> None:
    small = made.followers[0]
    for machine in made.machines.values():
        size = MIB if machine is small else 10 * MIB
        machine.core.reconfigure(
            replace(OPTIONS, store_bytes_max=size, disk_quota_bytes=size, is_quota_of_disk=is_quota_of_disk)
        )
    notify(made)
    made.run_for(20_000)
    store(made, 80, 20 * DAY_NS)
    (text,) = messages(made, 20)
    sender = made.leader if is_quota_of_disk else small
    assert text.startswith(f"Node {sender.member.name}: ")
    assert ("size_max on all nodes" in text) == is_quota_of_disk


@three
@pytest.mark.parametrize("percent", [80, 110])
@pytest.mark.parametrize("count", [1, 2])
def test_a_shorter_policy_frees_the_disks_of_followers_at_once(
    made: Cluster, percent: int, count: int
) -> None:
    store(made, 40, 20 * DAY_NS)
    for small in made.followers[:count]:
        give_disk(small, MIB + small.core.store.size_bytes() * 100 // percent)
    made.run_for(1_000)
    keep(made, "5d")
    made.run_for(3_000)
    assert max(shares(made)) < 0.5
    assert not made.leader.core.housekeeping.no_room


@three
@pytest.mark.parametrize("percent", [80, 110])
@pytest.mark.parametrize("roll_ups", [(), HOURLY])
def test_a_shorter_policy_frees_every_node_at_once(made: Cluster, percent: int, roll_ups: tuple) -> None:
    store(made, percent, 20 * DAY_NS, age_ns=2 * HOUR_NS)
    assert bool(made.leader.core.housekeeping.no_room) == (percent > 100)
    keep(made, "5d", roll_ups)
    made.run_for(3_000)
    assert max(shares(made)) < 0.4
    assert not made.leader.core.housekeeping.no_room
    if roll_ups:
        assert sum(values_of(made.leader, "t@1h.count").values()) == percent * PERCENT_READINGS


def test_a_store_with_space_waits_for_the_timer(made: Cluster) -> None:
    store(made, 60, 20 * DAY_NS)
    keep(made, "5d")
    made.run_for(10_000)
    assert len(times_of(made.leader, "t")) == 60 * PERCENT_READINGS


def test_a_clock_that_jumps_ahead_frees_nothing(made: Cluster) -> None:
    keep(made, "90d")
    store(made, 80, 20 * DAY_NS)
    made.clocks[1].error_ns += 365 * DAY_NS
    keep(made, "30d")
    made.run_for(10_000)
    assert len(times_of(made.leader, "t")) == 80 * PERCENT_READINGS
