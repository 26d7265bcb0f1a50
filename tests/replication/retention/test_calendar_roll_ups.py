"""Roll-ups by the calendar of a time zone, compared with what Python's datetime says."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from datetime import date, datetime, timedelta
from zoneinfo import ZoneInfo

import pytest

from appliance.names.policies import Policy, RollUp
from appliance.names.roll_ups import CalendarWidth
from appliance.replication.retention import roll_ups, zone_rules
from appliance.state.retention.policies import set_policy
from appliance.state.retention.zones import set_zone
from appliance.times.calendar_windows import ZoneOffsets, parse_step
from appliance.times.nanoseconds import DAY_NS, SECOND_NS
from tests.replication.harness import Cluster, Machine, cluster
from tests.replication.retention.writing import (
    HOUR_NS,
    OPTIONS,
    run_until_clocks_are_known,
    submit,
    times_of,
    values_of,
    write,
)

ROME = ZoneInfo("Europe/Rome")
FIRST_DAYS: dict[str, Callable[[date], date]] = {
    "1d": lambda day: day,
    "1w": lambda day: day - timedelta(days=day.weekday()),
    "1mo": lambda day: day.replace(day=1),
    "1y": lambda day: day.replace(month=1, day=1),
}


def begin_of(time: int, step: str) -> int:
    day = FIRST_DAYS[step](datetime.fromtimestamp(time // SECOND_NS, ROME).date())
    return int(datetime(day.year, day.month, day.day, tzinfo=ROME).timestamp()) * SECOND_NS


def roll_up_in_rome(made: Cluster, leader: Machine, *steps: str, keep_ns: int = 0) -> None:
    made.run_for(500)
    widths = tuple(RollUp(CalendarWidth(parse_step(step), ROME.key), 0) for step in steps)
    submit(made, leader, set_zone(ZoneOffsets.of(ROME)), set_policy(Policy("*", "*", keep_ns, widths)))


def hours(made: Cluster, days: int) -> list[int]:
    now = made.clock.wall_ns() // HOUR_NS * HOUR_NS
    return list(range(now - days * DAY_NS, now, HOUR_NS))


@pytest.mark.slow
def test_all_nodes_have_the_days_weeks_months_and_years_of_the_zone(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(roll_ups, "WINDOWS_READ_MAX", 300)
    monkeypatch.setattr(roll_ups, "WINDOWS_MAX", 200)
    with cluster(options=OPTIONS) as made:
        leader = made.elect()
        times = hours(made, 800)
        roll_up_in_rome(made, leader, *FIRST_DAYS, keep_ns=400 * DAY_NS)
        submit(made, leader, write(times, [1.0] * len(times)))
        run_until_clocks_are_known(made)
        made.run_for(3_000)
        for step in FIRST_DAYS:
            expected = Counter(begin_of(time, step) for time in times)
            del expected[begin_of(made.clock.wall_ns(), step)]
            for machine in made.machines.values():
                assert values_of(machine, f"t@{step}-Europe.Rome.count") == expected
        assert {23, 24, 25} <= set(values_of(leader, "t@1d-Europe.Rome.count").values())
        assert len(times_of(leader, "t")) < 410 * 24
        index = leader.core.state.position.index
        made.run_for(3_000)
        assert leader.core.state.position.index == index


def test_a_leader_with_other_tzdata_updates_a_zones_future_offsets_once(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(zone_rules, "find_zone", lambda _: ZoneInfo("Asia/Tokyo"))
    with cluster(size=1, options=OPTIONS) as made:
        leader = made.elect()
        roll_up_in_rome(made, leader, "1d")
        made.run_for(3_000)
        now = made.clock.wall_ns()
        zone = leader.core.state.retention.policies.zones.offsets[ROME.key]
        assert zone.between(0, now + DAY_NS) == ZoneOffsets.of(ROME).between(0, now + DAY_NS)
        assert zone.between(now + 2 * DAY_NS, now + 365 * DAY_NS) == [(now + 2 * DAY_NS, 9 * HOUR_NS)]
        index = leader.core.state.position.index
        made.run_for(3_000)
        assert leader.core.state.position.index == index


@pytest.mark.parametrize("name", ["Europe/Rome", "UTC"])
@pytest.mark.slow
def test_a_zone_stays_if_the_leader_has_the_same_tzdata_or_none(name: str) -> None:
    assert zone_rules.amended(ZoneOffsets.of(zone_rules.find_zone(name)), 20_000 * DAY_NS) is None
    assert zone_rules.amended(ZoneOffsets("Europe/Atlantis"), 20_000 * DAY_NS) is None
