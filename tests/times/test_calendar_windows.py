"""Calendar windows, compared with a wall clock that is read minute by minute."""

from __future__ import annotations

import os
import subprocess
import sys
from datetime import UTC, datetime
from importlib import resources
from itertools import pairwise
from zoneinfo import ZoneInfo
from zoneinfo import _zoneinfo as pure_zoneinfo  # type: ignore[attr-defined]

import pytest

from appliance.times.calendar_windows import (
    CalendarWindows,
    Step,
    _changes_of_year,
    find_zone,
    parse_step,
    zone_names,
)
from appliance.times.nanoseconds import TIME_MAX, TIME_MIN
from tests.tiers import sampled

NANO = 10**9
MINUTE = 60 * NANO
HOUR = 60 * MINUTE


def at(text: str) -> int:
    return int(datetime.fromisoformat(text).timestamp()) * NANO


def shown(time: int, zone: str) -> str:
    return datetime.fromtimestamp(time // NANO, UTC).astimezone(find_zone(zone)).strftime("%Y-%m-%d %H:%M")


def windows(step: str, zone: str = "UTC") -> CalendarWindows:
    return CalendarWindows(parse_step(step), find_zone(zone))


def hours_of(step: str, zone: str, time: str) -> float:
    found = windows(step, zone)
    return (found.end_of(at(time)) - found.begin_of(at(time))) / HOUR


def test_a_day_has_23_24_or_25_hours() -> None:
    assert hours_of("1d", "Europe/Rome", "2026-03-28T12:00Z") == 24
    assert hours_of("1d", "Europe/Rome", "2026-03-29T12:00Z") == 23
    assert hours_of("1d", "Europe/Rome", "2026-10-25T12:00Z") == 25


def test_a_day_begins_when_the_wall_clock_first_shows_its_date() -> None:
    # In Havana the clock shows midnight twice in November, and never in March.
    assert hours_of("1d", "America/Havana", "2024-11-03T12:00Z") == 25
    begin = windows("1d", "America/Havana").begin_of(at("2024-03-10T12:00Z"))
    assert shown(begin, "America/Havana") == "2024-03-10 01:00"


def test_hour_windows_are_aligned_to_the_wall_clock() -> None:
    found = windows("6h", "Europe/Rome").begins(at("2026-10-24T22:00Z"), at("2026-10-25T22:59Z"))
    assert [shown(begin, "Europe/Rome")[11:] for begin in found] == ["00:00", "06:00", "12:00", "18:00"]
    assert hours_of("6h", "Europe/Rome", "2026-10-25T01:00Z") == 7
    assert shown(windows("1h", "Asia/Kolkata").begin_of(at("2026-01-01T00:00Z")), "Asia/Kolkata").endswith(
        "05:00"
    )


def test_an_hour_that_the_clock_shows_twice_is_two_windows() -> None:
    found = windows("1h", "Europe/Rome").begins(at("2026-10-25T00:00Z"), at("2026-10-25T02:59Z"))
    assert [shown(begin, "Europe/Rome")[11:] for begin in found] == ["02:00", "02:00", "03:00"]


def test_weeks_begin_on_monday_months_on_the_first_and_years_on_new_years_day() -> None:
    june = at("2026-06-10T12:00Z")
    begins = {step: shown(windows(step).begin_of(june), "UTC") for step in ("7d", "1w", "1mo", "3mo", "1y")}
    assert begins == {
        "7d": "2026-06-04 00:00",
        "1w": "2026-06-08 00:00",
        "1mo": "2026-06-01 00:00",
        "3mo": "2026-04-01 00:00",
        "1y": "2026-01-01 00:00",
    }
    assert shown(windows("1mo", "Europe/Rome").begin_of(june), "Europe/Rome") == "2026-06-01 00:00"


def expected_begins(step_minutes: int, zone: str, begin: int, end: int) -> list[int]:
    """Find the windows' starts minute by minute: where the window number changes, or a whole window repeats."""
    clock = find_zone(zone)
    found: list[int] = []
    previous: tuple[int, int] | None = None
    for time in range(begin, end, MINUTE):
        moment = datetime.fromtimestamp(time // NANO, UTC).astimezone(clock)
        wall = int(moment.replace(tzinfo=UTC).timestamp()) // 60
        number = wall // step_minutes
        if previous is not None:
            went_back = previous[1] + 1 - wall
            if number != previous[0] or went_back >= step_minutes:
                found.append(time)
        previous = number, wall
    return found


@pytest.mark.parametrize(
    ("zone", "begin", "end"),
    [
        ("Europe/Rome", "2026-03-27T00:00Z", "2026-03-31T00:00Z"),
        ("Europe/Rome", "2026-10-23T00:00Z", "2026-10-27T00:00Z"),
        ("Australia/Lord_Howe", "2026-04-03T00:00Z", "2026-04-07T00:00Z"),
        ("Australia/Lord_Howe", "2026-10-02T00:00Z", "2026-10-06T00:00Z"),
        ("America/Havana", "2024-11-01T00:00Z", "2024-11-05T00:00Z"),
        ("Pacific/Apia", "2011-12-27T00:00Z", "2012-01-02T00:00Z"),
        ("Pacific/Kwajalein", "1969-09-28T00:00Z", "1969-10-03T00:00Z"),
        ("Asia/Kathmandu", "1985-12-30T00:00Z", "1986-01-02T00:00Z"),
    ],
)
@pytest.mark.parametrize("step", sampled(["15m", "30m", "1h", "2h", "5h", "3h", "1d", "12h", "36h"], every=2))
@pytest.mark.slow
def test_windows_are_those_of_the_wall_clock(zone: str, begin: str, end: str, step: str) -> None:
    expected = expected_begins(parse_step(step).nano // MINUTE, zone, at(begin), at(end))
    found = list(windows(step, zone).begins(at(begin), at(end) - 1))
    assert found[1:] == expected or found == expected


def test_a_window_over_several_changes_of_the_clock_begins_where_its_first_day_does() -> None:
    begins = list(windows("300d", "Europe/Rome").begins(at("2000-01-01T00:00Z"), at("2030-01-01T00:00Z")))
    days = [datetime.fromisoformat(shown(begin, "Europe/Rome")) for begin in begins]
    assert {(later - day).days for day, later in pairwise(days)} == {300}
    assert {day.hour for day in days} == {0}


@pytest.mark.slow
def test_every_instant_lies_in_one_window_up_to_the_ends_of_time() -> None:
    for step in ("1ns", "1d", "1w", "1mo", "1y", "292y"):
        found = windows(step, "Europe/Rome")
        for time in (TIME_MIN, -1, 0, TIME_MAX):
            assert found.begin_of(time) <= time < found.end_of(time)
            assert found.begin_of(found.end_of(time)) == found.end_of(time)


def changes_by_rule(pure, year: int) -> dict[int, int]:
    """Return the changes after the end of a zone's table. Some files list them until 2037, others give a rule."""
    rule = pure._tz_after
    if not hasattr(rule, "transitions"):
        return {}
    begin, end = rule.transitions(year)
    winter, summer = (int(info.utcoff.total_seconds()) for info in (rule.std, rule.dst))
    changes = {begin - winter: summer, end - summer: winter}
    return {time: offset for time, offset in changes.items() if time > pure._trans_utc[-1]}


@pytest.mark.parametrize(("head", "hours"), [("# version 2020a", 1), ("", 1), ("# version 2999a", 9)])
def test_the_zones_of_the_system_count_only_if_they_are_newer(tmp_path, head: str, hours: int) -> None:
    (tmp_path / "tzdata.zi").write_text(f"{head}\n")
    (tmp_path / "Poland").write_bytes((resources.files("tzdata") / "zoneinfo" / "Japan").read_bytes())
    program = (
        "from datetime import datetime; from appliance.times.calendar_windows import find_zone;"
        "zone = find_zone('poland'); print(zone.key, zone.utcoffset(datetime(2024, 1, 1)))"
    )
    environment = os.environ | {"PYTHONTZPATH": str(tmp_path)}
    printed = subprocess.check_output([sys.executable, "-c", program], env=environment, text=True)
    assert printed == f"Poland {hours}:00:00\n"


@pytest.mark.long
def test_no_change_of_any_zone_is_missed() -> None:
    for name in zone_names():
        pure = pure_zoneinfo.ZoneInfo(name)
        zone = ZoneInfo(name)
        expected = {}
        before = None
        for since, info in zip(pure._trans_utc, pure._ttinfos, strict=True):
            if info.utcoff != before:
                expected[since] = int(info.utcoff.total_seconds())
            before = info.utcoff
        for year in (2011, 2026):
            expected |= changes_by_rule(pure, year)
            start, end = (int(datetime(one, 1, 1, tzinfo=UTC).timestamp()) for one in (year, year + 1))
            found = {time // NANO: offset // NANO for time, offset in _changes_of_year(zone, year)[1:]}
            assert found == {time: off for time, off in expected.items() if start < time < end}, name


def test_zone_names_ignore_case_and_an_unknown_one_gets_suggestions() -> None:
    assert find_zone(" europe/rome ").key == "Europe/Rome"
    with pytest.raises(ValueError, match="do you mean Europe/Rome"):
        find_zone("Europe/Roma")
    with pytest.raises(ValueError, match="do you mean Europe/Berlin"):
        find_zone("Berlin")
    for wrong in ("", "localtime", "../../etc/passwd", "posixrules", "Europe", "x" * 10_000):
        with pytest.raises(ValueError, match="is no time zone; write its name as in Europe/Rome"):
            find_zone(wrong)


def test_bundled_zones_are_used_if_the_system_has_none() -> None:
    program = (
        "from appliance.times.calendar_windows import find_zone;"
        "from datetime import datetime;"
        "print(datetime(2026, 7, 1, tzinfo=find_zone('Europe/Rome')).utcoffset())"
    )
    ran = subprocess.run(
        [sys.executable, "-c", program], env={"PYTHONTZPATH": ""}, capture_output=True, text=True, check=True
    )
    assert ran.stdout == "2:00:00\n"


@pytest.mark.parametrize(
    ("text", "step"),
    [
        ("15m", Step(15 * MINUTE)),
        ("1.5h", Step(90 * MINUTE)),
        ("2w", Step(14 * 24 * HOUR, is_weekly=True)),
        ("1mo", Step(months=1)),
        ("2y", Step(months=24)),
    ],
)
def test_a_step_is_read_and_written(text: str, step: Step) -> None:
    assert parse_step(text) == step
    assert parse_step(str(step)) == step


@pytest.mark.parametrize("text", ["", "0s", "0mo", "1.5mo", "1M", "5", "-1d", "293y", "9999999mo", "300000d"])
def test_an_invalid_step_is_refused(text: str) -> None:
    with pytest.raises(ValueError, match=r"is no width|is not a width|the longest there is"):
        parse_step(text)
