"""The problem of writes that have long been waiting although a majority answers. It names what they wait for."""

from __future__ import annotations

from typing import Final

from appliance.node.status.catch_up_problems import catch_up_status
from appliance.replication.core import NodeCore
from appliance.times.nanoseconds import SECOND_NS

LONG_WAIT_NS: Final = 10 * SECOND_NS
"""The wait from which it is a problem. Calls with the default deadline fail then."""


def waiting_problem(core: NodeCore) -> str:
    """Return the problem's text, or an empty one. It outlasts callers that give up, as long as its cause does."""
    stalled_ns = core.disk.backpressure.stalled_ns()
    waited_ns = max(core.writes.delayed_ns(), core.engine.uncommitted_ns(), stalled_ns)
    if waited_ns < LONG_WAIT_NS:
        return ""
    return f"writes through {core.me.name} have been waiting for {waited_ns // SECOND_NS} s: {_cause(core)}"


def _cause(core: NodeCore) -> str:
    engine = core.engine
    if core.disk.backpressure.holds_writes:
        return "its memory is full until a checkpoint ends; check its disk"
    if core.pipeline.busy_ns() > SECOND_NS:
        return "its journal is written slowly or not at all; check its disk"
    is_behind = catch_up_status(core, core.me.member_id) is not None
    if is_behind or core.snapshots.receiver.is_receiving or core.count_entries_to_replay():
        return "it has to catch up first; write through another node meanwhile"
    if not engine.is_leader:
        return "the leader commits them late, or its entries arrive late; check the links of both"
    if engine.uncommitted_ns() > SECOND_NS:
        lacking = sorted(
            member.name
            for member_id, member in core.members.items()
            if member.is_voter
            and member_id != core.me.member_id
            and engine.match_index(member_id) < core.log.last_index
        )
        return (
            f"no majority has stored them (missing: {', '.join(lacking)}); start the nodes that are off, let them "
            "catch up, and check links and disks"
        )
    return "more arrive than the cluster can store; send fewer, and check links and disks"
