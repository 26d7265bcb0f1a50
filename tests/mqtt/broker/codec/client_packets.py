"""The packets of a client as bytes, valid or not. Nothing here uses the broker's codec."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

PINGREQ: Final = b"\xc0\x00"
DISCONNECT: Final = b"\xe0\x00"


def varint(number: int) -> bytes:
    return bytes([number]) if number < 128 else bytes([number % 128 + 128]) + varint(number // 128)


def string(text: str | bytes) -> bytes:
    data = text.encode() if isinstance(text, str) else text
    return len(data).to_bytes(2) + data


def packet(first: int, *fields: bytes) -> bytes:
    body = b"".join(fields)
    return bytes([first]) + varint(len(body)) + body


def listed(properties: bytes | None) -> bytes:
    """Return properties behind their length. None stands for a version that has none."""
    return b"" if properties is None else varint(len(properties)) + properties


def user_property(name: str, value: str) -> bytes:
    return b"\x26" + string(name) + string(value)


def connect(
    client_id: str,
    *,
    version: int = 4,
    is_clean: bool = True,
    keepalive_s: int = 0,
    properties: bytes = b"",
    will: tuple[str, bytes] | None = None,
    is_will_retained: bool = False,
    login: tuple[str, str] | None = None,
) -> bytes:
    flags = 0x02 * is_clean | 0x04 * bool(will) | 0x20 * is_will_retained | 0xC0 * bool(login)
    return packet(
        0x10,
        string("MQIsdp" if version == 3 else "MQTT"),
        bytes([version, flags]),
        keepalive_s.to_bytes(2),
        listed(properties if version == 5 else None),
        string(client_id),
        listed(b"" if will and version == 5 else None),
        *map(string, (*(will or ()), *(login or ()))),
    )


def publish(
    topic: str | bytes,
    payload: bytes = b"",
    *,
    qos: int = 0,
    packet_id: int = 1,
    retain: bool = False,
    properties: bytes | None = None,
) -> bytes:
    numbered = packet_id.to_bytes(2) if qos else b""
    return packet(0x30 | qos << 1 | retain, string(topic), numbered, listed(properties), payload)


def subscribe(filters: Iterable[str], options: int = 0, *, properties: bytes | None = None) -> bytes:
    return packet(0x82, b"\0\1", listed(properties), *(string(each) + bytes([options]) for each in filters))


def unsubscribe(filters: Iterable[str], *, properties: bytes | None = None) -> bytes:
    return packet(0xA2, b"\0\1", listed(properties), *map(string, filters))
