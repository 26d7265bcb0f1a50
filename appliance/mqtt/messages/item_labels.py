"""Finds the *label* of an item of a list: what it says of itself besides the well-known keys for a name.

A label keeps two things apart, but it may also be new in each row of a logger. So a topic has only LABELS_MAX of them.
Pure functions.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterator
from itertools import islice
from typing import Final, NamedTuple

from appliance.ingest.readings import Series
from appliance.mqtt.messages.devices import NAME_CHARACTERS_MAX, name_text
from appliance.mqtt.messages.key_words import is_secret_key
from appliance.mqtt.messages.leaves import (
    VALUE_KEYS,
    Leaf,
    leaf_number,
    leaves_of,
    name_part,
    number_of,
    positions_of,
)
from appliance.mqtt.messages.lenient_json import MEMBERS_MAX, Members
from appliance.mqtt.messages.payload_times import ITEM_TIME_KEYS
from appliance.mqtt.messages.text_rules import is_not_finite
from appliance.names.from_tags import shortened
from appliance.state.settings.topic_keys import plain_key
from appliance.util.url_logins import without_url_logins

LABELS_MAX: Final = 256

KIND_KEYS: Final = ("type", "measurementid")
QUALITY_CODE_KEYS: Final = frozenset(("qc", "quality", "qualitycode", "statuscode"))
"""Gateways give these to tags. What a code means differs between them, so it is stored as a number."""

UNIT_KEYS: Final = ("u", "unit", "units", "uom")
DATA_TYPE: Final = re.compile(r"(u?int|float)\d*|integer|long|double|number|bool(ean)?|string", re.IGNORECASE)

TAGS: Final = "tags"
_NUMBERING_KEYS: Final = ("id", *KIND_KEYS)
_DESCRIBING_KEYS: Final = frozenset((*UNIT_KEYS, *QUALITY_CODE_KEYS, *ITEM_TIME_KEYS, "q", "unitname"))
_READING_KEYS: Final = ("t", "u", "q")
"""A number at one of these may be a temperature, a voltage or a reactive power."""

_VALUE_PATH: Final = re.compile(
    rf"(?:\A|\.)(?:{'|'.join(VALUE_KEYS)}|values|fields|[^.]*stat(?:e|us))(?:\.|\Z)"
)
"""A path, as `plain_key` spells it, at which a text is plainly a value."""

_CONDITION_KEYS: Final = frozenset(("alarm", "alert", "error", "fault", "severity", "warning"))
"""A text at one of these says how a named thing is. In an item without a name, it may say which alarm is meant."""

_TIME_OR_UUID: Final = re.compile(
    r"\A(?:\d{4}[-/]\d\d[-/]\d\d|\d\d?[./]\d\d?[./]\d{4}|\d\d?:\d\d(?::\d\d)?)(?![\da-fA-F:])"
    r"|[\da-fA-F]{8}(?:-[\da-fA-F]{4}){3}-[\da-fA-F]{12}",
    re.ASCII,
)


class KnownLabels(NamedTuple):
    """The cluster's knowledge of the labels that have come before."""

    in_use: Callable[[str], Collection[str] | None] = lambda _: ()
    """Returns the labelled paths of a sensor that have series, or None if no further one can be recorded."""

    owner_of: Callable[[list[Series]], str | None] = lambda _: ""
    """Returns the labelled path of the item that these series belong to: "" if they are free, and None if they are
    those of several items, or of one without a label."""


class Label(NamedTuple):
    """A label, and the item's members without it. `id_part` tells apart two items that have this label at one time."""

    text: str
    members: Members
    id_part: str
    is_only_texts: bool
    """Whether it has only texts at unknown keys. Such a text may as well be a value that changes."""

    is_condition: bool
    """Whether all its texts are at _CONDITION_KEYS."""

    keys: tuple[str, ...]


def label_of(members: Members, name_keys: Collection[str], *, is_row: bool) -> Label | None:
    """Return the label of an item, or None if it has none.

    members: those that have given neither its name nor its time. name_keys: the keys that have given its name.
    is_row: it has a time, and only its texts can tell it from the rows of another thing.
    """
    content = {plain_key(key): value for key, value in members}
    if all(
        key in VALUE_KEYS or (type(value) is float and key not in _NUMBERING_KEYS)
        for key, value in content.items()
    ):
        # The rows of a buffer mostly have only numbers, and need no further search.
        return None
    parts: dict[str, str] = {}
    if {*KIND_KEYS} <= {*content, *name_keys}:
        kinds = ((key, name_text(content.get(key))) for key in KIND_KEYS)
        parts = {key: name_part(key, text) for key, text in kinds if text and not DATA_TYPE.fullmatch(text)}
    if (tags := tags_of(content)) is not None:
        parts[TAGS] = ".".join(sorted(f"{key}={text}" for key, text in tags))
    own_id = name_text(content.get("id"))
    id_part = name_part("id", own_id) if own_id.isdigit() else ""
    number_count, own_texts = _numbers_and_texts(_without(members, {*parts, "id" if id_part else None}))
    has_value = not VALUE_KEYS.isdisjoint(content)
    is_single = has_value or (number_count == 1 and not name_keys)
    is_only_texts = not any(parts.values())
    if is_single or (is_row and number_count):
        parts |= own_texts
    # Several tags may share a mere kind.
    if is_single and id_part and {*parts, *name_keys} <= {*KIND_KEYS}:
        parts["id"], id_part, is_only_texts = id_part, "", False
    text = ".".join(filter(None, parts.values()))
    if not text:
        return None
    is_condition = own_texts.keys() <= _CONDITION_KEYS
    keys = (*(parts.keys() - {TAGS}), *(plain_key(key) for key, _ in tags or ()))
    name = shortened(text, NAME_CHARACTERS_MAX)
    return Label(name, _without(members, parts), id_part, is_only_texts, is_condition, keys)


def tags_of(content: dict[str, object]) -> list[tuple[str, str]] | None:
    """Return the keys and texts of an object's tags, or None if it has no object of tags."""
    tags = content.get(TAGS)
    if not isinstance(tags, tuple) or len(tags) > MEMBERS_MAX:
        return None
    texts = ((key, value if isinstance(value, str) else name_text(value)) for key, value in tags)
    return [(key, without_url_logins(text)) for key, text in texts if text and not is_secret_key(key)]


def unit_of(content: dict[str, object]) -> str:
    """Return the unit of an item's one value, or "". A number at `u` is a voltage."""
    units = (content.get(key) for key in UNIT_KEYS if not VALUE_KEYS.isdisjoint(content))
    return next((name_text(unit) for unit in units if isinstance(unit, str) and number_of(unit) is None), "")


def _numbers_and_texts(members: Members) -> tuple[int, dict[str, str]]:
    """Return how many readings an item has, and the texts that may name it by their paths, in the order of these."""
    count, texts = 0, {}
    for leaf in filter(None, islice(leaves_of(Leaf("", "", "", members), _plain_items), MEMBERS_MAX)):
        key, path = plain_key(leaf.key), plain_key(leaf.path)
        if leaf_number(leaf) is not None:
            count += key not in _DESCRIBING_KEYS or key in _READING_KEYS
        elif isinstance(leaf.value, str) and key not in _DESCRIBING_KEYS and not _VALUE_PATH.search(path):
            text = "" if is_secret_key(leaf.key) else name_text(leaf.value)
            if text and not (_TIME_OR_UUID.search(text) or DATA_TYPE.fullmatch(text) or is_not_finite(text)):
                texts[path] = text
    return count, dict(sorted(texts.items()))


def _plain_items(parent: Leaf) -> Iterator[Leaf]:
    """Yield the first items of a list within an item, but no objects: these have labels of their own."""
    return (
        leaf for leaf in islice(positions_of(parent), MEMBERS_MAX) if not isinstance(leaf.value, tuple | list)
    )


def _without(members: Members, keys: Collection[str | None]) -> Members:
    return tuple(member for member in members if plain_key(member[0]) not in keys)
