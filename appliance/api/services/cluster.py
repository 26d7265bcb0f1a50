"""raftberry.v1.ClusterService and MaintenanceService: the state of the cluster and of this node, for operators.

Loop thread. Invariant: any node answers a status request in any state. It asks other nodes only if the
request says so, and answers without those that are silent.
"""

from __future__ import annotations

import time
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Mapping, Sequence
from contextlib import aclosing
from typing import Any, Final

from google.protobuf import json_format
from google.protobuf.descriptor import MethodDescriptor

from appliance.api import convert, validate
from appliance.api.access import present_caller
from appliance.api.calls import (
    Context,
    Handler,
    Service,
    answer_by_ns,
    deadline_ns,
    immediate,
    live_stream,
    parser,
)
from appliance.api.poll_pacer import PollPacer
from appliance.api.repeatable import commit_if_changed
from appliance.api.visible_status import hide_unreadable
from appliance.errors import ConditionFailed, InvalidArgument, NoLeader
from appliance.limits import CLUSTER_NAME_BYTES_MAX
from appliance.model import Configuration, Member, hex_id
from appliance.node.recovery.last_backup import is_of_the_future, record_backup
from appliance.node.runtime import Node
from appliance.node.standby import AnyNode, StandbyNode
from appliance.replication.clocks.cluster_clock import TimeSource
from appliance.replication.membership.states import judge_response, state_message
from appliance.replication.status import NodeStatus
from appliance.state.descriptions.layer import check_text
from appliance.state.membership import (
    AddLearner,
    Change,
    DemoteMember,
    PromoteAll,
    PromoteMember,
    RemoveMember,
    UpdateMember,
    find_member,
)
from appliance.state.settings.operations import set_cluster_name
from raftberry.v1 import cluster_pb2, maintenance_pb2

EVENTS_PER_MESSAGE_MAX: Final = 512
"""The most events in one message: some 100 KB."""

PEERS_WAIT_S_MAX: Final = 1.0
"""The longest wait for the peers' replies. A status must come quickly, above all when a peer hangs."""

ENDPOINTS_KEPT_S: Final = 1.0
"""How long one list of endpoints serves all sensors, while the members stay the same."""

AskPeers = Callable[[Collection[str], float], Awaitable[Mapping[str, Mapping[str, Any]]]]
"""Takes names of peers and a timeout in seconds. Returns the statuses that came, as the dashboard gets them."""


def _own_status(status: NodeStatus) -> cluster_pb2.GetStatusResponse:
    """Return this node's status as the caller may see it."""
    message = convert.status_message(status)
    hide_unreadable(message, present_caller())
    return message


def _peer_status(fields: Mapping[str, Any] | None) -> cluster_pb2.GetStatusResponse | None:
    """Convert a peer's JSON status to a message, without what the caller may not read. None if missing or invalid."""
    if fields is None:
        return None
    named = {**fields, "role": f"ROLE_{str(fields.get('role')).upper()}"}
    try:
        message = json_format.ParseDict(named, cluster_pb2.GetStatusResponse(), ignore_unknown_fields=True)
    except json_format.ParseError:
        return None
    hide_unreadable(message, present_caller())
    return message


def peers_wait_s(context: Context) -> float:
    return min(PEERS_WAIT_S_MAX, (deadline_ns(context) - time.monotonic_ns()) / 2e9)


class ClusterService(Service):
    """A service for operators."""

    descriptor = cluster_pb2.DESCRIPTOR.services_by_name["ClusterService"]

    def __init__(self, node: AnyNode, ask_peers: AskPeers | None = None) -> None:
        """ask_peers is None for a node that has no connections to peers."""
        self._node = node
        self._ask_peers = ask_peers
        self._poll_pacer = PollPacer()
        self._endpoints: Sequence[str] = ()
        self._endpoints_version = 0
        self._endpoints_until_s = 0.0

    def handler(self, method: MethodDescriptor) -> Handler:
        if method.name == "WatchEvents":
            return live_stream(self.WatchEvents, cluster_pb2.WatchEventsRequest)
        if method.name == "ListEndpoints":
            # Each sensor asks every few seconds.
            parse: Callable[[bytes], Any] = parser(cluster_pb2.ListEndpointsRequest)
            return immediate(
                lambda raw, _context, done: done(self.ListEndpoints(parse(raw))), lambda response: response
            )
        return super().handler(method)

    def ListEndpoints(self, request: cluster_pb2.ListEndpointsRequest) -> cluster_pb2.ListEndpointsResponse:
        node = self._node
        if isinstance(node, StandbyNode):
            node.refuse()
        # A node that catches up applies the configurations of long ago.
        configuration = node.state.configuration
        if not node.has_quorum() or configuration.version != node.configuration.version:
            raise NoLeader("this node is not sure of the members now; ask another one, or retry later")
        if configuration.version != self._endpoints_version or time.monotonic() >= self._endpoints_until_s:
            self._endpoints = node.client_addresses.of(configuration.members)
            self._endpoints_version = configuration.version
            self._endpoints_until_s = time.monotonic() + ENDPOINTS_KEPT_S
        interval_s = self._poll_pacer.note_poll(time.monotonic())
        response = cluster_pb2.ListEndpointsResponse(
            endpoints=self._endpoints, poll_interval_ms=int(1_000 * interval_s)
        )
        if request.with_ids:
            response.member_id = node.client_addresses.own_id
            response.voter_ids.extend(configuration.voters)
        if request.with_time:
            response.time_unix_nano = node.cluster_clock.reported_ns() or 0
            response.time_synchronized = node.cluster_clock.is_synchronized
            if node.cluster_clock.source is TimeSource.PROVISIONAL:
                raise NoLeader("this node is not sure of the time yet; ask another one, or retry later")
        return response

    async def GetStatus(
        self, request: cluster_pb2.GetStatusRequest, context: Context
    ) -> cluster_pb2.GetStatusResponse:
        if not request.asks_peers or self._ask_peers is None:
            return _own_status(self._node.status())
        name = self._node.name
        asked = {name}
        responses: dict[str, Mapping[str, Any]] = {}
        own = self._node.status()
        # A peer that connects during the wait, as after this node's start, must be asked before it counts as silent.
        while unasked := {peer.name for peer in own.peers if peer.connected} - asked - responses.keys():
            responses.update(await self._ask_peers(unasked, peers_wait_s(context)))
            asked |= unasked
            own = self._node.status()
        response = _own_status(own)
        for peer in response.peers:
            if (status := _peer_status(responses.get(peer.name))) is not None:
                response.peer_statuses.append(status)
            elif peer.name != name:
                response.silent_peers.append(peer.name)
        states = [state_message(member) for member in judge_response(response)]
        del response.member_states[:]
        response.member_states.extend(states)
        return response

    async def ListArrivals(
        self, request: cluster_pb2.ListArrivalsRequest, context: Context
    ) -> cluster_pb2.ListArrivalsResponse:
        return await self._node.arrival_reports.gather(peers_wait_s(context))

    async def GetClusterName(
        self, request: cluster_pb2.GetClusterNameRequest, context: Context
    ) -> cluster_pb2.GetClusterNameResponse:
        # A page needs its title without a majority too.
        return cluster_pb2.GetClusterNameResponse(name=self._node.state.settings.cluster_name)

    async def SetClusterName(
        self, request: cluster_pb2.SetClusterNameRequest, context: Context
    ) -> cluster_pb2.SetClusterNameResponse:
        operation = set_cluster_name(check_text("name", request.name.strip(), CLUSTER_NAME_BYTES_MAX))
        return cluster_pb2.SetClusterNameResponse(
            **await commit_if_changed(self._node, operation, deadline_ns(context))
        )

    async def ListMembers(
        self, request: cluster_pb2.ListMembersRequest, context: Context
    ) -> cluster_pb2.ListMembersResponse:
        state = self._node.state
        peers = self._node.status().peers
        return cluster_pb2.ListMembersResponse(
            members=[
                convert.member_message(member, peers, own_name=self._node.name) for member in state.members()
            ],
            index=state.position.index,
            term=state.position.term,
            configuration_version=state.configuration.version,
        )

    async def AddMember(
        self, request: cluster_pb2.AddMemberRequest, context: Context
    ) -> cluster_pb2.AddMemberResponse:
        change = AddLearner(
            member_id=validate.member_id("member_id", request.member_id),
            name=validate.name("name", request.name),
            peer_address=validate.address("peer_address", request.peer_address),
            promote=not request.learner,
        )
        configuration = await self._change(change, context)
        member = configuration.member(change.member_id)
        assert member is not None
        status = self._node.status()
        return cluster_pb2.AddMemberResponse(
            member=convert.member_message(member, status.peers, own_name=self._node.name),
            cluster_id=status.cluster_id,
            configuration_version=configuration.version,
        )

    async def RemoveMember(
        self, request: cluster_pb2.RemoveMemberRequest, context: Context
    ) -> cluster_pb2.RemoveMemberResponse:
        member = self._find(request.member)
        configuration = await self._change(RemoveMember(member.member_id, force=request.force), context)
        return cluster_pb2.RemoveMemberResponse(configuration_version=configuration.version)

    async def PromoteMember(
        self, request: cluster_pb2.PromoteMemberRequest, context: Context
    ) -> cluster_pb2.PromoteMemberResponse:
        if request.all and request.member:
            raise InvalidArgument("member", "is given beside all; give one of them")
        change = PromoteAll() if request.all else PromoteMember(self._find(request.member).member_id)
        configuration = await self._change(change, context)
        return cluster_pb2.PromoteMemberResponse(configuration_version=configuration.version)

    async def DemoteMember(
        self, request: cluster_pb2.DemoteMemberRequest, context: Context
    ) -> cluster_pb2.DemoteMemberResponse:
        member = self._find(request.member)
        configuration = await self._change(DemoteMember(member.member_id), context)
        return cluster_pb2.DemoteMemberResponse(configuration_version=configuration.version)

    async def UpdateMember(
        self, request: cluster_pb2.UpdateMemberRequest, context: Context
    ) -> cluster_pb2.UpdateMemberResponse:
        peer_address = validate.address("peer_address", request.peer_address)
        if request.allow_pending and isinstance(self._node, StandbyNode) and (hints := self._node.hints):
            member = find_member(Configuration(0, tuple(hints.members().values())), request.member)
            hints.note_given(member.member_id, peer_address)
            return cluster_pb2.UpdateMemberResponse(pending=True)
        member = self._find(request.member)
        try:
            configuration = await self._change(UpdateMember(member.member_id, peer_address), context)
        except NoLeader as error:
            if not request.allow_pending or self._node.status().has_quorum:
                raise
            if member.name == self._node.name:
                raise NoLeader(
                    f"{member.name} is this node, and it has no majority: nothing was changed; type the command on "
                    "another member, or give this node the address of another"
                ) from error
            version = self._node.state.configuration.version
            return cluster_pb2.UpdateMemberResponse(configuration_version=version, pending=True)
        return cluster_pb2.UpdateMemberResponse(configuration_version=configuration.version)

    def _transfer_target(self, text: str) -> str:
        """Return the name of the member that `text` identifies. Raises ConditionFailed if it is no voter.

        It is checked here, because the leader does not answer a request that it can't fulfil.
        """
        member = self._find(text)
        if not member.is_voter:
            raise ConditionFailed(
                f"{member.name} is a learner and can't lead: nothing was changed; promote it first"
            )
        return member.name

    def _find(self, text: str) -> Member:
        if not text:
            raise InvalidArgument("member", "empty; give a member's name, number or id")
        configuration = self._node.configuration
        if not configuration.members:
            alarms = "; ".join(self._node.status().alarms)
            raise NoLeader(
                f"this node knows no members of a cluster: nothing was changed; {alarms or 'retry later'}"
            )
        return find_member(configuration, text)

    async def _change(self, change: Change, context: Context) -> Configuration:
        return await self._node.change_members(change, deadline_ns=answer_by_ns(context))

    async def TransferLeadership(
        self, request: cluster_pb2.TransferLeadershipRequest, context: Context
    ) -> cluster_pb2.TransferLeadershipResponse:
        target = self._transfer_target(request.target) if request.target else ""
        leader, term = await self._node.transfer_leadership(target, deadline_ns=answer_by_ns(context))
        return cluster_pb2.TransferLeadershipResponse(leader=leader, term=term)

    async def WatchEvents(
        self, request: cluster_pb2.WatchEventsRequest, context: Context
    ) -> AsyncIterator[cluster_pb2.WatchEventsResponse]:
        subscription = self._node.events()
        async with aclosing(subscription):
            # The client learns that it is subscribed before the first event.
            await context.send_initial_metadata(())
            async for events in subscription:
                present_caller().check_valid()
                for start in range(0, len(events), EVENTS_PER_MESSAGE_MAX):
                    part = events[start : start + EVENTS_PER_MESSAGE_MAX]
                    yield cluster_pb2.WatchEventsResponse(
                        events=map(convert.event_message, part), missed_count=subscription.missed_count
                    )


class MaintenanceService(Service):
    """A service for operators."""

    descriptor = maintenance_pb2.DESCRIPTOR.services_by_name["MaintenanceService"]

    def __init__(self, node: AnyNode) -> None:
        self._node = node

    async def Checkpoint(
        self, request: maintenance_pb2.CheckpointRequest, context: Context
    ) -> maintenance_pb2.CheckpointResponse:
        position = await self._node.checkpoint()
        return maintenance_pb2.CheckpointResponse(index=position.index, term=position.term)

    async def Verify(
        self, request: maintenance_pb2.VerifyRequest, context: Context
    ) -> maintenance_pb2.VerifyResponse:
        if request.local:
            position, digest = await self._node.state_hash()
            return maintenance_pb2.VerifyResponse(index=position.index, term=position.term, hash=digest)
        compared = await self._node.verify(
            deadline_ns=deadline_ns(context), index=request.index, reports_progress=request.reports_progress
        )
        members = [maintenance_pb2.MemberHash(name=name, hash=digest) for name, digest in compared.hashes]
        for member in members:
            if (progress := compared.progress.get(member.name)) is not None:
                member.readings_hashed = progress.readings_hashed
                member.readings_total = progress.readings_total
        return maintenance_pb2.VerifyResponse(
            index=compared.position.index,
            term=compared.position.term,
            hash=compared.own,
            members=members,
            equal=compared.is_equal,
            is_running=compared.is_running and request.reports_progress,
        )

    async def Backup(
        self, request: maintenance_pb2.BackupRequest, context: Context
    ) -> AsyncIterator[maintenance_pb2.BackupResponse]:
        backup = await self._node.backup(
            request.consistency, deadline_ns=deadline_ns(context), with_spool=request.with_spool
        )
        async with aclosing(backup):
            async for pieces in backup:
                for data in pieces:
                    yield maintenance_pb2.BackupResponse(data=data)

    async def RecordBackup(
        self, request: maintenance_pb2.RecordBackupRequest, context: Context
    ) -> maintenance_pb2.RecordBackupResponse:
        node = self._node
        made_ns = request.time_unix_nano or node.cluster_clock.wall_ns()
        is_counted = (
            isinstance(node, Node)
            and request.cluster_id in ("", hex_id(node.cluster_id))
            and not is_of_the_future(made_ns, node.cluster_clock.wall_ns())
            and await record_backup(node, made_ns)
        )
        return maintenance_pb2.RecordBackupResponse(is_counted=is_counted)
