"""Finds the device in the metrics of Tasmota's Zigbee bridge, whose devices all share one sensor.

Invariant: `apply` uses this, so a change needs a new feature level.
"""

from typing import Final

RELAYED: Final = "ZbReceived"


def relayed_part(metric: str) -> str:
    """Return `ZbReceived.0x1A2B` for `ZbReceived.0x1A2B.Temperature`, and "" for a metric of the sensor itself."""
    levels = metric.split(".", 2)
    return f"{RELAYED}.{levels[1]}" if len(levels) == 3 and levels[0] == RELAYED else ""
