"""Files as loggers and weather services write them: without a header, cut off, with dates in any order."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from appliance.tools.importer.refusal import FileRefused
from appliance.tools.importer.table import blocks, columns
from appliance.tools.importer.table.column_stats import ColumnStats, Example, TableStats
from appliance.tools.importer.table.columns import plan_columns
from appliance.tools.importer.table.layout import Layout
from appliance.tools.importer.table.options import ImportOptions
from appliance.tools.importer.table.time_plan import TimePlan
from appliance.tools.importer.table.zones import parse_zone
from appliance.tools.importer.units_of_measure import split_unit
from benchmarks.harness.cpu_stopwatch import CpuStopwatch
from tests.tools.importer.table.reading import NOW, ONE, ROW, TEN, read, read_with_report


@pytest.mark.parametrize(
    ("content", "metrics"),
    [
        (f"{TEN},21.5\n", ["value"]),
        ("05.01.2026;10:00;21,5\n", ["value"]),
        ("1767607200,21.5\n", ["value"]),
        (f"Logger 7\n{TEN},21.5,ok\n", ["value"]),
        ("21.5;2026.01.05 10:00;21.5\n", ["column 1", "column 3"]),
        (f",a,b\n{TEN},21.5,21.5\n", ["a", "b"]),
        (f"t,a,b\n{TEN},21.5\n", ["a"]),
        ("t,a\n1767607200000,21.5\n", ["a"]),
    ],
)
def test_a_file_needs_no_header_that_names_a_time(tmp_path: Path, content: str, metrics: list[str]) -> None:
    assert read(tmp_path, content) == {("logger", metric): ONE for metric in metrics}


def test_large_numbers_below_another_name_are_times_only_by_the_option(tmp_path: Path) -> None:
    content = "serial,t\n1767607200,21.5\n"
    with pytest.raises(FileRefused, match="--time serial"):
        read(tmp_path, content)
    assert read(tmp_path, content, time_column="serial") == {("logger", "t"): ONE}


def test_options_name_the_columns_of_a_file_without_a_header(tmp_path: Path) -> None:
    found = read(tmp_path, f"0,{TEN},hall,21.5\n", left_out=("column 1",), sensor_columns=("column 3",))
    assert found == {("hall", "value"): ONE}


@pytest.mark.parametrize(
    ("header", "first", "last"),
    [
        ("time,t,h", f"{TEN},21.5,40", "2026-01-05 10:10:00,-2.5e1,41"),
        ("Datum;Zeit;t;Wärme", "05.01.2026;10:00;21,5;1 °C", "05.01.2026;10:10;21,6;2 °C"),
        ('"time","t"', f'"{TEN}","21.5"', '"2026-01-05 10:10:00","21.6"'),
        ("t,time", "21.5,1767607200", "21.6,1767607800"),
        (
            "Timestamp;Local time;t",
            "1767607200;2026/01/05 11:00:00;21.5",
            "1767607800;2026/01/05 11:10:00;21.6",
        ),
        ("#", f"{TEN},21.5", "2026-01-05 10:10:00,21.6"),
    ],
)
@pytest.mark.parametrize("zeros", [b"", pytest.param(bytes(9), marks=pytest.mark.long)])
@pytest.mark.slow
def test_the_rows_before_a_cut_are_read_wherever_it_is(
    tmp_path: Path, header: str, first: str, last: str, zeros: bytes
) -> None:
    whole = read(tmp_path, f"{header}\n{first}\n")
    for length in range(len(last.encode())):
        found = read(tmp_path, f"{header}\n{first}\n".encode() + last.encode()[:length] + zeros)
        assert {name: readings[:1] for name, readings in found.items()} == whole, length


def test_only_a_last_line_without_a_line_end_is_left_out_with_a_note(tmp_path: Path) -> None:
    found, report = read_with_report(tmp_path, f"time,t\n{ROW}2026-01-0")
    assert found == {("logger", "t"): ONE}
    assert report.notes == ("the last line is cut off and skipped: '2026-01-0'",)
    assert read_with_report(tmp_path, f"time,t\n{ROW}2026-01-06,2")[1].row_count == 2
    for content in (f"time,t\n{ROW}2026-01-0\n", f"time,t\n{ROW}2026-01-0\n{TEN},1"):
        with pytest.raises(FileRefused, match="line 3"):
            read(tmp_path, content)


def test_readings_above_a_repeated_header_are_read(tmp_path: Path) -> None:
    assert len(read(tmp_path, f"time,t\n{ROW}time,t\n2026-01-06,1\n")["logger", "t"]) == 2


def test_a_damaged_time_of_day_does_not_move_all_rows_to_midnight(tmp_path: Path) -> None:
    with pytest.raises(FileRefused, match="line 3"):
        read(tmp_path, "Date,Time,t\n2026-01-05,10:00,1\n2026-01-06,10:,2\n")


def days(folder: Path, cells: tuple[str, ...], **options: Any) -> list[str]:
    found = read(folder, "time,t\n" + "".join(f"{cell},1\n" for cell in cells), **options)
    return [time[:10] for time, _ in found["logger", "t"]]


@pytest.mark.parametrize(
    ("cells", "order", "expected"),
    [
        (("04.08.21 23:45", "04.09.21 00:00"), "mdy", ["2021-04-08", "2021-04-09"]),
        (("04.08.2021 23:45", "04.09.2021 00:00"), "mdy", ["2021-04-08", "2021-04-09"]),
        (("04.12.21 23:45", "04.13.21 00:00"), "mdy", ["2021-04-12", "2021-04-13"]),
        (("21.04.08 23:45", "21.04.09 00:00"), "ymd", ["2021-04-08", "2021-04-09"]),
        (("21.04.08", "21.04.09"), "ymd", ["2021-04-08", "2021-04-09"]),
        (("24/03/14 23:50", "24/03/15 00:00"), "ymd", ["2024-03-14", "2024-03-15"]),
    ],
)
@pytest.mark.parametrize("block_characters", [1, 1000])
@pytest.mark.slow
def test_the_order_is_asked_for_where_another_one_brings_rows_much_closer(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    cells: tuple[str, ...],
    order: str,
    expected: list[str],
    block_characters: int,
) -> None:
    monkeypatch.setattr(blocks, "block_characters", lambda _: block_characters)
    with pytest.raises(FileRefused, match="--dates"):
        days(tmp_path, cells)
    assert days(tmp_path, cells, dates=order) == expected


@pytest.mark.parametrize(
    ("cells", "expected"),
    [
        (("04.08.21 10:00", "04.08.21 11:00"), ["2021-08-04", "2021-08-04"]),
        (("04.08.21 23:45", "05.08.21 00:00"), ["2021-08-04", "2021-08-05"]),
        (("14/03/24 23:50", "15/03/24 00:00"), ["2024-03-14", "2024-03-15"]),
        (("01.01.25", "01.02.25", "01.03.25"), ["2025-01-01", "2025-02-01", "2025-03-01"]),
        (("05.01.2025", "05.02.2025"), ["2025-01-05", "2025-02-05"]),
        (("31.12.23", "31.12.24"), ["2023-12-31", "2024-12-31"]),
    ],
)
def test_day_first_stays_the_default(tmp_path: Path, cells: tuple[str, ...], expected: list[str]) -> None:
    assert days(tmp_path, cells) == expected


def test_monthly_readings_get_a_note_about_the_order(tmp_path: Path) -> None:
    (note,) = read_with_report(tmp_path, "time,t\n01.01.25,1\n01.02.25,2\n")[1].notes
    assert "2025-01-01 and 2025-01-02 with --dates mdy" in note


def test_a_year_of_four_digits_is_no_day(tmp_path: Path) -> None:
    with pytest.raises(FileRefused, match="if dates are ymd"):
        days(tmp_path, ("04.08.0021",), dates="ymd")


@pytest.mark.parametrize(
    "content",
    [
        'Name;Long;Lat\n"Home";7.1;50.8\nTimestamp;"Timezone : Europe/Berlin";t\n'
        '1767607200;"2026/01/05 11:00:00";21.5\n',
        "Date,Time,epoch,t\n01/05/2026,05:00,1767607200000,21.5\n",
        "time,utc,t\n2026-01-05 15:45,2026-01-05 10:00,21.5\n",
        "time,recorded,t\n2026-01-05 11:00,2026-01-05T10:00Z,21.5\n",
        "Time (Europe/Berlin),t\n2026-01-05 11:00,21.5\n",
        pytest.param(f"time,boot time,t\n{TEN},1767600123,21.5\n", id="another time"),
        pytest.param(f"time,end time,t\n{TEN},1767610800,21.5\n", id="an hour later"),
        pytest.param(f"time (UTC+99),t\n{ROW}", id="no zone"),
    ],
)
def test_of_two_columns_with_the_same_times_the_one_without_ambiguity_wins(
    tmp_path: Path, content: str
) -> None:
    assert read(tmp_path, content) == {("logger", "t"): ONE}


def test_written_times_and_numbers_share_a_column(tmp_path: Path) -> None:
    content = "time,t\n2026-01-05 11:00,1\n1767607260,2\n1767607320000,3\n"
    found = read(tmp_path, content, zone=parse_zone("Europe/Rome"))["logger", "t"]
    assert [time[11:16] for time, _ in found] == ["10:00", "10:01", "10:02"]
    with pytest.raises(FileRefused, match="line 5, column time: '2026'"):
        read(tmp_path, f"{content}2026,4\n")


@pytest.mark.parametrize("year", [1893, 1949, 2026])
def test_the_hours_of_the_german_weather_service_are_read(tmp_path: Path, year: int) -> None:
    content = f"STATIONS_ID;MESS_DATUM;TT_TU;eor\n  1;{year}010100;  1.5;eor\n  1;{year}010101;-999;eor\n"
    assert read(tmp_path, content)["logger", "TT_TU"] == [(f"{year}-01-01 00:00:00", 1.5)]


@pytest.mark.parametrize(
    ("content", "options"),
    [
        (f"\ufeff\ufefft,time\n21.5,{TEN}\n", {}),
        (f"\ufefft,time\n21.5,{TEN}\n", {"encoding": "utf-8"}),
        (f'\ufeff"\ufefft",time\n21.5,{TEN}\n', {}),
        (f"\ufefft,time\n21.5,{TEN}\n" * 2, {}),
        (b"t,time\n\xef\xbb\xbft,time\n21.5,2026-01-05 10:00\n", {"encoding": "cp1252"}),
        (f"time, sensor, metric, value\n{TEN}, logger, t, 21.5\n", {}),
        (f"time,sensor,metric,value\n{TEN} , logger , t , 21.5\n", {}),
    ],
)
def test_byte_order_marks_and_padding_are_no_part_of_a_name(
    tmp_path: Path, content: str | bytes, options: dict[str, Any]
) -> None:
    assert read(tmp_path, content, **options) == {("logger", "t"): ONE}


def test_square_brackets_hold_a_unit_or_become_round(tmp_path: Path) -> None:
    assert split_unit("Radiation [W/m^2]") == ("Radiation", "W/m²")
    found = read(tmp_path, f"time,Radiation [W/m^2],t [hall],T [°C],T [°F],Sun (W/m^2)\n{TEN},1,2,3,4,5\n")
    assert [metric for _, metric in found] == ["Radiation", "t (hall)", "T (°C)", "T (°F)", "Sun (W/m^2)"]


@pytest.mark.parametrize("others", ["", "1767607200,1\n", ROW])
def test_a_time_of_endless_digits_is_refused(tmp_path: Path, others: str) -> None:
    with pytest.raises(FileRefused, match=r"line \d"):
        read(tmp_path, f"time,t\n{others}{'1' * 100_000},1\n")


def test_a_value_may_have_endless_zeros(tmp_path: Path) -> None:
    assert read(tmp_path, f"time,t\n{TEN},{'0' * 100_000}{2**60}\n") == {("logger", "t"): [(TEN, 2.0**60)]}


def test_short_rows_around_a_very_long_one_are_refused_before_they_are_filled(tmp_path: Path) -> None:
    with pytest.raises(FileRefused, match="line 2 has 5001 columns"):
        read(tmp_path, f"time{',t' * 5000}\n{TEN}{',1' * 5000}\n{ROW * 2000}")


def _names(count: int) -> str:
    return "".join(f",c{number}" for number in range(count))


def _rows(count: int, cell: Callable[[int], str]) -> str:
    return "".join(f"{1_767_607_200 + number},{cell(number)}\n" for number in range(count))


@pytest.mark.long
@pytest.mark.parametrize(
    "make",
    [
        pytest.param(lambda size: "a\n" * 3 * size + f"time,t\n{ROW}", id="short rows above"),
        pytest.param(lambda size: f"time{_names(size)}\n{_rows(5 * size, str)}", id="short rows"),
        pytest.param(lambda size: f"time,t\n{ROW}{_rows(10 * size, 'x{}'.format)}", id="bad cells"),
        pytest.param(lambda size: f"time,a{' ' * 20 * size}b\n{ROW}", id="long name"),
    ],
)
def test_ten_times_the_file_takes_far_less_than_a_hundred_times_the_work(
    tmp_path: Path, make: Callable[[int], str]
) -> None:
    def cpu_s(size: int) -> float:
        content = make(size)
        stopwatch = CpuStopwatch()
        assert read(tmp_path, content, skips_bad_cells=True)
        return stopwatch.lap_s()

    assert cpu_s(5000) < 30 * cpu_s(500) + 0.2


@pytest.mark.long
@pytest.mark.parametrize("name", ["t", "c{}", "host", "id"])
def test_planning_ten_times_the_columns_takes_far_less_than_a_hundred_times_the_work(name: str) -> None:
    def cpu_s(count: int) -> float:
        names = ("time", "first", *map(name.format, range(count)))
        stats = TableStats([ColumnStats({"0": Example("1", 2)})] * len(names), frozenset(), NOW)
        stopwatch = CpuStopwatch()
        assert plan_columns(Layout(",", names, 1, 1, 0), stats, TimePlan((0,)), ImportOptions()).values
        return stopwatch.lap_s()

    assert cpu_s(20_000) < 30 * cpu_s(2000) + 0.2


def test_the_set_of_key_columns_is_not_copied_for_each_column(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    class CountingSet(set[int]):
        copied_count = 0

        def __rsub__(self, keys: set[int]) -> set[int]:
            self.copied_count += len(keys)
            return keys.difference(self)

    varied = CountingSet()
    monkeypatch.setattr(columns, "_varied_numbers", lambda *_: varied)
    assert read(tmp_path, f"time,t{',host' * 50}\n{TEN},21.5{',pi' * 50}\n") == {("pi", "t"): ONE}
    assert varied.copied_count < 5 * 50


def test_the_gaps_of_the_german_weather_service_are_known_in_tables_of_periods(tmp_path: Path) -> None:
    content = "MESS_DATUM_BEGINN;MESS_DATUM_ENDE;N;t\n202601051000;202601051059;-999.0;21.5\n"
    assert read(tmp_path, content, time_column="MESS_DATUM_BEGINN") == {("logger", "t"): ONE}


@pytest.mark.parametrize(
    "content",
    [
        "MESS_DATUM;t\n2026010510:00;21.5\n",
        "# KNMI\n# STN,YYYYMMDD,   HH,    t\n  260,20260105,   10, 21.5\n",
        "time,t\n5 Jan 2026 10:00:00,21.5\n",
        "time,t\n05-JAN-26 10:00,21.5\n",
        'time,t\n"Mon, 05 Jan 2026 11:00:00 +0100",21.5\n',
        'Date,Time,t\n"January 5, 2026",10:00 AM,21.5\n',
        "timestamp,built,t\n1767607200,1 Mar 2020,21.5\n",
    ],
)
def test_hours_as_numbers_and_english_months_are_read(tmp_path: Path, content: str) -> None:
    assert read(tmp_path, content)["logger", "t"] == ONE


@pytest.mark.parametrize("header", ["", "time,t\n"])
def test_the_output_of_date_is_refused_with_a_remedy(tmp_path: Path, header: str) -> None:
    with pytest.raises(FileRefused, match=r"--time-format .%a %b %d %H:%M:%S %Z %Y. --timezone ZONE"):
        read(tmp_path, f"{header}Mon Jul  1 12:00:00 CEST 2024,45.1\n")
