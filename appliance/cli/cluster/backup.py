"""backup and restore: the whole state in one checked file, and a new cluster made from it."""

from __future__ import annotations

import os
import sys
import time
from collections import Counter
from collections.abc import Generator, Iterator
from contextlib import AbstractContextManager, closing, nullcontext, suppress
from functools import partial
from pathlib import Path
from typing import IO

import click

from appliance.cli.arguments import OutputFile
from appliance.cli.byte_progress import byte_progress
from appliance.cli.cluster.login import other_cluster, print_link
from appliance.cli.cluster.old_members import OldMembers, copy_note, look_for_members, superseding_notes
from appliance.cli.cluster.own_service import OwnService
from appliance.cli.cluster.salvage import salvaged
from appliance.cli.cluster.stopped_join import stopped_directory
from appliance.cli.common import note, output_option
from appliance.cli.connecting import pass_connection, with_connection
from appliance.cli.output import emit_one
from appliance.cli.questions import confirm, is_at_terminal
from appliance.config.load import Config, load
from appliance.daemon.founding.preparing import install_secret, secret_authority
from appliance.errors import DataDirectoryRefused, RaftberryError
from appliance.host import container
from appliance.host.filesystem import FAT_ADVICE, file_bytes_max
from appliance.host.machine_id import MDNS_DOMAIN, advertised_host, host_name, machine_id
from appliance.host.whole_file import whole_file
from appliance.model import ClusterId, MemberId, Ownership, hex_id
from appliance.node.recovery.backup_check import check_backup
from appliance.node.recovery.backup_file import BLOCK_BYTES_MAX, BackupReader
from appliance.node.recovery.own_member import own_member
from appliance.node.recovery.restore_room import check_room
from appliance.node.recovery.restoring import NewNode, Restored, opened_for_its_owner, restore
from appliance.node.recovery.stored_backup import backup_of_directory
from appliance.peers.founding import derive_cluster_id
from appliance.replication.advice import TAKE_ADDRESS, TAKE_SESSION, address_and_name
from appliance.rpc.methods import BACKUP, RECORD_BACKUP
from appliance.security.cluster_secret import is_from_secret
from appliance.security.kept import folder_with_authority, readable_authority
from appliance.security.keyring import AUTHORITY_FILE, SECURITY_DIRECTORY, Authority, Keyring
from appliance.state.alarms.urls import shown
from appliance.storage.directory import discarded_name, finish_restore
from appliance.storage.identity import Identity, stored_identity
from appliance.storage.replacement import content_of
from appliance.storage.spool_file import SPOOL_FILE
from appliance.times.clock import system_random
from appliance.times.text import Instant
from appliance.util.addresses import is_loopback, split_address
from appliance.util.plural import counted
from appliance.util.shell import shell_command
from raftberry.v1 import cluster_pb2, login_pb2, maintenance_pb2, reading_pb2
from raftberry_grpc.connection import Connection
from raftberry_grpc.failures import Unreachable


class _TeeReader:
    """A file-like reader over a stream of chunks, which also copies each chunk to a file."""

    def __init__(self, chunks: Iterator[bytes], kept: IO[bytes]) -> None:
        self._chunks = chunks
        self._kept = kept
        self._buffer = bytearray()
        self.size_bytes = 0

    def read(self, size: int, /) -> bytes:
        while len(self._buffer) < size:
            chunk = next(self._chunks, None)
            if chunk is None:
                break
            self._buffer += chunk
            self.size_bytes += len(chunk)
            self._kept.write(chunk)
        data = bytes(self._buffer[:size])
        del self._buffer[:size]
        return data


@click.command("backup")
@click.argument("file", type=OutputFile())
@click.option(
    "--local",
    is_flag=True,
    help="Back up the asked node's own data. This needs no majority.",
)
@click.option(
    "--data",
    metavar="DIR",
    type=click.Path(path_type=Path),
    help="Ask no node, and read this data directory: that of a stopped node, or of another machine's disk.",
)
@click.option(
    "--salvage",
    is_flag=True,
    help="With --data: save all that can be read in a corrupt directory, and say what may be missing.",
)
# The script of a container's host writes FILE itself. It has the bytes sent, and gives them to `check-host-backup`.
@click.option("--for-host", is_flag=True, hidden=True)
@pass_connection
@output_option
def backup_command(
    connection: Connection,
    file: Path,
    local: bool,
    data: Path | None,
    salvage: bool,
    for_host: bool,
    output: str,
) -> None:
    """Write a backup of the whole cluster to FILE. The cluster keeps taking writes meanwhile.

    The backup is the state at one log index, with every write that was acknowledged before the command began. FILE
    appears, or replaces an earlier file, only when it is complete, checked and on disk. It holds secrets, so it gets
    mode 600. With sudo, it belongs to the user who typed the command. `raftberry auto-backup` has a node write backups
    automatically.

    \b
    Example: raftberry backup /media/usb/raftberry-$(date +%F).backup
    """
    consistency = reading_pb2.CONSISTENCY_LOCAL if local else reading_pb2.CONSISTENCY_LINEARIZABLE
    request = maintenance_pb2.BackupRequest(consistency=consistency, with_spool=True)
    if salvage:
        source = salvaged(data, None if for_host else file)
    else:
        source = _chunks_from_directory(data) if data else _chunks_from_node(connection, request)
    if for_host:
        _copy_checked(source, nullcontext(sys.stdout.buffer))
        return
    if file_bytes_max(file):
        note(f"warning: the backup of a large store fails on this disk. {FAT_ADVICE}")
    did_exist = os.path.isfile(file)
    reader, tables, size_bytes = _copy_checked(source, whole_file(file, is_secret=True))
    if did_exist:
        note(f"this replaced the earlier {click.format_filename(file)}")
    if _is_inside_container(file):
        note(
            f"warning: {click.format_filename(file)} is in the container or its volume, and is deleted with them. "
            "Copy it to the host with `docker cp`"
        )
    elif not data:
        _record_backup(connection, reader)
    _print_summary(reader, tables, output, file=click.format_filename(file), size_bytes=size_bytes)


@click.command("check-host-backup", hidden=True, params=backup_command.params)
@with_connection
def check_host_backup(connection: Connection, file: Path, data: Path | None, output: str, **_: bool) -> None:
    """Check and record the FILE that a container's host has written, from standard input. Takes backup's options."""
    reader, tables, size_bytes = _copy_checked(_chunks_from_stdin(), whole_file(Path(os.devnull)))
    if not data:
        _record_backup(connection, reader)
    _print_summary(reader, tables, output, file=click.format_filename(file), size_bytes=size_bytes)


def _copy_checked(
    source: Generator[bytes, None, None], destination: AbstractContextManager[IO[bytes]]
) -> tuple[BackupReader, Counter[str], int]:
    """Copy a backup while verifying it to its end. Return its reader, the record count by table, and its size."""
    with closing(source), destination as kept:
        received = _TeeReader(source, kept)
        reader = BackupReader(received)
        tables = Counter(table for table, _, _ in reader.records())
    return reader, tables, received.size_bytes


def _is_inside_container(file: Path) -> bool:
    volume = container.volume()
    if volume is None or not file.is_file():
        return False
    return file.resolve().is_relative_to(volume) or file.stat().st_dev == Path("/").stat().st_dev


def _record_backup(connection: Connection, backup: BackupReader) -> None:
    """Tell the cluster that a backup was made. Errors are ignored: they only cause a needless reminder."""
    request = maintenance_pb2.RecordBackupRequest(
        cluster_id=hex_id(backup.header.cluster_id), time_unix_nano=backup.header.time_unix_nano
    )
    with suppress(RaftberryError):
        connection.call(RECORD_BACKUP, request)


def _chunks_from_stdin() -> Generator[bytes, None, None]:
    yield from iter(partial(sys.stdin.buffer.read, BLOCK_BYTES_MAX), b"")


def _chunks_from_node(
    connection: Connection, request: maintenance_pb2.BackupRequest
) -> Generator[bytes, None, None]:
    try:
        yield from (response.data for response in connection.stream(BACKUP, request))
    except Unreachable as error:
        if (data := stopped_directory(connection)) is None:
            raise
        # The usual advice is to start the node, which could revive a cluster that was given up.
        backup = shell_command("sudo raftberry backup --data", data, "FILE")
        raise Unreachable(f"this node is stopped: nothing was saved; `{backup}` reads its disk") from error


def _chunks_from_directory(data: Path) -> Generator[bytes, None, None]:
    with opened_for_its_owner(data) as directory:
        yield from backup_of_directory(directory, wall_ns=time.time_ns())


@click.command("restore")
@click.argument("file", type=click.Path(exists=True, dir_okay=False, path_type=Path))
@click.option(
    "--name", help="Name of the new cluster's only node.  [default: as configured, or the host name]"
)
@click.option("--data", metavar="DIR", help="Its data directory.  [default: as configured]")
@click.option(
    "--replace",
    is_flag=True,
    help="Use a data directory that is not empty. A node's data moves into a folder there, and other files stay.",
)
@click.option(
    "--keep-ca",
    is_flag=True,
    help="Keep the data directory's CA, so that clients and their tokens keep working.",
)
@click.option("--check", is_flag=True, help="Only check FILE and say what it holds.")
@output_option
def restore_command(
    file: Path, name: str | None, data: str | None, replace: bool, keep_ca: bool, check: bool, output: str
) -> None:
    """Make a new cluster of one from the backup FILE.

    At a terminal the command asks before it replaces a node, stops and starts the service itself, and prints a login.
    The node is then open to the network if the old cluster was. In a script, stop the node first, and give --replace.
    The node then stays on loopback until `raftberry login` opens it, unless you give --keep-ca.

    Keys go back to the backup's values, and so do the settings of the programs that follow them.

    The command checks the restored data before it puts it in place. The cluster gets a new id, so old nodes cannot join
    it by accident. Add nodes with `raftberry invite`. Without --keep-ca it gets a new CA too, as it should after a
    theft. With cluster.secret_file, it gets that secret's CA, and is always open.

    If the CA stays, stop all old members first, because they take the same tokens. A restore over this machine's own
    member then supersedes its cluster, as `recover` does: the command looks which members run, and says which will
    stop. Try a backup only on a spare machine, and without --keep-ca.

    \b
    Example: raftberry restore raftberry.backup
    """
    with file.open("rb") as source:
        reader = BackupReader(source, where=click.format_filename(file))
        backup_bytes = file.stat().st_size if file.is_file() else None
        if check:
            with byte_progress("checking", backup_bytes) as count_read:
                tables = check_backup(reader, count_read)
            _print_summary(reader, tables, output, file=click.format_filename(file))
            return
        config = load(path=None, environment=os.environ, flags={"node.name": name, "storage.data": data})
        service = OwnService(config)
        finish_restore(config.data)
        if warning := check_room(file, config.data):
            note(f"warning: {warning}")
        authority = _authority_to_keep(config.data, reader) if keep_ca else secret_authority(config)
        keeps_ca = not _had_other_authority(config.data, reader, authority)
        stored = _member_with_authority(config.data, authority)
        replaced = own_member(config.data, machine_id()) if stored else None
        old = OldMembers(running=(), silent=(), voter_count=1)
        if replaced and len(replaced.members) > 1:
            old = _note_superseded(config, replaced)
        elif authority and keeps_ca:
            note(
                "old members with this CA take the same tokens. Unless this is a trial, stop them first, and keep "
                "them stopped: `sudo raftberry join` with --discard-data works on a stopped node"
            )
        if stored and not replaced and len(stored.members) > 1:
            note(copy_note(stored))
        status = service.status()
        name_holder = ""
        if is_at_terminal():
            name_holder = _find_name_holder(status)
            _confirm_restore(
                config,
                service,
                status,
                reader,
                name_holder=name_holder,
                stopped_names=old.stopped_names,
                replace=replace and not old.running,
            )
            replace = True
        member_id = MemberId(system_random().getrandbits(64) or 1)
        aside = discarded_name(member_id, is_empty=_is_empty(config.data, status))
        with service.stopped():
            node = _new_node(config, member_id, authority, replaced)
            restored = restore(
                reader,
                config.data,
                node,
                set_aside=aside if replace else None,
                now_ns=time.time_ns(),
                backup_bytes=backup_bytes,
                progress=byte_progress,
            )
            # The report comes before the start, which may fail.
            _print_restored(restored, config, config.data / aside, output)
            _note_access(restored, authority if keeps_ca else None)
            _note_inheritance(restored, config)
            _note_spooled(reader)
    if service.is_managed:
        # The node may not have heard yet that the cluster's name leads elsewhere.
        _print_login(service, Keyring(config.data).advertised_host if name_holder else "")
    else:
        note("start the node now; `sudo raftberry login` then logs a phone in")


def _is_empty(data: Path, status: cluster_pb2.GetStatusResponse | None) -> bool:
    """Return whether the node certainly has no readings or keys. One that waits for its first cluster has none."""
    if status is not None:
        return not (status.reading_count or status.key_count)
    stored = stored_identity(data)
    return stored is not None and not stored.cluster_id


def _member_with_authority(data: Path, authority: Authority | None) -> Identity | None:
    """Return the identity in this directory, if the restored node will have its CA."""
    earlier = readable_authority(data)
    if earlier is None or authority is None or earlier.pem != authority.pem:
        return None
    return stored_identity(data)


def _note_superseded(config: Config, own: Identity) -> OldMembers:
    """Say what a restore over this machine's own member does to the others, and return them."""
    old = look_for_members(config.data, own, is_insecure=config.security.insecure)
    for text in superseding_notes(own, old):
        note(text)
    return old


def _note_inheritance(restored: Restored, config: Config) -> None:
    """Say what the restored cluster leaves to the old one, and how to take it."""
    if restored.inheritance.yielded_session and (restored.has_mqtt_source or config.mqtt.url):
        note(
            "the node reads your MQTT broker under another client id than the backup's cluster did. If that cluster is "
            f"permanently gone, type {TAKE_SESSION} soon, to store what the broker has queued for it"
        )
    what = address_and_name(restored.shared_address)
    if restored.inheritance.ownership is Ownership.YIELDED:
        note(f"the node still leaves {what} alone, until you type {TAKE_ADDRESS}")
    elif restored.shared_address or restored.is_opened:
        note(f"if the node sees another holder, it leaves {what} alone until you type {TAKE_ADDRESS}")


def _print_restored(restored: Restored, config: Config, aside: Path, output: str) -> None:
    if aside.exists():
        note(f"the data that was there is now in {aside}; delete it when nothing in it is missed")
        if (spool := aside / SPOOL_FILE).exists():
            note(
                f"{spool} has unstored messages; if the backup lacks them, move it into {config.data} while the node "
                "is stopped and has no holding file of its own"
            )
    emit_one(
        {
            "data": str(config.data),
            "cluster_id": hex_id(restored.cluster_id),
            "index": restored.position.index,
            "series": restored.series_count,
            "readings": restored.reading_count,
            "keys": restored.key_count,
        },
        output,
    )
    if restored.key_count:
        note(
            "keys have the backup's values again; check your programs' settings with `sudo raftberry kv list`"
        )
    for target in restored.alarm_targets:
        note(f"the new cluster sends messages about alarms to {target.name} ({shown(target.url)})")
    for receiver in restored.receivers:
        note(
            f"the new cluster keeps forwarding its readings to {receiver.name} ({receiver.address}). If this is a "
            "trial, type `sudo raftberry auto-forward off` there as soon as its node runs"
        )


def _had_other_authority(data: Path, backup: BackupReader, authority: Authority | None) -> bool:
    """Return whether the directory shows that the backup's cluster had another CA. The backup itself has none."""
    own, earlier = stored_identity(data), readable_authority(data)
    if own is None or authority is None:
        return False
    if own.cluster_id != backup.header.cluster_id:
        # A fresh installation has made a CA of its own.
        return authority.is_of(own.cluster_id)
    return earlier is not None and earlier.pem != authority.pem


def _note_access(restored: Restored, kept: Authority | None) -> None:
    """Say who can use the restored cluster. The backup cannot know what was revoked after it."""
    if restored.is_opened:
        note("the node listens for other machines, encrypted")
    if is_from_secret(kept):
        note(
            "the CA stays if the old cluster had this secret, and programs keep their tokens. A theft needs a "
            "new secret: make one with `raftberry secret create`, give it to all devices, and restore with that"
        )
    elif kept:
        note("the CA is kept: programs that know it keep their certificate and their tokens")
    elif restored.is_opened:
        note(
            "its CA is new: each Python sensor needs a new token, and other programs need the new certificate"
        )
    if restored.token_names:
        note(
            f"the nodes accept these tokens, also if you revoked them after the backup: "
            f"{', '.join(restored.token_names)}. `sudo raftberry token revoke NAME` ends one"
        )
    if restored.mqtt_user_names:
        note(
            "these MQTT users are valid with the passwords that they had, also if you deleted them after the backup: "
            f"{', '.join(restored.mqtt_user_names)}. `sudo raftberry mqtt user delete NAME` ends one"
        )


def _authority_to_keep(data: Path, backup: BackupReader) -> Authority:
    """Return the data directory's CA, and warn if it cannot be the backup's. Raises DataDirectoryRefused."""
    file = data / SECURITY_DIRECTORY / AUTHORITY_FILE
    remedy = "copy that file there from the old SD card or from another member"
    if earlier := folder_with_authority(data, ClusterId(backup.header.cluster_id)):
        copy = shell_command("sudo cp -a", earlier / SECURITY_DIRECTORY, data)
        remedy = f"bring back the CA that an earlier restore has moved away, with `{copy}`"
    authority = readable_authority(data)
    if authority is None:
        raise DataDirectoryRefused(
            f"no CA with its key can be read in {file}: nothing was changed; {remedy}, or omit --keep-ca"
        )
    if _had_other_authority(data, backup, authority):
        note(
            f"warning: {file} is the CA of another cluster than the backup's, whose programs do not know it. For "
            f"them, {remedy}, and restore then"
        )
    return authority


def _find_name_holder(status: cluster_pb2.GetStatusResponse | None) -> str:
    """Warn if another cluster answers to the shared name, and return its address or an empty text."""
    return other_cluster(
        "The restored node leaves that name to a cluster that keeps running",
        # A cluster of one ends with the restore. A larger one goes on.
        own_cluster_id=status.cluster_id if status and len(status.peers) == 1 else "",
    )


def _confirm_restore(
    config: Config,
    service: OwnService,
    status: cluster_pb2.GetStatusResponse | None,
    backup: BackupReader,
    *,
    name_holder: str,
    stopped_names: str,
    replace: bool,
) -> None:
    """Ask for confirmation if the restore would replace a node, or run beside a live cluster. Raises Abort on no."""
    has_content = bool(content_of(config.data))
    if not (name_holder or service.is_managed or (has_content and not replace)):
        return
    made = Instant(backup.header.time_unix_nano)
    note(f"the backup was made by {backup.header.node} at {made}")
    if status:
        note(
            f"this node has {counted(status.reading_count, spec=',')} now, in a cluster of {len(status.peers)}"
        )
    effect = ""
    if stopped_names:
        effect = f", and stop {stopped_names}"
    elif name_holder:
        effect = f", beside the cluster at {name_holder}"
    kept = f" A node's data in {config.data} is kept in a folder there." if has_content else ""
    confirm(f"Make a new cluster of one from the backup{effect}?{kept}", instead=None)


def _new_node(
    config: Config, member_id: MemberId, authority: Authority | None, replaced: Identity | None
) -> NewNode:
    return NewNode(
        name=config.node.name,
        machine_id=machine_id(),
        peer_address=config.listening("").peer.address,
        draw_member_id=lambda: member_id,
        cluster_id_of=lambda member: derive_cluster_id({config.node.name: member}),
        write_keyring=partial(_write_keyring, config, authority),
        replaces=replaced,
    )


def _write_keyring(config: Config, authority: Authority | None, data: Path, was_reachable: bool) -> str:
    """Store the kept CA, if any, and open the node to the network as the old cluster was. Return its peer address then.

    Return "" if it stays closed: if the configuration says so, or in a script that keeps no CA. That may only be trying
    out the backup, beside the live cluster and without tokens.
    """
    if authority and config.cluster.secret_file:
        keyring = Keyring(data)
        install_secret(config, keyring, authority)
        return config.listening(keyring.advertised_host).advertised_peer_address
    if authority:
        Keyring(data).set_authority(authority)
        with suppress(DataDirectoryRefused):
            old = Keyring(config.data)
            # Clients may check the certificate for a host that the owner has chosen.
            if old.advertised_host:
                Keyring(data).open_to_network(old.advertised_host)
                return config.listening(old.advertised_host).advertised_peer_address
    opened = config.listening("anywhere")
    hosts = [split_address(section.address, what="address")[0] for section in (opened.client, opened.peer)]
    is_wanted = was_reachable and (authority is not None or is_at_terminal())
    if not is_wanted or config.security.insecure or any(map(is_loopback, hosts)):
        return ""
    # A machine that has no address yet will answer to its name.
    host = advertised_host() or f"{host_name()}{MDNS_DOMAIN}"
    Keyring(data).open_to_network(host)
    return config.listening(host).advertised_peer_address


def _print_login(service: OwnService, host: str) -> None:
    """Print a login link to `host`. If that is empty, the node chooses one."""
    try:
        with service.connect() as connection:
            print_link(connection, login_pb2.CreateLoginRequest(host=host))
    except RaftberryError as error:
        # The exit status is that of the restore, which must not be repeated for this.
        note(f"the backup is restored, but no login was made ({error}); type `sudo raftberry login`")


def _note_spooled(reader: BackupReader) -> None:
    if reader.spooled_count:
        spooled = counted(
            reader.spooled_count, "reading or retained message", "readings and retained messages", spec=","
        )
        note(
            f"the backup also holds {spooled} from the holding file of "
            f"{reader.header.node}. A restored node stores them when it starts"
        )


def _print_summary(reader: BackupReader, tables: Counter[str], output: str, **more: object) -> None:
    """Print the header and record counts of a verified backup.

    It also says that the backup is sound: at a terminal, and below a table with series but 0 blocks, as a young
    store has, which must not look like no readings.
    """
    header = reader.header
    row = {
        "cluster_id": hex_id(header.cluster_id),
        "node": header.node,
        "version": header.version,
        "made": Instant(header.time_unix_nano),
        "index": header.index,
        "series": tables["series"],
        "blocks": tables["blocks"],
        "keys": tables["keys"],
    }
    emit_one(row | more, output)
    _note_spooled(reader)
    if is_at_terminal() or (output == "table" and tables["series"] and not tables["blocks"]):
        note(f"the backup is intact, and holds the readings of {tables['series']:,} series")
