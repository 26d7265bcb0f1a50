"""The keys of JSON by which the usual rules have told the devices and the items of an MQTT topic apart.

A declaration replaces these rules, so it is checked against these keys. They are stored as the assignment of a name
that has no series, and so need no record of their own. Pure functions.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, NamedTuple, Self

from appliance.limits import NAME_BYTES_MAX
from appliance.state.descriptions.assignments import Assignment

KEYS_METRIC: Final = "$keys"


class NamingKeys(NamedTuple):
    of_devices: frozenset[str] = frozenset()
    of_items: frozenset[str] = frozenset()

    @classmethod
    def of(cls, assignment: Assignment) -> Self:
        return cls(*(frozenset(filter(None, joined.split(","))) for joined in assignment))


def assignment_with(
    assignment: Assignment, device_keys: Iterable[str], item_keys: Iterable[str]
) -> Assignment:
    """Return the stored form of a topic's keys with further ones, as far as they fit."""
    return Assignment(_joined(assignment.device, device_keys), _joined(assignment.item, item_keys))


def _joined(joined: str, keys: Iterable[str]) -> str:
    for key in sorted(set(keys).difference(joined.split(","))):
        longer = f"{joined},{key}" if joined else key
        if key and key.isprintable() and "," not in key and len(longer.encode()) <= NAME_BYTES_MAX:
            joined = longer
    return joined
