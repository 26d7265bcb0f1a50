"""The answer of a node that does not serve."""

from __future__ import annotations

from appliance.mqtt.broker.codec import encode
from appliance.mqtt.broker.codec.decoder import Decoder
from appliance.mqtt.broker.codec.reasons import PacketError, Reason


def unavailable(first_bytes: bytes) -> bytes | None:
    """Return the bytes to send before the connection is closed, or None until its CONNECT is complete."""
    decoder = Decoder()
    decoder.feed(first_bytes)
    try:
        if decoder.next_packet() is None:
            return None
    except PacketError as error:
        return encode.refused_connect(decoder.version, error)
    return encode.connack(decoder.version, Reason.SERVER_UNAVAILABLE)
