"""Discovery messages describe the series in which the converter stores their states."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Iterator
from contextlib import suppress
from typing import Any

import pytest

from appliance import limits
from appliance.devices.description import Kind, Layer
from appliance.devices.descriptions import Descriptions
from appliance.errors import NotApplied, OutcomeUnknown
from appliance.ingest.left_out import METADATA, LeftOut
from appliance.mqtt.discovery import keeper
from appliance.mqtt.discovery.configs import PREFIX, UnreadableConfig
from appliance.mqtt.discovery.templates import TEMPLATE_CHARACTERS_MAX, shown_by
from appliance.mqtt.source.reader import SourceConnector, SourceSettings
from appliance.util.mqtt_address import BrokerAddress
from tests.fuzz.discovery_messages import MESSAGES, describe_message
from tests.memory_node import memory_node, until
from tests.mqtt.recording import serving
from tests.state.descriptions.changes import discover, own_device
from tests.system.browser.discovered_house import configs, payload_of, states

CONFIG = "homeassistant/sensor/a/config"
SENSOR = {"stat_t": "tank/level", "name": "Level", "unit_of_meas": "L", "dev": {"ids": "t1", "name": "Tank"}}


@pytest.fixture(autouse=True)
def _no_delay(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(keeper, "BATCH_DELAY_S", 0)


@pytest.mark.parametrize(
    ("template", "path", "is_plain"),
    [
        ("", (), True),
        ("{{ value|float }}", (), True),
        ("{{value_json.a}}", ("a",), True),
        ("""{{ value_json["PM2.5"]['b c'][0].d }}""", ("PM2.5", "b c", 0, "d"), True),
        ("{{ value_json.value | is_defined }}", ("value",), True),
        ("{{ (value_json.a | float(0)) | round(1) }}", ("a",), True),
        ("{{ value_json.get('a', 0) | default('', true) }}", ("a",), True),
        (
            "{{value_json.a.b if value_json.a is defined and value_json.a.b is defined else -1}}",
            ("a", "b"),
            True,
        ),
        ("{% if 'value' in value_json %} {{ value_json.a }} {% else %} idle {% endif %}", ("a",), True),
        ("{{ (float(value|float) * 3.6) | round(2) }}", (), False),
        ("{{ value_json.a | int / 1000 }}", ("a",), False),
        ("{{ value_json.a if value_json.a > 0 else -value_json.a }}", ("a",), False),
        ("{{ 100 - value_json.a }}", ("a",), False),
        ("{{ value | multiply(10) }}", (), False),
        ("{{ value | int(base=16) }}", (), False),
        ("{{ value }}000", (), False),
        ("{{ value_json.a.split(',')[0] }}", ("a",), False),
        ('{{ {0: "idle", 2: "hot"}[value_json.value] }}', ("value",), False),
        ("{{ value", (), False),
    ],
)
def test_a_template_is_plain_only_if_it_shows_its_value_unchanged(
    template: str, path: tuple[object, ...], is_plain: bool
) -> None:
    shown = shown_by(template)
    assert shown is not None
    assert (shown.path, shown.is_plain) == (path, is_plain)


def test_a_template_of_several_values_or_none_or_past_the_limit_shows_nothing() -> None:
    assert shown_by("{{ value_json.a + value_json.b }}") is None
    assert shown_by("{{ ''.__class__.__mro__ }}") is None
    assert shown_by("{{ value }}".ljust(TEMPLATE_CHARACTERS_MAX)) is not None
    assert shown_by("{{ value }}".ljust(TEMPLATE_CHARACTERS_MAX + 1)) is None


@pytest.mark.slow
async def test_each_entity_of_a_house_describes_a_series_that_its_states_make(house) -> None:
    await house.send(*configs(), *states(0, 0, 0))
    state = house.node.state
    layer = state.descriptions.discovery
    stored = set(state.series_names(include_text=True))
    for topic, _ in configs():
        assert layer.of_topic(topic)
        assert set(layer.of_topic(topic)) <= stored
    found = {each.title: each for each in (house.describe(*names) for names in stored)}
    assert len(found) == len(stored)
    assert all(each.room for each in found.values())
    assert found["Entrance door Contact"].words == ("open", "closed")
    assert found["Garage controller Gate"].words == ("closed", "open")
    assert (found["Radiator Target"].unit, found["Boiler Hot water"].unit) == ("°C", "°C")
    assert (found["Washing machine Energy"].kind, found["Meters Water"].kind) == (Kind.METER, Kind.METER)
    assert found["Radiator Child lock"].diagnostic


@pytest.mark.slow
async def test_repeated_messages_write_nothing_also_after_a_restart(house) -> None:
    await house.send(*configs(), *states(0, 0, 0))
    assert house.write_count("set_discovery") == 1
    await house.send(*configs(), *states(1, 0, 0))
    house.move()
    await house.send(*configs())
    assert house.write_count("set_discovery") == 1


@pytest.mark.parametrize(
    ("fields", "words"),
    [
        ({}, ("closed", "open")),
        ({"pl_on": "0", "pl_off": 1}, ("open", "closed")),
        ({"payload_on": "closed", "payload_off": "open"}, ("closed", "open")),
        ({"payload_on": "CLOSE", "payload_off": "OPEN"}, ("closed", "open")),
        ({"payload_on": "OPENED", "payload_off": "CLOSED"}, ("closed", "")),
        ({"payload_on": 255, "payload_off": 0}, ("closed", "")),
        ({"payload_on": 22, "payload_off": 23}, None),
        ({"val_tpl": "{{ 'ON' if value else 'OFF' }}"}, ("closed", "open")),
        ({"val_tpl": "{% if value == 'false' %}ON{% else %}OFF{% endif %}"}, ("open", "closed")),
        ({"val_tpl": "{{ 'ON' if value == 22 else 'OFF' }}"}, None),
        ({"val_tpl": "{{ 'ON' if value | int < 1 else 'OFF' }}"}, None),
    ],
)
async def test_the_words_of_a_door_follow_its_payloads(house, fields: dict[str, Any], words: object) -> None:
    await house.send(("homeassistant/binary_sensor/a/config", {"stat_t": "a/b", "dev_cla": "door", **fields}))
    assert (house.describe("a", "b").kind, house.describe("a", "b").words) == (Kind.STATE, words)


async def test_the_owners_fields_follow_a_device_that_has_become_well_known(house) -> None:
    dimmer = "zwave/Lamp/38/0/currentValue", "value"
    await house.node.commit(discover(CONFIG, {dimmer: Layer(device=f"{PREFIX}node9")}))
    await house.node.commit(own_device(f"{PREFIX}node9", Layer(room="Hall")))
    config = {"stat_t": dimmer[0], "val_tpl": "{{ value_json.value * 2 }}", "name": "Dimmer"}
    await house.send((CONFIG, config | {"dev": {"ids": "node9"}}))
    assert (house.describe(*dimmer).name, house.describe(*dimmer).room) == ("Dimmer", "Hall")
    assert house.describe("zwave/Lamp/status", "value").room == "Hall"


@pytest.mark.slow
@pytest.mark.parametrize("extra", [0, 1])
async def test_a_device_past_the_limit_is_counted(house, extra: int) -> None:
    count = limits.DESCRIBED_PER_OPERATION_MAX + extra
    components = {str(each): {"p": "sensor", "stat_t": f"big/{each}"} for each in range(count)}
    components["removed"] = {"p": "sensor"}
    house.discovery.observe(
        "homeassistant/device/a/config", payload_of({"stat_t": "a/b", "cmps": components})
    )
    await house.discovery.store_waiting()
    assert house.node.state.descriptions.discovery.series_count == (0 if extra else count)
    assert house.left_out.counts["mqtt", METADATA] == extra


async def test_waiting_messages_are_bounded(house, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(keeper, "KEPT_BYTES_MAX", 1_000)
    for name in "aabcd":
        house.discovery.observe(f"homeassistant/sensor/{name}/config", payload_of(SENSOR))
    await house.discovery.store_waiting()
    assert len(house.node.state.descriptions.discovery.topics()) == 3
    assert house.left_out.counts["mqtt", METADATA] == 1


async def test_descriptions_wait_for_a_majority(house) -> None:
    house.node.write_errors += NotApplied("no leader"), OutcomeUnknown("no answer")
    running = asyncio.create_task(house.discovery.run())
    house.discovery.observe(CONFIG, payload_of(SENSOR))
    await until(lambda: house.write_count("set_discovery") == 2)
    running.cancel()
    assert house.describe("tank", "level").unit == "L"


@pytest.mark.slow
@pytest.mark.parametrize("topics", [(), ("tank/#",)])
async def test_the_own_broker_reads_the_discovery_that_it_has_retained(topics: tuple[str, ...]) -> None:
    async with memory_node() as node:
        async with serving(node, LeftOut(), topics) as period:
            period.broker.publish(CONFIG, payload_of(SENSOR), retain=True)
            await until(lambda: node.state.broker.retained)
        async with serving(node, LeftOut(), topics):
            await until(lambda: Descriptions(node.state).describe("tank", "level").unit == "L")


@pytest.mark.slow
@pytest.mark.parametrize(
    "odd", [None, True, -1, 10**30, 0.5, "", "~", "/", "\0", [], [[]], [[{}]], {}, {"": {}}]
)
def test_a_value_of_any_type_at_any_key_does_no_harm(odd: object) -> None:
    def variants(content: dict[str, Any]) -> Iterator[dict[str, Any]]:
        for key, value in content.items():
            yield content | {key: odd}
            yield from (
                content | {key: each} for each in (variants(value) if isinstance(value, dict) else ())
            )

    for message in MESSAGES:
        for each in variants(json.loads(message)):
            with suppress(UnreadableConfig):
                describe_message(payload_of(each))


@pytest.mark.slow
async def test_the_users_broker_sends_its_retained_discovery_unasked(broker) -> None:
    broker.publish(CONFIG, "{}", retain=True)
    connection = SourceConnector(
        SourceSettings(BrokerAddress("127.0.0.1", broker.port), ("tank/#",)), "test"
    ).connect()
    (arrival,) = await asyncio.wait_for(connection.take(), 30)
    connection.close()
    assert (arrival.topic, arrival.qos) == (CONFIG, 0)


@pytest.mark.parametrize("hangs_up", [False, True])
async def test_a_broker_that_forbids_discovery_is_still_read(hangs_up: bool) -> None:
    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        while head := await reader.read(2):
            body = await reader.readexactly(head[1])
            if head[0] == 0x10:
                writer.write(b"\x20\2\0\0")
            elif b"homeassistant" in body and hangs_up:
                break
            elif b"homeassistant" in body:
                writer.write(b"\x90\4" + body[:2] + b"\x80\x80" + reading)
            elif head[0] == 0x82:
                writer.write(b"\x90\3" + body[:2] + b"\1" + reading * is_second)
        writer.close()

    reading, is_second = b"\x30\6\0\3a/b1", False
    async with await asyncio.start_server(serve, "127.0.0.1", 0) as server, asyncio.timeout(30):
        connector = SourceConnector(
            SourceSettings(BrokerAddress("127.0.0.1", server.sockets[0].getsockname()[1]), ("a/#",)), "test"
        )
        connection = connector.connect()
        if hangs_up:
            await connection.ended
            is_second = True
            connection = connector.connect()
        assert [arrival.topic for arrival in await connection.take()] == ["a/b"]
        assert not connection.ended.done()
        connection.close()
