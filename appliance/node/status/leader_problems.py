"""The problems of leadership: a slow leader that stays, a follower too slow to lead, and frequent elections."""

from __future__ import annotations

from typing import Final

from appliance.consensus.fitness import FELT_DELAY_NS
from appliance.replication.core import NodeCore
from appliance.replication.membership.elections import RECENT_NS
from appliance.replication.upkeep.work_delay import Cause
from appliance.times.nanoseconds import SECOND_NS

ELECTIONS_MAX: Final = 3
"""More than the owner causes by trying what happens when a node loses its power."""


def slow_leader_problem(core: NodeCore) -> str:
    """Return the text for a leader whose delay has outlasted the time for a transfer, or an empty one."""
    delay_ns, cause = core.disk.work_delay.worst()
    transferred_within_ns = core.disk.work_delay.lasting_ns + core.consensus_options.leader_fallback_ns
    if delay_ns < FELT_DELAY_NS or core.membership.leadership_transfer.slow_for_ns() <= transferred_within_ns:
        return ""
    match cause:
        case Cause.JOURNAL:
            fact = f"a commit of its journal takes {delay_ns / SECOND_NS:.1f} s on average"
            advice = "check its disk, and replace a worn SD card"
        case Cause.STORE:
            fact = f"its store has held writes for {delay_ns // SECOND_NS} s"
            advice = "check its disk, or send fewer readings"
        case Cause.APPLY:
            fact = f"writes and alarms wait for {core.log.last_index - core.engine.applied_index:,} entries of its log"
            advice = "let it apply them, and check its load if they do not become fewer"
        case Cause.CPU:
            fact = f"a write waits up to {delay_ns / SECOND_NS:.1f} s for its processor"
            if 2 * core.disk.work_delay.inherited_ns() >= delay_ns:
                advice = "its own load keeps it busy, so send fewer requests, or spread them over the nodes"
            else:
                advice = "stop other programs on its machine, and check its memory"
    if core.membership.leadership_transfer.has_transferred_often():
        reason = "it has handed over too often in this hour"
    else:
        reason = "no quicker node can take over"
    return f"the leader {core.me.name} is slow, and {reason}: {fact}; {advice}"


def slow_disk_problem(core: NodeCore) -> str:
    """Return the text for a follower whose journal is slow, or an empty one.

    A transfer ends the slow writes, and with them the only sign of a worn SD card. A node that is busy with a long
    log notices the end of each commit late, so only the largest cause counts.
    """
    delay_ns, cause = core.disk.work_delay.worst()
    if delay_ns < FELT_DELAY_NS or cause is not Cause.JOURNAL or core.engine.is_leader:
        return ""
    return (
        f"a commit of this node's journal takes {delay_ns / SECOND_NS:.1f} s on average, which delays writes through "
        "it, and all writes while the majority needs it; check its load and its disk, and replace a worn SD card"
    )


def elections_problem(core: NodeCore) -> str:
    """Return the text for frequent elections, or an empty one. It has no count, so that all nodes say the same."""
    if core.membership.elections.count() <= ELECTIONS_MAX:
        return ""
    return (
        f"the leader was lost more than {ELECTIONS_MAX} times in {RECENT_NS // (60 * SECOND_NS)} minutes, and writes "
        "waited for an election each time; connect the nodes by cable, or raise `cluster.election_timeout_min` and "
        "`cluster.election_timeout_max` on all nodes"
    )
