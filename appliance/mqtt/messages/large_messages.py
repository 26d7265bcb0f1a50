"""Chooses the numbers that are stored of a large message.

A roof of solar panels is stored whole. A forecast is as large, but its numbers are no readings, and would make hundreds
of series. Invariant: the numbers that discovery names are kept, and lists of objects never displace other numbers.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable
from typing import Final

from appliance.ingest import left_out
from appliance.mqtt.messages.leaves import Leaf
from appliance.mqtt.messages.parsed import MessageRefused, ParsedMessage
from appliance.times.time_slice import ITEMS_PER_STEP, Steps
from appliance.util.plural import counted

VALUES_MAX: Final = 1_000
"""The most numbers in a message. A roof of 100 solar panels has some 900."""

SMALL_VALUES_MAX: Final = 200
"""The most numbers in a message that is stored whole, whatever it holds."""

DEVICES_MAX: Final = 64
"""The length of the longest list that is taken for one of devices. A day has 96 quarters of an hour."""

ROUND_TIMES_MIN: Final = 3
"""The number of different days or quarters of an hour that show a forecast. Devices report at odd times."""

TOO_MANY_VALUES: Final = f"it has more than {VALUES_MAX} values"
_LARGE_FORECAST: Final = f"it has more than {SMALL_VALUES_MAX} values, with a forecast or a long list"

_QUARTER_S: Final = 900
_UNIX_S: Final = range(1_710_000_000, 4_000_000_000, _QUARTER_S)
"""The quarters of an hour from 2024 to 2096."""

_ROUND_TIME: Final = re.compile(
    r"\d{4}-\d\d-\d\d(?:\Z|(?=\.)|[T ]\d\d:(?:00|15|30|45)(?::00|(?!:)))", re.ASCII
)
_DATE: Final = re.compile(r"\d{4}-\d\d-\d\d", re.ASCII)


class MessageNumbers:
    """The leaves of a message that hold numbers. Past the limit, it keeps only those that discovery names."""

    __slots__ = ("_dated_paths", "_excess", "_excess_count", "_further_rows", "optional", "required", "tags")

    def __init__(self) -> None:
        self.required: list[Leaf] = []
        self.optional: list[Leaf] = []
        """Each of the two takes one leaf more than VALUES_MAX, which shows that it is past the limit."""

        self.tags: list[Leaf] = []
        """The values of named items, which are all stored. The size of the payload bounds them."""

        self._excess: list[Leaf] = []
        self._excess_count = 0
        self._dated_paths: set[str] = set()
        self._further_rows: list[Leaf] = []
        """The rows of a buffer after its first. The limits are about series, and these make none."""

    def add(self, leaf: Leaf) -> bool:
        """Keep a number, and return True. Return False if it is beyond VALUES_MAX."""
        kept = self.optional if leaf.is_optional else self.required
        if leaf.is_tag and is_tag(leaf):
            self.tags.append(leaf)
        elif leaf.time_ns and leaf.path in self._dated_paths:
            self._further_rows.append(leaf)
        elif len(kept) <= VALUES_MAX:
            kept.append(leaf)
            if leaf.time_ns:
                self._dated_paths.add(leaf.path)
        else:
            return False
        return True

    def add_excess(self, leaf: Leaf, *, is_named: bool) -> None:
        """Count a number beyond VALUES_MAX, and keep it only if discovery names it."""
        self._excess_count += 1
        if is_named and len(self._excess) < VALUES_MAX:
            self._excess.append(leaf)

    def if_few(self) -> list[Leaf] | None:
        """Return all numbers if the message is small enough to be stored whole. Otherwise `choose` decides."""
        if len(self.required) + len(self.optional) > SMALL_VALUES_MAX:
            return None
        return self.required + self.tags + self.optional + self._further_rows

    def choose(
        self, texts: list[Leaf], is_named: Callable[[Leaf], bool], found: ParsedMessage
    ) -> Steps[list[Leaf]]:
        """Return the numbers of a large message to store, and count the others in `found`. Raises MessageRefused."""
        kept = yield from self._within_limits(texts, is_named, found)
        paths = {leaf.path for leaf in kept}
        rows = [leaf for leaf in self._further_rows if leaf.path in paths]
        if count := len(self._further_rows) - len(rows):
            found.counts[left_out.REFUSED] += count
        return kept + self.tags + rows

    def _within_limits(
        self, texts: list[Leaf], is_named: Callable[[Leaf], bool], found: ParsedMessage
    ) -> Steps[list[Leaf]]:
        """Leave out forecasts and excess, but not the numbers that discovery names (`is_named`)."""
        required, every = self.required, self.required + self.optional
        is_forecast = yield from _is_forecast(every + texts)
        if not is_forecast and len(every) <= VALUES_MAX:
            return every
        is_too_large = len(required) > VALUES_MAX
        drops_tables = is_forecast and len(required) > SMALL_VALUES_MAX
        named: list[Leaf] = []
        plain: list[Leaf] = []
        dropped: list[Leaf] = []
        for leaf in every:
            if is_named(leaf):
                named.append(leaf)
            elif is_too_large or _is_dispensable(leaf, drops_tables=drops_tables):
                dropped.append(leaf)
            else:
                plain.append(leaf)
            yield
        kept = (named + self._excess + plain)[:VALUES_MAX]
        reason = TOO_MANY_VALUES if is_too_large or not is_forecast else _LARGE_FORECAST
        if required and not (kept or self.tags):
            raise MessageRefused(reason)
        if is_too_large:
            found.why_cut = f"{reason}, so only those that discovery names are stored"
        if count := len(every) + self._excess_count - len(kept):
            _count_dropped(found, count, dropped[0] if dropped else every[-1], reason, is_cut=is_too_large)
        return kept


def _is_dispensable(leaf: Leaf, *, drops_tables: bool) -> bool:
    return leaf.is_optional or (drops_tables and _is_in_table(leaf))


def _count_dropped(found: ParsedMessage, count: int, first: Leaf, reason: str, *, is_cut: bool) -> None:
    """Count numbers as left out, and explain it to the sender. is_cut: more than lists are left out."""
    remark = found.why_cut if is_cut else f"the lists of the message are not stored: {reason}"
    found.leave_out(left_out.REFUSED, first.path, first.value, remark, count)
    lost = counted(count, "number is", "numbers are")
    found.past_limit = f"{reason}, so {lost} not stored, such as {first.series[1]}"


def is_tag(leaf: Leaf) -> bool:
    """Return whether a leaf is the value of a named item. A forecast may name its items by their dates."""
    return leaf.is_tag and not _DATE.search(leaf.path)


def forecast_texts(texts: list[Leaf], numbers: list[Leaf]) -> Steps[set[str]]:
    """Return the paths of the texts that a forecast has beyond those of a small message."""
    if len(texts) <= SMALL_VALUES_MAX or not (yield from _is_forecast(numbers + texts)):
        return set()
    return {leaf.path for leaf in texts[SMALL_VALUES_MAX:] if _is_in_table(leaf) and not is_tag(leaf)}


def _is_in_table(leaf: Leaf) -> bool:
    """Return whether a leaf lies in a list, or in an object whose keys are times."""
    return bool(leaf.list_length or _DATE.search(leaf.path))


def _is_forecast(leaves: Iterable[Leaf]) -> Steps[bool]:
    """Return whether a message looks like a forecast: a very long list, or several round times in lists or keys."""
    times: set[object] = set()
    for count, leaf in enumerate(leaves, start=1):
        if leaf.list_length > DEVICES_MAX:
            return True
        if match := _ROUND_TIME.search(leaf.path):
            times.add(match[0])
        elif leaf.list_length and is_round_time(leaf.value):
            times.add(leaf.value)
        if len(times) >= ROUND_TIMES_MIN:
            return True
        if count % ITEMS_PER_STEP == 0:
            yield
    return False


def is_round_time(value: object) -> bool:
    """Return whether a value is a day or a quarter of an hour: as text, or in seconds or milliseconds since 1970."""
    if isinstance(value, float):
        return value.is_integer() and (
            int(value) in _UNIX_S or (value % 1_000 == 0 and int(value) // 1_000 in _UNIX_S)
        )
    return isinstance(value, str) and _ROUND_TIME.match(value) is not None
