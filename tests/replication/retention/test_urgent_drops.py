"""Short of space, readings go as soon as their own roll-ups exist, and a drop that was put off is tried again."""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterator

import numpy as np
import pytest
from msgspec.structs import replace

from appliance.limits import MIB
from appliance.names.policies import RollUp
from appliance.names.roll_ups import roll_up_metric
from appliance.replication.options import DROP_OLDEST, REFUSE
from appliance.replication.retention import keeper, reclaim
from appliance.replication.space import log_sizes
from appliance.state import Applied
from appliance.state.operations import delete_series, set_series
from appliance.times.nanoseconds import DAY_NS, HOUR_NS, SECOND_NS
from appliance.tsdb.encoding.series_keys import names_of
from tests.replication.harness import Cluster, cluster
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
from tests.replication.retention.writing import submit, times_of, values_of, write

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def _small_sizes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(log_sizes, "BUCKET_BYTES", 1_000)
    monkeypatch.setattr(keeper, "READINGS_PER_INTERVAL", 10 * PERCENT_READINGS)


@pytest.fixture
def made(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    with cluster(size=getattr(request, "param", 1), options=OPTIONS) as made:
        made.elect()
        yield made


def after_each(made: Cluster, kind: str, observe: Callable[[], object]) -> list:
    """Collect what `observe` returns whenever the leader has applied such an operation."""
    retention = made.leader.core.retention.keeper
    original = retention.applied
    seen = []

    def applied(entry: Applied) -> None:
        original(entry)
        if entry.command and any(operation.HasField(kind) for operation in entry.command.operations):
            seen.append(observe())

    retention.applied = applied
    return seen


def rolled_percent(made: Cluster, metrics: str) -> float:
    counts = [sum(values_of(made.leader, f"{metric}@1h.count").values()) for metric in metrics]
    return sum(counts) / PERCENT_READINGS


def held_percent(made: Cluster, metrics: str) -> float:
    return sum(len(times_of(made.leader, metric)) for metric in metrics) / PERCENT_READINGS


def fill(made: Cluster, percent: int, metrics: str) -> None:
    made.leader.core.reconfigure(replace(OPTIONS, store_bytes_max=10 * MIB))
    for metric in metrics:
        store(made, percent / len(metrics), 4 * DAY_NS, age_ns=2 * HOUR_NS, metric=metric)
    made.leader.core.reconfigure(OPTIONS)
    made.run_for(50)


def await_timer(made: Cluster) -> None:
    made.clock.now_ns += OPTIONS.retention_interval_ns
    made.run_for(3_000)


@pytest.mark.parametrize("metrics", ["t", "abcdefghij"])
def test_writes_return_before_all_is_rolled_up(made: Cluster, metrics: str) -> None:
    fill(made, 110, metrics)
    house = made.leader.core.housekeeping
    assert house.no_room
    seen = after_each(made, "drop_readings", lambda: (rolled_percent(made, metrics), house.no_room))
    keep(made, "1d", HOURLY, "*")
    made.run_for(3_000)
    assert seen[0][0] < 25
    assert any(percent < 100 and not refusal for percent, refusal in seen)
    assert rolled_percent(made, metrics) == 110
    assert held_percent(made, metrics) < 27


@pytest.mark.parametrize("metrics", ["t", "abcdefghij"])
def test_readings_that_have_roll_ups_go_before_all_are_compared(made: Cluster, metrics: str) -> None:
    fill(made, 110, metrics)
    keep(made, "1y", HOURLY, "*")
    made.run_for(3_000)
    seen = after_each(made, "drop_readings", lambda: held_percent(made, metrics))
    keep(made, "1d", HOURLY, "*")
    made.run_for(3_000)
    assert seen[0] > 85
    assert seen[-1] < 27


@pytest.mark.parametrize("metrics", ["t", "abcdefghij"])
@pytest.mark.parametrize("figure", ["count", "max"])
def test_lost_roll_ups_are_written_before_their_interval_goes(
    made: Cluster, monkeypatch: pytest.MonkeyPatch, metrics: str, figure: str
) -> None:
    monkeypatch.setattr(keeper, "ROLL_UPS_AT_ONCE", 3)
    fill(made, 90, metrics)
    keep(made, "1y", HOURLY, "*")
    made.run_for(1_000)
    lost = {name: values_of(made.leader, name) for name in (f"{metric}@1h.{figure}" for metric in metrics)}
    submit(made, made.leader, *(delete_series("greenhouse", name) for name in lost))
    assert not any(values_of(made.leader, name) for name in lost)
    keep(made, "1d", HOURLY, "*")
    made.run_for(1_000)
    assert held_percent(made, metrics) < 22
    assert {name: values_of(made.leader, name) for name in lost} == lost


def test_a_full_store_drops_in_the_search_that_rolls_up(made: Cluster) -> None:
    keep(made, "1d", HOURLY)
    fill(made, 110, "t")
    await_timer(made)
    assert not made.leader.core.housekeeping.no_room


@pytest.mark.parametrize(("percent", "is_applied"), [(110, True), (50, False)])
def test_a_restarted_node_applies_its_policy_at_once_only_if_its_store_is_full(made, percent, is_applied):
    keep(made, "1d", HOURLY)
    await_timer(made)
    fill(made, percent, "t")
    made.restart(made.leader.member.member_id).core.reconfigure(OPTIONS)
    made.elect()
    made.run_for(5_000)
    assert (held_percent(made, "t") < 27) == is_applied
    assert not made.leader.core.housekeeping.no_room


@pytest.mark.parametrize("metric", ["power", "energy_total"])
@pytest.mark.parametrize("roll_ups", [HOURLY, (*HOURLY, RollUp(DAY_NS, 0))])
def test_intervals_change_no_roll_up(monkeypatch: pytest.MonkeyPatch, metric: str, roll_ups: tuple) -> None:
    def roll_up(readings_per_interval: int) -> dict[str, dict[int, float]]:
        monkeypatch.setattr(keeper, "READINGS_PER_INTERVAL", readings_per_interval)
        random = np.random.default_rng(1)
        with cluster(size=1, options=OPTIONS) as made:
            made.elect()
            ages = np.cumsum(random.choice([61, 121, 1801], 800) * SECOND_NS)[::-1]
            values = random.random(800)
            unit = "W"
            if metric == "energy_total":
                values = 1_000 + np.cumsum(values)
                values[40::37] = 0
                unit = "kWh"
            submit(made, made.leader, set_series("greenhouse", metric, unit=unit, labels={}))
            times = made.clock.wall_ns() - ages
            submit(made, made.leader, write(times.tolist(), values.tolist(), metric=metric))
            fill(made, 80, "t")
            keep(made, "1d", roll_ups, metric)
            made.run_for(3_000)
            names = [names_of(key)[1] for key in made.leader.core.state.series_keys()]
            return {name: values_of(made.leader, name) for name in names if name != "t"}

    whole = roll_up(10**9)
    assert roll_up_metric(metric, HOUR_NS, "time_mean" if metric == "power" else "increase") in whole
    assert len(whole[metric]) < 400
    in_intervals = roll_up(50)
    assert in_intervals.keys() == whole.keys()
    for name, values in whole.items():
        assert in_intervals[name] == pytest.approx(values, nan_ok=True), name


@three
def test_every_node_says_that_the_policy_is_at_work(made: Cluster, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO)
    store(made, 130, 20 * DAY_NS)

    def problems() -> list[str]:
        return [machine.core.housekeeping.space_problem() for machine in made.machines.values()]

    seen = after_each(made, "drop_readings", problems)
    keep(made, "19d", HOURLY)
    made.run_for(8_000)
    assert all("a policy is at work" in text and "delete" not in text for text in seen[0])
    assert "applying the policies" in caplog.text
    assert all("delete series" in text for text in problems())


@pytest.mark.parametrize("kind", ["mark_roll_ups", "roll_up"])
@pytest.mark.parametrize("readings_per_interval", [10 * PERCENT_READINGS, 10**9])
def test_a_drop_that_late_readings_put_off_follows_soon(
    made: Cluster, monkeypatch: pytest.MonkeyPatch, kind: str, readings_per_interval: int
) -> None:
    monkeypatch.setattr(keeper, "READINGS_PER_INTERVAL", readings_per_interval)
    fill(made, 80, "t")
    late = [write([made.clock.wall_ns() - days * DAY_NS], [1.0], metric="t") for days in (7, 6)]

    def send() -> None:
        if late:
            made.leader.core.submit(late.pop(), made.clock.now_ns + 10 * SECOND_NS, lambda _: None)

    after_each(made, kind, send)
    keep(made, "1d", HOURLY)
    made.run_for(2_000)
    meanwhile = warning(made)
    made.run_for(18_000)
    assert shares(made)[0] < 0.4
    assert sum(values_of(made.leader, "t@1h.count").values()) == 80 * PERCENT_READINGS + 2
    assert "a policy is at work" in meanwhile
    assert not warning(made)


def test_a_live_sensor_causes_no_retries(made: Cluster) -> None:
    fill(made, 80, "u")
    store(made, 1, HOUR_NS)
    keep(made, "1m", (RollUp(SECOND_NS, 0),))
    made.run_for(1_000)
    marks = after_each(made, "mark_roll_ups", lambda: None)
    drops = after_each(made, "drop_readings", lambda: None)
    for _ in range(10):
        submit(made, made.leader, write([made.clock.wall_ns()], [1.0], metric="t"))
        made.run_for(2_000)
    assert not marks
    assert not drops


@pytest.mark.parametrize(("when_full", "active_s"), [(DROP_OLDEST, 3_600), (REFUSE, 3)])
def test_an_urgent_search_ends_with_its_reclaim_and_not_at_its_retry(made, monkeypatch, when_full, active_s):
    monkeypatch.setattr(reclaim, "ACTIVE_INTERVALS", 1)
    fill(made, 85, "t")
    core = made.leader.core
    core.reconfigure(replace(OPTIONS, when_full=when_full, retention_interval_ns=active_s * SECOND_NS))
    keep(made, "1d", HOURLY, "*")
    made.run_for(100)
    # Neither a regular search nor the reclaim's own checkpoint may wake the job.
    core.retention.keeper._next_search_ns += HOUR_NS
    core.checkpoint(lambda _: None)
    made.run_for(100)
    assert core.housekeeping.shortage.is_applying_policy
    made.run_for(4_000)
    assert not core.housekeeping.shortage.is_applying_policy
