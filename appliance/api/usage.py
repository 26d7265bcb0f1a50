"""Records gRPC calls in the node's usage: after their end, so that no answer waits for it. Loop thread."""

from __future__ import annotations

from typing import Final

from grpc import StatusCode

from appliance.api.access import AUTHORIZATION_KEY
from appliance.api.calls import Context
from appliance.api.write.arrivals import host_of
from appliance.node.standby import AnyNode
from appliance.rpc.methods import DELETE, LIST_ENDPOINTS, METHODS, PUT, TRANSACT, Token

_OF_SENSORS: Final = frozenset(
    method.path
    for method in METHODS
    if method.token is Token.ANY and method.name.startswith(("ReadingService", "KeyValueService"))
)
_CONDITIONAL: Final = (PUT.path, DELETE.path, TRANSACT.path)
REFUSALS: Final = (
    StatusCode.UNAUTHENTICATED,
    StatusCode.PERMISSION_DENIED,
    StatusCode.RESOURCE_EXHAUSTED,
    StatusCode.INVALID_ARGUMENT,
    StatusCode.FAILED_PRECONDITION,
)
"""An election or a missing key says nothing about a program or its token."""


def note_call(node: AnyNode, call: Context) -> None:
    """Record a call that has ended, or is still open."""
    address = host_of(call.peer())
    metadata = dict(call.invocation_metadata())
    agent = str(metadata.get("user-agent", ""))
    if not address:
        # The local socket asks for no token. A program there learns no members. The owner's commands are no sensors.
        if call.method in _OF_SENSORS and not agent.startswith("raftberry-command/"):
            node.usage.note_sensor("", "the local socket", agent)
        return
    token = node.usage.note_token(str(metadata.get(AUTHORIZATION_KEY, "")), address, agent)
    code = call.code()
    # A program that contends for a lock fails its condition all day, which would hide a true refusal.
    is_contention = code is StatusCode.FAILED_PRECONDITION and call.method in _CONDITIONAL
    if code in REFUSALS and not is_contention:
        node.usage.note_refusal(token, call.details())
    elif call.method in _OF_SENSORS:
        node.usage.note_sensor(token, address, agent)
    elif call.method == LIST_ENDPOINTS.path and code is StatusCode.OK:
        node.usage.note_sensor(token, address, agent, members_told=len(node.state.configuration.members))
