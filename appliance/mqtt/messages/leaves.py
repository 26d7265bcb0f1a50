"""Walks the content of a payload to its single values, and reads them as numbers. Pure functions."""

from __future__ import annotations

import math
import re
from collections.abc import Callable, Iterator
from functools import lru_cache
from typing import Final

from msgspec import Struct

from appliance.ingest.readings import Series
from appliance.mqtt.messages.devices import assigning_identifier, is_assigning_key
from appliance.mqtt.messages.lenient_json import MEMBERS_MAX, LongInteger, Members
from appliance.mqtt.messages.parsed import MessageRefused
from appliance.names.from_tags import METRIC_BYTES_MAX, metric_name, shortened, switch_value
from appliance.names.twins import DEVICE_BYTES_MAX
from appliance.state.descriptions.assignments import NO_ASSIGNMENT, Assignment
from appliance.state.settings.topic_keys import plain_key
from appliance.times.time_slice import ITEMS_PER_STEP

PATH_CHARACTERS_MAX: Final = 4_096
"""The longest topic, and the longest path of keys."""

VALUE: Final = "value"
"""The metric of a value whose topic names none."""

VALUE_KEYS: Final = frozenset(("value", "v", "val", "vb", "vs", "measurementvalue"))
"""The keys at which an object holds the one value that its other members describe, as `plain_key` spells them."""

BAD_VALUE: Final = float("nan")
"""Takes the place of a value of bad quality. A NaN in the payload is another object, and is not stored."""

_QUALITY_KEYS: Final = frozenset(("q", "Q", "quality", "Quality", "QUALITY"))
_IS_GOOD: Final = re.compile(r"(good|true\Z)|bad|false\Z|invalid", re.IGNORECASE)

_NESTED: Final = (tuple, list)

_CLOSE: Final = "close"
"""The word of the first Shellys for `closed`."""

NUMBER: Final = re.compile(r"[+-]?(?:\d++(?:\.\d*+)?|\.\d++)(?:[eE][+-]?\d++)?", re.ASCII)


class Leaf(Struct, gc=False):
    """A part of a payload, in the end a value that is no list or object. `key` is the last key of its path.

    `is_optional` says that it lies in a list of more than numbers. `list_length` is that of the longest list whose
    index is in its path. `time_ns` is the time of the item in which it lies. `number` is set once it is read as one.
    """

    sensor: str
    path: str
    key: str
    value: object
    is_optional: bool = False
    list_length: int = 0
    time_ns: int | None = None
    assignment: Assignment = NO_ASSIGNMENT
    number: float = math.nan
    is_ordinary: bool = False
    """Whether its key is known to name no identifier."""

    is_tag: bool = False
    """Whether it is the one value of an item with a name of its own."""

    @property
    def series(self) -> Series:
        path = self.path or VALUE
        return self.sensor, _cached_metric(path) if len(path) <= METRIC_BYTES_MAX else metric_name(path)


_cached_metric: Final = lru_cache(maxsize=4_096)(metric_name)


def positions_of(parent: Leaf) -> Iterator[Leaf]:
    """Yield a Leaf for each item of a list. Its path ends in its index, and it has no key."""
    content = parent.value
    assert isinstance(content, list)
    prefix = f"{parent.path}." if parent.path else ""
    is_optional = parent.is_optional or not set(map(type, content)) <= {float, LongInteger, type(None)}
    length = max(parent.list_length, len(content))
    for index, inner in enumerate(content):
        yield Leaf(
            parent.sensor,
            f"{prefix}{index}",
            "",
            inner,
            is_optional,
            length,
            parent.time_ns,
            parent.assignment,
        )


def leaves_of(
    root: Leaf,
    items_of: Callable[[Leaf], Iterator[Leaf | None]] = positions_of,
    *,
    finds_devices: bool = False,
) -> Iterator[Leaf | None]:
    """Yield the scalar values of parsed JSON depth-first, with their paths, and None wherever the caller may yield.

    items_of: yields the items of a list. finds_devices: whether an object's values are assigned to its identifiers.
    """
    pending: list[Iterator[Leaf | None]] = [iter([root])]
    count = 0
    while pending:
        for part in pending[-1]:
            count += 1
            if count % ITEMS_PER_STEP == 0:
                yield None
            if part is None:
                continue
            if len(part.path) > PATH_CHARACTERS_MAX:
                raise MessageRefused(f"a path of keys has more than {PATH_CHARACTERS_MAX} characters")
            if isinstance(part.value, _NESTED):
                pending.append(
                    _members_of(part, part.value, finds_devices=finds_devices)
                    if isinstance(part.value, tuple)
                    else items_of(part)
                )
                break
            yield part
        else:
            pending.pop()


def _members_of(parent: Leaf, members: Members, *, finds_devices: bool) -> Iterator[Leaf]:
    prefix = f"{parent.path}." if parent.path else ""
    sensor, is_optional, length, time_ns = (
        parent.sensor,
        parent.is_optional,
        parent.list_length,
        parent.time_ns,
    )
    assignment = (
        _assignment_within(parent.assignment, members)
        if finds_devices and not is_optional
        else parent.assignment
    )
    for key, inner in with_quality(members):
        leaf = Leaf(sensor, prefix + key, key, inner, is_optional, length, time_ns, assignment)
        if parent.is_tag:
            leaf.is_tag = plain_key(key) in VALUE_KEYS
        yield leaf


def _assignment_within(outer: Assignment, members: Members) -> Assignment:
    """Return the assignment of an object's values: its identifiers, after those of the objects around it."""
    found = sorted(
        (key, assigning_identifier(key, value))
        for key, value in members[:MEMBERS_MAX]
        if is_assigning_key(key)
    )
    own = [text for _, text in found if text]
    return (
        Assignment(shortened(",".join(filter(None, (outer.device, *own))), DEVICE_BYTES_MAX))
        if own
        else outer
    )


def name_part(key: str, text: str) -> str:
    """Return a value as a part of a name. Digits alone would look like a position, so they keep their key."""
    return f"{key}={text}" if text.isdigit() else text


def quality_of(members: Members) -> tuple[str, bool] | None:
    """Return the key that says whether an object's value is good, with its answer, or None if no key does.

    A number is no answer: 0 is bad in OPC DA and good in OPC UA, and `q` may be a reactive power.
    """
    for key, value in members:
        if key in _QUALITY_KEYS and isinstance(value, bool | str) and (match := _IS_GOOD.match(str(value))):
            has_value = any(plain_key(each) in VALUE_KEYS for each, _ in members)
            return (key, bool(match[1])) if has_value else None
    return None


def with_quality(members: Members) -> Members:
    """Return an object with BAD_VALUE for a value of bad quality. Beside `co2`, that key is about the air instead."""
    quality = quality_of(members)
    if quality is None or quality[1]:
        return members
    return tuple(
        (key, BAD_VALUE if plain_key(key) in VALUE_KEYS and not isinstance(value, _NESTED) else value)
        for key, value in members
    )


def leaf_number(leaf: Leaf) -> float | None:
    """Return a leaf's value as a number, also for booleans, numeric text and on/off words, or else None.

    Words for on and off stay text in a list, where they are names or choices. Infinity and NaN give None,
    except for BAD_VALUE.
    """
    value = leaf.value
    if type(value) is float:
        return value if math.isfinite(value) or value is BAD_VALUE else None
    if isinstance(value, bool):
        return float(value)
    if isinstance(value, str):
        text = value.strip()
        if not NUMBER.fullmatch(text):
            return None if leaf.is_optional and not leaf.key else switch_of(text)
        value = float(text)
    return float(value) if isinstance(value, float) and math.isfinite(value) else None


def switch_of(text: str) -> float | None:
    """Return 1 for a word that means on, 0 for one that means off, None for any other text."""
    return 0.0 if text.strip().lower() == _CLOSE else switch_value(text)


def number_of(value: object) -> float | None:
    """Return the number that is stored for a value of JSON, or None if none is."""
    is_small_integer = type(value) is int and abs(value) < 1 << 63
    return leaf_number(Leaf("", "", "", float(str(value)) if is_small_integer else value))
