"""join: makes this machine, which runs a node alone, a member of the cluster that has invited it."""

from __future__ import annotations

import os
import time
from contextlib import suppress
from typing import Final

import click

from appliance import errors
from appliance.cli.cluster.invite import PAUSE_S
from appliance.cli.cluster.own_service import START_TIMEOUT_S, service_config
from appliance.cli.cluster.stopped_join import asks_own_service, stopped_directory, store_join
from appliance.cli.cluster.survey import Answer, catch_up_of, copy_line, role_name
from appliance.cli.common import DurationType, note
from appliance.cli.connecting import pass_connection
from appliance.cli.main import EXIT_OK
from appliance.cli.questions import ask_password
from appliance.host import discovery, service
from appliance.node.access.tokens import INVITE_PREFIX, parse_invite
from appliance.node.status.catch_up_problems import progress_text
from appliance.node.status.report import TWO_VOTERS
from appliance.replication.status import CatchUpStatus
from appliance.rpc.methods import CANCEL_JOIN, GET_JOIN, GET_STATUS, START_JOIN
from appliance.util.units import Duration
from raftberry.v1 import cluster_pb2, local_pb2
from raftberry_grpc.connection import Connection
from raftberry_grpc.endpoints import UNIX_PREFIX
from raftberry_grpc.failures import Unreachable

DISCOVERY_S: Final = 15.0
"""How long to look for the cluster by mDNS. A node answers within a second, but Wi-Fi loses some packets."""

PATIENCE_S: Final = 600.0
"""How long `join` waits without progress. A node that reports none gets this time in all."""

PROGRESS_EVERY_S: Final = 10.0
"""The least time between two lines about the progress of a join, which may take hours."""

ASK_PEERS_EVERY_S: Final = 30.0
"""How often a waiting `join` asks for the leader's view, which alone has the percentage and the time left.

Each time, every member sends its status over the link that the transfer needs.
"""

CONFIRM_EVERY_S: Final = 10.0
"""The same interval while the node takes itself for caught up, and the leader does not."""

_JOIN_USAGE: Final = (
    "Give HOST and INVITE, or --discover and INVITE, or HOST alone with a cluster's secret, or nothing: "
    "to watch a join."
)
_MEMBER_ROLES: Final = (cluster_pb2.ROLE_FOLLOWER, cluster_pb2.ROLE_LEADER, cluster_pb2.ROLE_CANDIDATE)


class _StillJoining(errors.OutcomeUnknown):
    """The wait is over before the join. The message says how far the join is, so nothing is in doubt."""

    leaves_doubt = False


class _Deadline:
    """The end of the wait for a join. Progress postpones it, unless the user has given a time."""

    def __init__(self, wait: Duration | None) -> None:
        self._is_fixed = wait is not None
        self._end_s = time.monotonic() + (PATIENCE_S if wait is None else wait / 1e9)

    def note_progress(self) -> None:
        if not self._is_fixed:
            self._end_s = time.monotonic() + PATIENCE_S

    def sleep_or_give_up(self, state: str) -> None:
        """Sleep until the next poll. Past the deadline, raise _StillJoining with the join's `state`."""
        if time.monotonic() > self._end_s:
            raise _StillJoining(f"{state}; it continues in the background: look with `raftberry status`")
        time.sleep(PAUSE_S)


@click.command()
@click.argument("host", default="")
@click.argument("invite", default="")
@click.option("--discover", is_flag=True, help="Find the cluster in the local network. Omit HOST.")
@click.option(
    "--discard-data",
    is_flag=True,
    help="Give up the readings and keys of this node. They stay in a folder until you delete it.",
)
@click.option("--cancel", is_flag=True, help="End a join that does not finish. The node continues as before.")
@click.option(
    "--advertise",
    default="",
    metavar="HOST",
    help="Name or address at which the members reach this machine.  [default: detected]",
)
@click.option(
    "--wait",
    type=DurationType(),
    help="How long to wait for the join.  [default: until it has made no progress for 10m]",
)
@pass_connection
def join(
    connection: Connection,
    host: str,
    invite: str,
    discover: bool,
    discard_data: bool,
    cancel: bool,
    advertise: str,
    wait: Duration | None,
) -> int:
    """Make this machine's node a member of the cluster of HOST, with the INVITE that `raftberry invite` showed there.

    The node joins automatically, and continues after a power cut. The command only shows the progress. Run it without
    arguments to see the progress again, or with new arguments if you mistyped them. The node brings the readings of its
    wired sensors along.

    With - as INVITE, the command asks for it, or reads it from a pipe, so that sudo does not log it.

    A node with the cluster's secret needs no INVITE, and the command then changes nothing on a member. With
    --discard-data, a stopped node joins without serving its old cluster again.

    \b
    Example: raftberry join raftberry-1.local rbj1_...
             raftberry join --discover rbj1_...
             raftberry join raftberry-1.local -
             raftberry join pi-1
             raftberry join
    """
    is_watching = not host and not discover
    if cancel:
        if not is_watching or discard_data:
            raise click.UsageError("--cancel takes no HOST, INVITE or --discard-data. Nothing was changed.")
        cancelled = connection.call(CANCEL_JOIN, local_pb2.CancelJoinRequest(), is_repeatable=False)
        note("the join is cancelled: this node continues as it was before, with its data")
        if cancelled.remark:
            note(cancelled.remark)
        return EXIT_OK
    if discover and (invite or not host):
        raise click.UsageError(_JOIN_USAGE)
    if discover:
        invite = host
    if invite == "-":
        invite = os.fsdecode(ask_password("Invite")).strip()
        if not invite:
            raise click.BadParameter("it is empty.", param_hint="INVITE")
    if discover:
        host = _discover_host(invite)
    deadline = _Deadline(wait)
    if is_watching:
        _check_joining(connection, deadline)
        _report_join(connection, deadline)
    else:
        request = local_pb2.StartJoinRequest(
            host=host, invite=invite, discard_data=discard_data, advertised_host=advertise
        )
        _join(connection, request, deadline)
    return EXIT_OK


def _join(connection: Connection, request: local_pb2.StartJoinRequest, deadline: _Deadline) -> None:
    # An invite in the place of HOST must not go to the name server.
    if request.host.startswith(INVITE_PREFIX):
        raise click.UsageError(_JOIN_USAGE)
    try:
        started = connection.call(START_JOIN, request)
    except Unreachable as error:
        if (data := stopped_directory(connection)) is None:
            raise
        if not request.discard_data:
            raise Unreachable(
                "this node is stopped, and joins only with --discard-data, which moves its data to a folder: "
                "nothing was changed. Do not start it if its cluster was restored or recovered elsewhere"
            ) from error
        store_join(data, request)
        note(
            f"the stopped node joins before it serves again; the data that it gives up stays in a folder in {data}"
        )
        if asks_own_service() and service.is_installed():
            _start_service(deadline)
        else:
            note("start the node now; `raftberry join` then shows how far it is")
        return
    if started.already_member:
        note(f"this node is in the cluster of {request.host} already: nothing was changed")
        return
    if started.remark:
        note(started.remark)
    _report_join(connection, deadline)


def _start_service(deadline: _Deadline) -> None:
    service.start()
    with Connection(
        [f"{UNIX_PREFIX}{service_config().client.socket}"], timeout_s=START_TIMEOUT_S
    ) as connection:
        _report_join(connection, deadline)


def _report_join(connection: Connection, deadline: _Deadline) -> None:
    """Show the progress of a join until the node has caught up, and then its place in the cluster."""
    _watch_join(connection, deadline)
    status = _watch_catching_up(connection, deadline)
    is_voter = any(peer.voter and peer.member_id == status.member_id for peer in status.peers)
    note(f"{status.name} is a {'voting member' if is_voter else 'copy'} of cluster {status.cluster_id}")
    if line := copy_line(status.peers):
        note(line)
    if len(status.peers) > 2 and any(not (peer.voter or peer.promote) for peer in status.peers):
        note("to let all machines vote, so that any one may fail: `sudo raftberry members promote --all`")
    elif sum(peer.voter for peer in status.peers) == 2:
        note(f"warning: {TWO_VOTERS}")


def _discover_host(invite: str) -> str:
    note("looking for the cluster in this network")
    found = discovery.discover(parse_invite(invite).fingerprint, timeout_s=DISCOVERY_S)
    if not found:
        raise errors.NotFound(
            f"no node of that cluster was heard of within {DISCOVERY_S:g} s: is `sudo raftberry invite --discover` "
            "still running there, in the same network? `raftberry join HOST INVITE` needs no mDNS"
        )
    note(f"found {found}")
    return found


def _check_joining(connection: Connection, deadline: _Deadline) -> None:
    progress = connection.call(GET_JOIN, local_pb2.GetJoinRequest())
    if progress.active or progress.failure:
        return
    # The node's part of a join ends with its admission, before it has fetched any data.
    if not _is_new_learner(_await_started(connection, deadline)):
        raise errors.ConditionFailed(
            "this node is not joining a cluster; begin with HOST and INVITE, see `raftberry status`"
        )


def _await_started(connection: Connection, deadline: _Deadline) -> cluster_pb2.GetStatusResponse:
    """Poll while the node checks its files, since only they say whether it is a learner. Return its status."""
    status = connection.call(GET_STATUS, cluster_pb2.GetStatusRequest())
    checked_bytes: int | None = None
    while role_name(status) == "starting":
        if checked_bytes is None:
            note(status.problems[0].text)
        # It begins at 0 for each file.
        if status.start_check_bytes != checked_bytes:
            checked_bytes = status.start_check_bytes
            deadline.note_progress()
        deadline.sleep_or_give_up(status.problems[0].text)
        # The node reopens its ports after the check.
        with suppress(Unreachable, errors.OutcomeUnknown):
            status = connection.call(GET_STATUS, cluster_pb2.GetStatusRequest())
    return status


def _is_new_learner(status: cluster_pb2.GetStatusResponse) -> bool:
    """Return whether the node is a learner that still waits for its vote, or for the cluster's data."""
    if status.role != cluster_pb2.ROLE_LEARNER:
        return False
    own = _own_peer(status)
    # Every log begins at index 1. A node knows that it is behind only after it has heard the leader.
    is_empty = status.applied_index <= 1
    return own is None or own.promote or is_empty or _catch_up(status) is not None


def _watch_join(connection: Connection, deadline: _Deadline) -> None:
    """Poll until the cluster has accepted this node, and print each new step of the join."""
    last_printed = ""
    while True:
        try:
            progress = connection.call(GET_JOIN, local_pb2.GetJoinRequest())
        except (errors.NoLeader, errors.OutcomeUnknown) as error:
            deadline.sleep_or_give_up(str(error))
            continue
        if progress.failure and progress.active:
            raise errors.ConditionFailed(
                f"{progress.failure}\nThis node keeps its data, and serves nothing until you join again, "
                "or give --cancel."
            )
        if progress.failure:
            raise errors.ConditionFailed(f"{progress.failure}\nThis node is what it was before.")
        if not progress.active:
            return
        if progress.state != last_printed:
            last_printed = progress.state
            note(last_printed)
        deadline.sleep_or_give_up(
            f"{last_printed}; if that is the wrong place, give the right line now, or `join --cancel`",
        )


def _watch_catching_up(connection: Connection, deadline: _Deadline) -> cluster_pb2.GetStatusResponse:
    """Poll until this node votes, or has caught up as a permanent learner. Return its status."""
    last_printed = ""
    print_due_s = 0.0
    ask_due_s = 0.0
    confirm_due_s = 0.0
    reported: CatchUpStatus | None = None
    while True:
        try:
            status = connection.call(GET_STATUS, cluster_pb2.GetStatusRequest())
            looks_done = _has_joined(status)
            if time.monotonic() >= (confirm_due_s if looks_done else ask_due_s):
                ask_due_s = time.monotonic() + ASK_PEERS_EVERY_S
                if looks_done:
                    confirm_due_s = time.monotonic() + CONFIRM_EVERY_S
                status = connection.call(GET_STATUS, cluster_pb2.GetStatusRequest(asks_peers=True))
                if _has_joined(status):
                    return status
                reported = _catch_up(status)
        except (Unreachable, errors.OutcomeUnknown) as error:
            deadline.sleep_or_give_up(str(error))
            continue
        catch_up = reported or _catch_up(status)
        state = f"catching up as a learner: index {status.applied_index}"
        if catch_up is not None:
            state = f"catching up as a learner: {progress_text(catch_up)}"
            if catch_up.progressing:
                deadline.note_progress()
        is_news = catch_up is not None and state != last_printed and time.monotonic() >= print_due_s
        if is_news or not last_printed:
            last_printed = state
            print_due_s = time.monotonic() + PROGRESS_EVERY_S
            note(last_printed)
        deadline.sleep_or_give_up(state)


def _catch_up(status: cluster_pb2.GetStatusResponse) -> CatchUpStatus | None:
    return catch_up_of([Answer("", status)], status.name)


def _own_peer(status: cluster_pb2.GetStatusResponse) -> cluster_pb2.Peer | None:
    return next((peer for peer in status.peers if peer.member_id == status.member_id), None)


def _has_joined(status: cluster_pb2.GetStatusResponse) -> bool:
    """Return whether the node has caught up, as a voter or a replica. The leader's view counts if `status` has it."""
    own = _own_peer(status)
    if own is None or not status.has_quorum or _catch_up(status) is not None:
        return False
    if status.role == cluster_pb2.ROLE_LEARNER:
        return not own.promote and status.applied_index >= status.commit_index
    return status.role in _MEMBER_ROLES and own.voter
