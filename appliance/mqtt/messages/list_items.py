"""Finds the name and the time of each object in a list, so that its series do not depend on its position.

A gateway lists only the tags that have changed, and a logger sends its buffer as rows. One rule serves all: the name of
an item takes the place of its index, and the rows of a buffer need no index.

Invariant: items with different names never write one series, up to the limit on labels, and the cost is linear in
the size of the payload.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from itertools import islice, starmap
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from appliance.ingest.readings import Series
from appliance.mqtt.messages import senml
from appliance.mqtt.messages.declared_keys import declared_object
from appliance.mqtt.messages.devices import name_text
from appliance.mqtt.messages.item_labels import (
    DATA_TYPE,
    KIND_KEYS,
    LABELS_MAX,
    QUALITY_CODE_KEYS,
    UNIT_KEYS,
    KnownLabels,
    Label,
    label_of,
    tags_of,
    unit_of,
)
from appliance.mqtt.messages.large_messages import ROUND_TIMES_MIN, is_round_time
from appliance.mqtt.messages.leaves import (
    NUMBER,
    VALUE_KEYS,
    Leaf,
    leaves_of,
    name_part,
    number_of,
    plain_key,
    positions_of,
    quality_of,
    with_quality,
)
from appliance.mqtt.messages.lenient_json import MEMBERS_MAX, Members
from appliance.mqtt.messages.parsed import Value, WantedText
from appliance.mqtt.messages.payload_times import ITEM_TIME_KEYS, TIME_KEYS, own_time
from appliance.mqtt.messages.text_rules import why_unfit
from appliance.names.from_tags import metric_name, shortened
from appliance.names.twins import DEVICE_BYTES_MAX, device_twin
from appliance.state.descriptions.claims import NO_CLAIM, Claim
from appliance.state.settings.topic_keys import TopicKeys
from appliance.times.time_slice import Steps

NAME_METRIC: Final = "$name"
"""The series of text beside those of a position, which says whose values they hold. It is empty after a second name."""

PATHS_MAX: Final = 32
"""The values of an item that are searched for a stored series. The bound keeps the cost of nested lists linear."""

ITEMS_MAX: Final = 50_000
"""The most items that are held to find their names. No payload has room for more rows, each with its time."""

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


class _Item(Struct, gc=False):
    """An item of a list. `members` are those that give neither its name, its time nor its quality."""

    position: Leaf
    members: Members = ()
    name: str = ""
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

    as_tag: _Item | None = None
    """The item named by its id, if it is a bare value whose id may be that of a row or of a tag."""

    label: Label | None = None
    labelled: _Item | None = None
    """The item with its label in its name."""


class ListItems:
    """Places the items of the lists in one message."""

    def __init__(
        self,
        now_ns: int,
        exists: Callable[[Series], bool],
        is_discovered: Callable[[Series], bool],
        holds_other_text: Callable[[Series, str], bool],
        keys: TopicKeys | None,
        labels: KnownLabels | None,
    ) -> None:
        """Prepare for a message that arrives at `now_ns`.

        exists, is_discovered: return whether a series is stored, and whether a discovery message names it.
        holds_other_text: returns whether a series has a latest text, and that is not the given one.
        keys: the owner's declaration, which replaces all guesses. labels: None if items get no labels.
        """
        self._now_ns = now_ns
        self._exists = exists
        self._is_discovered = is_discovered
        self._holds_other_text = holds_other_text
        self._keys = keys
        self._labels = labels
        self._labels_in_use: dict[str, set[str] | None] = {}
        self._owners: dict[Series, str] = {}
        """The labelled paths of the items that have taken free series in this message."""

        self.has_excess_labels = False
        self.position_names: list[Value] = []
        """The values to store for NAME_METRIC."""

        self.has_found = False
        """Whether an item had a key for a time or a name, so that its series may depend on its numbers or the clock."""

    def leaves(self, parent: Leaf, base: Leaf | None = None) -> Iterator[Leaf | None]:
        """Yield the items of the list at `parent`, each at its path and with its time, and None between steps.

        base: the place of the items that need no index, if that is not the list's own.
        """
        assert isinstance(parent.value, list)
        if not {tuple, list} & set(map(type, parent.value)):
            yield from positions_of(parent)
            return
        items: list[_Item] = []
        bases: dict[str, object] = {}
        for position in _flattened(parent):
            if len(items) == ITEMS_MAX:
                yield from _flattened(parent)
                return
            if not isinstance(position.value, tuple) or len(position.value) > MEMBERS_MAX:
                items.append(_Item(position))
            else:
                members = senml.resolved(with_quality(position.value), bases, self._now_ns)
                if self._keys:
                    items.append((yield from self._declared_item(position, members, self._keys)))
                else:
                    items.append(self._guessed_item(position, members, is_senml=bool(bases)))
            yield None
        self.has_found |= bool(bases)
        items = yield from self._told_by_id_or_unit(items, base or parent)
        labelled = yield from self._add_labelled(items, base or parent)
        yield from _tell_all_apart(items)
        yield from _tell_all_apart(labelled)
        places = []
        last_labelled: list[Leaf] = []
        for item in items:
            places.append(self._placed(item, base or parent, is_alone=len(items) == 1))
            last_labelled = places[-1] if item.labelled else last_labelled
            yield None
        has_grown = not self._has_series(last_labelled)
        for item, place in zip(items, places, strict=True):
            if item.labelled:
                yield from self._placed_by_label(item, base or parent, place, has_grown=has_grown)
                yield None
            else:
                yield from place

    def _told_by_id_or_unit(self, items: list[_Item], base: Leaf) -> Steps[list[_Item]]:
        """Return the items, with an id or a unit in the name where this list or an earlier one needs it there."""
        is_one_time = len(items) > 1 and len({item.time_ns for item in items}) == 1
        units: dict[str, set[str]] = {}
        for item in items:
            if item.name and item.unit:
                units.setdefault(item.name, set()).add(item.unit)
            yield
        told = []
        for item in items:
            other, is_needed = item.as_tag, is_one_time
            if item.name and item.unit:
                other, is_needed = replace(item, name=f"{item.name}.{item.unit}"), len(units[item.name]) > 1
            if other and (is_needed or self._has_series(_at_name(other, base))):
                told.append(other)
            else:
                told.append(item)
            yield
        return told

    def _add_labelled(self, items: list[_Item], base: Leaf) -> Steps[list[_Item]]:
        """Set `labelled` of the items that have a label, and return these. The texts of a forecast name nothing."""
        if not any(item.label for item in items):
            return []
        ids: dict[tuple[str, str, int | None], set[str]] = {}
        round_times: set[object] = set()
        for item in items:
            if item.label:
                ids.setdefault((item.name, item.label.text, item.time_ns), set()).add(item.label.id_part)
            if item.time_ns is None:
                round_times.update(value for _, value in item.members if is_round_time(value))
            yield
        is_forecast = len(round_times) >= ROUND_TIMES_MIN or any(item.is_ahead for item in items)
        labelled = []
        for item in items:
            if (label := item.label) and (item.name or not is_forecast):
                name = ".".join(filter(None, (item.name, label.text)))
                item.labelled = replace(item, name=name, members=label.members, is_unique=True)
                if label.id_part:
                    with_id = replace(item.labelled, name=f"{name}.{label.id_part}")
                    is_shared = len(ids[item.name, label.text, item.time_ns]) > 1
                    if is_shared or self._has_series(_at_name(with_id, base)):
                        item.labelled = with_id
                labelled.append(item.labelled)
            yield
        return labelled

    def _declared_item(self, position: Leaf, members: Members, keys: TopicKeys) -> Steps[_Item]:
        parts, time, members = yield from declared_object(members, keys, self._now_ns)
        if time is None:
            time = own_time({plain_key(key): value for key, value in members}, self._now_ns, ITEM_TIME_KEYS)
            members = tuple(member for member in members if plain_key(member[0]) not in time.keys)
        return _Item(
            position,
            members,
            ".".join(parts),
            is_unique=bool(parts),
            time_ns=time.time_ns,
            is_ahead=time.ahead_ns is not None,
            is_row=time.time_ns is not None,
        )

    def _guessed_item(self, position: Leaf, members: Members, *, is_senml: bool) -> _Item:
        content = {plain_key(key): value for key, value in members}
        time = own_time(content, self._now_ns, ITEM_TIME_KEYS)
        time_ns = time.time_ns or self._source_time_ns(content.get("value"))
        quality = quality_of(members)
        has_other_id = any(
            _ID_KEY.search(key[-4:]) and plain_key(key) not in _KNOWN_KEYS for key, _ in members
        )
        may_be_numbered = bool(time.keys or time.unusable) and quality is None
        undated = {key: value for key, value in content.items() if key not in time.keys}

        def named(parts: dict[str, str]) -> _Item:
            used = {*parts, *time.keys, plain_key(quality[0]) if quality and parts else None}
            return _Item(
                position,
                tuple(member for member in members if plain_key(member[0]) not in used),
                ".".join(starmap(name_part, parts.items())),
                is_unique=not parts.keys() <= {*KIND_KEYS},
                time_ns=time_ns,
                is_ahead=time.ahead_ns is not None,
                is_row=time_ns is not None and not has_other_id and "id" not in content,
                unit=unit_of(content),
                has_full_name=any(
                    key not in _PARTIAL_NAME_KEYS and not text.isdigit() for key, text in parts.items()
                ),
            )

        name_parts = _name_parts(undated, has_other_id=has_other_id, may_be_numbered=may_be_numbered)
        item = named(name_parts)
        if self._labels and not is_senml:
            # An id may be what tells such items apart. Their texts can then be new each time, as a gateway's token is.
            has_id = has_other_id or name_text(content.get("id")).isdigit()
            is_row = time_ns is not None and bool(item.name or not has_id)
            item.label = label_of(item.members, name_parts, is_row=is_row)
        may_be_dated = bool(time_ns or time.unusable) or isinstance(content.get("value"), tuple)
        self.has_found |= (
            bool(item.name or item.label) or may_be_dated or not _NAMING_KEYS.isdisjoint(content)
        )
        own_id = "" if item.name or has_other_id else name_text(content.get("id"))
        if own_id and _is_bare_value(undated):
            item.as_tag = named({"id": own_id})
            if own_id.isdigit() and not QUALITY_CODE_KEYS.isdisjoint(content):
                return item.as_tag
        return item

    def _source_time_ns(self, value: object) -> int | None:
        """Return the time of an OPC UA data value, which is an object with the value and its time."""
        content = {plain_key(key): inner for key, inner in value} if isinstance(value, tuple) else {}
        return own_time(content, self._now_ns, ("sourcetimestamp",)).time_ns

    def _placed(self, item: _Item, base: Leaf, *, is_alone: bool) -> list[Leaf]:
        """Return the leaves of an item: under its name, as a row, or else at its position."""
        position = item.position
        position.time_ns = item.time_ns or position.time_ns
        if not (item.name or item.is_row):
            return [position]
        if not item.name:
            whole = _whole(item, base)
            # Some devices wrap each single reading in a list.
            is_continued = is_alone and self._has_series([position]) and not self._has_series([whole])
            is_described = any(self._is_discovered(leaf.series) for leaf in _first_leaves(position))
            return [position if is_continued or is_described else whole]
        named = _at_name(item, base)
        return [position] if not self._keys and self._keeps_position(item, named) else named

    def _placed_by_label(self, item: _Item, base: Leaf, place: list[Leaf], *, has_grown: bool) -> list[Leaf]:
        """Return the leaves of an item that has a label.

        place: its leaves without the label. has_grown: whether the last such place in the list has no series yet.
        """
        assert self._labels
        assert item.label
        assert item.labelled
        leaves = _at_name(item.labelled, base)
        path = metric_name(leaves[0].path)
        owner = self._labels.owner_of(list(_first_series(place)))
        if owner == path:
            # It may have got a name too, while it stood at another index.
            return _claimed(place, path)
        if self._has_series(leaves):
            return _claimed(leaves, path)
        is_beside_name = bool(item.name) and item.label.is_only_texts and not item.namesake_count
        if is_beside_name and item.has_full_name and (item.time_ns is None or item.label.is_condition):
            return place
        if is_beside_name or self._has_series(place):
            has_index = place[0] is item.position or bool(item.namesake_count)
            is_shifted = has_index and self._may_be_shifted(item, place[0], has_grown=has_grown)
            if owner == "" and not is_shifted and self._owners.setdefault(place[0].series, path) == path:
                return _claimed(place, path)
            if not has_index or (item.position.list_length == 1 and not is_shifted):
                # The label may be a state that has changed, so the alarms of the place must go on seeing the values.
                leaves = _in_twin(place, item.labelled.name.removeprefix(f"{item.name}."))
        if self._has_series(leaves) or self._reserve_label(base.sensor, path, self._labels):
            return _claimed(leaves, path)
        self.has_excess_labels = True
        if item.time_ns is not None and not item.name:
            # So many labels are those of a logger's rows. A long list by position would be left out as a forecast.
            return self._placed(replace(item, is_row=True), base, is_alone=item.position.list_length == 1)
        return [replace(place[0], is_tag=True), *place[1:]]

    def _may_be_shifted(self, item: _Item, place: Leaf, *, has_grown: bool) -> bool:
        """Return whether a list has another length than before, so that an item's index may be another's."""
        if any(map(self._is_discovered, _first_series([place]))):
            return False
        count = item.position.list_length if place is item.position else item.namesake_count
        beyond = replace(place, path=f"{place.path.rpartition('.')[0]}.{count}")
        return has_grown or self._has_series([beyond])

    def _reserve_label(self, sensor: str, path: str, labels: KnownLabels) -> bool:
        """Count a labelled path among those of a sensor. Return False if it has too many."""
        if sensor not in self._labels_in_use:
            stored = labels.in_use(sensor)
            self._labels_in_use[sensor] = None if stored is None else set(stored)
        in_use = self._labels_in_use[sensor]
        if in_use is None or (len(in_use) >= LABELS_MAX and path not in in_use):
            return False
        in_use.add(path)
        return True

    def _keeps_position(self, item: _Item, named: list[Leaf]) -> bool:
        """Return whether a named item continues the series of its position, and note the name that these hold."""
        if why_unfit(item.name) or not self._has_series([item.position]):
            return False
        series = replace(item.position, path=f"{item.position.path}.{NAME_METRIC}").series
        if self._holds_other_text(series, item.name) or self._has_series(named):
            if not self._exists(series) or self._holds_other_text(series, ""):
                self.position_names.append(Value(series, WantedText(""), None))
            return False
        self.position_names.append(Value(series, WantedText(item.name), None))
        return True

    def _has_series(self, leaves: list[Leaf]) -> bool:
        return any(self._exists(series) or self._is_discovered(series) for series in _first_series(leaves))


def claim_by_tags(content: dict[str, object]) -> Claim:
    """Return the claim of a message that is one item with tags, as Telegraf sends its metrics without batches.

    Its name counts too, because `mem` and `swap` have equal tags and fields.
    """
    tags = tags_of(content)
    if tags is None:
        return NO_CLAIM
    names = (content.get(key) for key in (*_NAME_KEYS, *_QUANTITY_KEYS))
    parts = [name_text(name) for name in names if number_of(name) is None]
    parts += [text for _, text in sorted(tags)]
    return Claim(shortened(",".join(filter(None, parts)), DEVICE_BYTES_MAX))


def _whole(item: _Item, base: Leaf) -> Leaf:
    path = ".".join(filter(None, (base.path, item.name)))
    return Leaf(
        base.sensor, path, "", item.members, True, base.list_length, item.position.time_ns, base.claim
    )


def _claimed(leaves: list[Leaf], path: str) -> list[Leaf]:
    return [replace(leaf, claim=Claim(leaf.claim.device, path)) for leaf in leaves]


def _in_twin(leaves: list[Leaf], label: str) -> list[Leaf]:
    """Move leaves to the twin for a label. Its name has their device too, so they need no further twin."""
    twin = device_twin(leaves[0].sensor, ",".join(filter(None, (leaves[0].claim.device, label))))
    return [replace(leaf, sensor=twin, claim=Claim()) for leaf in leaves]


def _is_bare_value(content: dict[str, object]) -> bool:
    """Return whether an item has one value, and only its id can say what that measures."""
    others = content.keys() - {"id", *UNIT_KEYS, *ITEM_TIME_KEYS} - QUALITY_CODE_KEYS
    return len(others) == 1 and others <= VALUE_KEYS


def _first_leaves(root: Leaf) -> Iterator[Leaf]:
    return filter(None, islice(leaves_of(root), PATHS_MAX))


def _first_series(roots: list[Leaf]) -> Iterator[Series]:
    return (leaf.series for root in roots for leaf in _first_leaves(root))


def _flattened(parent: Leaf) -> Iterator[Leaf]:
    """Yield the items of a list, and in place of a list of objects its items. Decoders make one for each frame."""
    for position in positions_of(parent):
        if isinstance(position.value, list) and position.value and isinstance(position.value[0], tuple):
            yield from positions_of(position)
        else:
            yield position


def _name_parts(content: dict[str, object], *, has_other_id: bool, may_be_numbered: bool) -> dict[str, str]:
    """Return the parts of an item's name by their keys: its device, sensor and channel, its name or id, and its kind.

    has_other_id: an unknown key may tell it from the others, so an id, a channel or a kind is no name by itself.
    may_be_numbered: it may be a row of a buffer, whose id is new each time.
    """
    has_value = not VALUE_KEYS.isdisjoint(content)
    has_other_members = bool(content.keys() - _KNOWN_KEYS - {*TIME_KEYS})

    def is_reading(key: str, text: str) -> bool:
        may_number_it = has_other_members and key not in _NUMBER_KEYS and "." not in text
        return not (has_value or may_number_it) and NUMBER.fullmatch(text) is not None

    def first(keys: tuple[str, ...]) -> dict[str, str]:
        texts = ((key, name_text(content[key])) for key in keys if key in content)
        return next(({key: text} for key, text in texts if text and not is_reading(key, text)), {})

    device, name = first(_DEVICE_KEYS) | first(_SENSOR_KEYS), first(_NAME_KEYS) | first(_QUANTITY_KEYS)
    own_id, kind = first(("id",)), first(KIND_KEYS)
    if has_value and not (name or own_id):
        name = first(
            tuple(key for key in content if key not in _KNOWN_KEYS and _OTHER_NAME_KEY.fullmatch(key))
        )
    if own_id and may_be_numbered and _SERIAL.search(own_id["id"]):
        own_id, has_other_id = {}, True
    if has_other_id and not (device or name):
        return {}
    if name and (not has_value or any(map(DATA_TYPE.fullmatch, kind.values()))):
        # After a name, a kind is needed only to say what the one value measures.
        kind = {}
    return device | first(_CHANNEL_KEYS) | (name or own_id) | kind


def _tell_all_apart(items: list[_Item]) -> Steps[None]:
    groups: dict[str, list[_Item]] = {}
    for item in items:
        if item.name or item.is_row or item.is_ahead:
            groups.setdefault(item.name, []).append(item)
        yield
    for group in groups.values():
        yield from _tell_apart(group)


def _tell_apart(group: list[_Item]) -> Steps[None]:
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


def _differ_at_one_time(group: list[_Item]) -> Steps[bool]:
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


def _have_common_path(*items: _Item) -> bool:
    paths = [{leaf.path for leaf in _first_leaves(Leaf("", "", "", item.members))} for item in items]
    return bool(set.intersection(*paths))


def _at_name(item: _Item, base: Leaf) -> list[Leaf]:
    """Split a named item into its value, which needs no key after the name, and its other members."""
    whole = _whole(item, base)
    for index, (key, value) in enumerate(item.members):
        if plain_key(key) in VALUE_KEYS:
            others = item.members[:index] + item.members[index + 1 :]
            return [
                replace(whole, key=key, value=value, is_tag=not item.namesake_count),
                replace(whole, value=others),
            ]
    return [whole]
