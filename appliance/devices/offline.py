"""Finds the series in which a device says that it is offline. Loop thread only."""

from __future__ import annotations

from collections.abc import Iterable
from itertools import accumulate, chain, product
from typing import Final, NamedTuple

from appliance.devices.descriptions import Descriptions
from appliance.names.relayed import RELAYED
from appliance.state import StateMachine
from appliance.tsdb.encoding.series_keys import Names
from appliance.tsdb.encoding.text_ids import text_id
from appliance.tsdb.query.series_reader import OfflineSign
from appliance.tsdb.series.view import view_series

OFFLINE_TEXTS: Final = tuple(
    text_id(spell(word).encode())
    for word in ("offline", "unavailable", "disconnected", "lost")
    for spell in (str.lower, str.title, str.upper)
)

_GATEWAYS: Final = (("/bridge/state", "state"), ("/bridge", "state"))
"""Zigbee2MQTT's own last will, after its base topic. Nobody is left then to call its devices offline."""

_SLEEPERS: Final = (
    *(("/sensor", metric) for metric in ("battery", "flood", "smoke")),
    ("/status/devicepower:0", "battery.percent"),
    ("/events/rpc", "params.devicepower:0.battery.percent"),
)
"""The series that only a Shelly on batteries has. Its last will `online` comes whenever it goes to sleep."""

_CONNECTIONS: Final = (
    *(
        ("", metric)
        for metric in ("LWT", "lwt", "availability", "connected", "Connected", "online", "status")
    ),
    ("/availability", "state"),
    ("/status", "reachable"),
    ("/status", "value"),
    *_GATEWAYS,
)
"""The usual series of a last will: the rest of its sensor after the device's topic, and its metric."""

_DEPTH_MAX: Final = 6
"""The most levels of a topic between a device and its power. Z-Wave JS UI has four."""


class OfflineSource(NamedTuple):
    """An OfflineSign by name, which stays valid while entries are applied."""

    names: Names
    is_text: bool
    values: tuple[float, ...]
    is_gateway: bool = False


def offline_sources(state: StateMachine, sensor: str, metric: str) -> list[OfflineSource]:
    """Return the texts of a series, such as `unavailable`, and the connection states of its device or its bridge."""
    found = connections(
        state, sensor, Descriptions(state).describe(sensor, metric, without_owner=True).device
    )
    if state.find_series(sensor, metric, is_text=True):
        found.insert(0, OfflineSource((sensor, metric), True, OFFLINE_TEXTS))
    return found


def connections(
    state: StateMachine, sensor: str, device: str, declared: Iterable[Names] = ()
) -> list[OfflineSource]:
    """Return the connection states of a sensor's device or its bridge. declared: those beyond the usual names."""
    describe = Descriptions(state).describe
    device = device.partition(f"/{RELAYED}.")[0]
    found = []
    topics = dict.fromkeys([*accumulate(sensor.rsplit("/", _DEPTH_MAX), "{}/{}".format), device])
    gateways = {(topic + rest, name) for topic, (rest, name) in product(topics, _GATEWAYS)}
    sleeps = any(state.find_series(device + rest, name) for rest, name in _SLEEPERS)
    for names in chain(
        ((topic + rest, name) for topic, (rest, name) in product(topics, _CONNECTIONS)), declared
    ):
        if state.find_series(*names) or state.find_series(*names, is_text=True):
            other = describe(*names, without_owner=True)
            is_own = other.device == device and not (sleeps and names[1] == "online")
            if other.device_class == "connectivity" and (is_own or names in gateways):
                number = Descriptions(state).number_of(*names, "offline", usual=0)
                found += [
                    OfflineSource(names, False, (number,), not is_own),
                    OfflineSource(names, True, OFFLINE_TEXTS, not is_own),
                ]
    return [one for one in found if state.find_series(*one.names, is_text=one.is_text)]


def offline_signs(state: StateMachine, sources: Iterable[OfflineSource]) -> tuple[OfflineSign, ...]:
    """Capture the sources for a reader. Take the store's snapshot in the same event-loop iteration."""
    found = ((state.find_series(*one.names, is_text=one.is_text), one.values) for one in sources)
    return tuple(
        OfflineSign(view_series(series), values)
        for series, values in found
        if series and series.reading_count
    )
