"""A password, a key or a PIN becomes neither a reading nor a part of a name."""

from __future__ import annotations

import pytest

from appliance.mqtt.messages.reader import read_message
from tests.memory_node import NOW_NS
from tests.mqtt.recording import House
from tests.system.browser.discovered_house import payload_of

NOW_S = NOW_NS // 10**9

SECRETS = [
    ("meter/settings/pswd", "hunter"),
    ("meter/settings/pswd", "4711"),
    ("meter/wifipassword", '"hunter"'),
    ("meter/WiFiPass", "hunter"),
    ("meter/password/value", "hunter"),
    ("zwave/Door/99/0/userCode/1", {"time": 1, "value": "4711"}),
    ("lock", {"pin_codes": {"1": 4711}, "unlock_code": 4711}),
    ("meter/MQTTPassword2", "hunter"),
    ("homeassistant/input_text/guest_wifi_password/state", "hunter"),
    ("espresense/rooms/kitchen/known_irks", "hunter4711"),
    ("wallbox/mcu", '"mqtt://wallbox:hunter@192.168.1.50:1883"'),
    ("wallbox/mcu", "mqtt://wallbox:a/b@hunter@broker"),
    ("wallbox/log", "pulling https://hunter@example.org/update"),
    ("N/0123456789ab/settings/0/Vnc/Password", {"value": "hunter"}),
    ("zigbee2mqtt/Keypad", {"action": "disarm", "action_code": "4711", "battery": 90}),
    ("zigbee2mqtt/Lock", {"users": {"1": {"pin_code": 4711, "status": "enabled"}}}),
    ("board", {"apiKey": "hunter", "auth": {"token": ["hunter"]}, "secret": {"value": 4711}}),
    ("board", [{"name": "password", "value": "hunter"}, {"name": "pinCode", "value": 4711}]),
    ("board", [{"ts": NOW_S, "token": "hunter", "temperature": 21}]),
    ("board", [{"name": "rtsp://admin:hunter@camera", "value": 1}]),
    ("board", {"address": "mqtt://me:hunter@broker", "temperature": 21}),
    ("board", {"tags": {"url": "http://me:hunter@host", "token": "hunter"}, "fields": {"ms": 3}}),
    ("board", 'wifi,host=pi password="hunter",pin_code=4711,rssi=-60'),
    ("board", "Error password=4711"),
]


@pytest.mark.parametrize(("topic", "content"), SECRETS)
def test_no_part_of_a_parsed_message_shows_a_secret(topic: str, content: object) -> None:
    found = read_message(topic, payload_of(content), NOW_NS)
    assert found.secret_keys or found.values
    assert "hunter" not in repr(found)
    assert "4711" not in repr(found)


@pytest.mark.parametrize(
    ("topic", "content", "expected"),
    [
        ("lock/pin_code", "ON", [1]),
        ("lock", {"require_pin_code": True, "has_password": "no"}, [1, 0]),
        ("board", {"pin": 4, "code": 404, "key": 7, "pass": 120, "token_count": 9}, [4, 404, 7, 120, 9]),
        ("zigbee2mqtt/Secret door", {"battery": 90}, [90]),
        ("zigbee2mqtt/Top secret", {"state": "LOCK"}, ["LOCK"]),
        ("house/Secret door/state", "ajar", ["ajar"]),
        ("board/site", "https://example.org/@me", ["https://example.org/@me"]),
    ],
)
def test_switches_and_plain_words_are_no_secrets(topic: str, content: object, expected: list) -> None:
    assert [value.content for value in read_message(topic, payload_of(content), NOW_NS).values] == expected


@pytest.mark.parametrize(
    ("filters", "topic", "content", "is_stored"),
    [
        (["#"], "gate/pin_code", "4711", False),
        (["gate/+"], "gate/pin_code", "4711", False),
        (["+/pin_code"], "gate/pin_code", "4711", True),
        (["gate/+/state"], "gate/token/state", "4711", False),
        (["gate/token/#"], "gate/token/state", "4711", True),
        (["gate/url"], "gate/url", "mqtt://a:b@c", True),
        (["gate/token"], "gate/token", {"token": 4711}, False),
    ],
)
async def test_only_a_filter_that_spells_out_the_level_stores_a_secret(
    node, filters: list[str], topic: str, content: object, is_stored: bool
) -> None:
    assert await House(node, filters).send((topic, content)) is is_stored


async def test_neither_discovery_nor_an_existing_series_stores_a_secret(node) -> None:
    assert await House(node, ["gate/pin_code"]).send(("gate/pin_code", "4711"))
    house = House(node)
    await house.send(("homeassistant/text/gate/config", {"stat_t": "gate/password"}))
    assert not await house.send(*3 * [("gate/pin_code", "4712"), ("gate/password", "hunter")])


@pytest.mark.parametrize(
    ("text", "is_stored"),
    [
        *((text, True) for text in ("OB", "OL CHRG", "not_ready", "stand-by", "Bereit für", "चालू", "运行中")),
        *(
            (text, True)
            for text in ("21,5", "21.5 °C", "48%", "45 % RH", "-3,5\u00a0℃", "12 µg/m³", "4 m3/h", "2 kΩ")
        ),
        *((text, False) for text in ("E04", "Tr0ub4dor-3", "10.0.0.7", "12ab90", "12:30", "7 metres", "a!")),
    ],
)
async def test_a_bare_text_is_stored_unasked_if_it_looks_like_a_reading(
    house, text: str, is_stored: bool
) -> None:
    assert await house.send(("boiler/display", text)) is is_stored
