"""Distinguishes availability series, in which a device says `online` or `offline`, from measurements and heartbeats.

A name alone is not enough: `status` is also the exit code of a job, and `connected` the heartbeat of a script.
Availability is a custom of MQTT, and a device announces it when it connects, not regularly.

Invariant: `apply` uses `is_offline_at_zero`, `is_of_will` and `is_gateway_report`, so a change
of them needs a new feature level. That is why they do not use the well-known names of `devices/`.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Final

from appliance.state.alarms.rules import Rule
from appliance.state.descriptions.feeds import FeedTable
from appliance.tsdb.series.row import Series

HEARTBEAT_COUNT: Final = 20
"""The number of readings from which HEARTBEAT_GAP_FACTOR applies. A few reconnects do not explain so many."""

HEARTBEAT_GAP_FACTOR: Final = 2
"""A heartbeat's mean interval may be this many times the rule's delay, since it includes past outages."""

_NAMES: Final = frozenset(("availability", "available", "connected", "lwt", "online", "reachable", "status"))
_ZIGBEE2MQTT_TOPICS: Final = ("/availability", "/bridge", "/bridge/state")
"""The ends of the sensors whose `state` says that a device or the bridge is online. Each start repeats them."""

_ZIGBEE2MQTT_BASES: Final = ("zigbee", "z2m")
"""Parts of the usual base topics. A plain payload has no other sign of Zigbee2MQTT."""


class Availability:
    """Recognises availability series by their names, their source and their stats."""

    def __init__(self, feeds: FeedTable) -> None:
        self._feeds = feeds

    def is_offline_at_zero(self, series: Series) -> bool:
        """Return whether a 0 in this series means that its device is offline.

        Not so for `status`, often an exit code.
        """
        return self.may_be_availability(series) and _name_of(*series.names) != "status"

    def is_announcement(self, series: Series, span_ns: int) -> bool:
        """Return whether a series only reports connects and disconnects, so that its silence means nothing.

        span_ns: the delay of the silence rule. A series that is written about that often is a heartbeat instead.
        """
        if not (series.reading_count and self.may_be_availability(series) and series.last_value in (0, 1)):
            return False
        return _is_of_gateway(*series.names) or not _is_regular(series, span_ns)

    def may_be_availability(self, series: Series) -> bool:
        """Return whether a series has a name like `online` and may have come by MQTT.

        A series that predates the flag `is_from_mqtt` may have.
        """
        names = series.names
        may_be_from_mqtt = series.is_from_mqtt or series.series_ref < self._feeds.first_ref
        return has_availability_name(*names) and (
            may_be_from_mqtt or names[1] == "LWT" or _is_of_gateway(*names)
        )


def has_availability_name(sensor: str, metric: str) -> bool:
    """Return whether the names of a series are those of a topic for `online` and `offline`."""
    return _name_of(sensor, metric) in _NAMES or _is_of_gateway(sensor, metric)


def asks_for_availability(rule: Rule) -> bool:
    """Return whether a rule's globs explicitly name an availability series, as `board/online` does."""
    return has_availability_name(rule.sensor, rule.metric) or has_availability_name(rule.sensor, "state")


def is_gateway_report(rule: Rule, sensor: str, metric: str) -> bool:
    """Return whether a silence rule must ignore a series, because it is a gateway's report on a device's availability.

    Gateways call dead devices online too. A rule that names such a series explicitly does use it.
    """
    return rule.is_silence and _is_of_gateway(sensor, metric) and not asks_for_availability(rule)


def is_of_will(topics: Collection[str], sensor: str, metric: str) -> bool:
    """Return whether a series is written by one of these will topics, as a plain value or as a key of JSON."""
    return sensor in topics or f"{sensor}/{metric}" in topics


def _is_regular(series: Series, span_ns: int) -> bool:
    """Return whether a series' mean interval is short enough for a heartbeat under a silence rule with this delay.

    With few readings, they must also cover at least one delay.
    """
    length_ns = series.last_time - series.first_time
    in_time_ns = (series.reading_count - 1) * span_ns
    if series.reading_count < HEARTBEAT_COUNT:
        return span_ns <= length_ns <= in_time_ns
    return length_ns <= in_time_ns * HEARTBEAT_GAP_FACTOR


def _name_of(sensor: str, metric: str) -> str:
    return (sensor.rpartition("/")[2] if metric == "state" else metric).lower()


def _is_of_gateway(sensor: str, metric: str) -> bool:
    """Return whether a series holds the device availability that Zigbee2MQTT or Z-Wave JS UI reports."""
    if metric == "value":
        return sensor.startswith("zwave") and sensor.endswith("/status")
    if metric == "availability":
        return any(base in sensor.lower() for base in _ZIGBEE2MQTT_BASES)
    return metric == "state" and sensor.endswith(_ZIGBEE2MQTT_TOPICS)
