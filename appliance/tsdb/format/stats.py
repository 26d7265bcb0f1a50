"""The table `facts`: the stats of 1,024 series in one record.

Golden bytes are in the tests. Big-endian, without padding:

    key        >Q ref of the series >> 10
    value      >BH format, series; for each column >BI codec, size; the columns; >H series with roll-ups,
               each >QQH ref, marked index, widths, each >Qq width, rolled from

A series without a record here has its stats in `heads`: the store was written below feature level 7. Pure functions,
any thread.
"""

from __future__ import annotations

import struct
from collections.abc import Sequence
from functools import lru_cache
from typing import Final

import numpy as np
from numpy.typing import NDArray

from appliance.storage.store import Record
from appliance.tsdb.encoding.columns import pack_column, unpack_column
from appliance.tsdb.encoding.fields import FORMAT, Cursor, decode
from appliance.tsdb.format.ids import encode_id
from appliance.tsdb.series.stats import COLUMNS, NOTHING_IMPORTED, REF, Extra, RollUpProgress
from appliance.util.cached_property import cached_property

GROUP_BITS: Final = 10
"""The lower bits of a series' ref. The series of one record differ only in these."""

_COUNT: Final = struct.Struct(">H")
_COLUMN: Final = struct.Struct(">BI")
_ROLL_UP: Final = struct.Struct(">QQH")
_ROLLED_FROM: Final = struct.Struct(">Qq")

RollUps = dict[int, RollUpProgress]
"""The progress of roll-ups, with the ref of the series as key."""


_IMPORTED: Final = 0
"""The width with which the start and the end of a series' imported windows are stored. No roll-up has it."""


def stored_progress(extra: Extra) -> RollUpProgress | None:
    """Return what a record keeps of a series' roll-ups: their progress, and the span of the imported windows."""
    if not extra.imported:
        return extra.roll_up
    marked_index, rolled_from = extra.roll_up or (0, ())
    edges = (_IMPORTED, extra.imported.start), (_IMPORTED, extra.imported.stop)
    return RollUpProgress(marked_index, (*rolled_from, *edges))


def loaded_progress(stored: RollUpProgress | None) -> tuple[RollUpProgress | None, range]:
    """Undo `stored_progress`."""
    if stored is None or [width for width, _ in stored.rolled_from[-2:]] != [_IMPORTED, _IMPORTED]:
        return stored, NOTHING_IMPORTED
    *rolled_from, (_, start), (_, end) = stored.rolled_from
    progress = RollUpProgress(stored.marked_index, tuple(rolled_from)) if stored.marked_index else None
    return progress, range(start, end)


def stats_record(group: int, columns: NDArray[np.int64], roll_ups: RollUps) -> Record:
    """Encode the stats and the roll-up progress of one group of series as a record of the table `facts`.

    columns: those of tsdb/series/stats.py, for the series of the group.
    """
    packed = [
        _pack_constant(int(column[0]), len(column)) if is_constant else pack_column(column)
        for column, is_constant in zip(columns, (columns == columns[:, :1]).all(axis=1), strict=True)
    ]
    parts = [bytes([FORMAT]), _COUNT.pack(columns.shape[1])]
    parts += [_COLUMN.pack(codec, len(column)) for codec, column in packed]
    parts += [column for _, column in packed]
    parts.append(_COUNT.pack(len(roll_ups)))
    for ref, progress in sorted(roll_ups.items()):
        parts.append(_ROLL_UP.pack(ref, progress.marked_index, len(progress.rolled_from)))
        parts += [_ROLLED_FROM.pack(*rolled) for rolled in progress.rolled_from]
    return "facts", encode_id(group), b"".join(parts)


@lru_cache(maxsize=64)
def _pack_constant(value: int, count: int) -> tuple[int, bytes]:
    """Encode a column of `count` equal values.

    It is cached, because series that are written together have many such.
    """
    return pack_column(np.full(count, value, np.int64))


class StoredStats:
    """The record of a group. Columns and roll-ups are decoded when they are first asked for."""

    def __init__(self, key: bytes, record: bytes) -> None:
        """Parse the record's headers, without decoding its columns. Raises CorruptData, WrittenByNewer."""
        self._key = key
        self._record = record
        self._decoded: dict[int, NDArray[np.int64]] = {}

        def read(cursor: Cursor) -> tuple[int, list[tuple[int, bytes]], bytes]:
            count = cursor.unpack(_COUNT)[0]
            headers = [cursor.unpack(_COLUMN) for _ in COLUMNS]
            return count, [(codec, cursor.take(size)) for codec, size in headers], cursor.rest()

        self.count, self._columns, self._rest = decode("facts", key, record, read)

    @cached_property
    def roll_ups(self) -> RollUps:
        return decode("facts", self._key, bytes([FORMAT]) + self._rest, _read_roll_ups)

    def column(self, index: int) -> NDArray[np.int64]:
        if index not in self._decoded:
            self._decoded[index] = self._decode(index)
        return self._decoded[index]

    def _decode(self, index: int) -> NDArray[np.int64]:
        codec, packed = self._columns[index]

        def read(cursor: Cursor) -> NDArray[np.int64]:
            cursor.rest()
            return unpack_column(codec, self.count, np.dtype(np.int64), packed)

        return decode("facts", self._key, self._record, read)

    def columns(self) -> NDArray[np.int64]:
        return np.array([self._decode(index) for index in range(len(COLUMNS))])

    @property
    def refs(self) -> NDArray[np.int64]:
        return self.column(REF)

    def index_of(self, ref: int) -> int | None:
        """Return the index of a series in the columns, or None if the group does not have it."""
        index = int(self.refs.searchsorted(ref))
        return index if index < self.count and self.refs[index] == ref else None


def _read_roll_ups(cursor: Cursor) -> RollUps:
    found: RollUps = {}
    for _ in range(cursor.unpack(_COUNT)[0]):
        ref, marked_index, width_count = cursor.unpack(_ROLL_UP)
        rolled_from = [cursor.unpack(_ROLLED_FROM) for _ in range(width_count)]
        found[ref] = RollUpProgress(marked_index, tuple((width, time) for width, time in rolled_from))
    return found


def bounds_of(refs: NDArray[np.int64], groups: Sequence[int]) -> list[tuple[int, int]]:
    """Return where the series of each group begin and end in ascending refs."""
    edges = np.array([[group << GROUP_BITS, (group + 1) << GROUP_BITS] for group in groups], np.int64)
    return [(int(begin), int(end)) for begin, end in np.searchsorted(refs, edges.reshape(-1, 2))]
