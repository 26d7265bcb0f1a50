"""Times in a format that the user states, and the formats that are suggested for a cell."""

import random
from datetime import datetime, timedelta

import pytest

from appliance.tools.importer.refusal import FileRefused
from appliance.tools.importer.table.zones import parse_zone
from appliance.tools.importer.time_format import (
    CHARACTERS_MAX,
    compile_format,
    format_remedies,
    in_usual_form,
)
from tests.tools.importer.table.reading import ONE, read


def suggested(cell):
    return [remedy.changes["time_format"] for remedy in format_remedies(cell)]


@pytest.mark.parametrize(
    "time_format",
    [
        "%Y%m%d:%H%M%S",
        "%T %-d/%-m/%Y",
        "%a %b %e %T %Y",
        "%A, %B %d %y %I.%M.%S %p",
        "%Y.%j %k:%M:%S",
        "%F_%R:%S%%",
    ],
)
def test_what_strftime_writes_is_read_back(time_format):
    chance = random.Random(1)
    for _ in range(30):
        time = datetime(1990, 1, 1) + timedelta(seconds=chance.randrange(2_000_000_000))
        assert in_usual_form(time.strftime(time_format), time_format) == str(time)


@pytest.mark.parametrize(
    ("cell", "time_format", "time"),
    [
        ("2026-01", "%Y-%m", "2026-01-01 00:00:00"),
        ("20260105 930", "%Y%m%d %H%M", "2026-01-05 09:30:00"),
        ("5.1.26 24.00", "%d.%m.%y %H.%M", "2026-01-06 00:00:00"),
        ("5.1.26 23\xa0-\xa000", "%d.%m.%y %H - %H", "2026-01-05 23:00:00"),
        ("2026-01-05 11.00.00,123456789+01:00", "%F %H.%M.%S,%N%:z", "2026-01-05 10:00:00.123456789Z"),
        ("2026-01-05 10.00 GMT", "%F %H.%M %Z", "2026-01-05 10:00:00Z"),
        ("2024.366", "%Y.%j", "2024-12-31 00:00:00"),
        ("2026.366", "%Y.%j", ""),
        ("2026.000", "%Y.%j", ""),
        ("2026-02-30", "%F", ""),
        ("2026-01-05 10:00", "%F", ""),
        ("2026015", "%Y%m%d", ""),
    ],
)
def test_a_cell_is_read_whole_or_not_at_all(cell, time_format, time):
    assert in_usual_form(cell, time_format) == time


@pytest.mark.parametrize(
    ("time_format", "complaint"),
    [
        ("%Y-%m-%d %H:%m", "twice"),
        ("%H:%M", "lacks the year"),
        ("%Y-%M-%d", "or the month"),
        ("%F %I:%M", "needs %p"),
        ("%F %H:00", "has a digit"),
        ("%s", "--time-unit"),
        ("%F %", "none of the codes"),
        ("%F" + "." * (CHARACTERS_MAX - 1), "more than 100"),
    ],
)
def test_a_slip_in_a_format_is_refused(time_format, complaint):
    with pytest.raises(ValueError, match=complaint):
        compile_format(time_format)


@pytest.mark.parametrize(
    ("cell", "formats"),
    [
        ("2017-01-01 00.00", ["%Y-%m-%d %H.%M"]),
        ("20160101:0010", ["%Y%m%d:%H%M"]),
        ("11:06:06 9/6/2021", ["%H:%M:%S %d/%m/%Y", "%H:%M:%S %m/%d/%Y"]),
        ("13-01-2017 00 - 01", ["%d-%m-%Y %H - %H"]),
        ("13.01.2017 00:00 - 13.01.2017 01:00", ["%d.%m.%Y %H:%M - %d.%m.%Y %H:%M"]),
        ("2021:06:09 11:46:46.250+0200", ["%Y:%m:%d %H:%M:%S.%f%z"]),
        ("Mon Jul  1 12:00:00 CEST 2024", ["%a %b %d %H:%M:%S %Z %Y"]),
        ("July 1, 2024 at 09:05PM", ["%b %d, %Y at %I:%M%p"]),
        ("2020-02-30", []),
        ("30.02.2020", []),
        ("1. maj 2024 10:00", []),
        ("1. mär 12 10:00", []),
        ("yesterday", []),
        ("1" * 5000, []),
    ],
)
def test_the_formats_of_a_cell_are_suggested(cell, formats):
    assert suggested(cell) == formats


@pytest.mark.parametrize(
    ("content", "options"),
    [
        ("10h00 05_01_2026,21.5\n", {"time_format": "%Hh%M %d_%m_%Y"}),
        ("Site 7\nvalue,Uhr\n21.5,20260105:1000\n", {"time_format": "%Y%m%d:%H%M"}),
        ("Y,M,value,D,H\n2026,1,21.5,5,10\n", {"time_format": "%Y %m %d %H", "time_column": "Y+M+D+H"}),
        ("2026,5,21.5,10\n", {"time_format": "%Y %j %H", "time_column": "column 1+column 2+column 4"}),
        (
            "time,value\n2026-01-05 11.00,21.5\n",
            {"time_format": "%F %H.%M", "zone": parse_zone("Europe/Rome")},
        ),
    ],
)
def test_a_table_is_read_by_the_format(tmp_path, content, options):
    assert read(tmp_path, content, **options) == {("logger", "value"): ONE}


def test_a_row_in_a_known_form_must_have_the_stated_format_too(tmp_path):
    with pytest.raises(FileRefused, match=r"line 3.*is no time in the format '%Y-%d-%m'"):
        read(tmp_path, "time,t\n2026-05-01,1\n2026-01-06 10:00,2\n", time_format="%Y-%d-%m")
