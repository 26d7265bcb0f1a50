"""InfluxDB's databases and retention policies. All share their series, except for twins (twins.py), and those
that the owner has separated.

A separated bucket has a prefix, with which the names of its sensors begin. Invariant: no prefix begins with another,
so each sensor belongs to one. Pure functions.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from typing import Final, NamedTuple

from appliance.names.from_tags import sensor_name
from appliance.util.shell import shell_command

DEFAULT_DATABASE: Final = "raftberry"


class Bucket(NamedTuple):
    """A database and a retention policy, which InfluxDB 2 calls a bucket. Each is empty if it is not named."""

    database: str = ""
    policy: str = ""

    def __str__(self) -> str:
        return "/".join(filter(None, self)) or "(no name)"


Separated = Mapping[Bucket, str]
"""The prefix of each separated bucket. One without a policy stands for all policies that have no entry."""


def prefix_of(separated: Separated, bucket: Bucket) -> str:
    return separated.get(bucket) or separated.get(Bucket(bucket.database), "")


def prefixed(prefix: str, sensor: str) -> str:
    return sensor_name(prefix + sensor) if prefix else sensor


def names_test(separated: Separated, buckets: Collection[Bucket]) -> Callable[[str, str], bool] | None:
    """Return a test of whether a sensor and a metric are in one of the buckets, or None if all series are."""
    own = {prefix_of(separated, one) for one in buckets}
    is_shared = "" in own
    prefixes = tuple(set(separated.values()) - own if is_shared else own)
    return (lambda sensor, _: sensor.startswith(prefixes) != is_shared) if prefixes else None


def without_prefix(prefixes: tuple[str, ...], sensor: str) -> str:
    """Return the name that a sensor has within its database."""
    if not sensor.startswith(prefixes):
        return sensor
    return sensor.removeprefix(next(filter(sensor.startswith, prefixes)))


def prefix_in(separated: Separated, sensor: str) -> str:
    """Return the prefix of a sensor's name, or "". One of the default form outlasts `database share`."""
    if sensor.startswith(tuple(separated.values())):
        return next(filter(sensor.startswith, separated.values()))
    return sensor[: sensor.find("/") + 1] if sensor.startswith("db:") else ""


def separating_advice(first: Bucket, second: Bucket) -> str:
    """Return the quoted command that keeps two buckets apart.

    A default policy must stay with its database. No line or export says which that is: `autogen` need not be.
    """
    command = "sudo raftberry database separate"
    if first.database != second.database:
        return f"`{shell_command(command, second.database or first.database)}`"
    if first.policy and second.policy:
        return (
            f"`{shell_command(command, second.database, options=['--policy', 'NAME'])}` (NAME is the one that is not "
            "the default in InfluxDB's SHOW RETENTION POLICIES)"
        )
    named = shell_command(command, second.database, options=["--policy", first.policy or second.policy])
    return f"`{named}` (unless that policy is the default)"
