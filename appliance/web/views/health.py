"""Serves /healthz (the process answers) and /readyz (the cluster takes writes through this node).

Invariant: neither asks another node or reads a disk. Neither shows a secret, because both need no token.
"""

from __future__ import annotations

from starlette.requests import Request
from starlette.responses import PlainTextResponse, Response

from appliance.model import Role
from appliance.node.standby import AnyNode, StandbyNode


def unready_reason(node: AnyNode) -> str:
    """Return why writes through this node are refused at present, or an empty string if they are accepted."""
    status = node.status()
    if status.role in (Role.QUARANTINED, Role.FOUNDING, Role.REMOVED, Role.STARTING):
        return f"this node is {status.role.value}: {'; '.join(status.alarms)}"
    if not node.has_quorum():
        return "no majority has confirmed a leader within two election timeouts"
    return node.metrics().write_refusal


async def healthz(request: Request) -> Response:
    return PlainTextResponse("ok\n")


async def readyz(request: Request) -> Response:
    node = request.app.state.node
    reason, headers = unready_reason(node), _time_headers(node)
    if reason:
        return PlainTextResponse(f"not ready: {reason}\n", 503, headers)
    return PlainTextResponse("ready\n", headers=headers)


def _time_headers(node: AnyNode) -> dict[str, str]:
    """Return the cluster's time, for writers whose clock is behind. Without a majority, it may be behind too."""
    if isinstance(node, StandbyNode) or not node.has_quorum():
        return {}
    if (time_ns := node.cluster_clock.reported_ns()) is None:
        return {}
    is_synchronized = "true" if node.cluster_clock.is_synchronized else "false"
    return {"X-Raftberry-Time": str(time_ns), "X-Raftberry-Time-Synchronized": is_synchronized}
