"""The records that can still be read in a damaged store, as a StoreReader.

Invariant: it shows the records of the tree, and only on request stale or new ones. They need not fit together.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing
from pathlib import Path
from typing import Self

from appliance.model import Position
from appliance.storage.batch import LOG_START
from appliance.storage.lmdb_files import DATA_FILE
from appliance.storage.lmdb_store import CURRENT_FILE, POSITION_KEY, decode_position, stores_in
from appliance.storage.records import decode_record
from appliance.storage.remains.lmdb_pages import (
    ALL_KEYS,
    KEYS_STOP,
    KeyRange,
    LmdbPages,
    Location,
    UnreliableFile,
)
from appliance.storage.store import TABLE_BYTES, Record, all_records, full_key, prefix_stop


class StoreRemains:
    def __init__(self, directory: Path, *, only: bytes = b"") -> None:
        """Collect the readable records of a store's directory. only: a prefix of the full keys to read.

        Raises DataDirectoryRefused.
        """
        self._pages = LmdbPages(directory / DATA_FILE, prefixes=(only, POSITION_KEY))
        self._records: dict[bytes, Location | bytes] = dict(self._pages.records)
        self._keys = sorted(self._records)
        self.page_bytes = self._pages.page_bytes
        self.lost = self._pages.lost
        self.has_stale = False
        own = self._pages.records.get(POSITION_KEY)
        self.position = self._stale_position() if own is None else decode_position(self._pages.record(own))
        """The position of the checkpoint. If its record is lost, that of an earlier one."""

        is_used = bool(self._records) or self.position != LOG_START
        if own is None and is_used and not (self.lost and self._pages.is_newest):
            # The position is that of a lost commit, or an install never ended. The log cannot say what is missing.
            self.lost = [ALL_KEYS]

    @classmethod
    def of_data_directory(cls, path: Path, *, only: bytes = b"") -> StoreRemains:
        """Read the store that CURRENT names. If it names none, read the one with the latest checkpoint."""
        stores = stores_in(path)
        with closing(UnreliableFile(path / CURRENT_FILE)) as current:
            name = current.read(0, current.size_bytes).strip()
        named = [one for one in stores if one.name.encode() == name]
        found = sorted(
            (cls(one, only=only) for one in named or stores or [path]), key=lambda one: one.position.index
        )
        for other in found[:-1]:
            other.close()
        return found[-1]

    def assume_later_commit(self) -> None:
        """Count every key as lost, if stale pages show a later checkpoint than the tree's."""
        if self._stale_position().index > self.position.index:
            self.lost = [ALL_KEYS]

    def lost_in(self, table: str, start: bytes = b"", stop: bytes | None = None) -> list[KeyRange]:
        """Return the ranges within a table's keys [start, stop) in which records may be missing."""
        wanted = _range_of(table, start, stop)
        return [
            KeyRange(
                max(keys.start, wanted.start)[1:],
                keys.stop[1:] if keys.stop < wanted.stop else KEYS_STOP if stop is None else stop,
            )
            for keys in self.lost
            if keys.meets(wanted)
        ]

    def has_lost(self, table: str, key: bytes) -> bool:
        return full_key(table, key) not in self._records and bool(self.lost_in(table, key, key + b"\0"))

    def put(self, records: Iterable[Record]) -> None:
        """Add or override records in memory, so that reads return them. The file is not changed."""
        self._records.update([(full_key(table, key), value) for table, key, value in records])
        self._keys = sorted(self._records)

    def restore_stale(self, table: str, recency: Callable[[bytes], int]) -> None:
        """Replace each lost record of a table by the old version in a free page with the highest `recency`.

        That may bring a deleted record back.
        """
        if not self.lost_in(table):
            return
        for key, locations in self._pages.stale.items():
            if key.startswith(TABLE_BYTES[table]) and self.lost_in(table, key[1:], key[1:] + b"\0"):
                # After a lost commit, the tree's own version may be the older one.
                versions = [*locations, *filter(None, [self._pages.records.get(key)])]
                self._records[key] = max((recency(self._value(key, one)), one) for one in versions)[1]
                self.has_stale = True
        self._keys = sorted(self._records)

    def _stale_position(self) -> Position:
        found = [decode_position(self._pages.record(one)) for one in self._pages.stale.get(POSITION_KEY, ())]
        return max(found, key=lambda position: position.index, default=LOG_START)

    def _value(self, key: bytes, found: Location | bytes) -> bytes:
        """Return a record's verified value. Raises CorruptData if it can no longer be read from the disk."""
        if isinstance(found, bytes):
            return found
        return bytes(decode_record(key, self._pages.record(found), where=f"store {key.hex()}"))

    # StoreReader

    def get(self, table: str, key: bytes) -> bytes | None:
        stored = full_key(table, key)
        found = self._records.get(stored)
        return None if found is None else self._value(stored, found)

    def scan(
        self, table: str, start: bytes = b"", stop: bytes | None = None
    ) -> Iterator[tuple[bytes, bytes]]:
        return ((key[1:], self._value(key, self._records[key])) for key in self._keys_in(table, start, stop))

    def scan_scattered(self, table: str, start: bytes, stop: bytes) -> Iterator[tuple[bytes, bytes]]:
        return self.scan(table, start, stop)

    def keys(self, table: str, start: bytes = b"", stop: bytes | None = None) -> Iterator[bytes]:
        return (key[1:] for key in self._keys_in(table, start, stop))

    def _keys_in(self, table: str, start: bytes, stop: bytes | None) -> Iterator[bytes]:
        keys = self._keys
        begin, end = (bisect_left(keys, bound) for bound in _range_of(table, start, stop))
        return (keys[index] for index in range(begin, end))

    def records(self) -> Iterator[Record]:
        return all_records(self)

    def close(self) -> None:
        self._pages.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


def _range_of(table: str, start: bytes, stop: bytes | None) -> KeyRange:
    prefix = TABLE_BYTES[table]
    return KeyRange(prefix + start, (prefix_stop(prefix) or KEYS_STOP) if stop is None else prefix + stop)
