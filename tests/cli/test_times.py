"""Times and units as people write them."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from appliance.times.calendar_windows import parse_step
from appliance.times.iso import BareNumber, read_time
from appliance.times.text import format_time
from appliance.util.units import format_duration, parse_duration, parse_size

WEEK_NS = 7 * 86_400 * 10**9


def parse_time(text: str, number: BareNumber = BareNumber.SECONDS_OR_NANOSECONDS) -> int:
    return read_time(text, now_unix_nano=2 * WEEK_NS, zone=None, number=number)


@pytest.mark.parametrize(
    ("text", "time_unix_nano"),
    [
        ("1970-01-01", 0),
        ("1970-01-01 00:00:01", 10**9),
        ("1970-01-01T00:00:00.000000001Z", 1),
        ("1970-01-01T01:00:00+01:00", 0),
        ("1969-12-31T23:59:59.5", -(10**9) // 2),
        ("1969-12-31T23:59:60Z", 0),
        ("1700000000", 1_700_000_000 * 10**9),
        ("1700000000.25", 1_700_000_000 * 10**9 + 250_000_000),
        ("-1", -(10**9)),
        ("1700000000000000001", 1_700_000_000_000_000_001),
    ],
)
def test_a_time_is_read_exactly(text: str, time_unix_nano: int) -> None:
    assert parse_time(text) == time_unix_nano


@pytest.mark.parametrize(
    "text", ["", "today", "2020-13-01", "2020-01-01T25:00", "1700000000000", "9" * 30, "1e9"]
)
def test_a_text_that_is_not_a_time_is_refused(text: str) -> None:
    with pytest.raises(ValueError, match="is"):
        parse_time(text)


@given(st.integers(-(2**63), 2**63 - 1))
def test_a_formatted_time_is_read_as_the_same_time(time_unix_nano: int) -> None:
    assert parse_time(format_time(time_unix_nano)) == time_unix_nano
    assert parse_time(format_time(time_unix_nano, separator=" ", suffix="")) == time_unix_nano


@pytest.mark.parametrize("number", BareNumber)
def test_commands_and_http_read_all_but_bare_numbers_alike(number: BareNumber) -> None:
    texts = ("now", " now ", "-1w", " -1.5w ", "-1m", "1970-01-08")
    expected = [2 * WEEK_NS, 2 * WEEK_NS, WEEK_NS, WEEK_NS // 2, 2 * WEEK_NS - 60 * 10**9, WEEK_NS]
    assert [parse_time(text, number) for text in texts] == expected
    for text in ("-1x", "-99999w", "1970-01-08" + " " * 100 + "x", "9" * 100_000):
        with pytest.raises(ValueError, match=r"^.{10,200}$"):
            parse_time(text, number)


def test_a_bare_number_in_http_is_milliseconds() -> None:
    assert parse_time("1700000000000.5", BareNumber.MILLISECONDS) == 1_700_000_000_000_500_000
    assert parse_time("-5", BareNumber.MILLISECONDS) == -5_000_000
    with pytest.raises(ValueError, match="are these seconds"):
        parse_time("1700000000", BareNumber.MILLISECONDS)


def test_weeks_are_read_but_never_written_and_windows_take_whole_ones() -> None:
    assert format_duration(parse_duration("1w")) == "7d"
    with pytest.raises(ValueError, match="in whole numbers w"):
        parse_step("1.5w")


def test_sizes_and_durations_are_parsed() -> None:
    assert parse_size("64MiB") == 64 * 2**20
    assert parse_size("1.5 kB") == 1_500
    assert parse_size(7) == 7
    assert parse_duration("1.5s") == 1_500_000_000
    for bad in ("5", 5, "5 parsecs", "-5s", True, None):
        with pytest.raises(ValueError, match="is not a duration"):
            parse_duration(bad)
    for wrong in ("", "MiB", -1, True, 1.5):
        with pytest.raises(ValueError, match="is not a size"):
            parse_size(wrong)
