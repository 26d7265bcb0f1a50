"""A reader of a store as it would be after further batches, which stay in memory.

Invariant: the store is not written, and an overlay never changes. It shows what `Store.commit` would have stored.
"""

from __future__ import annotations

import heapq
from bisect import bisect_left
from collections.abc import Iterator, Mapping
from typing import Self

from appliance.model import Position
from appliance.storage.batch import LOG_START
from appliance.storage.store import TABLES, Record, StoreBatch, StoreReader, all_records


class Overlay:
    """A StoreReader over another one. Closing it closes nothing: the base belongs to the caller."""

    def __init__(
        self,
        base: StoreReader | None,
        position: Position,
        changes: Mapping[tuple[str, bytes], bytes | None],
        deleted_prefixes: Mapping[str, tuple[bytes, ...]],
    ) -> None:
        """Lay changes over `base`.

        changes: values by table and key, None for a deletion. deleted_prefixes: by table.
        """
        self._base = base
        self._position = position
        self._changes = changes
        self._deleted_prefixes = deleted_prefixes
        self._puts: dict[str, list[tuple[bytes, bytes]]] = {}

    @classmethod
    def over(cls, base: StoreReader) -> Overlay:
        return cls(base, base.position, {}, {})

    @classmethod
    def empty(cls) -> Overlay:
        """Return a reader of a store that has no records yet."""
        return cls(None, LOG_START, {}, {})

    def after(self, batch: StoreBatch) -> Overlay:
        """Return a new overlay that shows this one with a batch applied."""
        added: dict[str, list[bytes]] = {table: [] for table in TABLES}
        for table, prefix in batch.delete_prefixes:
            added[table].append(prefix)
        new = {table: tuple(prefixes) for table, prefixes in added.items()}
        changes = {
            (table, key): value
            for (table, key), value in self._changes.items()
            if not key.startswith(new[table])
        }
        changes.update(dict.fromkeys(batch.deletes))
        changes.update(((table, key), bytes(value)) for table, key, value in batch.puts)
        deleted = {table: self._deleted_prefixes.get(table, ()) + new[table] for table in TABLES}
        return Overlay(self._base, batch.position, changes, deleted)

    @property
    def position(self) -> Position:
        return self._position

    def get(self, table: str, key: bytes) -> bytes | None:
        if self._base is not None and self._is_unchanged(table, key):
            return self._base.get(table, key)
        return self._changes.get((table, key))

    def scan(
        self, table: str, start: bytes = b"", stop: bytes | None = None
    ) -> Iterator[tuple[bytes, bytes]]:
        stored = () if self._base is None else self._base.scan(table, start, stop)
        kept = (pair for pair in stored if self._is_unchanged(table, pair[0]))
        puts = self._sorted_puts(table)
        end = len(puts) if stop is None else bisect_left(puts, (stop,))
        return iter(heapq.merge(kept, puts[bisect_left(puts, (start,)) : end]))

    def _sorted_puts(self, table: str) -> list[tuple[bytes, bytes]]:
        """Return a table's new keys and values. They are sorted once, since a caller may scan for each series."""
        if table not in self._puts:
            self._puts[table] = sorted(
                (key, value)
                for (name, key), value in self._changes.items()
                if name == table and value is not None
            )
        return self._puts[table]

    def scan_scattered(self, table: str, start: bytes, stop: bytes) -> Iterator[tuple[bytes, bytes]]:
        return self.scan(table, start, stop)

    def keys(self, table: str, start: bytes = b"", stop: bytes | None = None) -> Iterator[bytes]:
        return (key for key, _ in self.scan(table, start, stop))

    def records(self) -> Iterator[Record]:
        return all_records(self)

    def _is_unchanged(self, table: str, key: bytes) -> bool:
        return (table, key) not in self._changes and not key.startswith(self._deleted_prefixes.get(table, ()))

    def close(self) -> None:
        """Do nothing."""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
