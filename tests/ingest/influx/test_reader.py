"""The grammar of InfluxDB's line protocol."""

from __future__ import annotations

import math
import random
import string
from unittest.mock import patch

import pytest

from appliance.ingest.influx.reader import LineReader
from appliance.ingest.influx.single_line import read_single_line
from appliance.ingest.influx.values import AUTO, FIELDS_MAX, PRECISIONS
from appliance.ingest.influx.vocabulary import Vocabulary
from appliance.ingest.readings import NO_TIME, Value
from appliance.limits import TEXT_BYTES_MAX
from benchmarks.harness.cpu_stopwatch import CpuStopwatch
from tests.ingest.influx import generated_bodies
from tests.ingest.influx.both_ways import Result
from tests.ingest.influx.both_ways import read_both_ways as read

THEN = 1_700_000_000_000_000_000


def single(result: Result) -> tuple[str, str, Value, int]:
    """Return sensor, metric, value and time of the only reading."""
    assert result.unreadable_count == 0, result.first_unreadable
    [((sensor, metric), time_ns, value)] = result.rows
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
    assert single(read(line)) == (sensor, metric, value, NO_TIME)
    assert single(read(f"{line} {THEN}\n")) == (sensor, metric, value, THEN)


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
    assert single(read(f"a value={text}\n"))[2] == value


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
    assert reader.sensors == ["before", "after"]


def test_bytes_that_are_not_text_are_set_aside() -> None:
    for line in (b"\xff value=1", b"a,host=\xff value=1", b"a \xff=1"):
        assert read(line).unreadable_count == 1


def test_a_line_with_one_bad_field_is_set_aside_whole() -> None:
    reader = read("a good=1,bad=x\n")
    assert (reader.rows, reader.unreadable_count) == ([], 1)


@pytest.mark.parametrize("body", ["", "\n", "\r\n", "\n\n\n", "# a=1\n", "  \n", "  # a b=1"])
def test_a_body_may_hold_nothing(body: str) -> None:
    reader = read(body)
    assert (reader.rows, reader.unreadable_count) == ([], 0)


def test_lines_may_end_as_in_windows() -> None:
    assert read("a x=1\r\nb x=2\r\n").sensors == ["a", "b"]


@pytest.mark.parametrize(
    ("quoted", "text"),
    [
        (r"on, \"off\" = \\", 'on, "off" = \\'),
        ("", ""),
        ("21.5", "21.5"),
        ("YQ==", "YQ=="),
        (r"C:\new", r"C:\new"),
        ("one\ntwo x=1\n", "one\ntwo x=1\n"),
        ("one\r\nzwölf", "one\r\nzwölf"),
    ],
)
def test_text_stays_as_it_was_written(quoted: str, text: str) -> None:
    rows = read(f'a t="{quoted}",n=1 {THEN}\r\nb t="{quoted}"\r\n').rows
    assert [value for _, _, value in rows] == [text.encode(), 1, text.encode()]


@pytest.mark.parametrize("character", ["x", "ü", '\\"'])
@pytest.mark.parametrize("more", [-1, 0, 1])
def test_a_text_above_the_limit_costs_only_itself(character: str, more: int) -> None:
    text = character * (TEXT_BYTES_MAX // (2 if character == "ü" else 1) + more)
    result = read(f'a t="{text}",n=1,u="x"\n')
    assert (len(result.rows), result.text_count) == ((2, 1) if more > 0 else (3, 0))


def test_a_text_that_is_not_utf_8_costs_only_itself() -> None:
    result = read(b'a t="\xe4",n=1\n')
    assert (result.rows, result.text_count) == ([(("a", "n"), NO_TIME, 1)], 1)


def test_an_unclosed_text_does_not_swallow_other_lines() -> None:
    result = read('a text="one\nb n=2\nc n=3')
    assert (result.sensors, result.unreadable_count) == (["b", "c"], 1)


@pytest.mark.parametrize("more", [-1, 0, 1])
def test_a_line_has_a_limit_on_its_fields(more: int) -> None:
    assert read("a " + ",".join(["x=1"] * (FIELDS_MAX + more)) + "\n").unreadable_count == (more > 0)


@pytest.mark.parametrize(
    ("precision", "stamp"),
    [("ns", THEN), ("n", THEN), ("", THEN), ("us", THEN // 10**3), ("u", THEN // 10**3), ("ms", THEN // 10**6),
     ("s", THEN // 10**9), ("m", THEN // (60 * 10**9)), ("h", THEN // (3600 * 10**9))],
)  # fmt: skip
def test_precision_is_the_unit_of_times(precision: str, stamp: int) -> None:
    unit_ns = PRECISIONS[precision]
    assert single(read(f"a x=1 {stamp}\n", unit_ns))[3] == stamp * unit_ns


def test_seconds_taken_for_nanoseconds_are_refused() -> None:
    reader = read("a x=1 1700000000")
    assert reader.first_unreadable is not None
    assert "1970" in reader.first_unreadable[1]
    assert read("a x=1 -1700000000").unreadable_count == 0, "before 1970 there were readings, too"


@pytest.mark.slow
@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.long) for seed in (1, 2, 3))])
def test_columns_give_what_single_lines_give(seed: int) -> None:
    rng = random.Random(seed)
    for _ in range(60):
        unit_ns = rng.choice([AUTO, 1, 10**3, 10**9, 3_600 * 10**9])
        body = generated_bodies.body(rng, unit_ns, rng.choice([1, 5, 40]))
        read(body, unit_ns, slice_bytes=rng.choice([50, 300, 1 << 16]), goes_on=rng.random() < 0.2)


@pytest.mark.slow
def test_a_single_line_is_read_as_by_the_reader() -> None:
    rng = random.Random(5)
    vocabulary = Vocabulary()
    single_count = 0
    for _ in range(3_000):
        body = generated_bodies.body(rng, 1, 1)
        reader = LineReader(body, 1, vocabulary)
        list(reader.read())
        if (found := read_single_line(body, 1, vocabulary, None)) is not None:
            readings = reader.take()
            numbers, time_ns = found
            rows = [(field, time_ns, bits) for field, bits in numbers]
            assert rows == list(zip(readings.fields, readings.times, readings.bits, strict=True)), body
            single_count += 1
    assert single_count > 100


@pytest.mark.parametrize(
    ("line", "alone_count"),
    [
        ('a t="x, y=\\"1\\"\nz",n=-1i', 0),
        ("a\\ b,k=c\\,d e\\=f=t,u=1u\r", 0),
        ("a x=.5,y=1e3 ", 0),
        ("# note", 0),
        ("", 0),
        ("a x=", 1),
        ("a x=1.2.3", 1),
        ('a,host="pi" x=1', 1),
        ('a,b=c"d x=1', 0),
        ('a x=1" 5', 1),
    ],
)
def test_an_unusual_line_is_the_only_one_that_is_read_alone(line: str, alone_count: int) -> None:
    others = f'b x=1,t="y" {THEN}\n' * 100
    with patch.object(LineReader, "_read_line", autospec=True, side_effect=LineReader._read_line) as alone:
        list(LineReader(f"{others}{line}\n{others}".encode(), 1, Vocabulary()).read())
    assert alone.call_count == alone_count


@pytest.mark.slow
def test_the_lines_of_a_python_client_are_read_back() -> None:
    """Any sensor and metric, escaped as the documentation says, give the series of that name."""
    rng = random.Random(3)
    letters = string.ascii_letters + " ,=\"'%/.°é~#"
    for _ in range(500):
        sensor, metric = ("x" + "".join(rng.choices(letters, k=rng.randrange(1, 20))) for _ in range(2))
        measurement = metric.replace(",", r"\,").replace(" ", r"\ ")
        tag = sensor.replace(",", r"\,").replace("=", r"\=").replace(" ", r"\ ")
        assert single(read(f"{measurement},sensor={tag} value=1\n"))[:2] == (sensor, metric)


HOSTILE: dict[str, bytes] = {
    "only line ends": b"\n" * (4 << 20),
    "one line of many fields": b"a " + b",".join([b"x=1"] * 1_000_000),
    "one long head": b"a," + b"b" * (4 << 20) + b"=1 x=1",
    "many tags": b"a" + b",b=c" * 1_000_000 + b" x=1",
    "quotes": b'a x="' * 800_000,
    "escaped quotes": b'a x="\\"\n' * 100_000,
    "backslashes": b"\\" * (4 << 20),
    "backslashes in a text": b'a x="' + b"\\" * (4 << 20),
    "short lines": b"a b=1\n" * 690_000,
    "new heads": b"".join(b"%x a=1\n" % number for number in range(50_000)),
    "bad heads": b", a=1\n" * 50_000,
    "bad numbers": b"a b=-\n" * 50_000,
    "empty texts": b'a b=""\n' * 100_000,
    "stray quotes": b'a,b="c d=1\n' * 50_000,
    "spaces": b" " * (4 << 20),
    "commas": b"a " + b"," * (4 << 20),
    "equals signs": b"a " + b"=" * (4 << 20),
}


TURN_S_MAX = 0.05
"""The product's bound is 5 ms; ten times that is a fault."""


COSTLY = ("bad heads", "new heads", "stray quotes", "escaped quotes", "backslashes in a text")


@pytest.mark.parametrize(
    "name", [pytest.param(name, marks=pytest.mark.long) if name in COSTLY else name for name in HOSTILE]
)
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
    reader = LineReader(body, 1, Vocabulary())
    stopwatch = CpuStopwatch()
    return [stopwatch.lap_s() for _ in reader.read()]


@pytest.mark.slow
@pytest.mark.parametrize("count", [300, pytest.param(1_500, marks=pytest.mark.long)])
def test_every_value_is_finite(count: int) -> None:
    rng = random.Random(1)
    for _ in range(count):
        text = "".join(rng.choices("0123456789.-+eEinfatu_ ", k=rng.randrange(1, 8)))
        assert all(math.isfinite(float(value)) for _, _, value in read(f"a x={text}\n").rows)
