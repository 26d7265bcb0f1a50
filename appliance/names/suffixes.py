"""Takes the name of a derived series apart, and puts it together. No other module knows the `@` in names.

    temperature@1h.mean    a metric with a suffix is a roll-up: see roll_ups.py
    inverter@db:balcony    a sensor with a suffix is a twin: see twins.py

The *suffix* is what follows the last `@`, and the *base* is what precedes it. Users may write an `@` too, so having a
suffix is only a quick first test, after which those two modules read it.

Names are stored, and `apply` depends on every result here. Pure functions, called on any thread.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Final

SEPARATOR: Final = "@"
"""For regular expressions, and for searches of many names at once."""

SEPARATOR_BYTE: Final = ord(SEPARATOR)
"""Bytes are searched several times as fast for a number as for other bytes."""


def has_suffix(name: str) -> bool:
    return "@" in name


def with_suffix(base: str, suffix: str) -> str:
    """Return a name, or a glob of names if a part is a glob."""
    return f"{base}@{suffix}"


def escape_separator(text: str) -> str:
    """Return a user's text in a form that can stand in a suffix."""
    return text.replace("@", "%40")


def split_suffix(name: str) -> tuple[str, str]:
    """Return the base and the suffix of a name. Without a suffix, return "" and the name."""
    base, _, suffix = name.rpartition("@")
    return base, suffix


def base_of(name: str) -> str:
    """Return the base of a name, or "" if it has no suffix."""
    return name.rpartition("@")[0]


def without_suffixes(name: str) -> str:
    """Return what precedes the first `@` of a name or a glob, or all of it if it has none."""
    return name.partition("@")[0]


def group_by_base_metric(series: Iterable[tuple[str, str]]) -> dict[tuple[str, str], list[tuple[str, str]]]:
    """Group the pairs of sensor and metric whose metric has a suffix, by the sensor and the metric's base."""
    groups: dict[tuple[str, str], list[tuple[str, str]]] = {}
    for sensor, metric in series:
        if "@" in metric:
            groups.setdefault((sensor, metric.rpartition("@")[0]), []).append((sensor, metric))
    return groups


def select_with_suffix(encoded: Iterable[bytes]) -> list[bytes]:
    """Return those that may have a suffix, of encoded names or of keys that end with a name."""
    return [name for name in encoded if SEPARATOR_BYTE in name]


def encoded_suffixes(encoded: Iterable[bytes]) -> Iterator[bytes]:
    """Yield the suffix of each name that `select_with_suffix` selects, with its `@`."""
    return (name[name.rindex(SEPARATOR_BYTE) :] for name in encoded if SEPARATOR_BYTE in name)
