"""Readings in memory: a column for each series, and the queue in which they wait."""

from __future__ import annotations

import struct
import time
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any

from client_source.clock import CLOCK_SET_NS, UNDATED, Clock
from client_source.limits import BATCH_BYTES, COLUMN_BYTES

FLOAT, INTEGER, BOOLEAN, TEXT = "float", "integer", "boolean", "text"
EXACT_INTEGER = "exact integer"
"""Integers that raftberry_grpc has promised not to round. By line protocol, a new series would hold floats."""

ROW = {FLOAT: struct.Struct("<qd"), **dict.fromkeys((INTEGER, EXACT_INTEGER, BOOLEAN), struct.Struct("<qq"))}
"""The time and the value of a number."""

Key = tuple[bytes, str]
"""A series, as the beginning of its lines, and the type of its values."""


class Column:
    """Readings of one series and type. A number takes 16 bytes, so that hours of them fit into memory.

    A column with an `offset_ns` has times that are not final. They are shifted when it leaves the queue.
    """

    __slots__ = ("began_s", "kind", "offset_ns", "rows", "series", "size_bytes")

    def __init__(
        self, key: Key, readings: Iterable[tuple[int, Any]] = (), *, offset_ns: int | None = None
    ) -> None:
        self.series, self.kind = key
        self.rows: Any = [] if self.kind == TEXT else bytearray()
        # Python's objects for a column take about 300 bytes, and those for a text 150.
        self.size_bytes = 300 + len(self.series)
        self.offset_ns = offset_ns
        self.began_s = time.monotonic()
        for reading in readings:
            self.append(*reading)

    @property
    def key(self) -> Key:
        return self.series, self.kind

    @property
    def is_undated(self) -> bool:
        """Whether it began before the clock was set."""
        return self.offset_ns == UNDATED

    def append(self, time_ns: int, value: Any) -> int:
        """Add a reading in one step, which no signal can divide, and return the bytes that it takes."""
        is_text = self.kind == TEXT
        self.rows += [(time_ns, value)] if is_text else ROW[self.kind].pack(time_ns, value)
        size_bytes = 150 + len(value.encode()) if is_text else 16
        self.size_bytes += size_bytes
        return size_bytes

    def extend(self, rows: Any) -> None:
        """Add readings in the form of `rows`."""
        if self.kind == TEXT:
            for reading in rows:
                self.append(*reading)
        else:
            self.rows += rows
            self.size_bytes += len(rows)

    def slice(self, start: int, end: int) -> Column:
        """Return a copy of the readings at these positions."""
        step = 1 if self.kind == TEXT else 16
        part = Column(self.key, offset_ns=self.offset_ns)
        part.extend(self.rows[start * step : end * step])
        part.began_s = self.began_s
        return part

    def __len__(self) -> int:
        return len(self.rows) if self.kind == TEXT else len(self.rows) // 16

    def __iter__(self) -> Iterator[tuple[int, Any]]:
        return iter(self.rows) if self.kind == TEXT else ROW[self.kind].iter_unpack(self.rows)


SizeOf = Callable[[Column], int]
"""Returns about how many bytes a column takes in a request or in the spool."""


def count_of(columns: Iterable[Column]) -> int:
    return sum(map(len, columns))


def packed_size(column: Column) -> int:
    """Return the bytes of a column's name and readings in a binary format."""
    if column.kind == TEXT:
        return len(column.series) + sum(12 + len(text.encode()) for _, text in column)
    return len(column.series) + len(column.rows)


def partition(
    columns: Iterable[Column], test: Callable[[int, Any], bool]
) -> tuple[list[Column], list[Column]]:
    """Return the readings whose time and value pass a test, and the others."""
    passed, others = [], []
    for column in columns:
        passed.append(Column(column.key, (row for row in column if test(*row))))
        others.append(Column(column.key, (row for row in column if not test(*row))))
    return list(filter(None, passed)), list(filter(None, others))


def merge_into(columns: dict[Key, Column], column: Column) -> int:
    """Add readings to the column of their series, and return the bytes of memory that this takes."""
    before = columns[column.key].size_bytes if column.key in columns else 0
    if not before:
        columns[column.key] = Column(column.key)
    columns[column.key].extend(column.rows)
    return columns[column.key].size_bytes - before


def merged(columns: Iterable[Column]) -> list[Column]:
    merged: dict[Key, Column] = {}
    for column in columns:
        merge_into(merged, column)
    return list(merged.values())


class Queue:
    """Columns in memory, oldest first. Its user holds a lock."""

    def __init__(self) -> None:
        self.columns: deque[Column] = deque()
        self.size_bytes = 0
        self._growing: dict[tuple[Key, int | None], Column] = {}
        self.clock = Clock()

    def add(self, values: Iterable[tuple[Key, Any]], time_ns: int, offset_ns: int | None) -> None:
        for key, value in values:
            column = self._growing.get((key, offset_ns))
            if column is not None and column.size_bytes < COLUMN_BYTES:
                self.size_bytes += column.append(time_ns, value)
            else:
                column = Column(key, [(time_ns, value)], offset_ns=offset_ns)
                self.add_column(column)
                self._growing[key, offset_ns] = column

    def add_column(self, column: Column) -> None:
        # A later write of the same time must stay behind this column.
        self._growing.pop((column.key, column.offset_ns), None)
        self.columns.append(column)
        self.size_bytes += column.size_bytes

    def seal(self) -> None:
        """Let later readings begin new columns, so that they leave the queue after all present ones."""
        self._growing.clear()

    def put_back(self, columns: Sequence[Column]) -> None:
        self.columns.extendleft(reversed(columns))
        self.size_bytes += sum(column.size_bytes for column in columns)

    def pop(self) -> Column:
        column = self.columns.popleft()
        # KeyboardInterrupt in a write may leave the sum wrong, until the queue is empty.
        self.size_bytes = self.size_bytes - column.size_bytes if self.columns else 0
        if self._growing.get((column.key, column.offset_ns)) is column:
            del self._growing[column.key, column.offset_ns]
        return column

    def is_ready(self) -> bool:
        """Return whether there is a first reading that has a time, or can have one now."""
        return bool(self.columns) and (not self.columns[0].is_undated or time.time_ns() >= CLOCK_SET_NS)

    def pop_batch(self, bytes_max: int, size_of: SizeOf) -> list[Column]:
        """Remove the oldest readings, up to `bytes_max` but at least one, and return them with their final times."""
        batch: list[Column] = []
        memory_bytes = 0
        while self.is_ready() and bytes_max > 0 and memory_bytes < BATCH_BYTES:
            column = self.pop()
            size_bytes = size_of(column)
            count = max(1, len(column) * bytes_max // size_bytes)
            if count < len(column):
                self.put_back([column.slice(count, len(column))])
                column = column.slice(0, count)
            batch.append(self._final(column))
            bytes_max -= size_bytes
            memory_bytes += column.size_bytes
        return batch

    def _final(self, column: Column) -> Column:
        shift_ns = 0 if column.offset_ns is None else self.clock.shift_ns(column.offset_ns)
        if not shift_ns:
            column.offset_ns = None
            return column
        shifted = Column(column.key, ((at + shift_ns, value) for at, value in column))
        shifted.began_s = column.began_s
        return shifted
