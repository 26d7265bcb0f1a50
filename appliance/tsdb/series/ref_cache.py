"""Cache of the series lists in writes by ref. It keeps the rows for the next write with the same list.

Invariant: a cached list names existing series, each once, with the right kind. Code that deletes a series or moves
rows calls `forget`. The cache changes no result, because another node may not have the list. Loop thread only.
"""

from __future__ import annotations

from typing import Final, NamedTuple

import numpy as np

from appliance.errors import InvalidArgument, SeriesGone
from appliance.limits import MIB
from appliance.tsdb.encoding.series_keys import SeriesKey
from appliance.tsdb.head import Rows
from appliance.tsdb.series.fingerprints import list_checksum
from appliance.tsdb.series.ref_writes import TypedRefs, decode_series
from appliance.tsdb.series.stats import DELETED, FLOAT_KIND, KIND, NO_KIND, SeriesStats
from appliance.util.bounded_cache import BoundedCache

LISTS_BYTES_MAX: Final = 16 * MIB

_LIST_OVERHEAD: Final = 500


class Watched(NamedTuple):
    """The rows of watched series, each with the slot of its instance (state/alarms/bounds.py)."""

    rows: Rows
    slots: Rows


_NOTHING_WATCHED: Final = Watched(np.empty(0, np.intp), np.empty(0, np.intp))


class SeriesList:
    """The series of one write by ref. `rows` holds their rows in the order of the list."""

    __slots__ = ("_checksum", "_stats", "kinds", "rows", "size_bytes", "watched", "watched_version", "where")

    def __init__(self, stats: SeriesStats, rows: Rows, kinds: bytes, size_bytes: int) -> None:
        """Make a list. kinds: one byte for each series, 1 for integers."""
        self._stats = stats
        self.rows = rows
        self.kinds = kinds
        self.where: Rows | slice = slice(int(rows[0]), int(rows[-1]) + 1) if _is_run(rows) else rows
        """The same rows as an array index. Series that were created together have adjacent rows."""

        self.size_bytes = size_bytes
        self._checksum: int | None = None
        self.watched = _NOTHING_WATCHED
        """The alarm instances of the series, as of watched_version."""

        self.watched_version = -1

    def keys(self) -> list[SeriesKey]:
        keys = self._stats.keys
        return [keys[row] for row in self.rows.tolist()]

    @property
    def checksum(self) -> int:
        """The checksum over names and kinds: see fingerprints.py."""
        if self._checksum is None:
            self._checksum = list_checksum(self.keys(), self.kinds)
        return self._checksum


class SeriesLists:
    def __init__(self, stats: SeriesStats) -> None:
        self._stats = stats
        self._lists: BoundedCache[tuple[bytes, int], SeriesList] = BoundedCache(LISTS_BYTES_MAX)
        """The lists by their bytes and length, because an even list of any length has the same bytes."""

        self.generation = object()
        """An object that each call of `forget` replaces."""

    def find(self, packed: bytes, count: int) -> SeriesList:
        """Return a list. packed: WriteListed.series. Raises SeriesGone, InvalidArgument."""
        found = self._lists.get((packed, count))
        if found is None:
            found = self._read(packed, count)
            self._lists.put((packed, count), found, found.size_bytes)
        return found

    def row_of(self, typed_ref: int) -> int:
        """Return the row of a series. Raises SeriesGone, InvalidArgument."""
        row = self._stats.row_of(typed_ref >> 1)
        if row is None or (kind := self._stats.kind[row]) == DELETED:
            raise _gone(typed_ref >> 1)
        if kind == NO_KIND or kind - FLOAT_KIND != typed_ref & 1:
            raise _mismatch()
        return row

    def forget(self) -> None:
        """Forget all lists, because rows or series have changed."""
        self._lists.clear()
        self.generation = object()

    def _read(self, packed: bytes, count: int) -> SeriesList:
        typed_refs = decode_series(packed, count)
        rows = rows_of(self._stats, typed_refs)
        return SeriesList(
            self._stats,
            rows,
            (typed_refs & 1).astype(np.uint8).tobytes(),
            _LIST_OVERHEAD + len(packed) + 9 * count,
        )


def _is_run(rows: Rows) -> bool:
    return bool(rows[-1] - rows[0] == len(rows) - 1 and (np.diff(rows) == 1).all())


def has_repeats(rows: Rows) -> bool:
    ordered = np.sort(rows)
    return bool((ordered[1:] == ordered[:-1]).any())


def rows_of(stats: SeriesStats, typed_refs: TypedRefs) -> Rows:
    """Return the rows of series. Raises SeriesGone, InvalidArgument."""
    refs = typed_refs >> 1
    rows, is_known = stats.rows_of(refs)
    if not is_known.all():
        raise _gone(int(refs[0]))
    kinds = stats.array[KIND][rows]
    if (kinds == DELETED).any():
        raise _gone(int(refs[0]))
    if (kinds != FLOAT_KIND + (typed_refs & 1)).any():
        raise _mismatch()
    if has_repeats(rows):
        raise InvalidArgument("series", "one of them is listed twice; nothing was written")
    return rows


def _gone(ref: int) -> SeriesGone:
    return SeriesGone(f"series number {ref} or one beside it was deleted: nothing was written")


def _mismatch() -> InvalidArgument:
    return InvalidArgument("series", "one of them holds another kind of number; nothing was written")
