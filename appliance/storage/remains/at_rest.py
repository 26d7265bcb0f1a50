"""Checks that nothing writes to a data directory while its remains are read.

The directory's lock would not do: a node in quarantine holds it and writes nothing, and in a container it cannot be
stopped for a command.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from appliance.errors import CorruptData, DataDirectoryRefused
from appliance.storage.directory import JOURNAL_DIRECTORY
from appliance.storage.lmdb_files import DATA_FILE
from appliance.storage.lmdb_store import stores_in
from appliance.storage.replacement import pending_replacement
from appliance.storage.ring_file import RING_FILE


@contextmanager
def at_rest(path: Path) -> Iterator[None]:
    """Raise DataDirectoryRefused if a data directory's journal or store change during the `with` block.

    It also raises if the directory holds no node.
    """
    if pending_replacement(path):
        raise DataDirectoryRefused(
            f"a restore in {path} was interrupted: start its node, or omit --salvage. Either finishes it"
        )
    before = _versions(path)
    if not before:
        raise DataDirectoryRefused(f"{path} holds no node: name the node's data directory with --data")
    try:
        yield
    except CorruptData:
        _check_unchanged(path, before)
        raise
    _check_unchanged(path, before)


def _check_unchanged(path: Path, before: dict[Path, tuple[int, int]]) -> None:
    if _versions(path) != before:
        raise DataDirectoryRefused(
            f"{path} has changed while it was read: no backup was written; stop its node first, or ask that with "
            "`raftberry backup --local FILE`"
        )


def _versions(path: Path) -> dict[Path, tuple[int, int]]:
    """Return the inode and the modification time of the ring and of each data.mdb in a data directory."""
    try:
        stores = stores_in(path)
    except OSError as error:
        raise DataDirectoryRefused(
            f"{path} cannot be read: {error.strerror}; name the node's data directory with --data, and use sudo"
        ) from error
    journal = path / JOURNAL_DIRECTORY
    versions: dict[Path, tuple[int, int]] = {}
    for file in (journal / RING_FILE, *(folder / DATA_FILE for folder in (journal, *stores))):
        with suppress(OSError):
            found = file.stat()
            versions[file] = (found.st_ino, found.st_mtime_ns)
    return versions
