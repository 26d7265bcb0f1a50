"""Keeps nodes away from a data directory while its remains are read, without a write to it."""

from __future__ import annotations

import fcntl
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from appliance.errors import DataDirectoryRefused
from appliance.storage.directory import JOURNAL_DIRECTORY, LOCK_FILE
from appliance.storage.lmdb_store import stores_in


@contextmanager
def held_for_reading(path: Path) -> Iterator[None]:
    """Hold the directory's lock. Raises DataDirectoryRefused if a node runs on it, or it is not a node's."""
    try:
        has_data = bool(stores_in(path)) or (path / JOURNAL_DIRECTORY).exists()
    except OSError as error:
        raise DataDirectoryRefused(
            f"{path} cannot be read: {error.strerror}; name the node's data directory with --data, and use sudo"
        ) from error
    if not has_data:
        raise DataDirectoryRefused(f"{path} holds no node: name the node's data directory with --data")
    with ExitStack() as stack:
        # A lock file that is missing or unreadable has no holder.
        with suppress(OSError):
            lock = stack.enter_context((path / LOCK_FILE).open("rb"))
            try:
                fcntl.flock(lock, fcntl.LOCK_SH | fcntl.LOCK_NB)
            except BlockingIOError as error:
                raise DataDirectoryRefused(
                    f"{path} is in use: nothing was read; stop its node first (`sudo systemctl stop raftberry`)"
                ) from error
        yield
