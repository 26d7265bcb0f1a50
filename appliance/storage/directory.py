"""The data directory: locked by one process, bound to one node, machine and cluster.

    LOCK       held while a process uses the directory; shows how the last one ended (lock.py)
    identity   this node's identity (identity.py)
    journal/   LMDB environment of the log, and the ring in front of it (ring_file.py)
    CURRENT    names the store in use
    store.N/   LMDB environment of the store
    spool      present while messages wait for a majority (spool_file.py)
    QUARANTINED  present once peers or damage have put this node in quarantine; holds the reason
    DIVERGED   present once this node was found to hold committed entries that its cluster lacks; holds the reason
    REMOVED    present once this node was removed from its cluster, or the cluster was superseded; holds the reason
    CREATING   present until the first start is finished; what an unfinished one left is deleted, unless the file
               names a folder for it
    discarded.ID/  the data directory as it was before a restore or a join with --discard-data, until it is deleted
    restore.STAGE/ the new content during a restore (replacement.py)
    unused.ID/  the data directory of an unused node, as it was before a restore or before the node started anew

Invariant: a directory is used only if it is complete and belongs to this node. A member id is
handed out only after everything it needs is durable, so an unfinished first start can be redone.
Called at the node's start, before any thread exists.
"""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final, Self

from msgspec import Struct
from msgspec.structs import replace

from appliance.errors import (
    CorruptData,
    DataDirectoryRefused,
    DiskFull,
    InDoubt,
    OnOtherMachine,
    StorageFailed,
)
from appliance.limits import SUPERSEDED_MAX
from appliance.model import (
    ClusterId,
    Configuration,
    Inheritance,
    MachineId,
    Member,
    MemberId,
    Position,
    ReturnedMember,
    hex_id,
)
from appliance.storage.files import make_directory, remove, write_file
from appliance.storage.identity import (
    CREATING_FILE,
    IDENTITY_FILE,
    RING_FORMAT,
    Identity,
    decode_identity,
    encode_identity,
)
from appliance.storage.lmdb_files import DATA_FILE, CheckDepth, FileCheck, is_large, page_bytes_of_file
from appliance.storage.lmdb_journal import JOURNAL_MAP_BYTES, LmdbJournal
from appliance.storage.lmdb_store import CURRENT_FILE, STORE_MAP_BYTES, LmdbStore
from appliance.storage.lock import DirectoryLock
from appliance.storage.replacement import (
    DISCARDED_PREFIX,
    NO_CONTENT,
    UNUSED_PREFIX,
    finish_replacement,
    move_entries,
    pending_replacement,
)
from appliance.storage.ring_file import open_journal
from appliance.storage.ring_journal import RingJournal

JOURNAL_DIRECTORY: Final = "journal"
QUARANTINE_FILE: Final = "QUARANTINED"
DIVERGED_FILE: Final = "DIVERGED"
REMOVED_FILE: Final = "REMOVED"
_OURS: Final = (IDENTITY_FILE, JOURNAL_DIRECTORY, CURRENT_FILE, QUARANTINE_FILE, DIVERGED_FILE, REMOVED_FILE)
_REJOIN: Final = "to make it a new node, name an empty directory with --data and let it rejoin"
_DOUBT: Final = "it takes no part, and what is there is kept"


class StorageOptions(Struct, frozen=True):
    """The wanted sizes of the two maps. lmdb_maps.py fits them to the files and to the free addresses."""

    journal_map_bytes: int = JOURNAL_MAP_BYTES
    store_map_bytes: int = STORE_MAP_BYTES


DEFAULT_OPTIONS: Final = StorageOptions()


class DataDirectory:
    """An open, locked data directory. Journal and store are opened when first asked for.

    Damage (CorruptData) therefore shows there, and the identity stays readable: a quarantined node can
    still identify itself.
    """

    def __init__(
        self,
        path: Path,
        *,
        lock: DirectoryLock,
        identity: Identity,
        options: StorageOptions,
        depth_min: CheckDepth | None = None,
    ) -> None:
        """depth_min: set for a directory that is opened as found. The node's own check then stays due."""
        self._is_as_found = depth_min is not None
        self.check = FileCheck(max(lock.due_depth, depth_min or CheckDepth.USUAL))
        """The check that journal and store get when they are opened, and its progress."""

        self._path = path
        self._lock: DirectoryLock | None = lock
        self._identity = identity
        self._options = options
        self._journal: RingJournal | None = None
        self._store: LmdbStore | None = None

    @classmethod
    def open(
        cls,
        path: str | os.PathLike[str],
        *,
        name: str,
        machine_id: MachineId,
        founders: Sequence[str],
        draw_member_id: Callable[[], int],
        options: StorageOptions = DEFAULT_OPTIONS,
    ) -> DataDirectory:
        """Lock and open the directory, or create it at a node's first start.

        founders: the names of the founding members, or empty to accept the stored ones. Raises DataDirectoryRefused,
        whose text says what was found, what was expected and what to do; or InDoubt, after which `discard` makes it a
        new directory.
        """
        directory = Path(path)
        ensure_directory(directory)
        finish_restore(directory)
        lock = DirectoryLock(directory)
        try:
            expected = Identity(
                member_id=MemberId(0),
                name=name,
                machine=machine_id.system,
                board=machine_id.board,
                cluster_id=ClusterId(0),
                founders=tuple(sorted(founders)),
                members=(),
            )
            if _is_new(directory):
                identity = _create(directory, expected, draw_member_id, options)
                lock.clear()
            else:
                identity = _read_identity(directory)
                _check_parts(directory)
                _check_identity(directory, identity, expected)
        except BaseException:
            lock.release()
            raise
        opened = cls(directory, lock=lock, identity=identity, options=options)
        # The next root needs the board, and an earlier release on this root needs the system. A full disk must not
        # keep the node from starting.
        with suppress(StorageFailed):
            opened.bind(machine_id)
        return opened

    @classmethod
    def open_as_found(
        cls, path: Path, *, name: str = "", depth_min: CheckDepth = CheckDepth.FULL
    ) -> DataDirectory:
        """Lock and open an existing directory without checking its machine, to read it or to make a new cluster of it.

        No node may run on it. name: the expected node, or empty for any. Raises DataDirectoryRefused, also if the
        directory holds no node.

        depth_min: a command checks everything, because nothing starts it again after a bad sector has killed it.
        """
        finish_restore(path)
        check_holds_node(path)
        ensure_directory(path)
        lock = DirectoryLock(path)
        try:
            identity = _read_identity(path)
            _check_parts(path)
            _check_name(path, identity, name or identity.name)
        except BaseException:
            lock.release()
            raise
        return cls(path, lock=lock, identity=identity, options=DEFAULT_OPTIONS, depth_min=depth_min)

    @property
    def path(self) -> Path:
        return self._path

    @property
    def options(self) -> StorageOptions:
        return self._options

    @property
    def identity(self) -> Identity:
        return self._identity

    @property
    def journal(self) -> RingJournal:
        """The journal, opened at first use. Raises CorruptData if its file is damaged."""
        assert self._lock is not None, "the data directory is closed"
        if self._journal is None:
            self._begin_opening(self._lock)
            self._journal = open_journal(
                self._path / JOURNAL_DIRECTORY,
                map_bytes=self._options.journal_map_bytes,
                check=self.check,
                raise_directory_format=self._raise_format,
            )
            self._end_opening(self._lock)
        return self._journal

    def _raise_format(self) -> None:
        """Store RING_FORMAT in the identity, so that releases without the ring refuse the directory.

        Committer's thread.
        """
        self._write_identity(replace(self._identity, format=max(self._identity.format, RING_FORMAT)))

    @property
    def store(self) -> LmdbStore:
        """The store, opened at first use. Raises CorruptData if its file is damaged. See also `replace_store`."""
        assert self._lock is not None, "the data directory is closed"
        if self._store is None:
            self._begin_opening(self._lock)
            self._store = LmdbStore.open(
                self._path, map_bytes=self._options.store_map_bytes, check=self.check
            )
            self._end_opening(self._lock)
        return self._store

    def _begin_opening(self, lock: DirectoryLock) -> None:
        if self._journal is None and self._store is None:
            lock.begin_use()

    def _end_opening(self, lock: DirectoryLock) -> None:
        if self._journal is not None and self._store is not None and not self._is_as_found:
            lock.note_checked()

    def note_scrubbed(self) -> None:
        """Record that a scrub has ended, so no bad sector has caused the earlier crashes. Committer's thread."""
        assert self._lock is not None, "the data directory is closed"
        self._lock.forget_crashes()

    def note_fatal(self, error: BaseException) -> None:
        """Record why the running node ends without `close`. A full disk is no sign of a bad sector."""
        if isinstance(error, DiskFull) and self._lock is not None:
            self._lock.note_harmless_end()

    def has_large_file(self) -> bool:
        """Return whether journal or store is too large to be read whole at each start."""
        return any(is_large(file.stat().st_size) for file in self._path.glob(f"*/{DATA_FILE}"))

    def replace_store(self, store: LmdbStore) -> None:
        """Switch to the store that a snapshot install has made, so that `store` returns it and `close` closes it."""
        self._store = store

    @property
    def quarantine_reason(self) -> str:
        """The stored reason why this node must not vote with its data, or "" if it is not in quarantine."""
        return self._reason_in(QUARANTINE_FILE)

    def quarantine(self, reason: str) -> None:
        """Put the node in quarantine durably, by writing the reason to the file QUARANTINED.

        If all nodes crash, the peers forget what they noticed, and this node must not.
        """
        write_file(self._path / QUARANTINE_FILE, f"{reason}\n".encode())

    @property
    def diverged_reason(self) -> str:
        """The stored reason why this node may hold the only copy of acknowledged readings, or "" if none."""
        return self._reason_in(DIVERGED_FILE)

    @property
    def removed_reason(self) -> str:
        """The stored reason why this node is no longer a member of its cluster, or "" if it still is."""
        return self._reason_in(REMOVED_FILE)

    def _reason_in(self, name: str) -> str:
        path = self._path / name
        if not path.exists():
            return ""
        # The file counts even if damage has wiped its text.
        return path.read_text(errors="replace").strip("\0 \n") or f"{path} exists"

    def mark_removed(self, reason: str) -> None:
        """Record durably that the node was removed, so that it does not dial its former peers after a restart."""
        write_file(self._path / REMOVED_FILE, f"{reason}\n".encode())

    def join(self, cluster_id: ClusterId, configuration: Configuration) -> None:
        """Bind this new directory to a cluster that has accepted its member. The node then starts as a learner.

        `configuration` is the committed one that names this member id. Idempotent, so that a join can be repeated
        after a power cut; another cluster is refused.
        """
        member = configuration.member(self._identity.member_id)
        assert member is not None, "a cluster that has not taken this member in can't be joined"
        self.set_cluster(cluster_id, configuration.members, configuration.version)

    def move(self, machine_id: MachineId, cluster_id: ClusterId) -> None:
        """Store a new machine id and a new cluster id in one write, for a disk that was moved.

        So a power cut cannot leave the old cluster id on the new machine. The old cluster is not notified.
        """
        self._write_identity(
            replace(
                self._identity.bound_to(machine_id),
                cluster_id=cluster_id,
                outlived=(),
                has_changed_board=True,
                moved_from=self._identity.cluster_id,
                inheritance=self._identity.inheritance_for_successor(),
            )
        )

    def remember_location(self, location: str) -> None:
        self._write_identity(replace(self._identity, location=location))

    def supersede(self, old: Identity, last: Position) -> None:
        """Store that this restored node takes the place of `old`, and supersedes its clusters as `renew_cluster` does.

        last: the last entry of the old cluster that the backup has.
        """
        superseded = (*old.superseded, old.cluster_id)[-SUPERSEDED_MAX:]
        self._write_identity(
            replace(
                self._identity,
                superseded=superseded,
                former_ids=tuple(
                    (cluster_id, old.member_id_in(cluster_id)) for cluster_id in sorted(superseded)
                ),
                location=old.location,
                recovered_index=last.index,
                recovered_term=last.term,
            )
        )

    def remember_restored(self, cluster_id: ClusterId) -> None:
        """Store the id of the cluster from whose backup this directory was made."""
        self._write_identity(replace(self._identity, restored_from=cluster_id))

    def remember_inheritance(self, inheritance: Inheritance) -> None:
        self._write_identity(replace(self._identity, inheritance=inheritance))

    def remember_jump(self, index: int) -> None:
        """Store the log index at which a restore or a recovery goes on, so that a later one can pass it."""
        self._write_identity(replace(self._identity, jumped_to=index, is_jump_pending=False))

    def bind(self, machine_id: MachineId) -> None:
        """Store a new machine id. The node keeps its member id and its cluster, and so its vote."""
        self._write_identity(self._identity.bound_to(machine_id))

    def renew_cluster(
        self,
        cluster_id: ClusterId,
        members: Sequence[Member],
        version: int,
        *,
        machine_id: MachineId,
        last: Position,
    ) -> None:
        """Store the identity of a new cluster that is recovered from this node's data, on this machine.

        The old cluster id is kept as superseded, so that the node can tell the old members why it refuses them. last:
        the end of the log at the recovery. The files REMOVED and DIVERGED are deleted.
        """
        remove(self._path / REMOVED_FILE)
        remove(self._path / DIVERGED_FILE)
        superseded = (*self._identity.superseded, self._identity.cluster_id)[-SUPERSEDED_MAX:]
        self._write_identity(
            replace(
                self._identity.bound_to(machine_id),
                cluster_id=cluster_id,
                members=tuple(members),
                members_version=version,
                superseded=superseded,
                outlived=(),
                recovered_index=last.index,
                recovered_term=last.term,
                returned=(),
                is_jump_pending=True,
                inheritance=self._identity.inheritance_for_successor(),
            )
        )

    def remember_returned(self, returned: tuple[ReturnedMember, ...]) -> None:
        """Store the members of the superseded cluster that have come back with more entries than the recovery kept."""
        self._write_identity(replace(self._identity, returned=returned))

    def outlive(self, cluster_id: ClusterId) -> None:
        """Record durably that this cluster goes on, although `cluster_id` was recovered from one of its members."""
        if cluster_id not in self._identity.outlived:
            outlived = (*self._identity.outlived, cluster_id)[-SUPERSEDED_MAX:]
            self._write_identity(replace(self._identity, outlived=outlived))

    def remember_reached(self, reached: Mapping[MemberId, str]) -> None:
        """Store the other addresses at which members have answered, to dial them there too at the next start."""
        self._write_identity(replace(self._identity, reached=tuple(sorted(reached.items()))))

    def remember_members(self, members: Sequence[Member], version: int) -> None:
        """Store the members to dial at the next start. An older version than the stored one is ignored."""
        if version >= self._identity.members_version:
            self._write_identity(replace(self._identity, members=tuple(members), members_version=version))

    def set_cluster(self, cluster_id: ClusterId, members: Sequence[Member], version: int = 1) -> None:
        """Store the cluster's id and members after founding or joining. Idempotent; another cluster is refused.

        `version` is that of the configuration that names the members. Above 1 they are no longer the founders.
        """
        stored = self._identity.cluster_id
        if stored not in (0, cluster_id):
            raise DataDirectoryRefused(
                f"{self._path} belongs to cluster {hex_id(stored)}, the peers to {hex_id(cluster_id)}; "
                f"check --initial-members; {_REJOIN}"
            )
        self._write_identity(
            replace(self._identity, cluster_id=cluster_id, members=tuple(members), members_version=version)
        )

    def _write_identity(self, identity: Identity) -> None:
        if identity != self._identity:
            write_file(self._path / IDENTITY_FILE, encode_identity(identity))
            self._identity = identity

    def close(self) -> None:
        """Close journal and store, then release the lock. Idempotent."""
        if self._journal is not None:
            self._journal.close()
        if self._store is not None:
            self._store.close()
        if self._lock is not None:
            self._lock.release()
            self._lock = None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


def discard(path: str | os.PathLike[str], *, keep_in: str = "") -> None:
    """Give up a node's data: the next `open` finds a new directory and draws a new member id.

    Raises DataDirectoryRefused if a process uses it, or if it is not Raftberry's. The decision is durable at once;
    the next open deletes the data, again after a power cut. With keep_in, a name from `discarded_name`, it moves the
    data into that folder instead, which needs no space and works with damaged files too.
    """
    directory = Path(path)
    ensure_directory(directory)
    with kept_from_others(directory):
        if not _is_new_already(directory):
            write_file(directory / CREATING_FILE, keep_in.encode())


def finish_restore(path: Path) -> None:
    """Finish a restore that was interrupted while it put its data in place. Raises DataDirectoryRefused."""
    if pending_replacement(path):
        with kept_from_others(path):
            finish_replacement(path)


def discarded_name(successor: MemberId, *, is_empty: bool = False) -> str:
    """Return the name of the folder that keeps a node's old data when it becomes the member `successor`.

    is_empty: the node had no readings or keys, so `discarded_folders` does not bother the owner with it.
    """
    return f"{UNUSED_PREFIX if is_empty else DISCARDED_PREFIX}{hex_id(successor)}"


def discarded_folders(path: Path) -> list[Path]:
    return sorted(path.glob(f"{DISCARDED_PREFIX}*"))


def mark_diverged(path: Path, reason: str) -> None:
    """Record durably in the data directory that the node has committed entries which its cluster lacks.

    The cluster's log moves on, and may not show the contradiction again.
    """
    write_file(path / DIVERGED_FILE, f"{reason}\n".encode())


def has_left_cluster(path: Path) -> bool:
    """Return whether the directory is marked as quarantined, diverged or removed."""
    return any((path / name).exists() for name in (QUARANTINE_FILE, DIVERGED_FILE, REMOVED_FILE))


def page_sizes(path: Path) -> dict[str, int]:
    """Return the page size of each LMDB file in a data directory, which may be in use. Raises OSError, CorruptData."""
    if not path.exists():
        return {}
    files = sorted(path.glob(f"*/{DATA_FILE}"))
    return {f"{file.parent.name}/{DATA_FILE}": page_bytes_of_file(file) for file in files}


def check_holds_node(path: Path) -> None:
    """Raise DataDirectoryRefused if the directory is missing, empty or discarded. It changes nothing.

    `open` would make a new node there.
    """
    try:
        is_empty = not path.exists() or _is_new(path)
    except OSError:
        # `open` says what is in the way.
        return
    if is_empty:
        raise DataDirectoryRefused(
            f"{path} {'holds no node' if path.exists() else 'does not exist'}: nothing was changed; name the node's "
            "data directory with --data"
        )


@contextmanager
def kept_from_others(path: Path) -> Iterator[DirectoryLock]:
    """Hold the data directory's lock during a `with` block. Raises DataDirectoryRefused if another process has it."""
    lock = DirectoryLock(path)
    try:
        yield lock
    finally:
        lock.release()


def _is_new_already(path: Path) -> bool:
    try:
        return _is_new(path)
    except InDoubt:
        return False


def ensure_directory(path: Path) -> None:
    """Create a data directory if it is missing. Raises DataDirectoryRefused."""
    for link in (path, *path.parents):
        if os.path.islink(link) and not link.exists():
            raise DataDirectoryRefused(
                f"{link} is a link to {link.readlink()}, which does not exist: nothing was changed; mount its disk, "
                "or create that directory"
            )
    if path.exists() and not path.is_dir():
        raise DataDirectoryRefused(f"{path} is a file, a directory is expected; name another with --data")
    try:
        make_directory(path)
    except OSError as error:
        raise DataDirectoryRefused(
            f"{path} cannot be created: {error.strerror}; create it, owned by the user that runs "
            f"Raftberry, or name another with --data"
        ) from error


def _is_new(path: Path) -> bool:
    if (path / CREATING_FILE).exists():
        return True
    ignored = (*NO_CONTENT, f"{CREATING_FILE}.tmp")
    found = sorted(entry.name for entry in path.iterdir() if entry.name not in ignored)
    if not found:
        return True
    if IDENTITY_FILE in found:
        return False
    if JOURNAL_DIRECTORY in found or CURRENT_FILE in found:
        raise InDoubt(
            f"{path} holds {', '.join(found)} but no identity: it was partly wiped, and what is left "
            f"cannot be trusted to vote: {_DOUBT}; restore the whole directory"
        )
    raise DataDirectoryRefused(
        f"{path} holds {', '.join(found[:5])}, which is not Raftberry's; name an empty directory with --data"
    )


def _create(
    path: Path, expected: Identity, draw_member_id: Callable[[], int], options: StorageOptions
) -> Identity:
    _set_aside(path)
    write_file(path / CREATING_FILE, b"")
    for entry in _data_entries(path):
        remove(entry)
    LmdbJournal.create(path / JOURNAL_DIRECTORY, map_bytes=options.journal_map_bytes).close()
    LmdbStore.create(path, map_bytes=options.store_map_bytes).close()
    identity = replace(expected, member_id=MemberId(draw_member_id()))
    assert 0 < identity.member_id < 1 << 64, "a member id has 64 bits and is never 0"
    write_file(path / IDENTITY_FILE, encode_identity(identity))
    remove(path / CREATING_FILE)
    return identity


def _data_entries(path: Path) -> list[Path]:
    return [
        entry
        for entry in sorted(path.iterdir())
        if entry.name in _OURS or re.fullmatch(r"store\.\d+", entry.name)
    ]


def _set_aside(path: Path) -> None:
    """Move discarded data into the folder that the file CREATING names, if any. Safe to repeat after a crash."""
    marker = path / CREATING_FILE
    name = marker.read_text(errors="replace") if marker.exists() else ""
    if name.startswith((DISCARDED_PREFIX, UNUSED_PREFIX)):
        move_entries(_data_entries(path), path, path / Path(name).name)


def _read_identity(path: Path) -> Identity:
    try:
        return decode_identity((path / IDENTITY_FILE).read_bytes())
    except CorruptData as error:
        raise InDoubt(f"{path}: {error}: {_DOUBT}; restore the whole directory") from error
    except OSError as error:
        raise DataDirectoryRefused(
            f"{path / IDENTITY_FILE} cannot be read: {error.strerror}; check owner and card"
        ) from error


def _check_parts(path: Path) -> None:
    for part in (JOURNAL_DIRECTORY, CURRENT_FILE):
        if not (path / part).exists():
            raise InDoubt(
                f"{path} has an identity but no {part}: it was partly wiped and may have forgotten votes "
                f"and acknowledged writes: {_DOUBT}; restore the whole directory"
            )


def _check_name(path: Path, found: Identity, name: str) -> None:
    if found.name != name:
        raise DataDirectoryRefused(
            f"{path} belongs to node {found.name!r}, this is {name!r}; check --name and --data"
        )


def _check_identity(path: Path, found: Identity, expected: Identity) -> None:
    _check_name(path, found, expected.name)
    if not found.belongs_to(MachineId(expected.machine, expected.board)):
        raise OnOtherMachine(
            f"{path} belongs to machine {found.machine!r}, this is {expected.machine!r}: a cloned or moved "
            f"card, and two nodes with one identity would vote twice: {_DOUBT}"
        )
    if expected.founders and found.founders and found.founders != expected.founders:
        raise DataDirectoryRefused(
            f"{path} belongs to a cluster bootstrapped by {', '.join(found.founders)}, "
            f"--initial-members names {', '.join(expected.founders)}: another cluster; name the "
            f"initial members as at the first start, or another directory with --data"
        )
