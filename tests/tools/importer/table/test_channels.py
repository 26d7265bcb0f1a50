"""Tables whose channels have their own times."""

from unittest.mock import patch

import pytest

from appliance.tools.importer.refusal import FileRefused
from appliance.tools.importer.table import blocks
from appliance.tools.importer.table.blocks import Block
from tests.tools.importer.table.reading import read, read_with_report

A, B, C = "2026-01-13 10:00:00", "2026-01-14 10:00:05", "2026-01-15 10:00:09"


def metrics(folder, *lines, **options):
    return {metric: found for (_, metric), found in read(folder, "\n".join((*lines, "")), **options).items()}


@pytest.mark.parametrize(
    ("header", "row", "first", "second", "options"),
    [
        ("Time 1,Temp 1,Time 2,Temp 2", f"{A},1,{B},2", "Temp 1", "Temp 2", {}),
        ("Time 1,Temp 1,Time 2,Temp 2", f"{A},1,{B},2", "Temp 1", "Temp 2", {"time_column": "Time 2"}),
        ("Time,Value,Time,Value", f"{A},1,{B},2", "Value", "Value 2", {}),
        ("time,T (°C),time.1,T (°F)", f"{A},1,{B},2", "T (°C)", "T (°F)", {}),
        ("Time A,oven,Time B,hall", f"{A},1,{B},2", "oven", "hall", {}),
        ("oven_time,oven,hall_time,hall", f"{A},1,{B},2", "oven", "hall", {}),
        ("Date,gas,,Read on,water", f"{A},1,,{B},2", "gas", "water", {}),
        ("V,Time,Status,V,Time,Status", f"1,{A},ok,2,{B},ok", "V", "V 2", {}),
        ("a,Time,b,Time", f"1,{A},2,{B}", "a", "b", {}),
        ("T1,Time 1,T2,Time 2,Note", f"1,{A},2,{B},ok", "T1", "T2", {}),
        ("Time 1,Time 2,T1,T2", f"{A},{B},1,2", "T1", "T2", {}),
        ("Date,Time,a,Date,Time,b", "2026-01-13,10:00,1,2026-01-14,10:00:05,2", "a", "b", {}),
        ("time,a,time 2,b", f"{A},1,1768384805000,2", "a", "b", {}),
        ("t1,a,t2,b", "1768298400,1,1768384805,2", "a", "b", {"time_column": "t1"}),
        ("time,a,time,b", "20260113:100000,1,20260114:100005,2", "a", "b", {"time_format": "%Y%m%d:%H%M%S"}),
    ],
)
def test_each_channel_gets_its_own_time(tmp_path, header, row, first, second, options):
    assert metrics(tmp_path, header, row, **options) == {first: [(A, 1)], second: [(B, 2)]}


@pytest.mark.parametrize(
    ("header", "row", "options"),
    [
        ("time,a,time of max,b", f"{A},1,{B},2", {}),
        ("Start time,a,End time,b", f"{A},1,{B},2", {"time_column": "Start time"}),
        ("time,a,time 2,b", f"{A},1,{B},2", {"left_out": ("time 2",)}),
        ("time,a,time 2,b", f"{A},1,,2", {}),
        ("time,a,time 2,b", f"{A},1,noon,2", {}),
        ("Date,Time,a,high,Time,b", "2026-01-13,10:00,1,5,09:12,2", {}),
    ],
)
def test_other_times_move_no_reading(tmp_path, header, row, options):
    found = metrics(tmp_path, header, row, **options)
    assert (found["a"], found["b"]) == ([(A, 1)], [(A, 2)])


@pytest.mark.parametrize("block_characters", [1, 1000])
def test_channels_begin_and_end_in_any_row(tmp_path, monkeypatch, block_characters):
    monkeypatch.setattr(blocks, "block_characters", lambda _: block_characters)
    found = metrics(tmp_path, "time,a,time,b", f"{A},1,,", f"{B},2,{B},3", f",,{C},4", "Total,3,Total,7")
    assert found == {"a": [(A, 1), (B, 2)], "b": [(B, 3), (C, 4)]}


def test_the_total_of_a_short_table_hides_no_row_of_a_long_one(tmp_path):
    found = metrics(tmp_path, "time,a,time,b", f"{A},1,{B},3", f"Total,1,{C},4")
    assert found == {"a": [(A, 1)], "b": [(B, 3), (C, 4)]}


@pytest.mark.parametrize("cell", ["", "ERR"])
def test_a_reading_without_its_time_is_named_and_gets_no_other(tmp_path, cell):
    found, report = read_with_report(tmp_path, f"time,a,time 2,b\n{A},1,{B},2\n{C},3,{cell},4\n")
    assert found["logger", "b"] == [(B, 2)]
    assert any(note.startswith("warning") and "line 3" in note for note in report.notes)


def test_the_time_0_of_a_channel_gives_no_reading_and_no_refusal(tmp_path):
    found = metrics(tmp_path, "time,a,time 2,b", "1768298400,1,0,0", "1768384805,2,1768471209,3")
    assert found == {"a": [(A, 1), (B, 2)], "b": [(C, 3)]}


def test_a_scan_across_midnight_ends_on_the_next_day(tmp_path):
    found = metrics(tmp_path, "Date,Time 1,a,Time 2,b", "2026-01-13,23:59:59,1,00:00:01,2")
    assert found == {"a": [("2026-01-13 23:59:59", 1)], "b": [("2026-01-14 00:00:01", 2)]}


def test_doubtful_dates_have_the_order_of_the_first_channel_or_are_refused(tmp_path):
    assert metrics(tmp_path, "date,a,date,b", "01/13/2026,1,02/03/2026,2")["b"] == [
        ("2026-02-03 00:00:00", 2)
    ]
    with pytest.raises(FileRefused, match="2 March or 3 February"):
        metrics(tmp_path, "date,a,date,b", "2026-01-13,1,02/03/2026,2")


@pytest.mark.parametrize(
    ("header", "options", "time"),
    [
        ("Start time,Start SoC,End time,End SoC,Energy", {"time_column": "Start time"}, A),
        ("Start time,Start SoC,End time,End SoC,Energy", {"time_column": "End time"}, B),
        ("Start time,Start SoC,End time,End SoC,Energy", {}, B),
        ("Time 1,Oven,Time 2,Hall,Energy", {"time_column": "Time 1"}, B),
    ],
)
def test_a_column_that_is_named_after_no_channel_takes_the_named_times(tmp_path, header, options, time):
    found = metrics(tmp_path, header, f"{A},1,{B},2,3", **options)
    assert found.pop("Energy") == [(time, 3)]
    assert sorted(found.values()) == [[(A, 1)], [(B, 2)]]


@pytest.mark.parametrize("footer", ["End of data", ",,End of data,", "End of data,,,\n2 rows,,,"])
@pytest.mark.parametrize(
    "header",
    ["Time 1,a,Time 2,b", "oven_time,oven,hall_time,hall", "Date,gas,Read at,water", "time,a,time of max,b"],
)
def test_a_footer_moves_no_reading(tmp_path, header, footer):
    table = f"{header}\n{A},1,{B},2\n{B},3,{C},4\n"
    found, report = read_with_report(tmp_path, f"{table}{footer}\n")
    assert found == read(tmp_path, table)
    assert any("End of data" in note for note in report.notes)


def test_a_damaged_time_gives_its_channel_no_other_times(tmp_path):
    found = metrics(tmp_path, "oven_time,oven,hall_time,hall", f"{A},1,{B},2", f"ERR,3,{C},4")
    assert found == {"oven": [(A, 1)], "hall": [(B, 2), (C, 4)]}


@pytest.mark.parametrize(
    ("header", "row", "options"),
    [
        pytest.param("timestamp,value,note,id", "{},1,{},{}", {"sensor": "s", "metric": "m"}, id="plain form"),
        pytest.param("name,tags,time,status,t", "m,,{},{},{}", {}, id="InfluxDB 1"),
        pytest.param("_measurement,_field,_time,_value,host", "m,f,{},{},{}", {}, id="InfluxDB 2"),
        pytest.param("entity_id,state,last_changed,t", "sensor.a,{1},{0},{2}", {}, id="Home Assistant"),
        pytest.param("time,name,a,b", "{},{},1,{}", {}, id="sensor"),
        pytest.param("time,batch,a,b", "{},{},1,{}", {"sensor_columns": ("Batch",)}, id="sensor by option"),
    ],
)  # fmt: skip
def test_text_below_a_date_is_no_footer_in_a_column_with_another_role(tmp_path, header, row, options):
    dated = row.format("2026-01-05T10:00:00Z", "2026-01-01", 7)
    worded = row.format("2026-01-05T11:00:00Z", "spare", "")
    found, report = read_with_report(tmp_path, f"{header}\n{dated}\n{worded}\n", **options)
    expected = read(tmp_path, f"{header}\n{worded}\n{dated}\n", **options)
    assert found == {series: sorted(readings) for series, readings in expected.items()}
    assert not any("skipped" in note for note in report.notes)


def test_a_row_of_footers_is_not_read_again_for_each_channel(tmp_path):
    def row_reads(count: int) -> int:
        header = ",".join(f"Time {number},Temp {number}" for number in range(count))
        with patch.object(Block, "row", autospec=True, side_effect=Block.row) as row:
            assert len(metrics(tmp_path, header, f"{A},1," * count, "End,," * count)) == count
        return row.call_count

    assert row_reads(20) == row_reads(2)
