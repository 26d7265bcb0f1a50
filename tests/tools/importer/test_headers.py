"""What stands around a header: readings, other tables, units, a second row of names, a zone."""

from __future__ import annotations

from pathlib import Path

import pytest

from appliance.tools.importer.refusal import FileRefused
from appliance.tools.importer.table import reader
from appliance.tools.importer.table.zones import parse_zone
from tests.tools.importer.table.reading import ONE, ROW, TEN, read, read_with_report

LATER = "2026-01-06 10:00,22\n"


@pytest.mark.parametrize("count", [1, 2, 200])
@pytest.mark.parametrize("form", ["2026-01-04 10:00:00.{:03},20\n", "1767000{:03},20\n"])
def test_readings_above_the_header_are_read(tmp_path: Path, count: int, form: str) -> None:
    rows = "".join(map(form.format, range(count)))
    found, report = read_with_report(tmp_path, f"Logger 7\n{rows}time,t\n{form.format(999)}")
    assert len(found["logger", "t"]) == count + 1
    assert report.notes == (f"the rows above the header in line {count + 2} are read as its columns",)


def test_numbers_for_times_above_written_ones_are_read(tmp_path: Path) -> None:
    assert len(read(tmp_path, f"1767000000,1\n1767000060,2\n{ROW}")["logger", "value"]) == 3


@pytest.mark.parametrize("count", [1, 2, 10])
@pytest.mark.parametrize(
    "second", [f"time,h,t\n{TEN},1,2", f"time,t,h,p\n{TEN},1,2,3", f"time,t\n{TEN},1", f"t,h,time\n1,2,{TEN}"]
)
def test_a_second_table_is_refused(tmp_path: Path, count: int, second: str) -> None:
    with pytest.raises(FileRefused, match=f"line {count + 2}: another table begins here"):
        read(tmp_path, "time,t,h\n" + f"{TEN},20,50\n" * count + f"{second}\n")


def test_readings_that_do_not_fit_the_header_below_them_are_refused(tmp_path: Path) -> None:
    with pytest.raises(FileRefused, match="line 3: another table begins here"):
        read(tmp_path, f"{ROW}{LATER}time,h,t\n{TEN},1,2\n")


@pytest.mark.parametrize(
    ("above", "is_noted"),
    [
        ("Start time,2026-01-01 10:00\nInterval,60\n", False),
        ("Exported,2026-01-01 10:00,7\n", False),
        ("Start date,Interval\n2026-01-01 10:00,60\n", True),
        ("2026-01-01,4711\n", True),
    ],
)
def test_a_description_with_a_time_is_no_reading(tmp_path: Path, above: str, is_noted: bool) -> None:
    found, report = read_with_report(tmp_path, f"{above}time,t\n{ROW}")
    assert (found, bool(report.notes)) == ({("logger", "t"): ONE}, is_noted)


@pytest.mark.parametrize(("name", "option"), [("Horodate", ""), ("Moment", "moment")])
def test_the_header_is_the_row_with_the_column_of_times(tmp_path: Path, name: str, option: str) -> None:
    content = f"PRM;Type;Date de debut;Unite\n1234;Courbe;01/01/2026;W\n{name};t\n{TEN};21.5\n"
    assert read(tmp_path, content, time_column=option) == {("logger", "t"): ONE}


@pytest.mark.parametrize(
    ("header", "metrics"),
    [
        ("TOA5,ST,CR1000X,1,OS,P,1,Min\nTIMESTAMP,AirT,SoilT\nTS,Deg C,Deg C\n,Avg,Avg", ["AirT", "SoilT"]),
        (
            "Mast 1\nTimestamp,Top,Low,Air\nTS,Metres/Second,Metres/Second,Celsius\n,Avg,Avg,Smp",
            ["Top", "Low", "Air"],
        ),
        ("TimeStamp,Top,Low\nts,ticks,", ["Top", "Low"]),
        ("timestamp,Air,Wind,Wind\nts,degC,m/s,m/s\n,Smp,Avg,Max", ["Air", "Wind Avg", "Wind Max"]),
        ("Time,Wind,Wind\n,Avg,Max\nTime,M/S,M/S", ["Wind Avg", "Wind Max"]),
        ("Date,Roof,Shed\nTime,KWH,Deg C", ["Roof", "Shed"]),
        ("time,air,soil\nutc,celsius,celsius", ["air", "soil"]),
        ("Date,Hall,Attic\nTime,Temp (°C),Hum (%)", ["Temp", "Hum"]),
        ("Time,Hall,Attic\nTime,t,h", ["t", "h"]),
        ("Time,Hall,Attic,Roof\nTime,t,t,wind", ["Hall t", "Attic t", "wind"]),
        (
            ",Hall,,Attic,\n,low,high,low,high\ntime,t,t,t,t",
            ["Hall low t", "Hall high t", "Attic low t", "Attic high t"],
        ),
        ("Logger,Roof\nts,t", ["t"]),
        ("time,air,soil\nUTC,°C,°C", ["air", "soil"]),
        (",Hi,Low,Out\ntime,Temp,Temp,Hum", ["Hi Temp", "Low Temp", "Out Hum"]),
        (",Hall,,Attic\ntime,t,h,t,h", ["Hall t", "Hall h", "Attic t", "Attic h"]),
        ("time,Hall,,Attic\n,t,h,t,h", ["Hall t", "Hall h", "Attic t", "Attic h"]),
        (",Temp,Hi\ntime,Out,Temp", ["Out", "Temp"]),
        ("Date of export,today,late\ntime,V,A", ["V", "A"]),
        ("0,1,2", ["1", "2"]),
        ("Station,Berlin,Mitte\ntime,t,t", ["t", "t 2"]),
    ],
)
def test_the_names_in_a_header_of_several_rows(tmp_path: Path, header: str, metrics: list[str]) -> None:
    found = read(tmp_path, f"{header}\n{TEN}{',21.5' * len(metrics)}\n")
    assert found == {("logger", metric): ONE for metric in metrics}


@pytest.mark.parametrize("word", ["Date", "Päivä", "日付"])
@pytest.mark.parametrize(
    ("header", "metrics"),
    [
        (
            "Downloaded 2026-03-01 09:00:00\n\n,Field,Field,Field\n{},Wind (m/s),Wind (m/s),Rain (mm)\n,,,\n,,quality,",
            ["Wind", "Wind (m/s) quality", "Rain"],
        ),
        ("{},Wind,Rain\n,m/s,mm", ["Wind", "Rain"]),
        ("{},Wind\n,m/s", ["Wind"]),
        ("{},Wind,Rain\nlocal,m/s,mm", ["Wind", "Rain"]),
        ("{},Air,Wind,Wind\n,°C,m/s,m/s\n,Smp,Avg,Max", ["Air", "Wind Avg", "Wind Max"]),
        (",Hall,,Attic\n{},t,h,t,h", ["Hall t", "Hall h", "Attic t", "Attic h"]),
        ("{},Hall,,Attic\n,t,h,t,h", ["Hall t", "Hall h", "Attic t", "Attic h"]),
        ("TOA5,St,CR1000,1,OS,P,1,T\n{},AirT,RH\nTS,Deg C,%\n,Avg,Smp", ["AirT", "RH"]),
        ("{},AirT\nTS,Deg C\n,Avg", ["AirT"]),
        (",Teho,Jännite\n,W,V", ["Teho", "Jännite"]),
        ("Station,Berlin\n{},t", ["t"]),
        ("Station,Berlin,Mitte\n\n{},t,h", ["t", "h"]),
        ("Station,Berlin,7\n{},t,h", ["t", "h"]),
        ("Station,Berlin\n,t", ["t"]),
        ("Station,Berlin,Mitte\n,t,h", ["Berlin t", "Mitte h"]),
        ("Station,Berlin\n,t,h", ["t", "h"]),
    ],
)
def test_a_header_gives_the_same_names_with_any_word_for_the_date(
    tmp_path: Path, word: str, header: str, metrics: list[str]
) -> None:
    content = f"{header.format(word)}\n{TEN}{',21.5' * len(metrics)}\n"
    assert read(tmp_path, content) == {("logger", metric): ONE for metric in metrics}


def test_two_rows_that_may_both_hold_the_names_are_joined(tmp_path: Path) -> None:
    content = f"Idő,Hőmérséklet,Pára\nÁtlag,átlag,max\n{TEN},21.5,21.5\n"
    assert read(tmp_path, content) == {("logger", "Hőmérséklet átlag"): ONE, ("logger", "Pára max"): ONE}


def test_a_header_with_an_unknown_word_for_the_date_may_be_repeated(tmp_path: Path) -> None:
    content = f"Päivä,Wind,Rain\n,m/s,mm\n{TEN},21.5,21.5\n" * 2
    assert read(tmp_path, content) == {("logger", "Wind"): ONE, ("logger", "Rain"): ONE}


@pytest.mark.parametrize(
    "header",
    [
        "latitude,utc_offset_seconds,timezone,timezone_abbreviation\n52.5,7200,Europe/Berlin,CEST\n\ntime,t",
        "# Time zone: Europe/Athens\ntime,t",
        "Timezone,UTC+2\ntime,t",
        "Site,TimeZone\nRoof,+02:00\ntime,t",
        "All times are in GMT+02:00\ntime,t",
        "time,t\nUTC+2,°C",
    ],
)
def test_a_zone_above_the_table_counts_unless_the_option_names_one(tmp_path: Path, header: str) -> None:
    content = f"{header}\n2026-01-05 12:00,21.5\n"
    assert read(tmp_path, content) == {("logger", "t"): ONE}
    assert read(tmp_path, content, zone=parse_zone("+01:00"))["logger", "t"][0][0] == "2026-01-05 11:00:00"


@pytest.mark.parametrize("above", ["Timezone: CEST", "Timezone,UTC+1\nTimezone,UTC+2"])
def test_an_unclear_zone_is_asked_for_if_the_times_need_it(tmp_path: Path, above: str) -> None:
    with pytest.raises(FileRefused, match="--timezone"):
        read(tmp_path, f"{above}\ntime,t\n{ROW}")
    assert read(tmp_path, f"{above}\ntime,t\n{TEN}Z,21.5\n") == {("logger", "t"): ONE}


@pytest.mark.parametrize("unit", ["°C", "Celsius"])
def test_an_abbreviation_in_the_row_of_units_is_not_skipped(tmp_path: Path, unit: str) -> None:
    with pytest.raises(FileRefused, match="line 2 states the time zone 'CET'"):
        read(tmp_path, f"time,t\nCET,{unit}\n{ROW}")


def test_a_first_reading_with_its_unit_is_no_row_of_units(tmp_path: Path) -> None:
    assert read(tmp_path, f"time,t,unit,zone\n{TEN},21.5,°C,UTC\n") == {("logger", "t"): ONE}


@pytest.mark.slow
def test_empty_lines_may_follow_the_header(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    content = "time,t" + "\n" * 150_000 + ROW
    assert read(tmp_path, content) == {("logger", "t"): ONE}
    monkeypatch.setattr(reader, "HEAD_EMPTY_LINES_MAX", 1000)
    with pytest.raises(FileRefused, match="more than 1000 empty lines"):
        read(tmp_path, content)


TITLES = (
    "Title,Metering data,\nMeter,12345678,\nStart Date,03/30/2024,\nInterval,15\nEnd Date,03/31/2024,\n,,\n"
)


@pytest.mark.parametrize("header", ["time,value\n", "Moment,value\n", ""])
@pytest.mark.parametrize(
    "titles", [TITLES, "From,2026-01-01,To,2026-01-31\n", "Export date,2026-01-31 10:00\n"]
)
def test_titles_with_dates_are_no_table(tmp_path: Path, titles: str, header: str) -> None:
    assert read(tmp_path, f"{titles}{header}{ROW}") == {("logger", "value"): ONE}


@pytest.mark.parametrize("titles", [TITLES, "Export date,2026-01-31 10:00\nVersion,4\n"])
def test_unreadable_times_are_blamed_and_not_the_titles(tmp_path: Path, titles: str) -> None:
    with pytest.raises(FileRefused, match="26 10h00"):
        read(tmp_path, f"{titles}Time period,t\n5.1.26 10h00,21.5\n")


def test_a_clock_of_twelve_hours_may_have_a_point(tmp_path: Path) -> None:
    assert read(tmp_path, "time,t\n01/25/2026 01.30 PM,1\n") == {
        ("logger", "t"): [("2026-01-25 13:30:00", 1)]
    }


@pytest.mark.parametrize(
    "row", ["13/02/21   0:10    8.2    99", "13.02.21 0:10 8,2", "1767607200 8.2", "| 2021-02-13 | 8.2 |"]
)
def test_columns_that_are_aligned_are_refused_with_that_cause(tmp_path: Path, row: str) -> None:
    with pytest.raises(FileRefused, match=r"line 4: .*\nSpaces and bars do not separate columns"):
        read(tmp_path, f"     Temp\n Date  Time  Out\n-------\n{row}\n")


@pytest.mark.parametrize(
    ("row", "options"),
    [
        ("202601051000,21.5", {"time_unit": "digits"}),
        ("46027.416666667,21.5", {"time_unit": "excel-days"}),
        ("21.5,1767607200", {"time_column": "column 2"}),
    ],
)
def test_the_options_for_times_apply_without_a_header(
    tmp_path: Path, row: str, options: dict[str, str]
) -> None:
    with pytest.raises(FileRefused, match=r"--time-unit (digits|excel-days)|--time 'column 2'"):
        read(tmp_path, f"{row}\n")
    assert read(tmp_path, f"{row}\n", **options) == {("logger", "value"): ONE}


@pytest.mark.parametrize("header", [",,t\nDate,Time,[°C]", "Date,Time,t\nyyyy-mm-dd,hh:mm,°C"])
def test_a_row_of_units_may_have_a_date_and_a_time_of_day(tmp_path: Path, header: str) -> None:
    assert read(tmp_path, f"{header}\n2026-01-05,10:00,21.5\n") == {("logger", "t"): ONE}


def test_a_time_of_day_apart_from_its_date_is_no_sensor(tmp_path: Path) -> None:
    content = "date,t,clock\n2026-01-05,1,10:00\n2026-01-05,2,11:00\n"
    with pytest.raises(FileRefused, match=r"--time date\+clock"):
        read(tmp_path, content)
    assert len(read(tmp_path, content, time_column="DATE+clock")["logger", "t"]) == 2


def test_the_end_of_a_period_is_blamed_last(tmp_path: Path) -> None:
    content = f"time,until,kind,t\n{TEN},10:15,in,1\n{TEN},10:30,out,2\n"
    with pytest.raises(FileRefused, match="--sensor-column kind"):
        read(tmp_path, content)


@pytest.mark.parametrize(
    ("header", "metrics"),
    [
        ("time,P [1],P [1]\nEurope/Athens (+03:00),Flow,Time to go\n,l/h,h", ["P (1) Flow", "P (1) Time to go"]),
        ("time,Hall,Hall\nEurope/Athens,t,rh", ["Hall t", "Hall rh"]),
        ("time,t,rh\nEurope/Athens,°C,%", ["t", "rh"]),
    ],
)  # fmt: skip
def test_a_zone_below_the_name_of_the_times_counts(tmp_path: Path, header: str, metrics: list[str]) -> None:
    found = read(tmp_path, f"{header}\n2026-01-05 12:00,21.5,21.5\n")
    assert found == {("logger", metric): ONE for metric in metrics}


def test_an_unknown_row_of_the_header_is_not_called_bad(tmp_path: Path) -> None:
    with pytest.raises(FileRefused, match=r"line 2.* belongs to the header") as refusal:
        read(tmp_path, f"time,Hall\nCEST,warmth\n{ROW}")
    assert "--skip-bad" not in str(refusal.value)
    with pytest.raises(FileRefused, match=r"(?s)line 3.*--skip-bad"):
        read(tmp_path, f"time,Hall\n{ROW}sensor,failed\n")


def test_numbered_columns_are_no_reading_in_the_unit_of_the_option(tmp_path: Path) -> None:
    assert read(tmp_path, "0,1\n1767607200,21.5\n", time_unit="s", time_column="0") == {("logger", "1"): ONE}
