"""Copies the journal to a new file. LMDB cannot shrink a file, change its page size, or delete from a damaged page.

Invariant: the old file stays complete until the new one, with the same records, is durable and takes its name. Only the
thread that commits to the journal makes a copy.
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterable, Iterator
from contextlib import closing, suppress
from pathlib import Path
from typing import Final

import lmdb

from appliance.errors import StorageFailed
from appliance.limits import MIB, PAGE_BYTES
from appliance.storage.files import file_errors, remove, sync_directory
from appliance.storage.lmdb_environment import (
    create_environment,
    lmdb_errors,
    open_environment,
    page_bytes_of,
    write_transaction,
)
from appliance.storage.lmdb_files import DATA_FILE, FileCheck
from appliance.storage.lmdb_maps import free_address_bytes
from appliance.util.units import format_mib

_COPY_DIRECTORY: Final = "renewed"
_TRANSACTION_BYTES: Final = 4 * MIB
"""The amount that one transaction copies. It bounds the dirty pages in memory."""

FREE_BYTES_MIN: Final = 64 * MIB
"""The space that a copy leaves to a running node, whose commits must not fail."""


class JournalCopy:
    """A new file beside the journal's, which is filled in portions. Its methods raise StorageFailed."""

    def __init__(self, directory: Path, *, map_bytes: int) -> None:
        self.map_bytes = map_bytes
        self._directory = directory
        self._folder = directory / _COPY_DIRECTORY
        remove(self._folder)
        self._target = create_environment(self._folder, map_bytes=map_bytes)

    def add(self, records: Iterable[tuple[bytes, bytes]]) -> None:
        """Commit records whose keys rise, and follow all earlier ones."""
        with lmdb_errors(f"copying to {self._folder}"), write_transaction(self._target) as transaction:
            for key, value in records:
                if not transaction.put(key, value, append=True):
                    raise StorageFailed(f"copying to {self._folder}: the key {key.hex()} is out of order")

    def replace_original(self) -> None:
        self._target.close()
        with file_errors(f"renewing {self._directory}"):
            os.replace(self._folder / DATA_FILE, self._directory / DATA_FILE)
        sync_directory(self._directory)

    def close(self) -> None:
        """Delete the copy, unless it has replaced the original."""
        self._target.close()
        remove(self._folder)


def require_room(directory: Path, size_bytes: int, *, map_bytes: int) -> None:
    """Raise StorageFailed unless a running node can spare so much of its disk, and such a map, for a copy."""
    with file_errors(f"measuring {directory}"):
        free_bytes = shutil.disk_usage(directory).free
    if free_bytes < size_bytes + FREE_BYTES_MIN:
        raise StorageFailed(f"the disk has only {format_mib(free_bytes)} free")
    # The journal would keep a smaller map until the next start, and the next long log would fill it.
    if free_address_bytes() < map_bytes:
        raise StorageFailed("the process has too few addresses to map a new one")


def open_with_usual_pages(
    directory: Path, *, map_bytes: int, check: FileCheck | None = None
) -> lmdb.Environment:
    """Open an environment. If its pages are not PAGE_BYTES large, first replace it by a copy with such pages.

    If the copy fails, as on a full disk, the old file is used.
    """
    # This also makes the rename durable, if the last process was killed before it could sync that.
    remove(directory / _COPY_DIRECTORY)
    environment = open_environment(directory, map_bytes=map_bytes, check=check)
    if page_bytes_of(environment) == PAGE_BYTES:
        return environment
    # The old pages only cost speed and wear; `doctor` reports them.
    with (
        closing(environment),
        suppress(StorageFailed),
        lmdb_errors("journal"),
        environment.begin() as reading,
    ):
        replace_data_file(directory, iter(reading.cursor()), map_bytes=map_bytes)
    # This raises if it was the sync after the rename that failed.
    sync_directory(directory)
    return open_environment(directory, map_bytes=map_bytes)


def replace_data_file(directory: Path, records: Iterator[tuple[bytes, bytes]], *, map_bytes: int) -> None:
    """Replace an environment's file by one with these records, which are sorted. Raises StorageFailed."""
    with closing(JournalCopy(directory, map_bytes=map_bytes)) as copy:
        while portion := _next_portion(records):
            copy.add(portion)
        copy.replace_original()


def _next_portion(records: Iterator[tuple[bytes, bytes]]) -> list[tuple[bytes, bytes]]:
    portion = []
    size_bytes = 0
    for key, value in records:
        portion.append((key, value))
        size_bytes += len(key) + len(value)
        if size_bytes >= _TRANSACTION_BYTES:
            break
    return portion
