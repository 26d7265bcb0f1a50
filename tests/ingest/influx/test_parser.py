"""The grammar of InfluxDB's line protocol. LINES has the verdicts of InfluxDB 1.6.7 on the same lines."""

from __future__ import annotations

import math
import random
import string
import time
from itertools import pairwise

import pytest

from appliance.ingest.influx import parser, series_cache
from appliance.ingest.influx.parser import LineReader
from appliance.ingest.influx.series_cache import SeriesCache

NOW = 1_767_607_200_000_000_000
THEN = 1_700_000_000_000_000_000


def read(body: bytes | str, unit_ns: int = 1, cache: SeriesCache | None = None) -> LineReader:
    raw = body.encode() if isinstance(body, str) else body
    reader = LineReader(raw, unit_ns, cache or SeriesCache(), lambda: NOW)
    for _ in reader.read():
        pass
    return reader


def single(reader: LineReader) -> tuple[str, str, float, int]:
    """Return sensor, metric, value and time of the only reading."""
    assert reader.unreadable_count == 0, reader.first_unreadable
    [((sensor, metric), ([time_ns], [value]))] = reader.columns.items()
    return sensor, metric, value, time_ns


@pytest.mark.parametrize(
    ("line", "sensor", "metric", "value"),
    [
        ("temperature,room=kitchen value=21.5", "room=kitchen", "temperature", 21.5),
        ("cpu,cpu=cpu0,host=pi usage_idle=93", "pi/cpu=cpu0", "cpu.usage_idle", 93),
        ("°C,domain=sensor,entity_id=kitchen value=24", "sensor.kitchen", "°C", 24),
        (r"my\ room,host=a\,b\=c\ d some\,\=\ field=1", "a,b=c d", "my room.some,= field", 1),
        (r"path,sensor=C:\Windows value=1", r"C:\Windows", "path", 1),
        (r"a\\,b value=1", r"a\,b", "value", 1),
        (r"a\=b value=1", r"a\=b", "value", 1),
        ('quoted"measurement,host="pi" value=1', '"pi"', 'quoted"measurement', 1),
        ("  kitchen   value=1   ", "kitchen", "value", 1),
    ],
)
def test_names_come_from_measurement_tags_and_field(
    line: str, sensor: str, metric: str, value: float
) -> None:
    assert single(read(line)) == (sensor, metric, value, NOW)
    assert single(read(f"{line} {THEN}")) == (sensor, metric, value, THEN)


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("1", 1), ("-.5", -0.5), ("+2", 2), ("1.", 1), ("1e3", 1000), ("1E-3", 0.001), ("-0", 0),
        ("1i", 1), ("-12i", -12), ("9223372036854775807i", (1 << 63) - 1), ("18446744073709551615u", (1 << 64) - 1),
        ("t", 1), ("T", 1), ("true", 1), ("True", 1), ("TRUE", 1),
        ("f", 0), ("F", 0), ("false", 0), ("False", 0), ("FALSE", 0),
    ],
)  # fmt: skip
def test_numbers_and_booleans_are_values(text: str, value: float) -> None:
    assert single(read(f"a value={text}"))[2] == value


@pytest.mark.parametrize(
    "line",
    [
        "a", "a ", "a,b=c", "a 17", "a value", "a value=", "a =1", "a value=1,", "a ,value=1", ",b=c value=1",
        "a,b value=1", "a,b= value=1", "a,=c value=1", "a,b=c,b=d value=1", "a,b=c=d value=1", "a, value=1",
        "a time=1", "a value=nan", "a value=NaN", "a value=inf", "a value=-Infinity", "a value=1e999",
        "a value=1_000", "a value=0x10", "a value=1-2", "a value=--1", "a value=yes", "a value=tRUE",
        "a value=1.5i", "a value=i", "a value=-i", "a value=-1u", "a value=+1i",
        "a value=9223372036854775808i", "a value=-9223372036854775809i", "a value=18446744073709551616u",
        "a value=" + "9" * 5_000 + "i",
        'a value="text', 'a value="text"1', 'a value=1"', 'a value="a" "b"',
        "a value=1 1.5", "a value=1 now", "a value=1 99999999999999999999", "a value=1 2 3",
        "a value=1 1700000000", "a value=1 0", "a value=1 -", "a value=1 1_700_000_000_000_000_000",
        "a value=1\t" + str(THEN), "a value=1=2",
    ],
)  # fmt: skip
def test_an_invalid_line_is_set_aside_alone(line: str) -> None:
    reader = read(f"before x=1\n{line}\nafter x=2\n")
    assert reader.unreadable_count == 1
    assert reader.first_unreadable is not None
    assert reader.first_unreadable[0].decode().strip() == line.strip()[:1024]
    assert [sensor for sensor, _ in reader.columns] == ["before", "after"]


def test_bytes_that_are_not_text_are_set_aside() -> None:
    for line in (b"\xff value=1", b"a,host=\xff value=1", b"a \xff=1"):
        assert read(line).unreadable_count == 1


def test_a_line_with_one_bad_field_is_set_aside_whole() -> None:
    reader = read("a good=1,bad=x\n")
    assert (reader.columns, reader.unreadable_count) == ({}, 1)


@pytest.mark.parametrize("body", ["", "\n", "\r\n", "\n\n\n", "# a=1\n", "  \n", "  # a b=1"])
def test_a_body_may_hold_nothing(body: str) -> None:
    reader = read(body)
    assert (reader.columns, reader.unreadable_count) == ({}, 0)


def test_lines_may_end_as_in_windows() -> None:
    assert [sensor for sensor, _ in read("a x=1\r\nb x=2\r\n").columns] == ["a", "b"]


def test_text_is_counted_and_not_kept() -> None:
    reader = read(r'a state="on, \"off\" = \\",n=1,other="" ' + f"{THEN}\n" + 'b only="text"\n')
    assert list(reader.columns) == [("a", "n")]
    assert (reader.text_count, reader.unreadable_count) == (3, 0)


def test_text_may_have_several_lines() -> None:
    reader = read(f'a text="one\ntwo x=1\n",n=1 {THEN}\nb n=2 {THEN}\n')
    assert list(reader.columns) == [("a", "n"), ("b", "n")]


def test_an_unclosed_text_does_not_swallow_other_lines() -> None:
    reader = read('a text="one\nb n=2\nc n=3')
    assert list(reader.columns) == [("b", "n"), ("c", "n")]
    assert reader.unreadable_count == 1


@pytest.mark.parametrize(
    ("precision", "stamp"),
    [("ns", THEN), ("n", THEN), ("", THEN), ("us", THEN // 10**3), ("u", THEN // 10**3), ("ms", THEN // 10**6),
     ("s", THEN // 10**9), ("m", THEN // (60 * 10**9)), ("h", THEN // (3600 * 10**9))],
)  # fmt: skip
def test_precision_is_the_unit_of_times(precision: str, stamp: int) -> None:
    unit_ns = parser.PRECISIONS[precision]
    assert single(read(f"a x=1 {stamp}", unit_ns))[3] == stamp * unit_ns


def test_seconds_taken_for_nanoseconds_are_refused() -> None:
    reader = read("a x=1 1700000000")
    assert reader.first_unreadable is not None
    assert "1970" in reader.first_unreadable[1]
    assert read("a x=1 -1700000000").unreadable_count == 0, "before 1970 there were readings, too"


def test_lines_without_a_time_get_the_present_one_and_differ_by_a_nanosecond() -> None:
    reader = read(f"a x=1\na x=2\nb x=3\na x=4 {THEN}\na x=5")
    assert reader.columns["a", "x"] == ([NOW, NOW + 1, THEN, NOW + 3], [1, 2, 4, 5])
    assert reader.columns["b", "x"] == ([NOW], [3])


def test_slices_cut_between_lines_only(monkeypatch: pytest.MonkeyPatch) -> None:
    rng = random.Random(7)
    lines = []
    for number in range(300):
        text = "".join(rng.choices('ab\n",= \\', k=rng.randrange(30)))
        quoted = text.replace("\\", "\\\\").replace('"', '\\"')
        lines.append(
            f's{number} n={number},t="{quoted}" {THEN}' if rng.random() < 0.5 else f"s{number} n={number}"
        )
    body = "\n".join(lines)
    whole = read(body).columns
    assert len(whole) == 300
    monkeypatch.setattr(parser, "SLICE_BYTES", 50)
    assert read(body).columns == whole


def test_the_lines_of_a_python_client_are_read_back() -> None:
    """Any sensor and metric, escaped as the documentation says, give the series of that name."""
    rng = random.Random(3)
    letters = string.ascii_letters + " ,=\"'%/.°é~#"
    for _ in range(2_000):
        sensor, metric = ("x" + "".join(rng.choices(letters, k=rng.randrange(1, 20))) for _ in range(2))
        measurement = metric.replace(",", r"\,").replace(" ", r"\ ")
        tag = sensor.replace(",", r"\,").replace("=", r"\=").replace(" ", r"\ ")
        assert single(read(f"{measurement},sensor={tag} value=1"))[:2] == (sensor, metric)


def test_the_cache_gives_the_same_names_and_is_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    cache = SeriesCache()
    first = read("a,host=b x=1,y=2", cache=cache).columns
    assert read("a,host=b x=1,y=2", cache=cache).columns == first
    monkeypatch.setattr(series_cache, "CACHE_BYTES_MAX", 50_000)
    body = "\n".join(f"a,host=h{number} x=1" for number in range(10_000))
    assert len(read(body, cache=cache).columns) == 10_000
    assert cache.size_bytes < 50_000 + parser.SLICE_BYTES * 60


HOSTILE: dict[str, bytes] = {
    "only line ends": b"\n" * (4 << 20),
    "one line of many fields": b"a " + b",".join([b"x=1"] * 1_000_000),
    "one long head": b"a," + b"b" * (4 << 20) + b"=1 x=1",
    "many tags": b"a" + b",b=c" * 1_000_000 + b" x=1",
    "quotes": b'a x="' * 800_000,
    "escaped quotes": b'a x="\\"\n' * 500_000,
    "backslashes": b"\\" * (4 << 20),
    "backslashes in a text": b'a x="' + b"\\" * (4 << 20),
    "short lines": b"a b=1\n" * 690_000,
    "spaces": b" " * (4 << 20),
    "commas": b"a " + b"," * (4 << 20),
    "equals signs": b"a " + b"=" * (4 << 20),
}


TURN_S_MAX = 0.05
"""The product's bound is 5 ms; ten times that is a fault."""


@pytest.mark.parametrize("name", HOSTILE)
@pytest.mark.slow
def test_no_request_body_blocks_the_loop(name: str) -> None:
    """A really long turn is long in every run. A turn that a busy machine delayed is not."""
    turns_s = turns_of(HOSTILE[name])
    for _ in range(5):
        if max(turns_s) < TURN_S_MAX:
            return
        turns_s = [min(turns) for turns in zip(turns_s, turns_of(HOSTILE[name]), strict=True)]
    raise AssertionError(f"a turn took {max(turns_s) * 1e3:.0f} ms")


def turns_of(body: bytes) -> list[float]:
    """Return the CPU seconds of each turn of the loop."""
    reader = LineReader(body, 1, SeriesCache(), lambda: NOW)
    stamps_s = [time.thread_time()]
    stamps_s.extend(time.thread_time() for _ in reader.read())
    return [end - start for start, end in pairwise(stamps_s)]


@pytest.mark.slow
def test_every_value_is_finite() -> None:
    rng = random.Random(1)
    for _ in range(20_000):
        text = "".join(rng.choices("0123456789.-+eEinfatu_ ", k=rng.randrange(1, 8)))
        for _, (_, values) in read(f"a x={text}").columns.items():
            assert all(math.isfinite(value) for value in values)
