"""Readings as lines of InfluxDB's line protocol."""

from __future__ import annotations

import math

import pytest
from hypothesis import given
from hypothesis import strategies as st

from appliance.forward.lines import Dialect, LineFormat, Unfit
from appliance.ingest.influx.reader import LineReader
from appliance.ingest.influx.vocabulary import Vocabulary
from raftberry.v1 import reading_pb2

NAMES = st.text(
    st.characters(blacklist_categories=("Cs", "Cc"), blacklist_characters="*?["), min_size=1, max_size=30
)


THEN = 1_700_000_000_000_000_000


def readings(sensor: str, metric: str, *values: float) -> reading_pb2.Readings:
    times = range(THEN, THEN + len(values))
    return reading_pb2.Readings(sensor=sensor, metric=metric, time_unix_nano=times, value=values)


def test_a_reading_becomes_a_line_with_the_sensor_as_tag():
    assert LineFormat({}, lambda: Dialect.RAFTBERRY).lines(readings("cellar", "temperature", 12.5, -3.0)) == [
        f"temperature,sensor=cellar value=12.5 {THEN}\n",
        f"temperature,sensor=cellar value=-3.0 {THEN + 1}\n",
    ]


def test_whole_numbers_are_written_as_floats():
    whole = reading_pb2.Readings(sensor="s", metric="m", time_unix_nano=[7], int_value=[2**62])
    assert LineFormat({}, lambda: Dialect.RAFTBERRY).lines(whole) == [f"m,sensor=s value={2**62} 7\n"]


def test_values_that_influxdb_does_not_know_are_left_out_and_counted():
    line_format = LineFormat({}, lambda: Dialect.RAFTBERRY)
    assert line_format.lines(readings("s", "m", math.nan, 1.0, math.inf)) == [
        f"m,sensor=s value=1.0 {THEN + 1}\n"
    ]
    assert line_format.left_out == {Unfit.NOT_FINITE: 2}


def test_tags_follow_the_sensor_and_are_escaped():
    line_format = LineFormat({"site": "Hof 7", "owner": "a=b,c"}, lambda: Dialect.INFLUXDB)
    assert line_format.lines(readings("s", "m", 1.0)) == [
        f"m,sensor=s,owner=a\\=b\\,c,site=Hof\\ 7 value=1.0 {THEN}\n"
    ]


def test_characters_that_would_break_a_line_are_percent_encoded():
    assert LineFormat({}, lambda: Dialect.RAFTBERRY).lines(readings("C:\\", "#5", 1.0)) == [
        f"%235,sensor=C:%5C value=1.0 {THEN}\n"
    ]


@given(sensor=NAMES, metric=NAMES, value=st.floats(allow_nan=False, allow_infinity=False))
def test_another_cluster_finds_the_same_series_in_a_line(sensor, metric, value):
    if sensor.endswith("\\") or metric.endswith("\\") or metric.startswith("#"):
        return
    (line,) = LineFormat({}, lambda: Dialect.RAFTBERRY).lines(readings(sensor, metric, value))
    reader = LineReader(line.encode(), 1, Vocabulary())
    for _ in reader.read():
        pass
    assert list(reader.take().rows()) == [((sensor, metric), THEN, value)]


@pytest.mark.parametrize(
    ("dialect", "head"),
    [
        (Dialect.INFLUXDB, r'a%5C\,b%5C=c%5C\ d%5C"e\f,sensor=C:\\ x\y'),
        (Dialect.VICTORIAMETRICS, r'a\\\,b\\=c\\\ d\\"e\\f,sensor=C:\\\ x\\y'),
        (Dialect.RAFTBERRY, r"a\\,b\=c\\ d\"e\f,sensor=C:\\ x\y"),
    ],
)
def test_a_backslash_is_spelled_as_the_receiver_reads_it(dialect, head):
    """tests/system/forwarding.py asks the real databases for such names."""
    lines = LineFormat({}, lambda: dialect).lines(readings(r"C:\ x\y", r"a\,b\=c\ d\"e\f", 1.0))
    assert lines == [f"{head} value=1.0 {THEN}\n"]
