"""Keeps two devices on one topic apart: a series belongs to the identifier that first came with it.

The state records that *series assignment*. The values of another identifier go to a twin (names/twins.py). The series
of an item of a list is also assigned to the item's label, which tells how many labels a topic has, and whose a series
is if its name lacks the label.

Invariant: an assignment counts only while its series exists, and an identifier that has a twin stays there. No message
waits for the cluster. Loop thread only.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from appliance import features, limits
from appliance.devices.changes.successors import last_successor, successors_in
from appliance.ingest.readings import Row, Series
from appliance.mqtt.feed_store import AssignmentStore
from appliance.mqtt.messages.item_labels import KnownLabels
from appliance.mqtt.messages.parsed import ParsedMessage, Value
from appliance.names.from_tags import sensor_name
from appliance.names.spelling import kept_name
from appliance.names.twins import device_twin, without_device
from appliance.node.runtime import Node
from appliance.state.descriptions.assignments import NO_ASSIGNMENT, Assignment
from appliance.state.descriptions.naming_keys import KEYS_METRIC, assignment_with
from appliance.times.time_slice import ITEMS_PER_STEP, Steps

_LARGEST_ASSIGNMENT_BYTES: Final = limits.FEED_OVERHEAD_BYTES + 4 * limits.NAME_BYTES_MAX


class Assignments:
    def __init__(
        self, node: Node, exists: Callable[[Series], bool], on_twin: Callable[[Series, str, int], None]
    ) -> None:
        """Create the check.

        exists: returns whether a name has a series of numbers or text, stored or about to be.
        on_twin: gets the original series, the twin's sensor and the time, when a twin gets its first number.
        """
        self._node = node
        self._exists = exists
        self._on_twin = on_twin
        self._store = AssignmentStore(node, exists)
        self._labels = KnownLabels(self._labels_in_use, self._owner_of)
        self._planned: dict[Series, Assignment] = {}
        self._new_twins: dict[Series, Series] = {}
        """The assignments and twins that the present message makes if their values are stored, with the originals."""

    @property
    def labels(self) -> KnownLabels | None:
        """None while a node of an earlier release could take over, which would name the series otherwise."""
        return self._labels if self._node.state.feature_level >= features.V0_10 else None

    def kept_apart(self, values: list[Value], assignments: dict[Series, Assignment]) -> Steps[list[Value]]:
        """Return the values of a message, with a twin in place of each series that belongs to another device."""
        placed = []
        for count, value in enumerate(values, start=1):
            assignment = assignments.get(value.series)
            placed.append(
                value._replace(series=self._place(value.series, assignment)) if assignment else value
            )
            if count % ITEMS_PER_STEP == 0:
                yield
        return placed

    def past_replaced(self, values: list[Value], assignments: dict[Series, Assignment]) -> Steps[list[Value]]:
        """Return the values, with its twin in place of each unassigned series that the owner has replaced by that twin.

        No alarm watches a replaced series. Its values return there if the topic turns out to be one device's.
        """
        state = self._node.state
        successors: dict[Series, Series] | None = None
        placed = []
        for count, value in enumerate(values, start=1):
            series = self._stored_name(value.series)
            if series in state.descriptions.changes.retired and value.series not in assignments:
                successors = successors_in(state) if successors is None else successors
                sensor, metric = last_successor(successors, series)
                if (without_device(sensor), metric) == series:
                    value = value._replace(series=(sensor, metric))
            placed.append(value)
            if count % ITEMS_PER_STEP == 0:
                yield
        return placed

    def store_planned(self, rows: list[Row]) -> dict[Series, Assignment]:
        """Start to commit the planned assignments of the series in `rows`, and return them. Discard the others."""
        if not (self._planned or self._new_twins):
            return {}
        stored = {series: self._planned[series] for series, _, _ in rows if series in self._planned}
        self._store.store(stored.items())
        for series, time_ns, value in rows:
            if isinstance(value, float) and (original := self._new_twins.pop(series, None)):
                self._on_twin(original, series[0], time_ns)
        self._planned, self._new_twins = {}, {}
        return stored

    def note_keys(self, topic: str, found: ParsedMessage) -> None:
        """Start to commit the keys that have told the things of a message apart, if they are new at its topic."""
        name = sensor_name(topic), KEYS_METRIC
        held = self._store.get(name)
        wanted = assignment_with(held, found.device_keys, found.item_keys)
        if wanted != held and self.labels and self._store.fits(name, wanted, limits.ASSIGNMENTS_BYTES_MAX):
            self._store.store([(name, wanted)])

    def give_up(self, series: Series, assignment: Assignment) -> Series:
        """Withdraw the assignment of a series to a device, and return the twin that the device gets in its place."""
        self._store.withdraw(series)
        return self._twin(series, assignment)

    def _twin(self, series: Series, assignment: Assignment) -> Series:
        return self._stored_name((device_twin(series[0], assignment.device), series[1]))

    def _place(self, spelled: Series, assignment: Assignment) -> Series:
        series = self._stored_name(spelled)
        held = self._assignment_of(series)
        wanted = Assignment(held.device or assignment.device, held.item or assignment.item)
        has_space = wanted == held or self._store.fits(series, wanted, limits.ASSIGNMENTS_BYTES_MAX)
        if assignment.device:
            twin = self._twin(series, assignment)
            if self._exists(twin):
                return twin
            # Without a record, only the name of a new series can say whose it is.
            if assignment.device != held.device and (held.device or not (has_space or self._exists(series))):
                self._new_twins[twin] = series
                return twin
        if wanted != held and has_space:
            self._planned[series] = wanted
        return spelled

    def _labels_in_use(self, spelled: str) -> set[str] | None:
        if not self._store.has_space(_LARGEST_ASSIGNMENT_BYTES, limits.ASSIGNMENTS_BYTES_MAX):
            return None
        sensor, _ = self._stored_name((spelled, ""))
        # An item that has kept a series without its label has made no new name.
        return {
            self._assignment_of(series).item
            for series, assignment in self._store.of_sensor(sensor)
            if series[0] != sensor or series[1].startswith(assignment.item)
        } - {""}

    def _owner_of(self, spelled: list[Series]) -> str | None:
        names = list(map(self._stored_name, spelled))
        if owners := {self._assignment_of(series).item for series in names} - {""}:
            return owners.pop() if len(owners) == 1 else None
        # Before there were labels, a series was that of any item at its place.
        return "" if all(self._is_older(series) or not self._exists(series) for series in names) else None

    def _assignment_of(self, series: Series) -> Assignment:
        # Without a majority, a new series may be only in the holding file.
        counts = self._exists(series) or self._store.is_pending(series)
        return self._store.get(series) if counts else NO_ASSIGNMENT

    def _is_older(self, series: Series) -> bool:
        state = self._node.state
        found = (state.find_series(*series, is_text=is_text) for is_text in (False, True))
        return any(each and each.series_ref < state.descriptions.assignments.first_ref for each in found)

    def _stored_name(self, spelled: Series) -> Series:
        return kept_name(self._node.state.keeps_spelling, *spelled)
