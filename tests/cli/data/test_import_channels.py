"""A second table keeps its times, and a column of notes neither moves a reading nor refuses a file."""

from datetime import date, timedelta
from itertools import zip_longest

import pytest
from click.testing import CliRunner

from appliance.cli.data.importing.command import import_files
from appliance.tools.importer.refusal import FileRefused
from appliance.tools.importer.table import blocks

A, B, SUN = "2024-01-01 10:00", "2024-01-01 11:00", "2023-12-31 07:00"


def dry_run(folder, *files, flags=()):
    """Return the output, and its line about the series `b`."""
    paths = [folder / f"{number}.csv" for number in range(len(files))]
    for path, lines in zip(paths, files, strict=True):
        path.write_text("\n".join((*lines, "")))
    words = [*map(str, paths), "--sensor=s", "--dry-run", "-e", f"unix:{folder}/none", *flags]
    result = CliRunner().invoke(import_files, words, catch_exceptions=False)
    assert result.exit_code == 0, result.output
    return result.output, next(
        one for one in result.output.splitlines() if one.replace(":", "").split()[:2] == ["s", "b"]
    )


@pytest.mark.parametrize(
    ("header", "between", "flags"),
    [
        ("Time,a,,Sunrise,b", f",{SUN}", ()),
        ("Time,a,,Sunrise,b", f",{SUN}", ("--keep-last",)),
        ("Date,a,Max,Date,b", f"9,{SUN}", ("--time=Date",)),
        ("timestamp,a,timestamp2,b", SUN, ()),
        ("timestamp,a,timestamp2,b", "1700000000", ("--time=timestamp",)),
        ("time,a,time 2,b", "02/03/2023", ()),
    ],
)
@pytest.mark.parametrize("is_split", [False, True])
def test_repeating_or_doubtful_times_are_notes(tmp_path, header, between, flags, is_split):
    rows = [f"{A},1,{between},2", f"{B},3,{between},4"]
    files = [[header, row] for row in rows] if is_split else [[header, *rows]]
    output, series = dry_run(tmp_path, *files, flags=flags)
    assert "no reading gets them" in output
    assert "10:00" in series
    assert "11:00" in series


def test_a_channel_beside_a_note_keeps_its_times(tmp_path):
    rows = [f"{A},1,{SUN},2,2020-01-01 10:00,5", f"{B},3,{SUN},4,2020-01-02 10:00,6"]
    output, series = dry_run(tmp_path, ["time,a,time 2,c,time 3,b", *rows])
    assert "'time 2' repeat" in output
    assert "2020-01-02" in series


@pytest.mark.parametrize(("first_count", "second_count"), [(101, 101), (2, 5)])
def test_a_table_with_a_slip_keeps_its_times(tmp_path, first_count, second_count):
    firsts = [f"{1704103200 + n},1" if n < first_count else "," for n in range(second_count)]
    rows = [f"{first},{1577872800 + max(n, 1)},{n}" for n, first in enumerate(firsts)]
    output, series = dry_run(tmp_path, ["time,a,time 2,b", *rows])
    assert "1 reading is skipped" in output
    assert "2020-01-01" in series


def days(month, *numbers):
    return [f"{month}-{number:02}" for number in numbers]


def beside(header, firsts, seconds):
    """Return the lines of two tables, whose readings count their rows."""
    gap = "," if ",," in header else ""
    tables = (
        [f"{one},{row}" if one else "," for row, one in enumerate(times)] for times in (firsts, seconds)
    )
    return [header, *(f"{left},{gap}{right}" for left, right in zip_longest(*tables, fillvalue=","))]


WEEK = days("2024-03", 1, 2, 3, 4, 5)


@pytest.fixture(params=[40, 1000])
def _any_blocks(request, monkeypatch):
    monkeypatch.setattr(blocks, "block_characters", lambda _: request.param)


@pytest.mark.usefixtures("_any_blocks")
@pytest.mark.parametrize(
    ("header", "seconds", "last"),
    [
        ("time,a,Read on,b", days("2020-01", 1, 8, 15, 22, 29), "2020-01-29"),
        ("time,a,Read on,b", days("2020-01", 29, 22, 15, 8, 1), "2020-01-29"),
        ("time,a,Read on,b", days("2024-03", 2, 3, 4), "2024-03-04"),
        ("time,a,Read on,b", days("2024-03", 2, 3, 4, 5, 6, 7), "2024-03-07"),
        ("time,a,Read at,b", days("2024-03", 11, 12, 13, 14, 15), "2024-03-15"),
        ("time,a,Measured at,b", [f"{day} 00:30" for day in WEEK], "2024-03-05T00:30"),
        ("time,a,Odczyt,b", [f"2024-03-1{day} 00:30" for day in range(1, 7)], "2024-03-16"),
        ("time,a,b date,b", days("2020-01", 1, 2, 3, 4, 5), "2020-01-05"),
        ("time,a,Datum,b", days("2020-01", 1, 2, 3, 4, 5), "2020-01-05"),
        ("time,a,Read on,b", days("2020-01", 1, 8, 8, 22, 29), "2020-01-29"),
        ("time,a,time 2,b", days("2024-03", 2, 3, 3, 5, 6), "2024-03-06"),
        ("time,a,,Read on,b", days("2020-01", 1, 1, 1, 2, 2), "2020-01-02"),
        ("time,a,time 2,b", [f"03/0{day}/2024 10:00" for day in range(1, 6)], "2024-03-05T10"),
    ],
)
def test_a_second_table_keeps_its_times(tmp_path, header, seconds, last):
    _, series = dry_run(tmp_path, beside(header, WEEK, seconds), flags=["--time=time"])
    assert f"to {last}" in series


@pytest.mark.usefixtures("_any_blocks")
@pytest.mark.parametrize(
    ("name", "seconds"),
    [
        ("Time of max", [f"{day} 1{hour}:00" for hour, day in enumerate(WEEK)]),
        ("End", [f"{day} 10:00" for day in WEEK[:-1]]),
        ("Last strike", ["2024-03-01 10:00", "", "2024-03-03 10:00"]),
        ("Read at", [f"{day} 10:00" for day in WEEK[:-1]]),
        ("Device clock", [f"2000-01-0{day} 10:00:0{day}" for day in range(1, 6)]),
        ("Due", days("2024-03", 15, 16, 17, 18, 19)),
        ("Best before", days("2025-03", 1, 3, 4, 8, 9)),
        ("Analysed", [f"2024-03-{day} 09:{day}" for day in (10, 11, 13, 14, 17)]),
        ("Device clock", days("2000-01", 1, 2, 3)),
        ("Time of b", [f"{day} 1{hour}:10" for hour, day in enumerate(WEEK[:3])]),
        ("Record", [f"{year}-03-01" for year in (1990, 1985, 2003, 1999, 2010)]),
        ("Next service", days("2024-09", 1, 1, 1, 1, 20)),
    ],
)
def test_a_note_about_each_row_moves_no_reading(tmp_path, name, seconds):
    _, series = dry_run(tmp_path, beside(f"time,a,{name},b", WEEK, seconds), flags=["--time=time"])
    assert "2024-03-01T00:00:00Z to" in series


@pytest.mark.parametrize("header", ["time,a,time 2,b", "time,a,,Read on,b"])
def test_the_doubtful_dates_of_a_second_table_need_their_order(tmp_path, header):
    lines = beside(header, WEEK, [f"02/{one:02}/2020" for one in (1, 3, 5, 8, 11)])
    with pytest.raises(FileRefused, match="--dates mdy"):
        dry_run(tmp_path, lines)
    assert "to 2020-02-11" in dry_run(tmp_path, lines, flags=["--dates=mdy"])[1]


@pytest.mark.parametrize(
    ("form", "flag"), [("2024030{}12", "--time-unit=digits"), ("03/0{}/2024", "--time-format=%m/%d/%Y")]
)
def test_a_note_is_compared_with_the_times_as_the_options_read_them(tmp_path, form, flag):
    notes = [f"{day} 1{2 * hour}:30" for hour, day in enumerate(WEEK)]
    lines = beside("time,a,max at,b", [form.format(day) for day in range(1, 6)], notes)
    assert ":30" not in dry_run(tmp_path, lines, flags=["--time=time", flag])[1]


@pytest.mark.parametrize("end", [["2024-03-06,,,", "2024-03-07,,,"], [",9,2024-03-02 10:30,1"]])
def test_dates_filled_in_ahead_and_totals_end_no_table(tmp_path, end):
    lines = beside("time,a,max at,b", WEEK, [f"{day} 10:30" for day in WEEK])
    assert ":30" not in dry_run(tmp_path, lines + end)[1]


def test_doubtful_dates_refuse_no_file_whose_header_shows_one_table(tmp_path):
    lines = beside("time,a,Read on,b", WEEK, [f"02/{one:02}/2020" for one in (1, 3, 5, 8, 11)])
    assert "--dates decides that" in dry_run(tmp_path, lines)[0]
    assert "to 2020-02-11" in dry_run(tmp_path, lines, flags=["--dates=mdy"])[1]


@pytest.mark.parametrize("last", [WEEK[-1], "2020-04-99"])
def test_a_column_that_repeats_the_date_of_each_row_takes_no_time_of_day_away(tmp_path, last):
    lines = beside("time,a,Reading date,b", [f"{day} 14:30" for day in WEEK], [*WEEK[:-1], last])
    assert "T14:30" in dry_run(tmp_path, lines, flags=["--time=time"])[1]


@pytest.mark.parametrize("time_of_day", ["", " 14:30"])
@pytest.mark.parametrize("own_count", [134, 164])
def test_a_table_that_begins_with_the_same_dates_keeps_its_later_ones(tmp_path, time_of_day, own_count):
    days = [str(date(2020, 1, 1) + timedelta(one)) for one in range(164)]
    own = [day + time_of_day for day in days[:own_count]]
    lines = beside("time,a,Reading date,b", own, days[:84] + days[114:])
    assert f"to {days[-1]}" in dry_run(tmp_path, lines, flags=["--time=time"])[1]
