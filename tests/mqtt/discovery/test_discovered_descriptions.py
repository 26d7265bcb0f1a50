"""Discovery messages describe the series in which the converter stores their states."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

from appliance import features, limits
from appliance.devices.description import Description, Kind, Layer
from appliance.devices.descriptions import Descriptions
from appliance.errors import NotApplied, OutcomeUnknown
from appliance.ingest.left_out import METADATA, LeftOut
from appliance.mqtt.discovery import keeper
from appliance.mqtt.discovery.configs import PREFIX, UnreadableConfig
from appliance.mqtt.discovery.templates import TEMPLATE_CHARACTERS_MAX, shown_by
from appliance.mqtt.source.reader import SourceConnector, SourceSettings
from appliance.state.operations import raise_feature_level
from appliance.util.mqtt_address import BrokerAddress
from tests.fuzz.discovery_messages import MESSAGES, describe_message
from tests.memory_node import memory_node, until
from tests.mqtt.mosquitto import Mosquitto
from tests.mqtt.recording import FakeNode, received, recorder_for, serving
from tests.state.descriptions.changes import discover, own, own_device
from tests.system.browser.discovered_house import configs, payload_of, states

CONFIG = "homeassistant/sensor/a/config"
SENSOR = {"stat_t": "tank/level", "name": "Level", "unit_of_meas": "L", "dev": {"ids": "t1", "name": "Tank"}}


class Reader:
    """A broker without filters on a fake node."""

    def __init__(self, node: FakeNode | None = None) -> None:
        self.node = node or FakeNode()
        self.left_out = LeftOut()
        self._recorder = recorder_for(self.node, self.left_out, None)
        self.discovery = self._recorder.converter.discovery

    async def send(self, *messages: tuple[str, Any]) -> None:
        await self._recorder.record(
            [received(0, 0, topic, payload_of(content)) for topic, content in messages]
        )
        await self.discovery.store_waiting()

    def describe(self, sensor: str, metric: str) -> Description:
        return Descriptions(self.node.state).describe(sensor, metric)

    async def wait_for_writes(self, count: int) -> None:
        async with asyncio.timeout(30):
            while self.write_count < count:
                await asyncio.sleep(0)

    @property
    def problems(self) -> str:
        return "\n".join(problem.text for problem in self._recorder.converter.problems())

    @property
    def write_count(self) -> int:
        return sum(each.HasField("set_discovery") for each in self.node.operations)


@pytest.fixture(autouse=True)
def _no_delay(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(keeper, "GATHER_S", 0)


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


async def test_each_entity_of_a_house_describes_a_series_that_its_states_make() -> None:
    reader = Reader()
    await reader.send(*configs(), *states(0, 0, 0))
    state = reader.node.state
    layer = state.descriptions.discovery
    stored = set(state.series_names(include_text=True))
    for topic, _ in configs():
        assert layer.of_topic(topic)
        assert set(layer.of_topic(topic)) <= stored
    found = {each.title: each for each in (reader.describe(*names) for names in stored)}
    assert len(found) == len(stored)
    assert all(each.room for each in found.values())
    assert found["Entrance door Contact"].words == ("open", "closed")
    assert found["Garage controller Gate"].words == ("closed", "open")
    assert (found["Radiator Target"].unit, found["Boiler Hot water"].unit) == ("°C", "°C")
    assert (found["Washing machine Energy"].kind, found["Meters Water"].kind) == (Kind.METER, Kind.METER)
    assert found["Radiator Child lock"].diagnostic


async def test_repeated_messages_write_nothing_also_after_a_restart() -> None:
    reader = Reader()
    await reader.send(*configs(), *states(0, 0, 0))
    assert reader.write_count == 1
    await reader.send(*configs(), *states(1, 0, 0))
    await Reader(reader.node).send(*configs())
    assert reader.write_count == 1


async def test_an_empty_message_removes_a_description_and_a_broken_one_does_not() -> None:
    reader = Reader()
    await reader.send((CONFIG, SENSOR))
    await reader.send((CONFIG, "{"))
    assert reader.describe("tank", "level").unit == "L"
    await reader.send((CONFIG, ""))
    assert (reader.describe("tank", "level").device_name, reader.describe("tank", "level").unit) == (
        "tank",
        "",
    )


async def test_a_template_that_scales_gives_no_unit() -> None:
    reader = Reader()
    wind = {
        "stat_t": "rtl_433/pi/devices/WS/1/wind_avg_m_s",
        "unit_of_meas": "km/h",
        "val_tpl": "{{ value * 3.6 }}",
    }
    await reader.send(
        (CONFIG, SENSOR | {"val_tpl": "{{ value / 10 }}"}), ("homeassistant/sensor/b/config", wind)
    )
    assert (reader.describe("tank", "level").title, reader.describe("tank", "level").unit) == (
        "Tank Level",
        "",
    )
    assert reader.describe("rtl_433/pi/devices/WS/1", "wind_avg_m_s").unit == "m/s"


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
async def test_the_words_of_a_door_follow_its_payloads(fields: dict[str, Any], words: object) -> None:
    reader = Reader()
    await reader.send(
        ("homeassistant/binary_sensor/a/config", {"stat_t": "a/b", "dev_cla": "door", **fields})
    )
    assert (reader.describe("a", "b").kind, reader.describe("a", "b").words) == (Kind.STATE, words)


async def test_keys_without_an_entity_and_endpoints_stay_with_their_device() -> None:
    reader = Reader()
    lamp = {"stat_t": "zigbee2mqtt/Lamp/left", "schema": "json", "dev": {"ids": ["z"], "name": "Lamp"}}
    await reader.send((CONFIG, SENSOR), ("homeassistant/light/z/left/config", lamp))
    assert reader.describe("tank", "other").device == reader.describe("tank", "level").device
    assert reader.describe("zigbee2mqtt/Lamp/left", "state").device == "zigbee2mqtt/Lamp"


async def test_devices_that_only_look_like_one_of_esphome_stay_apart() -> None:
    reader = Reader()
    for name in "ab":
        config = {"stat_t": f"home/sensor/{name}/state", "dev": {"cns": [["mac", name]], "name": name}}
        await reader.send((f"homeassistant/sensor/{name}/config", config))
    assert [reader.describe(f"home/sensor/{name}", "state").device_name for name in "ab"] == ["a", "b"]


async def test_payloads_that_are_no_numbers_take_the_well_known_words_away() -> None:
    reader = Reader()
    config = {
        "stat_t": "zigbee2mqtt/A",
        "val_tpl": "{{ value_json.state }}",
        "pl_on": "work",
        "pl_off": "rest",
    }
    await reader.send(("homeassistant/binary_sensor/a/config", config))
    assert reader.describe("zigbee2mqtt/A", "state").words is None


async def test_a_state_beyond_the_positions_is_no_position() -> None:
    reader = Reader()
    config = {"stat_t": "zwave/gate", "pos_t": "zwave/gate", "stat_open": 255, "stat_clsd": 0}
    await reader.send(("homeassistant/cover/a/config", config))
    assert (reader.describe("zwave", "gate").kind, reader.describe("zwave", "gate").unit) == (Kind.STATE, "")


@pytest.mark.parametrize(
    ("topic", "device_class", "kind"),
    [
        ("a/net", "energy", Kind.MEASUREMENT),
        ("a/gas", "gas", Kind.METER),
        ("zigbee2mqtt/A/energy", "energy", Kind.METER),
    ],
)
async def test_a_total_is_a_meter_only_if_it_cannot_fall(topic: str, device_class: str, kind: Kind) -> None:
    reader = Reader()
    await reader.send((CONFIG, {"stat_t": topic, "dev_cla": device_class, "stat_cla": "total"}))
    assert reader.describe(*topic.rsplit("/", 1)).kind is kind


async def test_entities_with_the_same_identifiers_are_one_device() -> None:
    reader = Reader()
    device = {"ids": "a4cf12", "name": "Garden shed"}
    await reader.send(
        ("homeassistant/sensor/shed/a/config", {"stat_t": "shed/sensor/a/state", "dev": device}),
        ("homeassistant/sensor/shed/b/config", {"stat_t": "elsewhere/b", "dev": device}),
    )
    series = [
        ("shed/sensor/a", "state"),
        ("shed/sensor/other", "state"),
        ("elsewhere", "b"),
        ("shed", "status"),
    ]
    assert {(one.device, one.device_name) for one in (reader.describe(*each) for each in series)} == {
        ("shed", "Garden shed")
    }
    assert reader.describe("shed", "status").words == ("offline", "online")


def door(name: str, identifiers: str = "0xaa") -> tuple[str, dict[str, Any]]:
    device = {"ids": [identifiers], "name": name}
    return CONFIG, {"stat_t": f"zigbee2mqtt/{name}", "val_tpl": "{{ value_json.contact }}", "dev": device}


async def with_owned_door() -> Reader:
    reader = Reader()
    await reader.send(door("Old"))
    reader.node.apply(own_device("zigbee2mqtt/Old", Layer(device_name="Back door", room="Hall")))
    reader.node.apply(own([("zigbee2mqtt/Old", "contact")], Layer(pinned=True)))
    return reader


def owned(reader: Reader, name: str) -> tuple[str, str, bool]:
    one = reader.describe(f"zigbee2mqtt/{name}", "contact")
    return one.device_name, one.room, one.pinned


@pytest.mark.parametrize("is_removed_first", [False, True])
async def test_the_owners_fields_follow_a_rename(is_removed_first: bool) -> None:
    reader = await with_owned_door()
    if is_removed_first:
        await reader.send((CONFIG, ""))
    await reader.send(door("New"))
    assert (owned(reader, "Old"), owned(reader, "New")) == (("Old", "", False), ("Back door", "Hall", True))


async def test_the_owners_fields_follow_a_device_that_has_become_well_known() -> None:
    reader = Reader()
    dimmer = "zwave/Lamp/38/0/currentValue", "value"
    reader.node.apply(discover(CONFIG, {dimmer: Layer(device=f"{PREFIX}node9")}))
    reader.node.apply(own_device(f"{PREFIX}node9", Layer(room="Hall")))
    config = {"stat_t": dimmer[0], "val_tpl": "{{ value_json.value * 2 }}", "name": "Dimmer"}
    await reader.send((CONFIG, config | {"dev": {"ids": "node9"}}))
    assert (reader.describe(*dimmer).name, reader.describe(*dimmer).room) == ("Dimmer", "Hall")
    assert reader.describe("zwave/Lamp/status", "value").room == "Hall"


async def test_the_owners_fields_do_not_go_to_another_device() -> None:
    reader = await with_owned_door()
    await reader.send(door("New", "0xbb"))
    assert (owned(reader, "Old"), owned(reader, "New")) == (("Back door", "Hall", True), ("New", "", False))


async def test_a_rename_replaces_no_field_of_the_owner() -> None:
    reader = await with_owned_door()
    reader.node.apply(own_device("zigbee2mqtt/New", Layer(room="Porch")))
    await reader.send(door("New"))
    assert (owned(reader, "Old")[:2], owned(reader, "New")[:2]) == (("Back door", "Hall"), ("New", "Porch"))


async def test_a_wildcard_describes_the_first_topics_that_match_it() -> None:
    reader = Reader()
    await reader.send((CONFIG, SENSOR | {"stat_t": "+/level"}))
    gateways = [f"gateway{number}" for number in range(keeper.TOPICS_PER_WILDCARD_MAX + 1)]
    await reader.send(*((f"{each}/level", "1") for each in gateways))
    assert [reader.describe(each, "level").unit for each in gateways] == ["L"] * (len(gateways) - 1) + [""]


@pytest.mark.parametrize("extra", [0, 1])
async def test_a_device_past_the_limit_is_counted(extra: int) -> None:
    reader = Reader()
    count = limits.DESCRIBED_PER_OPERATION_MAX + extra
    components = {str(each): {"p": "sensor", "stat_t": f"big/{each}"} for each in range(count)}
    components["removed"] = {"p": "sensor"}
    reader.discovery.hear("homeassistant/device/a/config", payload_of({"stat_t": "a/b", "cmps": components}))
    await reader.discovery.store_waiting()
    assert reader.node.state.descriptions.discovery.series_count == (0 if extra else count)
    assert reader.left_out.counts["mqtt", METADATA] == extra


async def test_waiting_messages_are_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(keeper, "KEPT_BYTES_MAX", 1_000)
    reader = Reader()
    for name in "aabcd":
        reader.discovery.hear(f"homeassistant/sensor/{name}/config", payload_of(SENSOR))
    await reader.discovery.store_waiting()
    assert len(reader.node.state.descriptions.discovery.topics()) == 3
    assert reader.left_out.counts["mqtt", METADATA] == 1


async def test_descriptions_wait_for_the_upgrade_and_for_a_majority() -> None:
    reader = Reader(FakeNode(level=features.DESCRIPTIONS - 1))
    reader.node.failures += NotApplied("no leader"), OutcomeUnknown("no answer")
    running = asyncio.create_task(reader.discovery.run())
    reader.discovery.hear(CONFIG, payload_of(SENSOR))
    for _ in range(20):
        await asyncio.sleep(0)
    assert len(reader.node.failures) == 2
    reader.node.apply(raise_feature_level(features.DESCRIPTIONS))
    await reader.wait_for_writes(2)
    running.cancel()
    assert reader.describe("tank", "level").unit == "L"


@pytest.mark.parametrize("topics", [(), ("tank/#",)])
async def test_the_own_broker_reads_the_discovery_that_it_has_retained(topics: tuple[str, ...]) -> None:
    async with memory_node() as node:
        async with serving(node, LeftOut(), topics) as period:
            period.broker.publish(CONFIG, payload_of(SENSOR), retain=True)
            await until(lambda: node.state.broker.retained)
        async with serving(node, LeftOut(), topics):
            await until(lambda: Descriptions(node.state).describe("tank", "level").unit == "L")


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


async def test_without_filters_tasmota_s_unit_is_stored() -> None:
    reader = Reader()
    await reader.send(("tele/shed/SENSOR", {"AM2301": {"Temperature": 7}, "TempUnit": "C"}))
    assert reader.describe("tele/shed/SENSOR", "AM2301.Temperature").unit == "°C"


@pytest.mark.slow
async def test_the_users_broker_sends_its_retained_discovery_unasked(tmp_path: Path) -> None:
    broker = Mosquitto(tmp_path)
    broker.start()
    try:
        broker.publish(CONFIG, "{}", retain=True)
        connection = SourceConnector(
            SourceSettings(BrokerAddress("127.0.0.1", broker.port), ("tank/#",)), "test"
        ).connect()
        (arrival,) = await asyncio.wait_for(connection.take(), 30)
        connection.close()
    finally:
        broker.stop()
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
