"""The file of a node's spool. It lies beside journal and store, so `recover` and a rebuild leave it alone.

Invariant: when `write` or `delete` returns, its effect survives a power cut. All methods raise StorageFailed, and are
never called on the loop.
"""

from __future__ import annotations

import errno
import os
import shutil
from contextlib import suppress
from pathlib import Path
from typing import BinaryIO, Final, Protocol

from appliance.errors import StorageFailed
from appliance.limits import KIB, MIB
from appliance.storage.files import file_errors, remove, sync_directory
from appliance.storage.wear import WRITTEN
from appliance.util.units import format_mib

SPOOL_FILE: Final = "spool"

DISK_FREE_BYTES_MIN: Final = 64 * MIB
"""The space that the spool leaves to journal and store. A node ends when they cannot be written."""

BLOCK_BYTES: Final = 4 * KIB
READ_TRIES: Final = 3
"""The attempts to read a part before it counts as damaged. A loose contact gives the same error as a bad block."""
BAD_BLOCKS_MAX: Final = 16
"""The unreadable blocks that one read skips. With more, the SD card or its contact has failed, and may work again."""


class SpoolReader(Protocol):
    def size_bytes(self) -> int:
        """Return the size of the spool's file, or 0 if there is none."""

    def read(self, offset: int, size_bytes: int) -> bytes:
        """Read a part of the file. A block that the disk cannot read comes as zeros, and so counts as damaged."""


class SpoolFile(SpoolReader, Protocol):
    def write(self, offset: int, data: bytes) -> None:
        """Truncate the file at `offset`, and append `data` there, durably."""

    def delete(self) -> None: ...


class DiskSpoolFile:
    def __init__(self, data: Path) -> None:
        self._path = data / SPOOL_FILE

    def size_bytes(self) -> int:
        with file_errors(f"reading {self._path}"):
            return self._path.stat().st_size if self._path.exists() else 0

    def read(self, offset: int, size_bytes: int) -> bytes:
        with file_errors(f"reading {self._path}"), self._path.open("rb") as file:
            return _read(file, offset, size_bytes)

    def write(self, offset: int, data: bytes) -> None:
        with file_errors(f"writing {self._path}"):
            free_bytes = shutil.disk_usage(self._path.parent).free
            if free_bytes - len(data) < DISK_FREE_BYTES_MIN:
                raise StorageFailed(f"the disk has only {format_mib(free_bytes)} free; remove other files")
            with open(os.open(self._path, os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC, 0o600), "wb") as file:
                file.truncate(offset)
                file.seek(offset)
                file.write(data)
                file.flush()
                os.fdatasync(file.fileno())
        WRITTEN.add_flush(offset % BLOCK_BYTES + len(data), has_grown=True)
        if not offset:
            sync_directory(self._path.parent)

    def delete(self) -> None:
        remove(self._path)


class SpoolSnapshot:
    """A reader of the spool's file as it is now. It stays readable until `close`, even if the node deletes the file."""

    def __init__(self, data: Path) -> None:
        self._path = data / SPOOL_FILE
        self._file: BinaryIO | None = None
        self._size_bytes = 0
        with file_errors(f"reading {self._path}"), suppress(FileNotFoundError):
            self._file = self._path.open("rb")
            self._size_bytes = os.fstat(self._file.fileno()).st_size

    def size_bytes(self) -> int:
        return self._size_bytes

    def read(self, offset: int, size_bytes: int) -> bytes:
        with file_errors(f"reading {self._path}"):
            return _read(self._file, offset, size_bytes) if self._file else b""

    def close(self) -> None:
        if self._file:
            self._file.close()


def _read(file: BinaryIO, offset: int, size_bytes: int) -> bytes:
    data = _try_to_read(file, offset, size_bytes)
    return _read_by_blocks(file, offset, offset + size_bytes) if data is None else data


def _try_to_read(file: BinaryIO, offset: int, size_bytes: int) -> bytes | None:
    """Read from the file, with retries. Return None if each try gives EIO. Raises other OSErrors."""
    for _ in range(READ_TRIES):
        try:
            file.seek(offset)
            return file.read(size_bytes)
        except OSError as error:
            if error.errno != errno.EIO:
                raise
    return None


def _read_by_blocks(file: BinaryIO, offset: int, end_offset: int) -> bytes:
    parts = []
    bad_count = 0
    while offset < end_offset:
        size_bytes = min(BLOCK_BYTES - offset % BLOCK_BYTES, end_offset - offset)
        part = _try_to_read(file, offset, size_bytes)
        bad_count += part is None
        if bad_count > BAD_BLOCKS_MAX:
            raise OSError(errno.EIO, os.strerror(errno.EIO))
        parts.append(bytes(size_bytes) if part is None else part)
        offset += size_bytes
    return b"".join(parts)
