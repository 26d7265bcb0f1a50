"""recover: makes a new cluster of one node when the majority is lost for good."""

from __future__ import annotations

import os
import time
from collections.abc import Iterable
from typing import Final

import click

from appliance.cli.cluster.own_service import OwnService, service_config
from appliance.cli.common import note, output_option
from appliance.cli.main import EXIT_ERROR, EXIT_OK
from appliance.cli.output import emit_one
from appliance.cli.questions import confirm, is_at_terminal
from appliance.config.load import Config, load
from appliance.daemon.joining import read_intent
from appliance.errors import ConditionFailed, PermissionDenied, RaftberryError, StorageFailed
from appliance.host.machine_id import machine_id
from appliance.model import hex_id
from appliance.node.recovery.force_new_cluster import Holding, examine
from appliance.node.recovery.force_new_cluster import force_new_cluster as found_anew
from appliance.node.recovery.jump import jump_ahead
from appliance.node.recovery.restoring import opened_for_its_owner
from appliance.node.recovery.stored_backup import NewestReading, newest_reading, state_with_log
from appliance.replication.advice import OR_BY_SECRET, save_advice
from appliance.rpc.methods import CONFIRM_MOVE, GET_NEWEST_STORED
from appliance.security.keyring import Keyring
from appliance.storage.directory import DataDirectory
from appliance.times.clock import system_random
from appliance.times.text import format_local_time
from raftberry.v1 import cluster_pb2, local_pb2
from raftberry_grpc.connection import Connection
from raftberry_grpc.endpoints import LOCAL_SOCKET, UNIX_PREFIX

CONFIRM_TIMEOUT_S: Final = 30.0
"""Long enough for a node to start, and to call the other members twice."""


@click.command()
@click.option(
    "--force-new-cluster",
    is_flag=True,
    help="Confirm that you want a new cluster. Required without a terminal.",
)
@click.option(
    "--moved-card",
    is_flag=True,
    help="Keep the cluster: confirm that this SD card ran last in its old board, and that no clone of it will start.",
)
@click.option("--name", help="Name of this node.  [default: as configured, or the host name]")
@click.option("--data", metavar="DIR", help="Data directory.  [default: as configured]")
@click.option(
    "--peer-address", metavar="HOST:PORT", help="Address for other nodes.  [default: as configured]"
)
@click.option(
    "--yes", is_flag=True, help="Recover without asking. The node leaves its old cluster permanently."
)
@output_option
def recover(
    force_new_cluster: bool,
    moved_card: bool,
    name: str | None,
    data: str | None,
    peer_address: str | None,
    yes: bool,
    output: str,
) -> int:
    """Make this node the only member of a new cluster, after a majority is permanently lost.

    The command first says what the node holds and what may be lost. Acknowledged writes that never reached this node
    are lost, so run it on the node with the highest last index.

    At a terminal it then asks, and stops and starts the service itself. In a script, stop the node first, and give
    --force-new-cluster and --yes.

    The cluster gets a new id. An old member that meets this node stops serving, and keeps its data. Save that
    with `raftberry backup --local FILE` for `raftberry import`, before you let it join again with --discard-data.

    If boards have died but no SD card, put the SD cards into new boards, and type the command with --moved-card on
    each, while its node runs. The cluster returns whole once every voter has answered, and nothing is lost.

    \b
    Example: raftberry recover
    """
    if moved_card and force_new_cluster:
        raise click.UsageError(
            "--moved-card keeps the cluster, and --force-new-cluster ends it: say one of them"
        )
    if not (force_new_cluster or moved_card or is_at_terminal()):
        raise click.UsageError("say --force-new-cluster; with a majority alive nothing has to be recovered")
    flags = {"node.name": name, "storage.data": data, "peer.address": peer_address}
    config = load(path=None, environment=os.environ, flags=flags)
    if moved_card:
        _confirm_move(config, output)
        return EXIT_OK
    service = OwnService(config)
    if (intent := read_intent(config.data)) and not intent.is_rebuild:
        advice = (
            "that cluster has admitted it, and `sudo raftberry join` shows how far it is"
            if intent.answer
            else "`sudo raftberry join --cancel` ends that, while the node runs"
        )
        raise ConditionFailed(
            f"this node is joining the cluster of {intent.endpoint}: nothing was changed; {advice}"
        )
    if not yes:
        row, newest = _preview(config, service)
        emit_one(row, output)
        warning = (
            f"{newest} Everything up to index {row['last_index']} is kept, acknowledged or not. "
            "What the lost nodes stored later is missing. If another node of the old cluster still runs or "
            "has newer readings, stop here and use that one. If only boards have died, and every card is in a "
            "new one, `sudo raftberry recover --moved-card` loses nothing."
        )
        if not is_at_terminal():
            note(f"{warning} Nothing was changed; add --yes to continue.")
            return EXIT_ERROR
        note(warning)
        confirm(f"Are the other nodes permanently gone, and shall {config.node.name} continue alone?")
    # The others may have come back while the question was open.
    _refuse_majority(service.status())
    with service.stopped():
        row, newest = _recover(config)
        emit_one(row, output)
    note(newest)
    first = "the node runs again" if service.is_managed else "start the node now"
    note(
        f"{first}; the other machines join again: `sudo raftberry invite` here (with --copy for a "
        "second and last machine), and there the line that it prints with --discard-data "
        f"({OR_BY_SECRET}). They give up their "
        f"readings by that, so first save what this node may lack: {save_advice('there', 'here')}"
    )
    return EXIT_OK


def _confirm_move(config: Config, output: str) -> None:
    """Confirm to the running node that its SD card was moved to this board, and print the resulting state."""
    service = service_config()
    is_service = service.data.resolve() == config.data.resolve() and LOCAL_SOCKET.parent.exists()
    socket = (service if is_service else config).client.socket
    if is_service and not os.access(config.data, os.W_OK):
        raise PermissionDenied(f"use sudo: {config.data} belongs to the service. Nothing was changed")
    with Connection([f"{UNIX_PREFIX}{socket}"], timeout_s=CONFIRM_TIMEOUT_S, waits_for_node=True) as node:
        response = node.call(CONFIRM_MOVE, local_pb2.ConfirmMoveRequest())
    emit_one({"state": response.state}, output)


def _preview(config: Config, service: OwnService) -> tuple[dict[str, object], str]:
    """Return a summary of the node's log and members, and a sentence about its newest reading.

    A running node is asked instead of stopped, because its MQTT broker may be the only one in the house.
    """
    status = service.status()
    _refuse_majority(status)
    if status is not None:
        names = (peer.name for peer in status.peers)
        row = {"data": str(config.data), "last_index": status.last_index, "members": _listed(names)}
        return row, _describe_newest_from_service(service)
    with service.stopped(), opened_for_its_owner(config.data, name=config.node.name) as directory:
        return _row(config, examine(directory)), _describe_newest_from_disk(directory)


def _refuse_majority(status: cluster_pb2.GetStatusResponse | None) -> None:
    if status is not None and status.role == cluster_pb2.ROLE_LEARNER and status.leader:
        raise ConditionFailed(
            f"this node follows {status.leader}, which works, so nothing has to be recovered: nothing was changed"
        )
    if status is not None and status.has_quorum:
        raise ConditionFailed(
            "this node has a majority, so nothing has to be recovered: nothing was changed; remove a dead node with "
            "`sudo raftberry members remove NAME`"
        )


def _recover(config: Config) -> tuple[dict[str, object], str]:
    rng = system_random()
    with opened_for_its_owner(config.data, name=config.node.name) as directory:
        holding = found_anew(
            directory,
            draw_cluster_id=lambda: rng.getrandbits(64) or 1,
            peer_address=config.listening(Keyring(config.data).advertised_host).advertised_peer_address,
            machine_id=machine_id(),
        )
        try:
            jump_ahead(directory, time.time_ns())
        except StorageFailed as error:
            note(
                f"the cluster is recovered, but its log could not jump ahead ({error}): check the disk and "
                "its free space. The node makes the jump at its start, and does not serve without it"
            )
        row = _row(config, holding) | {"cluster_id": hex_id(directory.identity.cluster_id)}
        return row, _describe_newest_from_disk(directory)


def _describe_newest_from_service(service: OwnService) -> str:
    try:
        with service.connect() as connection:
            newest = connection.call(GET_NEWEST_STORED, local_pb2.GetNewestStoredRequest())
    except RaftberryError as error:
        return f"The time of this node's newest reading is not known ({error})."
    return _describe_newest(
        NewestReading(newest.time_unix_nano, newest.sensor, newest.metric) if newest.sensor else None
    )


def _describe_newest_from_disk(directory: DataDirectory) -> str:
    with directory.store.snapshot() as checkpoint:
        state = state_with_log(checkpoint, directory.journal, directory.store.page_bytes())
        return _describe_newest(newest_reading(state))


def _describe_newest(newest: NewestReading | None) -> str:
    """Return a sentence with the time of the newest reading.

    It names the series, since a sensor's clock may be wrong.
    """
    if newest is None:
        return "This node has no readings."
    time = format_local_time(newest.time_unix_nano, None)
    return f"This node has readings up to {time} ({newest.sensor} {newest.metric}), and none after that."


def _row(config: Config, holding: Holding) -> dict[str, object]:
    return {
        "data": str(config.data),
        "last_index": holding.last.index,
        "last_term": holding.last.term,
        "known_committed_index": holding.committed_index,
        "members": _listed(member.name for member in holding.configuration.members),
    }


def _listed(names: Iterable[str]) -> str:
    return ", ".join(sorted(names))
