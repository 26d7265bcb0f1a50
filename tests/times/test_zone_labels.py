"""Options take the times that tables print."""

from __future__ import annotations

import time
from datetime import UTC, datetime
from zoneinfo import ZoneInfo

import click
import pytest

from appliance.cli.time_options import TimeType
from appliance.times.calendar_windows import zone_names
from appliance.times.iso import BareNumber, read_time
from appliance.times.text import format_local_time


def nanoseconds(*parts: int) -> int:
    return int(datetime(*parts, tzinfo=UTC).timestamp()) * 10**9 + 587_000_000


# Central Europe's clocks show 02:30 at both times of October.
TIMES = [nanoseconds(2026, 1, 31, 12), nanoseconds(2026, 10, 25, 0, 30), nanoseconds(2026, 10, 25, 1, 30)]


def test_the_printed_time_of_every_zone_is_read_back() -> None:
    for zone in map(ZoneInfo, zone_names()):
        for time_ns in (*TIMES, nanoseconds(1850, 1, 1)):
            text = format_local_time(time_ns, zone)
            assert read_time(text, now_unix_nano=0, zone=zone, number=BareNumber.MILLISECONDS) == time_ns, (
                text
            )


@pytest.fixture
def in_shanghai(monkeypatch: pytest.MonkeyPatch):
    with monkeypatch.context() as patch:
        patch.setenv("TZ", "CST-8")
        time.tzset()
        yield
    time.tzset()


@pytest.mark.parametrize("zone", [None, ZoneInfo("Europe/Rome"), ZoneInfo("Asia/Dubai")], ids=str)
def test_an_option_finds_a_label_in_the_machines_zone_and_then_in_all(in_shanghai, zone) -> None:
    assert [TimeType().convert(format_local_time(one, zone), None, None) for one in TIMES] == TIMES


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("2026-01-31 12:00:00 IST", "several time zones"),
        ("2026-01-31 12:00:00 CEST", "not known"),
        ("2026-01-31 12:00:00 +99", "not known"),
        ("2026-02-31 12:00:00 CET", "not a time"),
        ("2026-01-31 12:00:99 CET", "not a time"),
        ("0001-01-01 00:00:00 CET", "not a time"),
    ],
)
def test_a_label_is_never_guessed(in_shanghai, text: str, reason: str) -> None:
    with pytest.raises(click.BadParameter, match=reason):
        TimeType().convert(text, None, None)
