"""Tables: a row is one line whatever its cells hold, columns are aligned, and no control character reaches the
terminal."""

from __future__ import annotations

import json
import os
import sys
import tracemalloc
from collections.abc import Iterator
from zoneinfo import ZoneInfo

import pytest
from rich.cells import cell_len

from appliance.cli.output import LINES_AT_ONCE, Row, emit, emit_one, reading_rows
from appliance.cli.tables import ALIGNED_ROWS, VALUE_WIDTH_MAX, human_number, plain_line, render_table
from appliance.times.text import Instant, format_local_time
from raftberry.v1 import reading_pb2


def test_control_characters_are_escaped() -> None:
    table = render_table([{"key": "a\x1b[31m\nb\r\x9b\u202e\x00", "value": "ü €\t"}], ["key", "value"])
    assert table.splitlines()[1:] == [r"a\x1b[31m\nb\r\x9b\u202e\x00  ü €\t"]


def test_a_single_result_is_escaped_and_not_shortened(capsys: pytest.CaptureFixture[str]) -> None:
    emit_one({"key": "a", "value": "\x1b]0;title\x07" + 1_000 * "x"}, "table")
    assert capsys.readouterr().out == "key: a\nvalue: \\x1b]0;title\\x07" + 1_000 * "x" + "\n"


@pytest.mark.parametrize("text", ["x", "温", "温x"])
def test_a_value_is_shortened_only_above_the_width(text: str) -> None:
    whole = text * (VALUE_WIDTH_MAX // cell_len(text))
    rows = [{"value": whole, "more": 1}, {"value": whole + text, "more": 2}]
    first, second = render_table(rows, ["value", "more"]).splitlines()[1:]
    assert first.split() == [whole, "1"]
    shortened = second.split()[0]
    assert shortened.endswith("…")
    assert whole.startswith(shortened[:-1])
    assert VALUE_WIDTH_MAX - 2 <= cell_len(shortened) <= VALUE_WIDTH_MAX


def test_a_key_is_never_shortened() -> None:
    key = "k" * 200
    assert key in render_table([{"key": key, "value": ""}], ["key", "value"])


def test_wide_characters_count_for_two_columns() -> None:
    rows = [{"name": "温室", "n": 1}, {"name": "green", "n": 1}, {"name": "e\u0301", "n": 1}]
    lines = render_table(rows, ["name", "n"]).splitlines()
    assert {cell_len(line) for line in lines} == {8}


@pytest.mark.parametrize(
    ("value", "text"),
    [
        (83583754240.0, "83583754240"),
        (21.200000762939453, "21.2"),
        (0.1 + 0.2, "0.3"),
        (16777.216796875, "16777.217"),
        (70.3554537425431, "70.3554537425431"),
        (-0.5, "-0.5"),
        (1e300, "1e+300"),
        (5e-324, "4.94065645841247e-324"),
        (float("nan"), "nan"),
        (float("-inf"), "-inf"),
        (8458.023 - 8450, "8.023"),
        (8.02299999999923, "8.023"),
        (1234567.891 - 1234567.868, "0.023"),
        (-7.99999999999923, "-8"),
        (0.000123456789012345, "0.000123456789012345"),
        (1000.0000123, "1000.0000123"),
        (48.1374300123, "48.1374300123"),
        (1767232800.123456, "1767232800.12346"),
    ],
)
def test_a_table_shows_the_digits_that_a_value_has(value: float, text: str) -> None:
    assert human_number(value) == text


def test_a_table_shows_times_in_a_zone() -> None:
    rome = ZoneInfo("Europe/Rome")
    hour = 3_600 * 10**9
    before = 1_792_886_400 * 10**9 + 250_000_000
    assert [format_local_time(time, rome) for time in (before, before + hour, 0)] == [
        "2026-10-25 02:00:00.250 CEST",
        "2026-10-25 02:00:00.250 CET",
        "1970-01-01 01:00:00 CET",
    ]


@pytest.mark.parametrize("output", ["table", "json", "jsonl", "csv"])
def test_rows_are_printed_while_more_come(output: str, capsys: pytest.CaptureFixture[str]) -> None:
    printed = 0
    behind = []

    def rows() -> Iterator[Row]:
        nonlocal printed
        for number in range(5 * LINES_AT_ONCE):
            printed += capsys.readouterr().out.count("x")
            behind.append(number - printed)
            yield {"name": "x", "n": number}

    emit(rows(), ["name", "n"], output)
    assert max(behind) <= LINES_AT_ONCE + ALIGNED_ROWS
    assert printed + capsys.readouterr().out.count("x") == 5 * LINES_AT_ONCE


@pytest.mark.parametrize("count", [0, 1, 3])
def test_an_array_is_equal_to_that_of_the_json_module(count: int, capsys: pytest.CaptureFixture[str]) -> None:
    rows: list[Row] = [
        {"a": "1\n2", "b": {"c": [number, None]}, "time": Instant(0)} for number in range(count)
    ]
    emit(iter(rows), ["a"], "json")
    plain = [{**row, "time": "1970-01-01T00:00:00Z"} for row in rows]
    assert capsys.readouterr().out == json.dumps(plain, indent=1) + "\n"


@pytest.mark.parametrize(
    "value",
    [
        1.5,
        float("nan"),
        float("-inf"),
        True,
        None,
        "",
        '"},\n  {"ü\x1b',
        2**63,
        [],
        {},
        [1, "2"],
        {"c": [{}, None]},
    ],
    ids=repr,
)
def test_an_item_of_an_array_is_equal_to_that_of_the_json_module(
    value: object, capsys: pytest.CaptureFixture[str]
) -> None:
    emit([{"a": value, "b": 1}, {"a": 2, "b": value}], ["a", "b"], "json")
    names = {"nan": "NaN", "-inf": "-Infinity"}
    plain = names.get(str(value), value)
    rows = [{"a": plain, "b": 1}, {"a": 2, "b": plain}]
    assert capsys.readouterr().out == json.dumps(rows, indent=1, ensure_ascii=False) + "\n"


@pytest.mark.parametrize("column", ["value", "size_bytes", "readings_per_second"])
@pytest.mark.parametrize(
    "values",
    [
        (Instant(0), Instant(10**18 + 1)),
        (20.1, 3e5, float("nan")),
        ("", "温\n", "温\n", "x" * 99),
        (1, 2.5, None),
    ],
    ids=repr,
)
def test_a_value_looks_the_same_in_a_table_and_on_its_own_line(
    column: str, values: tuple[object, ...]
) -> None:
    rows = [{column: value} for value in values]
    lines = render_table(rows, [column]).splitlines()[1:]
    assert [line.strip() for line in lines] == [plain_line(row, [column]) for row in rows]


def _readings(count: int) -> reading_pb2.Readings:
    """Return readings every ten seconds, some of them between two seconds."""
    times = [10**18 + number * 10**10 + number % 3 * 250_000_000 for number in range(count)]
    values = [20 + number % 97 / 10 for number in range(count)]
    return reading_pb2.Readings(sensor="kitchen", metric="temperature", time_unix_nano=times, value=values)


@pytest.mark.slow
@pytest.mark.parametrize(("output", "calls_max"), [("table", 30), ("json", 40), ("jsonl", 40), ("csv", 45)])
def test_a_reading_is_printed_with_few_calls(
    output: str, calls_max: int, capsys: pytest.CaptureFixture[str]
) -> None:
    """Counts calls of functions, because a million readings are printed one by one in Python."""
    count = 3 * ALIGNED_ROWS
    readings = _readings(count)
    calls = 0

    def called(_: object, event: str, __: object) -> None:
        nonlocal calls
        calls += event in {"call", "c_call"}

    before = sys.getprofile()
    sys.setprofile(called)
    try:
        emit(reading_rows(readings), ["time", "sensor", "metric", "value"], output)
    finally:
        sys.setprofile(before)
    assert capsys.readouterr().out.count("kitchen") == count
    assert count < calls < calls_max * count


@pytest.mark.long
@pytest.mark.parametrize("output", ["table", "json"])
def test_memory_does_not_grow_with_the_number_of_readings(
    output: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    readings = _readings(1_000)
    with open(os.devnull, "w") as nowhere:
        monkeypatch.setattr(sys, "stdout", nowhere)
        tracemalloc.start()
        try:
            peaks_bytes = []
            for answers in (3, 12):
                tracemalloc.reset_peak()
                rows = (row for _ in range(answers) for row in reading_rows(readings))
                emit(rows, ["time", "sensor", "metric", "value"], output)
                peaks_bytes.append(tracemalloc.get_traced_memory()[1])
        finally:
            tracemalloc.stop()
    assert peaks_bytes[1] < 1.2 * peaks_bytes[0]
