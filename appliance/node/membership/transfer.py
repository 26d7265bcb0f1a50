"""Transfer of leadership to another node (Raft thesis, section 3.10).

Invariant: proposals wait from the request until a new leader is seen, or an election timeout has passed. Then they
continue here, and the transfer is tried again until the deadline.

PySyncObj's own answer only means "sent", so the outcome is what this node sees (H22).
"""

from __future__ import annotations

import asyncio

from appliance.errors import ConditionFailed, NoLeader, OutcomeUnknown
from appliance.model import MemberId
from appliance.replication.core import NodeCore

POLL_S = 0.02
"""The time between two checks for a new leader. Entries in flight take a commit or two; a transfer is rare."""


async def transfer_leadership(
    core: NodeCore, target: str, deadline_ns: int, *, is_leaving: bool = False
) -> tuple[str, int]:
    """Transfer leadership, and return the new leader's name and term. A follower passes the request to the leader.

    Raises NotApplied, or OutcomeUnknown once another node has been asked (H53). is_leaving: this node stops, so it does
    not wait for a cluster that is going down as a whole.
    """
    before = (core.engine.leader, core.engine.term)
    if core.leader_name() == target and target:
        return target, core.engine.term
    if not is_leaving:
        core.membership.leadership_transfer.check_target(target)
    reason = "its deadline had passed"
    has_asked = False
    try:
        while core.clock.monotonic_ns() < deadline_ns:
            if core.engine.leader not in (None, before[0]) and core.engine.term > before[1]:
                return core.leader_name(), core.engine.term
            if is_leaving and not core.engine.connected:
                raise NoLeader("every other node is gone")
            reason = _ask(core, target)
            has_asked = has_asked or not reason
            await asyncio.sleep(POLL_S)
    finally:
        core.membership.leadership_transfer.end()
    if has_asked:
        raise OutcomeUnknown(
            "leadership was not taken over in time, but it was asked for, and may still move; `raftberry status` "
            "shows who leads"
        )
    raise NoLeader(f"leadership was not taken over in time: {reason}; the old leader continues where it can")


def _ask(core: NodeCore, target: str) -> str:
    """Begin or repeat the transfer, here or by a request to the leader. Return why it could not, or ""."""
    leader: MemberId | None = core.engine.leader
    if not core.engine.is_leader:
        has_left = leader is not None and core.membership.leadership_transfer.ask(leader, target)
        return "" if has_left else "no leader is reached from here"
    try:
        core.membership.leadership_transfer.begin(target)
    except ConditionFailed as error:
        if core.membership.leadership_transfer.is_invalid_target(target):
            raise
        return str(error)
    return ""
