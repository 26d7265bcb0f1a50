"""A cache from the rows of the series table to their alarm instances.

A watched series gets its instance here.

Invariant: the state alone decides whether an instance exists. The links are a cache, and never change a result. Loop
thread only.
"""

from __future__ import annotations

from array import array
from collections.abc import Collection
from typing import Final

import numpy as np
from numpy.typing import NDArray

from appliance.names.relayed import RELAYED
from appliance.state.alarms.availability import (
    Availability,
    has_availability_name,
    is_gateway_report,
    is_of_will,
)
from appliance.state.alarms.instance_table import InstanceTable
from appliance.state.alarms.instances import AlarmInstance, AlarmState, Now
from appliance.state.alarms.rule_table import RuleTable
from appliance.tsdb.encoding.kinds import DELETED
from appliance.tsdb.encoding.series_keys import Names, is_text_key, names_of, number_key, text_key
from appliance.tsdb.head import Rows
from appliance.tsdb.series.row import Series
from appliance.tsdb.series.table import SeriesTable

NO_ROW: Final = -1
ROWS_PER_STEP: Final = 256
"""The rows that one step matches against the rules. The node's core takes one step in each run of a job."""

_UNKNOWN: Final = -1
_NONE: Final = 0
_LEFT_OUT: Final = 1
"""The number of a second empty set, for series that got no instance for lack of space. They are looked up again when
an instance is removed.
"""

Sets = NDArray[np.intp]
"""Numbers of sets of instances. 0 is the empty set."""


class AlarmLinks:
    """The instances of each row of the series table, as interned sets: equal sets have one number.

    The columns are valid for rows that were looked up.
    """

    def __init__(
        self, series: SeriesTable, rules: RuleTable, instances: InstanceTable, availability: Availability
    ) -> None:
        self._availability = availability
        self._series = series
        self._rules = rules
        self._instances = instances
        self._keys = series.stats.keys
        self.silence_sets: Sets = np.empty(0, np.intp)
        """By row: the set of its instances of silence rules."""

        self.value_sets: Sets = np.empty(0, np.intp)
        """By row: the set of its instances of rules on values, or _UNKNOWN if the row was not looked up."""

        self.partners: Rows = np.empty(0, np.intp)
        """By row, if a rule on text watches it: the row of the other series with its names, or NO_ROW."""

        self._is_offline_at_zero: NDArray[np.bool_] = np.empty(0, np.bool_)
        """A flag for each row that a silence watches: its 0 says that its device is offline."""

        self.ignores_offline = False
        """Whether `offline`, wills and a gateway's availability reports do not count as signs of life."""

        self.has_parts = False
        """Whether each device behind a bridge has a silence instance too."""

        self.will_topics: Collection[str] = ()
        """The topics of the wills that leave the broker's state in the current operation."""

        self.version = 0
        """A number that changes whenever series may have other instances than before."""

        self._new: dict[str, list[AlarmInstance]] = {}
        """By rule, the instances that the current call has created, which have no slots yet."""

        self._prepared_count = 0
        self._clear_sets()

    def of_row(self, row: int, now: Now) -> tuple[AlarmInstance, ...]:
        """Return the alarm instances of a series that is being written, and create missing ones.

        Silences come first, then the others in the order of their rules' names.
        """
        self._fit_table()
        if self.value_sets.item(row) == _UNKNOWN:
            self._look_up(row, now)
            self._assign_slots()
        return self._sets[self.silence_sets.item(row)] + self._sets[self.value_sets.item(row)]

    def look_up(self, rows: Rows, now: Now) -> dict[int, int]:
        """Link the unknown ones of these rows to their instances, in this order, and create missing instances.

        Return the slot of each new instance of a text rule, with the position in `rows` at which it was created.
        """
        self._fit_table()
        positions = np.flatnonzero(self.value_sets[rows] == _UNKNOWN)
        if not len(positions):
            return {}
        firsts = np.sort(positions[np.unique(rows[positions], return_index=True)[1]])
        begun = {
            instance: position
            for row, position in zip(rows[firsts].tolist(), firsts.tolist(), strict=True)
            for instance in self._look_up(row, now)
        }
        self._assign_slots()
        return {instance.slot: position for instance, position in begun.items()}

    def are_offline_at_zero(self, rows: Rows) -> NDArray[np.bool_]:
        """Return for each linked row whether a 0 in the current operation means that its device is offline."""
        found = self._is_offline_at_zero[rows] & self.ignores_offline
        if self.will_topics:
            found |= [is_of_will(self.will_topics, *names_of(self._keys[row])) for row in rows.tolist()]
        return found

    @property
    def is_prepared(self) -> bool:
        stats = self._series.stats
        return not self._rules.states or (self._prepared_count == stats.count and self._keys is stats.keys)

    def prepare_some(self) -> None:
        """Link the next few rows in the background, so that the first large batch after a start need not.

        It creates no instance: a row that lacks one stays unlinked.
        """
        if self.is_prepared:
            return
        stats = self._series.stats
        self._fit_table()
        begin = self._prepared_count
        unknown = np.flatnonzero(self.value_sets[begin : stats.count] == _UNKNOWN)[:ROWS_PER_STEP] + begin
        self._prepared_count = unknown.item(-1) + 1 if len(unknown) else stats.count
        for row in unknown.tolist():
            if stats.kind[row] != DELETED:
                self._look_up(row, None)
        self._assign_slots()

    @property
    def set_count(self) -> int:
        return len(self._sets)

    def members(self, sets: Sets) -> tuple[Rows, Rows]:
        """Expand set numbers into two columns with a line per instance: its set's index in `sets`, and its slot."""
        ends = np.frombuffer(self._ends, np.int64)
        begins = ends[sets]
        counts = ends[sets + 1] - begins
        slots = np.frombuffer(self._slots, np.int64)
        if (counts <= 1).all():
            owners = np.flatnonzero(counts)
            return owners, slots[begins[owners]]
        owners = np.arange(len(sets)).repeat(counts)
        return owners, slots[np.arange(len(owners)) + (begins + counts - counts.cumsum())[owners]]

    def forget_all(self) -> None:
        """Forget all links, because there is a new rule."""
        self.value_sets.fill(_UNKNOWN)
        self._clear_sets()

    def forget_watched(self) -> None:
        """Invalidate the links of watched series.

        Those that were left out are tried again, as there may be space now.
        """
        self.value_sets[(self.value_sets != _NONE) | (self.silence_sets != _NONE)] = _UNKNOWN
        self._clear_sets()
        for state in self._rules.states.values():
            if state.left_out is not None:
                state.left_out = None
                self._rules.dirty_rules.add(state.rule.name)

    def _clear_sets(self) -> None:
        self._sets: list[tuple[AlarmInstance, ...]] = [(), ()]
        self._numbers: dict[tuple[AlarmInstance, ...], int] = {(): _NONE}
        self._slots = array("q")
        """The slots of all sets, one set after the other. Set n lies between `_ends[n]` and `_ends[n + 1]`."""

        self._ends = array("q", [0, 0, 0])
        self._prepared_count = 0
        self.version += 1

    def _fit_table(self) -> None:
        stats = self._series.stats
        if self._keys is not stats.keys:
            # The table was packed or loaded, so its rows have other numbers.
            self._keys = stats.keys
            self.forget_all()
        if len(self.value_sets) < stats.count:
            unknown = np.full(stats.array.shape[1] - len(self.value_sets), _UNKNOWN, np.intp)
            self.silence_sets = np.append(self.silence_sets, unknown)
            self.value_sets = np.append(self.value_sets, unknown)
            self.partners = np.append(self.partners, unknown)
            self._is_offline_at_zero = np.append(self._is_offline_at_zero, np.zeros(len(unknown), np.bool_))

    def _look_up(self, row: int, now: Now | None) -> list[AlarmInstance]:
        """Match a row against the rules, link it, and create missing instances. Return the new instances of text
        rules.

        Only text creates an instance of a text rule. The numbers with the same names then belong to it too. Without
        `now`, nothing is created, and a row that lacks an instance stays unknown. Call `_assign_slots` afterwards.
        """
        key = self._keys[row]
        names = names_of(key)
        is_text = is_text_key(key)
        states = self._rules.watching(*names)
        if not states:
            self.silence_sets[row] = self.value_sets[row] = _NONE
            self.partners[row] = NO_ROW
            return []
        sensor, metric = names
        silences: tuple[AlarmInstance, ...] = ()
        on_values: tuple[AlarmInstance, ...] = ()
        begun: list[AlarmInstance] = []
        is_left_out = has_text_rule = False
        for state, part, named_by in self._wanted(states, sensor, metric):
            rule = state.rule
            is_silence, is_on_text = rule.is_silence, rule.is_on_text
            if is_text and not is_on_text:
                continue
            instance = self._instances.by_key.get((rule.name, sensor, part if is_silence else metric))
            if instance is None and is_on_text == is_text:
                if now is None:
                    return []
                instance = self._begin(state, names, now, part)
                if instance is None:
                    is_left_out = True
                elif is_text:
                    begun.append(instance)
            if instance is None:
                continue
            if is_silence:
                instance.named_by = _naming_metric(sensor, instance.named_by or named_by, named_by)
                if not (self.ignores_offline and is_gateway_report(rule, sensor, metric)):
                    silences += (instance,)
            else:
                on_values += (instance,)
                has_text_rule |= is_on_text
        self.silence_sets[row] = self._number_of(silences) if silences else _NONE
        self._is_offline_at_zero[row] = (
            bool(silences)
            and has_availability_name(sensor, metric)
            and self._availability.is_offline_at_zero(Series(self._series.stats, row))
        )
        self.value_sets[row] = self._number_of(on_values) or (_LEFT_OUT if is_left_out else _NONE)
        self.partners[row] = NO_ROW
        if has_text_rule:
            partner = self._series.rows.get(number_key(key) if is_text else text_key(key), NO_ROW)
            self.partners[row] = partner
            if partner != NO_ROW:
                self.partners[partner] = row
                if begun and self.value_sets[partner] != _UNKNOWN:
                    self._look_up(partner, now)
        return begun

    def _wanted(
        self, states: tuple[AlarmState, ...], sensor: str, metric: str
    ) -> list[tuple[AlarmState, str, str]]:
        """Return for each instance of a series its rule, its device behind a bridge, and the metric to name it by."""
        if not metric.startswith(RELAYED):
            return [(state, "", metric) for state in states]
        parts = [(state, state.rule.part_of(sensor, metric)) for state in states]
        # The instance of the whole sensor is named after the bridge.
        wholes = [(state, "", RELAYED if part else metric) for state, part in parts]
        return wholes + [(state, part, metric) for state, part in parts if part and self.has_parts]

    def _begin(self, state: AlarmState, names: Names, now: Now, part: str) -> AlarmInstance | None:
        """Create a rule's instance for a series. At the limit, record the series as left out and return None."""
        if not self._instances.has_space(state.rule):
            if state.left_out is None:
                state.left_out = names
                self._rules.dirty_rules.add(state.rule.name)
            return None
        instance = AlarmInstance(state.rule, *names, now, part)
        instance.saw_first_write = True
        self._instances.register(instance)
        self._instances.note_arrival(instance, now)
        self._new.setdefault(state.rule.name, []).append(instance)
        return instance

    def _number_of(self, instances: tuple[AlarmInstance, ...]) -> int:
        number = self._numbers.setdefault(instances, len(self._sets))
        if number == len(self._sets):
            self._sets.append(instances)
        return number

    def _assign_slots(self) -> None:
        """Give the new instances their slots, and the new sets those of their members."""
        for instances in self._new.values():
            self._instances.activate(instances[0].rule, instances)
        self._new.clear()
        for members in self._sets[len(self._ends) - 1 :]:
            for instance in members:
                self._slots.append(instance.slot)
            self._ends.append(len(self._slots))


def _naming_metric(sensor: str, one: str, other: str) -> str:
    """Return the metric whose description names an instance: the lesser one, with availability metrics last."""
    lesser, greater = (one, other) if one < other else (other, one)
    if has_availability_name(sensor, lesser) and not has_availability_name(sensor, greater):
        return greater
    return lesser
