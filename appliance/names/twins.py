"""The names of twins. A twin is the series that a second writer gets, where it would mix with or replace the first.

A *writer* is what tells equal lines apart, so far a database. Its twin of the sensor `inverter` is named
`inverter@db:balcony`. Invariant: a writer is kept apart from a series exactly while that twin exists, and globs of
tokens, alarms and policies that match a sensor also match its twins. Names never change. Pure functions.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from functools import lru_cache
from typing import Final

from appliance import limits
from appliance.names.buckets import DEFAULT_DATABASE, Bucket
from appliance.names.from_tags import shortened
from appliance.names.spelling import composed

_DATABASE: Final = "db:"
TWIN_GLOB: Final = f"@{_DATABASE}*"
"""What follows a sensor's name in those of its twins."""

WRITER_BYTES_MAX: Final = 64
"""The longest name of a writer. It leaves most of a twin's name to the sensor."""


@lru_cache(maxsize=256)
def writer_of(bucket: Bucket) -> str:
    """Return the name of the writer that a database and retention policy are."""
    # A write without a policy goes to the default one, which mostly has this name.
    named = Bucket(bucket.database or DEFAULT_DATABASE, "" if bucket.policy == "autogen" else bucket.policy)
    return shortened(composed(f"{_DATABASE}{named}").replace("@", "%40"), WRITER_BYTES_MAX)


@lru_cache(maxsize=256)
def twin_of(sensor: str, writer: str) -> str:
    """Return the sensor of a writer's twin."""
    return f"{shortened(sensor, limits.NAME_BYTES_MAX - len(writer.encode()) - 1)}@{writer}"


def split_twin(sensor: str) -> tuple[str, str]:
    """Return the original sensor and the writer of a twin. For any other sensor, return it and ""."""
    original, _, writer = sensor.rpartition("@")
    return (original, writer) if original and writer.startswith(_DATABASE) else (sensor, "")


def twins_test(writers: Collection[str], exists: Callable[[str, str], bool]) -> Callable[[str, str], bool]:
    """Return a test of whether a sensor and a metric are one of these writers' own twins, or shared with one of them.

    exists: tells whether there is a series of these names.
    """

    def is_theirs(sensor: str, metric: str) -> bool:
        if writer := split_twin(sensor)[1]:
            return writer in writers
        # A roll-up goes with its source.
        metrics = {metric, metric.partition("@")[0]}
        return not all(any(exists(twin_of(sensor, one), name) for name in metrics) for one in writers)

    return is_theirs
