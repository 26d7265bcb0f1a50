"""Tells the readings that say whether a device is online from those that it measured. Only these are signs of life.

Invariant: `apply` uses these rules from features.SILENT_DEVICES on, so a change of them needs a new feature level.
That is why they do not use the well-known names of `devices/`.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Final

from appliance.state.alarms.rules import Rule

_NAMES: Final = frozenset(("availability", "available", "connected", "lwt", "online", "reachable", "status"))
_BRIDGE_TOPICS: Final = ("/bridge", "/bridge/state")
"""The ends of the sensors in which Zigbee2MQTT says that it runs, as a word and as JSON."""


def is_availability(sensor: str, metric: str) -> bool:
    """Return whether the names of a series are those of a topic for `online` and `offline`."""
    if metric == "state":
        return sensor.rpartition("/")[2].lower() in _NAMES or sensor.endswith(_BRIDGE_TOPICS)
    return metric.lower() in _NAMES


def is_offline_at_zero(sensor: str, metric: str) -> bool:
    """Return whether the names of a series say that its 0 is `offline`. A `status` may be an exit code."""
    name = sensor.rpartition("/")[2] if metric == "state" else metric
    return is_availability(sensor, metric) and name.lower() != "status"


def is_no_measurement(rule: Rule, sensor: str, metric: str) -> bool:
    """Return whether a silence leaves out a series that its globs match. A rule may name availability on purpose."""
    return (
        rule.is_silence
        and is_availability(sensor, metric)
        and not is_availability(rule.sensor, rule.metric)
        and not is_availability(rule.sensor, "state")
    )


def is_of_will(topics: Collection[str], sensor: str, metric: str) -> bool:
    """Return whether a series gets its readings from one of these topics, as a plain value or as a key of JSON."""
    return sensor in topics or f"{sensor}/{metric}" in topics
