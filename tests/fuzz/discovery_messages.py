"""The fuzz targets of discovery messages. A node survives any error of their parser, but each one is a bug."""

from __future__ import annotations

import json
from typing import Final

from appliance.devices.description import Layer
from appliance.devices.discovered import discovery_operations, storable
from appliance.mqtt.discovery.configs import DiscoveryConfig
from appliance.mqtt.discovery.layers import describe_entity
from appliance.mqtt.discovery.tasmota import describe_tasmota
from appliance.state import StateMachine, StateOptions

TOPIC: Final = "homeassistant/device/a/config"
PLATFORMS: Final = ("sensor", "binary_sensor", "light", "select", "lock", "cover", "climate")

MESSAGES: Final = [
    b'{"~":"zigbee2mqtt/a","stat_t":"~/b","val_tpl":"{{value_json.a[0]}}","name":"a_b","pl_on":0,"pl_off":true,'
    b'"dev_cla":"door","schema":"json","ops":["on"],"dev":{"ids":["a"],"name":"a","sa":"b"}}',
    b'{"stat_t":"a/sensor/b/state","pos_t":"p","pos_open":9,"curr_temp_t":"t","temp_unit":"C","en":false,'
    b'"device":{"cns":[["mac","1"]]},"cmps":{"a":{"p":"sensor","unit_of_meas":"W","stat_cla":"total"}}}',
]
TASMOTA_MESSAGES: Final = [
    b'{"dn":"Pond","fn":["Pump","Tasmota2",null],"hn":"plug-1","mac":"020000ABCDEF","t":"plug",'
    b'"ft":"%prefix%/%topic%/","tp":["cmnd","stat","tele"],"rl":[1,2,0],"swn":["Lid",null],"so":{"30":0}}'
]
TEMPLATES: Final = [
    b"{% set v = value %}{% set m = {0: 'a', 22: 'b'} %}{{ m[v] if v in m else 'c' }}",
    b"{% if value == 2 %}a{% elif value == 3 %}{{ 'b' }}{% endif %}",
    b"{{ (value_json['a'].b[0] | float(0)) * 2 if value_json.get('a') is defined else 0 }}",
    b"{% if value == 'x' %}ON{% else %}OFF{% endif %}",
    b"{{ 'ON' if value_json.a == 1 else 'OFF' }}",
]
TEMPLATE_WORDS: Final = [
    b"{{",
    b"}}",
    b"{%",
    b"value_json",
    b"value",
    b"['']",
    b".",
    b"'",
    b"|",
    b" if value == 1 else ",
    b"1e999",
    b"\0",
    b"9" * 900,
]


def describe_message(payload: bytes) -> None:
    """Describe a message as one of each platform. The state must take the result, and then find it unchanged."""
    config = DiscoveryConfig(payload)
    list(config.state_topics())
    entities = config.entities(TOPIC)
    for platform in PLATFORMS:
        entities += config.entities(TOPIC.replace("device", platform))
    found = [
        (*series, layer)
        for platform, entity in entities
        for series, layer, _ in describe_entity(
            "a", platform, entity, config.device, lambda topic, _: [topic]
        )
    ]
    _store(found)


def describe_tasmota_message(payload: bytes) -> None:
    _store([(*series, layer) for series, layer in describe_tasmota(DiscoveryConfig(payload).root)])


def _store(found: list[tuple[str, str, Layer]]) -> None:
    table = StateMachine(StateOptions()).descriptions
    batch = [(TOPIC, storable(TOPIC, found))]
    for operation in discovery_operations(table, batch):
        table.apply(operation)
    assert not list(discovery_operations(table, batch))


def describe_template(template: bytes) -> None:
    config = {"stat_t": "a/b", "val_tpl": template.decode(errors="replace")}
    describe_message(json.dumps(config).encode())
