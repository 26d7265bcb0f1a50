"""The moments that lie in the quiet hours of an alarm."""

from datetime import datetime

import pytest

from appliance.errors import InvalidArgument
from appliance.state.alarms.quiet_hours import QuietHours, parse_minute
from appliance.times.calendar_windows import ZoneOffsets, find_zone
from tests.state.alarms.home import MINUTE, SECOND

HOUR = 60 * MINUTE


@pytest.mark.parametrize(
    ("night", "start", "end", "minutes"),
    [
        ("2027-01-09", 22 * 60, 7 * 60, 9 * 60),
        ("2027-03-27", 22 * 60, 7 * 60, 8 * 60),
        ("2027-10-30", 22 * 60, 7 * 60, 10 * 60),
        ("2027-03-27", 22 * 60, 150, 4 * 60),
        ("2027-10-30", 13 * 60, 15 * 60, 2 * 60),
    ],
)
def test_the_hours_follow_the_wall_clock_through_daylight_saving(night, start, end, minutes) -> None:
    noon = int(datetime.fromisoformat(f"{night}T10:00Z").timestamp()) * SECOND
    zone = ZoneOffsets("Europe/Rome").with_rules(find_zone("Europe/Rome"), noon, noon + 48 * HOUR)
    hours = QuietHours(start, end, zone.key)
    assert sum(hours.holds(noon + minute * MINUTE, zone) for minute in range(23 * 60)) == minutes


def test_a_clock_that_was_never_set_is_not_quiet() -> None:
    earliest_ns = int(datetime.fromisoformat("2025-01-01T00:00Z").timestamp()) * SECOND
    hours, zone = QuietHours(1_380, 600, "UTC"), ZoneOffsets("UTC")
    assert [hours.holds(time, zone) for time in (MINUTE, earliest_ns - 1, earliest_ns)] == [
        False,
        False,
        True,
    ]


def test_a_time_of_day_is_read_to_the_minute() -> None:
    assert [parse_minute("quiet", text) for text in ("7:05", "23:59", "24:00")] == [425, 1_439, 0]
    with pytest.raises(InvalidArgument, match="no time of the day"):
        parse_minute("quiet", "24:01")


@pytest.mark.parametrize(
    ("time", "is_quiet"), [("21:59:59", False), ("22:00:00", True), ("06:59:59", True), ("07:00:00", False)]
)
def test_the_hours_hold_their_start_and_not_their_end(time: str, is_quiet: bool) -> None:
    unix_ns = int(datetime.fromisoformat(f"2027-01-09T{time}Z").timestamp()) * SECOND
    assert QuietHours(22 * 60, 7 * 60, "UTC").holds(unix_ns, ZoneOffsets("UTC")) is is_quiet
