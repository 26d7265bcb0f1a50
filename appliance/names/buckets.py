"""InfluxDB's databases and retention policies. All share their series, except those that the owner has separated.

A separated bucket has a prefix, with which the names of its sensors begin. Invariant: no prefix begins with another,
so each sensor belongs to one. Pure functions.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from typing import NamedTuple

from appliance.names.from_tags import sensor_name
from appliance.util.shell import shell_command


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


def separating_command(first: Bucket, second: Bucket) -> str:
    """Return the command that keeps two buckets apart. It leaves a default policy with its database."""
    command = "sudo raftberry database separate"
    if first.database != second.database:
        return shell_command(command, second.database or first.database)
    policy = first.policy if second.policy in ("", "autogen") else second.policy
    return shell_command(command, second.database, options=["--policy", policy])
