"""`forward --as-written`: readings as the lines that wrote them."""

from __future__ import annotations

import math

import pytest

from appliance.forward.lines import Dialect, LineFormat, Unfit
from appliance.forward.written_lines import WrittenLineFormat
from appliance.names.buckets import prefixed
from appliance.names.origins import FieldType, Origin
from raftberry.v1 import reading_pb2


def origin(kind: FieldType, measurement: str = "cpu", field: str = "used", **tags: str) -> Origin:
    return Origin(measurement, tuple(sorted(tags.items())), field, kind)


def one(**values) -> reading_pb2.Readings:
    return reading_pb2.Readings(
        sensor="pi", metric="m", time_unix_nano=[7], **{name: [value] for name, value in values.items()}
    )


def written(*origins: Origin, dialect=Dialect.INFLUXDB, **tags: str) -> tuple[WrittenLineFormat, list[str]]:
    said: list[str] = []
    return WrittenLineFormat(tags, lambda: dialect, lambda _: origins, say=said.append), said


@pytest.mark.parametrize(
    ("kind", "readings", "value"),
    [
        (FieldType.FLOAT, one(value=5.0), "5.0"),
        (FieldType.INTEGER, one(value=-5.0), "-5i"),
        (FieldType.INTEGER, one(int_value=2**63 - 3), f"{2**63 - 3}i"),
        (FieldType.INTEGER, one(value=2.0**63), f"{2**63 - 1}i"),
        (FieldType.INTEGER, one(value=5.5), "5.5"),
        (FieldType.INTEGER, one(value=1e30), "1e+30"),
        (FieldType.UNSIGNED, one(value=5.0), "5u"),
        (FieldType.UNSIGNED, one(value=-5.0), "-5.0"),
        (FieldType.BOOLEAN, one(value=1.0), "true"),
        (FieldType.BOOLEAN, one(int_value=0), "false"),
        (FieldType.BOOLEAN, one(value=2.0), "2.0"),
        (FieldType.STRING, one(text_value='a "b"\n,c=1 \\'), '"a \\"b\\"\n,c=1 \\\\"'),
        (FieldType.STRING, one(text_value=""), '""'),
    ],
)
def test_a_value_has_the_type_of_its_field_if_it_fits(kind, readings, value):
    lines, said = written(origin(kind, host="pi"))
    assert lines.lines(readings) == [f"cpu,host=pi used={value} 7\n"]
    assert not said


def test_names_are_escaped():
    lines, _ = written(origin(FieldType.FLOAT, "a b,c=d", "e f,g=h", **{"k =,": "v =,"}))
    assert lines.lines(one(value=1.0)) == ["a\\ b\\,c=d,k\\ \\=\\,=v\\ \\=\\, e\\ f\\,g\\=h=1.0 7\n"]


def test_a_series_without_an_origin_gets_the_usual_line():
    usual = LineFormat({"site": "x"}, lambda: Dialect.INFLUXDB)
    assert written(site="x")[0].lines(one(int_value=5)) == usual.lines(one(int_value=5))


def test_text_without_an_origin_does_not_take_the_field_of_numbers_in_influxdb():
    assert written()[0].lines(one(text_value="on")) == ['m,sensor=pi text="on" 7\n']
    assert written(dialect=Dialect.RAFTBERRY)[0].lines(one(text_value="on")) == ['m,sensor=pi value="on" 7\n']


def test_victoriametrics_gets_no_text():
    lines, _ = written(origin(FieldType.STRING), dialect=Dialect.VICTORIAMETRICS)
    assert lines.lines(one(text_value="5")) + lines.lines(one(text_value="6")) == []
    assert lines.left_out == {Unfit.TEXT: 2}


def test_each_origin_gets_a_line_and_a_field_of_two_types_one():
    lines, said = written(origin(FieldType.INTEGER), origin(FieldType.FLOAT), origin(FieldType.INTEGER, "b"))
    assert lines.lines(one(value=5.0)) == ["cpu used=5.0 7\n", "b used=5i 7\n"]
    assert "several origins" in said[0]


def test_a_written_tag_is_not_replaced():
    lines, said = written(origin(FieldType.FLOAT, host="pi"), host="farm", a="1")
    assert lines.lines(one(value=5.0)) == ["cpu,a=1,host=pi used=5.0 7\n"]
    assert "--tag" in said[0]


def test_nan_is_counted_and_left_out():
    lines, _ = written(origin(FieldType.INTEGER))
    assert (lines.lines(one(value=math.nan)), lines.left_out.total()) == ([], 1)


@pytest.mark.parametrize("host", ["pi", "p" * 199])
@pytest.mark.parametrize(("sensors", "tag"), [("*", ",raftberry_prefix=db:a/"), ("db:a/*", "")])
def test_a_separate_database_is_tagged_unless_it_is_sent_alone(host, sensors, tag):
    said = []
    origins = (origin(FieldType.FLOAT, host=host),)
    form = WrittenLineFormat(
        {}, lambda: Dialect.INFLUXDB, lambda _: origins, say=said.append, sensors=sensors
    )
    readings = one(value=1.0)
    readings.sensor = prefixed("db:a/", host)
    assert form.lines(readings) == [f"cpu,host={host}{tag} used=1.0 7\n"]
    assert len(said) == bool(tag)


def test_an_entity_of_a_separate_database_keeps_its_name_in_another_cluster():
    form, _ = written(origin(FieldType.FLOAT, domain="sensor", entity_id="a"), dialect=Dialect.RAFTBERRY)
    readings = one(value=1.0)
    readings.sensor = "db:a/sensor.a"
    assert form.lines(readings) == ["m,sensor=db:a/sensor.a value=1.0 7\n"]


@pytest.mark.parametrize(("sensors", "tag"), [("*", ",raftberry_prefix=db:b/"), ("*@db:b", "")])
def test_a_twin_is_tagged_unless_it_is_sent_alone(sensors, tag):
    origins = (origin(FieldType.FLOAT, host="pi"),)
    form = WrittenLineFormat({}, lambda: Dialect.INFLUXDB, lambda _: origins, say=print, sensors=sensors)
    readings = one(value=1.0)
    readings.sensor = "pi@db:b"
    assert form.lines(readings) == [f"cpu,host=pi{tag} used=1.0 7\n"]


@pytest.mark.parametrize(
    ("dialect", "kinds", "suffix", "count"),
    [
        (Dialect.RAFTBERRY, [], "i", 0),
        (Dialect.RAFTBERRY, [FieldType.FLOAT], "i", 0),
        (Dialect.INFLUXDB, [], "", 1),
        (Dialect.INFLUXDB, [FieldType.FLOAT], "", 1),
        (Dialect.INFLUXDB, [FieldType.INTEGER], "i", 0),
        (Dialect.VICTORIAMETRICS, [FieldType.INTEGER], "i", 1),
    ],
)
def test_a_large_integer_arrives_exactly_or_is_counted(dialect, kinds, suffix, count):
    lines, _ = written(*map(origin, kinds), dialect=dialect)
    (line,) = lines.lines(one(int_value=2**53 + 1))
    assert (line.rpartition("=")[2], lines.left_out.total()) == (f"{2**53 + 1}{suffix} 7\n", count)
