"""The suggested policy fits the space, and changes no more than it must."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from appliance.names.policies import Policy, RollUp
from appliance.names.policy_options import policy_command
from appliance.names.roll_ups import CalendarWidth
from appliance.state.retention.policies import Retention, set_policy
from appliance.state.retention.policy_advice import suggest_policy
from appliance.state.retention.usage import survey_usage
from appliance.times.calendar_windows import parse_step
from appliance.times.nanoseconds import DAY_NS, HOUR_NS
from appliance.times.time_slice import finish
from tests.replication.harness import cluster
from tests.replication.retention.writing import submit, write
from tests.state.alarms.batches import Reading, write_batch

YEAR_NS = 365 * DAY_NS
PUMPS = {f"pump{number} v": 25 for number in range(4)}


def advice(
    megabytes: dict[str, float],
    policies: list[Policy],
    wanted_megabytes: float = 50,
    days: dict[str, int] | None = None,
) -> str:
    """Return the advice for series that have grown to these sizes in so many `days`, or else in 100."""
    with cluster(size=1) as made:
        leader = made.elect()
        now_ns = made.clock.wall_ns()
        ages_ns = {name: (days or {}).get(name, 100) * DAY_NS for name in megabytes}
        writes = [
            write([now_ns - age_ns, now_ns], [1.0, 2.0], *name.split()) for name, age_ns in ages_ns.items()
        ]
        submit(made, leader, *writes, *map(set_policy, policies))
        retention = leader.core.state.retention
        usage = finish(survey_usage(retention, now_ns))
        usage.sizes_bytes[:] = [size * 1e6 for size in megabytes.values()]
        usage = replace(usage, bytes_per_ns=usage.sizes_bytes / list(ages_ns.values()))
        policy = finish(suggest_policy(usage, retention, wanted_megabytes * 1e6))
        return policy_command("", policy).removeprefix("policy set ") if policy else ""


@pytest.mark.parametrize(
    ("megabytes", "policies", "expected"),
    [
        ({"pump v": 100, "pump t": 1}, [], "pump/v --keep 45d --rollup 1h"),
        ({"pump x": 50, "pump y": 50, "hall x": 1}, [], "'pump/*' --keep 45d --rollup 1h"),
        (PUMPS | {"hall v": 1}, [], "'pump*/v' --keep 45d --rollup 1h"),
        ({"a x": 34, "b y": 33, "c z": 33}, [], "'*/*' --keep 45d --rollup 1h"),
        ({"-a;b x/y": 100}, [], "--keep 45d --rollup 1h -- '-a;b/x[/]y'"),
        # The owner's roll-ups stay.
        (
            PUMPS,
            [Policy("*", "*", YEAR_NS, (RollUp(DAY_NS, YEAR_NS),))],
            "'pump*/v' --keep 45d --rollup fixed:1d:1y --no-stddev",
        ),
        # pump9 keeps the year of its own policy.
        (PUMPS | {"pump9 v": 1}, [Policy("*9", "*", YEAR_NS)], "'pump*/v' --keep 45d --rollup 1h"),
        # A narrower glob wins, however short it is.
        ({"a x": 100}, [Policy("[abc]", "*", YEAR_NS)], "a/x --keep 45d"),
        (
            {"a x": 1, "a x@1h.mean": 99},
            [Policy("a", "x", YEAR_NS, (RollUp(HOUR_NS, 0),))],
            "a/x --keep 1y --rollup 1h:45d --no-stddev",
        ),
        # One policy cannot be enough.
        ({"a x": 51, "b y": 49}, [Policy("a", "x", YEAR_NS), Policy("b", "y", YEAR_NS)], "a/x --keep 45d"),
        # This one has yet to drop.
        ({"a x": 100}, [Policy("a", "x", 30 * DAY_NS)], ""),
        ({}, [], ""),
    ],
)
def test_the_advice_names_the_fewest_series_that_make_room(megabytes, policies, expected) -> None:
    assert advice(megabytes, policies) == expected


def test_sparse_series_get_no_roll_ups_that_would_be_as_large() -> None:
    assert advice({"hall t": 0.1}, [], 0.05) == "hall/t --keep 45d"


def test_the_command_keeps_the_windows_of_roll_ups() -> None:
    months = RollUp(CalendarWidth(parse_step("1mo"), "Europe/Rome"), 0)
    policy = Policy("meter", "*", YEAR_NS, (RollUp(HOUR_NS, 0), months))
    assert policy_command("raftberry", policy).endswith(
        "'meter/*' --keep 1y --rollup fixed:1h --rollup 1mo --timezone Europe/Rome --no-stddev"
    )


def test_the_first_reading_of_a_series_counts_as_that_of_a_day() -> None:
    with cluster(size=1) as made:
        leader = made.elect()
        submit(made, leader, write([made.clock.wall_ns()], [1.0]))
        usage = finish(survey_usage(leader.core.state.retention, made.clock.wall_ns()))
        assert usage.peaks_bytes(9 * DAY_NS) == pytest.approx(10 * usage.sizes_bytes)


@pytest.mark.parametrize("other_megabytes", [5, 10, 15, 20, 25, 26, 26.3, 26.5, 39])
def test_one_series_does_not_pay_for_the_growth_of_all_others(other_megabytes: float) -> None:
    policies = [Policy("a", "x", YEAR_NS), Policy("b", "y", YEAR_NS)]
    found = advice({"a x": 40, "b y": other_megabytes}, policies)
    assert found in {f"a/x --keep {days}d" for days in (45, 60, 90)}


def test_a_somewhat_shorter_period_is_preferred_if_no_second_policy_is_needed_then() -> None:
    policies = [Policy("a", "x", YEAR_NS), Policy("b", "y", YEAR_NS)]
    assert advice({"a x": 40, "b y": 10}, policies) == "a/x --keep 60d"


def test_series_are_halved_if_their_roll_ups_allow_no_period_that_fits() -> None:
    policies = [Policy("a", "x", YEAR_NS, (RollUp(30 * DAY_NS, 0),))]
    assert advice({"a x": 100}, policies, 10) == "a/x --keep 45d --rollup fixed:30d --no-stddev"


def test_no_policy_is_suggested_for_a_negligible_part_of_the_store() -> None:
    rooms = {f"room{number} t": 1 for number in range(100)}
    assert advice({"hall t": 1.1} | rooms, [Policy("hall", "t", YEAR_NS)]) == ""


AXES = {f"{machine} {axis}": 16 for machine in ("pump", "fan") for axis in "xyz"}
ROOMS = {f"room{number} t": 0.5 for number in range(140)}


@pytest.mark.parametrize(
    ("megabytes", "policies", "pattern"),
    [
        (AXES, [], "'*/*'"),
        (AXES | {"meter energy": 0.2}, [], "'*/[xyz]'"),
        (AXES | {"pump service": 0.01}, [Policy("*", "*", 10 * YEAR_NS)], "'*/[xyz]'"),
        ({"a ch1_g": 50, "a ch10_g": 50, "a state": 1}, [], "'a/ch1*_g'"),
        # No glob has both machines and not the meter, so they take turns.
        ({"pump power": 51, "fan power": 49, "meter power": 1}, [], "pump/power"),
        (
            {"pump power": 22, "fan power": 49, "meter power": 1},
            [Policy("pump", "power", 45 * DAY_NS)],
            "fan/power",
        ),
        # The plain name wins against a longer pattern.
        ({"pump x": 100, "pump service": 1}, [Policy("pump", "*", YEAR_NS)], "pump/x"),
        ({"ab x": 100, "ab y": 1}, [Policy("[abc]*", "*", YEAR_NS)], "ab/x"),
        # The counts of a roll-up are far smaller than its means, and cannot be kept apart.
        (
            {"a x": 1, "a x@1h.mean": 99, "a x@1h.count": 0.1},
            [Policy("a", "x", YEAR_NS, (RollUp(HOUR_NS, 0),))],
            "a/x",
        ),
        # Many sparse series get their turn, but only after the largest.
        ({"pump v": 30} | ROOMS, [], "pump/v"),
        ({"pump v": 15} | ROOMS, [Policy("pump", "v", 100 * DAY_NS)], "'room*/t'"),
    ],
)
def test_the_advice_spares_series_with_far_fewer_bytes_per_day(megabytes, policies, pattern) -> None:
    assert advice(megabytes, policies).split()[0] == pattern


@pytest.mark.slow
def test_a_negligible_dense_series_does_not_hide_the_sparse_ones_that_fill_the_store() -> None:
    rooms = {f"room{number} t": 0.1 for number in range(1000)}
    assert advice({"pump v": 1.5} | rooms, []).startswith("'room*/t' --keep")


@pytest.mark.parametrize(
    ("series_left", "metric", "options"),
    [
        (5, "v", " --rollup 1h"),
        (4, "v", " --rollup 1h --no-stddev"),
        (3, "v", ""),
        # `@1h-Stddev.mean` adds 15 bytes to the 200 that a name may have, and `@1h.count` 9.
        (5, "v" * 185, " --rollup 1h"),
        (5, "v" * 186, " --rollup 1h --no-stddev"),
        (5, "v" * 192, ""),
    ],
)
def test_new_roll_ups_keep_the_rms_where_the_cluster_can(monkeypatch, series_left, metric, options):
    monkeypatch.setattr(Retention, "roll_ups_left", series_left)
    monkeypatch.setattr(Retention, "deviations_left", 0)
    assert advice({f"pump {metric}": 100}, []) == f"pump/{metric} --keep 45d{options}"


def test_a_long_history_is_spared_even_if_it_is_the_largest_series() -> None:
    halls = {f"hall{number} t": 1 for number in range(100)}
    assert advice({"meter energy": 3} | halls, [], days={"meter energy": 730}).startswith(
        "'hall*/t' --keep 45d"
    )


@pytest.mark.parametrize(
    ("series_left", "option"),
    [(2, ""), (1, " --no-stddev")],
)
def test_the_first_limit_on_readings_adds_the_rms_to_their_roll_ups(monkeypatch, series_left, option):
    policies = [Policy("pump", "v", 0, (RollUp(HOUR_NS, YEAR_NS), RollUp(DAY_NS, 0)))]
    monkeypatch.setattr(Retention, "roll_ups_left", series_left)
    monkeypatch.setattr(Retention, "deviations_left", 0)
    expected = f"pump/v --keep 45d --rollup 1h:1y --rollup fixed:1d{option}"
    assert advice({"pump v": 100}, policies) == expected


def test_texts_get_no_roll_ups() -> None:
    with cluster(size=1) as made:
        leader = made.elect()
        state = leader.core.state
        now_ns = made.clock.wall_ns()
        texts = [Reading("plc", "log", time_ns, "on") for time_ns in (now_ns - 100 * DAY_NS, now_ns)]
        submit(made, leader, write_batch(state, texts))
        usage = finish(survey_usage(state.retention, now_ns))
        usage.sizes_bytes[:] = 100e6
        assert finish(suggest_policy(usage, state.retention, 50e6)) == Policy("plc", "log", 45 * DAY_NS)


def test_a_series_is_sparse_by_its_bytes_per_day_however_large_it_has_grown() -> None:
    megabytes = {"pump power": 101, "fan power": 99, "meter power": 30}
    days = {"pump power": 10, "fan power": 10, "meter power": 730}
    assert advice(megabytes, [], 150, days=days).split()[0] == "pump/power"


@pytest.mark.parametrize(
    ("megabytes", "policies", "pattern"),
    [
        # The largest series is limited already, and the others of its kind are not.
        (
            {"pump power": 60, "fan power": 12, "mill power": 12, "saw power": 12, "meter power": 0.1},
            [Policy("pump", "power", 100 * DAY_NS)],
            "pump/power",
        ),
        # No glob has several of these machines and not the meter, and one alone is negligible.
        ({f"{a}{b} power": 1 for a in "abcdefghij" for b in "abcdefghij"} | {"meter power": 0.01}, [], ""),
        # The pattern for x/y is x?y.
        ({"pump x/y": 100, "pump x-y": 0.1}, [], ""),
    ],
)
def test_sparse_series_get_no_turn_for_the_bytes_of_dense_ones(megabytes, policies, pattern) -> None:
    assert advice(megabytes, policies).partition(" ")[0] == pattern
