"""Tells the directory in which a member has run from a copy of it, so that a trial restore stops no live cluster.

Invariant: in doubt, a directory is a copy. Runs before the node does.
"""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path
from urllib.parse import quote, unquote_to_bytes

from appliance.errors import StorageFailed
from appliance.model import MachineId
from appliance.storage.directory import REMOVED_FILE, DataDirectory
from appliance.storage.identity import Identity, stored_identity
from appliance.storage.replacement import LOCK_FILE


def record_location(directory: DataDirectory) -> None:
    """Store where the node runs, unless the stored directory is still there: a copy stays one if it is started."""
    if _exists(directory.identity.location):
        return
    # A full disk must not keep the node from starting.
    with suppress(StorageFailed):
        directory.remember_location(_location_of(directory.path))


def own_member(path: Path, machine_id: MachineId) -> Identity | None:
    """Return the identity in a directory, if that is the original on this machine, and its node was not removed."""
    identity = stored_identity(path)
    if identity is None or not identity.cluster_id or not identity.belongs_to(machine_id):
        return None
    if (path / REMOVED_FILE).exists() or not (path / LOCK_FILE).exists():
        return None
    return identity if identity.location == _location_of(path) else None


def _exists(location: str) -> bool:
    """Return whether the directory at a stored location is still that one, or this user cannot tell."""
    _, _, path = location.partition(":")
    try:
        return bool(path) and _location_of(Path(os.fsdecode(unquote_to_bytes(path)))) == location
    except OSError as error:
        return isinstance(error, PermissionError)


def _location_of(path: Path) -> str:
    # The lock is never replaced. A copy on another disk may get its inode number, but not its path.
    return f"{(path / LOCK_FILE).stat().st_ino}:{quote(bytes(path.resolve()))}"
