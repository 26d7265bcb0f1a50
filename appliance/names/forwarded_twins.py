"""The twins of devices in forwarding: the globs that select them at a site, and their names at a centre.

Pure functions. `apply` uses none of them.
"""

from __future__ import annotations

import re
from typing import Final

from appliance.limits import NAME_BYTES_MAX
from appliance.names.suffixes import SEPARATOR
from appliance.names.twins import DEVICE_MARK

_TAGGED_TWIN: Final = re.compile(rf"([^=]+)({DEVICE_MARK}[^{SEPARATOR}/=]*)(/[^/=]+=.+)")
"""A sensor, a device's identifier, and a site's tags. Before tags, an equals sign is escaped."""


def device_twins_glob(sensors: str) -> str:
    """Return the glob for the devices' twins of the sensors that a glob matches, or "" if it needs none."""
    glob = f"{sensors}{DEVICE_MARK}*"
    # The twin of so long a name is shortened, and no glob of the sensor matches it.
    return "" if sensors.endswith("*") or len(glob.encode()) > NAME_BYTES_MAX else glob


def with_tags_before_device(sensor: str) -> str:
    """Turn `freezer@id:28FF/site=farm7` into a twin of `freezer/site=farm7`. Return any other sensor as it is."""
    found = _TAGGED_TWIN.fullmatch(sensor) if DEVICE_MARK in sensor else None
    return found[1] + found[3] + found[2] if found else sensor
