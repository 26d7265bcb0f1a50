"""Names of series that other programs write: the table of docs/reference/http.md, and rules for any tags."""

from __future__ import annotations

import re
from hashlib import sha256

import pytest
from hypothesis import given
from hypothesis import strategies as st

from appliance.api import validate
from appliance.errors import InvalidArgument
from appliance.names.from_tags import (
    METRIC_BYTES_MAX,
    SENSOR_TAGS,
    metric_name,
    sensor_name,
    series_name,
    switch_value,
)

TEXT = st.text(st.characters(exclude_categories=["Cs"]), min_size=1, max_size=12)
AWKWARD = st.text(st.sampled_from("a/=%2F25 *?[~é\n"), min_size=1, max_size=8)
TAG_TEXT = st.one_of(TEXT, AWKWARD)


@pytest.mark.parametrize(
    ("measurement", "tags", "field", "sensor", "metric"),
    [
        ("°C", {"domain": "sensor", "entity_id": "kitchen_temperature", "source": "HA"}, "value",
         "sensor.kitchen_temperature", "°C"),
        ("climate.living", {"domain": "climate", "entity_id": "living"}, "current_temperature",
         "climate.living", "current_temperature"),
        ("climate.living", {"domain": "climate", "entity_id": "living"}, "value", "climate.living", "value"),
        ("°C", {"domain": "sensor", "entity_id": "hall", "host": "cabin"}, "value", "cabin/sensor.hall", "°C"),
        ("cpu", {"cpu": "cpu0", "host": "pi"}, "usage_idle", "pi/cpu=cpu0", "cpu.usage_idle"),
        ("temperature", {"room": "kitchen"}, "value", "room=kitchen", "temperature"),
        ("kitchen", {}, "temperature", "kitchen", "temperature"),
        ("kitchen", {}, "value", "kitchen", "value"),
        ("temperature", {"sensor": "kitchen"}, "value", "kitchen", "temperature"),
        ("t", {"device": "d1", "host": "pi", "b": "2", "a": "1"}, "value", "pi/a=1/b=2/device=d1", "t"),
        ("t", {"domain": "only"}, "value", "domain=only", "t"),
        ("t*[?", {"a/b=c": "x=y/%41%zz"}, "v\n", "a%2Fb%3Dc=x%3Dy/%2541%zz", "t%2A%5B%3F.v%0A"),
        ("t", {"host": "x/a=b", "c": "d"}, "value", "x/a%3Db/c=d", "t"),
    ],
)  # fmt: skip
def test_a_line_names_its_series(measurement, tags, field, sensor, metric) -> None:
    assert series_name(measurement, tags, field) == (sensor, metric)


def read_back(sensor: str) -> dict[str, str]:
    """Parse the tags in a sensor's name. A piece without an equals sign belongs to the value before it."""
    tags: dict[str, str] = {}
    key = ""
    for piece in sensor.split("/"):
        if "=" in piece:
            key, value = piece.split("=")
            tags[key] = value
        elif key:
            tags[key] += f"/{piece}"
    return {unescaped(key): unescaped(value) for key, value in tags.items()}


def unescaped(text: str) -> str:
    return re.sub(r"(?:%[0-9A-F]{2})+", lambda found: bytes.fromhex(found[0].replace("%", "")).decode(), text)


@given(st.dictionaries(TAG_TEXT, TAG_TEXT, min_size=1, max_size=5), st.one_of(st.none(), TAG_TEXT))
def test_tags_can_be_read_back_from_a_sensor_that_was_not_cut(tags, host) -> None:
    others = {key: value for key, value in tags.items() if key not in SENSOR_TAGS} or {"room": "1"}
    whole = others if host is None else {**others, "host": host}
    sensor, _ = series_name("m", whole, "value")
    if "~" in sensor and len(sensor.encode()) > 180:
        return
    assert read_back(sensor) == others


@given(TEXT, TEXT)
def test_the_tag_sensor_gives_the_same_series_name_as_grpc(sensor, metric) -> None:
    try:
        validate.name("sensor", sensor)
        validate.name("metric", metric)
    except InvalidArgument:
        return
    assert series_name(metric, {"sensor": sensor}, "value") == (sensor, metric)


@given(
    st.text(min_size=1, max_size=300),
    st.dictionaries(st.text(min_size=1), st.text(min_size=1)),
    st.text(min_size=1),
)
def test_every_name_is_one_that_the_cluster_takes(measurement, tags, field) -> None:
    sensor, metric = series_name(measurement, tags, field)
    assert validate.name("sensor", sensor) == sensor
    assert validate.name("metric", metric) == metric
    assert len(metric.encode()) <= METRIC_BYTES_MAX


def test_a_long_name_keeps_its_beginning_and_differs_by_its_digest() -> None:
    assert sensor_name("a" * 200) == "a" * 200
    assert sensor_name("a" * 201) == "a" * 183 + "~a92efd82109373e5"
    assert metric_name("é" * 90) == "é" * 90
    assert metric_name("é" * 91).startswith("é" * 81 + "~")
    assert metric_name("é" * 91) != metric_name("é" * 92)


@pytest.mark.parametrize(
    ("text", "value"),
    [("on", 1.0), ("Open", 1.0), ("TRUE", 1.0), ("yes", 1.0), ("home", 1.0), ("online", 1.0),
     ("OFF", 0.0), ("closed", 0.0), ("false", 0.0), ("no", 0.0), ("not_home", 0.0), ("offline", 0.0),
     ("heat", None), ("", None), ("1", None)],
)  # fmt: skip
def test_words_for_on_and_off_are_one_and_zero(text, value) -> None:
    assert switch_value(text) == value


@given(st.text(st.sampled_from("aé*\n€"), min_size=40, max_size=250), TAG_TEXT)
def test_a_long_measurement_gives_the_metric_of_the_whole_text(measurement: str, field: str) -> None:
    whole = measurement if field == "value" else f"{measurement}.{field}"
    assert series_name(measurement, {"host": "pi"}, field) == ("pi", metric_name(whole))


def test_a_long_name_ends_with_the_digest_of_its_escaped_text() -> None:
    digest = sha256(b"%2A" * 200 + b".x%3F").hexdigest()[:16]
    assert series_name("*" * 200, {"host": "pi"}, "x?") == ("pi", f"{'%2A' * 54}%~{digest}")
