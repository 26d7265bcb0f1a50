"""The readings that messages of real devices give."""

from __future__ import annotations

import json

import pytest

from appliance.intake.mqtt.messages import MessageRefused, read_message
from tests.intake.fake_node import NOW_NS

NOW_MS = NOW_NS // 1_000_000


def values(topic: str, payload: str | bytes) -> dict[str, float]:
    """Return the values of a message by "SENSOR METRIC"."""
    content = payload if isinstance(payload, bytes) else payload.encode()
    return {" ".join(series): value for series, value in read_message(topic, content, NOW_NS).values}


@pytest.mark.parametrize(
    ("topic", "payload", "expected"),
    [
        (
            "zigbee2mqtt/kitchen",
            '{"battery":97,"contact":false,"linkquality":120,"temperature":21.5,"update":{"state":"idle"}}',
            {"battery": 97, "contact": 0, "linkquality": 120, "temperature": 21.5},
        ),
        (
            "tele/attic/SENSOR",
            '{"Time":"2026-01-05T11:00:00","AM2301":{"Temperature":4.5,"Humidity":61},"TempUnit":"C"}',
            {"AM2301.Temperature": 4.5, "AM2301.Humidity": 61},
        ),
        (
            "shellyplus1-a8/status/switch:0",
            '{"id":0,"output":true,"aenergy":{"total":7.5,"by_minute":[1,2.5,0]}}',
            {
                "id": 0, "output": 1, "aenergy.total": 7.5,
                "aenergy.by_minute.0": 1, "aenergy.by_minute.1": 2.5, "aenergy.by_minute.2": 0,
            },
        ),
        ("a/b", '{"list":[1,"x"],"none":null,"inf":1e999,"big":12345678901234567890}', {"big": 12345678901234567890.0}),
    ],
)  # fmt: skip
def test_json_has_a_metric_for_each_path(topic: str, payload: str, expected: dict[str, float]) -> None:
    assert values(topic, payload) == {f"{topic} {metric}": value for metric, value in expected.items()}


@pytest.mark.parametrize(
    ("topic", "payload", "expected"),
    [
        ("node/sensor/soil/state", "21.75", {"node/sensor/soil state": 21.75}),
        ("door", "OPEN", {"door value": 1}),
        ("home/door", b"closed\0", {"home door": 0}),
        ("home/x", b"\xef\xbb\xbf -1.5e1\r\n", {"home x": -15}),
        ("home/x", "21,5", {}),
        ("home/x", "nan", {}),
        ("home/x", "", {}),
        ("home/x", b"\xb0C", {}),
        ("collectd/pi/load/load", "1767607199.500:0.1:0.2:0.3", {
            "collectd/pi/load load.0": 0.1, "collectd/pi/load load.1": 0.2, "collectd/pi/load load.2": 0.3,
        }),
        ("home/*", "1", {"home %2A": 1}),
    ],
)  # fmt: skip
def test_a_plain_value_takes_its_metric_from_the_last_topic_level(
    topic: str, payload: str | bytes, expected: dict[str, float]
) -> None:
    assert values(topic, payload) == expected


@pytest.mark.parametrize(
    ("time", "time_ms"),
    [
        ({"last_seen": NOW_MS - 5}, NOW_MS - 5),
        ({"last_seen": "2026-01-05T11:00:00+01:00"}, NOW_MS),
        ({"received_at": "2026-01-05T09:59:59.5Z"}, NOW_MS - 500),
        ({"last_seen": "2026-01-05T11:00:00"}, None),
        ({"last_seen": 5_000}, None),
        ({"last_seen": NOW_MS + 301_000}, None),
        ({"Time": "2026-01-05T11:00:00Z"}, None),
    ],
)
def test_only_a_plausible_time_is_used(time: dict[str, object], time_ms: int | None) -> None:
    found = read_message("a/b", json.dumps({"x": 1, **time}).encode(), NOW_NS)
    assert found.time_ns == (None if time_ms is None else time_ms * 1_000_000)
    assert found.values[0] == (("a/b", "x"), 1.0)


@pytest.mark.parametrize(
    ("topic", "payload", "reason"),
    [
        ("", b"1", "UTF-8"),
        ("a/b", b"1" * 65_537, "65536 bytes"),
        ("a/b", json.dumps({str(each): each for each in range(201)}).encode(), "200 values"),
    ],
)
def test_a_message_without_a_topic_or_above_a_limit_is_refused(
    topic: str, payload: bytes, reason: str
) -> None:
    with pytest.raises(MessageRefused, match=reason):
        read_message(topic, payload, NOW_NS)


@pytest.mark.parametrize("depth", [900, 30_000])
def test_deeply_nested_json_is_refused_or_left_out(depth: int) -> None:
    payload = b'{"a":' * depth + b"1" + b"}" * depth
    try:
        found = read_message("a/b", payload, NOW_NS)
    except MessageRefused:
        return
    assert len(found.values) + found.text_count == 1
