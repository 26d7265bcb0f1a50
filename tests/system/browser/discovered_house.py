"""A made-up house whose devices describe themselves with Home Assistant's discovery, in the manner of their programs.

Its discovery messages and newest states go to the cluster's broker. Few messages can name their time, so earlier
states are parsed here and written by HTTP. The garage door is open, and the washing machine runs.

    python -m tests.system.browser.discovered_house BASE_PORT
"""

from __future__ import annotations

import json
import math
import os
import sys
import time
from collections.abc import Iterator
from itertools import islice
from pathlib import Path
from typing import Any, Final

import httpx
from paho.mqtt import publish

from appliance.mqtt.messages.reader import read_message
from tests.process.support.nodes import wait_for
from tests.system.browser.cluster import Dev, is_open

DAYS: Final = 14
STEP_S: Final = 1_800
LINES_AT_ONCE: Final = 4_000

Message = tuple[str, Any]
"""A topic, and a payload that is text or is sent as JSON."""

CLIMATES: Final = {
    "Sofa sensor": ("Living room", 21.2),
    "Bedside sensor": ("Bedroom", 18.4),
    "Fridge": ("Kitchen", 5),
}
CONTACTS: Final = {"Entrance door": "Hall", "Terrace door": "Living room"}
PLANT: Final = "C47C8D6A1B2C"


def write_discovered_house(dev: Dev) -> None:
    """Switch on the broker of `raftberry dev --nodes 1`, and write the house. Return when it is described."""
    dev.command("mqtt", "broker", "on")
    now_s = int(time.time())
    times = range(now_s - DAYS * 86_400, now_s, STEP_S)
    lines = (line for step, at_s in enumerate(times) for line in _lines(states(step, at_s, now_s), at_s))
    while part := list(islice(lines, LINES_AT_ONCE)):
        httpx.post(f"{dev.web(1)}/write?precision=s", content="\n".join(part), timeout=60).raise_for_status()
    messages = [(topic, payload_of(content), 1, True) for topic, content in configs()]
    messages += [
        (topic, payload_of(content), 1, False) for topic, content in states(len(times), now_s, now_s)
    ]
    wait_for("the broker", lambda: is_open(dev.base + 3))
    publish.multiple(list(messages), hostname="127.0.0.1", port=dev.base + 3)
    for name in ("Fig tree", "Meters"):
        wait_for(f"the description of {name}", lambda n=name: n in dev.command("device", "list"))


def payload_of(content: Any) -> bytes:
    return (content if isinstance(content, str) else json.dumps(content)).encode()


def configs() -> Iterator[Message]:
    for program in (_zigbee2mqtt, _esphome, _z_wave, _gateway, _boiler, _inverter, _meters):
        yield from program()


def states(step: int, at_s: int, now_s: int) -> Iterator[Message]:
    """Yield the messages of one moment."""
    steps_ago = (now_s - at_s) // STEP_S
    radio = {"battery": 88, "voltage": 2_985, "linkquality": 84 + step % 9}

    def wave(peak_hour: float) -> float:
        return math.cos((at_s / 3_600 - peak_hour) / 24 * math.tau)

    def total(start: float, per_step: float, peak_hour: float) -> float:
        """Return a meter that rises fastest at its peak, and never falls."""
        return round(start + per_step * (step + 7 * wave(peak_hour + 6)), 3)

    for place, (name, (_, usual)) in enumerate(CLIMATES.items()):
        temperature = round(usual + 0.8 * wave(16 + place) + 0.2 * math.sin(step / 3 + place), 2)
        humidity = round(48 + 4 * place - 5 * wave(13) + math.sin(step / 4), 1)
        yield f"zigbee2mqtt/{name}", {"temperature": temperature, "humidity": humidity, **radio}
    for place, name in enumerate(CONTACTS):
        yield f"zigbee2mqtt/{name}", {"contact": steps_ago % (13 + 6 * place) != 5, **radio}
    target = 21 if wave(15) > -0.4 else 17
    radiator = {"local_temperature": round(19.6 + wave(17), 1), "occupied_heating_setpoint": target}
    radiator_state = {"system_mode": "heat", "running_state": "heat" if target > 20 else "idle"}
    yield "zigbee2mqtt/Radiator", {**radiator, **radiator_state, "child_lock": "UNLOCK", **radio}
    yield "zigbee2mqtt/Reading lamp", {"state": "ON" if wave(21) > 0.6 else "OFF", "brightness": 180}
    yield "garage/sensor/temperature/state", f"{8 + 2.5 * wave(15):.1f}"
    yield "garage/sensor/wifi/state", f"{-71 + step % 5}"
    yield "garage/binary_sensor/gate/state", "ON" if steps_ago % 21 == 0 else "OFF"
    washes, within = divmod(step + 2 - DAYS * 86_400 // STEP_S, 90)
    yield "zwave/Cellar/Washer/50/0/value/66049", {"value": 640 + step % 7 if within < 4 else 0}
    yield (
        "zwave/Cellar/Washer/50/0/value/65537",
        {"value": round(310 + 1.28 * washes + 0.32 * min(within, 4), 2)},
    )
    yield (
        f"home/gateway/BTtoMQTT/{PLANT}",
        {"moi": 52 - step % 200 // 8, "tempc": round(20 + wave(14), 1), "rssi": -80},
    )
    burner = wave(6) > -0.3
    boiler = {
        "curflowtemp": round(44 + 11 * wave(6), 1),
        "syspress": 1.6,
        "burngas": "on" if burner else "off",
    }
    yield (
        "ems-esp/boiler_data",
        {**boiler, "dhw": {"curtemp": round(52 + 3 * wave(7), 1)}, "burnstarts": 9_000 + step},
    )
    sunny = (1 - math.cos(math.pi * min(max((at_s / 3_600 % 24 - 7.4) / 9.2, 0), 1))) / 2
    yield "solar/114182912345/0/power", f"{max(0, 780 * (wave(12) - 0.35)):.1f}"
    yield (
        "solar/114182912345/0/yieldtotal",
        f"{1_204 + 2.8 * (at_s // 86_400 - (now_s // 86_400 - DAYS) + sunny):.3f}",
    )
    power = round(410 + 260 * wave(19) + 70 * math.sin(step * 1.3))
    yield "meters/state", {"power": power, "import": total(18_342, 0.2, 19), "water": total(412, 0.006, 8)}


def _lines(messages: Iterator[Message], at_s: int) -> Iterator[str]:
    for topic, content in messages:
        for (sensor, metric), value, _ in read_message(topic, payload_of(content), at_s * 10**9).values:
            escaped = sensor.replace(" ", "\\ ")
            yield f"{metric},sensor={escaped} value={json.dumps(value)} {at_s}"


def _zigbee2mqtt() -> Iterator[Message]:
    """Yield messages with long keys, one for each entity. An entity with a class has no name."""

    def entities(name: str, room: str, *own: tuple[str, str, dict[str, Any]]) -> Iterator[Message]:
        address = f"0x00158d00{name.encode().hex()[:8]}"
        device = {"identifiers": [f"zigbee2mqtt_{address}"], "name": name, "suggested_area": room}
        for platform, key, fields in own:
            shared = {"state_topic": f"zigbee2mqtt/{name}", "value_template": f"{{{{ value_json.{key} }}}}"}
            yield f"homeassistant/{platform}/{address}/{key}/config", {"device": device, **shared, **fields}

    def sensor(key: str, unit: str, **fields: str) -> tuple[str, str, dict[str, Any]]:
        return (
            "sensor",
            key,
            {"device_class": key, "unit_of_measurement": unit, "state_class": "measurement", **fields},
        )

    radio = (
        sensor("battery", "%", entity_category="diagnostic"),
        sensor("voltage", "mV", entity_category="diagnostic"),
    )
    for name, (room, _) in CLIMATES.items():
        yield from entities(name, room, sensor("temperature", "°C"), sensor("humidity", "%"), *radio)
    contact = {"device_class": "door", "payload_on": False, "payload_off": True}
    for name, room in CONTACTS.items():
        yield from entities(name, room, ("binary_sensor", "contact", contact), *radio)
    climate: dict[str, Any] = {"name": None, "temperature_unit": "C"}
    for stem, template in (
        ("current_temperature", "{{ value_json.local_temperature }}"),
        ("temperature_state", '{{ value_json["occupied_heating_setpoint"] }}'),
        ("mode_state", "{{ value_json.system_mode }}"),
        (
            "action",
            "{% set words = {'heat': 'heating', 'idle': 'idle'} %}{{ words[value_json.running_state] }}",
        ),
    ):
        climate |= {f"{stem}_topic": "zigbee2mqtt/Radiator", f"{stem}_template": template}
    lock = {"name": "Child lock", "payload_on": "LOCK", "payload_off": "UNLOCK", "entity_category": "config"}
    yield from entities(
        "Radiator", "Bedroom", ("climate", "climate", climate), ("switch", "child_lock", lock), *radio
    )
    yield from entities("Reading lamp", "Living room", ("light", "light", {"name": None, "schema": "json"}))


def _esphome() -> Iterator[Message]:
    """Yield messages with short keys. Each value has a topic of its own."""
    device = {"ids": "a4cf12b3c4d5", "name": "Garage controller", "sa": "Garage"}
    for platform, key, fields in (
        ("sensor", "temperature", {"name": "Temperature", "dev_cla": "temperature", "unit_of_meas": "°C"}),
        ("sensor", "wifi", {"name": "Wi-Fi", "unit_of_meas": "dBm", "ent_cat": "diagnostic"}),
        ("binary_sensor", "gate", {"name": "Gate", "dev_cla": "garage_door"}),
    ):
        topics = {"stat_t": f"garage/{platform}/{key}/state", "avty_t": "garage/status"}
        yield f"homeassistant/{platform}/garage/{key}/config", {**fields, **topics, "dev": device}


def _z_wave() -> Iterator[Message]:
    """Yield messages whose names begin with that of their device."""
    device = {
        "identifiers": ["zwavejs2mqtt_0xc0ffee_node7"],
        "name": "Washing machine",
        "suggested_area": "Cellar",
    }
    for key, number, unit, state_class in (
        ("power", 66_049, "W", "measurement"),
        ("energy", 65_537, "kWh", "total_increasing"),
    ):
        config = {
            "name": f"Washing machine_{key}",
            "state_topic": f"zwave/Cellar/Washer/50/0/value/{number}",
            "value_template": "{{ value_json.value }}",
            "unit_of_measurement": unit,
            "device_class": key,
            "state_class": state_class,
        }
        yield f"homeassistant/sensor/Washer/{key}/config", {**config, "device": device}


def _gateway() -> Iterator[Message]:
    """Yield the messages of OpenMQTTGateway, whose state topics fit any gateway."""
    shared = {
        "stat_t": f"+/+/BTtoMQTT/{PLANT}",
        "device": {"ids": [PLANT], "name": "Fig tree", "sa": "Living room"},
    }
    for key, device_class, unit in (("moi", "moisture", "%"), ("tempc", "temperature", "°C")):
        template = f"{{{{ value_json.{key} | is_defined }}}}"
        config = {"name": device_class, "dev_cla": device_class, "unit_of_meas": unit, "val_tpl": template}
        yield f"homeassistant/sensor/{PLANT}-{key}/config", {**config, **shared}


def _boiler() -> Iterator[Message]:
    """Yield the messages of EMS-ESP. Only the first names the device."""
    device: dict[str, Any] = {"ids": ["ems-esp-boiler"], "name": "Boiler", "sa": "Cellar"}
    for platform, path, fields in (
        ("sensor", "['curflowtemp']", {"name": "Flow temperature", "unit_of_meas": "°C"}),
        ("sensor", "['dhw']['curtemp']", {"name": "Hot water", "unit_of_meas": "°C"}),
        ("sensor", "['syspress']", {"name": "System pressure", "unit_of_meas": "bar"}),
        (
            "sensor",
            "['burnstarts']",
            {"name": "Burner starts", "stat_cla": "total_increasing", "ent_cat": "diagnostic"},
        ),
        ("binary_sensor", "['burngas']", {"name": "Burner", "pl_on": "on", "pl_off": "off"}),
    ):
        template = f"{{{{value_json{path} if value_json{path} is defined else 0}}}}"
        config = {"~": "ems-esp", "stat_t": "~/boiler_data", "val_tpl": template, "dev": device, **fields}
        yield f"homeassistant/{platform}/ems-esp/{''.join(filter(str.isalpha, path))}/config", config
        device = {"ids": device["ids"]}


def _inverter() -> Iterator[Message]:
    """Yield the messages of OpenDTU."""
    device = {"name": "Solar panels", "ids": "114182912345", "sa": "Garage"}
    for key, fields in (
        ("power", {"name": "Power", "unit_of_meas": "W", "dev_cla": "power", "stat_cla": "measurement"}),
        (
            "yieldtotal",
            {"name": "Yield", "unit_of_meas": "kWh", "dev_cla": "energy", "stat_cla": "total_increasing"},
        ),
    ):
        config = {"stat_t": f"solar/114182912345/0/{key}", "dev": device, **fields}
        yield f"homeassistant/sensor/dtu_114182912345/{key}/config", config


def _meters() -> Iterator[Message]:
    """Yield one message for a device with components."""
    components = {
        key: {
            "p": "sensor",
            "name": name,
            "dev_cla": device_class,
            "unit_of_meas": unit,
            "stat_cla": "measurement" if key == "power" else "total_increasing",
            "val_tpl": f'{{{{ value_json["{key}"] }}}}',
        }
        for key, name, device_class, unit in (
            ("power", "Power", "power", "W"),
            ("import", "Electricity", "energy", "kWh"),
            ("water", "Water", "water", "m³"),
        )
    }
    device = {"ids": "meter-reader-1", "name": "Meters", "sa": "Hall"}
    yield "homeassistant/device/meters/config", {"dev": device, "stat_t": "meters/state", "cmps": components}


if __name__ == "__main__":
    write_discovered_house(Dev(int(sys.argv[1]), Path(os.devnull), node_count=1))
