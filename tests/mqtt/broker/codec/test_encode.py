"""What the encoders share between subscribers, and what they leave out for older clients."""

from __future__ import annotations

from appliance.mqtt.broker.codec import encode
from appliance.mqtt.broker.codec.reasons import ReasonCode
from tests.mqtt.broker.codec.client_packets import publish


def test_subscribers_share_a_packet_only_if_it_is_the_same() -> None:
    encoder = encode.PublishEncoder("t", b"x", b"\1\1")
    assert encoder.packet(3) is encoder.packet(4)
    for _ in range(2):
        assert encoder.packet(5, subscription_ids=[7]) == publish("t", b"x", properties=b"\1\1\x0b\7")
        assert encoder.packet(5) == publish("t", b"x", properties=b"\1\1")
        assert encoder.packet(4, qos=1, packet_id=9) == publish("t", b"x", qos=1, packet_id=9)
        assert encoder.packet(4) == publish("t", b"x")
        assert encoder.packet(4, retain=True) == publish("t", b"x", retain=True)


def test_an_older_client_gets_no_packet_that_its_version_lacks() -> None:
    assert encode.disconnect(4, ReasonCode.SERVER_MOVED) == b""
    assert encode.connack(4, ReasonCode.PROTOCOL_ERROR) == b""
