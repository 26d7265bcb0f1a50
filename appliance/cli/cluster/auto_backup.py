"""auto-backup: commands that switch automatic backups, and the reminder about old backups, on and off."""

from __future__ import annotations

import os
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from itertools import takewhile
from pathlib import Path
from typing import Any

import click

from appliance.cli.common import DurationType, note, output_option
from appliance.cli.connecting import ConnectedGroup, pass_connection
from appliance.cli.editing import edits
from appliance.cli.output import changed_field, emit_one
from appliance.cli.questions import confirm
from appliance.errors import RaftberryError
from appliance.host.filesystem import FAT_ADVICE, file_bytes_max
from appliance.rpc.methods import GET_BACKUPS, GET_STATUS, SET_BACKUP_REMINDER, START_BACKUPS, STOP_BACKUPS
from appliance.storage.files import make_directory
from appliance.times.text import Instant
from appliance.util.options import Options, duration_option
from appliance.util.units import Duration, format_duration, format_size
from raftberry.v1 import backups_pb2, cluster_pb2
from raftberry_grpc.connection import Connection
from raftberry_grpc.endpoints import UNIX_PREFIX


@click.group("auto-backup", cls=ConnectedGroup, invoke_without_command=True)
@pass_connection
@output_option
def auto_backup(connection: Connection, output: str) -> None:
    """Show which node writes backups automatically, and when the newest backup of any kind was made.

    \b
    Example: raftberry auto-backup
    """
    if click.get_current_context().invoked_subcommand:
        return
    state = connection.call(GET_BACKUPS, backups_pb2.GetBackupsRequest())
    row: dict[str, object] = {
        "node": state.node,
        "folder": state.folder,
        "every": format_duration(state.every_nano) if state.node else None,
        "keep": state.keep or None,
        "last": Instant(state.last_unix_nano) if state.last_unix_nano else None,
        "last_written_by": state.last_written_by,
        "reminder": state.reminds,
    }
    emit_one(row, output)
    for other in state.others:
        note(
            f"the folder also has {other.count} of cluster {other.cluster_id} ({format_size(other.size_bytes)}), "
            f"the newest is {other.newest_file}. Backups from before a restore or a recovery, or of another cluster, "
            "are kept until you delete them"
        )
    if not state.node:
        note(
            "to have backups written, type `sudo raftberry auto-backup on FOLDER` on a node with a second disk"
        )


def backup_options(state: backups_pb2.GetBackupsResponse) -> Options:
    return {"--every": duration_option(state.every_nano), "--keep": str(state.keep) if state.keep else None}


def _read_schedule(connection: Connection, _: Mapping[str, Any]) -> backups_pb2.GetBackupsResponse:
    # Only a local socket answers this, so no folder is made for the node of another machine.
    with connection.clone(connection.endpoints[:1]) as own_node:
        return own_node.call(GET_BACKUPS, backups_pb2.GetBackupsRequest(linearizable=True))


@auto_backup.command()
@click.argument("folder", type=click.Path(file_okay=False, readable=False, resolve_path=True, path_type=Path))
@click.option(
    "--every",
    "every_nano",
    type=DurationType(),
    default="1d",
    show_default=True,
    help="How often to write a backup. At least 10m.",
)
@click.option(
    "--keep",
    type=click.IntRange(1, 100_000),
    default=7,
    show_default=True,
    help="How many backups to keep. Older ones are deleted.",
)
@click.option("--yes", is_flag=True, help="Do not ask if backups will be deleted.")
@pass_connection
@edits(backups_pb2.GetBackupsResponse, _read_schedule, backup_options)
def on(
    connection: Connection,
    stored: backups_pb2.GetBackupsResponse,
    folder: Path,
    every_nano: Duration,
    keep: int,
    yes: bool,
) -> None:
    """Make FOLDER, and have this machine's node write backups there from now on.

    FOLDER must be on another disk than the readings, below /media, /mnt or /srv. One node of a cluster writes these
    backups: the one on which this command was typed last. An option that you omit stays.

    \b
    Example: sudo raftberry auto-backup on /media/usb/raftberry
    """
    # Backups that were made by hand, or by another cluster, are never deleted.
    cluster_id = connection.call(GET_STATUS, cluster_pb2.GetStatusRequest()).cluster_id
    count = len(list(folder.glob(f"raftberry-*Z-{cluster_id}.backup")))
    is_new_limit = keep < stored.keep or str(folder) != stored.folder
    if is_new_limit and keep < count and not yes:
        confirm(f"{folder} has {count} backups. Keep only the newest {keep} from now on?")
    request = backups_pb2.StartBackupsRequest(folder=str(folder), every_nano=every_nano, keep=keep)
    endpoint = connection.endpoints[0]
    socket = Path(endpoint.removeprefix(UNIX_PREFIX)).stat()
    with connection.clone([endpoint]) as own_node, _folder_owned_like(folder, socket):
        response = own_node.call(START_BACKUPS, request)
    note(
        f"this node writes a backup to {folder} every {format_duration(every_nano)}, and keeps {keep}"
        f"{_if_repeated(response)}"
    )
    if folder.stat().st_dev == Path("/").stat().st_dev:
        note(
            f"warning: {folder} is on the system's disk, so these backups are lost with this machine. If you meant "
            "another disk, mount it, and type this command again"
        )
    if file_bytes_max(folder):
        note(f"warning: backups to {folder} end when the store has grown. {FAT_ADVICE}")
    if response.replaced_node:
        note(f"{response.replaced_node} writes them no more; its files stay")
    note("`sudo raftberry auto-backup` shows the last one")


@auto_backup.command()
@pass_connection
def off(connection: Connection) -> None:
    """End the backups that `auto-backup on` began on any node. Their files stay.

    \b
    Example: sudo raftberry auto-backup off
    """
    response = connection.call(STOP_BACKUPS, backups_pb2.StopBackupsRequest())
    note(f"automatic backups are off{_if_repeated(response)}; their files stay")


@auto_backup.command()
@click.argument("switch", type=click.Choice(["on", "off"]))
@pass_connection
def reminder(connection: Connection, switch: str) -> None:
    """Choose whether the dashboard's Home says that there is no backup of the last 30 days.

    \b
    Example: sudo raftberry auto-backup reminder off
    """
    response = connection.call(
        SET_BACKUP_REMINDER, backups_pb2.SetBackupReminderRequest(reminds=switch == "on")
    )
    note(f"the reminder is {switch}{_if_repeated(response)}")


def _if_repeated(response: object) -> str:
    return " (unchanged)" if changed_field(response)["changed"] is False else ""


@contextmanager
def _folder_owned_like(folder: Path, socket: os.stat_result) -> Iterator[None]:
    """Create the backup folder if it is missing, owned by the same user as the node's socket.

    If the body certainly failed, remove the directories that were created.
    """
    missing = list(takewhile(lambda path: not path.exists(), (folder, *folder.parents)))
    try:
        make_directory(folder)
        for path in missing:
            # FAT and some shares have neither modes nor owners. The node checks whether it may write.
            with suppress(OSError):
                path.chmod(0o755)
        if missing:
            with suppress(OSError):
                os.chown(folder, socket.st_uid, socket.st_gid, follow_symlinks=False)
        yield
    except (OSError, RaftberryError) as error:
        if not (isinstance(error, RaftberryError) and error.leaves_doubt):
            for path in missing:
                with suppress(OSError):
                    path.rmdir()
        raise
