"""What the decoder refuses, with which reason, and where its limits lie."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

import pytest

from appliance.limits import (
    BROKER_FILTERS_PER_PACKET_MAX,
    BROKER_PACKET_BYTES_MAX,
    BROKER_PROPERTIES_MAX,
    TOPIC_LEVELS_MAX,
)
from appliance.mqtt.broker.codec import encode
from appliance.mqtt.broker.codec.decoder import Decoder
from appliance.mqtt.broker.codec.packets import Connect, Packet, PingReq, Publish, PubRel, Subscribe
from appliance.mqtt.broker.codec.reasons import PacketError, ReasonCode
from tests.mqtt.broker.codec.client_packets import (
    PINGREQ,
    connect,
    listed,
    packet,
    publish,
    string,
    subscribe,
    unsubscribe,
    user_property,
    varint,
)

MALFORMED: Final = ReasonCode.MALFORMED_PACKET
PROTOCOL: Final = ReasonCode.PROTOCOL_ERROR
ID: Final = b"\0\1"


def connected(version: int) -> Decoder:
    """Return a decoder behind a CONNECT of this version, or a new one for version 0."""
    decoder = Decoder()
    if version:
        decoder.feed(connect("c", version=version))
        assert decoder.next_packet()
    return decoder


def decoded(version: int, data: bytes) -> Packet | None:
    decoder = connected(version)
    decoder.feed(data)
    return decoder.next_packet()


def refusal(version: int, data: bytes) -> ReasonCode:
    with pytest.raises(PacketError) as raised:
        decoded(version, data)
    return raised.value.reason


def connect_with(version: int, flags: int, *fields: bytes, name: str = "MQTT", first: int = 0x10) -> bytes:
    return packet(first, string(name), bytes([version, flags, 0, 0]), *fields)


REFUSED: Final = {
    "another packet first": (0, PINGREQ, PROTOCOL),
    "HTTP": (0, b"G", PROTOCOL),
    "TLS on the plain port": (0, b"\x16\x03\x01\x02\x00", MALFORMED),
    "a second CONNECT": (4, connect("c"), PROTOCOL),
    "another protocol": (0, connect_with(4, 2, string("c"), name="MQTX"), MALFORMED),
    "version 6": (0, connect("c", version=6), ReasonCode.UNSUPPORTED_PROTOCOL_VERSION),
    "version 3 by the new name": (
        0,
        connect_with(3, 2, string("c")),
        ReasonCode.UNSUPPORTED_PROTOCOL_VERSION,
    ),
    "flags of CONNECT": (0, connect_with(4, 2, string("c"), first=0x12), MALFORMED),
    "the reserved flag": (0, connect_with(4, 3, string("c")), MALFORMED),
    "QoS without a will": (0, connect_with(4, 0x0A, string("c")), MALFORMED),
    "retain without a will": (0, connect_with(4, 0x22, string("c")), MALFORMED),
    "a will of QoS 3": (0, connect_with(4, 0x1E, string("c"), string("t"), string("")), MALFORMED),
    "a will with a wildcard": (0, connect("c", will=("#", b"")), ReasonCode.TOPIC_NAME_INVALID),
    "a password alone": (0, connect_with(4, 0x42, string("c"), string("p")), MALFORMED),
    "a missing user": (0, connect_with(4, 0x82, string("c")), MALFORMED),
    "bytes behind CONNECT": (0, connect_with(4, 2, string("c"), b"x"), MALFORMED),
    "no identifier in 3.1": (0, connect("", version=3), ReasonCode.CLIENT_IDENTIFIER_NOT_VALID),
    "no identifier for a session": (0, connect("", is_clean=False), ReasonCode.CLIENT_IDENTIFIER_NOT_VALID),
    "receive maximum 0": (0, connect("c", version=5, properties=b"\x21\0\0"), PROTOCOL),
    "packet size 0": (0, connect("c", version=5, properties=b"\x27\0\0\0\0"), PROTOCOL),
    "data without a method": (0, connect("c", version=5, properties=b"\x16\0\0"), PROTOCOL),
    "a length of five bytes": (4, b"\x30\x80\x80\x80\x80", MALFORMED),
    "a length that could be shorter": (5, b"\xc0\x80\x00", MALFORMED),
    "type 0": (5, b"\0\0", MALFORMED),
    "a server's packet": (5, b"\xd0\0", PROTOCOL),
    "AUTH": (5, b"\xf0\0", PROTOCOL),
    "QoS 3": (4, publish("t", qos=3), MALFORMED),
    "DUP with QoS 0": (4, packet(0x38, string("t")), MALFORMED),
    "packet identifier 0": (4, publish("t", qos=1, packet_id=0), PROTOCOL),
    "no topic": (5, publish("", properties=b""), PROTOCOL),
    "a wildcard in a topic": (4, publish("a/+"), ReasonCode.TOPIC_NAME_INVALID),
    "a topic past the end": (4, packet(0x30, b"\0\5a"), MALFORMED),
    "no length of properties": (5, publish("t"), MALFORMED),
    "properties past the end": (5, packet(0x30, string("t"), b"\5\1\1"), MALFORMED),
    "a property past its list": (5, packet(0x30, string("t"), b"\1\1\1"), MALFORMED),
    "a property twice": (5, publish("t", properties=b"\1\1\1\1"), PROTOCOL),
    "an unknown property": (5, publish("t", properties=b"\x7f\0"), MALFORMED),
    "another packet's property": (5, publish("t", properties=b"\x21\0\1"), MALFORMED),
    "payload format 2": (5, publish("t", properties=b"\1\2"), PROTOCOL),
    "topic alias 0": (5, publish("t", properties=b"\x23\0\0"), ReasonCode.TOPIC_ALIAS_INVALID),
    "a wildcard to respond to": (5, publish("t", properties=b"\x08" + string("#")), PROTOCOL),
    "a subscription identifier in PUBLISH": (5, publish("t", properties=b"\x0b\1"), PROTOCOL),
    "a reason code in 3.1.1": (4, packet(0x40, ID, b"\0"), MALFORMED),
    "an unknown reason code": (5, packet(0x40, ID, b"\x92"), PROTOCOL),
    "flags of PUBREL": (4, packet(0x60, ID), MALFORMED),
    "no filter": (4, subscribe([]), PROTOCOL),
    "an invalid filter": (5, subscribe(["a#"], properties=b""), ReasonCode.TOPIC_FILTER_INVALID),
    "options in 3.1.1": (4, subscribe(["a"], 0x04), MALFORMED),
    "reserved options": (5, subscribe(["a"], 0x40, properties=b""), MALFORMED),
    "a subscription of QoS 3": (4, subscribe(["a"], 3), PROTOCOL),
    "retain handling 3": (5, subscribe(["a"], 0x30, properties=b""), PROTOCOL),
    "No Local in a share": (5, subscribe(["$share/g/a"], 0x04, properties=b""), PROTOCOL),
    "subscription identifier 0": (5, subscribe(["a"], properties=b"\x0b\0"), PROTOCOL),
    "nothing to unsubscribe": (4, unsubscribe([]), PROTOCOL),
    "a long PINGREQ": (4, packet(0xC0, b"\0"), MALFORMED),
    "a long DISCONNECT": (5, packet(0xE0, b"\0", listed(b""), b"x"), MALFORMED),
    "a server's reason to disconnect": (5, packet(0xE0, b"\x8e"), PROTOCOL),
}


@pytest.mark.parametrize("name", REFUSED)
def test_a_wrong_packet_is_refused_with_its_reason(name: str) -> None:
    version, data, reason = REFUSED[name]
    assert refusal(version, data) == reason


@pytest.mark.parametrize(
    "character", "\0\x1f\x7f\x9f\ud800\ufdd0\ufdef\ufffe\uffff\U0001fffe\U0010ffff", ids=ascii
)
def test_a_character_that_could_disconnect_a_subscriber_is_refused(character: str) -> None:
    assert refusal(4, publish(f"a{character}".encode(errors="surrogatepass"))) == MALFORMED


@pytest.mark.parametrize("topic", " ~\xa0\u200d\ue000\ufdcf\ufdf0\ufeff\ufffd\U00010000\U0010fffd", ids=ascii)
def test_every_other_character_is_kept(topic: str) -> None:
    assert decoded(4, publish(topic + "\xa0")) == Publish(topic + "\xa0", b"")


def test_mqtt_31_has_its_looser_rules() -> None:
    without_login = connect_with(3, 0xCA, string("c"), name="MQIsdp", first=0x14)
    assert decoded(0, without_login) == Connect(3, "c")
    assert decoded(3, packet(0x6A, ID)) == PubRel(1)
    assert decoded(3, packet(0x8A, ID, string("a"), b"\1")) == Subscribe(1, [("a", 1)])


def test_a_packet_is_given_when_its_last_byte_arrives() -> None:
    decoder, data = connected(4), publish("t", bytes(200))
    for byte in data[:-1]:
        decoder.feed(bytes([byte]))
        assert decoder.next_packet() is None
    decoder.feed(data[-1:] + PINGREQ + b"\x30")
    assert list(iter(decoder.next_packet, None)) == [Publish("t", bytes(200)), PingReq()]
    assert decoder.buffered_bytes == 1


def test_a_packet_past_the_limit_is_refused_at_its_header() -> None:
    header_bytes = 4
    assert decoded(4, b"\x30" + varint(BROKER_PACKET_BYTES_MAX - header_bytes)) is None
    assert (
        refusal(4, b"\x30" + varint(BROKER_PACKET_BYTES_MAX - header_bytes + 1))
        == ReasonCode.PACKET_TOO_LARGE
    )


LIMITS: Final[list[tuple[Callable[[int], bytes], int, ReasonCode]]] = [
    (
        lambda n: publish("t", bytes(n - 8), properties=b""),
        BROKER_PACKET_BYTES_MAX,
        ReasonCode.PACKET_TOO_LARGE,
    ),
    (
        lambda n: publish("t", properties=user_property("", "") * n),
        BROKER_PROPERTIES_MAX,
        ReasonCode.QUOTA_EXCEEDED,
    ),
    (lambda n: subscribe("a" * n, properties=b""), BROKER_FILTERS_PER_PACKET_MAX, ReasonCode.QUOTA_EXCEEDED),
    (
        lambda n: unsubscribe("a" * n, properties=b""),
        BROKER_FILTERS_PER_PACKET_MAX,
        ReasonCode.QUOTA_EXCEEDED,
    ),
    (lambda n: publish("/".join("a" * n), properties=b""), TOPIC_LEVELS_MAX, ReasonCode.TOPIC_NAME_INVALID),
    (
        lambda n: subscribe(["/".join("+" * n)], properties=b""),
        TOPIC_LEVELS_MAX,
        ReasonCode.TOPIC_FILTER_INVALID,
    ),
]


@pytest.mark.parametrize(("make", "limit", "reason"), LIMITS)
def test_a_limit_holds_exactly(make: Callable[[int], bytes], limit: int, reason: ReasonCode) -> None:
    assert decoded(5, make(limit - 1))
    assert decoded(5, make(limit))
    assert refusal(5, make(limit + 1)) == reason


@pytest.mark.parametrize(
    ("data", "answer"),
    [
        (connect("", is_clean=False), b"\x20\2\0\2"),
        (connect("c", version=6), b"\x20\3\0\x84\0"),
        # A bridge with the level of MQTT 3.1 and the name of 3.1.1.
        (connect("c", version=0x83), b"\x20\2\0\1"),
        (connect("c", version=5, properties=b"\x21\0\0"), b"\x20\3\0\x82\0"),
        (connect("c", will=("#", b"")), b""),
        (connect_with(5, 3), b""),
        (PINGREQ, b""),
    ],
)
def test_a_refused_connect_is_answered_in_a_version_that_the_client_reads(data: bytes, answer: bytes) -> None:
    decoder = Decoder()
    decoder.feed(data)
    with pytest.raises(PacketError) as raised:
        decoder.next_packet()
    assert encode.refused_connect(decoder.version, raised.value) == answer
