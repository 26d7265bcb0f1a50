"""Gives each object in a list its series, by its name (item_names.py) and the series that exist, not by its position.

A gateway lists only the tags that have changed, and a logger sends its buffer as rows. One rule serves all: the name of
an item takes the place of its index, and the rows of a buffer need no index.

Invariant: items with different names never write one series, up to the limit on labels, and the cost is linear in
the size of the payload.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import Final

from msgspec.structs import replace

from appliance.ingest.readings import Series
from appliance.mqtt.messages import senml
from appliance.mqtt.messages.item_labels import (
    LABELS_MAX,
    UNIT_KEYS,
    KnownLabels,
)
from appliance.mqtt.messages.item_names import Item, declared_item, first_leaves, guessed_item, tell_all_apart
from appliance.mqtt.messages.large_messages import ROUND_TIMES_MIN, is_round_time
from appliance.mqtt.messages.leaves import (
    VALUE_KEYS,
    Leaf,
    positions_of,
    with_quality,
)
from appliance.mqtt.messages.lenient_json import MEMBERS_MAX
from appliance.mqtt.messages.parsed import Value, WantedText
from appliance.mqtt.messages.text_rules import why_unfit
from appliance.names.from_tags import metric_name
from appliance.names.twins import device_twin
from appliance.state.descriptions.assignments import Assignment
from appliance.state.settings.topic_keys import TopicKeys, plain_key
from appliance.times.time_slice import Steps

NAME_METRIC: Final = "$name"
"""The series of text beside those of a position, which says whose values they hold. It is empty after a second name."""

ITEMS_MAX: Final = 50_000
"""The most items that are held to find their names. No payload has room for more rows, each with its time."""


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
        self.name_keys: set[str] = set()
        """The keys that have told items apart."""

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
        items: list[Item] = []
        bases: dict[str, object] = {}
        for position in _flattened(parent):
            if len(items) == ITEMS_MAX:
                yield from _flattened(parent)
                return
            if not isinstance(position.value, tuple) or len(position.value) > MEMBERS_MAX:
                items.append(Item(position))
            else:
                members = senml.resolved(with_quality(position.value), bases, self._now_ns)
                if self._keys:
                    items.append((yield from declared_item(position, members, self._keys, self._now_ns)))
                else:
                    wants_label = self._labels is not None and not bases
                    items.append(guessed_item(position, members, self._now_ns, wants_label=wants_label))
                    self.has_found |= items[-1].may_vary
            yield None
        self.has_found |= bool(bases)
        items = yield from self._told_by_id_or_unit(items, base or parent)
        labelled = yield from self._add_labelled(items, base or parent)
        yield from tell_all_apart(items)
        yield from tell_all_apart(labelled)
        places = []
        last_labelled: Sequence[Leaf] = ()
        for item in items:
            self.name_keys.update(item.name_keys)
            # A tuple takes less memory than a list, and each of up to ITEMS_MAX items has one.
            places.append(tuple(self._placed(item, base or parent, is_alone=len(items) == 1)))
            last_labelled = places[-1] if item.labelled else last_labelled
            yield None
        has_grown = not self._has_series(last_labelled)
        for item, place in zip(items, places, strict=True):
            if item.labelled:
                yield from self._placed_by_label(item, base or parent, place, has_grown=has_grown)
                yield None
            else:
                yield from place

    def _told_by_id_or_unit(self, items: list[Item], base: Leaf) -> Steps[list[Item]]:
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
                unit_keys = (key for key in (plain_key(key) for key, _ in item.members) if key in UNIT_KEYS)
                other = replace(
                    item, name=f"{item.name}.{item.unit}", name_keys=(*item.name_keys, *unit_keys)
                )
                is_needed = len(units[item.name]) > 1
            if other and (is_needed or self._has_series(_at_name(other, base))):
                told.append(other)
            else:
                told.append(item)
            yield
        return told

    def _add_labelled(self, items: list[Item], base: Leaf) -> Steps[list[Item]]:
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
                item.labelled = replace(
                    item, name=name, name_keys=label.keys, members=label.members, is_unique=True
                )
                if label.id_part:
                    with_id = replace(
                        item.labelled, name=f"{name}.{label.id_part}", name_keys=(*label.keys, "id")
                    )
                    is_shared = len(ids[item.name, label.text, item.time_ns]) > 1
                    if is_shared or self._has_series(_at_name(with_id, base)):
                        item.labelled = with_id
                labelled.append(item.labelled)
            yield
        return labelled

    def _placed(self, item: Item, base: Leaf, *, is_alone: bool) -> list[Leaf]:
        """Return the leaves of an item: under its name, as a row, or else at its position."""
        position = item.position
        position.time_ns = item.time_ns or position.time_ns
        if not (item.name or item.is_row):
            return [position]
        if not item.name:
            whole = _whole(item, base)
            # Some devices wrap each single reading in a list.
            is_continued = is_alone and self._has_series([position]) and not self._has_series([whole])
            is_described = any(self._is_discovered(leaf.series) for leaf in first_leaves(position))
            return [position if is_continued or is_described else whole]
        named = _at_name(item, base)
        return [position] if not self._keys and self._keeps_position(item, named) else named

    def _placed_by_label(
        self, item: Item, base: Leaf, place: Sequence[Leaf], *, has_grown: bool
    ) -> Sequence[Leaf]:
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
            return _assigned(place, path)
        if self._has_series(leaves):
            self.name_keys.update(item.labelled.name_keys)
            return _assigned(leaves, path)
        is_beside_name = bool(item.name) and item.label.is_only_texts and not item.namesake_count
        if is_beside_name and item.has_full_name and (item.time_ns is None or item.label.is_condition):
            return place
        if is_beside_name or self._has_series(place):
            has_index = place[0] is item.position or bool(item.namesake_count)
            is_shifted = has_index and self._may_be_shifted(item, place[0], has_grown=has_grown)
            if owner == "" and not is_shifted and self._owners.setdefault(place[0].series, path) == path:
                return _assigned(place, path)
            if not has_index or (item.position.list_length == 1 and not is_shifted):
                # The label may be a state that has changed, so the alarms of the place must go on seeing the values.
                leaves = _in_twin(place, item.labelled.name.removeprefix(f"{item.name}."))
        if self._has_series(leaves) or self._reserve_label(base.sensor, path, self._labels):
            self.name_keys.update(item.labelled.name_keys)
            return _assigned(leaves, path)
        self.has_excess_labels = True
        if item.time_ns is not None and not item.name:
            # So many labels are those of a logger's rows. A long list by position would be left out as a forecast.
            return self._placed(replace(item, is_row=True), base, is_alone=item.position.list_length == 1)
        return [replace(place[0], is_tag=True), *place[1:]]

    def _may_be_shifted(self, item: Item, place: Leaf, *, has_grown: bool) -> bool:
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

    def _keeps_position(self, item: Item, named: list[Leaf]) -> bool:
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

    def _has_series(self, leaves: Sequence[Leaf]) -> bool:
        return any(self._exists(series) or self._is_discovered(series) for series in _first_series(leaves))


def _whole(item: Item, base: Leaf) -> Leaf:
    path = ".".join(filter(None, (base.path, item.name)))
    return Leaf(
        base.sensor, path, "", item.members, True, base.list_length, item.position.time_ns, base.assignment
    )


def _assigned(leaves: Sequence[Leaf], path: str) -> list[Leaf]:
    return [replace(leaf, assignment=Assignment(leaf.assignment.device, path)) for leaf in leaves]


def _in_twin(leaves: Sequence[Leaf], label: str) -> list[Leaf]:
    """Move leaves to the twin for a label. Its name has their device too, so they need no further twin."""
    twin = device_twin(leaves[0].sensor, ",".join(filter(None, (leaves[0].assignment.device, label))))
    return [replace(leaf, sensor=twin, assignment=Assignment()) for leaf in leaves]


def _first_series(roots: Sequence[Leaf]) -> Iterator[Series]:
    return (leaf.series for root in roots for leaf in first_leaves(root))


def _flattened(parent: Leaf) -> Iterator[Leaf]:
    """Yield the items of a list, and in place of a list of objects its items. Decoders make one for each frame."""
    for position in positions_of(parent):
        if isinstance(position.value, list) and position.value and isinstance(position.value[0], tuple):
            yield from positions_of(position)
        else:
            yield position


def _at_name(item: Item, base: Leaf) -> list[Leaf]:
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
