"""backup and restore: the whole state in one checked file, and a new cluster made from it."""

from __future__ import annotations

import os
import time
from collections import Counter
from collections.abc import Generator, Iterator
from contextlib import closing
from pathlib import Path
from typing import IO

import click

from appliance.cli.common import connect, connection_options, note, output_option
from appliance.cli.output import emit_one
from appliance.config.load import load
from appliance.host.machine_id import machine_id
from appliance.host.whole_file import whole_file
from appliance.model import hex_id
from appliance.node.recovery.backup_file import BackupReader
from appliance.node.recovery.restoring import NewNode, opened_for_its_owner, restore
from appliance.node.recovery.stored_backup import backup_of_directory
from appliance.peers.founding import derive_cluster_id
from appliance.rpc.methods import BACKUP
from appliance.state.alarms.urls import shown
from appliance.storage.spool_file import SPOOL_FILE
from appliance.times.clock import system_random
from appliance.times.text import Instant
from appliance.util.units import Duration
from raftberry.v1 import maintenance_pb2, reading_pb2


class _Received:
    """The chunks of a backup as a source for BackupReader, which also keeps them in a file."""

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
@click.argument("file", type=click.Path(dir_okay=False, path_type=Path))
@click.option(
    "--local",
    is_flag=True,
    help="Back up the asked node's own copy. This needs no majority.",
)
@click.option(
    "--data",
    metavar="DIR",
    type=click.Path(path_type=Path),
    help="Ask no node, and read this data directory: that of a stopped node, or of another machine's card.",
)
@connection_options
@output_option
def backup_command(
    file: Path, local: bool, data: Path | None, endpoints: tuple[str, ...], timeout: Duration, output: str
) -> None:
    """Write a backup of the whole cluster to FILE. The cluster keeps taking writes meanwhile.

    The backup is the state at one log index, with every write that was acknowledged before the command began. FILE
    appears only when it is complete, checked and on disk.

    \b
    Example: raftberry backup /media/usb/raftberry-$(date +%F).backup
    """
    consistency = reading_pb2.CONSISTENCY_LOCAL if local else reading_pb2.CONSISTENCY_LINEARIZABLE
    request = maintenance_pb2.BackupRequest(consistency=consistency)
    source = _of_directory(data) if data else _of_node(endpoints, timeout, request)
    with closing(source), whole_file(file) as kept:
        received = _Received(source, kept)
        reader = BackupReader(received)
        tables = Counter(table for table, _, _ in reader.records())
    emit_one(
        _described(reader, tables) | {"file": click.format_filename(file), "size_bytes": received.size_bytes},
        output,
    )


def _of_node(
    endpoints: tuple[str, ...], timeout: Duration, request: maintenance_pb2.BackupRequest
) -> Generator[bytes, None, None]:
    with connect(endpoints, timeout) as connection:
        yield from (response.data for response in connection.stream(BACKUP, request))


def _of_directory(data: Path) -> Generator[bytes, None, None]:
    with opened_for_its_owner(data) as directory:
        yield from backup_of_directory(directory, wall_ns=time.time_ns())


@click.command("restore")
@click.argument("file", type=click.Path(exists=True, dir_okay=False, path_type=Path))
@click.option(
    "--name", help="Name of the new cluster's only node.  [default: as configured, or the host name]"
)
@click.option("--data", metavar="DIR", help="Its data directory.  [default: as configured]")
@click.option("--replace", is_flag=True, help="If the data directory exists, keep it under another name.")
@click.option("--check", is_flag=True, help="Only check FILE and say what it holds.")
@output_option
def restore_command(
    file: Path, name: str | None, data: str | None, replace: bool, check: bool, output: str
) -> None:
    """Make a new cluster of one from the backup FILE. Stop the node first.

    The command checks the restored data before it puts the data directory in place. The cluster gets a new id, so old
    nodes cannot join it by accident. Add nodes with `raftberry invite`.

    \b
    Example: raftberry restore raftberry.backup --replace
    """
    with file.open("rb") as source:
        reader = BackupReader(source, where=click.format_filename(file))
        if check:
            tables = Counter(table for table, _, _ in reader.records())
            emit_one(_described(reader, tables) | {"file": click.format_filename(file)}, output)
            return
        config = load(path=None, environment=os.environ, flags={"node.name": name, "storage.data": data})
        rng = system_random()
        node = NewNode(
            name=config.node.name,
            machine_id=machine_id(),
            peer_address=config.listening("").peer.address,
            draw_member_id=lambda: rng.getrandbits(64) or 1,
            cluster_id_of=lambda member: derive_cluster_id({config.node.name: member}),
        )
        aside = config.data.with_name(f"{config.data.name}.replaced-{int(time.time())}") if replace else None
        restored = restore(reader, config.data, node, set_aside=aside)
    if aside is not None and aside.exists():
        note(f"the directory that was there is now {aside}; remove it when nothing in it is missed")
        if (spool := aside / SPOOL_FILE).exists():
            note(f"{spool} has unstored messages; to keep them, move it into {config.data} before the start")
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
    for target in restored.alarm_targets:
        note(f"the new cluster sends messages about alarms to {target.name} ({shown(target.url)})")


def _described(reader: BackupReader, tables: Counter[str]) -> dict[str, object]:
    header = reader.header
    return {
        "cluster_id": hex_id(header.cluster_id),
        "node": header.node,
        "version": header.version,
        "made": Instant(header.time_unix_nano),
        "index": header.index,
        "series": tables["series"],
        "blocks": tables["blocks"],
        "keys": tables["keys"],
    }
