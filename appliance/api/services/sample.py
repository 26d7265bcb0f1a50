"""Package api.v1: the sample that Raftberry grew from, so that its clients work unchanged.

Invariant: its one number lives in the replicated map under VALUE_KEY as 4 bytes, little-endian, so it has our
durability: Set answers ok after the commit. Loop thread.
"""

from __future__ import annotations

from typing import Final

from api.v1 import key_value_pb2, raft_pb2
from appliance.api.access import present_caller
from appliance.api.calls import Context, Service, deadline_ns, read_barrier
from appliance.api.keys.key_changes import KeyChanges
from appliance.errors import ConditionFailed, NotApplied
from appliance.model import Member
from appliance.node.standby import AnyNode
from appliance.state.membership import RemoveMember
from appliance.state.operations import put_key

VALUE_KEY: Final = "api.v1/value"
_VALUE_BYTES: Final = 4


class SampleValueService(Service):
    """The sample's key-value pair: one uint32, 0 before the first Set."""

    descriptor = key_value_pb2.DESCRIPTOR.services_by_name["KeyValueService"]

    def __init__(self, node: AnyNode) -> None:
        self._node = node
        self._changes = KeyChanges(node)

    async def Set(
        self, request: key_value_pb2.SetValueRequest, context: Context
    ) -> key_value_pb2.SetValueResponse:
        """Commit the number. ok=false means that nothing was changed. An unknown outcome is a gRPC error."""
        present_caller().check_key_write(VALUE_KEY)
        operation = put_key(VALUE_KEY, request.value.to_bytes(_VALUE_BYTES, "little"))
        try:
            outcome = await self._changes.commit(operation, context)
        except NotApplied as error:
            return key_value_pb2.SetValueResponse(ok=False, message=str(error))
        return key_value_pb2.SetValueResponse(ok=True, message=f"committed at index {outcome.index}")

    async def Get(
        self, request: key_value_pb2.GetValueRequest, context: Context
    ) -> key_value_pb2.GetValueResponse:
        present_caller().check_key_read(VALUE_KEY)
        await read_barrier(self._node, context)
        record = self._node.state.key(VALUE_KEY)
        if record is None:
            return key_value_pb2.GetValueResponse()
        if len(record.value) != _VALUE_BYTES:
            raise ConditionFailed(
                f"key {VALUE_KEY} holds {len(record.value)} bytes where api.v1 keeps its {_VALUE_BYTES}-byte "
                "number; delete the key, or Set the value again"
            )
        return key_value_pb2.GetValueResponse(value=int.from_bytes(record.value, "little"))


class RaftService(Service):
    """The sample's membership calls. A member's number is its id here; it never comes back once it was removed."""

    descriptor = raft_pb2.DESCRIPTOR.services_by_name["RaftService"]

    def __init__(self, node: AnyNode) -> None:
        self._node = node

    async def Add(self, request: raft_pb2.NodeRequest, context: Context) -> raft_pb2.NodeResponse:
        member = self._member(request.id)
        if member is not None:
            message = f"number {request.id} is {member.name} and already a member; `raftberry members` shows them all"
        else:
            message = (
                f"number {request.id} was not added: a number has neither an address nor an identity; on a member, run "
                "`raftberry invite`, and what it prints on the new node"
            )
        return raft_pb2.NodeResponse(ok=False, message=message)

    async def Remove(self, request: raft_pb2.NodeRequest, context: Context) -> raft_pb2.NodeResponse:
        """Remove a member. ok=false says that nothing was changed; an outcome that is not known is a gRPC error."""
        member = self._member(request.id)
        if member is None:
            message = f"no member has number {request.id}; `raftberry members` shows them all"
            return raft_pb2.NodeResponse(ok=False, message=message)
        try:
            configuration = await self._node.change_members(
                RemoveMember(member.member_id), deadline_ns=deadline_ns(context)
            )
        except NotApplied as error:
            return raft_pb2.NodeResponse(ok=False, message=str(error))
        message = f"removed {member.name}; {len(configuration.members)} members remain"
        return raft_pb2.NodeResponse(ok=True, message=message)

    def _member(self, number: int) -> Member | None:
        return next((member for member in self._node.configuration.members if member.number == number), None)
