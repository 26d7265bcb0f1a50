"""The limit on series, and the allowance of roll-ups beside it."""

from __future__ import annotations

import pytest

from appliance import features, limits
from appliance.names.policies import Policy, RollUp
from appliance.names.roll_ups import ROLL_UP_STATISTICS
from appliance.state import StateOptions
from appliance.state.operations import delete_series, set_series, write_readings
from appliance.state.retention import policy_forecast
from appliance.state.retention.policies import set_policy
from appliance.times.time_slice import finish
from appliance.tsdb.encoding.series_keys import key_of
from appliance.tsdb.series.limit import SeriesLimit
from raftberry.internal.v1.command_pb2 import Operation
from raftberry.internal.v1.settings_pb2 import ChangeSettings, SeparatedDatabase
from tests.state.fakes import Cluster, columns


def make_node(series_max: int) -> Cluster:
    return Cluster(StateOptions(series_max=series_max))


def refusal(node: Cluster, *metrics: str) -> str:
    return str(
        node.result(write_readings([columns([1], [1.0], "s", metric) for metric in metrics])).error or ""
    )


def statistics(*names: str) -> list[str]:
    return [f"{name}.{statistic}" for name in names for statistic in ROLL_UP_STATISTICS]


@pytest.mark.parametrize("is_restarted", [False, True])
def test_all_series_can_have_a_roll_up_of_one_width_and_no_more(is_restarted: bool) -> None:
    node = make_node(2)
    assert not refusal(node, "a", *statistics("a@1m"))
    if is_restarted:
        node.reopen()
    assert not refusal(node, "b")
    assert "there are 2 series (limit 2, besides 4 of roll-ups) and this would add 1" in refusal(node, "c")
    assert refusal(node, "c@home.mean")
    assert refusal(node, *statistics("b@1m"), "b@1h.min")
    assert not refusal(node, *statistics("b@1m"))
    assert refusal(node, "b@1h.min")
    assert node.apply(set_series("s", "b@1h.min", unit="C", labels={})).results[0].error
    assert node.state.series_count == 10


def test_first_and_last_values_take_no_room_from_other_series() -> None:
    node = make_node(4)
    ends = [f"{name}@1m-{end}.mean" for name in "abcd" for end in ("First", "Last")]
    assert not refusal(node, "a", "b", "c", *statistics("a@1m", "b@1m", "c@1m", "d@1m"), *ends)
    assert not refusal(node, "d")
    assert not refusal(node, "a@1h-First.mean", "a@1h-Last.mean")
    assert refusal(node, "b@1h-Last.mean")


def test_the_previous_level_takes_first_and_last_for_time_zones() -> None:
    node = Cluster(StateOptions(series_max=1), level=features.V0_9)
    assert not refusal(node, "a", "a@1m-Last.mean", "a@1m.min", "a@1m.max", "a@1m.mean")
    assert refusal(node, "a@1m-First.mean")
    retention = node.state.retention
    assert retention.is_source(node.state.find_series("s", "a@1m-Last.mean"))
    assert not retention.can_keep_ends(node.state.find_series("s", "a"), 60 * 10**9)


def test_roll_ups_beyond_the_allowance_count_like_other_series() -> None:
    node = make_node(2)
    assert not refusal(node, "a", *statistics("a@1m", "a@1h"), "a@1d.min")
    assert refusal(node, "b")
    node.apply(delete_series("s", "a@1m.*"))
    assert not refusal(node, "b")
    assert refusal(node, "c")


@pytest.mark.parametrize(("keep_ns", "more_ns", "losing_count"), [(10**12, 0, 0), (10**12, 1, 1)])
def test_a_forecast_counts_the_series_that_would_lose_readings(
    keep_ns: int, more_ns: int, losing_count: int
) -> None:
    node = make_node(4)
    assert not refusal(node, "a", "a@1m.mean", "other")
    node.apply(set_policy(Policy("s", "other", 0, (RollUp(60 * 10**9, 0),))))
    series = node.state.find_series("s", "a")
    assert series is not None
    now_ns = series.first_time + 10**12 + more_ns
    found = policy_forecast.PolicyForecast(node.state.retention, [Policy("*", "*", keep_ns, ())], now_ns)
    finish(found.compute())
    assert found.losing_series_count == losing_count
    assert found.oldest_lost_unix_nano == series.first_time * losing_count


def test_a_forecast_counts_what_a_policy_needs_and_what_others_leave(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(policy_forecast, "ITEMS_PER_STEP", 2)
    minutes, hours = RollUp(60 * 10**9, 0), RollUp(3_600 * 10**9, 0)
    node = make_node(4)
    assert not refusal(node, "a", "a@1m.mean", "b", "other", "x" * 195)
    node.apply(set_policy(Policy("s", "other", 0, (minutes,))))
    before = node.hash()
    found = policy_forecast.PolicyForecast(node.state.retention, [Policy("*", "*", 0, (minutes, hours))])
    finish(found.compute())
    assert (found.series_count, found.new_series_count, found.free_series_count) == (3, 15, 20 - 5 - 4)
    assert found.refused_count == 2
    assert "(limit 200)" in found.first_refusal
    assert node.hash() == before


def create(node: Cluster, *sensors: str) -> str:
    return str(node.result(write_readings([columns([1], [1.0], sensor) for sensor in sensors])).error or "")


@pytest.mark.parametrize("is_restarted", [False, True])
def test_no_family_takes_the_last_places(is_restarted: bool) -> None:
    node = make_node(100)
    assert not create(node, *(f"ble/{number}" for number in range(100)))
    if is_restarted:
        node.reopen()
    assert create(node, "ble/100").endswith("100 have names like ble/100")
    assert create(node, *(f"tyres/{number}" for number in range(6)))
    assert not create(node, *(f"tyres/{number}" for number in range(5)))
    assert create(node, "tyres/5")
    assert not create(node, "cellar", "attic", "hall", "bath", "garage")
    assert create(node, "garden")
    node.apply(delete_series("tyres/*", "*"))
    assert not create(node, "tyres/5")


def separate(node: Cluster, prefix: str) -> None:
    change = ChangeSettings(set_database=SeparatedDatabase(name="lab", prefix=prefix))
    assert not node.result(Operation(change_settings=change)).error


@pytest.mark.parametrize("is_restarted", [False, True])
@pytest.mark.parametrize("prefix", ["db:lab/", "site2_"])
def test_a_prefix_does_not_make_one_family_of_all_hosts(prefix: str, is_restarted: bool) -> None:
    node = make_node(100)
    assert not node.result(
        write_readings([columns([1], [1.0], f"{prefix}shed", f"m{n}") for n in range(100)])
    ).error
    separate(node, prefix)
    if is_restarted:
        node.reopen()
    assert create(node, f"{prefix}shed")
    assert not create(node, f"{prefix}attic")
    separate(node, "")
    assert create(node, f"{prefix}hall")


def test_the_search_for_a_repeated_request_changes_no_family() -> None:
    node = make_node(100)
    node.result(write_readings([columns([1], [1.0], "db:lab/shed", f"m{n}") for n in range(100)]))
    change = ChangeSettings(set_database=SeparatedDatabase(name="lab", prefix="db:lab/"))
    assert not node.state.settings.has(change)
    assert create(node, "db:lab/attic"), "refused, as on the nodes that were not asked"


def test_families_are_the_same_whether_the_prefix_or_the_series_came_first() -> None:
    keys = [key_of(f"db:lab/{host}", "load") for host in ("shed", "attic", "gone")]
    late, early = SeriesLimit(100), SeriesLimit(100)
    early.set_prefixes(["db:lab/"])
    for limit in (late, early):
        limit.add(keys)
        limit.remove(keys[2:])
    assert late.family_sizes != early.family_sizes
    late.set_prefixes(["db:lab/"])
    assert late.family_sizes == early.family_sizes


def test_the_size_of_a_family_is_estimated_closely_under_the_real_limit() -> None:
    limit = SeriesLimit(limits.SERIES_MAX)
    keys = [key_of(f"ble/{number:012X}", "rssi") for number in range(10_000)]
    limit.add(keys)
    assert limit.family_sizes == {limit.family_key(keys[0]): pytest.approx(len(keys), rel=0.1)}
    limit.remove(keys)
    assert not limit.family_sizes


def test_the_sample_of_a_family_stays_as_apply_knows_it() -> None:
    limit = SeriesLimit(limits.SERIES_MAX)
    limit.add([key_of(f"ble/{number}", "rssi") for number in range(1_003)])
    assert limit.family_sizes == {b"\nble/+": 880}
