"""The range of values that leaves each instance unchanged. It is kept in columns, to check a thousand series at once.

Invariant: a value within the bounds of an instance does not change the instance's `is_bad`. The rule evaluates values
beyond them, so bounds may be too narrow and never too wide. The times of the instances are columns too, because every
reading renews the time of a silence. Loop thread only.
"""

from __future__ import annotations

import math
from array import array
from collections.abc import Sequence
from typing import Final

import numpy as np
from numpy.typing import NDArray

from appliance.state.alarms.changes import EXACT_MAX, Floats, Mask
from appliance.state.alarms.instances import (
    ARRIVED,
    CREDIT,
    NO_ARRIVAL,
    SINCE,
    SINCE_UNIX,
    TIME_FIELDS,
    AlarmInstance,
)
from appliance.state.alarms.rules import Condition, Rule
from appliance.state.log_times import Now
from appliance.tsdb.head import Bits, Rows

_SLOTS_MIN: Final = 64
"""The first size of the columns, which double when they are full."""
_WIDTH: Final = len(TIME_FIELDS)
_COLUMNS: Final = (
    "_low", "_high", "_text_ids", "_holds_text", "is_bad", "is_on_text", "is_on_count", "rule_ids", "is_renewable",
    "is_firing", "has_delay", "_has_number",
)  # fmt: skip


class AlarmBounds:
    """The bounds of all instances. Each instance has a slot, which is free again when the instance is removed.

    The public columns are by slot.
    """

    def __init__(self) -> None:
        self._low: Floats = np.zeros(_SLOTS_MIN)
        self._high: Floats = np.zeros(_SLOTS_MIN)
        self._text_ids: Bits = np.zeros(_SLOTS_MIN, np.int64)
        self._holds_text: Mask = np.zeros(_SLOTS_MIN, bool)
        """Whether the text of its rule is the one value that leaves an instance unchanged. Otherwise all others do."""

        self._has_number: Mask = np.zeros(_SLOTS_MIN, bool)
        """Whether a number stands for the text of its rule. Then several values are that state."""

        self._since = array("q", [0] * _WIDTH * _SLOTS_MIN)
        """The TIME_FIELDS of each slot. It grows in place, because the instances refer to it."""

        self.is_bad: Mask = np.zeros(_SLOTS_MIN, bool)
        """Whether each instance of a rule on values is bad."""

        self.is_firing: Mask = np.zeros(_SLOTS_MIN, bool)
        self.has_delay: Mask = np.zeros(_SLOTS_MIN, bool)
        self.is_on_text: Mask = np.zeros(_SLOTS_MIN, bool)
        self.is_on_count: Mask = np.zeros(_SLOTS_MIN, bool)
        self.rule_ids: NDArray[np.uint64] = np.zeros(_SLOTS_MIN, np.uint64)
        """A number that the instances of one rule share. It differs between nodes."""

        self.is_renewable: Mask = np.zeros(_SLOTS_MIN, bool)
        """Whether a reading may renew the times of each instance in the column alone. The next checkpoint will write
        such an instance anyway, and it is no silence that fires.
        """

        self._instances: list[AlarmInstance] = []
        self._free: list[int] = []

    def add(self, rule: Rule, instances: Sequence[AlarmInstance]) -> None:
        """Give a slot to each of these instances of one rule, and move its times into the column."""
        while len(self._instances) - len(self._free) + len(instances) > len(self._low):
            self._grow()
        since = self._since
        for instance in instances:
            if self._free:
                instance.slot = self._free.pop()
                self._instances[instance.slot] = instance
            else:
                instance.slot = len(self._instances)
                self._instances.append(instance)
            at = instance.since_at = _WIDTH * instance.slot
            since[at + SINCE], since[at + SINCE_UNIX], since[at + ARRIVED], since[at + CREDIT] = (
                instance.since
            )
            instance.since = since
        slots = slots_of(instances)
        self.is_renewable[slots] = False
        self.is_firing[slots] = [instance.is_firing for instance in instances]
        self.has_delay[slots] = rule.has_delay
        self.is_on_text[slots] = rule.is_on_text
        self._has_number[slots] = rule.number is not None
        self.is_on_count[slots] = rule.is_on_count
        self.rule_ids[slots] = id(rule)
        if rule.is_on_text:
            self._text_ids[slots] = next(iter(rule.spellings))
        self.set_bad(rule, slots, False)
        self.set_bad(rule, slots_of([instance for instance in instances if instance.is_bad]), True)

    def _grow(self) -> None:
        for name in _COLUMNS:
            setattr(self, name, np.tile(getattr(self, name), 2))
        self._since *= 2

    def _since_by_slot(self) -> NDArray[np.int64]:
        """Return a view of the times. The column cannot grow while the view exists."""
        return np.frombuffer(self._since, np.int64).reshape(-1, _WIDTH)

    def changed(self, instance: AlarmInstance) -> None:
        """Update the bounds of an instance whose is_bad changed."""
        self.set_bad(instance.rule, instance.slot, instance.is_bad)

    def set_bad(self, rule: Rule, slots: Rows | int, is_bad: bool) -> None:
        """Set `is_bad` for the instances in these slots, and the range of values that would keep them so."""
        self.is_bad[slots] = is_bad
        if rule.is_on_text:
            self._holds_text[slots] = is_bad == (rule.condition is Condition.IS)
        elif not (rule.is_silence or rule.is_on_count):
            low, high = rule.steady_range(was_bad=is_bad)
            # Huge integers round when compared as floats, so their bounds are narrowed by one step.
            self._low[slots] = math.nextafter(low, math.inf) if abs(low) >= EXACT_MAX else low
            self._high[slots] = math.nextafter(high, -math.inf) if abs(high) >= EXACT_MAX else high

    def set_since(self, slots: Rows, now: Now) -> None:
        self._since_by_slot()[slots, SINCE : SINCE_UNIX + 1] = now

    def remove(self, instance: AlarmInstance) -> None:
        """Free an instance's slot. Callers that remember the slot must forget it."""
        self._free.append(instance.slot)
        instance.since = self._since[instance.since_at : instance.since_at + _WIDTH]
        instance.since_at = 0

    def instances_at(self, slots: Rows) -> list[AlarmInstance]:
        return list(map(self._instances.__getitem__, slots.tolist()))

    def renew_silences(self, slots: Rows, now: Now) -> Rows:
        """Reset the last-seen time of the renewable silences among these slots, and return the other slots."""
        is_renewable = self.is_renewable[slots]
        elapsed_ns, unix_ns, _, _ = self._since_by_slot().T
        renewed = slots[is_renewable]
        renewed = renewed[elapsed_ns[renewed] != now.elapsed_ns]
        elapsed_ns[renewed] = now.elapsed_ns
        unix_ns[renewed] = now.unix_ns
        return slots[~is_renewable]

    def note_arrivals(self, slots: Rows, now: Now, pause_ns: int) -> None:
        """Do for these slots what `InstanceTable.note_arrival` does."""
        _, _, arrived_ns, credit_ns = self._since_by_slot().T
        before_ns = arrived_ns[slots]
        is_new = (before_ns == NO_ARRIVAL) | (now.elapsed_ns - before_ns >= pause_ns)
        slots, before_ns = slots[is_new], before_ns[is_new]
        credit_ns[slots] = np.where(before_ns == NO_ARRIVAL, 0, now.elapsed_ns - before_ns)
        arrived_ns[slots] = now.elapsed_ns

    def credits_ns(self, slots: Rows) -> NDArray[np.int64]:
        return self._since_by_slot()[:, CREDIT][slots]

    def set_credits(self, slots: Rows, credits_ns: NDArray[np.int64]) -> None:
        self._since_by_slot()[slots, CREDIT] = credits_ns

    def are_exceeded(self, slots: Rows, least: Floats, greatest: Floats) -> Mask:
        """Return for each threshold instance whether values from `least` to `greatest` leave its range, and may change
        it.
        """
        return (least < self._low[slots]) | (greatest > self._high[slots])

    def may_differ(self, slots: Rows, is_text: Mask, least: Bits, greatest: Bits) -> Mask:
        """Return for each instance of a text rule whether its new values may change it.

        is_text: whether those are texts. least, greatest: their lowest and highest text id.
        """
        ids = self._text_ids[slots]
        may_be_equal = is_text & (least <= ids) & (ids <= greatest)
        differs = np.where(self._holds_text[slots], ~may_be_equal | (least != greatest), may_be_equal)
        return differs | self._has_number[slots]


def slots_of(instances: Sequence[AlarmInstance]) -> Rows:
    return np.array([instance.slot for instance in instances], np.intp)
