"""Policies keep what auto-forward has not delivered, until a voter runs out of space."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from msgspec.structs import replace

from appliance.limits import MIB
from appliance.names.policies import Policy, RollUp
from appliance.replication.options import DROP_OLDEST
from appliance.replication.space import log_sizes
from appliance.state.forward.listing import add_marks, confirm_marks
from appliance.state.forward.receivers import StoredReceiver, delete_receiver, set_receiver
from appliance.state.retention.policies import set_policy
from appliance.times.nanoseconds import DAY_NS, HOUR_NS, SECOND_NS
from appliance.tsdb.compaction.oldest_readings import Drop
from raftberry.v1.forward_marks_pb2 import AddMarksRequest, ConfirmMarksRequest, ForwardPosition
from raftberry.v1.forward_report_pb2 import ForwardConfirmation
from tests.replication.harness import Cluster, cluster
from tests.replication.retention.filling import OPTIONS, keep, shares, store
from tests.replication.retention.writing import submit, times_of, write

pytestmark = pytest.mark.slow

CENTRE = StoredReceiver("centre", "https://big.example/", position_id=1)


@pytest.fixture
def made(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Iterator[Cluster]:
    monkeypatch.setattr(log_sizes, "BUCKET_BYTES", 1_000)
    with cluster(size=getattr(request, "param", 1), options=OPTIONS) as made:
        submit(made, made.elect(), set_receiver(CENTRE))
        yield made


def write_days(made: Cluster, *ages: int, metric: str = "t") -> None:
    times = [days_ago(made, age) for age in ages]
    submit(made, made.leader, write(times, [1.0] * len(times), metric=metric))


def days_ago(made: Cluster, age: float) -> int:
    return int(made.clock.wall_ns() - age * DAY_NS)


def report(made: Cluster, receiver: StoredReceiver = CENTRE, **lacked_from_ns: int) -> None:
    """Mark all readings for a receiver, and confirm all but those of some metrics from a time on."""
    state, position = made.leader.core.state, ForwardPosition(id=receiver.position_id, metric=receiver.metric)
    submit(made, made.leader, add_marks(AddMarksRequest(position=position, is_new=True)))
    confirmation = ForwardConfirmation(
        revision=state.marks.find(receiver.position_id).header.revision,
        series=[state.find_series("greenhouse", metric).series_ref for metric in lacked_from_ns],
        from_unix_nano=lacked_from_ns.values(),
        reading_counts=[10**9] * len(lacked_from_ns),
    )
    submit(
        made,
        made.leader,
        confirm_marks(state.marks, ConfirmMarksRequest(position=position, confirmation=confirmation)),
    )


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
    report(made, t=days_ago(made, 6))
    assert ages_after_search(made) == [5, 0]
    report(made)
    assert ages_after_search(made) == [0]


def test_an_import_stays_until_it_is_confirmed(made: Cluster) -> None:
    write_days(made, 9, 0)
    keep(made, "1d")
    report(made)
    write_days(made, 5)
    assert ages_after_search(made) == [5, 0]


def test_a_drop_that_was_queued_before_an_import_is_shortened(made: Cluster) -> None:
    write_days(made, 9, 0)
    report(made)
    write_days(made, 5)
    made.leader.core.retention.keeper._work.aged_drops.append(Drop("greenhouse", "t", days_ago(made, 1)))
    assert ages_after_search(made) == [5, 0]


def test_the_slowest_receiver_counts_for_the_series_that_it_gets_until_it_is_off(made: Cluster) -> None:
    slow = replace(CENTRE, name="slow", metric="t", position_id=2)
    submit(made, made.leader, set_receiver(slow), set_policy(Policy("*", "*", DAY_NS)))
    for metric in ("t", "other"):
        write_days(made, 9, 0, metric=metric)
    report(made)
    report(made, slow, t=days_ago(made, 10))
    assert (ages_after_search(made), ages_after_search(made, "other")) == ([9, 0], [0])
    submit(made, made.leader, delete_receiver("slow"))
    assert ages_after_search(made) == [0]


def test_nothing_is_released_until_the_process_has_marked_what_it_must_send_again(made: Cluster) -> None:
    write_days(made, 9, 0)
    submit(made, made.leader, set_receiver(CENTRE, start_ns=0))
    keep(made, "1d")
    report(made)
    assert ages_after_search(made) == [9, 0]


def test_a_forward_by_hand_holds_nothing(made: Cluster) -> None:
    write_days(made, 9, 0)
    report(made)
    submit(made, made.leader, add_marks(AddMarksRequest(position=ForwardPosition(name="hand"), is_new=True)))
    keep(made, "1d")
    assert ages_after_search(made) == [0]


def fill_during_outage(made: Cluster, percent: int) -> None:
    keep(made, "1d")
    report(made)
    store(made, percent, 10 * DAY_NS, age_ns=2 * DAY_NS)
    assert ages_after_search(made)


def wait(made: Cluster, seconds: int) -> None:
    for _ in range(seconds // 5):
        made.clock.now_ns += 5 * SECOND_NS
        made.elect(3_000)
        made.run_for(300)


def test_a_nearly_full_store_is_freed_before_the_next_search_and_before_a_write_is_refused(
    made: Cluster,
) -> None:
    fill_during_outage(made, 80)
    wait(made, 30)
    assert max(shares(made)) > 0.75, "a warning alone gives nothing up"
    store(made, 14, DAY_NS // 2)
    wait(made, 30)
    assert max(shares(made)) < 0.4
    assert not made.leader.core.housekeeping.no_room


def test_a_store_that_fills_slowly_is_freed_although_the_forecast_trusts_the_policy(made: Cluster) -> None:
    keep(made, "1d")
    report(made)
    fullest = 0.0
    for _ in range(26):
        store(made, 4, DAY_NS // 2)
        fullest = max(fullest, *shares(made))
        made.clock.now_ns += DAY_NS // 2
        wait(made, 70)
        assert not made.leader.core.housekeeping.no_room
    assert 0.85 < fullest < 0.97


@pytest.mark.parametrize("is_restarted", [False, True])
def test_drop_oldest_drops_nothing_while_kept_readings_can_go(made: Cluster, is_restarted: bool) -> None:
    write_days(made, 400, 0, metric="precious")
    submit(made, made.leader, set_policy(Policy("*", "t", DAY_NS)))
    report(made)
    store(made, 60, 10 * DAY_NS, age_ns=2 * DAY_NS)
    assert ages_after_search(made)
    (member,) = made.machines
    machine = made.restart(member) if is_restarted else made.leader
    machine.core.reconfigure(replace(OPTIONS, when_full=DROP_OLDEST, store_bytes_max=MIB // 2))
    wait(made, 30)
    assert (ages_after_search(made), ages_after_search(made, "precious")) == ([], [400, 0])


@pytest.mark.parametrize("made", [3], indirect=True)
def test_a_follower_that_runs_out_of_space_ends_the_wait_too(made: Cluster) -> None:
    fill_during_outage(made, 40)
    follower = next(machine for machine in made.machines.values() if machine is not made.leader)
    follower.core.reconfigure(replace(OPTIONS, store_bytes_max=MIB // 3))
    for _ in range(400):
        made.run_for(100)
    assert not times_of(made.leader, "t")
