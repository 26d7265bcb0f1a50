"""A fake node for the ingest tests. It has the real state machine, and fails in the order that a test sets."""

from __future__ import annotations

import asyncio
from collections import deque
from itertools import islice
from typing import Any

from appliance import features
from appliance.errors import NotApplied
from appliance.node.status.arrivals import Arrivals
from appliance.state import OperationResult, StateMachine, StateOptions, legacy_operations
from appliance.state.operations import COMMAND_FORMAT, raise_feature_level
from appliance.tsdb.encoding.batch import KIND_BITS, KIND_MASK
from appliance.tsdb.encoding.batch_codec import decode_batch
from appliance.tsdb.encoding.kinds import FLOAT_KIND, TEXT_KIND
from appliance.tsdb.encoding.series_keys import SeriesKey
from raftberry.internal.v1 import command_pb2

NOW_NS = 1_767_607_200_000_000_000
"""2026-01-05T10:00:00Z"""


class FakeNode:
    """A fake node. `failures` holds the error for each of the next writes, or None for a write that succeeds."""

    def __init__(self, *, series_max: int = 100_000, level: int = features.LEVEL) -> None:
        self.state = StateMachine(StateOptions(series_max=series_max))
        self.arrivals = Arrivals()
        self.failures: deque[Exception | None] = deque()
        self.operations: list[command_pb2.Operation] = []
        self.serving = True
        self.clock_error: Exception | None = None
        self._keys: dict[int, SeriesKey] = {}
        """The keys of all series that there ever were, by ref."""

        if level > features.FIRST:
            self.apply(raise_feature_level(level))

    def has_quorum(self) -> bool:
        return self.serving

    def wall_ns(self) -> int:
        if self.clock_error:
            raise self.clock_error
        return NOW_NS

    def write(
        self, operation: command_pb2.Operation, *, deadline_ns: int | None, **_: object
    ) -> asyncio.Future[OperationResult]:
        future: asyncio.Future[OperationResult] = asyncio.get_running_loop().create_future()
        error = self.failures.popleft() if self.failures else None
        if isinstance(error, NotApplied):
            raise error
        result = self.apply(operation)
        if not result.error:
            self.operations.append(operation)
        if error or result.error:
            future.set_exception(error or result.error or AssertionError())
        else:
            future.set_result(result)
        return future

    def apply(self, operation: command_pb2.Operation) -> OperationResult:
        position = self.state.position
        proposed = self.state.with_refs(operation)
        command = command_pb2.Command(format=COMMAND_FORMAT, time_unix_nano=NOW_NS, operations=[proposed])
        applied = self.state.apply(position.index + 1, max(position.term, 1), command.SerializeToString())
        table = self.state._tables.series
        for key, row in islice(reversed(table.rows.items()), max(0, table.next_ref - 1 - len(self._keys))):
            self._keys[table.stats.ref[row]] = key
        return applied.results[0]

    def written(self, operation: command_pb2.Operation) -> list[tuple[SeriesKey, int, float | str]]:
        """Return series, time and value of each reading of a write, in its order."""
        if operation.HasField("set_feeds"):
            return []
        if operation.HasField("write_batch"):
            batch = decode_batch(operation.write_batch).batch
        elif operation.HasField("write"):
            batch = legacy_operations.batch_of(operation.write)
        else:
            batch = legacy_operations.batch_by_ref(operation)
        rows: list[tuple[SeriesKey, int, float | str]] = []
        columns = batch.series, batch.times, batch.bits, batch.bits.view(float)
        for series_id, time_ns, bits, number in zip(*(column.tolist() for column in columns), strict=True):
            key = (
                self._keys[series_id >> KIND_BITS]
                if series_id > 0
                else batch.names[~(series_id >> KIND_BITS)]
            )
            kind = series_id & KIND_MASK
            value = (
                batch.texts[bits].decode() if kind == TEXT_KIND else number if kind == FLOAT_KIND else bits
            )
            rows.append((key, time_ns, value))
        return rows

    def readings(self, sensor: str, metric: str, *, is_text: bool = False) -> list[tuple[int, Any]]:
        """Return time and value of each reading of a series. Of several writes with one time, the last counts."""
        series = self.state.find_series(sensor, metric, is_text=is_text)
        assert series is not None, f"there is no {sensor}/{metric}: {list(self.state.series_names())}"
        rows = (row for operation in self.operations for row in self.written(operation))
        return sorted({time_ns: value for key, time_ns, value in rows if key == series.key}.items())

    def texts(self, sensor: str, metric: str) -> list[str]:
        return [text for _, text in self.readings(sensor, metric, is_text=True)]
