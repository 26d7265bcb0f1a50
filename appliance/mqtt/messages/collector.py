"""Collects the numbers and texts in the content of a message, within the limits, and makes values of them.

value_filter.py says which of them are stored, and large_messages.py chooses among too many.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from functools import partial
from itertools import chain
from typing import Final

from appliance.ingest import left_out
from appliance.ingest.readings import Series
from appliance.mqtt.messages.large_messages import (
    SMALL_VALUES_MAX,
    VALUES_MAX,
    MessageNumbers,
    forecast_texts,
)
from appliance.mqtt.messages.leaves import VALUE, Leaf, leaf_number, leaves_of
from appliance.mqtt.messages.list_items import ListItems
from appliance.mqtt.messages.parsed import EXAMPLES_MAX, Value, WantedText
from appliance.mqtt.messages.senders import Senders
from appliance.mqtt.messages.text_rules import is_not_finite, is_ordinary_key
from appliance.mqtt.messages.value_filter import ValueFilter
from appliance.names.from_tags import sensor_name
from appliance.state.descriptions.assignments import NO_ASSIGNMENT
from appliance.times.time_slice import ITEMS_PER_STEP, Steps

TEXTS_MAX: Final = VALUES_MAX
"""The most texts that are stored beside the numbers."""

TOO_MANY_TEXTS: Final = f"not stored: the message has more than {TEXTS_MAX} texts"
_FORECAST_TEXTS: Final = (
    f"not stored: the message has more than {SMALL_VALUES_MAX} texts, with a forecast or a long list"
)

_Place = tuple[Series, int]
"""A series, and a number that tells its dated items apart. Of other values with one name, only the last is stored."""


class Collector:
    """Walks through content in `numbers`, and adds what the last walk has met to the result in `take`."""

    def __init__(
        self, value_filter: ValueFilter, items: ListItems, senders: Senders | None, *, can_assign: bool
    ) -> None:
        """Prepare for one message.

        senders: None if only one device sends on the topic. can_assign: whether series assignments are recorded.
        """
        self._filter = value_filter
        self._items = items
        self._senders = senders
        self._can_assign = can_assign
        self._texts: list[Leaf] = []
        self._optional_texts: list[Leaf] = []
        self._dated_texts: dict[str, list[Leaf]] = {}
        """The further rows of each collected text that lies in a buffer, by its path. They make no series."""

        self.unwanted_text_count = 0
        self.has_null = False

    def numbers(
        self, sensor: str, path: str, content: object, unwanted: Collection[str] = ()
    ) -> Steps[list[Leaf]]:
        """Return the leaves of `content` that hold numbers, and collect its texts and identifiers.

        unwanted: the paths to skip.
        """
        value_filter, senders, found = self._filter, self._senders, self._filter.found
        numbers = MessageNumbers()
        root = self._begin_walk(sensor, path, content)
        finds_devices = senders is not None and senders.can_assign
        for leaf in leaves_of(root, partial(self._items_of, root), finds_devices=finds_devices):
            if leaf is None:
                yield
                continue
            if leaf.value is None or (unwanted and leaf.path in unwanted):
                self.has_null |= leaf.value is None
                continue
            if value_filter.omits_secret(leaf.path, leaf.value, is_single=leaf is root or leaf.path == VALUE):
                continue
            leaf.is_ordinary = is_ordinary_key(leaf.key)
            if not leaf.is_ordinary and senders:
                senders.note(leaf, found)
            number = leaf_number(leaf)
            if number is None:
                self._note_text(leaf)
                continue
            leaf.number = number
            if not numbers.add(leaf):
                numbers.add_excess(leaf, is_named=value_filter.is_named(leaf))
                yield
        if senders:
            senders.note_listed(numbers.required, found)
        if (leaves := numbers.if_few()) is not None:
            return leaves
        leaves = yield from numbers.choose(self._texts + self._optional_texts, value_filter.is_named, found)
        if value_filter.other_content:
            found.why_cut = found.past_limit = ""
        return leaves

    def _begin_walk(self, sensor: str, path: str, content: object) -> Leaf:
        """Forget what an earlier walk has met, and return the root of the next."""
        self._texts.clear()
        self._optional_texts.clear()
        self._dated_texts.clear()
        self._items.position_names.clear()
        if self._senders is None:
            return Leaf(sensor, path, path, content, assignment=NO_ASSIGNMENT)
        self._senders.forget_leaves()
        return Leaf(sensor, path, path, content, assignment=self._senders.tags_assignment)

    def _items_of(self, root: Leaf, parent: Leaf) -> Iterator[Leaf | None]:
        """Yield the items of a list. If that is the whole message, its rows get the series of a single object."""
        base = Leaf(sensor_name(self._filter.topic), "", "", None) if parent is root else None
        return self._items.leaves(parent, base)

    def _note_text(self, leaf: Leaf) -> None:
        """Collect a leaf as a candidate for storing as text.

        Beyond TEXTS_MAX it is only counted, and refuses no message.
        """
        kept = self._optional_texts if leaf.is_optional else self._texts
        if leaf.time_ns and leaf.path in self._dated_texts:
            self._dated_texts[leaf.path].append(leaf)
        elif len(kept) < TEXTS_MAX:
            kept.append(leaf)
            if leaf.time_ns:
                self._dated_texts[leaf.path] = []
        else:
            self._filter.found.leave_out(left_out.TEXT, leaf.path, leaf.value, TOO_MANY_TEXTS)

    def take(self, leaves: list[Leaf], time_ns: int | None, *, is_state: bool = False) -> Steps[None]:
        """Add the numeric `leaves` and the collected texts to the result as values, or count them as left out.

        is_state: the message is one short text, which is stored from any topic.
        """
        value_filter, found = self._filter, self._filter.found
        numbers: dict[_Place, Value] = {}
        are_readings, unusable_times = not value_filter.other_content, value_filter.unusable_times
        for count, leaf in enumerate(leaves, start=1):
            series = leaf.series
            is_ordinary = type(leaf.value) is float and leaf.path != VALUE and leaf.is_ordinary
            is_plain_reading = are_readings and is_ordinary and leaf.path not in unusable_times
            if is_plain_reading or self._stays_number(series, leaf):
                self._keep(numbers, leaf, Value(series, leaf.number, leaf.time_ns or time_ns))
            if count % ITEMS_PER_STEP == 0:
                yield
        if self._senders:
            self._senders.note_assigning(found)
        values = list(numbers.values())
        if self._texts or self._optional_texts:
            values += yield from self._text_values(leaves, time_ns, is_state)
        if values:
            found.values += values + self._items.position_names

    def _stays_number(self, series: Series, leaf: Leaf) -> bool:
        """Return whether a doubtful number is stored as one. Otherwise it is left out, or collected as a text."""
        if not self._filter.is_reading(series, leaf):
            return False
        if self._filter.is_code(series, leaf):
            self._note_text(leaf)
            return False
        return True

    def _text_values(self, numbers: list[Leaf], time_ns: int | None, is_state: bool) -> Steps[list[Value]]:
        """Return the values of the collected texts that are stored, and count the others as left out."""
        value_filter, found = self._filter, self._filter.found
        texts: dict[_Place, Value] = {}
        paths: set[str] = set()
        forecast = yield from forecast_texts(self._texts + self._optional_texts, numbers)
        for leaf in chain(self._texts, self._optional_texts, *self._dated_texts.values()):
            if len(paths) >= TEXTS_MAX and leaf.path not in paths:
                found.leave_out(left_out.TEXT, leaf.path, leaf.value, TOO_MANY_TEXTS)
            elif leaf.path in forecast:
                found.leave_out(left_out.TEXT, leaf.path, leaf.value, _FORECAST_TEXTS)
            elif not isinstance(leaf.value, str) or is_not_finite(leaf.value):
                found.leave_out(left_out.TEXT, leaf.path, leaf.value, "not stored: it is no finite number")
                if len(found.not_finite) < EXAMPLES_MAX:
                    found.not_finite.append(leaf.series)
            elif remark := value_filter.why_unfit_text(leaf.value):
                found.leave_out(left_out.TEXT, leaf.path, leaf.value, remark)
            elif remark := value_filter.why_unwanted_text(series := leaf.series, leaf):
                found.leave_out(left_out.TEXT, leaf.path, leaf.value, remark)
                self.unwanted_text_count += 1
            else:
                text = WantedText(leaf.value) if is_state else str(leaf.value)
                self._keep(texts, leaf, Value(series, text, leaf.time_ns or time_ns))
                paths.add(leaf.path)
            yield
        return list(texts.values())

    def _keep(self, taken: dict[_Place, Value], leaf: Leaf, value: Value) -> None:
        """Put a value into `taken`. If it replaces an earlier one of the same series, count that as left out."""
        place = value.series, len(taken) + 1 if leaf.time_ns else 0
        if earlier := taken.get(place):
            remark = "not stored: a later value has the same name"
            self._filter.found.leave_out(left_out.REFUSED, leaf.path, earlier.content, remark)
        taken[place] = value
        if leaf.assignment is NO_ASSIGNMENT or not self._can_assign:
            return
        if not (self._senders and self._senders.is_assigning(leaf)):
            self._filter.found.assignments[value.series] = leaf.assignment
