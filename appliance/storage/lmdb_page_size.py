"""Copies a small environment to a new file, because LMDB neither changes a file's page size nor shrinks it.

Invariant: the old file stays complete until the new one, with the same records, is durable and takes its name. Called
when the journal is opened, before any thread exists.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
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

_COPY_DIRECTORY: Final = "renewed"
_TRANSACTION_BYTES: Final = 4 * MIB
"""The amount that one transaction copies. It bounds the dirty pages in memory."""


def open_with_usual_pages(
    directory: Path, *, map_bytes: int, check: FileCheck | None = None
) -> lmdb.Environment:
    """Open an environment. If its pages are not PAGE_BYTES large, first replace it by a copy with such pages.

    If the copy fails, as on a full disk, the old file is used.
    """
    remove(directory / _COPY_DIRECTORY)
    environment = open_environment(directory, map_bytes=map_bytes, check=check)
    if page_bytes_of(environment) == PAGE_BYTES:
        return environment
    # The old pages only cost speed and wear; `doctor` reports them.
    return rewritten(environment, map_bytes=map_bytes)


def rewritten(environment: lmdb.Environment, *, map_bytes: int, first_key: bytes = b"") -> lmdb.Environment:
    """Close an environment, replace its file by a copy of the records from `first_key` on, and open that.

    If the copy fails, the old file is opened again.
    """
    directory = Path(environment.path())
    with (
        closing(environment),
        suppress(StorageFailed),
        lmdb_errors("journal"),
        environment.begin() as reading,
    ):
        cursor = reading.cursor()
        cursor.set_range(first_key)
        replace_data_file(directory, iter(cursor), map_bytes=map_bytes)
    # This raises if it was the sync after the rename that failed.
    sync_directory(directory)
    return open_environment(directory, map_bytes=map_bytes)


def replace_data_file(directory: Path, records: Iterator[tuple[bytes, bytes]], *, map_bytes: int) -> None:
    """Replace an environment's file by one with these records, which are sorted. Raises StorageFailed."""
    copy = directory / _COPY_DIRECTORY
    try:
        with (
            closing(create_environment(copy, map_bytes=map_bytes)) as target,
            lmdb_errors(f"copying to {copy}"),
        ):
            while portion := _next_portion(records):
                with write_transaction(target) as transaction:
                    for key, value in portion:
                        transaction.put(key, value, append=True)
        with file_errors(f"renewing {directory}"):
            os.replace(copy / DATA_FILE, directory / DATA_FILE)
        sync_directory(directory)
    finally:
        remove(copy)


def _next_portion(records: Iterator[tuple[bytes, bytes]]) -> list[tuple[bytes, bytes]]:
    portion = []
    size_bytes = 0
    for key, value in records:
        portion.append((key, value))
        size_bytes += len(key) + len(value)
        if size_bytes >= _TRANSACTION_BYTES:
            break
    return portion
