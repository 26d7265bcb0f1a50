"""The reference: the simplest possible state machine, built from the log's operations and their verdicts.

Invariant: each entry is taken once, in order, from the node that applies it first.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import Counter
from collections.abc import Iterable, Sequence
from itertools import takewhile

from msgspec import Struct
from msgspec.structs import replace

from appliance import limits
from appliance.errors import SequenceReused, SequenceTooOld
from appliance.model import Verdict
from appliance.names.origins import Origin
from appliance.state import Applied, OperationResult
from appliance.state.operations import decode_columns
from appliance.state.write_operations import request_count, single_operations
from appliance.tsdb.encoding.series_keys import SeriesKey, key_of
from raftberry.internal.v1 import command_pb2
from tests.simulation.checkers.descriptions import DescriptionReference
from tests.simulation.checkers.series_numbers import (
    KeyedReading,
    LoggedWrite,
    SeriesNumbers,
    Value,
    is_deleted,
)
from tests.simulation.failure import CheckFailed
from tests.state.alarms.batches import Reading

OperationId = int


class KeyState(Struct, frozen=True):
    index: int
    mod_revision: int
    value: bytes | None


class Reference:
    def __init__(self) -> None:
        self.index = 1
        self.signatures: list[object] = []
        self.applied_at: dict[OperationId, int] = {}
        self.by_sequence: dict[tuple[str, int], OperationId] = {}
        """Producer and sequence -> operation. The workload fills it."""

        self.meant: dict[OperationId, Sequence[Reading]] = {}
        """The readings that the client sent in a write. The workload fills it."""

        self.void: set[OperationId] = set()
        """Operations whose callers were told that they have no effect and never will have."""

        self.keys: dict[str, list[KeyState]] = {}
        self.readings: dict[SeriesKey, dict[int, Value]] = {}
        self.origins: dict[SeriesKey, list[Origin]] = {}
        self.descriptions = DescriptionReference()
        self.changes: dict[int, list[tuple[str, int, bytes | None]]] = {}
        """Index of an entry -> the keys that it changed: name, revision, value."""

        self.written: dict[int, list[KeyedReading]] = {}
        """Index of an entry -> the readings that it wrote."""

        self.counts: Counter[str] = Counter()
        """The writes by their kind of operation, and the retries that came as another kind."""

        self._sequences: dict[tuple[str, int], str] = {}
        """Producer and sequence -> the kind of operation that applied it."""

        self._revision = 0
        self._numbers = SeriesNumbers()

    def key_at(self, key: str, index: int) -> KeyState:
        """Return the key's state after the entry at `index`."""
        states = self.keys.get(key, [])
        place = bisect_right(states, index, key=lambda state: state.index)
        return states[place - 1] if place else KeyState(0, 0, None)

    def live_keys(self) -> dict[str, tuple[bytes, int]]:
        last = {key: states[-1] for key, states in self.keys.items()}
        return {key: (s.value, s.mod_revision) for key, s in sorted(last.items()) if s.value is not None}

    def apply(self, applied: Applied) -> None:
        applied = singly(applied)
        self.index = applied.index
        self.signatures.append(signature(applied))
        if applied.command is None:
            return
        self.counts["write_gathered"] += sum(one.HasField("write_gathered") for one in applied.operations)
        for operation, result in zip(applied.command.operations, applied.results, strict=True):
            self._check_once(operation, result)
            if result.verdict is Verdict.APPLIED:
                logged = self._numbers.take(operation)
                self._note(operation, logged, applied.index)
                self._change(operation, applied.index)
                self._roll_up(operation.roll_up, applied.index)
                self.counts["descriptions"] += self.descriptions.take(operation)
                if logged.readings:
                    self.counts[operation.WhichOneof("kind") or ""] += 1
                    self._write(logged, applied.index)

    def _check_once(self, operation: command_pb2.Operation, result: OperationResult) -> None:
        if not operation.sequence:
            return
        sequence = (operation.producer_id, operation.sequence)
        if operation.token and isinstance(result.error, SequenceReused | SequenceTooOld):
            raise CheckFailed("own_sequences", f"{sequence} of token {operation.token} was refused")
        if isinstance(result.error, SequenceReused):
            raise CheckFailed("exactly_once", f"a retry of {sequence} was taken for another write")
        if result.verdict is Verdict.APPLIED and sequence in self._sequences:
            raise CheckFailed("exactly_once", f"producer and sequence {sequence} were applied twice")
        if result.verdict is Verdict.DUPLICATE and sequence not in self._sequences:
            raise CheckFailed("exactly_once", f"{sequence} was called a duplicate the first time")
        kind = operation.WhichOneof("kind") or ""
        if result.verdict is Verdict.APPLIED:
            self._sequences[sequence] = kind
        elif result.verdict is Verdict.DUPLICATE and self._sequences[sequence] != kind:
            self.counts[f"{self._sequences[sequence]}_again_as_{kind}"] += 1

    def _note(self, operation: command_pb2.Operation, logged: LoggedWrite, index: int) -> None:
        identity = identify(operation, logged, self.by_sequence)
        if identity is None:
            return
        if identity in self.applied_at:
            raise CheckFailed(
                "exactly_once",
                f"operation {identity} was applied at {self.applied_at[identity]} and at {index}",
            )
        if identity in self.void:
            raise CheckFailed(
                "not_applied_is_final", f"operation {identity} was refused, and applied at {index}"
            )
        if identity in self.meant:
            _check_reached(self.meant[identity], logged)
        self.applied_at[identity] = index

    def _change(self, operation: command_pb2.Operation, index: int) -> None:
        match operation.WhichOneof("kind"):
            case "put":
                self._set_key(operation.put.key, index, operation.put.value)
            case "delete":
                if self.key_at(operation.delete.key, index).value is not None:
                    self._set_key(operation.delete.key, index, None)
            case "transact":
                self._transact(operation.transact, index)
            case "expire":
                expire = operation.expire
                for key, revision in zip(expire.keys, expire.mod_revisions, strict=True):
                    held = self.key_at(key, index)
                    if held.value is not None and held.mod_revision == revision:
                        self._set_key(key, index, None)
            case "delete_series":
                for series in [series for series in self.readings if is_deleted(series, operation)]:
                    del self.readings[series]
                    self.origins.pop(series, None)

    def _transact(self, transaction: command_pb2.TransactKeys, index: int) -> None:
        for condition in transaction.conditions:
            # The revisions since the key's last delete, the newest first.
            states = takewhile(lambda state: state.value is not None, self.keys.get(condition.key, [])[::-1])
            revisions = [state.mod_revision for state in states] or [0]
            if revisions[-1 if condition.is_of_creation else 0] != condition.revision:
                raise CheckFailed(
                    "content", f"entry {index} was applied against its condition on {condition.key}"
                )
        for put in transaction.puts:
            self._set_key(put.key, index, put.value)
        for key in transaction.deletes:
            if self.key_at(key, index).value is not None:
                self._set_key(key, index, None)

    def _roll_up(self, rolled: command_pb2.RollUpReadings, index: int) -> None:
        for columns in rolled.columns:
            windows = decode_columns(columns)
            pairs = zip(windows.times.tolist(), windows.values.tolist(), strict=True)
            key = key_of(columns.sensor, columns.metric)
            self._write(LoggedWrite([(key, time, value) for time, value in pairs]), index)

    def _write(self, logged: LoggedWrite, index: int) -> None:
        self.written.setdefault(index, []).extend(logged.readings)
        for series, time, value in logged.readings:
            self.readings.setdefault(series, {})[time] = value
            self.counts["texts"] += isinstance(value, str)
        for series, origin in logged.origins:
            self.counts["origins"] += 1
            kept = self.origins.setdefault(series, [])
            same = [place for place, other in enumerate(kept) if _form(other) == _form(origin)]
            if same:
                kept[same[0]] = origin
            elif len(kept) < limits.ORIGINS_MAX:
                kept.append(origin)

    def _set_key(self, key: str, index: int, value: bytes | None) -> None:
        self._revision += 1
        self.changes.setdefault(index, []).append((key, self._revision, value))
        self.keys.setdefault(key, []).append(KeyState(index, self._revision, value))


def identify(
    operation: command_pb2.Operation, logged: LoggedWrite, by_sequence: dict[tuple[str, int], OperationId]
) -> OperationId | None:
    """Return the workload's operation, identified by its content. None if no client sent it."""
    if operation.sequence:
        return by_sequence[operation.producer_id, operation.sequence]
    if operation.HasField("put"):
        return int(operation.put.value.split(b" ")[0])
    if operation.transact.puts:
        return int(operation.transact.puts[0].value.split(b" ")[0])
    if not logged.readings or operation.HasField("change_broker"):
        return None
    first = logged.readings[0][2]
    return int(first.split(" ")[0] if isinstance(first, str) else first)


def _check_reached(meant: Sequence[Reading], logged: LoggedWrite) -> None:
    """Check that the log has a client's write. Below the level of batches, it has it by series and without origins."""
    sent = _by_series((one.key, one.time, one.value) for one in meant)
    reached = _by_series(logged.readings)
    if list(sent) != list(reached):
        raise CheckFailed("series_numbers", f"a write to {list(sent)} reached {list(reached)}")
    origins = [(one.key, one.origin) for one in meant if one.origin]
    if sent != reached or (logged.origins and logged.origins != origins):
        raise CheckFailed("content", f"{meant} was sent, the log has {logged}")


def _by_series(readings: Iterable[KeyedReading]) -> dict[SeriesKey, list[tuple[int, Value]]]:
    found: dict[SeriesKey, list[tuple[int, Value]]] = {}
    for series, time, value in readings:
        found.setdefault(series, []).append((time, value))
    return found


def _form(origin: Origin) -> Origin:
    """Return an origin without Home Assistant's further tags, which a newer line replaces."""
    return origin._replace(tags=tuple(tag for tag in origin.tags if tag[0] != "friendly_name"))


def singly(applied: Applied) -> Applied:
    """Return an entry whose command and results have one item for each gathered write.

    `operations` stays as it is in the log. An entry that is split already is returned as it is.
    """
    if applied.command is None:
        return applied
    if not any(one.HasField("write_gathered") for one in applied.command.operations):
        return applied
    command = command_pb2.Command()
    command.CopyFrom(applied.command)
    del command.operations[:]
    command.operations.extend(single_operations(applied.command))
    results = [
        own
        for operation, result in zip(applied.operations, applied.results, strict=True)
        for own in result.of_writes or [result] * request_count(operation)
    ]
    return replace(applied, command=command, results=tuple(results))


def signature(applied: Applied) -> object:
    """Return the part of the result that must be the same on every node."""
    results = tuple(
        (result.verdict.value, result.mod_revision, result.deleted_count, result.series_count)
        for result in applied.results
    )
    return applied.term, results
