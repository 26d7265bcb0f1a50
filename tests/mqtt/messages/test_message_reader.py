"""The readings that messages of real devices give."""

from __future__ import annotations

import gc
import json

import pytest
from paho.mqtt.client import topic_matches_sub

from appliance.mqtt.messages.collector import TEXTS_MAX
from appliance.mqtt.messages.large_messages import VALUES_MAX
from appliance.mqtt.messages.parsed import MessageRefused
from appliance.mqtt.messages.reader import read_message
from appliance.mqtt.messages.topics import Filters
from appliance.names.from_tags import series_name
from tests.memory_node import NOW_NS

NOW_MS = NOW_NS // 1_000_000


def values(topic: str, payload: str | bytes) -> dict[str, float]:
    """Return the numbers of a message by "SENSOR METRIC"."""
    content = payload if isinstance(payload, bytes) else payload.encode()
    found = read_message(topic, content, NOW_NS).values
    return {" ".join(series): value for series, value, _ in found if not isinstance(value, str)}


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
                "output": 1, "aenergy.total": 7.5,
                "aenergy.by_minute.0": 1, "aenergy.by_minute.1": 2.5, "aenergy.by_minute.2": 0,
            },
        ),
        (
            "a/b",
            '{"list":[1,"x"],"none":null,"inf":1e999,"big":12345678901234567890}',
            {"big": 12345678901234567890.0, "list.0": 1},
        ),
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
        ("shellies/s1/sensor/state", "close", {"shellies/s1/sensor state": 0}),
        ("home/x", "007", {"home x": 7}),
        ("home/x", '"007"', {}),
        ("home/x", "21,5", {}),
        ("home/x", "nan", {}),
        ("home/x", "21.1e", {}),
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
        ({"Time": "2026-01-05T10:30:00+01:00"}, NOW_MS - 1_800_000),
        ({"time": "2026-01-05 10:00:00+0000"}, NOW_MS),
        ({"time": str(NOW_MS // 1_000)}, NOW_MS),
        ({"timestamp": NOW_MS - 7}, NOW_MS - 7),
        ({"timestamp": NOW_MS * 1_000}, NOW_MS),
        ({"timestamp": NOW_NS}, NOW_MS),
        ({"ts": NOW_MS // 1_000 - 0.27}, NOW_MS - 270),
        ({"tst": NOW_MS // 1_000}, NOW_MS),
        ({"time": NOW_MS - 1, "last_seen": NOW_MS - 2}, NOW_MS - 2),
        ({"last_seen": 5_000, "time": NOW_MS}, NOW_MS),
        ({"last_seen": "2026-01-05T11:00:00"}, None),
        ({"Time": "2026-01-05T09:00:00"}, None),
        ({"Time": "1970-01-01T00:00:12Z"}, None),
        ({"last_seen": 5_000}, None),
        ({"last_seen": NOW_MS + 301_000}, None),
    ],
)
def test_only_a_plausible_time_is_used(time: dict[str, object], time_ms: int | None) -> None:
    found = read_message("a/b", json.dumps({"x": 1, **time}).encode(), NOW_NS)
    assert found.values == [(("a/b", "x"), 1.0, None if time_ms is None else time_ms * 1_000_000)]


def test_a_duration_called_time_is_a_reading() -> None:
    assert values("oven", '{"time": 35}') == {"oven time": 35}


@pytest.mark.parametrize(
    ("payload", "expected", "counts"),
    [
        ('{"a":{"t":4.5},"b":{"t":nan,"h":-nan},"unit":"a nan, b"}', {"a.t": 4.5, "unit": "a nan, b"}, {"text": 2}),
        ('{"t":NaN,"u":-Infinity,"v":ovf,"w":1e-2}', {"w": 0.01}, {"text": 3}),
        ('{"t":,"h":.5,"relay":ON,"list":[1,inf,],"last":}', {"h": 0.5, "relay": 1, "list.0": 1}, {"text": 1}),
        ('{"a":"say \\"1\\"","b":nan,"c":2}', {"a": 'say "1"', "c": 2}, {"text": 1}),
        ('{"rxInfo":[{"rssi":-101,"snr":4.5}]}', {"rxInfo.0.rssi": -101, "rxInfo.0.snr": 4.5}, {}),
        ('{"grid":[[1],[2]],"regions":["home"]}', {"grid.0.0": 1, "grid.1.0": 2, "regions.0": "home"}, {}),
        ('{"t":1,"t":2,"a.b":3,"a":{"b":4}}', {"t": 2, "a.b": 4}, {"refused": 2}),
        (json.dumps({"forecast": [{"w": 1}] * 1_000, "power": 5}), {"power": 5}, {"refused": 1_000}),
        ('{"SerialNumber":"00123","devEui":"0000000079250001","grid":1}', {"grid": 1}, {"metadata": 2}),
        ('{"meter":{"serial_no":7,"gatewayID":8,"humid":9}}', {"meter.humid": 9}, {"metadata": 2}),
        ('{"Data":"123E45","Color":"00E100","c":"001000"}', {"Data": "123E45", "Color": "00E100", "c": "001000"}, {}),
        ('{"a":"0","b":"1.5e3","c":"1e-2","d":1e3,"e":"100"}', {"a": 0, "b": 1500, "c": 0.01, "d": 1000, "e": 100}, {}),
        ('{"ts":12,"tst":1700000000,"timestamp":4000000000,"v":1}', {"v": 1}, {"metadata": 3}),
        ('{"tag":"89490200001234567890","total":"00012.5"}', {"total": 12.5}, {"metadata": 1}),
    ],
)  # fmt: skip
def test_what_is_readable_is_stored_and_all_else_is_counted(
    payload: str, expected: dict[str, float], counts: dict[str, int]
) -> None:
    found = read_message("a/b", payload.encode(), NOW_NS)
    assert {metric: value for (_, metric), value, _ in found.values} == expected
    assert found.counts == counts


def test_a_list_of_objects_takes_its_metric_from_the_topic() -> None:
    assert values("in/probes", '[{"value":3.5},{"value":4.5}]') == {
        "in probes.0.value": 3.5,
        "in probes.1.value": 4.5,
    }


@pytest.mark.parametrize("payload", ['{"t":21,5}', '{"t":1 2}', '{"t":21.5,"h":6', "{'t': 1}"])
def test_json_is_not_repaired_by_a_guess(payload: str) -> None:
    with pytest.raises(MessageRefused, match="not valid JSON"):
        values("a/b", payload)


TOWER = {"model": "Acurite-Tower", "id": 5812, "channel": "A", "battery_ok": 1}
NEXUS = {"model": "Nexus-TH", "id": 1, "channel": 2, "battery_ok": 1}
THEENGS = {"id": "A4:C1:38:00:00:01", "model": "TH Sensor", "tempc": 20}


@pytest.mark.parametrize(
    ("topic", "content", "expected"),
    [
        ("rtl_433/pi/events", TOWER, ["rtl_433/pi/events/Acurite-Tower/5812/A battery_ok"]),
        ("rtl_433/1/events", NEXUS, ["rtl_433/1/events/Nexus-TH/1/2 battery_ok"]),
        ("home/rtl_433", {"model": "X", "id": 433, "t": 1}, ["home/rtl_433/X/433 t"]),
        ("home/rtl_433", {"model": "Smoke", "count": 1}, ["home/rtl_433/Smoke count"]),
        ("radio", {"model": "X", "channel": 3, "t": 1}, ["radio/X/3 t"]),
        ("omg/RTL_433toMQTT/Acurite-Tower/A/5812", TOWER, ["omg/RTL_433toMQTT/Acurite-Tower/A/5812 battery_ok"]),
        ("rtl_433/Nexus-TH/2", NEXUS, ["rtl_433/Nexus-TH/2 battery_ok", "rtl_433/Nexus-TH/2 channel"]),
        ("home/gw/BTtoMQTT/A4C138000001", THEENGS, ["home/gw/BTtoMQTT/A4C138000001 tempc"]),
        ("ble/a4c138000001/state", THEENGS, ["ble/a4c138000001/state tempc"]),
        ("home/attic", {"model": "BME280", "t": 1}, ["home/attic t"]),
        ("domoticz/out", {"id": "82001", "idx": 7, "svalue1": "20.4"}, ["domoticz/out/7 svalue1"]),
        ("domoticz/out/7", {"idx": 7, "nvalue": 1}, ["domoticz/out/7 nvalue"]),
        ("domoticz/in", {"idx": 7, "svalue": "20.4;48"}, ["domoticz/in/7 svalue.0", "domoticz/in/7 svalue.1"]),
        ("domoticz/in", {"command": "switchlight", "idx": 7, "switchcmd": "On"}, []),
        ("rtl_433/events", {"model": "IDM", "ERTSerialNumber": 111, "n": 1}, ["rtl_433/events/IDM/111 n"]),
        ("amr", {"Type": "SCM", "Message": {"ID": 111, "n": 1}}, ["amr/SCM/111 Message.n"]),
        ("amr", {"Type": "SCM+", "Message": {"EndpointID": 111, "n": 1}}, ["amr/SCM+/111 Message.n"]),
        ("amr/111", {"Type": "SCM", "Message": {"ID": 111, "n": 1}}, ["amr/111 Message.n"]),
        ("chat", {"Type": "note", "Message": {"ID": 111, "n": 1}}, ["chat Message.n"]),
        ("wm", {"meter": "izar", "id": "00072642", "total_m3": 1}, ["wm/izar/00072642 total_m3"]),
        ("wm/tap", {"meter": "izar", "name": "tap", "id": "00072642", "total_m3": 1}, ["wm/tap total_m3"]),
        ("home/meter", {"idx": 7, "power": 1}, ["home/meter power"]),
    ],
)  # fmt: skip
def test_the_payload_names_the_device_only_if_the_topic_does_not(
    topic: str, content: dict[str, object], expected: list[str]
) -> None:
    assert sorted(values(topic, json.dumps(content))) == expected


@pytest.mark.parametrize(
    ("topic", "wildcard", "literal"),
    [
        ("zigbee2mqtt/cellar/valve/set", "zigbee2mqtt/#", "zigbee2mqtt/+/+/set"),
        ("zigbee2mqtt/lamp/set/brightness", "zigbee2mqtt/#", "zigbee2mqtt/lamp/set/brightness"),
        ("zigbee2mqtt/bridge/health", "zigbee2mqtt/#", "zigbee2mqtt/bridge/#"),
        ("zigbee2mqtt/lamp/get", "zigbee2mqtt/#", "zigbee2mqtt/+/get"),
        ("openWB/set/counter/4/get/power", "openWB/#", "openWB/set/#"),
        ("cmnd/plug/POWER", "+/plug/POWER", "cmnd/#"),
        ("shelly1/command/switch:0", "#", "+/command/+"),
        ("evcc/loadpoints/1/limitSoc/set", "evcc/#", "evcc/loadpoints/1/limitSoc/set"),
        ("homeassistant/sensor/a/config", "homeassistant/#", "homeassistant/+/+/config"),
        ("W/c0719ba04388/settings/0/Limit", "#", "W/#"),
        ("homie/a/$fw/name", "homie/#", "homie/+/$fw/+"),
        ("N/c0719ba04388/system/0/Serial", "N/#", "N/+/system/0/Serial"),
        ("rtl_433/pi/devices/Nexus-TH/1/58/id", "rtl_433/#", "rtl_433/pi/devices/+/+/+/id"),
    ],
)
@pytest.mark.parametrize("payload", [b"80", b'{"value": 80}'])
def test_commands_metadata_and_identifiers_are_stored_only_if_a_filter_names_them(
    topic: str, wildcard: str, literal: str, payload: bytes
) -> None:
    found = read_message(topic, payload, NOW_NS, Filters([wildcard]))
    assert (found.values, found.counts) == ([], {"metadata": 1})
    assert len(read_message(topic, payload, NOW_NS, Filters([wildcard, literal])).values) == 1


@pytest.mark.parametrize(
    "topic",
    [
        "shelly1/events/rpc",
        "home/bridge/temperature",
        "home/sunset",
        "plug1/power/get",
        "openWB/counter/4/get/power",
        "zigbee2mqtt/bridge/state",
        "zigbee2mqtt/hall/availability",
        "evcc/site/grid/power",
        "$SYS/broker/uptime",
        "v3/app@ttn/devices/probe/up",
    ],
)
def test_a_topic_that_only_resembles_a_command_is_stored(topic: str) -> None:
    assert values(topic, "1")


def test_metadata_past_a_limit_is_no_problem() -> None:
    assert read_message("zigbee2mqtt/bridge/devices", b"[" * 70_000, NOW_NS).counts == {"metadata": 1}


@pytest.mark.parametrize("topic", ["a", "a/b", "a/b/c", "a/", "/a", "$SYS/a", "b/b"])
@pytest.mark.parametrize("wanted", ["#", "+", "a/#", "a/+", "+/b", "+/+/#", "a/b", "$SYS/#"])
def test_filters_match_as_in_paho(wanted: str, topic: str) -> None:
    assert bool(Filters([wanted]).matching(topic)) == topic_matches_sub(wanted, topic)


@pytest.mark.parametrize("digits", [10, 13, 16, 19])
def test_line_protocol_gets_the_names_that_it_gets_by_http(digits: int) -> None:
    lines = f'air,room=garden t=3.5,n=80i,s="x" {str(NOW_NS)[:digits]}\nair,room=garden t=4\nbroken'
    found = read_message("sensors/garden", lines.encode(), NOW_NS)
    temperature, count, text = (series_name("air", {"room": "garden"}, field) for field in "tns")
    assert found.values == [
        (temperature, 3.5, NOW_NS),
        (count, 80, NOW_NS),
        (text, "x", NOW_NS),
        (temperature, 4, None),
    ]
    assert found.counts == {"unreadable": 1}


@pytest.mark.parametrize(
    "text", ["t=21 h=50", "12:00:01 t=21", "[D] t=21", "mode is=eco", "[INFO] up", "[Unknown]", "[a, b]"]
)
def test_other_text_with_an_equals_sign_or_a_bracket_stays_text(text: str) -> None:
    found = read_message("a/b", text.encode(), NOW_NS)
    assert (found.values, found.counts) == ([(("a", "b"), text, None)], {})


@pytest.mark.parametrize(
    ("topic", "payload", "texts", "left_out_count"),
    [
        ("z/valve", '{"mode":"heat","state":"ON","t":"unknown","e":""}', {"mode": "heat", "t": "unknown", "e": ""}, 0),
        ("a/b", '["x"]', {"b.0": "x"}, 0),
        ("a/b", "[nan, nan]", {}, 2),
        ("a/b", "[1, x]", {"b.1": "x"}, 0),
        ("a/b", "", {}, 0),
        ("a/b", "Error code=5\nsee the log", {"b": "Error code=5\nsee the log"}, 0),
        ("a/air", "air t=5", {}, 0),
        ("a/b", "air,room=a t=5", {}, 0),
        ("a/b", "air t=5,h=50", {}, 0),
        ("a/b", f"air t=5 {NOW_NS}", {}, 0),
        ("home/washer/phase", " Schleudern läuft\n", {"phase": "Schleudern läuft"}, 0),
        ("a/b", '{"Time":"2026-01-05T11:00:00","ENERGY":{"TotalStartTime":"2021-03-01T10:00:00"}}', {}, 2),
        ("a/b", '{"time":"11:00","last_seen":"never","due":"2026-02-01"}', {"due": "2026-02-01"}, 2),
        ("a/b", '{"mac":"A4:C1","device":{"ieeeAddr":"0x0a"},"model":"TH","correlation_ids":["a","b"]}', {}, 5),
        ("a/version", "1.2.3", {}, 1),
        ("a/b/set", '{"mode":"heat"}', {}, 1),
        ("a/b/set", 'm mode="heat"', {}, 1),
        ("a/b", "\x01\x02frame", {}, 1),
        ("a/b", '{"half":"\\ud800","bell":"\\u0007"}', {"bell": "\a"}, 1),
        ("a/b", "1500000000:5", {}, 1),
        ("a/b", json.dumps({"fits": "ü" * 512, "long": "ü" * 512 + "x", "n": 1}), {"fits": "ü" * 512}, 1),
    ],
)  # fmt: skip
def test_text_is_a_value_unless_it_is_a_time_an_identifier_or_a_command(
    topic: str, payload: str, texts: dict[str, str], left_out_count: int
) -> None:
    found = read_message(topic, payload.encode(), NOW_NS)
    assert {metric: value for (_, metric), value, _ in found.values if isinstance(value, str)} == texts
    assert found.counts["text"] == left_out_count


@pytest.mark.parametrize("count", [TEXTS_MAX - 1, TEXTS_MAX, TEXTS_MAX + 1])
@pytest.mark.parametrize("is_json", [True, False])
def test_texts_never_cost_the_numbers_of_their_message(count: int, is_json: bool) -> None:
    fields = {f"t{number}": "x" for number in range(count)} | {
        f"n{number}": 1 for number in range(VALUES_MAX)
    }
    line = "m " + ",".join(f"{key}={json.dumps(value)}" for key, value in fields.items())
    found = read_message("a/b", (json.dumps(fields) if is_json else line).encode(), NOW_NS)
    assert len(found.values) == VALUES_MAX + min(count, TEXTS_MAX)
    assert found.counts.total() == max(0, count - TEXTS_MAX)


@pytest.mark.parametrize(("item_count", "stored_count"), [(60, 300), (96, 200)])
def test_the_texts_of_a_list_of_devices_are_all_stored_unlike_those_of_a_long_list(
    item_count: int, stored_count: int
) -> None:
    message = {"units": [dict.fromkeys("abcde", "idle")] * item_count}
    assert len(read_message("a/b", json.dumps(message).encode(), NOW_NS).values) == stored_count


def test_a_line_that_may_be_a_sentence_is_stored_both_ways() -> None:
    found = read_message("a/b", b"Error code=5", NOW_NS)
    assert found.values == [(("Error", "code"), 5, None), (("a", "b"), "Error code=5", None)]


def test_a_whole_payload_that_reads_as_a_number_is_one() -> None:
    assert (values("a/b", "007"), values("a/b", "123E45")) == ({"a b": 7}, {"a b": 123e45})


@pytest.mark.parametrize(
    ("topic", "payload", "series"),
    [
        ("esp/debug", b"Connected rssi=-60", [("esp", "debug")]),
        ("stat/plug/LOGGING", b"Connected rssi=-60,channel=3", [("stat/plug", "LOGGING")]),
        ("esp/log", b"wifi,room=hall rssi=-60", [("room=hall", "wifi.rssi")]),
        ("esp/log", b"esp rssi=-60", [("esp", "rssi")]),
    ],
)
def test_a_sentence_in_a_log_makes_no_sensor(
    topic: str, payload: bytes, series: list[tuple[str, str]]
) -> None:
    assert [value.series for value in read_message(topic, payload, NOW_NS).values] == series


@pytest.mark.parametrize(
    "payload",
    [
        b"21.5",
        b'{"power": 5, "state": "ON", "update": {"state": "idle"}}',
        json.dumps(
            {"values": [{"id": f"Tag{n}", "v": n, "q": True, "t": NOW_MS} for n in range(100)]}
        ).encode(),
        b"climate,room=hall temperature=21",
    ],
    ids=["number", "object", "list", "line"],
)
def test_a_message_is_freed_without_the_garbage_collector(payload):
    """The collector skips what has lived for a while (host/memory.py), as a long message does."""
    read_message("plant/gateway", payload, NOW_NS)
    gc.collect()
    gc.disable()
    try:
        assert read_message("plant/gateway", payload, NOW_NS).values
        assert gc.collect() == 0
    finally:
        gc.enable()
