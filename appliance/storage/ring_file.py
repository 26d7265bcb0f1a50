"""The ring as a file beside the journal's data.mdb, and the way to open both.

Invariant: the file has its full size or does not exist, and all its blocks are written. So on ext4 a page costs one
write and one flush, and needs no free space. `read` on any thread, the others on the committer's.
"""

from __future__ import annotations

import errno
import fcntl
import logging
import mmap
import os
import shutil
from collections.abc import Callable
from contextlib import suppress
from io import FileIO
from pathlib import Path
from typing import Final

from appliance.errors import CorruptData, StorageFailed
from appliance.limits import KIB
from appliance.storage.files import file_errors, temporary_of, write_file
from appliance.storage.lmdb_files import FileCheck
from appliance.storage.lmdb_journal import JOURNAL_MAP_BYTES, LmdbJournal
from appliance.storage.records import REBUILD_HINT
from appliance.storage.ring_journal import RingJournal
from appliance.storage.ring_pages import RING_PAGE_BYTES, blank_page
from appliance.storage.wear import WRITTEN

log = logging.getLogger(__name__)

RING_FILE: Final = "ring"
PAGE_COUNT: Final = 128
"""The commits between two drains. More pages would make drains rarer, but each drain and each start longer."""
STRIDE_BYTES: Final = 16 * KIB
"""The distance between pages: the page size of a Pi 5's kernel, so that a torn write touches only one commit."""

FILE_BYTES: Final = PAGE_COUNT * STRIDE_BYTES
FREE_BYTES_MIN: Final = 4 * FILE_BYTES
"""The free space below which no ring is made. It must not take the last blocks from a checkpoint."""


def open_journal(
    directory: Path,
    *,
    map_bytes: int = JOURNAL_MAP_BYTES,
    check: FileCheck | None = None,
    raise_directory_format: Callable[[], None],
) -> RingJournal:
    """Open a node's journal with its ring. Raises DataDirectoryRefused or CorruptData."""
    backing = LmdbJournal.open(directory, map_bytes=map_bytes, check=check)
    try:
        return RingJournal(backing, RingFile(directory / RING_FILE, raise_directory_format))
    except BaseException:
        # The error's traceback would keep it open, and LMDB opens a file only once in a process.
        backing.close()
        raise


class RingFile:
    """A Ring in a file."""

    capacity = PAGE_COUNT

    def __init__(self, path: Path, raise_directory_format: Callable[[], None]) -> None:
        """Remember the path, without opening it.

        `raise_directory_format` records that the directory has a ring.
        """
        self._path = path
        self._raise_directory_format = raise_directory_format
        self._has_warned = False
        self._file: FileIO | None = None
        # O_DIRECT needs aligned memory, and a map is aligned.
        self._page = mmap.mmap(-1, RING_PAGE_BYTES)

    def create(self) -> bool:
        try:
            if shutil.disk_usage(self._path.parent).free < FREE_BYTES_MIN:
                raise OSError(errno.ENOSPC, "too little free space")
            pages = (blank_page(number).ljust(STRIDE_BYTES, b"\0") for number in range(PAGE_COUNT))
            write_file(self._path, b"".join(pages))
            self._raise_directory_format()
        except (OSError, StorageFailed) as error:
            # No commit depends on the file yet. If the disk is failing, the next commit of LMDB says so.
            for path in (self._path, temporary_of(self._path)):
                with suppress(OSError):
                    path.unlink()
            if not self._has_warned:
                log.warning("small writes wear the card more until %s can be made: %s", self._path, error)
            self._has_warned = True
            return False
        return True

    def read(self) -> list[bytes]:
        where = f"{self._path.parent.name}/{self._path.name}"
        try:
            with _open_direct(self._path, "r") as file, mmap.mmap(-1, FILE_BYTES) as content:
                size_bytes = _read_or_write(file, os.preadv, content, 0)
                if size_bytes != FILE_BYTES:
                    raise CorruptData(where, f"cut short: {size_bytes} of {FILE_BYTES} bytes; {REBUILD_HINT}")
                return [
                    content[start : start + RING_PAGE_BYTES] for start in range(0, FILE_BYTES, STRIDE_BYTES)
                ]
        except FileNotFoundError:
            return []
        except OSError as error:
            if error.errno == errno.EIO:
                raise CorruptData(where, f"unreadable: {error.strerror}; {REBUILD_HINT}") from error
            with file_errors(f"reading {self._path}"):
                raise

    def write(self, number: int, content: bytes) -> None:
        assert 0 <= number < PAGE_COUNT, number
        try:
            if self._file is None:
                self._file = _open_direct(self._path, "r+")
            self._page[:] = content
            if _read_or_write(self._file, os.pwritev, self._page, number * STRIDE_BYTES) != RING_PAGE_BYTES:
                raise OSError(errno.EIO, "only a part of the page was written", str(self._path))
            os.fdatasync(self._file.fileno())
        except OSError:
            with file_errors("journal commit"):
                raise
        WRITTEN.add_flush(RING_PAGE_BYTES)

    def close(self) -> None:
        if self._file is not None:
            self._file.close()


def _open_direct(path: Path, mode: str) -> FileIO:
    """Open a file with O_DIRECT, or with the page cache if the file system refuses that.

    The page cache may write a whole folio or kernel page for each page of the ring.
    """
    file = FileIO(path, mode)
    with suppress(OSError):
        fcntl.fcntl(file, fcntl.F_SETFL, os.O_DIRECT)
    return file


def _read_or_write(
    file: FileIO, call: Callable[[int, list[mmap.mmap], int], int], memory: mmap.mmap, offset: int
) -> int:
    """Call `os.preadv` or `os.pwritev`, and return the number of bytes. If O_DIRECT is refused, retry without it."""
    try:
        return call(file.fileno(), [memory], offset)
    except OSError as error:
        if error.errno != errno.EINVAL:
            raise
    fcntl.fcntl(file, fcntl.F_SETFL, 0)
    return call(file.fileno(), [memory], offset)
