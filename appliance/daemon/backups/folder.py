"""The folder for a node's automatic backups: a USB disk, or a share of another machine.

Invariant: a file's name only says which node wrote it. Its cluster and its date come from its header, and it counts
only after it was read to its end. No file of another cluster id is deleted, and never the last complete one.
Loop thread; each folder does its file operations in a thread of its own.
"""

from __future__ import annotations

import asyncio
import logging
import os
import re
import shutil
import time
from collections.abc import AsyncIterable, Callable, Generator, Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple, TypeVar

from msgspec import Struct
from msgspec.structs import replace

from appliance.errors import CorruptData, StorageFailed
from appliance.host import container
from appliance.host.filesystem import file_bytes_max, missing_mount
from appliance.host.whole_file import partial_files, sync_file, whole_file
from appliance.limits import MIB
from appliance.model import hex_id
from appliance.node.recovery.backup_file import BackupReader
from appliance.node.recovery.last_backup import is_of_the_future
from appliance.storage.files import write_file
from appliance.times.nanoseconds import SECOND_NS
from raftberry.v1 import backups_pb2

log = logging.getLogger(__name__)

_NAME: Final = re.compile(r"raftberry-(?P<node>.*)-\d{8}T\d{6}Z(?:-[0-9a-f]{16})?(?:\.ahead)?\.backup")
"""The name of an automatic backup. Up to version 0.3 it had no cluster id.

The id keeps two clusters from writing the same file, and keeps those versions from deleting it as their own.
"""

_AHEAD_SUFFIX: Final = ".ahead.backup"
"""The suffix of a backup that holds entries which its cluster has lost.

The file is renamed because its index shows that only until the cluster's log has passed it.
"""

STALL_S_MAX: Final = 120.0
"""The timeout of one file operation. A stalled backup is aborted, as it pins pages that the store cannot reuse."""

SYNC_EVERY_BYTES: Final = 32 * MIB
"""The kernel may cache gigabytes of a backup, which a slow disk could not write in one sync within STALL_S_MAX."""

SERVICE_ROOTS: Final = ("/media", "/mnt", "/srv")
"""The systemd unit's ReadWritePaths. It can also write to /tmp, /dev/shm and /run, but files there do not last."""

SYSTEM_ROOT: Final = Path("/")

MOUNTED_FILE: Final = "backup-mount"
"""The file in the data directory that names the last backup folder which was seen on a disk of its own."""

GROWTH_MARGIN: Final = 1.02
"""Space is made for a slightly larger backup: the data grows meanwhile, and the file system has its overhead."""

Result = TypeVar("Result")


def is_below_service_roots(folder: str) -> bool:
    """Return whether the folder is below SERVICE_ROOTS, after links are followed."""
    real = Path(os.path.realpath(folder))
    return any(real.is_relative_to(os.path.realpath(root)) for root in SERVICE_ROOTS)


def folder_trouble(folder: Path, data: Path) -> str:
    """Return why a node with this data directory cannot keep backups in a folder, or an empty string. Blocks.

    The mount point of a missing disk or share is a folder like any other. Backups there would fill the disk below it,
    and be lost with this machine.
    """
    not_allowed = (
        f"{folder}: this node may not write there; give it to user {os.geteuid()} (chown), or, on a disk without "
        f"owners such as FAT, exFAT or SMB, mount that in /etc/fstab with the option uid={os.geteuid()}"
    )
    try:
        device = folder.stat().st_dev
        data_device = data.stat().st_dev
        is_read_only = os.statvfs(folder).f_flag & os.ST_RDONLY
    except PermissionError:
        # A desktop mounts a stick below a folder that only its own user may enter.
        return not_allowed
    except OSError as error:
        return f"{folder}: {(error.strerror or str(error)).lower()}"
    if device == data_device:
        return f"{folder} is on the disk of the readings: is the other disk mounted?"
    if device == SYSTEM_ROOT.stat().st_dev and (trouble := _system_disk_trouble(folder, data)):
        return trouble
    if is_read_only:
        return f"{folder} is mounted read-only"
    return "" if os.access(folder, os.W_OK) else not_allowed


def _system_disk_trouble(folder: Path, data: Path) -> str:
    """Return the evidence that a folder on the system's disk is not meant to be there, or an empty string."""
    if container.volume():
        return f"{folder} ends with this container: mount a folder of its host there"
    if point := missing_mount(folder, SYSTEM_ROOT):
        return f"{folder} is on the system's disk, because {point} of /etc/fstab is not mounted"
    if _was_mounted(folder, data):
        return (
            f"{folder} is on the system's disk, unlike before: mount the other disk, or name another folder"
        )
    return ""


def _was_mounted(folder: Path, data: Path) -> bool:
    with suppress(OSError):
        return (data / MOUNTED_FILE).read_bytes() == bytes(folder)
    return False


class Disk(NamedTuple):
    """The file system below a folder."""

    device: int = 0
    file_bytes_max: int | None = None


class BackupFile(Struct):
    """The header and file metadata of one backup. `cluster_id` is 0 if the header is damaged.

    `index` is the last log entry that the backup contains.
    """

    path: Path
    size_bytes: int
    modified_ns: int
    cluster_id: int
    time_unix_nano: int
    index: int
    is_complete: bool | None = None
    """None until the file was verified to its end. The result is cached while size and modification time stay."""


class BackupFolder:
    """Lists, writes, verifies and rotates one node's backups, as of the last `scan`.

    The methods raise OSError, and TimeoutError if the disk or share stalls.
    """

    def __init__(self, folder: Path, data: Path, node: str) -> None:
        self._folder = folder
        self._data = data
        self._node = node.replace("/", "_")
        self._thread = ThreadPoolExecutor(1, "backup")
        self._files: dict[Path, BackupFile] = {}
        self._cluster_id = 0
        self._free_bytes = 0
        self._knows_space = False
        self.disk = Disk()
        self.damage_marker = data / "BACKUP_DAMAGED"
        """Names the last backup that was found damaged, so that the warning outlasts that file and a restart."""

        self._marked: list[Path] = []

    def close(self) -> None:
        self._thread.shutdown(wait=False, cancel_futures=True)

    async def scan(self, cluster_id: int) -> None:
        """Refresh the list of backup files, and take `cluster_id` as the own. Raises OSError if the folder is unfit.

        Only the header of a new or changed file is read.
        """
        self._marked = await self._in_thread(self._read_marker)
        if trouble := await self._in_thread(partial(folder_trouble, self._folder, self._data)):
            raise OSError(trouble)
        await self._in_thread(self._note_disk)
        self.disk = await self._in_thread(self._read_disk)
        known = {cluster.cluster_id for cluster in self.others()}
        self._files = await self._in_thread(self._list)
        self._cluster_id = cluster_id
        await self._measure_space()
        for cluster in self.others():
            if cluster.cluster_id not in known:
                log.info(
                    "backups of another cluster id are kept count=%d newest=%s",
                    cluster.count,
                    cluster.newest_file,
                )

    async def newest_ns(self, now_unix_nano: int) -> int:
        """Return the time of this node's newest complete backup that is not dated in the future, or 0."""
        for file in self.past(now_unix_nano):
            if await self._is_complete(file):
                return file.time_unix_nano
        return 0

    def future(self, now_unix_nano: int) -> list[Path]:
        """Return this node's backups that are dated in the future. Their age is unknown, so rotation ignores them."""
        return sorted(
            backup.path
            for backup in self._in_rotation()
            if is_of_the_future(backup.time_unix_nano, now_unix_nano)
        )

    def damaged(self) -> list[Path]:
        """Return this node's backups that were found damaged. Without a header, the name tells whose a file is."""
        return self._marked + [
            path
            for path, file in self._files.items()
            if path not in self._marked
            and self._is_named_for_node(path.name)
            and (file.is_complete is False or (not file.cluster_id and hex_id(self._cluster_id) in path.name))
        ]

    def count(self) -> int:
        """Return the number of this node's backups in the rotation."""
        return len(self._in_rotation())

    def is_full(self) -> bool:
        """Return whether the free space is too small for another backup like the newest."""
        return self._knows_space and any(
            self._free_bytes < file.size_bytes for file in self._in_rotation()[:1]
        )

    def beyond(self, index: int) -> list[Path]:
        """Return this node's backups, not yet marked as ahead, that contain log entries after `index`."""
        return [file.path for file in self._in_rotation() if file.index > index]

    async def mark_ahead(self, paths: Iterable[Path]) -> None:
        """Rename backups to `*.ahead.backup`, which takes them out of the rotation for good."""
        for path in paths:
            renamed = await self._in_thread(partial(path.rename, path.with_suffix(_AHEAD_SUFFIX)))
            self._files[renamed] = replace(self._files.pop(path), path=renamed)
            log.warning("a backup has entries that this cluster lacks, and is kept file=%s", renamed)

    def ahead(self) -> list[Path]:
        """Return this node's backups that `mark_ahead` has renamed, the newest first."""
        return [file.path for file in self._of_node() if file.path.name.endswith(_AHEAD_SUFFIX)]

    def others(self) -> list[backups_pb2.OtherBackups]:
        """Return count, size and newest file of the backups of each other cluster id in the folder.

        They stem from before a restore or a recovery, or from another cluster that shares the folder.
        """
        found: dict[int, backups_pb2.OtherBackups] = {}
        for file in self._newest_first():
            if file.cluster_id not in (0, self._cluster_id):
                first = backups_pb2.OtherBackups(
                    cluster_id=hex_id(file.cluster_id), newest_file=str(file.path)
                )
                group = found.setdefault(file.cluster_id, first)
                group.count += 1
                group.size_bytes += file.size_bytes
        return list(found.values())

    async def write(self, backup: AsyncIterable[Iterable[bytes]], now_unix_nano: int) -> Path:
        """Write the stream atomically to a new backup file, and return its path. It counts only after `accept`."""
        await self._in_thread(self._delete_unfinished)
        timestamp = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime(now_unix_nano // SECOND_NS))
        path = self._folder / f"raftberry-{self._node}-{timestamp}-{hex_id(self._cluster_id)}.backup"
        writing = whole_file(path, is_secret=True)
        out = await self._in_thread(writing.__enter__)
        unsynced_bytes = 0
        try:
            async for chunks in backup:
                unsynced_bytes += await self._in_thread(partial(out.write, b"".join(chunks)))
                if unsynced_bytes >= SYNC_EVERY_BYTES:
                    await self._in_thread(partial(sync_file, out))
                    unsynced_bytes = 0
        except BaseException as error:
            # A disk that fails here too must not hide the first error, which may be a cancellation.
            with suppress(OSError):
                await self._in_thread(partial(writing.__exit__, type(error), error, None))
            raise
        await self._in_thread(partial(writing.__exit__, None, None, None))
        return path

    async def accept(self, path: Path) -> int:
        """Verify a new backup by reading it back, add it to the list, and return its time.

        Deletes the file and raises CorruptData if it is damaged.
        """
        try:
            await self._verify(path)
        except CorruptData:
            await self._in_thread(path.unlink)
            raise
        file = self._files[path] = await self._in_thread(partial(self._read_header, path))
        file.is_complete = True
        return file.time_unix_nano

    async def keep(self, count: int, now_unix_nano: int, *, index: int) -> None:
        """Delete this node's backups except for the newest `count` complete ones, which are verified.

        index: the last log entry that the node holds. A backup with a later one stays.
        """
        for file in await self._surplus(count, now_unix_nano, index):
            await self._delete(file)
        for file in self.past(now_unix_nano):
            await self._is_complete(file)
        await self._measure_space()

    async def make_space(self, size_bytes: int, now_unix_nano: int, *, index: int) -> bool:
        """Delete backups until one of this size fits, or none if it cannot. Return whether any went.

        All are read again first. Damaged ones go before the oldest, and the newest complete one stays.
        """
        free_bytes = await self._measure_space()
        wanted_bytes = size_bytes * GROWTH_MARGIN
        if free_bytes >= wanted_bytes:
            # The write has failed all the same, so a quota hides how little is left.
            free_bytes = 0
        for file in self._files.values():
            if file.is_complete:
                file.is_complete = None
        surplus = await self._surplus(1, now_unix_nano, index)
        if not surplus or free_bytes + sum(file.size_bytes for file in surplus) < size_bytes:
            return False
        for file in surplus:
            await self._is_complete(file)
        for file in sorted(surplus, key=lambda backup: (bool(backup.is_complete), backup.time_unix_nano)):
            if free_bytes < wanted_bytes:
                log.warning("the disk for backups is full, so an old one makes space file=%s", file.path)
                await self._delete(file)
                free_bytes += file.size_bytes
        return True

    async def _measure_space(self) -> int:
        usage = await self._in_thread(partial(shutil.disk_usage, self._folder))
        # Some FUSE file systems report a size of 0.
        self._free_bytes, self._knows_space = usage.free, bool(usage.total)
        return self._free_bytes

    async def _surplus(self, count: int, now_unix_nano: int, index: int) -> list[BackupFile]:
        """Return the damaged backups, and those older than `count` complete ones. Empty if none is complete."""
        past = [file for file in self.past(now_unix_nano) if file.index <= index]
        if len(past) <= count:
            return []
        kept_count = 0
        surplus = []
        for file in past:
            if kept_count < count and await self._is_complete(file):
                kept_count += 1
            elif kept_count == count or file.is_complete is False:
                surplus.append(file)
        return surplus if kept_count else []

    async def _delete(self, file: BackupFile) -> None:
        await self._in_thread(file.path.unlink)
        del self._files[file.path]
        log.info("deleted a backup file=%s", file.path)

    def _newest_first(self) -> list[BackupFile]:
        return sorted(self._files.values(), key=lambda file: file.time_unix_nano, reverse=True)

    def _in_rotation(self) -> list[BackupFile]:
        """Return this node's backups that are in the rotation, that is, not marked as ahead. The newest comes first."""
        return [file for file in self._of_node() if not file.path.name.endswith(_AHEAD_SUFFIX)]

    def _of_node(self) -> list[BackupFile]:
        """Return the backups with this node's name and this cluster's id, the newest first."""
        return [
            file
            for file in self._newest_first()
            if file.cluster_id == self._cluster_id and self._is_named_for_node(file.path.name)
        ]

    def past(self, now_unix_nano: int) -> list[BackupFile]:
        """Return this node's backups in the rotation that are not dated in the future, the newest first."""
        return [
            file for file in self._in_rotation() if not is_of_the_future(file.time_unix_nano, now_unix_nano)
        ]

    def _is_named_for_node(self, name: str) -> bool:
        match = _NAME.fullmatch(name)
        return match is not None and match["node"] == self._node

    async def _is_complete(self, file: BackupFile) -> bool:
        """Return whether a backup is intact, reading it to its end unless the result is cached.

        After an I/O error it returns False and caches nothing.
        """
        if file.is_complete is None:
            try:
                await self._verify(file.path)
                file.is_complete = True
            except CorruptData as error:
                log.warning("a backup is corrupt and does not count: %s", error)
                file.is_complete = False
                self._marked = [file.path]
                with suppress(StorageFailed):
                    await self._in_thread(partial(write_file, self.damage_marker, bytes(file.path)))
            except TimeoutError:
                raise
            except OSError as error:
                # One bad sector in an old file must not stop new backups.
                log.warning("a backup cannot be read and does not count file=%s reason=%s", file.path, error)
        return bool(file.is_complete)

    async def _verify(self, path: Path) -> None:
        """Verify a backup file to its end. Raises CorruptData.

        It is read in steps, so that a stall is noticed and a stop need not wait.
        """
        steps = _verify_in_steps(path)
        try:
            while await self._in_thread(partial(next, steps, False)):
                pass
        finally:
            self._thread.submit(steps.close)

    def _read_marker(self) -> list[Path]:
        with suppress(OSError):
            return [Path(self.damage_marker.read_text(errors="replace"))]
        return []

    def _read_disk(self) -> Disk:
        return Disk(self._folder.stat().st_dev, file_bytes_max(self._folder))

    def _note_disk(self) -> None:
        """Remember that the folder is on a disk of its own, or warn at the first scan that it is not. Blocks."""
        if self._folder.stat().st_dev == SYSTEM_ROOT.stat().st_dev:
            if not self._cluster_id:
                log.warning("backups on the system's disk are lost with this machine folder=%s", self._folder)
        elif not _was_mounted(self._folder, self._data):
            # A full or failing data disk is when backups matter most.
            with suppress(StorageFailed):
                write_file(self._data / MOUNTED_FILE, bytes(self._folder))

    def _list(self) -> dict[Path, BackupFile]:
        """Return every backup file in the folder, of any node or cluster. Blocks."""
        found = {}
        # glob would take a share that does not answer for an empty one.
        for path in self._folder.iterdir():
            if _NAME.fullmatch(path.name):
                try:
                    found[path] = self._read_header(path)
                except OSError:
                    # Another user's file is unreadable. A known file stays listed while its share sleeps.
                    if path in self._files:
                        found[path] = self._files[path]
        return found

    def _read_header(self, path: Path) -> BackupFile:
        """Read a backup's header, or return the cached record if size and modification time are unchanged. Blocks."""
        status = path.stat()
        known = self._files.get(path)
        if known and (known.size_bytes, known.modified_ns) == (status.st_size, status.st_mtime_ns):
            return known
        with path.open("rb") as source:
            try:
                header = BackupReader(source).header
            except CorruptData:
                return BackupFile(path, status.st_size, status.st_mtime_ns, 0, 0, 0)
        return BackupFile(
            path, status.st_size, status.st_mtime_ns, header.cluster_id, header.time_unix_nano, header.index
        )

    def _delete_unfinished(self) -> None:
        """Delete this node's partial backup files, which a crash left. Those of another cluster id may be in use."""
        for name, path in partial_files(self._folder):
            with suppress(OSError):
                if self._is_named_for_node(name) and (
                    hex_id(self._cluster_id) in name or self._read_header(path).cluster_id == self._cluster_id
                ):
                    path.unlink()

    async def _in_thread(self, work: Callable[[], Result]) -> Result:
        """Run a blocking call in the folder's thread. Raises TimeoutError after STALL_S_MAX."""
        async with asyncio.timeout(STALL_S_MAX):
            return await asyncio.wrap_future(self._thread.submit(work))


def _verify_in_steps(path: Path) -> Generator[bool, None, None]:
    """Verify a backup's records from the disk, yielding True after each MiB. Raises CorruptData."""
    with path.open("rb") as source:
        # Drop the kernel's cached copy, which would prove nothing about the disk.
        os.posix_fadvise(source.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        size_bytes = 0
        for _, key, value in BackupReader(source, where=str(path)).records():
            size_bytes += len(key) + len(value)
            if size_bytes >= MIB:
                size_bytes = 0
                yield True
