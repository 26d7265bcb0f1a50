"""members: list, add, remove, promote, demote, update."""

from __future__ import annotations

from typing import Final

import click

from appliance import errors
from appliance.cli.common import note, output_option
from appliance.cli.connecting import ConnectedGroup, pass_connection
from appliance.cli.output import Row, emit, emit_one
from appliance.cli.warnings import warn_of
from appliance.rpc.methods import (
    ADD_MEMBER,
    DEMOTE_MEMBER,
    GET_STATUS,
    LIST_MEMBERS,
    PROMOTE_MEMBER,
    REMOVE_MEMBER,
    UPDATE_MEMBER,
)
from appliance.util.addresses import read_address
from appliance.util.shell import shell_word
from raftberry.v1 import cluster_pb2
from raftberry_grpc.connection import Connection

COLUMNS: Final = ("number", "name", "member_id", "peer_address", "voter", "promote", "connected")


@click.group(cls=ConnectedGroup, invoke_without_command=True)
@pass_connection
@output_option
@click.pass_context
def members(context: click.Context, connection: Connection, output: str) -> None:
    """List, add, remove, promote, demote and move the members of the cluster. Without a subcommand, list them.

    The cluster makes one change at a time. A command returns when its change is committed, and is safe to repeat.

    \b
    Example: raftberry members -o json
    """
    if context.invoked_subcommand is None:
        _list(connection, output)


@members.command("list")
@pass_connection
@output_option
def list_members(connection: Connection, output: str) -> None:
    """List the members. NUMBER is a member's id in api.v1. A member with neither VOTER nor PROMOTE is a replica.

    \b
    Example: raftberry members list -o json
    """
    _list(connection, output)


@members.command("add")
@click.argument("name")
@click.option("--member-id", required=True, help="The new node's random id, 16 hexadecimal digits.")
@click.option(
    "--peer-address", required=True, metavar="HOST:PORT", help="Where the members reach the new node."
)
@click.option(
    "--learner",
    is_flag=True,
    help="Keep the node a replica, which gets all data and serves reads, but does not vote.",
)
@pass_connection
@output_option
def add_member(
    connection: Connection, name: str, member_id: str, peer_address: str, learner: bool, output: str
) -> None:
    """Add a node by hand. Usually `raftberry join` does this for you.

    The node begins as a learner, which has no vote, and becomes a voter once it has caught up.

    \b
    Example: raftberry members add pi-4 --member-id 6f0c2a9d4b1e8375 --peer-address pi-4.local:7441
    """
    request = cluster_pb2.AddMemberRequest(
        name=name, member_id=member_id, peer_address=peer_address, learner=learner
    )
    response = connection.call(ADD_MEMBER, request, is_repeatable=True)
    emit_one(
        _row(response.member)
        | {"cluster_id": response.cluster_id, "configuration_version": response.configuration_version},
        output,
    )


@members.command("remove")
@click.argument("member")
@click.option(
    "--force", is_flag=True, help="Remove it even if no majority of the remaining members is connected."
)
@pass_connection
@output_option
def remove_member(connection: Connection, member: str, force: bool, output: str) -> None:
    """Remove MEMBER (name, number or member id) permanently. Its data stays on its disk.

    A leader first hands leadership to another member. To put a new machine in its place, use
    `raftberry invite --replace MEMBER` instead.

    \b
    Example: raftberry members remove pi-3
    """
    warn_of(connection, remove_voter=member, is_removal=True)
    request = cluster_pb2.RemoveMemberRequest(member=member, force=force)
    response = connection.call(REMOVE_MEMBER, request, is_repeatable=False)
    emit_one({"removed": member, "configuration_version": response.configuration_version}, output)
    note("to use that machine again, let it join with a new data directory: its old id never comes back")


@members.command("promote")
@click.argument("member", default="")
@click.option("--all", "is_all", is_flag=True, help="Let every member vote. It takes three members or more.")
@pass_connection
@output_option
def promote_member(connection: Connection, member: str, is_all: bool, output: str) -> None:
    """Give a vote to MEMBER, a replica or another learner, as soon as it has caught up.

    \b
    Example: raftberry members promote pi-4 --timeout 5m
             raftberry members promote --all
    """
    if bool(member) == is_all:
        raise click.UsageError("Give MEMBER or --all.")
    request = cluster_pb2.PromoteMemberRequest(member=member, all=is_all)
    response = connection.call(PROMOTE_MEMBER, request, is_repeatable=True)
    emit_one({"promoted": member or "all", "configuration_version": response.configuration_version}, output)


@members.command("demote")
@click.argument("member")
@pass_connection
@output_option
def demote_member(connection: Connection, member: str, output: str) -> None:
    """Make MEMBER a replica, which gets all data and has no vote. The others then keep working while it is off.

    Use it on one of two voters, while both run. A reading is then acknowledged when it is on one disk.

    \b
    Example: raftberry members demote nas
    """
    warn_of(connection, remove_voter=member)
    request = cluster_pb2.DemoteMemberRequest(member=member)
    response = connection.call(DEMOTE_MEMBER, request, is_repeatable=True)
    emit_one({"demoted": member, "configuration_version": response.configuration_version}, output)


@members.command("update")
@click.argument("member")
@click.option(
    "--peer-address", required=True, metavar="HOST:PORT", help="Where the other members reach it now."
)
@pass_connection
@output_option
def update_member(connection: Connection, member: str, peer_address: str, output: str) -> None:
    """Change the address at which the other members reach MEMBER.

    Members find each other by multicast, so you need this only where that is blocked. It works without a majority: the
    node that you ask then dials the address, and the output has `pending`. A running node takes the new address if its
    machine has that, and has lost the old one. Otherwise the list keeps what the node announces, such as its name or
    peer.advertise. While that is dead, the nodes use the address at which it last answered.

    \b
    Example: raftberry members update pi-3 --peer-address 192.168.1.33:7441
    """
    request = cluster_pb2.UpdateMemberRequest(member=member, peer_address=peer_address, allow_pending=True)
    before = connection.call(LIST_MEMBERS, cluster_pb2.ListMembersRequest()).members
    response = connection.call(UPDATE_MEMBER, request, is_repeatable=True)
    row = {"updated": member, "configuration_version": response.configuration_version}
    emit_one(row | {"pending": True} if response.pending else row, output)
    if response.pending:
        note(
            f"there is no majority yet: this node now dials {member} at {peer_address}, and keeps that address "
            "once it answers there; `raftberry status` shows who is still missing"
        )
    for peer in before:
        is_meant = member in (peer.name, str(peer.number), peer.member_id)
        if is_meant and peer.connected and peer.peer_address != peer_address:
            note(
                f"warning: {peer.name} runs, and announces {peer.peer_address}. It puts that back, unless its machine "
                "has lost that address and has the new one. If `raftberry members` shows the old one again, type "
                f"`sudo raftberry invite --host {shell_word(read_address(peer_address)[0])}` on {peer.name}, or set "
                "its peer.advertise"
            )


def _list(connection: Connection, output: str) -> None:
    response = connection.call(LIST_MEMBERS, cluster_pb2.ListMembersRequest())
    if not response.members:
        raise _no_members_error(connection.call(GET_STATUS, cluster_pb2.GetStatusRequest()))
    # In the order in which they joined. The cluster keeps them by id, which is random.
    emit([_row(peer) for peer in sorted(response.members, key=lambda peer: peer.number)], COLUMNS, output)


def _no_members_error(status: cluster_pb2.GetStatusResponse) -> errors.NoLeader:
    """Build the error for a node that knows no members: it is bootstrapping, joining or quarantined, or has no log."""
    why = "; ".join(status.alarms) or "its log names none yet: retry later"
    return errors.NoLeader(f"{status.name} knows no members of a cluster: {why}")


def _row(peer: cluster_pb2.Peer) -> Row:
    return {column: getattr(peer, column) for column in COLUMNS}
