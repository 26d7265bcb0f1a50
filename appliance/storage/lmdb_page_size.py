"""Copies a small environment to pages of the usual size, because LMDB never changes a file's page size.

Invariant: the old file stays complete until the new one, with the same records, is durable and takes its name. Called
when the journal is opened, before any thread exists.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import closing, suppress
from itertools import islice
from pathlib import Path
from typing import Final

import lmdb

from appliance.errors import StorageFailed
from appliance.limits import PAGE_BYTES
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
_TRANSACTION_RECORDS: Final = 1_000
"""The records that one transaction copies. It bounds the dirty pages in memory."""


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
    with closing(environment), suppress(StorageFailed), environment.begin() as reading:
        replace_data_file(directory, iter(reading.cursor()), map_bytes=map_bytes)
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
            while portion := list(islice(records, _TRANSACTION_RECORDS)):
                with write_transaction(target) as transaction:
                    for key, value in portion:
                        transaction.put(key, value, append=True)
        with file_errors(f"renewing {directory}"):
            os.replace(copy / DATA_FILE, directory / DATA_FILE)
        sync_directory(directory)
    finally:
        remove(copy)
