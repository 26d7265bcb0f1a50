"""Families of series: names that differ only in their ids, as those of the phones that pass a Bluetooth gateway.

Invariant: `apply` limits series by their families, so a change of `family_of` needs a feature level. Pure functions.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Sequence
from functools import lru_cache
from typing import Final

from appliance.names.topic_filters import filter_levels

MANY_NAMES: Final = 200
"""The number of different words in one level above which they count as ids. A house has fewer named devices."""

MANY_IDS: Final = 50
"""The number of devices above which a family with ids is a *crowd*. One without ids needs MANY_NAMES."""

MANY_KEYS: Final = 10
"""The number of different ids in the JSON keys of one sensor from which `filter_like` names only those keys."""

_DIGIT: Final = re.compile(rb"\d")
_ID_LEVEL: Final = re.compile(rb"/[^/\d]*+\d[^/]*+|/[A-Fa-f]{7,}+(?![^/])")
"""A level with a digit, or a hexadecimal number that happens to have none. Six such letters may be a word: `facade`."""

_MODEL_BEFORE_ID: Final = re.compile(rb"/(?![A-Fa-f]*+-)([A-Z][A-Za-z]{2,}+)-[^/\d]*+\d[^/]*+(?=/\D*+\d)")
_NUMBERED: Final = re.compile(rb"\d{3}")
_ID: Final = re.compile(r"(?=[a-f:-]{0,5}\d)[0-9a-f:-]{6}", re.IGNORECASE)
_NUMBERED_KEY: Final = re.compile(r"\.(\d+)(?:\.|\Z)")


def family_of(sensor: bytes, metric: bytes, prefixes: tuple[bytes, ...] = ()) -> bytes:
    """Return the key of a series' family: its sensor name with wildcards in place of device ids.

    It is the sensor without its last level and without each level that has a digit, so `home/gw/BTtoMQTT/7A01` gives
    `home/gw/BTtoMQTT/+`. A sensor without ids is a family of its own for its metrics with ids, such as process ids.
    A model before an id keeps its maker, so `Schrader-EG53MA4/7` and `Fineoffset-WH55/7` differ.

    prefixes: those of the separated databases. Each has families of its own, by the names behind its prefix.
    """
    if sensor.startswith(prefixes):
        prefix = next(filter(sensor.startswith, prefixes))
        return prefix + b"\0" + family_of(sensor.removeprefix(prefix), metric)
    shape = _shape_of(sensor)
    return sensor + b"\n" if not has_ids(shape) and _NUMBERED.search(metric) else shape


def has_ids(family: bytes) -> bool:
    """Return whether a family key has a wildcard for an id, so that its sensors differ by ids and not by names."""
    return b"/+" in family or family.endswith(b"+")


@lru_cache(maxsize=64)
def _shape_of(sensor: bytes) -> bytes:
    first, slash, rest = sensor.partition(b"/")
    # The first level mostly names a program, as `rtl_433` does, so its beginning stays.
    if digit := _DIGIT.search(first):
        first = first[: digit.start()].rstrip(b"abcdefABCDEF:-") + b"+"
    if not slash:
        return first
    rest = _ID_LEVEL.sub(b"/+", _MODEL_BEFORE_ID.sub(rb"/\1+", slash + rest))
    return first + (rest if rest.endswith(b"/+") else rest.rpartition(b"/")[0] + b"/*")


def filter_like(sensor: str, family: Sequence[tuple[str, str]]) -> str:
    """Suggest an MQTT topic filter that matches a sensor and the devices of the same model, for an ignore rule.

    family: (sensor, metric) of some series of the sensor's family. They show which topic levels vary.
    """
    levels = filter_levels(sensor)
    alike = [other for name, _ in family if len(other := name.split("/")) == len(levels)]
    counts = [len({level, *(other[at] for other in alike)}) for at, level in enumerate(levels)]
    digits = [sum(map(str.isdigit, level)) for level in levels]
    ids = [
        at
        for at, level in enumerate(levels)
        if counts[at] > MANY_NAMES or (digits[at] and counts[at] > 1) or (at and _ID.search(level))
    ]
    if ids:
        id_at = max(ids, key=lambda at: (counts[at], digits[at]))
        # The level before an id names the model. One further up names the gateway.
        masked = []
        for at, level in enumerate(levels):
            varies = counts[at] > 1 and at != id_at - 1
            is_further_id = at > id_at and digits[at]
            masked.append("+" if at == id_at or varies or is_further_id else level)
        while masked and masked[-1] == "+":
            masked.pop()
        if masked:
            return "/".join([*masked, "#"])
    return "/".join([*levels, *_keys_before_ids([metric for name, metric in family if name == sensor]), "#"])


def _keys_before_ids(metrics: Sequence[str]) -> list[str]:
    """Return the JSON path with the most numbered children: `["cpu_usages"]` for `cpu_usages.733.mem`.

    The result is empty if no path has MANY_KEYS of them.
    """
    ids: defaultdict[str, set[str]] = defaultdict(set)
    for metric in metrics:
        if (match := _NUMBERED_KEY.search(metric)) and {"+", "#", "/"}.isdisjoint(metric[: match.start()]):
            ids[metric[: match.start()]].add(match[1])
    path = max(ids, key=lambda each: len(ids[each]), default="")
    return path.split(".") if len(ids[path]) >= MANY_KEYS else []
