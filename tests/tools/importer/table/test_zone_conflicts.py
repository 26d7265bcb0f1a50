"""A zone that contradicts the file, and rows that begin in the repeated hour, give no wrong time unasked."""

from __future__ import annotations

import pytest

from appliance.tools.importer.table import blocks
from appliance.tools.importer.table.zones import parse_zone
from tests.tools.importer.table.reading import read_with_report

WITH_WORD = "%Y-%m-%d %H:%M %Z"


def times_and_doubt(folder, head, cells, zone="America/Chicago", **options):
    """Return the rows' times of day in UTC, and whether the import must ask."""
    rows = "".join(f"{cell},{index}\n" for index, cell in enumerate(cells))
    found, report = read_with_report(folder, f"{head},t\n{rows}", zone=parse_zone(zone), **options)
    assert report.is_doubtful == any(note.startswith("warning") for note in report.notes)
    readings = sorted(found["logger", "t"], key=lambda reading: reading[1])
    return " ".join(time[11:16] for time, _ in readings), report.is_doubtful


@pytest.mark.parametrize(
    ("head", "month", "asks"),
    [
        ('"Date Time, GMT-05:00"', 12, True),
        ('"Date Time, GMT-05:00"', 7, False),
        ("Time (Europe/Rome)", 12, True),
        ("Time (America/Winnipeg)", 12, False),
        ("Time (EST)", 12, True),
        ("Time (PST)", 12, True),
        ("Time (CST)", 7, False),
        ("Time (-03)", 12, True),
        ("# timezone: UTC\nTime", 12, True),
    ],
)
def test_a_zone_that_gives_other_times_than_the_stated_one_is_asked_about(tmp_path, head, month, asks):
    assert times_and_doubt(tmp_path, head, [f"2025-{month:02}-13 13:00"])[1] == asks


@pytest.mark.parametrize(
    ("cell", "zone", "expected"),
    [
        ("2025-12-01 12:00 EST", "America/Chicago", ("18:00", True)),
        ("2025-12-01 12:00 EST", "America/New_York", ("17:00", False)),
        ("2025-12-01 12:00 CST", "America/New_York", ("17:00", True)),
        ("2025-12-01 12:00 CST", "Asia/Shanghai", ("04:00", False)),
        ("2025-11-02 01:30 CDT", "America/Chicago", ("06:30", False)),
        ("2025-11-02 01:30 CST", "America/Chicago", ("07:30", False)),
    ],
)
def test_the_abbreviation_in_a_row_is_checked_and_tells_the_pass(tmp_path, cell, zone, expected):
    assert times_and_doubt(tmp_path, "time", [cell], zone, time_format=WITH_WORD) == expected


@pytest.mark.parametrize("block_characters", [1, 1 << 20])
@pytest.mark.parametrize(
    ("local", "utc", "asks"),
    [
        ("01:10 01:40 02:10", "07:10 07:40 08:10", False),
        ("01:00 02:00 03:00", "07:00 08:00 09:00", False),
        ("01:10 02:10 04:10", "06:10 08:10 10:10", False),
        ("01:10 01:40 01:10 01:40 02:10", "06:10 06:40 07:10 07:40 08:10", False),
        ("01:10 01:40 01:10 01:40", "06:10 06:40 07:10 07:40", False),
        ("01:40 01:10 00:40", "06:40 06:10 05:40", False),
        ("01:40 01:10 01:40 01:10 00:40", "07:40 07:10 06:40 06:10 05:40", False),
        ("00:40 01:10 01:40", "05:40 06:10 06:40", False),
        ("01:10 01:40", "06:10 06:40", True),
        ("01:40 01:10", "06:40 06:10", True),
        ("01:10 01:15 05:00", "06:10 06:15 11:00", True),
    ],
)
def test_rows_that_begin_in_the_repeated_hour_get_the_pass_that_their_steps_show(
    tmp_path, monkeypatch, block_characters, local, utc, asks
):
    monkeypatch.setattr(blocks, "block_characters", lambda _: block_characters)
    assert times_and_doubt(tmp_path, "time", [f"2025-11-02 {each}" for each in local.split()]) == (utc, asks)
