"""An external merge sort of readings by series and time, in constant memory.

Readings that do not fit into memory are spilled to an unnamed temporary file, as sorted runs. Reading them back merges
the runs. If a series has several readings with the same time, the one that was added last is kept.
"""

from __future__ import annotations

import os
import tempfile
from collections.abc import Iterator
from typing import Any, Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from appliance.tools.importer.conflicts import Conflicts, Differ, numbers_differ
from appliance.tools.importer.readings import NO_READINGS, Readings, join, sort_and_deduplicate

_READING_BYTES: Final = sum(column.dtype.itemsize for column in NO_READINGS)

RUN_READINGS: Final = 1 << 18
"""The number of readings, of 21 bytes each, that are sorted in memory."""

MERGED_READINGS: Final = 1 << 17
"""The number of readings of all runs that are in memory during a merge."""

PIECE_READINGS_MIN: Final = 1 << 10
"""The fewest readings read from a run at once, so that a merge of many runs does not make tiny reads."""


def temporary_folder() -> str | None:
    """Return the folder for large temporary files, or None for the default. /tmp is in memory on many systems."""
    return "/var/tmp" if os.access("/var/tmp", os.W_OK) else None


class _Savepoint(NamedTuple):
    """The state of SortedRuns at the time of `mark`."""

    parts: int = 0
    part_count: int = 0
    runs: int = 0
    reading_count: int = 0
    conflicts: Conflicts = Conflicts()


class SortedRuns:
    """Takes readings in any order, and returns them sorted, as often as needed."""

    def __init__(self, differ: Differ = numbers_differ) -> None:
        self.count = 0
        """The number of readings that were added."""

        self.conflicts = Conflicts()
        """The readings that another value replaced. They are all known after the first merge, and each further
        merge may count some again."""

        self._differ = differ
        self._parts: list[Readings] = []
        self._part_count = 0
        self._runs: list[_SortedRun] = []
        self._file = -1
        self._savepoint = _Savepoint()

    def mark(self) -> None:
        """Set a savepoint, to which `undo` rolls back."""
        self._savepoint = _Savepoint(
            len(self._parts), self._part_count, len(self._runs), self.count, self.conflicts
        )

    def undo(self) -> None:
        """Discard the readings that were added since the last `mark`."""
        mark = self._savepoint
        del self._parts[mark.parts :]
        del self._runs[mark.runs :]
        self._part_count = mark.part_count
        self.count = mark.reading_count
        self.conflicts = mark.conflicts
        if self._file >= 0:
            os.ftruncate(self._file, self._runs[-1].end if self._runs else 0)

    def add(self, readings: Readings) -> None:
        """Buffer readings, and spill the buffer to disk when it is full."""
        self.count += readings.size
        self._parts.append(readings)
        self._part_count += readings.size
        if self._part_count >= RUN_READINGS:
            self._spill()

    def close(self) -> None:
        """Close the temporary file, which deletes it."""
        if self._file >= 0:
            os.close(self._file)
            self._file = -1

    def merged(self) -> Iterator[Readings]:
        """Yield all readings in chunks, sorted by series and time and without duplicates."""
        if not self._runs:
            readings = self._sorted(self._parts)
            self._parts = [readings]
            for start in range(0, readings.size, MERGED_READINGS):
                yield readings.at(slice(start, start + MERGED_READINGS))
            return
        if self._parts:
            self._spill()
        chains = _chains(self._runs)
        piece = max(PIECE_READINGS_MIN, MERGED_READINGS // max(len(chains), 1))
        cursors = [_Cursor(chain, piece) for chain in chains]
        while cursors := [cursor for cursor in cursors if cursor.fill()]:
            bound = min(cursor.last for cursor in cursors)
            # Later runs come last here, so that `sort_and_deduplicate` keeps the reading that was added last.
            yield self._sorted([cursor.take(bound) for cursor in cursors])

    def _sorted(self, parts: list[Readings]) -> Readings:
        """Concatenate, sort and deduplicate readings. Record duplicates with different values in `conflicts`."""
        readings, earlier, later = sort_and_deduplicate(join(parts))
        if earlier.size:
            differ = self._differ(earlier, later)
            self.conflicts = self.conflicts.plus(earlier.at(differ), later.at(differ))
        return readings

    def _spill(self) -> None:
        """Write the buffered readings to the temporary file. Those from before the savepoint become a separate run."""
        marked = self._parts[: self._savepoint.parts]
        if marked:
            self._write(marked)
            self._savepoint = self._savepoint._replace(
                parts=0, part_count=0, runs=len(self._runs), conflicts=self.conflicts
            )
        self._write(self._parts[len(marked) :])
        self._parts = []
        self._part_count = 0

    def _write(self, parts: list[Readings]) -> None:
        """Sort the readings and write them as one run."""
        if self._file < 0:
            self._file, name = tempfile.mkstemp(prefix="raftberry-import-", dir=temporary_folder())
            os.unlink(name)
        self._runs.append(_SortedRun.write(self._file, self._sorted(parts)))


class _SortedRun:
    """A sorted run in the file, stored column by column."""

    def __init__(self, file: int, start: int, count: int) -> None:
        self.count = count
        self._file = file
        self._start = start

    @property
    def end(self) -> int:
        """The offset in the file at which the run ends."""
        return self._start + self.count * _READING_BYTES

    @classmethod
    def write(cls, file: int, readings: Readings) -> _SortedRun:
        """Append the readings to the file."""
        start = os.lseek(file, 0, os.SEEK_END)
        with open(file, "ab", buffering=0, closefd=False) as out:
            for column in readings:
                content = memoryview(column.tobytes())
                while content:
                    content = content[out.write(content) :]
        return cls(file, start, readings.size)

    def read(self, first: int, count: int) -> Readings:
        """Return `count` readings of the run, from `first` on."""
        columns: list[NDArray[Any]] = []
        start = self._start
        for empty in NO_READINGS:
            size = empty.dtype.itemsize
            content = os.pread(self._file, count * size, start + first * size)
            columns.append(np.frombuffer(content, empty.dtype))
            start += self.count * size
        return Readings(*columns)


def _chains(runs: list[_SortedRun]) -> list[list[_SortedRun]]:
    """Group each run with the one before, if it begins after that one's end.

    Each step of a merge visits every cursor, but advances only those that overlap. A cursor for each run would take
    quadratic time for sorted input, such as a backup.
    """
    chains: list[list[_SortedRun]] = []
    end = None
    for run in (one for one in runs if one.count):
        if end is None or _last_key(run.read(0, 1)) <= end:
            chains.append([])
        chains[-1].append(run)
        end = _last_key(run.read(run.count - 1, 1))
    return chains


def _last_key(readings: Readings) -> tuple[int, int]:
    return int(readings.series[-1]), int(readings.times[-1])


class _Cursor:
    """The position in a chain of runs during a merge."""

    def __init__(self, chain: list[_SortedRun], piece: int) -> None:
        self._pieces = (
            run.read(first, min(piece, run.count - first))
            for run in chain
            for first in range(0, run.count, piece)
        )
        self._buffer = NO_READINGS

    @property
    def last(self) -> tuple[int, int]:
        """The series and time of the last reading in memory."""
        return _last_key(self._buffer)

    def fill(self) -> bool:
        """Read the next chunk if the buffer is empty. Return False at the end of the chain."""
        if not self._buffer.size:
            self._buffer = next(self._pieces, NO_READINGS)
        return self._buffer.size > 0

    def take(self, bound: tuple[int, int]) -> Readings:
        """Remove and return the readings up to and including this series and time."""
        series, time = bound
        first, behind = np.searchsorted(self._buffer.series, np.array([series, series + 1]))
        end = int(first) + int(np.searchsorted(self._buffer.times[first:behind], time, side="right"))
        taken = self._buffer.at(slice(0, end))
        self._buffer = self._buffer.at(slice(end, None))
        return taken
