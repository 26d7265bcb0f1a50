"""The abbreviation of a time zone in the heading of the times."""

from __future__ import annotations

from datetime import datetime, timedelta

import pytest
from msgspec.structs import replace

from appliance.tools.importer.table.zones import UTC_ZONE, parse_zone
from tests.tools.importer.table.reading import read_with_report

NOON = datetime(2024, 5, 23, 12)


def offset_and_notes(folder, heading, cell="2024-05-23 12:00:00", above="", **options):
    """Return the hours east of UTC in which noon was read, and the reasons for a doubt."""
    found, report = read_with_report(folder, f"{above}{heading},t\n{cell},1.5\n", **options)
    ((moment, _),) = next(iter(found.values()))
    reasons = " ".join(doubt.reason for doubt in report.zone_doubts)
    return (NOON - datetime.fromisoformat(moment)) / timedelta(hours=1), reasons


@pytest.mark.parametrize(
    ("heading", "hours"),
    [("Date-Time (PDT)", -7), ("time_cest", 2), ("Zeit [MESZ]", 2), ("Time ACST", 9.5)],
)
def test_an_abbreviation_with_one_meaning_gives_the_zone(tmp_path, heading, hours):
    assert offset_and_notes(tmp_path, heading) == (hours, "")


@pytest.mark.parametrize(("text", "hours"), [("-03", -3), ("+0545", 5.75), ("+05:30", 5.5)])
def test_an_offset_stands_for_a_zone_that_has_no_abbreviation(tmp_path, text, hours):
    assert offset_and_notes(tmp_path, f"Date-Time ({text})") == (hours, "")


def test_the_abbreviation_may_stand_above_the_time_of_day_or_above_a_format(tmp_path):
    assert offset_and_notes(tmp_path, "Date,Time (JST)", "2024-05-23,12:00") == (9, "")
    assert offset_and_notes(tmp_path, "Time (JST)", "2024+05+23 12", time_format="%Y+%m+%d %H") == (9, "")


@pytest.mark.parametrize("heading", ["Latest time", "Time (+99)", "Time (-1)"])
def test_other_words_name_no_zone(tmp_path, heading):
    assert offset_and_notes(tmp_path, heading) == (0, "its times name no time zone")


@pytest.mark.parametrize(
    ("text", "fitting", "unfit"),
    [
        ("CET", "2024-03-31 01:59", "2024-03-31 03:00"),
        ("CEST", "2024-10-27 02:59", "2024-10-27 03:00"),
        ("PDT", "2024-07-01 12:00", "2024-12-01 12:00"),
        ("AEST", "2024-07-01 12:00", "2024-12-01 12:00"),
    ],
)
def test_an_abbreviation_must_fit_every_date(tmp_path, text, fitting, unfit):
    content = f"Time ({text}),t\n{fitting},1\n"
    assert not read_with_report(tmp_path, content)[1].zone_doubts
    (doubt,) = read_with_report(tmp_path, f"{content}{unfit},2\n")[1].zone_doubts
    assert f"does not fit {unfit[:10]}" in doubt.reason
    assert not doubt.is_unnamed


@pytest.mark.parametrize(
    "text",
    ["CST", "IST", "PST", "EST/EDT", "est", "LST", "ET", "Pacific Daylight Time", "W. Europe Standard Time"],
)
def test_an_ambiguous_abbreviation_leaves_the_zone_open(tmp_path, text):
    assert offset_and_notes(tmp_path, f"Time ({text})")[1].startswith(f"{text} in column")


@pytest.mark.parametrize("text", ["PDT", "CST", "CET"])
def test_the_option_and_other_zones_in_the_file_win_without_a_doubt(tmp_path, text):
    heading = f"Time ({text})"
    assert offset_and_notes(tmp_path, heading, zone=replace(UTC_ZONE)) == (0, "")
    assert offset_and_notes(tmp_path, heading, zone=parse_zone("Asia/Tokyo")) == (9, "")
    assert offset_and_notes(tmp_path, heading, "2024-05-23T12:00:00+03:00") == (3, "")
    assert offset_and_notes(tmp_path, heading, above="# timezone: Asia/Tokyo\n") == (9, "")
