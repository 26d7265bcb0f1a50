"""A store in a dictionary, and shorthands for the tests' operations."""

from __future__ import annotations

from collections.abc import Iterator
from types import TracebackType
from typing import Self

import numpy as np

from appliance.model import Position, ValueType
from appliance.state import Applied, StateMachine, StateOptions
from appliance.state.operations import encode_columns, encode_command, write_readings
from appliance.storage.store import TABLES, Record, StoreBatch
from appliance.tsdb.encoding.columns import value_dtype
from appliance.tsdb.series.row import Series
from raftberry.internal.v1 import command_pb2

Tables = dict[tuple[str, bytes], bytes]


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
        for (name, key), value in sorted(self._tables.items()):
            assert not self.is_closed
            if name == table and key >= start and (stop is None or key < stop):
                yield key, value

    def keys(self, table: str) -> Iterator[bytes]:
        for key, _ in self.scan(table):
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

    def reader(self) -> FakeReader:
        return FakeReader(self.position, self.tables)

    def count(self, table: str) -> int:
        return sum(name == table for name, _ in self.tables)


class Cluster:
    """One state machine with its store: entries are numbered by themselves."""

    def __init__(self, options: StateOptions | None = None) -> None:
        self.options = options or StateOptions()
        self.store = FakeStore()
        self.state = StateMachine(self.options)
        self.commands: dict[int, bytes] = {}

    def apply(self, *operations: command_pb2.Operation, elapsed_ns: int = 0) -> Applied:
        command = encode_command(operations, time_unix_nano=0, elapsed_nano=elapsed_ns)
        index = self.state.position.index + 1
        self.commands[index] = command
        return self.state.apply(index, 1, command)

    def checkpoint(self) -> None:
        work = self.state.capture_checkpoint()
        for batch in work.batches(self.store.reader):
            self.store.commit(batch)
        self.state.checkpoint_done(work)

    def restart(self) -> None:
        """Restart as after a crash: restore the checkpoint, then apply the log again."""
        self.state = StateMachine.restore(self.store.reader(), self.options)
        for index, command in self.commands.items():
            self.state.apply(index, 1, command)

    def hash(self) -> bytes:
        return self.state.hash(self.store.reader())

    def the_series(self) -> Series:
        """Return the only series."""
        (name,) = self.state.series_names()
        series = self.state.find_series(*name)
        assert series is not None
        return series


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
    return write_readings(
        [columns(times, values, sensor, metric, value_type=value_type)],
        producer_id=producer_id,
        sequence=sequence,
    )
