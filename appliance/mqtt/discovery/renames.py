"""Reads Zigbee2MQTT's announcement of a rename, which it also sends without discovery. Pure functions."""

from __future__ import annotations

import json
from contextlib import suppress
from typing import Final

from appliance.limits import KIB
from appliance.names.from_tags import sensor_name

_TOPIC_END: Final = "/bridge/response/device/rename"


def announced_rename(topic: str, payload: bytes) -> tuple[str, str] | None:
    """Return the old and the new sensor of a device, if the message says that it was renamed."""
    if topic.endswith(_TOPIC_END) and len(payload) <= KIB:
        with suppress(ValueError, RecursionError):
            match json.loads(payload):
                case {"status": "ok", "data": {"from": str(old), "to": str(new)}} if (
                    old != new and (old + new).isprintable()
                ):
                    base = topic.removesuffix(_TOPIC_END)
                    return sensor_name(f"{base}/{old}"), sensor_name(f"{base}/{new}")
    return None
