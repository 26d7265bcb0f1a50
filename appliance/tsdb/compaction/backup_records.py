"""The records of a store as a backup holds them: without the texts that the owner has deleted.

A store has those in two places. Under a tombstone, they wait for reclaim.py, which never runs on a stopped node. In row
groups, they wait for a compaction, also after that purge: a short text is its own id.

Invariant: the records are a sound store with the same readings. The store itself is not written. Any thread.

Deleted numbers travel with their tombstones, since they may fill gigabytes.
"""

from __future__ import annotations

import heapq
from collections.abc import Iterator
from itertools import groupby
from typing import Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from appliance.limits import MIB
from appliance.storage.store import TABLE_BYTES, TABLES, Record, StoreReader
from appliance.tsdb.compaction.reclaim import is_delete, purge_at_once
from appliance.tsdb.encoding.kinds import TEXT_KIND
from appliance.tsdb.format.ids import decode_id, encode_id
from appliance.tsdb.format.row_groups import (
    decode_row_group,
    encode_row_group,
    has_text,
    key_with_last,
    refs_in,
)
from appliance.tsdb.format.segments import counts_for, read_segments, segment_of
from appliance.tsdb.format.stats import StoredStats, stats_record
from appliance.tsdb.format.tombstones import Tombstone, store_tombstones
from appliance.tsdb.query.reader import StoredReadings
from appliance.tsdb.series.stats import COMPACTED_INDEX, KIND, REF

CACHED_BYTES_MAX: Final = 32 * MIB
"""The memory for the changes of purged series. Those of further series are computed again for each table."""

_CHANGE_BYTES: Final = 200
"""The memory of a change without its value."""

_Change = tuple[str, bytes, bytes | None]
"""Table, key and new value of a record. None deletes it."""


def backup_records(reader: StoreReader) -> Iterator[Record]:
    """Yield the records of `StoreReader.records` without deleted texts, in the same order. Raises CorruptData."""
    purged = _PurgedStore(reader)
    # Of equal keys, `merge` yields the change first.
    for _, versions in groupby(heapq.merge(purged.changes(), reader.records(), key=_order), _order):
        table, key, value = next(versions)
        if value is None:
            continue
        if table == "sheets" and has_text(value):
            yield from purged.row_group(key, value)
        elif table != "summaries" or not purged.is_summary_outdated(key):
            yield table, key, value


def _order(change: _Change) -> tuple[bytes, bytes]:
    return TABLE_BYTES[change[0]], change[1]


def _sorted_changes(puts: list[Record], deletes: list[tuple[str, bytes]]) -> list[_Change]:
    """Return the effect of a transaction, in which puts follow deletes."""
    values: dict[tuple[str, bytes], bytes | None] = dict.fromkeys(deletes)
    values.update(((table, key), value) for table, key, value in puts)
    return sorted(((table, key, value) for (table, key), value in values.items()), key=_order)


class _PurgedSeries(NamedTuple):
    """A series with deleted texts. column: its stored stats. tables: those that its purge changes."""

    column: NDArray[np.int64]
    tombstones: list[Tombstone]
    tables: set[str]
    cached: list[_Change] | None


class _PurgedStore:
    """A store as it would be after the purge of all deleted texts."""

    def __init__(self, reader: StoreReader) -> None:
        self._reader = reader
        self._store = StoredReadings(reader)
        self._segments = read_segments(reader)
        self._series: dict[bytes, _PurgedSeries] = {}
        """By the prefix of their keys, in ascending order."""

        self._cached_bytes = 0
        self._group_changes: list[_Change] = []
        groups = [self._purge_group(*pair)[[REF, KIND, COMPACTED_INDEX]] for pair in reader.scan("facts")]
        self._refs, self._kinds, self._compacted_indexes = np.hstack([np.empty((3, 0), np.int64), *groups])

    def _purge_group(self, key: bytes, record: bytes) -> NDArray[np.int64]:
        """Purge the series of one record of stats, and return its new columns."""
        group = decode_id("facts", key)
        stats = StoredStats(key, record)
        columns = stats.columns()
        by_ref = self._store.tombstones.group(group).by_ref()
        kept = {}
        for ref, tombstones in by_ref.items():
            column = columns[:, stats.index_of(ref)]
            if column[KIND] == TEXT_KIND and any(is_delete(tombstone, column) for tombstone in tombstones):
                self._add_series(column, tombstones)
            else:
                kept[ref] = tombstones
        if len(kept) < len(by_ref):
            puts = [stats_record(group, columns, stats.roll_ups)]
            deletes: list[tuple[str, bytes]] = []
            store_tombstones(group, kept, puts, deletes)
            self._group_changes += _sorted_changes(puts, deletes)
        return columns

    def _add_series(self, column: NDArray[np.int64], tombstones: list[Tombstone]) -> None:
        """Purge a series, and update its stats in `column`."""
        stored = column.copy()
        changes = self._purge(column, tombstones)
        size_bytes = sum(_CHANGE_BYTES + len(value or b"") for _, _, value in changes)
        fits = self._cached_bytes + size_bytes <= CACHED_BYTES_MAX
        if fits:
            self._cached_bytes += size_bytes
        tables = {table for table, _, _ in changes}
        self._series[encode_id(int(column[REF]))] = _PurgedSeries(
            stored, tombstones, tables, changes if fits else None
        )

    def _purge(self, column: NDArray[np.int64], tombstones: list[Tombstone]) -> list[_Change]:
        written = purge_at_once(self._reader, self._store, self._segments, column, tombstones)
        return [
            change for change in _sorted_changes(written.puts, written.deletes) if change[0] != "summaries"
        ]

    def changes(self) -> Iterator[_Change]:
        """Yield all changes in the order of the store's records."""
        for table in TABLES:
            yield from (change for change in self._group_changes if change[0] == table)
            for series in self._series.values():
                if table in series.tables:
                    changes = series.cached or self._purge(series.column.copy(), series.tombstones)
                    yield from (change for change in changes if change[0] == table)

    def is_summary_outdated(self, key: bytes) -> bool:
        """Return whether a summary is of a purged series. A restored node computes those again."""
        return key[: len(encode_id(0))] in self._series

    def row_group(self, key: bytes, record: bytes) -> Iterator[Record]:
        """Yield a row group with only the series that are read from it, unless none is."""
        refs = refs_in(key, record)
        rows = self._rows_read_from(key, refs)
        if len(rows) == len(refs):
            yield "sheets", key, record
        elif len(rows):
            kept_refs = self._refs[rows]
            readings = decode_row_group(key, record)
            readings = readings.select(np.isin(readings.refs, kept_refs))
            is_text = np.isin(readings.refs, kept_refs[self._kinds[rows] == TEXT_KIND])
            yield (
                "sheets",
                key_with_last(key, int(kept_refs[-1])),
                encode_row_group(readings, is_text=is_text),
            )

    def _rows_read_from(self, key: bytes, refs: NDArray[np.int64]) -> NDArray[np.intp]:
        """Return the indexes in `_refs` of those series of a row group that exist, and were not moved out of it."""
        segment_key = segment_of(key).key
        segment = next((segment for segment in self._segments if segment.key == segment_key), None)
        if segment is None:
            return np.empty(0, np.intp)  # Its checkpoint has not ended.
        rows: NDArray[np.intp] = self._refs.searchsorted(refs)
        rows = rows[rows < self._refs.searchsorted(refs, side="right")]
        return rows[counts_for(self._segments, segment, self._refs[rows], self._compacted_indexes[rows])]
