"""Files in the formats that people use.

Each is read if there is only one way, else refused with the option that decides.
"""

from __future__ import annotations

import gzip
from pathlib import Path
from typing import Any

import pytest

from appliance.tools.importer.opening import LINE_CHARACTERS_MAX
from appliance.tools.importer.refusal import FileRefused
from appliance.tools.importer.summary import describe_file
from appliance.tools.importer.table import blocks
from appliance.tools.importer.table.zones import parse_zone
from tests.tools.importer.table.reading import ONE, ROW, TEN, read, read_with_report


@pytest.mark.parametrize(
    ("content", "metric", "readings"),
    [
        pytest.param(gzip.compress(b"time,t\n2026-01-05 10:00,21.5\n"), "t", ONE, id="gzip"),
        pytest.param("time,t\n2026-01-05 10:00,21.5\n".encode("utf-8-sig"), "t", ONE, id="byte-order mark"),
        pytest.param(b"time,t\n\0\0\0\n2026-01-05 10:00,21.5\n", "t", ONE, id="zero bytes"),
        pytest.param("sep=;\ntime;t\n2026-01-05 10:00;21.5\n", "t", ONE, id="sep line"),
        pytest.param("Report of May\n\ntime,t\n,°C\n2026-01-05 10:00,21.5\nTotal,99\n", "t", ONE, id="titles"),
        pytest.param("Date,Time,t\n2026-01-05,10:00,21.5\n", "t", ONE, id="date and time of day"),
        pytest.param("_start,_time,t\n2026-01-01,2026-01-05 10:00,21.5\n", "t", ONE, id="known name"),
        pytest.param("time,t\n1767607200,21.5\n", "t", ONE, id="seconds"),
        pytest.param("time,t\n1767607200000,21.5\n", "t", ONE, id="milliseconds"),
        pytest.param("time,t\n1767607200000000,21.5\n", "t", ONE, id="microseconds"),
        pytest.param("time,t\n1767607200000000000,21.5\n", "t", ONE, id="nanoseconds"),
        pytest.param("time,t\n202601051000,21.5\n", "t", ONE, id="digits"),
        pytest.param(
            "time,t\n01/05/2026 10:00,21.5\n01/13/2026 10:00,22\n", "t", [*ONE, ("2026-01-13 10:00:00", 22.0)],
            id="a part above 12 decides for all rows",
        ),
        pytest.param("time,t\n2026-01-05T11:00:00+01:00,21.5\n", "t", ONE, id="zone in the cell"),
        pytest.param("time (UTC+1),t\n2026-01-05 11:00,21.5\n", "t", ONE, id="zone in the header"),
        pytest.param(
            'time,t\n2026-01-05 10:00,"1.013"\n2026-01-05 10:00:01,"1.013,2"\n', "t",
            [(TEN, 1013.0), ("2026-01-05 10:00:01", 1013.2)], id="one cell decides for the decimals",
        ),
        pytest.param("time,t\n2026-01-05 10:00,1.013\n", "t", [(TEN, 1.013)], id="a point is the decimal point"),
        pytest.param("time,t\n2026-01-05 10:00,21.5 °C\n2026-01-05 11:00,unavailable\n", "t", ONE, id="unit and gap"),
        pytest.param("entry_id,created_at,t (°C)\n7,2026-01-05 10:00,21.5\n", "t", ONE, id="row numbers"),
    ],
)  # fmt: skip
def test_an_unambiguous_file_is_read(
    tmp_path: Path, content: str | bytes, metric: str, readings: list[tuple[str, float]]
) -> None:
    assert read(tmp_path, content) == {("logger", metric): readings}


@pytest.mark.parametrize(
    ("content", "complaint", "options", "expected"),
    [
        ("time,t\n03/04/2026 10:00,1\n", "3 April or 4 March", {"dates": "dmy"}, ("2026-04-03 10:00:00", 1)),
        ("time,t\n03/04/2026 10:00,1\n", "--dates mdy", {"dates": "mdy"}, ("2026-03-04 10:00:00", 1)),
        ('time,t\n2026-01-05 10:00,"21,537"\n', "--decimal comma", {"decimal": "comma"}, (TEN, 21.537)),
        ('time,t\n2026-01-05 10:00,"21,537"\n', "21.537 or 21537", {"decimal": "point"}, (TEN, 21537)),
        ("time,t\n46027,1\n", "--time-unit excel-days", {"time_unit": "excel-days"}, ("2026-01-05 00:00:00", 1)),
        ("from,to,t\n2026-01-05 10:00,2026-01-05 11:00,1\n", "--time from", {"time_column": "from"}, (TEN, 1)),
        ("time,t\n2026-01-05 10:00,on\n", "--on-off", {"takes_switches": True}, (TEN, 1)),
        ("time,t\n2026-01-05 10:00,1\n2026-01-05 11:00,x\n", "--skip-bad", {"skips_bad_cells": True}, (TEN, 1)),
    ],
)  # fmt: skip
def test_an_ambiguous_file_is_refused_until_an_option_decides(
    tmp_path: Path, content: str, complaint: str, options: dict[str, Any], expected: tuple[str, float]
) -> None:
    with pytest.raises(FileRefused) as caught:
        read(tmp_path, content)
    assert complaint in str(caught.value)
    assert list(read(tmp_path, content, **options).values()) == [[expected]]


def test_rows_are_divided_by_the_column_that_names_sensors(tmp_path: Path) -> None:
    content = "entity_id,state,last_changed\nsensor.a,1,2026-01-05 10:00\nsensor.b,2,2026-01-05 10:00\n"
    assert read(tmp_path, content) == {
        ("sensor.a", "state"): [(TEN, 1.0)],
        ("sensor.b", "state"): [(TEN, 2.0)],
    }


def test_the_order_of_rows_resolves_a_repeated_hour(tmp_path: Path) -> None:
    rows = "".join(
        f"2025-10-26 {clock},{i}\n" for i, clock in enumerate(("01:30", "02:30", "02:30", "03:30"))
    )
    found = read(tmp_path, f"time,t\n{rows}", zone=parse_zone("Europe/Rome"))["logger", "t"]
    assert [time[11:16] for time, _ in found] == ["23:30", "00:30", "01:30", "02:30"]


def test_the_refusal_of_a_workbook_says_what_it_is(tmp_path: Path) -> None:
    with pytest.raises(FileRefused, match="xls workbook, or one with a password"):
        read(tmp_path, b"\xd0\xcf\x11\xe0" + bytes(100))


@pytest.mark.parametrize(
    ("content", "complaint"),
    [
        pytest.param(f'time,t\n{ROW}{ROW[:-5]}"{"9" * LINE_CHARACTERS_MAX}', "line 3 has", id="endless cell"),
        pytest.param("9" * (LINE_CHARACTERS_MAX + 1), "line 1 has", id="endless line"),
        pytest.param(
            f"time,t\n{ROW * 200_000}{'9' * (LINE_CHARACTERS_MAX + 1)}\n", "line 200002 has", id="far behind the header"
        ),
        pytest.param(
            f'time,t\n{ROW}{ROW[:-5]}"99999\n{"9" * (LINE_CHARACTERS_MAX - 2)}"\n', "line 3: a cell has", id="two lines"
        ),
    ],
)  # fmt: skip
@pytest.mark.slow
def test_a_line_or_cell_above_the_limit_is_refused_with_its_line_number(
    tmp_path: Path, content: str, complaint: str
) -> None:
    with pytest.raises(FileRefused, match=f"^{complaint} more than 4 MiB"):
        read(tmp_path, content)


def test_zero_bytes_do_not_count_towards_the_length_of_a_line(tmp_path: Path) -> None:
    zeros = "\0" * (2 * LINE_CHARACTERS_MAX)
    assert read(tmp_path, f"time,t\n{zeros}{ROW}{zeros}") == {("logger", "t"): ONE}


@pytest.mark.slow
def test_a_wide_export_with_a_very_long_header_is_read(tmp_path: Path) -> None:
    sensors = [f"sensor {number:060}" for number in range(2000)]
    rows = [["sensor", *sensors], ["time", *["id"] * 2000], [TEN, *["21.5"] * 2000]]
    found = read(tmp_path, "".join(",".join(row) + "\n" for row in rows))
    assert found == {(sensor, "id"): ONE for sensor in sensors}


def test_a_column_of_a_wide_export_is_left_out_by_its_metric(tmp_path: Path) -> None:
    content = f"sensor,a,b,a\ntime,t,t,h\n{TEN},1,2,21.5\n"
    assert read(tmp_path, content, left_out=("T",)) == {("a", "h"): ONE}
    with pytest.raises(FileRefused, match="names all its columns"):
        read(tmp_path, content, left_out=("t", "h"))


def test_a_leap_second_is_the_first_of_the_next_minute(tmp_path: Path) -> None:
    found = read(tmp_path, "time,t\n2016-12-31 23:59:60,1\n")
    assert found == {("logger", "t"): [("2017-01-01 00:00:00", 1.0)]}


@pytest.mark.parametrize("block_characters", [300, 10_000])
@pytest.mark.parametrize(
    ("name", "cells", "step_s", "options", "series_count"),
    [
        pytest.param("Property", range(40), 60, {}, 2, id="row numbers"),
        pytest.param("Sensor", [*range(39), 3], 60, {}, 2, id="nearly all differ"),
        pytest.param("Property", range(40), 60, {"metric": "m"}, 1, id="one metric"),
        pytest.param("Sensor", range(40), 60, {"sensor_columns": ("Sensor",)}, 40, id="named by the user"),
        pytest.param("Sensor", [*range(20)] * 2, 60, {}, 20, id="each twice"),
        pytest.param("Sensor", range(9), 60, {}, 9, id="a few sensors"),
        pytest.param("Property", range(1, 4), 60, {}, 2, id="a few row numbers"),
        pytest.param("Parameter", [60, 65] * 2, 60, {}, 2, id="a few codes"),
        pytest.param("Station", range(40), 0, {}, 40, id="one time"),
        pytest.param("Sensor", [f"s{number}" for number in range(40)], 60, {}, 40, id="text"),
    ],
)
def test_numbers_that_differ_in_nearly_every_row_are_no_names(
    tmp_path, monkeypatch, block_characters, name, cells, step_s, options, series_count
):
    monkeypatch.setattr(blocks, "block_characters", lambda _: block_characters)
    rows = (f"{cell},{1_767_607_200 + number * step_s},21.5\n" for number, cell in enumerate(cells))
    found, report = read_with_report(tmp_path, f"{name},time,t\n{''.join(rows)}", **options)
    assert len(found) == series_count
    assert not any("--sensor-column" in note for note in report.notes)


@pytest.mark.parametrize("time_count", [2, 35])
def test_numbered_sensors_whose_rows_share_times_are_names(tmp_path, time_count):
    rows = (f"{number},{1_767_607_200 + 60 * (number % time_count)},{number}.5\n" for number in range(40))
    found, _ = read_with_report(tmp_path, f"Station,time,t\n{''.join(rows)}")
    assert len(found) == 40


@pytest.mark.parametrize("header", ["Item,Date,Time,t", "Item,Day,Hour of day,t"])
def test_row_numbers_are_no_names_where_only_date_and_time_together_differ(tmp_path, header):
    rows = (f"{number},2026-01-{13 + number // 4},0{number % 4}:00,21.5\n" for number in range(40))
    found, _ = read_with_report(tmp_path, f"{header}\n{''.join(rows)}")
    assert len(found) == 2


@pytest.mark.parametrize(("name", "is_said"), [("Sensor", True), ("Property", False)])
def test_a_column_of_sensors_that_is_taken_for_row_numbers_is_named(tmp_path, name, is_said):
    rows = (f"{101 + number},{1_767_607_200 + number},21.5\n" for number in range(12))
    _, report = read_with_report(tmp_path, f"{name},time,t\n{''.join(rows)}")
    assert (f"column {name} does not tell sensors apart" in "".join(describe_file("f", report))) == is_said
