"""The changes of devices: hints from discovery, and applied changes with their steps. devices/changes/ makes them.

Invariant: an id is never used again, and a record is replaced only by a writer that has seen it. `apply` takes no step.
Loop thread only.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Set
from typing import Final

from appliance import limits
from appliance.errors import ConditionFailed, InvalidArgument, NotFound, limit_reached
from appliance.names.globs import check_name
from appliance.names.roll_ups import rolled_from
from appliance.state.broker.record_set import RecordSet
from appliance.state.descriptions.owner import OwnerLayer
from appliance.state.descriptions.records import device_change_key
from appliance.state.record_format import record_of
from appliance.tsdb.encoding.series_keys import Names
from appliance.util.units import format_mib
from raftberry.internal.v1.command_pb2 import Operation
from raftberry.internal.v1.device_changes_pb2 import DeviceChangeRecord, LastDeviceChangeId, SetDeviceChange

LAST_ID_KEY: Final = device_change_key(0)


def is_hint(change: DeviceChangeRecord) -> bool:
    return not change.steps


class RetiredSeries:
    """The series of devices that are replaced and hidden, with their roll-ups. No alarm watches them."""

    def __init__(self) -> None:
        self.by_change: dict[int, frozenset[Names]] = {}
        self._counts: Counter[Names] = Counter()
        self._changed: set[Names] = set()

    def __contains__(self, names: object) -> bool:
        assert isinstance(names, tuple)
        return bool(self._counts) and (names[0], rolled_from(names[1])[0]) in self._counts

    def put(self, change_id: int, names: frozenset[Names]) -> None:
        before = self.by_change.pop(change_id, frozenset())
        if names:
            self.by_change[change_id] = names
        self._counts.update(names - before)
        for name in before - names:
            self._counts[name] -= 1
            if not self._counts[name]:
                del self._counts[name]
        self._changed |= names ^ before

    def take_changed(self) -> set[Names]:
        """Return the series that were retired, or ceased to be, since the last call."""
        changed, self._changed = self._changed, set()
        return changed


class DeviceChangeTable:
    """The stored hints and applied changes of devices. `by_id` has the oldest first. Other modules only read it."""

    def __init__(self, records: RecordSet, owner: OwnerLayer) -> None:
        self._records = records
        self._owner = owner
        self._names: dict[int, frozenset[Names]] = {}
        self.last_id = 0
        self.by_id: dict[int, DeviceChangeRecord] = {}
        self.retired = RetiredSeries()

    def get(self, change_id: int) -> DeviceChangeRecord:
        """Return a copy of a change. Raises NotFound."""
        if change_id not in self.by_id:
            raise NotFound(f"there is no change {change_id}; `raftberry device changes` shows them all")
        return DeviceChangeRecord.FromString(self.by_id[change_id].SerializeToString())

    def apply(self, operation: SetDeviceChange) -> None:
        """Store or delete a device change, if its revision is the stored one.

        Raises NotApplied, with nothing changed.
        """
        change = DeviceChangeRecord.FromString(operation.change.SerializeToString())
        stored = self.by_id.get(change.id)
        is_new = change.id == self.last_id + 1 and not change.revision and not operation.delete
        if not is_new and (stored is None or stored.revision != change.revision):
            raise ConditionFailed("another change of a device came first: nothing was changed; try again")
        if operation.delete:
            self._delete(change.id)
            return
        change.revision += 1
        self._check(change)
        hints = [one.id for one in self.by_id.values() if is_hint(one) and one.id != change.id]
        if is_hint(change) and len(hints) >= limits.DEVICE_HINTS_MAX:
            self._delete(hints[0])
        if is_new:
            self.last_id = change.id
            self._records.put(LAST_ID_KEY, record_of(LastDeviceChangeId(id=change.id)))
        self._put(change)

    def _check(self, change: DeviceChangeRecord) -> None:
        _check_series(change)
        size_bytes = len(record_of(change))
        if is_hint(change):
            if size_bytes > limits.DEVICE_HINT_BYTES_MAX:
                raise InvalidArgument("change", f"a hint has at most {limits.DEVICE_HINT_BYTES_MAX} bytes")
            return
        others = [one.id for one in self.by_id.values() if not is_hint(one) and one.id != change.id]
        size_bytes += sum(len(self._records.values[device_change_key(other)]) for other in others)
        # A stored change must be able to end, although that adds some bytes.
        stored = self.by_id.get(change.id)
        is_larger = stored is None or len(change.steps) > len(stored.steps)
        bytes_max = limits.DEVICE_CHANGES_BYTES_MAX + (0 if is_larger else limits.DEVICE_HINT_BYTES_MAX)
        if len(others) >= limits.DEVICE_CHANGES_MAX or size_bytes > bytes_max:
            raise limit_reached(
                f"the cluster keeps {limits.DEVICE_CHANGES_MAX} changes of devices, in "
                f"{format_mib(limits.DEVICE_CHANGES_BYTES_MAX)}: nothing was changed; undo one, or delete a "
                "device that was replaced"
            )

    def follow_hiding(self) -> None:
        """Update `retired` to hold exactly the series of the replaced devices that the owner's layer hides."""
        for change in self.by_id.values():
            if self._is_retiring(change) != (change.id in self.retired.by_change):
                self._retire(change)

    @property
    def named(self) -> set[Names]:
        """The series that the changes name."""
        return set().union(*self._names.values())

    def series_deleted(self, gone: Set[Names]) -> None:
        """Remove deleted series from all device changes, and delete the changes that become empty.

        So a later series with the same name counts as a new one.
        """
        for change_id, own in list(self._names.items()):
            if not own.isdisjoint(gone):
                change = self.get(change_id)
                left = [one for one in change.series if (one.sensor, one.metric) not in gone]
                del change.series[:]
                change.series.extend(left)
                change.revision += 1
                if left:
                    self._put(change)
                else:
                    self._delete(change_id)

    def load(self, key: bytes, content: bytes) -> bytes:
        """Load a checkpoint's record, and return the key that it must have. Raises DecodeError, InvalidArgument."""
        if key == LAST_ID_KEY:
            self.last_id = LastDeviceChangeId.FromString(content).id
            return key
        change = DeviceChangeRecord.FromString(content)
        _check_series(change)
        self._put(change)
        return device_change_key(change.id)

    def _put(self, change: DeviceChangeRecord) -> None:
        self.by_id[change.id] = change
        self._names[change.id] = frozenset((one.sensor, one.metric) for one in change.series)
        self._records.put(device_change_key(change.id), record_of(change))
        self._retire(change)

    def _delete(self, change_id: int) -> None:
        del self.by_id[change_id], self._names[change_id]
        self._records.delete(device_change_key(change_id))
        self.retired.put(change_id, frozenset())

    def _is_retiring(self, change: DeviceChangeRecord) -> bool:
        return not is_hint(change) and bool(self._owner.of_device(change.old_device).hidden)

    def _retire(self, change: DeviceChangeRecord) -> None:
        self.retired.put(change.id, self._names[change.id] if self._is_retiring(change) else frozenset())


def _check_series(change: DeviceChangeRecord) -> None:
    if not 0 < len(change.series) <= limits.REPLACED_SERIES_MAX:
        raise InvalidArgument("series", f"a change has 1 to {limits.REPLACED_SERIES_MAX} series")
    for one in change.series:
        check_name("sensor", one.sensor)
        check_name("metric", one.metric)


def set_device_change(change: DeviceChangeRecord) -> Operation:
    return Operation(set_device_change=SetDeviceChange(change=change))


def delete_device_change(change: DeviceChangeRecord) -> Operation:
    seen = DeviceChangeRecord(id=change.id, revision=change.revision)
    return Operation(set_device_change=SetDeviceChange(change=seen, delete=True))
