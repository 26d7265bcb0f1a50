"""Finds the name and the time of an item of a list, from the message alone. list_items.py gives it its series.

Pure functions.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from functools import partial
from itertools import islice, starmap
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from appliance.mqtt.messages.declared_keys import declared_object
from appliance.mqtt.messages.devices import name_text
from appliance.mqtt.messages.item_labels import (
    DATA_TYPE,
    KIND_KEYS,
    QUALITY_CODE_KEYS,
    TAGS,
    UNIT_KEYS,
    Label,
    label_of,
    tags_of,
    unit_of,
)
from appliance.mqtt.messages.leaves import (
    NUMBER,
    VALUE_KEYS,
    Leaf,
    leaves_of,
    name_part,
    number_of,
    quality_of,
)
from appliance.mqtt.messages.lenient_json import Members
from appliance.mqtt.messages.payload_times import ITEM_TIME_KEYS, TIME_KEYS, own_time
from appliance.state.settings.topic_keys import TopicKeys, plain_key
from appliance.times.time_slice import Steps

PATHS_MAX: Final = 32
"""The values of an item that are searched for a stored series. The bound keeps the cost of nested lists linear."""

_DEVICE_KEYS: Final = (
    "devicename",
    "deviceid",
    "device",
    "serialnumber",
    "serial",
    "sn",
    "mac",
    "address",
    "addr",
)
_SENSOR_KEYS: Final = ("sensorname", "sensorid", "sensor")
_NAME_KEYS: Final = (
    "name",
    "n",
    "tagname",
    "tag",
    "tagid",
    "resourcename",
    "nodeid",
    "key",
    "register",
    "label",
    "displayname",
)
_QUANTITY_KEYS: Final = ("metric", "measurement", "parameter", "variable")
_CHANNEL_KEYS: Final = ("channel", "ch")
"""The keys that give the parts of a name, as `plain_key` spells them. The first of each group counts."""

_KNOWN_KEYS: Final = frozenset((*_DEVICE_KEYS, *_SENSOR_KEYS, *_NAME_KEYS, *KIND_KEYS, "id"))
_KNOWN_OR_TIME_KEYS: Final = _KNOWN_KEYS | {*TIME_KEYS}
_NUMBER_KEYS: Final = frozenset(("n", *_QUANTITY_KEYS))
"""A number at one of these is a reading, such as a count of samples, unless the item has a key for its value."""

_PARTIAL_NAME_KEYS: Final = frozenset((*_DEVICE_KEYS, *_SENSOR_KEYS, *_CHANNEL_KEYS, *KIND_KEYS))
"""These leave open either what an item measures, or where."""

_NAMING_KEYS: Final = _KNOWN_KEYS | _NUMBER_KEYS | {*_CHANNEL_KEYS}

_OTHER_NAME_KEY: Final = re.compile(r"(?!unit|type|datatype|state|status|quality|file|user|host).+name")
"""Any other key that names the one value of an item, such as `pointname`. The excluded ones only describe it."""

_ID_KEY: Final = re.compile(r"(?:[_-]ids?|I[dD]s?)\Z")
_SERIAL: Final = re.compile(r"\A\d++\Z|(?=[a-f]{0,7}\d)[\da-f]{8}", re.ASCII | re.IGNORECASE)
"""An id that a program may have counted or drawn for one row."""


class Item(Struct, gc=False):
    """An item of a list. `members` are those that give neither its name, its time nor its quality."""

    position: Leaf
    members: Members = ()
    name: str = ""
    name_keys: tuple[str, ...] = ()
    is_unique: bool = False
    """Whether the name is that of one thing. Several probes may share a mere kind, such as `temperature`."""

    time_ns: int | None = None
    is_ahead: bool = False
    is_row: bool = False
    """Whether only its time tells it from the other items."""

    unit: str = ""
    has_full_name: bool = False
    """Whether its name is a text that says what its value is, so that a further text only describes it."""

    namesake_count: int = 0
    """The number of items with its name, if they need an index to be told apart."""

    as_tag: Item | None = None
    """The item named by its id, if it is a bare value whose id may be that of a row or of a tag."""

    label: Label | None = None
    labelled: Item | None = None
    """The item with its label in its name."""

    may_vary: bool = False
    """Whether it has a key for a time or a name, so that its series may depend on its numbers or the clock."""


def declared_item(position: Leaf, members: Members, keys: TopicKeys, now_ns: int) -> Steps[Item]:
    parts, time, members = yield from declared_object(members, keys, now_ns)
    if time is None:
        time = own_time({plain_key(key): value for key, value in members}, now_ns, ITEM_TIME_KEYS)
        members = tuple(member for member in members if plain_key(member[0]) not in time.keys)
    return Item(
        position,
        members,
        ".".join(parts),
        tuple(plain_key(key.rpartition(".")[2]) for key in keys.names if parts),
        is_unique=bool(parts),
        time_ns=time.time_ns,
        is_ahead=time.ahead_ns is not None,
        is_row=time.time_ns is not None,
    )


def guessed_item(position: Leaf, members: Members, now_ns: int, *, wants_label: bool) -> Item:
    """Find the name, the time and the label of an item by its keys."""
    guess = _Guess(position, members, now_ns)
    name_parts = guess.name_parts()
    item = guess.named(name_parts)
    if wants_label:
        item.label = label_of(item.members, name_parts, is_row=guess.is_labelled_as_row(item))
    item.may_vary = guess.may_vary(item)
    if not item.name and (own_id := guess.id_of_bare_value()):
        item.as_tag = replace(guess.named({"id": own_id}), may_vary=item.may_vary)
        if own_id.isdigit() and not QUALITY_CODE_KEYS.isdisjoint(guess.content):
            return item.as_tag
    return item


class _Guess:
    """The guesses about an item that its keys give, where the owner has declared none."""

    def __init__(self, position: Leaf, members: Members, now_ns: int) -> None:
        self._position = position
        self._members = members
        self.content = content = {plain_key(key): value for key, value in members}
        self._time = time = own_time(content, now_ns, ITEM_TIME_KEYS)
        self._time_ns = time.time_ns or _source_time_ns(content.get("value"), now_ns)
        self._quality = quality_of(members)
        self._has_other_id = any(
            _ID_KEY.search(key[-4:]) and plain_key(key) not in _KNOWN_KEYS for key, _ in members
        )
        self._undated = {key: value for key, value in content.items() if key not in time.keys}

    def name_parts(self) -> dict[str, str]:
        may_be_numbered = bool(self._time.keys or self._time.unusable) and self._quality is None
        return _name_parts(self._undated, has_other_id=self._has_other_id, may_be_numbered=may_be_numbered)

    def named(self, parts: dict[str, str]) -> Item:
        """Return the item under the name that these parts make."""
        time, quality = self._time, self._quality
        used = {*parts, *time.keys, plain_key(quality[0]) if quality and parts else None}
        return Item(
            self._position,
            tuple(member for member in self._members if plain_key(member[0]) not in used),
            ".".join(starmap(name_part, parts.items())),
            tuple(parts),
            is_unique=not parts.keys() <= {*KIND_KEYS},
            time_ns=self._time_ns,
            is_ahead=time.ahead_ns is not None,
            is_row=self._time_ns is not None and not self._has_other_id and "id" not in self.content,
            unit=unit_of(self.content),
            has_full_name=any(
                key not in _PARTIAL_NAME_KEYS and not text.isdigit() for key, text in parts.items()
            ),
        )

    def is_labelled_as_row(self, item: Item) -> bool:
        """Return whether the item has a time, and either a name or no id.

        An id may be what tells such items apart. Their texts can then be new each time, as a gateway's token is.
        """
        has_id = self._has_other_id or name_text(self.content.get("id")).isdigit()
        return self._time_ns is not None and bool(item.name or not has_id)

    def may_vary(self, item: Item) -> bool:
        """Return whether the item's series may depend on its numbers or the clock."""
        content = self.content
        may_be_dated = bool(self._time_ns or self._time.unusable) or isinstance(content.get("value"), tuple)
        return bool(item.name or item.label) or may_be_dated or not _NAMING_KEYS.isdisjoint(content)

    def id_of_bare_value(self) -> str:
        """Return the only id of an item that is a bare value, which may be that of a tag. Otherwise return ""."""
        own_id = "" if self._has_other_id else name_text(self.content.get("id"))
        return own_id if own_id and _is_bare_value(self._undated) else ""


def _source_time_ns(value: object, now_ns: int) -> int | None:
    """Return the time of an OPC UA data value, which is an object with the value and its time."""
    content = {plain_key(key): inner for key, inner in value} if isinstance(value, tuple) else {}
    return own_time(content, now_ns, ("sourcetimestamp",)).time_ns


def identifying_tags(content: dict[str, object]) -> dict[str, str]:
    """Return the texts that identify a message which is one item with tags, as Telegraf sends without batches.

    Its name counts too, because `mem` and `swap` have equal tags and fields.
    """
    tags = tags_of(content)
    if tags is None:
        return {}
    names = ((key, content.get(key)) for key in (*_NAME_KEYS, *_QUANTITY_KEYS))
    texts = {key: text for key, name in names if number_of(name) is None and (text := name_text(name))}
    return texts | {f"{TAGS}.{key}": text for key, text in sorted(tags)}


def _is_bare_value(content: dict[str, object]) -> bool:
    """Return whether an item has one value, and only its id can say what that measures."""
    others = content.keys() - {"id", *UNIT_KEYS, *ITEM_TIME_KEYS} - QUALITY_CODE_KEYS
    return len(others) == 1 and others <= VALUE_KEYS


def first_leaves(root: Leaf) -> Iterator[Leaf]:
    return filter(None, islice(leaves_of(root), PATHS_MAX))


def _name_parts(content: dict[str, object], *, has_other_id: bool, may_be_numbered: bool) -> dict[str, str]:
    """Return the parts of an item's name by their keys: its device, sensor and channel, its name or id, and its kind.

    has_other_id: an unknown key may tell it from the others, so an id, a channel or a kind is no name by itself.
    may_be_numbered: it may be a row of a buffer, whose id is new each time.
    """
    has_value = not VALUE_KEYS.isdisjoint(content)
    first = partial(_first_name, content)
    device, name = first(_DEVICE_KEYS) | first(_SENSOR_KEYS), first(_NAME_KEYS) | first(_QUANTITY_KEYS)
    own_id, kind = first(("id",)), first(KIND_KEYS)
    if has_value and not (name or own_id):
        name = first(_other_name_keys(content))
    if own_id and may_be_numbered and _SERIAL.search(own_id["id"]):
        own_id, has_other_id = {}, True
    if has_other_id and not (device or name):
        return {}
    if name and (not has_value or any(map(DATA_TYPE.fullmatch, kind.values()))):
        # After a name, a kind is needed only to say what the one value measures.
        kind = {}
    return device | first(_CHANNEL_KEYS) | (name or own_id) | kind


def _first_name(content: dict[str, object], keys: Iterable[str]) -> dict[str, str]:
    """Return the first of these keys whose value is a name, with that name. The result is empty if there is none."""
    for key in keys:
        if key in content and (text := name_text(content[key])) and not _is_reading(content, key, text):
            return {key: text}
    return {}


def _is_reading(content: dict[str, object], key: str, text: str) -> bool:
    """Return whether a key that could name an item holds its reading: a number, where no other member is the value."""
    if not content.keys().isdisjoint(VALUE_KEYS) or NUMBER.fullmatch(text) is None:
        return False
    has_other_members = not content.keys() <= _KNOWN_OR_TIME_KEYS
    may_number_it = has_other_members and key not in _NUMBER_KEYS and "." not in text
    return not may_number_it


def _other_name_keys(content: dict[str, object]) -> Iterator[str]:
    return (key for key in content if key not in _KNOWN_KEYS and _OTHER_NAME_KEY.fullmatch(key))


def tell_all_apart(items: list[Item]) -> Steps[None]:
    groups: dict[str, list[Item]] = {}
    for item in items:
        if item.name or item.is_row or item.is_ahead:
            groups.setdefault(item.name, []).append(item)
        yield
    for group in groups.values():
        yield from _tell_apart(group)


def _tell_apart(group: list[Item]) -> Steps[None]:
    """Give an index to the items of one name, or of none, unless their times make them readings of one thing."""
    first = group[0]
    yield
    if len(group) == 1:
        return
    is_forecast = any(item.is_ahead for item in group)
    is_simultaneous = all(item.time_ns == first.time_ns for item in group)
    is_repeat = first.is_unique and first.time_ns is not None
    are_channels = is_simultaneous and not is_repeat and _have_common_path(first, group[1])
    if is_forecast or are_channels or (yield from _differ_at_one_time(group)):
        for index, item in enumerate(group):
            item.name = item.name and f"{item.name}.{index}"
            item.is_row, item.namesake_count = False, len(group)
            item.time_ns = None if is_forecast else item.time_ns
            yield


def _differ_at_one_time(group: list[Item]) -> Steps[bool]:
    """Return whether two items of one time have different texts at a key, such as `room` or `phase`."""
    texts: dict[tuple[int | None, str], str] = {}
    for item in group:
        if any(
            texts.setdefault((item.time_ns, key), value) != value
            and plain_key(key) not in VALUE_KEYS
            and number_of(value) is None
            for key, value in item.members
            if isinstance(value, str)
        ):
            return True
        yield
    return False


def _have_common_path(*items: Item) -> bool:
    paths = [{leaf.path for leaf in first_leaves(Leaf("", "", "", item.members))} for item in items]
    return bool(set.intersection(*paths))
