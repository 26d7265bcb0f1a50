"""invite: opens this node to the network, and lets another machine join its cluster."""

from __future__ import annotations

import time
from typing import Final

import click

from appliance import errors
from appliance.cli.common import DurationType, note, whole_seconds
from appliance.cli.connecting import pass_connection
from appliance.host import discovery
from appliance.host.machine_id import primary_address
from appliance.limits import INVITE_TTL_S_MAX
from appliance.node.access.tokens import parse_invite
from appliance.rpc.methods import CREATE_INVITE, GET_STATUS, OPEN
from appliance.util.addresses import DEFAULT_PORTS, split_address
from appliance.util.shell import shell_command
from appliance.util.units import Duration, duration_text
from raftberry.v1 import access_pb2, cluster_pb2, local_pb2
from raftberry_grpc.connection import Connection

PAUSE_S: Final = 0.2
"""The polling interval while a node restarts its ports or joins."""


@click.command()
@click.option(
    "--copy",
    is_flag=True,
    help="The machine joins as a replica: it gets all data, but no vote. Best for a second machine.",
)
@click.option(
    "--replace",
    default="",
    metavar="MEMBER",
    help="The machine takes the place of this dead member, which is removed when it joins.",
)
@click.option(
    "--uses",
    type=click.IntRange(min=1, max=100),
    default=1,
    show_default=True,
    help="Number of machines that may use the invite.",
)
@click.option(
    "--ttl", type=DurationType(), default="1h", show_default=True, help="How long the invite is valid."
)
@click.option(
    "--host", default="", help="Name or address at which the others reach this machine.  [default: detected]"
)
@click.option(
    "--discover",
    is_flag=True,
    help="Let `join --discover` find this machine in the local network, until ctrl-C.",
)
@pass_connection
def invite(
    connection: Connection, copy: bool, replace: str, uses: int, ttl: Duration, host: str, discover: bool
) -> None:
    """Let another machine join this cluster: prints the line to type there.

    The first invite opens this node to the network, with encryption, on the ports 7440, 7441 and 7442.

    Two machines that both vote stop when either does. With --copy, the first keeps working while the second is off. A
    reading is then acknowledged when it is on one disk, and the replica follows closely.

    \b
    Example: raftberry invite
             raftberry invite --copy
             raftberry invite --replace pi-2
    """
    ttl_seconds = whole_seconds("--ttl", ttl)
    if ttl_seconds > INVITE_TTL_S_MAX:
        # Refuse before the node is opened to the network: that would lock out clients without encryption.
        raise click.UsageError("--ttl is at most 7d. Nothing was changed.")
    if replace and (copy or uses > 1):
        raise click.UsageError(
            "--replace is for one machine, which votes if MEMBER did: no --copy, no --uses."
        )
    if replace:
        _check_replaceable(connection)
    own_host = open_to_network(connection, host)
    request = access_pb2.CreateInviteRequest(uses=uses, ttl_seconds=ttl_seconds, copy=copy, replace=replace)
    made = connection.call(CREATE_INVITE, request, is_repeatable=False)
    if (copy and not made.copy) or (replace and not made.replaced_name):
        raise errors.ConditionFailed("this node's version knows neither --copy nor --replace: upgrade it")
    if replace:
        note(f"{made.replaced_name} stays a member until the new machine joins, which may have its name")
    times = "once" if uses == 1 else f"{uses} times"
    note(f"on the other machine, within {duration_text(ttl)}, {times}:")
    if not discover:
        click.echo(shell_command("sudo raftberry join", made.host, made.invite))
        return
    click.echo(shell_command("sudo raftberry join --discover", made.invite))
    _advertise(own_host, made, ttl)


def open_to_network(connection: Connection, host: str) -> str:
    """Make the node listen on the network with TLS, and wait until it has restarted. Return its advertised host."""
    boots_before = connection.call(GET_STATUS, cluster_pb2.GetStatusRequest()).boot_count
    opened = connection.call(OPEN, local_pb2.OpenRequest(host=host))
    if not opened.was_open:
        note(f"this node listens for other machines from now on, encrypted, as {opened.host}")
    if opened.remark:
        note(opened.remark)
    deadline_s = time.monotonic() + connection.timeout_s
    _await_secured(connection, deadline_s, boots=boots_before if opened.was_open else boots_before + 1)
    return opened.host


def _check_replaceable(connection: Connection) -> None:
    """Reject --replace in a cluster of one, before the node is opened to the network."""
    status = connection.call(GET_STATUS, cluster_pb2.GetStatusRequest())
    if len(status.peers) == 1:
        raise errors.ConditionFailed(
            f"{status.name} is the only member: nothing was changed; type this on a working member of the cluster "
            "that has lost a machine, or omit --replace"
        )


def _advertise(host: str, made: access_pb2.CreateInviteResponse, ttl: Duration) -> None:
    """Announce the invite by mDNS until Ctrl-C, or until it expires."""
    fingerprint = parse_invite(made.invite).fingerprint
    try:
        _, own_port = split_address(made.host, what="the node's address")
    except errors.ConfigurationError:
        # The node leaves out the default port.
        own_port = DEFAULT_PORTS["client"]
    with discovery.advertised(host.partition(".")[0], [primary_address()], own_port, fingerprint):
        note("others in this network find this machine until ctrl-C")
        time.sleep(ttl / 1e9)


def _await_secured(connection: Connection, deadline_s: float, *, boots: int) -> None:
    """Poll until the node reports at least `boots` starts, TLS and a quorum. Raise the last error at the deadline."""
    while True:
        try:
            status = connection.call(GET_STATUS, cluster_pb2.GetStatusRequest())
            if status.boot_count >= boots and status.secured and status.has_quorum:
                return
            problem: errors.RaftberryError = errors.NoLeader(
                "this node has no majority; see `raftberry status`"
            )
        except (errors.NoLeader, errors.OutcomeUnknown) as error:
            problem = error
        if time.monotonic() > deadline_s:
            raise problem
        time.sleep(PAUSE_S)
