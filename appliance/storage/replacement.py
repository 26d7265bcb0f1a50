"""Replaces the content of a data directory from within, since the directory may be a mount point or a link.

The new content lies in a folder whose name is the stage:

    restore.building  incomplete. The old content counts, the status names this, and the next restore deletes it
    restore.ready     complete and durable, so it counts. The old content moves into its subfolder `discarded.ID`
                      or `unused.ID`
    restore.moving    the old content is out of the way. The new one moves up, with that subfolder

Invariant: after a power cut, `finish_replacement` leaves all of the old content in place, or all of the new. The caller
holds the directory's lock.
"""

from __future__ import annotations

import errno
import os
import re
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from appliance.errors import DataDirectoryRefused
from appliance.storage.files import file_errors, remove, sync_directory

LOCK_FILE: Final = "LOCK"
BUILDING: Final = "restore.building"
NO_CONTENT: Final = (LOCK_FILE, BUILDING, "lost+found")
"""A directory with only these is empty."""

_READY: Final = "restore.ready"
_MOVING: Final = "restore.moving"
DISCARDED_PREFIX: Final = "discarded."
UNUSED_PREFIX: Final = "unused."

NODE_ENTRY: Final = re.compile(
    r"(identity|journal|CURRENT|store\.\d+|spool|security|wear|backup-mount|wired-[0-9a-f]+\.readings|raftberry\.sock"
    r"|CREATING|QUARANTINED|DIVERGED|REMOVED|DISK_DAMAGED|BACKUP_DAMAGED)(\.tmp)?"
)
"""A node's files, as tsdb/format/README.md lists them. The root of a disk may also hold files of its owner."""


def content_of(path: Path) -> list[Path]:
    """Return the entries for which a directory is not empty. Mount points and data that is set aside do not count."""
    return [
        one
        for one in sorted(path.glob("*"))
        if not (one.name in NO_CONTENT or _is_set_aside(one) or os.path.ismount(one))
    ]


def node_entries(path: Path) -> list[Path]:
    """Return the entries that a replacement sets aside. All others stay in place."""
    return [one for one in content_of(path) if NODE_ENTRY.fullmatch(one.name)]


def pending_replacement(path: Path) -> Path | None:
    """Return the folder with new content that counts but is not in place yet, or None."""
    return next((path / stage for stage in (_READY, _MOVING) if os.path.exists(path / stage)), None)


def commit_replacement(path: Path) -> None:
    """Make the content of BUILDING count. Raises DataDirectoryRefused if it could not be put in place."""
    building = path / BUILDING
    remove(building / LOCK_FILE)
    for name in os.listdir(building):
        if os.path.ismount(path / name):
            raise DataDirectoryRefused(f"{path / name} is a mount point: nothing was changed; unmount it")
    _rename(building, _READY if any(map(_is_set_aside, building.iterdir())) else _MOVING)


def finish_replacement(path: Path) -> None:
    """Put the content of a committed replacement in place, if there is one. Safe to repeat after a crash."""
    ready, moving = path / _READY, path / _MOVING
    if ready.exists():
        (aside,) = filter(_is_set_aside, ready.iterdir())
        move_entries(node_entries(path), path, aside)
        _rename(ready, _MOVING)
    if moving.exists():
        move_entries(sorted(moving.iterdir()), moving, path)
        remove(moving)


def move_entries(entries: Iterable[Path], source: Path, folder: Path) -> None:
    """Move entries of `source` into `folder`, durably. That needs no space, and works with damaged files too."""
    with file_errors(f"moving data to {folder}"):
        folder.mkdir(mode=0o700, exist_ok=True)
        for entry in entries:
            try:
                entry.rename(folder / entry.name)
            except OSError as error:
                # An overlay file system renames the files of its image, but not the directories.
                if error.errno != errno.EXDEV or entry.is_symlink() or not entry.is_dir():
                    raise
                move_entries(sorted(entry.iterdir()), entry, folder / entry.name)
                entry.rmdir()
    sync_directory(folder)
    sync_directory(source)


def _is_set_aside(entry: Path) -> bool:
    return entry.name.startswith((DISCARDED_PREFIX, UNUSED_PREFIX))


def _rename(folder: Path, stage: str) -> None:
    with file_errors(f"renaming {folder}"):
        folder.rename(folder.with_name(stage))
    sync_directory(folder.parent)
