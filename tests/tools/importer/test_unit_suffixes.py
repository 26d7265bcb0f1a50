"""Columns whose numbers all end in an unknown unit."""

from __future__ import annotations

import pytest

from appliance.tools.importer.refusal import FileRefused
from tests.tools.importer.table.reading import read
from tests.tools.importer.units import units


def table(header, *rows):
    lines = [f"2026-01-05 10:00:00.{number:06};{row}" for number, row in enumerate(rows)]
    return "".join(f"{line}\n" for line in ([f"time;{header}"] if header else []) + lines)


def values(folder, content, **options):
    found = read(folder, content, **options)
    return {metric: [value for _, value in readings] for (_, metric), readings in found.items()}


@pytest.mark.parametrize(
    ("cells", "expected"),
    [
        (["21.7*C", "-3*C"], [21.7, -3]),
        (["21.7C", "", "nanC", "n/a", " 22C "], [21.7, 22]),
        (["47.2'C"], [47.2]),
        (["21,7 deg C", "22 deg C"], [21.7, 22]),
        (["1,013.2hpa", "999hpa"], [1013.2, 999]),
        (["21C", "22C"], None),
        (["1,013hpa"], None),
        (["21.7C", "70.1F"], None),
        (["21.7C", "errC"], None),
        (["21.7C", "21,8C"], None),
        (["1.2 candidate"], None),
        (["1.2.3b"], None),
        (["10.30 pm"], None),
        (["12.5-"], None),
    ],
)
def test_the_whole_column_decides(tmp_path, cells, expected):
    found = values(tmp_path, table("t;h", *(f"{cell};1" for cell in cells)))
    assert found.get("t") == expected
    assert found["h"] == [1] * len(cells)


@pytest.mark.slow
def test_a_late_cell_decides_too(tmp_path):
    rows = ["21C;1"] * 60_000
    assert len(values(tmp_path, table("t;h", *rows, "21.5C;1"))["t"]) == 60_001
    assert "t" not in values(tmp_path, table("t;h", "21.5C;1", *rows, "open;1"))


def test_spellings_of_degrees_become_the_usual_unit(tmp_path):
    found = units(tmp_path, "time,a,b,c,d,e (K)", "1.5*C,1.5'C,1.5F,1.5hpa,1.5k")
    assert found == {"a": "°C", "b": "°C", "c": "°F", "d": "hpa", "e": "K"}


def test_such_a_column_may_be_the_only_one(tmp_path):
    assert values(tmp_path, table("", "47.2'C")) == {"value": [47.2]}
    assert values(tmp_path, table("t", "47.2'C"), metric="cpu") == {"cpu": [47.2]}
    plain = "timestamp,value\n2026-01-05T10:00:00Z,47.2'C\n"
    assert values(tmp_path, plain, sensor="pi", metric="cpu") == {"cpu": [47.2]}


@pytest.mark.parametrize(
    ("header", "row", "options", "expected"),
    [
        ("", "21.7C;61", {}, {"value": [61], "column 2": [21.7]}),
        ("t;t", "21.7C;71", {}, {"t": [71], "t 2": [21.7]}),
        ("t;t (°F)", "21.7C;71", {}, {"t": [71], "t (°C)": [21.7]}),
        ("t (°C);t (°F)", "21.7C;71", {}, {"t": [71], "t (°C)": [21.7]}),
        ("t;p", "21,7C;1.013", {}, {"p": [1.013], "t": [21.7]}),
        ("t;p", "21,7C;1.5", {"decimal": "point"}, {"p": [1.5]}),
        ("t;h", "21.7C;61", {"metric": "humidity"}, {"humidity": [61]}),
        ("t;h", "21.7C;61", {"is_integer": True}, {"h": [61]}),
        ("t;h", "21.7C;61", {"left_out": ("t",)}, {"h": [61]}),
        ("t;h", "0.5M;61", {"sensor_columns": ("t",)}, {"h": [61]}),
        ("sensor;h", "0.5M;61", {}, {"h": [61]}),
    ],
)
def test_the_other_columns_are_read_and_named_as_without_it(tmp_path, header, row, options, expected):
    assert values(tmp_path, table(header, row), **options) == expected


def test_no_advice_makes_sensors_of_a_damaged_column(tmp_path):
    rows = [
        "10:00,21.7C,1",
        "10:00,21.8C,1",
        "10:01,21.7C,1",
        "10:01,21.8C,1",
        "10:02,21.8F,1",
        "10:02,21.7C,1",
    ]
    with pytest.raises(FileRefused) as refused:
        read(tmp_path, "time,t,h\n" + "".join(f"2026-01-05 {row}\n" for row in rows))
    assert "--leave-out t" in str(refused.value)
    assert "--sensor-column" not in str(refused.value)
