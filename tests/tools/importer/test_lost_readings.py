"""Rows that share a series and a time: devices with numbers, the repeated hour of autumn, and several units."""

from __future__ import annotations

from datetime import datetime, timedelta
from pathlib import Path

import pytest

from appliance.tools.importer.refusal import FileRefused
from appliance.tools.importer.table import blocks
from appliance.tools.importer.table.zones import parse_zone
from tests.tools.importer.table.reading import TEN, read, read_with_report

ROME = parse_zone("Europe/Rome")


def table(name: str, cells: str, minutes: str) -> str:
    rows = zip(cells.split(), minutes.split(), strict=True)
    return f"{name},time,t\n" + "".join(
        f"{cell},2026-01-05 10:{minute:0>2},{n}.5\n" for n, (cell, minute) in enumerate(rows)
    )


@pytest.mark.parametrize("name", ["DeviceRowID", "Sensor No.", "sensor_no", "idx", "id"])
@pytest.mark.parametrize(
    ("cells", "minutes"),
    [
        ("2 3 2 3", "0 0 5 5"),
        ("2 3 2 3", "0 1 5 6"),
        ("2 2 3 3", "0 5 1 6"),
        ("a b a b", "6 5 1 0"),
        ("1234567.25 7654321.5 " * 2, "0 1 5 6"),
    ],
)
@pytest.mark.slow
def test_devices_that_ran_at_the_same_time_need_an_option(
    tmp_path: Path, name: str, cells: str, minutes: str
) -> None:
    content = table(name, cells, minutes)
    with pytest.raises(FileRefused, match=f"--sensor-column '?{name}"):
        read(tmp_path, content)
    found = read(tmp_path, content, sensor_columns=(name,))
    assert {key: len(rows) for key, rows in found.items()} == {(cell, "t"): 2 for cell in cells.split()}


@pytest.mark.parametrize(
    ("name", "cells"),
    [
        pytest.param("DeviceRowID", "2 2 3 3", id="a replaced device"),
        pytest.param("Channel", "0.5 0.6 0.5 0.6", id="decimals"),
        pytest.param("SENSOR_NO", "0.5 0.6 0.5 0.6", id="nitric oxide in capitals"),
        pytest.param("Meter Number", "0.5 0.6 0.5 0.6", id="decimals below the name of a number"),
        pytest.param("weather_id", "800 801 800 801", id="a measurement"),
        pytest.param("id", " ".join(map(str, [*range(20), *range(20)])), id="row numbers that start again"),
    ],
)
def test_other_numbers_do_not_split_a_table(tmp_path: Path, name: str, cells: str) -> None:
    minutes = range(len(cells.split()))
    found, report = read_with_report(tmp_path, table(name, cells, " ".join(map(str, minutes))))
    assert len(found["logger", "t"]) == len(minutes)
    assert "--sensor-column" not in "".join(report.notes)


def test_devices_are_noticed_across_blocks(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(blocks, "block_characters", lambda _: 1)
    with pytest.raises(FileRefused, match="has '2' and '3' during the same time"):
        read(tmp_path, table("idx", "2 2 3 3", "0 5 1 6"))


@pytest.mark.parametrize("name", ["Channel", "Model", "Sensor NO", "sensor_no", "Inverter", "address"])
def test_numbers_that_may_be_readings_get_a_warning(tmp_path: Path, name: str) -> None:
    content = table(f"{name},sensor_no2", "3,9 4,9 3,9 4,9", "0 1 2 3")
    found, report = read_with_report(tmp_path, content)
    assert [value for _, value in found["logger", name]] == [3, 4, 3, 4]
    assert f"warning: column '{name}' has '3' and '4'" in "".join(report.notes)


def test_changing_models_get_a_warning(tmp_path: Path) -> None:
    found, report = read_with_report(tmp_path, table("model", "icon gfs icon", "0 1 2"))
    assert len(found["logger", "t"]) == 3
    assert "warning: column 'model' has 'icon' and 'gfs'" in "".join(report.notes)


def test_channels_with_letters_need_an_option(tmp_path: Path) -> None:
    with pytest.raises(FileRefused, match="--sensor-column channel"):
        read(tmp_path, table("channel", "A B A B", "0 1 2 3"))


def test_weather_codes_get_a_warning_unless_they_share_a_time(tmp_path: Path) -> None:
    found, report = read_with_report(tmp_path, table("id", "800 500 800 500", "0 5 10 15"))
    assert {key: len(rows) for key, rows in found.items()} == {("logger", "t"): 4}
    assert "warning: column 'id' has '800' and '500'" in "".join(report.notes)
    for cells, minutes in (("800 500 800 500", "0 0 5 5"), ("800 805 800 805", "0 5 10 15")):
        with pytest.raises(FileRefused, match="--sensor-column id"):
            read(tmp_path, table("id", cells, minutes))


def autumn(rows: str, names: str = "t") -> str:
    return f"time,{names}\n" + "".join(f"2025-10-26 {row}\n" for row in rows.split())


@pytest.mark.parametrize("block_characters", [1, 1 << 20])
@pytest.mark.parametrize("step", [1, -1])
@pytest.mark.parametrize(
    "rows",
    ["01:30,1 02:00,2 02:00,4 02:30,3 02:30,5 03:00,6", "01:30,1 02:00,2 02:30,3 02:00,4 02:30,5 03:00,6"],
)
def test_both_passes_of_the_repeated_hour_are_kept(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, rows: str, step: int, block_characters: int
) -> None:
    monkeypatch.setattr(blocks, "block_characters", lambda _: block_characters)
    found, report = read_with_report(tmp_path, autumn(" ".join(rows.split()[::step])), zone=ROME)
    assert [value for _, value in found["logger", "t"]] == [1, 2, 3, 4, 5, 6]
    assert bool(report.notes) == (rows.split() == sorted(rows.split()))


@pytest.mark.parametrize(
    ("rows", "times"),
    [
        ("01:30,1 02:00,2 02:00,2 02:30,3 02:00,4 02:30,5", "23:30 00:00 00:30 01:00 01:30"),
        ("01:45,1 02:00,2 02:00,2 02:15,3 02:30,4 02:45,5", "23:45 00:00 00:15 00:30 00:45"),
        ("01:30,1 01:30,1 02:00,2 02:00,2 02:30,3 02:30,3", "23:30 00:00 00:30"),
    ],
)
def test_a_copy_of_a_row_is_no_second_pass(tmp_path: Path, rows: str, times: str) -> None:
    assert [
        time[11:16] for time, _ in read(tmp_path, autumn(rows), zone=ROME)["logger", "t"]
    ] == times.split()


@pytest.mark.parametrize("block_characters", [1, 1 << 20])
@pytest.mark.parametrize(
    ("rows", "t", "h"),
    [
        ("02:00,1, 02:00,,2 02:30,1, 02:30,,2 03:00,1,", "01:00 01:30 02:00", "01:00 01:30"),
        ("01:50,1, 02:00,1, 02:00,,2 02:10,1,", "23:50 00:00 00:10", "00:00"),
        ("02:00,1, 02:00,3, 02:00,,2 02:00,,4 02:30,,2", "00:00 01:00", "00:00 00:30 01:00"),
        ("01:30,1,2 02:00,, 02:00,3,4 02:30,1,2 02:30,3,", "23:30 00:30 01:00 01:30", "23:30 00:30 01:00"),
    ],
    ids=["begins in the hour", "one time has two rows", "both passes", "gaps"],
)
def test_rows_that_fill_different_columns_are_no_two_passes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, rows: str, t: str, h: str, block_characters: int
) -> None:
    monkeypatch.setattr(blocks, "block_characters", lambda _: block_characters)
    found = read(tmp_path, autumn(rows, "t,h"), zone=ROME)
    assert [[time[11:16] for time, _ in found["logger", name]] for name in "th"] == [t.split(), h.split()]


def test_hourly_rows_with_gaps_are_two_passes_with_a_note(tmp_path: Path) -> None:
    found, report = read_with_report(tmp_path, autumn("01:00,1,2 02:00,1, 02:00,,2", "t,h"), zone=ROME)
    assert found["logger", "h"][-1] == ("2025-10-26 01:00:00", 2)
    assert "taken in their order" in "".join(report.notes)


def test_hourly_rows_of_one_column_each_keep_both_passes(tmp_path: Path) -> None:
    found = read(tmp_path, autumn("01:00,1, 01:00,,1 02:00,2, 02:00,,2 02:00,3, 02:00,,3", "t,h"), zone=ROME)
    assert found["logger", "h"] == found["logger", "t"]
    assert [value for _, value in found["logger", "h"]] == [1, 2, 3]


@pytest.mark.parametrize("name", ["Unit", "Jednotka"])
@pytest.mark.parametrize("second", [TEN, "2026-01-06 10:00:00"])
def test_rows_in_two_units_become_a_series_each(tmp_path: Path, name: str, second: str) -> None:
    content = f"time,Volume,{name}\n{TEN},0.25,m³\n{second},2.81,kWh\n"
    with pytest.raises(FileRefused, match=f"(?s)tells 'm³' from 'kWh'.*--sensor-column '?{name}"):
        read(tmp_path, content)
    found = read(tmp_path, content, sensor_columns=(name,))
    assert found == {("m³", "Volume"): [(TEN, 0.25)], ("kWh", "Volume"): [(second, 2.81)]}


def test_the_number_of_a_sensor_may_have_a_point(tmp_path: Path) -> None:
    with pytest.raises(FileRefused, match="--sensor-column SensorId"):
        read(tmp_path, table("SensorId", "1.1 1.2 1.1 1.2", "0 1 5 6"))


def hourly(*days: tuple[str, range]) -> str:
    return "day,hour,t\n" + "".join(f"{day},{hour},1\n" for day, hours in days for hour in hours)


@pytest.mark.parametrize(
    ("content", "first"),
    [
        (hourly(("2024-10-27", range(1, 26)), ("2024-10-28", range(1, 25))), "2024-10-26 23:00"),
        (hourly(("2024-03-31", range(1, 24)), ("2024-04-01", range(1, 25))), "2024-03-31 00:00"),
    ],
    ids=["autumn", "spring"],
)
def test_hours_that_count_from_midnight_need_their_option(tmp_path: Path, content: str, first: str) -> None:
    with pytest.raises(FileRefused, match="--count-hours"):
        read(tmp_path, content, time_column="day+hour", zone=ROME, skips_bad_cells=True)
    found = read(tmp_path, content, time_column="day+hour", zone=ROME, counts_hours=True)
    hours = range(content.count("\n") - 1)
    assert found["logger", "t"] == [
        (str(datetime.fromisoformat(first) + timedelta(hours=n)), 1) for n in hours
    ]


@pytest.mark.parametrize(("day", "hour"), [("2024-03-31", 24), ("2024-06-01", 25), ("2024-10-27", 26)])
def test_a_counted_hour_lies_within_its_day(tmp_path: Path, day: str, hour: int) -> None:
    with pytest.raises(FileRefused, match=f"{day} {hour}' is no whole hour of that day"):
        read(
            tmp_path, hourly((day, range(1, hour + 1))), time_column="day+hour", zone=ROME, counts_hours=True
        )


@pytest.mark.parametrize("hours", [range(24), range(1, 25)])
def test_a_device_in_winter_time_is_told_the_offset_of_its_zone(tmp_path: Path, hours: range) -> None:
    with pytest.raises(FileRefused, match="--timezone -05:00"):
        read(
            tmp_path,
            hourly(("2024-03-10", hours)),
            time_column="day+hour",
            zone=parse_zone("America/New_York"),
        )


@pytest.mark.parametrize(
    ("name", "first", "second"),
    [
        ("unit", "", "°C"),
        ("Einheit", "-", "°C"),
        ("Einheit", "m3", "m³"),
        ("Einheit", "KWH", "kWh"),
        ("Province", "MB", "ON"),
        ("Unit status", "A", "B"),
    ],
)
def test_other_texts_are_no_change_of_the_unit(tmp_path: Path, name: str, first: str, second: str) -> None:
    assert len(read(tmp_path, f"time,t,{name}\n2026-01-04,1,{first}\n{TEN},2,{second}\n")["logger", "t"]) == 2


@pytest.mark.parametrize(("first", "second"), [("mW", "MW"), ("kWh", "GJ")])
def test_a_change_to_a_similar_or_unknown_unit_is_refused(tmp_path: Path, first: str, second: str) -> None:
    with pytest.raises(FileRefused, match=f"tells '{first}' from '{second}'"):
        read(tmp_path, f"time,t,Einheit\n2026-01-04,1,{first}\n{TEN},2,{second}\n")


@pytest.mark.parametrize("row", [",14 days,3", ",2,3", ",24h,°C", ",10:10,"])
def test_a_row_without_a_date_may_be_no_reading(tmp_path: Path, row: str) -> None:
    assert read(tmp_path, f"Date,Time,t\n2026-01-05,10:00,1\n{row}\n") == {("logger", "t"): [(TEN, 1)]}


def test_a_time_of_day_without_its_date_is_refused(tmp_path: Path) -> None:
    content = "Date,Time,t\n2026-01-05,10:00,1\n,10:10,2\n"
    with pytest.raises(FileRefused, match="line 3: the row has the time of day '10:10' and no date"):
        read(tmp_path, content)
    assert read(tmp_path, content, skips_bad_cells=True) == {("logger", "t"): [(TEN, 1)]}


def test_a_number_without_a_date_is_refused_only_if_it_may_be_an_hour(tmp_path: Path) -> None:
    with pytest.raises(FileRefused, match="line 3: the row has the time of day '25' and no date"):
        read(tmp_path, "day,hour,t\n2026-01-05,10,1\n,25,2\n", time_column="day+hour")
    found, report = read_with_report(tmp_path, "day,hour,t\n2026-01-05,10,1\n,26,2\n", time_column="day+hour")
    assert found == {("logger", "t"): [(TEN, 1)]}
    assert "1 row has numbers and no time" in "".join(report.notes)


def test_numbers_without_a_time_are_named(tmp_path: Path) -> None:
    _, report = read_with_report(tmp_path, f"time,t\n,°C\n{TEN},1\n,2\n,3\n")
    assert report.notes == ("warning: 2 rows have numbers and no time, the first in line 4, and are skipped",)


@pytest.mark.parametrize(
    ("content", "is_warned"),
    [
        ("Date,Time,t\n2026-01-30,10:00,1\n2026-01-30,,3\n", True),
        ("Time,t\n2026-01-30 10:00,1\n2026-01-30,3\n", True),
        ("Time,t\n2026-01-29,1\n2026-01-30,3\n", False),
        ("Date,Time,t\n2026-01-29,10:00,1\n2026-01-30,00:00,3\n", False),
    ],
)
def test_a_bare_date_among_clock_times_gets_a_warning(tmp_path: Path, content: str, is_warned: bool) -> None:
    found, report = read_with_report(tmp_path, content)
    assert ("2026-01-30 00:00:00", 3) in found["logger", "t"]
    assert ("warning: line 3 has a date and no time of day" in "".join(report.notes)) == is_warned


def test_a_row_of_units_must_not_change(tmp_path: Path) -> None:
    content = f"time,t,h\n,°C,%\n{TEN},20,50\ntime,t,h\n,°F,%\n2026-01-05 11:00,70,50\n"
    with pytest.raises(FileRefused, match="line 5: the unit of column 't' changes from °C to °F"):
        read(tmp_path, content)
    assert len(read(tmp_path, content, left_out=("t",))["logger", "h"]) == 2


@pytest.mark.parametrize(
    ("name", "encoding", "line"),
    [
        ("Zużycie", "cp1250", 2),
        ("Мощность", "cp1251", 2),
        ("Wärme", "cp1252", 2),
        ("Мощность", "utf-16-le", 1),
        ("Zużycie", "utf-16-be", 1),
    ],
)
def test_another_encoding_than_utf_8_must_be_named(
    tmp_path: Path, name: str, encoding: str, line: int
) -> None:
    content = f"Report\ntime,{name}\n{TEN},1\n".encode(encoding)
    with pytest.raises(FileRefused, match=f"line {line} .*--encoding"):
        read_with_report(tmp_path, content)
    assert read_with_report(tmp_path, content, encoding=encoding)[0] == {("logger", name): [(TEN, 1)]}


@pytest.mark.parametrize("named", ["", "cp1252"])
@pytest.mark.parametrize("encoding", ["utf-8", "utf-16-le", "utf-16-be", "utf-32-le", "utf-32-be"])
def test_a_byte_order_mark_settles_the_encoding(tmp_path: Path, encoding: str, named: str) -> None:
    content = f"\ufefftime\tWärme\r\n{TEN}\t1\r\n".encode(encoding)
    found, report = read_with_report(tmp_path, content, encoding=named)
    assert found == {("logger", "Wärme"): [(TEN, 1)]}
    assert report.encoding.startswith(encoding[:6])


def test_a_line_that_contradicts_the_byte_order_mark_is_named(tmp_path: Path) -> None:
    content = f"\ufefftime,t,note\n{TEN},1,\ud800x\n".encode("utf-16-le", "surrogatepass")
    with pytest.raises(FileRefused, match="line 2 is not UTF-16: its byte-order mark"):
        read_with_report(tmp_path, content)


def test_the_line_in_another_encoding_is_named_far_into_a_file(tmp_path: Path) -> None:
    content = "time,t,note\n" + f"{TEN},1,\n" * 5_000 + f"{TEN},1,geändert\n"
    with pytest.raises(FileRefused, match="line 5002 is not UTF-8"):
        read_with_report(tmp_path, content.encode("cp1252"))
