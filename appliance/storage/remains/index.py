"""Sorted maps from keys to the locations of their records, which need not fit into memory.

A store of 40 GB has five million keys. They are kept in SQLite, which works on any USB stick, as LMDB does not.
Any thread, one at a time.
"""

from __future__ import annotations

import sqlite3
import tempfile
import weakref
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, NamedTuple

from appliance.errors import StorageFailed
from appliance.storage.files import file_errors


class Location(NamedTuple):
    """The bytes of a record in the file."""

    offset: int
    size_bytes: int


class _Table:
    """A table of locations, in a nameless file in the folder `scratch`, or without one in memory.

    It ends with its last reference. Every use may raise StorageFailed.

    A node that reads its own remains passes no folder, since its disk may be failing.
    """

    def __init__(self, scratch: Path | None, primary_key: str) -> None:
        self._scratch = scratch
        if scratch is None:
            self._open(":memory:", primary_key)
            return
        with (
            file_errors(f"making a temporary file in {scratch}"),
            tempfile.NamedTemporaryFile(prefix=".salvage-", dir=scratch) as file,
        ):
            # Some network shares have no locks.
            self._open(f"{Path(file.name).as_uri()}?nolock=1", primary_key)

    def _open(self, uri: str, primary_key: str) -> None:
        self._connection = sqlite3.connect(uri, uri=True, isolation_level=None, check_same_thread=False)
        weakref.finalize(self, self._connection.close)
        self.run("PRAGMA journal_mode = OFF")
        # It is never committed, so SQLite writes only the pages that leave its cache of 2 MB.
        self.run("BEGIN")
        self.run(f"CREATE TABLE locations (key, offset, size, PRIMARY KEY ({primary_key})) WITHOUT ROWID")

    def run(self, statement: str, *values: object) -> list[Any]:
        return list(self.rows(statement, *values))

    def rows(self, statement: str, *values: object) -> Iterator[Any]:
        try:
            yield from iter(self._connection.execute(statement, values).fetchone, None)
        except sqlite3.DatabaseError as error:
            raise StorageFailed(
                f"the temporary index in {self._scratch or 'memory'} failed: {error}; check the free space there"
            ) from error


class RecordIndex(Mapping[bytes, Location]):
    """One location for each key."""

    def __init__(self, scratch: Path | None) -> None:
        self._table = _Table(scratch, "key")

    def __setitem__(self, key: bytes, location: Location) -> None:
        self._table.run("REPLACE INTO locations VALUES (?, ?, ?)", key, *location)

    def __getitem__(self, key: bytes) -> Location:
        rows = self._table.run("SELECT offset, size FROM locations WHERE key = ?", key)
        if not rows:
            raise KeyError(key)
        return Location(*rows[0])

    def __iter__(self) -> Iterator[bytes]:
        return (key for (key,) in self._table.rows("SELECT key FROM locations ORDER BY key"))

    def __len__(self) -> int:
        return int(self._table.run("SELECT count(*) FROM locations")[0][0])

    def between(self, start: bytes, stop: bytes) -> Iterator[tuple[bytes, Location]]:
        rows = self._table.rows(
            "SELECT * FROM locations WHERE key >= ? AND key < ? ORDER BY key", start, stop
        )
        return ((key, Location(offset, size_bytes)) for key, offset, size_bytes in rows)


class VersionIndex(Mapping[bytes, list[Location]]):
    """The locations of all versions of each key."""

    def __init__(self, scratch: Path | None) -> None:
        self._table = _Table(scratch, "key, offset")

    def add(self, key: bytes, location: Location) -> None:
        self._table.run("REPLACE INTO locations VALUES (?, ?, ?)", key, *location)

    def __getitem__(self, key: bytes) -> list[Location]:
        rows = self._table.run("SELECT offset, size FROM locations WHERE key = ? ORDER BY offset", key)
        if not rows:
            raise KeyError(key)
        return [Location(*row) for row in rows]

    def __iter__(self) -> Iterator[bytes]:
        return (key for (key,) in self._table.rows("SELECT DISTINCT key FROM locations ORDER BY key"))

    def __len__(self) -> int:
        return sum(1 for _ in self)

    def keys_descending(self, start: bytes, stop: bytes) -> Iterator[bytes]:
        statement = "SELECT DISTINCT key FROM locations WHERE key >= ? AND key < ? ORDER BY key DESC"
        return (key for (key,) in self._table.rows(statement, start, stop))
