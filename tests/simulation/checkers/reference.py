"""The reference: the simplest possible state machine, built from the log's operations and their verdicts.

Invariant: each entry is taken once, in order, from the node that applies it first.
"""

from __future__ import annotations

import struct
from bisect import bisect_right
from dataclasses import dataclass

from appliance.errors import SequenceReused, SequenceTooOld
from appliance.model import Verdict
from appliance.state import Applied, OperationResult
from appliance.tsdb.encoding.columns import decode_columns
from raftberry.internal.v1 import command_pb2
from tests.simulation.checkers.series_numbers import SeriesNumbers
from tests.simulation.failure import CheckFailed

OperationId = int


@dataclass(frozen=True, slots=True)
class KeyState:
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

        self.meant: dict[OperationId, list[tuple[str, str]]] = {}
        """The series that the client named in a write. The workload fills it."""

        self.void: set[OperationId] = set()
        """Operations whose callers were told that they have no effect and never will have."""

        self.keys: dict[str, list[KeyState]] = {}
        self.readings: dict[tuple[str, str], dict[int, int]] = {}
        self.changes: dict[int, list[tuple[str, int, bytes | None]]] = {}
        """Index of an entry -> the keys that it changed: name, revision, value."""

        self.written: dict[int, list[tuple[str, str, int]]] = {}
        """Index of an entry -> the readings that it wrote: sensor, metric, count."""

        self._sequences: set[tuple[str, int]] = set()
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
        self.index = applied.index
        self.signatures.append(signature(applied))
        if applied.command is None:
            return
        for operation, result in zip(applied.command.operations, applied.results, strict=True):
            self._check_once(operation, result)
            took_effect = result.verdict is Verdict.APPLIED
            operation = self._numbers.named(operation, took_effect=took_effect)
            if took_effect:
                self._note(operation, applied.index)
                self._change(operation, applied.index)

    def _check_once(self, operation: command_pb2.Operation, result: OperationResult) -> None:
        if not operation.sequence:
            return
        sequence = (operation.producer_id, operation.sequence)
        if operation.token and isinstance(result.error, SequenceReused | SequenceTooOld):
            raise CheckFailed("own_sequences", f"{sequence} of token {operation.token} was refused")
        if result.verdict is Verdict.APPLIED and sequence in self._sequences:
            raise CheckFailed("exactly_once", f"producer and sequence {sequence} were applied twice")
        if result.verdict is Verdict.DUPLICATE and sequence not in self._sequences:
            raise CheckFailed("exactly_once", f"{sequence} was called a duplicate the first time")
        if result.verdict is Verdict.APPLIED:
            self._sequences.add(sequence)

    def _note(self, operation: command_pb2.Operation, index: int) -> None:
        identity = identify(operation, self.by_sequence)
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
        reached = [(columns.sensor, columns.metric) for columns in operation.write.columns]
        if self.meant.get(identity, reached) != reached:
            raise CheckFailed("series_numbers", f"a write to {self.meant[identity]} reached {reached}")
        self.applied_at[identity] = index

    def _change(self, operation: command_pb2.Operation, index: int) -> None:
        match operation.WhichOneof("kind"):
            case "put":
                self._set_key(operation.put.key, index, operation.put.value)
            case "delete":
                if self.key_at(operation.delete.key, index).value is not None:
                    self._set_key(operation.delete.key, index, None)
            case "expire":
                expire = operation.expire
                for key, revision in zip(expire.keys, expire.mod_revisions, strict=True):
                    held = self.key_at(key, index)
                    if held.value is not None and held.mod_revision == revision:
                        self._set_key(key, index, None)
            case "delete_series":
                self.readings.pop((operation.delete_series.sensor, operation.delete_series.metric), None)
            case "write":
                for columns in operation.write.columns:
                    written = (columns.sensor, columns.metric, columns.count)
                    self.written.setdefault(index, []).append(written)
                    decoded = decode_columns(columns)
                    series = self.readings.setdefault((columns.sensor, columns.metric), {})
                    series.update(zip(decoded.times.tolist(), decoded.values.tolist(), strict=True))

    def _set_key(self, key: str, index: int, value: bytes | None) -> None:
        self._revision += 1
        self.changes.setdefault(index, []).append((key, self._revision, value))
        self.keys.setdefault(key, []).append(KeyState(index, self._revision, value))


def identify(
    operation: command_pb2.Operation, by_sequence: dict[tuple[str, int], OperationId]
) -> OperationId | None:
    """Return the workload's operation, identified by its content. None if no client sent it."""
    if operation.sequence:
        return by_sequence[operation.producer_id, operation.sequence]
    match operation.WhichOneof("kind"):
        case "put":
            return int(operation.put.value.split(b" ")[0])
        case "write":
            first: int = struct.unpack_from("<q", operation.write.columns[0].values)[0]
            return first
        case _:
            return None


def signature(applied: Applied) -> object:
    """Return the part of the result that must be the same on every node."""
    results = tuple(
        (result.verdict.value, result.mod_revision, result.deleted, result.series_count)
        for result in applied.results
    )
    return applied.term, results
