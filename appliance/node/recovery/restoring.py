"""Restoring a backup to the data directory of a new cluster with one member.

Invariant: the new data counts only when all of it is durable and was read back (storage/replacement.py). A run that
fails before that changes nothing. The directory's lock is held throughout. The cluster and its member get new ids, so
no node of the old cluster ever has a link to it. Runs before any thread exists.
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from pathlib import Path
from typing import Final

from msgspec import Struct

from appliance.errors import CorruptData, DataDirectoryRefused, DiskFull, InDoubt
from appliance.model import ClusterId, Inheritance, MachineId, Member, MemberId, Position
from appliance.node.recovery.backup_file import BackupReader
from appliance.node.recovery.jump import jump_of, with_revision_ahead
from appliance.node.recovery.old_data import raise_state, refuse_old_directory
from appliance.node.recovery.spooled import RestoredSpool
from appliance.replication.advice import salvage_advice
from appliance.replication.serving.inheritance import inheritance_after_restore
from appliance.state import StateMachine
from appliance.state.alarms.records import without_open_messages
from appliance.state.alarms.rules import Target
from appliance.state.broker.records import survives_restore
from appliance.state.configuration import CONFIGURATION_KEY, encode_record, founding_configuration
from appliance.state.forward.receivers import StoredReceiver
from appliance.state.layouts import decode_member, encode_member
from appliance.state.logins import LOGIN_KEY
from appliance.state.settings.table import LAST_BACKUP_KEY
from appliance.storage.batch import LOG_START
from appliance.storage.directory import DataDirectory, ensure_directory, kept_from_others
from appliance.storage.files import file_errors, make_directory, remove
from appliance.storage.identity import Identity, stored_identity
from appliance.storage.lmdb_store import LmdbInstaller
from appliance.storage.replacement import (
    BUILDING,
    LOCK_FILE,
    NODE_ENTRY,
    commit_replacement,
    content_of,
    finish_replacement,
    node_entries,
)
from appliance.storage.store import Record
from appliance.tsdb.format.ids import encode_id
from appliance.util.addresses import is_loopback

_OWN_KEY = ("meta", CONFIGURATION_KEY)
"""The record that a new cluster does not take over, besides the table of members."""

ROOM_REMEDY: Final = "remove other files, or name a directory on a larger disk with --data"

Progress = Callable[[str, int | None], AbstractContextManager[Callable[[int], None]]]
"""Shows a step, given its name and its bytes, if they are known. The context yields a function that counts bytes."""


def _no_progress(_step: str, _total_bytes: int | None) -> AbstractContextManager[Callable[[int], None]]:
    return nullcontext(lambda _: None)


class NewNode(Struct, frozen=True):
    """The only member of the new cluster. cluster_id_of: returns the cluster's id for a member's id.

    write_keyring: is called with the new directory, and with whether other machines could reach the old cluster. It
    returns the node's peer address if it has opened the node to them, or else an empty text.
    """

    name: str
    machine_id: MachineId
    peer_address: str
    draw_member_id: Callable[[], int]
    cluster_id_of: Callable[[MemberId], ClusterId]
    write_keyring: Callable[[Path, bool], str]
    replaces: Identity | None = None
    """The member whose place it takes. That one's peers are to stand by when they meet the new node."""


class Restored(Struct, frozen=True):
    """The content of the new data directory, as it was read back."""

    position: Position
    """That of the backup. The log goes on far ahead of it."""

    cluster_id: ClusterId
    series_count: int
    reading_count: int
    key_count: int
    alarm_targets: tuple[Target, ...]
    """The targets to which the new cluster sends messages about alarms."""

    token_names: tuple[str, ...]
    mqtt_user_names: tuple[str, ...]
    is_opened: bool
    shared_address: str
    has_mqtt_source: bool
    receivers: tuple[StoredReceiver, ...]
    inheritance: Inheritance


def restore(
    backup: BackupReader,
    path: Path,
    node: NewNode,
    *,
    set_aside: str | None,
    now_ns: int = 0,
    backup_bytes: int | None = None,
    progress: Progress = _no_progress,
) -> Restored:
    """Make the data directory at path from a backup.

    set_aside: the folder in it for the old node's files, from `discarded_name`. None: refuse a directory with content.
    now_ns: this machine's clock, if it is known. The older the backup, the further the log jumps ahead.
    Raises CorruptData (the backup), DataDirectoryRefused (the directory), StorageFailed.
    """
    if content_of(path) and set_aside is None:
        raise DataDirectoryRefused(
            f"{path} is not empty: nothing was changed; name another directory with --data, or give --replace to "
            "move the node's data into a folder there. Other files stay"
        )
    owner = owner_of(path)
    building = path / BUILDING
    ensure_directory(path)
    with kept_from_others(path) as lock:
        give(path / LOCK_FILE, owner)
        finish_replacement(path)
        remove(building)
        earlier = stored_identity(path)
        jump = jump_of(
            backup.header.index,
            age_ns=now_ns - backup.header.time_unix_nano,
            earlier_index=earlier.jumped_to if earlier else 0,
        )
        try:
            restored = _build(backup, building, node, jump, backup_bytes=backup_bytes, progress=progress)
            if set_aside and node_entries(path):
                make_directory(building / set_aside)
            give(building, owner)
            commit_replacement(path)
        except BaseException as error:
            # Half a data directory is useless, and may fill the disk. An error here must not hide the first one.
            shutil.rmtree(building if owner else path, ignore_errors=True)
            if isinstance(error, DiskFull):
                # The disk has room again by now, so the owner could not see which one was full.
                raise DiskFull(
                    f"the disk is full, so the backup does not fit into {path}. Nothing was replaced; {ROOM_REMEDY}"
                ) from error
            raise
        finish_replacement(path)
        # The new files were read back, however the node of the old ones has ended.
        lock.clear()
    return restored


def _build(
    backup: BackupReader,
    building: Path,
    node: NewNode,
    jump: int,
    *,
    backup_bytes: int | None,
    progress: Progress,
) -> Restored:
    """Write the backup into a new data directory at `building`, with a new identity, and verify it by reading it
    back.
    """
    header = backup.header
    position = Position(header.index + jump, header.term)
    with DataDirectory.open(
        building,
        name=node.name,
        machine_id=node.machine_id,
        founders=[node.name],
        draw_member_id=node.draw_member_id,
    ) as directory:
        member_id = directory.identity.member_id
        old_members: list[Member] = []
        cluster_id = node.cluster_id_of(member_id)
        spool = RestoredSpool(building, header.cluster_id, cluster_id)
        installer = directory.store.begin_install(position)
        with progress("restoring", backup_bytes) as count_read:
            records = backup.records(spool.add, count_read)
            installer.add(records_for_new_cluster(records, jump, old_members.append))
        spool.flush()
        opened_address = node.write_keyring(building, any(map(_is_reachable, old_members)))
        members = (Member(member_id, node.name, 1, opened_address or node.peer_address),)
        installer.add(_membership_records(members))
        replaced = directory.store
        directory.replace_store(installer.finish())
        replaced.close()
        directory.set_cluster(cluster_id, members)
        directory.remember_restored(ClusterId(header.cluster_id))
        old = node.replaces
        if old is not None and (len(old.members) > 1 or old.superseded):
            # Another cluster's backup lacks all of the old members' entries.
            is_its_backup = header.cluster_id == old.cluster_id
            directory.supersede(old, Position(header.index, header.term) if is_its_backup else LOG_START)
        directory.remember_jump(position.index)
        state = _read_back(directory, installer, progress)
        if raise_state(state, header.time_unix_nano):
            for batch in state.capture_checkpoint().batches(directory.store.snapshot):
                directory.store.commit(batch)
        directory.remember_inheritance(inheritance_after_restore(header.cluster_id, state.settings, old))
        return Restored(
            position=Position(header.index, header.term),
            cluster_id=cluster_id,
            series_count=state.series_count + state.text_series_count,
            reading_count=state.reading_count,
            key_count=state.key_count,
            alarm_targets=tuple(target for _, target in sorted(state.alarms.targets.items())),
            token_names=tuple(sorted(state.access.tokens)),
            mqtt_user_names=tuple(sorted(state.settings.users)),
            is_opened=bool(opened_address),
            shared_address=state.settings.address,
            has_mqtt_source=state.settings.source is not None,
            receivers=tuple(one for _, one in sorted(state.settings.forwarding.receivers.items())),
            inheritance=directory.identity.inheritance,
        )


def _read_back(directory: DataDirectory, installer: LmdbInstaller, progress: Progress) -> StateMachine:
    """Check that the store holds what was written to it, and that the state machine understands it."""
    finding = "records are missing, or are others"
    try:
        with progress("reading back", installer.written_bytes) as count_read:
            is_whole = directory.store.read_tally(count_read) == installer.written
    except CorruptData as error:
        is_whole, finding = False, str(error).partition(";")[0]
    if not is_whole:
        raise CorruptData(
            "restored store",
            f"what was read back is not what was written to {directory.path} ({finding}): check the card",
        )
    with directory.store.snapshot() as reader:
        return StateMachine.restore(reader)


def records_for_new_cluster(
    records: Iterable[Record], jump: int, note_member: Callable[[Member], None]
) -> Iterator[Record]:
    """Yield a backup's records as a restore writes them. note_member: gets each member of the old cluster."""
    return restored_records(_noting_members(with_revision_ahead(records, jump), note_member))


def restored_records(records: Iterable[Record]) -> Iterator[Record]:
    """Yield those records of a backup that a new cluster takes over."""
    return _without_pending_messages(_without_outdated(_without_configuration(records)))


def _noting_members(records: Iterable[Record], note: Callable[[Member], None]) -> Iterator[Record]:
    for table, key, value in records:
        if table == "members":
            note(decode_member(key, value))
        yield table, key, value


def _is_reachable(member: Member) -> bool:
    """Return whether the member listened for other machines. Until it does, its address is on loopback."""
    return not is_loopback(member.peer_address.rpartition(":")[0].strip("[]"))


def _without_configuration(records: Iterable[Record]) -> Iterator[Record]:
    return (record for record in records if record[0] != "members" and record[:2] != _OWN_KEY)


def _without_outdated(records: Iterable[Record]) -> Iterator[Record]:
    """Drop the record of the last backup, which is the old cluster's, and the logins of browsers.

    A backup may hold a login that was ended since, as for a lost phone.
    """
    for table, key, value in records:
        is_login = table == "access" and key.startswith(LOGIN_KEY)
        if not is_login and (table, key) != ("settings", LAST_BACKUP_KEY):
            yield table, key, value


def _without_pending_messages(records: Iterable[Record]) -> Iterator[Record]:
    """Drop undelivered alarm and MQTT messages. They are outdated, and the old cluster may still send them."""
    return (
        (table, key, without_open_messages(key, value) if table == "alarms" else value)
        for table, key, value in records
        if table != "broker" or survives_restore(key)
    )


def _membership_records(members: tuple[Member, ...]) -> list[Record]:
    record = encode_record(founding_configuration(members))
    own = [("members", encode_id(member.member_id), encode_member(member)) for member in members]
    return [(*_OWN_KEY, record), *own]


@contextmanager
def opened_for_its_owner(path: Path, *, name: str = "") -> Iterator[DataDirectory]:
    """Open the directory of any machine for a command. The files that root makes there go to the directory's owner."""
    refuse_old_directory(path)
    owner = owner_of(path)
    with advising_salvage(path), DataDirectory.open_as_found(path, name=name) as directory:
        try:
            yield directory
        finally:
            for entry in path.iterdir():
                if (entry.name == LOCK_FILE or NODE_ENTRY.fullmatch(entry.name)) and not entry.is_symlink():
                    give(entry, owner)


@contextmanager
def advising_salvage(path: Path) -> Iterator[None]:
    """Append advice on `backup --salvage` to an error about damage that the block raises."""
    try:
        yield
    except (CorruptData, InDoubt) as error:
        error.args = (f"{error}; {salvage_advice(path)}",)
        raise


def owner_of(path: Path) -> tuple[int, int] | None:
    """Return the uid and gid of a directory, or None if it is missing. They are the service's when root restores."""
    if not path.exists():
        return None
    found = path.stat()
    return found.st_uid, found.st_gid


def give(path: Path, owner: tuple[int, int] | None) -> None:
    """Change the owner of `path` and all in it to this uid and gid, so that the service can read what root wrote.

    Links in path are not followed: on another machine's card they lead to this machine's files.
    """
    if owner is None or owner == (os.geteuid(), os.getegid()):
        return
    with file_errors(f"giving {path} to user {owner[0]}"):
        if path.is_file():
            os.chown(path, *owner, follow_symlinks=False)
        for folder, _, files in os.walk(path.resolve()):
            os.chown(folder, *owner, follow_symlinks=False)
            for file in files:
                os.chown(os.path.join(folder, file), *owner, follow_symlinks=False)
