"""The series assignments: which device or item of a list has first written a series by MQTT.

See mqtt/assignments.py for their use. Loop thread only.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple

from appliance import limits
from appliance.errors import InvalidArgument
from appliance.names.globs import check_name
from appliance.names.twins import without_device
from appliance.state.broker.record_set import BoundedRecords, RecordSet
from appliance.state.descriptions.feeds import feed_bytes
from appliance.state.descriptions.records import ASSIGNMENTS_BEGINNING, assignment_key
from appliance.state.record_format import record_of
from appliance.tsdb.encoding.series_keys import Names
from raftberry.internal.v1.descriptions_pb2 import FeedsBeginning, SeriesClaim


class Assignment(NamedTuple):
    """The thing that a value belongs to, where the name of its series may not show that."""

    device: str = ""
    """The identifiers of the objects in which it lies, outside lists."""

    item: str = ""
    """The labelled path of the item in which it lies."""


NO_ASSIGNMENT: Final = Assignment()


class AssignmentTable:
    def __init__(self, records: RecordSet) -> None:
        self._records = records
        self._assignments = BoundedRecords(records, limits.SERIES_MAX, limits.ASSIGNMENTS_BYTES_MAX)
        self.by_sensor: dict[str, dict[Names, Assignment]] = {}
        """The assignments by sensor, to which its twins count. The series need not exist. Others only read it."""

        self.first_ref = 0
        """Series with a lower ref predate this table, and so the labels in the names of items."""

    @property
    def size_bytes(self) -> int:
        return self._assignments.size_bytes

    def begin(self, first_ref: int) -> None:
        self.first_ref = first_ref
        self._records.put(ASSIGNMENTS_BEGINNING, record_of(FeedsBeginning(first_ref=first_ref)))

    def get(self, names: Names) -> Assignment:
        return self.by_sensor.get(without_device(names[0]), {}).get(names, NO_ASSIGNMENT)

    def apply(self, assignments: Sequence[SeriesClaim]) -> int:
        """Replace some assignments. Return how many did not fit. Raises InvalidArgument, with nothing changed."""
        if len(assignments) > limits.DESCRIBED_PER_OPERATION_MAX:
            raise InvalidArgument("claims", f"there are more than {limits.DESCRIBED_PER_OPERATION_MAX}")
        for assignment in assignments:
            check_name("sensor", assignment.sensor)
            check_name("metric", assignment.metric)
            if max(len(assignment.device.encode()), len(assignment.item.encode())) > limits.NAME_BYTES_MAX:
                raise InvalidArgument(
                    "claims", f"a device or an item has at most {limits.NAME_BYTES_MAX} bytes"
                )
        return sum(not self.put(assignment) for assignment in assignments)

    def put(self, record: SeriesClaim) -> bool:
        """Store or remove an assignment. Return False, with nothing changed, if it does not fit."""
        names, sensor = (record.sensor, record.metric), without_device(record.sensor)
        assignment = Assignment(record.device, record.item)
        if assignment == NO_ASSIGNMENT:
            self._assignments.delete(assignment_key(names))
            self.by_sensor.get(sensor, {}).pop(names, None)
            if not self.by_sensor.get(sensor):
                self.by_sensor.pop(sensor, None)
        elif self._assignments.put(
            assignment_key(names), record_of(record), assignment_bytes(names, assignment)
        ):
            self.by_sensor.setdefault(sensor, {})[names] = assignment
        else:
            return False
        return True


def assignment_bytes(names: Names, assignment: Assignment) -> int:
    """Return the size with which an assignment counts towards the limit."""
    return feed_bytes(names, "".join(assignment))
