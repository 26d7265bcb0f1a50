"""Reads the body of a CONNECT."""

from __future__ import annotations

from typing import Any, Final

from appliance.mqtt.broker.codec import properties
from appliance.mqtt.broker.codec.fields import read_binary, read_text, read_uint16
from appliance.mqtt.broker.codec.packets import MQTT_5, MQTT_31, MQTT_311, Connect, Will
from appliance.mqtt.broker.codec.reasons import PacketError, ReasonCode, malformed, protocol_error
from appliance.mqtt.broker.topics import topic_problem

_NAMES: Final = {MQTT_31: b"MQIsdp", MQTT_311: b"MQTT", MQTT_5: b"MQTT"}

_BRIDGE: Final = 0x80
"""A bridge of Mosquitto sets this bit of the protocol level, before MQTT 5. No standard has it."""

_RESERVED: Final = 0x01
_CLEAN_START: Final = 0x02
_WILL: Final = 0x04
_WILL_QOS: Final = 0x18
_WILL_RETAIN: Final = 0x20
_PASSWORD: Final = 0x40
_USER: Final = 0x80


def answer_version(body: bytes) -> int:
    """Return the version in which to answer a CONNECT that begins like this, even if it is refused."""
    name, at = read_binary(body, 0)
    if name not in _NAMES.values():
        raise malformed("the protocol is not MQTT")
    level = body[at] & ~_BRIDGE
    return level if level in _NAMES else MQTT_5


def read_connect(flags: int, body: bytes) -> Connect:
    name, at = read_binary(body, 0)
    version, is_bridge = body[at] & ~_BRIDGE, bool(body[at] & _BRIDGE)
    if _NAMES.get(version) != name or (is_bridge and version == MQTT_5):
        raise PacketError(ReasonCode.UNSUPPORTED_PROTOCOL_VERSION, "the version is not MQTT 3.1, 3.1.1 or 5")
    wishes = body[at + 1]
    if (flags or wishes & _RESERVED) and version != MQTT_31:
        raise malformed("a reserved flag of CONNECT is set")
    if wishes & (_WILL_QOS | _WILL_RETAIN) and not wishes & _WILL and version != MQTT_31:
        raise malformed("CONNECT has the flags of a will, but no will")
    if wishes & _PASSWORD and not wishes & _USER and version != MQTT_5:
        raise malformed("CONNECT has a password, but no user name")
    connect = Connect(version, "", bool(wishes & _CLEAN_START), is_bridge=is_bridge)
    connect.keepalive_s, at = read_uint16(body, at + 2)
    if version == MQTT_5:
        values, _, at = properties.read_properties(body, at, properties.OF_CONNECT)
        _take_properties(connect, values)
    connect.client_id, at = read_text(body, at)
    if wishes & _WILL:
        connect.will, at = _read_will(body, at, version, wishes)
    # MQTT 3.1 lets the packet end before a user name or a password that its flags announce.
    if wishes & _USER and (version != MQTT_31 or at < len(body)):
        connect.user, at = read_text(body, at)
    if wishes & _PASSWORD and (version != MQTT_31 or at < len(body)):
        connect.password, at = read_binary(body, at)
    if at != len(body):
        raise malformed("CONNECT has bytes behind its last field")
    if not connect.client_id and (version == MQTT_31 or (version == MQTT_311 and not connect.clean_start)):
        raise PacketError(ReasonCode.CLIENT_IDENTIFIER_NOT_VALID, "the client identifier is empty")
    return connect


def _take_properties(connect: Connect, values: dict[int, Any]) -> None:
    if properties.AUTHENTICATION_DATA in values and properties.AUTHENTICATION_METHOD not in values:
        raise protocol_error("CONNECT has authentication data, but no method")
    connect.session_expiry_s = values.get(properties.SESSION_EXPIRY, 0)
    connect.receive_max = values.get(properties.RECEIVE_MAXIMUM, connect.receive_max)
    connect.packet_bytes_max = values.get(properties.MAXIMUM_PACKET_SIZE)
    connect.topic_alias_max = values.get(properties.TOPIC_ALIAS_MAXIMUM, 0)
    connect.wants_problem_information = bool(values.get(properties.REQUEST_PROBLEM_INFORMATION, 1))
    connect.authentication_method = values.get(properties.AUTHENTICATION_METHOD)


def _read_will(body: bytes, at: int, version: int, wishes: int) -> tuple[Will, int]:
    will = Will("", b"", (wishes & _WILL_QOS) >> 3, bool(wishes & _WILL_RETAIN))
    if will.qos == 3:
        raise malformed("the will has QoS 3")
    if version == MQTT_5:
        values, will.properties, at = properties.read_properties(body, at, properties.OF_WILL)
        will.expiry_s = values.get(properties.MESSAGE_EXPIRY)
        will.delay_s = values.get(properties.WILL_DELAY, 0)
    will.topic, at = read_text(body, at)
    if problem := topic_problem(will.topic):
        raise PacketError(ReasonCode.TOPIC_NAME_INVALID, f"the will's topic {problem}")
    will.payload, at = read_binary(body, at)
    return will, at
