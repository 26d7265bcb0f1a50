"""Small files and directories that are written completely or not at all.

Invariant: when a function returns, its effect survives a power cut (file and directory synced). Called at start and
by the committer's thread, never on the loop.
"""

from __future__ import annotations

import ctypes
import errno
import fcntl
import os
import shutil
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import IO, Any, Final

from appliance.errors import DiskFull, StorageFailed
from appliance.limits import MIB
from appliance.storage.wear import WRITTEN

FULL_FREE_BYTES: Final = 4 * MIB
"""The free space below which a failed write is put down to a full disk. File systems keep their last blocks back."""

_FALLOC_FL_KEEP_SIZE: Final = 1
_FS_IOC_GETFLAGS: Final = 0x80006601 | ctypes.sizeof(ctypes.c_long) << 16
_FS_IOC_SETFLAGS: Final = 0x40006602 | ctypes.sizeof(ctypes.c_long) << 16
_FS_NOCOW_FL: Final = 0x00800000


@contextmanager
def file_errors(what: str) -> Iterator[None]:
    """Translate the operating system's errors into StorageFailed."""
    try:
        yield
    except OSError as error:
        if error.errno == errno.ENOSPC:
            raise disk_full(
                f"{what} failed", f"{error.strerror}: {error.filename or 'no file named'}"
            ) from error
        raise StorageFailed(
            f"{what} failed: {error.strerror or error} ({error.filename or 'no file named'}); check the "
            f"card, its free space and the directory's owner"
        ) from error


def disk_full(what: str, cause: str) -> DiskFull:
    return DiskFull(f"{what}: the disk is full ({cause}); remove other files, or use a larger disk")


def is_disk_full(path: Path) -> bool:
    """Return whether a path's disk has no space left. A write that is cut short has no errno that would say so."""
    try:
        return shutil.disk_usage(path).free < FULL_FREE_BYTES
    except OSError:
        return False


def temporary_of(path: Path) -> Path:
    """Return the temporary path that `write_file` uses for a file. A failed write may leave it behind."""
    return path.with_name(path.name + ".tmp")


def write_file(path: Path, content: bytes) -> None:
    """Replace a file atomically and durably by one that only its owner may read."""
    open_private = partial(os.open, mode=0o600)
    with file_errors(f"writing {path}"), open(temporary_of(path), "wb", opener=open_private) as file:
        file.write(content)
        replace_with(path, file)
    WRITTEN.add_flush(len(content), has_grown=True)


def replace_with(path: Path, written: IO[Any]) -> None:
    """Put an open file in the place of `path`, atomically and durably. Raises OSError, StorageFailed."""
    written.flush()
    os.fsync(written.fileno())
    os.replace(written.name, path)
    sync_directory(path.parent)


def sync_directory(path: Path) -> None:
    """Fsync a directory, so that the names that were added to it or removed from it are durable."""
    with file_errors(f"syncing {path}"):
        descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        try:
            os.fsync(descriptor)
        finally:
            os.close(descriptor)


def make_directory(path: Path) -> None:
    """Create a directory that only its owner may enter, and its missing parents. Raises OSError, StorageFailed."""
    missing = [one for one in (path, *path.parents) if not one.exists()]
    path.mkdir(mode=0o700, parents=True, exist_ok=True)
    for one in missing:
        sync_directory(one.parent)


def remove(path: Path) -> None:
    """Remove a file or a directory with all it holds, if it is there."""
    with file_errors(f"removing {path}"):
        if path.is_dir() and not path.is_symlink():
            shutil.rmtree(path)
        elif path.exists() or path.is_symlink():
            path.unlink()
        else:
            return
    sync_directory(path.parent)


def disable_copy_on_write(directory: Path) -> None:
    """Set `chattr +C` on a directory, so that new files in it are overwritten in place. Errors are ignored.

    btrfs frees an extent only when all of it is overwritten. A file whose pages are reused then takes ever more of
    the disk at the same size. Other file systems refuse the attribute, and need none.
    """
    with suppress(OSError):
        descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        try:
            flags = ctypes.c_long()
            fcntl.ioctl(descriptor, _FS_IOC_GETFLAGS, flags)
            fcntl.ioctl(descriptor, _FS_IOC_SETFLAGS, ctypes.c_long(flags.value | _FS_NOCOW_FL))
        finally:
            os.close(descriptor)


def reserve_space(path: Path, size_bytes: int) -> bool:
    """Allocate the blocks for a file to grow to this size, without a flush. Return False if the disk refuses.

    A file system that cannot reserve space has not refused.
    """
    try:
        with path.open("r+b") as file:
            _fallocate(file.fileno(), size_bytes)
    except OSError as error:
        return error.errno == errno.EOPNOTSUPP
    return True


def _fallocate(descriptor: int, size_bytes: int) -> None:
    """Allocate blocks and keep the file's size, which os.posix_fallocate would change."""
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.fallocate(descriptor, _FALLOC_FL_KEEP_SIZE, ctypes.c_int64(0), ctypes.c_int64(size_bytes)):
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))
