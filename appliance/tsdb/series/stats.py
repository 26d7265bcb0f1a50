"""The stats of all series in columns, with one row for each series.

Invariant: rows are in the order of the series' refs. The row of a deleted series has the kind DELETED, and stays
until the table is packed.

A copy shows the moment at which it was begun. The caller announces each change of a row (`before_change`), and the
copy then takes the row's group first. So a hundred thousand series are captured in short steps, while apply goes on
between.

Single values are accessed through memoryviews, because numpy takes several times as long for one. Loop thread only,
except for copies that are complete.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Mapping
from typing import Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from appliance.tsdb.encoding.columns import find
from appliance.tsdb.encoding.kinds import DELETED, NO_KIND
from appliance.tsdb.encoding.series_keys import SeriesKey
from appliance.tsdb.head import Cut, Head, HeadView, Rows

NO_READINGS: Final = (0, -1)
"""The first and last time of a series that was named but never written."""

NOTHING_DROPPED: Final = -(1 << 63)
NOTHING_WRITTEN: Final = (1 << 63) - 1
"""The value of written_from when nothing waits. A single reading at this very time is never rolled up."""

NOTHING_IMPORTED: Final = range(NOTHING_DROPPED, NOTHING_DROPPED)

COLUMNS: Final = (
    "ref", "kind", "reading_count", "first_time", "last_time", "last_bits", "written_from", "dropped_before",
    "size_bytes", "next_sequence", "span_max", "waiting_bytes", "waiting_count", "segment_count",
    "compacted_index",
)  # fmt: skip
(REF, KIND, READING_COUNT, FIRST_TIME, LAST_TIME, LAST_BITS, WRITTEN_FROM, DROPPED_BEFORE, SIZE_BYTES,
 NEXT_SEQUENCE, SPAN_MAX, WAITING_BYTES, WAITING_COUNT, SEGMENT_COUNT,
 COMPACTED_INDEX) = range(len(COLUMNS))  # fmt: skip

ALL_COLUMNS: Final = slice(None)
ONLY_KIND: Final = slice(KIND, KIND + 1)
PLACEMENT: Final = slice(SIZE_BYTES, COMPACTED_INDEX + 1)
"""The columns that describe a series' readings in the store. Only checkpoints and compactions change them."""

GROUP_BITS: Final = 10
"""The lower bits of a row's number. The rows of one group differ only in these."""

GROUPS_PER_STEP: Final = 8
"""The number of groups that are copied in one step: 1 MB."""

_ROWS_MIN: Final = 64
"""The initial capacity of the columns."""
_NEW_ROW: Final = np.array(
    [[0, NO_KIND, 0, *NO_READINGS, 0, NOTHING_WRITTEN, NOTHING_DROPPED, 0, 0, 0, 0, 0, 0, 0]]
).T


def new_row(ref: int, kind: int) -> list[int]:
    """Return the values of COLUMNS for a series without readings."""
    return [ref, kind, *_NEW_ROW[READING_COUNT:, 0].tolist()]


def span_bits(span: int) -> int:
    """Wrap a distance of two times, up to 2^64 - 1, into an int64, as the column `span_max` stores it."""
    return span if span < 1 << 63 else span - (1 << 64)


def groups_of(rows: Rows) -> list[int]:
    """Return the numbers of the groups of 1,024 rows in which these rows lie, ascending."""
    groups: list[int] = np.flatnonzero(np.bincount(rows >> GROUP_BITS)).tolist()
    return groups


class RollUpProgress(NamedTuple):
    """How far a series is rolled up. marked_index: the index of the last MarkRollUps.

    rolled_from: for each width, the earliest time whose window waits.
    """

    marked_index: int
    rolled_from: tuple[tuple[int, int], ...]


def recorded_times(progress: RollUpProgress | None, width_key: int) -> list[int]:
    """Return the times that retention has recorded in one of the series of a roll-up with this width.

    While its zone was unknown, that was an ordinary series. So it may also have progress, but of other widths.
    """
    return [time for key, time in progress.rolled_from if key == width_key] if progress else []


def recorded_holes(progress: RollUpProgress | None, width_key: int) -> list[tuple[int, int]]:
    """Return the start and the end of each hole that a roll-up's minima record (state/retention/roll_up_holes.py)."""
    edges = recorded_times(progress, width_key)
    return list(zip(edges[::2], edges[1::2], strict=False))


class Extra(NamedTuple):
    """Attributes that few series have.

    labels: None until SetSeries. roll_up: None until the series is first rolled up (state/retention/policies.py).

    cuts: drops of readings that no checkpoint has removed from the store yet, the earliest first. Older ones are void
    (`Head.stored_offset`).

    is_from_mqtt: the broker or a source has created the series.

    imported: the span of all windows of its roll-ups that imports and sites have written (query/gaps/filled.py).
    """

    unit: str = ""
    labels: Mapping[str, str] | None = None
    roll_up: RollUpProgress | None = None
    cuts: tuple[Cut, ...] = ()
    is_from_mqtt: bool = False
    imported: range = NOTHING_IMPORTED


NOTHING_ELSE: Final = Extra()
ONLY_FROM_MQTT: Final = Extra(is_from_mqtt=True)


class StatColumns:
    """The columns by name for access to single values, and by number in `array` for many."""

    ref: memoryview
    kind: memoryview
    reading_count: memoryview
    first_time: memoryview
    last_time: memoryview
    last_bits: memoryview
    written_from: memoryview
    dropped_before: memoryview
    size_bytes: memoryview
    next_sequence: memoryview
    span_max: memoryview
    waiting_bytes: memoryview
    waiting_count: memoryview
    segment_count: memoryview
    compacted_index: memoryview
    last_float: memoryview
    """A view of last_bits as floats. Both share their memory."""

    array: NDArray[np.int64]
    keys: list[SeriesKey]
    extras: list[Extra]
    origins: list[bytes]
    """The packed origins of each series (names/origin_sets.py). Most series have some, so they are not in `Extra`."""

    def head_view(self) -> HeadView:
        """Return a view of the head at the moment that the columns show."""
        raise NotImplementedError

    @property
    def stored_offset(self) -> int:
        """The head's stored_offset at the moment that the columns show."""
        raise NotImplementedError

    def _use(self, array: NDArray[np.int64]) -> None:
        self.array = array
        for index, name in enumerate(COLUMNS):
            setattr(self, name, array[index].data)
        self.last_float = array[LAST_BITS].view(np.float64).data


class SeriesStats(StatColumns):
    """The current columns. count: rows in use, deleted ones included."""

    def __init__(self) -> None:
        self.count = 0
        self.deleted_count = 0
        self.keys = []
        self.extras = []
        self.origins = []
        self.indexed_count = 0
        """The number of rows that the index of tags has read."""

        self.retagged: set[int] = set()
        """The indexed rows whose origins or labels have changed since."""

        self.may_widen = True
        """Whether the state has features.V0_10, from which a series of integers may become one of floats."""

        self.head = Head()
        self._copies: list[FrozenStats] = []
        self._use(np.empty((len(COLUMNS), _ROWS_MIN), np.int64))
        self.changed = np.zeros(_ROWS_MIN, np.bool_)
        """Whether each row has changed since the last checkpoint began."""

    def head_view(self) -> HeadView:
        return self.head.view()

    @property
    def stored_offset(self) -> int:
        return self.head.stored_offset

    def add(self, first_ref: int, keys: list[SeriesKey]) -> range:
        """Append rows for new series, without a kind and with refs from `first_ref` on. Return the rows."""
        begin = self.count
        end = begin + len(keys)
        if end > self.array.shape[1]:
            self._grow(end + end // 8)
        self.array[:, begin:end] = _NEW_ROW
        self.array[REF, begin:end] = np.arange(first_ref, first_ref + len(keys))
        self.changed[begin:end] = True
        self.keys.extend(keys)
        self.extras.extend([NOTHING_ELSE] * len(keys))
        self.origins.extend([b""] * len(keys))
        self.count = end
        return range(begin, end)

    def load(self, columns: NDArray[np.int64], keys: list[SeriesKey], extras: list[Extra]) -> None:
        """Load all rows of a checkpoint, without their origins."""
        assert not self.count
        self.count = len(keys)
        self.keys = keys
        self.extras = extras
        self.origins = [b""] * len(keys)
        self.indexed_count = 0
        self.retagged = set()
        array = np.empty((len(COLUMNS), max(len(keys), _ROWS_MIN)), np.int64)
        array[:, : len(keys)] = columns
        self._use(array)
        self.changed = np.zeros(array.shape[1], np.bool_)

    def row_of(self, ref: int) -> int | None:
        """Return the row of a ref, or None. A deleted series keeps its row until the table is packed."""
        # Until packing leaves gaps between the refs, the row follows from the ref without a search.
        row = ref - self.ref[0] if self.count else 0
        if 0 <= row < self.count and self.ref[row] == ref:
            return row
        row = bisect_left(self.ref, ref, 0, self.count)
        return row if row < self.count and self.ref[row] == ref else None

    def rows_of(self, refs: NDArray[np.int64]) -> tuple[Rows, NDArray[np.bool_]]:
        """Return the row of each ref, and a mask of the refs that have one. The rows of the others mean nothing."""
        if not self.count:
            return np.zeros(len(refs), np.intp), np.zeros(len(refs), np.bool_)
        known = self.array[REF, : self.count]
        if self.ref[self.count - 1] - self.ref[0] >= self.count:
            return find(refs, known)
        # No ref is missing, so there is nothing to search.
        rows = refs - self.ref[0]
        # Without a sign, a negative row is huge, so one comparison checks both bounds.
        is_known = rows.view(np.uint64) < self.count
        return rows if np.count_nonzero(is_known) == len(rows) else rows * is_known, is_known

    def before_change(self, row: int) -> None:
        """Let every unfinished copy save this row's group first. Call it before any change of the row."""
        for copy in self._copies:
            copy.copy_group(row >> GROUP_BITS)

    def before_changes(self, rows: Rows) -> None:
        if self._copies:
            groups = groups_of(rows)
            for copy in self._copies:
                for group in groups:
                    copy.copy_group(group)

    def retag(self, row: int) -> None:
        """Queue a series for the tag index, because its origins or labels have changed."""
        if row < self.indexed_count:
            self.retagged.add(row)

    def delete(self, rows: Rows) -> None:
        self.before_changes(rows)
        self.array[KIND, rows] = DELETED
        self.changed[rows] = False
        for row in rows.tolist():
            self.extras[row] = NOTHING_ELSE
            self.origins[row] = b""
        self.deleted_count += len(rows)

    def begin_copy(self, rows: Rows | None = None, columns: slice = ALL_COLUMNS) -> FrozenStats:
        """Begin a copy-on-write snapshot of the stats. Only these rows and columns are valid, and take memory."""
        copy = FrozenStats(self, self._copies.remove, rows, columns)
        self._copies.append(copy)
        return copy

    def pack(self) -> NDArray[np.int64]:
        """Remove the rows of deleted series. Return the new row of each old one, or -1 for deleted series."""
        for copy in tuple(self._copies):
            copy.copy_all()
        kept = np.flatnonzero(self.array[KIND, : self.count] != DELETED)
        moved = np.full(self.count, -1, np.int64)
        moved[kept] = np.arange(len(kept))
        kept_rows = kept.tolist()
        columns = self.array[:, kept]
        changed = self.changed[kept]
        keys = [self.keys[row] for row in kept_rows]
        extras = [self.extras[row] for row in kept_rows]
        origins = [self.origins[row] for row in kept_rows]
        self.count = 0
        self.deleted_count = 0
        self.load(columns, keys, extras)
        self.origins = origins
        self.changed[: len(kept)] = changed
        return moved

    def _grow(self, rows: int) -> None:
        array = np.empty((len(COLUMNS), rows), np.int64)
        array[:, : self.count] = self.array[:, : self.count]
        self._use(array)
        self.changed = np.append(self.changed, np.zeros(rows - len(self.changed), np.bool_))


class FrozenStats(StatColumns):
    """The columns as they were at one moment. Any thread may read them once all is copied."""

    def __init__(
        self, stats: SeriesStats, leave: Callable[[FrozenStats], None], rows: Rows | None, columns: slice
    ) -> None:
        self._columns = columns
        self.count = stats.count
        self.keys = stats.keys
        self.extras = [NOTHING_ELSE] * stats.count
        self.origins = [b""] * stats.count
        self._head = stats.head.view()
        self._stored_offset = stats.head.stored_offset
        self._stats: SeriesStats | None = stats
        self._leave = leave
        self._waiting = set(range(-(-stats.count >> GROUP_BITS)) if rows is None else groups_of(rows))
        self._use(np.empty((len(COLUMNS), stats.count), np.int64))

    def head_view(self) -> HeadView:
        return self._head

    @property
    def stored_offset(self) -> int:
        return self._stored_offset

    @property
    def is_over(self) -> bool:
        return self._stats is None

    def copy_group(self, group: int) -> None:
        """Copy one group of rows from the live stats, unless it is copied already or not part of this copy."""
        if group in self._waiting and self._stats is not None:
            self._waiting.remove(group)
            begin = group << GROUP_BITS
            end = min((group + 1) << GROUP_BITS, self.count)
            self.array[self._columns, begin:end] = self._stats.array[self._columns, begin:end]
            self.extras[begin:end] = self._stats.extras[begin:end]
            self.origins[begin:end] = self._stats.origins[begin:end]

    def copy_some(self, groups: int = GROUPS_PER_STEP) -> bool:
        """Copy up to `groups` more groups of rows from the live stats. Return True when the copy is complete."""
        for group in sorted(self._waiting)[:groups]:
            self.copy_group(group)
        if not self._waiting:
            self.close()
        return self.is_over

    def copy_all(self) -> None:
        self.copy_some(len(self._waiting))

    def close(self) -> None:
        """Detach the copy from the live stats, complete or not. Idempotent."""
        if self._stats is not None:
            self._stats = None
            self._leave(self)
