"""The names of twins. A twin is the series that a second writer gets, where it would mix with or replace the first.

A *writer* is what tells equal lines apart, a database, or a site that forwards. Its twin of the sensor `inverter` is
named `inverter@db:balcony` or `inverter@site:north`. A second device on one MQTT topic has twins too, such as
`sensors@id:kitchen`. It is no writer, so InfluxQL and forwarding take them for ordinary series.

Invariant: a writer is kept apart from a series exactly while that twin exists, and globs of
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
from appliance.names.suffixes import escape_separator, split_suffix, with_suffix, without_suffixes

_DATABASE: Final = "db:"
_SITE: Final = "site:"
UNNAMED_SITE: Final = _SITE
"""The writer that forwards without a site's name and without a database."""

DEFAULT_WRITER: Final = f"{_DATABASE}{DEFAULT_DATABASE}"
TWIN_GLOB: Final = with_suffix("", "*:*")
"""Matches what follows a sensor's name in those of its twins. `original_of` tells which matches are twins."""

WRITER_BYTES_MAX: Final = 64
"""The longest name of a writer. It leaves most of a twin's name to the sensor."""

_DEVICE: Final = "id:"
DEVICE_MARK: Final = with_suffix("", _DEVICE)
"""The text between a sensor and the identifier of a device, in the name of the device's twin."""

DEVICE_BYTES_MAX: Final = WRITER_BYTES_MAX - len(_DEVICE)


@lru_cache(maxsize=256)
def writer_of(bucket: Bucket, site: str | None = None) -> str:
    """Return the name of the writer that a database and retention policy are, or a site that forwards to them.

    site: the name of the cluster that forwards, which may be empty, or None for any other program.
    """
    # A write without a policy goes to the default one, which mostly has this name.
    named = Bucket(bucket.database or DEFAULT_DATABASE, "" if bucket.policy == "autogen" else bucket.policy)
    name = f"{_DATABASE}{named}"
    if site is not None and name == DEFAULT_WRITER:
        name = f"{_SITE}{site}"
    elif site:
        name = f"{_SITE}{site}/{named}"
    return shortened(escape_separator(composed(name)), WRITER_BYTES_MAX)


@lru_cache(maxsize=256)
def twin_of(sensor: str, writer: str) -> str:
    """Return the sensor of a writer's twin."""
    return with_suffix(shortened(sensor, limits.NAME_BYTES_MAX - len(writer.encode()) - 1), writer)


def split_twin(sensor: str) -> tuple[str, str]:
    """Return the original sensor and the writer of a twin. For any other sensor, return it and ""."""
    original, writer = split_suffix(sensor)
    return (original, writer) if original and writer.startswith((_DATABASE, _SITE)) else (sensor, "")


def device_twin(sensor: str, identifier: str) -> str:
    """Return the sensor of the twin that a second device on a topic gets."""
    # With a slash, each device would be a family of its own, and escape the limit on passing devices.
    return twin_of(
        sensor, _DEVICE + shortened(escape_separator(identifier).replace("/", "%2F"), DEVICE_BYTES_MAX)
    )


def without_device(sensor: str) -> str:
    """Return the original sensor of a device's twin. Any other sensor is returned as it is."""
    original, device = split_suffix(sensor)
    return original if original and device.startswith(_DEVICE) else sensor


def original_of(sensor: str, *, with_devices: bool = True) -> str:
    """Return the sensor whose tokens, alarms and policies apply to a twin, or else the sensor itself.

    with_devices: whether the twins of devices count, as from features.V0_10 on.
    """
    original, suffix = split_suffix(sensor)
    if original and suffix.startswith((_DATABASE, _SITE, _DEVICE) if with_devices else (_DATABASE, _SITE)):
        return original
    return sensor


def is_site(writer: str) -> bool:
    """Return whether a writer is a site. InfluxQL shows its twins beside their originals, and not in their place."""
    return writer.startswith(_SITE)


def is_named_site(writer: str) -> bool:
    return is_site(writer) and writer != UNNAMED_SITE


def without_site(writer: str) -> str:
    """Return the writer that a site was before it had a name."""
    database = writer.partition("/")[2]
    return f"{_DATABASE}{database}" if database else UNNAMED_SITE


def may_be_unnamed_site(writer: str) -> bool:
    """Return whether a writer may be the same source as UNNAMED_SITE.

    A site gains a name by an upgrade or by `auto-forward`. Its programs may also move to the cluster that has its copy.
    """
    return is_site(writer) or writer == DEFAULT_WRITER


def twins_test(writers: Collection[str], exists: Callable[[str, str], bool]) -> Callable[[str, str], bool]:
    """Return a test of whether a sensor and a metric are one of these writers' own twins, or shared with one of them.

    exists: tells whether there is a series of these names.
    """

    def is_theirs(sensor: str, metric: str) -> bool:
        if writer := split_twin(sensor)[1]:
            # The tags of a site's lines tell them apart within any database.
            return writer in writers or is_site(writer)
        # A roll-up goes with its source.
        metrics = {metric, without_suffixes(metric)}
        return not all(any(exists(twin_of(sensor, writer), name) for name in metrics) for writer in writers)

    return is_theirs
