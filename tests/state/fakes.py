"""A state machine on a store in a dictionary, and shorthands for the tests' operations."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator
from functools import cached_property
from types import TracebackType
from typing import Any, Self

import numpy as np
import pytest

from appliance import features
from appliance.errors import NotApplied
from appliance.model import Position, ValueType, Verdict
from appliance.state import Applied, CheckpointWork, OperationResult, StateMachine, StateOptions
from appliance.state.operations import encode_columns, encode_command, raise_feature_level, write_readings
from appliance.storage.store import TABLES, Record, Store, StoreBatch
from appliance.times.nanoseconds import TIME_MAX
from appliance.tsdb.compaction.summary_backfill import BackfillPosition
from appliance.tsdb.compaction.tail_writer import CompactionBatch
from appliance.tsdb.encoding.columns import value_dtype
from appliance.tsdb.encoding.series_keys import key_of
from appliance.tsdb.options import SegmentSizes
from appliance.tsdb.query.spec import QueryChunk, QuerySpec
from appliance.tsdb.series.row import Series
from raftberry.internal.v1 import command_pb2

Tables = dict[tuple[str, bytes], bytes]

NOW = 1_800_000_000 * 10**9
LEVELS = (features.OLDEST, features.LEVEL)
"""The feature levels at which a cluster can run: `Cluster(level=...)`."""


class FakeReader:
    """A StoreReader that reads a copy of the tables."""

    def __init__(self, position: Position, tables: Tables) -> None:
        self.position = position
        self.is_closed = False
        self._tables = dict(tables)

    def get(self, table: str, key: bytes) -> bytes | None:
        assert not self.is_closed
        return self._tables.get((table, key))

    def scan(
        self, table: str, start: bytes = b"", stop: bytes | None = None
    ) -> Iterator[tuple[bytes, bytes]]:
        for name, key in self._keys[bisect_left(self._keys, (table, start)) :]:
            assert not self.is_closed
            if name != table or (stop is not None and key >= stop):
                return
            yield key, self._tables[name, key]

    @cached_property
    def _keys(self) -> list[tuple[str, bytes]]:
        return sorted(self._tables)

    def scan_scattered(self, table: str, start: bytes, stop: bytes) -> Iterator[tuple[bytes, bytes]]:
        return self.scan(table, start, stop)

    def keys(self, table: str, start: bytes = b"", stop: bytes | None = None) -> Iterator[bytes]:
        for key, _ in self.scan(table, start, stop):
            yield key

    def records(self) -> Iterator[Record]:
        for table in TABLES:
            for key, value in self.scan(table):
                yield table, key, value

    def close(self) -> None:
        self.is_closed = True

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self.close()


class FakeStore:
    def __init__(self) -> None:
        self.position = Position(1, 0)
        self.tables: Tables = {}

    def commit(self, batch: StoreBatch) -> None:
        for table, prefix in batch.delete_prefixes:
            self.tables = {
                key: value
                for key, value in self.tables.items()
                if key[0] != table or not key[1].startswith(prefix)
            }
        for key in batch.deletes:
            self.tables.pop(key, None)
        for table, name, value in batch.puts:
            self.tables[table, name] = value
        self.position = batch.position

    def snapshot(self) -> FakeReader:
        return FakeReader(self.position, self.tables)

    reader = snapshot

    def count(self, table: str) -> int:
        return sum(name == table for name, _ in self.tables)


class Cluster:
    """A state machine with its store and its log, at the newest feature level unless a test names another.

    The first entry raises the level, as in a new cluster. Entries carry the time `unix_ns`.
    """

    def __init__(
        self, options: StateOptions | None = None, *, level: int = features.LEVEL, store: Store | None = None
    ) -> None:
        self.options = options or StateOptions()
        self.store: Any = store or FakeStore()
        self.state = StateMachine(self.options)
        self.commands: dict[int, bytes] = {}
        self.unix_ns = NOW
        self.work: CheckpointWork | None = None
        """The checkpoint that is under way."""

        if level > features.FIRST:
            self.raise_level(level)

    def raise_level(self, level: int = features.LEVEL) -> None:
        self.commit(raise_feature_level(level, self.unix_ns))

    def apply(self, *operations: command_pb2.Operation, elapsed_ns: int = 0) -> Applied:
        """Apply an entry. A write by name takes the form that a node proposes today: a batch, by ref."""
        if self.state.feature_level == features.FIRST:
            # As in a log of 0.8.0.
            return self.apply_unchanged(*operations, elapsed_ns=elapsed_ns)
        return self.apply_unchanged(*map(self.state.with_refs, operations), elapsed_ns=elapsed_ns)

    def apply_unchanged(self, *operations: command_pb2.Operation, elapsed_ns: int = 0) -> Applied:
        """Apply an entry in which a write by name stays one, as it does in a log before the first raise."""
        self.unix_ns = min(self.unix_ns + elapsed_ns, TIME_MAX)
        index = self.state.position.index + 1
        self.commands[index] = encode_command(
            operations, time_unix_nano=self.unix_ns, elapsed_nano=elapsed_ns
        )
        return self.state.apply(index, 1, self.commands[index])

    def commit(self, *operations: command_pb2.Operation, elapsed_ns: int = 0) -> Applied:
        """Apply an entry whose operations must all take effect."""
        applied = self.apply(*operations, elapsed_ns=elapsed_ns)
        assert all(one.verdict is Verdict.APPLIED for one in applied.results), applied.results
        return applied

    def result(self, operation: command_pb2.Operation, elapsed_ns: int = 0) -> OperationResult:
        return self.apply(operation, elapsed_ns=elapsed_ns).results[0]

    def refusal(self, operation: command_pb2.Operation) -> NotApplied:
        """Return the error of an operation that must be refused and change nothing."""
        before = self.hash()
        result = self.result(operation)
        assert (result.verdict, self.hash()) == (Verdict.REFUSED, before)
        assert result.error is not None
        return result.error

    def begin_checkpoint(self) -> None:
        """Begin a checkpoint, unless one is under way. Its series are not captured yet."""
        self.work = self.work or self.state.begin_checkpoint()

    def capture_checkpoint(self) -> None:
        """Begin a checkpoint, unless one is under way, and capture all of it."""
        self.begin_checkpoint()
        while self.work and not self.work.capture_some():
            pass

    def end_checkpoint(self) -> None:
        """Store and release the checkpoint that is under way, if there is one."""
        if self.work is not None:
            self.capture_checkpoint()
            for batch in self.work.batches(self.store.snapshot):
                self.store.commit(batch)
            self.state.checkpoint_done(self.work)
            self.work = None

    def checkpoint(self) -> None:
        self.end_checkpoint()
        self.begin_checkpoint()
        self.end_checkpoint()

    def compact_some(self, bytes_max: int | None = None) -> CompactionBatch | None:
        """Store and return the next part of a compaction, if one is due."""
        batch = None if self.work else self.state.compact_some(self.store.snapshot, bytes_max=bytes_max)
        if batch is not None:
            self.store.commit(batch.changes)
            self.state.moved(batch)
        return batch

    def backfill(self) -> int:
        """Compute and store all missing summaries. Return the number of transactions."""
        count = 0
        position: BackfillPosition | None = BackfillPosition()
        while position is not None:
            with self.store.snapshot() as reader:
                changes, position, moved = self.state.summarize_some(reader, position)
            if changes is not None:
                self.store.commit(changes)
                count += 1
            if moved:
                self.state.moved(moved)
        return count

    def restored(self) -> StateMachine:
        """Return the state of the last checkpoint."""
        with self.store.snapshot() as reader:
            return StateMachine.restore(reader, self.options)

    def restart(self) -> None:
        """Restart as after a crash: restore the checkpoint, then apply the log again. The hash must stay."""
        before = self.hash()
        self.state, self.work = self.restored(), None
        for index, command in self.commands.items():
            self.state.apply(index, 1, command)
        assert self.hash() == before

    def reopen(self) -> None:
        """Restart from a new checkpoint, so that all of the state comes from the store. The hash must stay."""
        before = self.hash()
        self.checkpoint()
        assert self.hash() == before
        self.restart()

    def hash(self) -> bytes:
        return self.state.hash(self.store.snapshot())

    def hash_of_the_log(self) -> bytes:
        """Return the hash of a node that has applied the same entries without a checkpoint."""
        other = Cluster(self.options, level=features.FIRST)
        for index, command in self.commands.items():
            other.state.apply(index, 1, command)
        return other.hash()

    def query(self, spec: QuerySpec) -> list[QueryChunk]:
        return list(self.state.prepare_query(spec, self.store.snapshot()).run())

    def readings(self, sensor: str = "s", metric: str = "m") -> dict[int, float]:
        """Return the values of a series by time, which must ascend."""
        chunks = self.query(QuerySpec(sensor, metric))
        times = [time for chunk in chunks for time in chunk.times.tolist()]
        assert times == sorted(set(times))
        return dict(zip(times, (value for chunk in chunks for value in chunk.values.tolist()), strict=True))

    def the_series(self) -> Series:
        """Return the only series."""
        (name,) = self.state.series_names()
        series = self.state.find_series(*name)
        assert series is not None
        return series


def seeds(usual_count: int, count: int) -> list[Any]:
    """Return seeds to parametrize a test with. All but the first few run only in `script/check long`."""
    return [pytest.param(seed, marks=[pytest.mark.long] * (seed >= usual_count)) for seed in range(count)]


def small_blocks(page_bytes: int, **options: int) -> StateOptions:
    """Return options with which a few readings fill blocks. By default, a short series goes into segments."""
    return StateOptions(page_bytes=page_bytes, segments=SegmentSizes(own_tail_readings_min=1), **options)


def columns(
    times: list[int],
    values: list[float] | list[int],
    sensor: str = "s",
    metric: str = "m",
    *,
    value_type: ValueType = ValueType.FLOAT,
) -> command_pb2.SeriesColumns:
    return encode_columns(
        sensor,
        metric,
        np.array(times, np.int64),
        np.array(values, value_dtype(value_type)),
        value_type=value_type,
    )


def delete_without_roll_ups(sensor: str, metric: str) -> command_pb2.Operation:
    """Return a delete that leaves a series' roll-ups, as 0.8.0's did, or as if these had been imported."""
    listed = command_pb2.DeleteListedSeries(keys=[key_of(sensor, metric)])
    return command_pb2.Operation(delete_listed_series=listed)


def write(
    times: list[int],
    values: list[float] | list[int],
    sensor: str = "s",
    metric: str = "m",
    *,
    value_type: ValueType = ValueType.FLOAT,
    producer_id: str = "",
    sequence: int = 0,
) -> command_pb2.Operation:
    """Return a write by name. `Cluster.apply` and a node turn it into a batch."""
    return write_readings(
        [columns(times, values, sensor, metric, value_type=value_type)],
        producer_id=producer_id,
        sequence=sequence,
    )
