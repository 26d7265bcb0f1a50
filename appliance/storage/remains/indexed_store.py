"""A StoreReader over records that lie anywhere in a file, and a temporary store of that kind."""

from __future__ import annotations

import heapq
import os
import tempfile
from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Self

from appliance.model import Position
from appliance.storage.records import decode_record, encode_record
from appliance.storage.remains.index import Location, RecordIndex
from appliance.storage.remains.lmdb_pages import KEYS_STOP, KeyRange
from appliance.storage.store import TABLE_BYTES, Record, all_records, full_key, prefix_stop


class IndexedStore:
    def __init__(self, index: RecordIndex, read: Callable[[Location], bytes], position: Position) -> None:
        self._index = index
        self._read = read
        self.position = position
        self._overrides: dict[bytes, bytes] = {}
        self._override_keys: list[bytes] = []

    def put(self, records: Iterable[Record]) -> None:
        """Add or override records in memory, so that reads return them. The file is not changed."""
        self._overrides.update([(full_key(table, key), value) for table, key, value in records])
        self._override_keys = sorted(self._overrides)

    def get(self, table: str, key: bytes) -> bytes | None:
        stored = full_key(table, key)
        found = self._find(stored)
        return None if found is None else self._value(stored, found)

    def scan(
        self, table: str, start: bytes = b"", stop: bytes | None = None
    ) -> Iterator[tuple[bytes, bytes]]:
        return ((key[1:], self._value(key, found)) for key, found in self._find_all(table, start, stop))

    def scan_scattered(self, table: str, start: bytes, stop: bytes) -> Iterator[tuple[bytes, bytes]]:
        return self.scan(table, start, stop)

    def keys(self, table: str, start: bytes = b"", stop: bytes | None = None) -> Iterator[bytes]:
        return (key[1:] for key, _ in self._find_all(table, start, stop))

    def records(self) -> Iterator[Record]:
        return all_records(self)

    def close(self) -> None:
        """Do nothing: the file belongs to the caller."""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _find(self, key: bytes) -> Location | bytes | None:
        return self._overrides[key] if key in self._overrides else self._index.get(key)

    def _find_all(
        self, table: str, start: bytes, stop: bytes | None
    ) -> Iterable[tuple[bytes, Location | bytes]]:
        wanted = range_of(table, start, stop)
        begin, end = (bisect_left(self._override_keys, bound) for bound in wanted)
        in_memory = ((key, self._overrides[key]) for key in self._override_keys[begin:end])
        in_file = (pair for pair in self._index.between(*wanted) if pair[0] not in self._overrides)
        return heapq.merge(in_memory, in_file)

    def _value(self, key: bytes, found: Location | bytes) -> bytes:
        """Return a record's verified value. Raises CorruptData if it can no longer be read from the disk."""
        if isinstance(found, bytes):
            return found
        return bytes(decode_record(key, self._read(found), where=f"store {key.hex()}"))


def range_of(table: str, start: bytes = b"", stop: bytes | None = None) -> KeyRange:
    """Return the full keys of a table's keys [start, stop)."""
    prefix = TABLE_BYTES[table]
    return KeyRange(prefix + start, (prefix_stop(prefix) or KEYS_STOP) if stop is None else prefix + stop)


@contextmanager
def temporary_store(
    records: Iterable[Record], position: Position, scratch: Path | None
) -> Iterator[IndexedStore]:
    """Write records in any order to a nameless file, and yield their reader. Of two with one key, the later counts.

    scratch: its folder, or None for the system's. Raises OSError, StorageFailed.
    """
    index = RecordIndex(scratch)
    with tempfile.TemporaryFile(prefix=".salvage-", dir=scratch) as file:
        offset = 0
        for table, key, value in records:
            stored = full_key(table, key)
            size_bytes = file.write(encode_record(stored, value))
            index[stored] = Location(offset, size_bytes)
            offset += size_bytes
        file.flush()
        yield IndexedStore(index, lambda at: os.pread(file.fileno(), at.size_bytes, at.offset), position)
