"""Policies keep what auto-forward has not delivered, until a voter runs out of space."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from msgspec.structs import replace

from appliance.forwarding import Undelivered
from appliance.limits import MIB
from appliance.names.policies import Policy, RollUp
from appliance.replication.space import log_sizes
from appliance.state.retention.policies import set_policy
from appliance.state.settings.forwarding import StoredReceiver, delete_receiver, set_receiver
from appliance.times.nanoseconds import DAY_NS, HOUR_NS, SECOND_NS, TIME_MAX
from appliance.tsdb.compaction.oldest_readings import Drop
from tests.replication.harness import Cluster, cluster
from tests.replication.retention.test_keeper import submit, times_of, write
from tests.replication.retention.test_space_forecast import OPTIONS, keep, shares, store

pytestmark = pytest.mark.slow

CENTRE = StoredReceiver("centre", "https://big.example/", position_id=1)


@pytest.fixture
def made(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Iterator[Cluster]:
    monkeypatch.setattr(log_sizes, "BUCKET_BYTES", 1_000)
    with cluster(size=getattr(request, "param", 1), options=OPTIONS) as made:
        submit(made, made.elect(), set_receiver(CENTRE))
        made.leader.core.forward_hold.begin()
        yield made


def write_days(made: Cluster, *ages: int, metric: str = "t") -> None:
    times = [days_ago(made, age) for age in ages]
    submit(made, made.leader, write(times, [1.0] * len(times), metric=metric))


def days_ago(made: Cluster, age: float) -> int:
    return int(made.clock.wall_ns() - age * DAY_NS)


def report(
    made: Cluster, common_ns: int = TIME_MAX, receiver: StoredReceiver = CENTRE, **series_ns: int
) -> None:
    core = made.leader.core
    held = {("greenhouse", metric): time for metric, time in series_ns.items()}
    core.forward_hold.report(receiver, Undelivered(core.state.position.index, common_ns, held))


def ages_after_search(made: Cluster, metric: str = "t") -> list[int]:
    made.clock.now_ns += OPTIONS.retention_interval_ns
    made.elect(3_000)
    made.run_for(500)
    return [round((made.clock.wall_ns() - time) / DAY_NS) for time in times_of(made.leader, metric)]


@pytest.mark.parametrize("roll_ups", [(), (RollUp(HOUR_NS, 0),)], ids=["plain", "rolled up"])
def test_a_policy_drops_only_what_was_delivered(made: Cluster, roll_ups) -> None:
    write_days(made, 9, 7, 5, 0)
    write_days(made, 9, 0, metric="sent")
    submit(made, made.leader, set_policy(Policy("*", "*", DAY_NS, roll_ups)))
    assert ages_after_search(made) == ages_after_search(made) == [9, 7, 5, 0], "nothing is known yet"
    report(made, t=days_ago(made, 8))
    assert (ages_after_search(made), ages_after_search(made, "sent")) == ([7, 5, 0], [0])
    report(made, days_ago(made, 6))
    assert ages_after_search(made) == [5, 0]
    report(made)
    assert ages_after_search(made) == [0]


def test_an_import_that_the_process_has_not_read_yet_stays(made: Cluster) -> None:
    write_days(made, 9, 0)
    keep(made, "1d")
    report(made)
    write_days(made, 5)
    assert ages_after_search(made) == [5, 0]


def test_a_drop_that_was_queued_before_an_import_is_shortened(made: Cluster) -> None:
    write_days(made, 9, 0)
    report(made)
    write_days(made, 5)
    made.leader.core.retention._work.aged_drops.append(Drop("greenhouse", "t", days_ago(made, 1)))
    assert ages_after_search(made) == [5, 0]


def test_the_slowest_receiver_counts_for_the_series_that_it_gets_until_it_is_off(made: Cluster) -> None:
    slow = replace(CENTRE, name="slow", metric="t", position_id=2)
    submit(made, made.leader, set_receiver(slow), set_policy(Policy("*", "*", DAY_NS)))
    for metric in ("t", "other"):
        write_days(made, 9, 0, metric=metric)
    report(made)
    report(made, days_ago(made, 10), slow)
    assert (ages_after_search(made), ages_after_search(made, "other")) == ([9, 0], [0])
    submit(made, made.leader, delete_receiver("slow"))
    assert ages_after_search(made) == [0]


def test_a_report_from_before_a_request_to_send_again_releases_nothing(made: Cluster) -> None:
    write_days(made, 9, 0)
    submit(made, made.leader, set_receiver(CENTRE, start_ns=0))
    keep(made, "1d")
    report(made)
    assert ages_after_search(made) == [9, 0]


def fill_during_outage(made: Cluster, percent: int) -> None:
    keep(made, "1d")
    store(made, percent, 10 * DAY_NS, age_ns=2 * DAY_NS)
    report(made, days_ago(made, 100))
    assert ages_after_search(made)


def wait(made: Cluster, seconds: int) -> None:
    for _ in range(seconds // 5):
        made.clock.now_ns += 5 * SECOND_NS
        made.elect(3_000)
        made.run_for(300)


def test_a_warning_frees_the_space_before_the_next_search_and_before_a_write_is_refused(
    made: Cluster,
) -> None:
    fill_during_outage(made, 60)
    store(made, 18, DAY_NS // 2)
    wait(made, 30)
    assert max(shares(made)) < 0.4
    assert not made.leader.core.housekeeping.no_room


def test_a_store_that_fills_slowly_is_freed_although_the_forecast_trusts_the_policy(made: Cluster) -> None:
    keep(made, "1d")
    report(made, days_ago(made, 100))
    fullest = 0.0
    for _ in range(12):
        store(made, 8, DAY_NS // 2)
        fullest = max(fullest, *shares(made))
        made.clock.now_ns += DAY_NS // 2
        wait(made, 70)
        assert made.leader.core.space_forecast.problem is None
    assert 0.7 < fullest < 0.85


@pytest.mark.parametrize("made", [3], indirect=True)
def test_the_warning_of_a_follower_ends_the_wait_too(made: Cluster) -> None:
    fill_during_outage(made, 40)
    follower = next(machine for machine in made.machines.values() if machine is not made.leader)
    follower.core.reconfigure(replace(OPTIONS, store_bytes_max=MIB // 2))
    for _ in range(400):
        made.run_for(100)
    assert not times_of(made.leader, "t")
