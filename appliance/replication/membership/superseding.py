"""A new cluster made from a single node (force_new_cluster.py, restoring.py), and the old members that are not in it.

    the node of the new cluster    tells each peer that connects as a member of the old cluster, and raises a problem
                                   if one keeps connecting, or has entries that the recovery left behind
    an old member that is told     stands by for good: the majority was given up, and must not return by accident
    ... with a majority for long   continues, and raises a problem: the node that was recovered was only cut off.
                                   That takes several voters: a single one is its own majority wherever it starts

Invariant: an old member decides once, durably, and never deletes its data. If both clusters have taken writes, no
node can know which is the right one. Loop thread only.
"""

from __future__ import annotations

from typing import Final

from appliance.limits import MEMBERS_MAX, OUTLIVED_AFTER_NS
from appliance.model import ClusterId, MemberId, ReturnedMember, hex_id
from appliance.replication.advice import END_OTHER_CLUSTER, save_advice
from appliance.replication.hooks import NodeHooks
from appliance.replication.identity import Self
from appliance.replication.parts import NodeParts
from raftberry.internal.v1 import peer_pb2

PROBLEM_KEPT_NS: Final = 30_000_000_000
"""The time for which the problem stays after the last refusal. The other cluster is dialled about once a second while
it is in the configuration."""

STANDS_BY_WITHIN_NS: Final = 10_000_000_000
"""The time after which an old member that was told, and still connects, is taken to go on."""

RETURNED_SHOWN_DAYS: Final = 7
RETURNED_SHOWN_NS: Final = RETURNED_SHOWN_DAYS * 86_400_000_000_000
"""The time for which an old member with more entries is reported, if it does not join anew."""

END_ONE: Final = f"to keep one of them, {END_OTHER_CLUSTER}. The stopped nodes can then join again"


class Superseding:
    """Handles meetings between a cluster made by `recover` or `restore` and members of the old one."""

    def __init__(self, node: NodeParts, hooks: NodeHooks) -> None:
        self._node = node
        self._hooks = hooks
        self._returned = node.me.returned
        self._outlived = set(node.me.outlived)
        self._began_ns = node.clock.monotonic_ns()
        self._problem = ""
        self._problem_ns = 0
        self._refused_ns: dict[MemberId, tuple[int, int]] = {}
        """The first and the last refusal of each old member that has connected lately."""

    def check_hello(self, frame: peer_pb2.Frame) -> peer_pb2.Refusal | None:
        """Return a refusal if the peer belongs to a cluster that this node has superseded, or None.

        Also record whether the peer has newer entries, or keeps connecting.
        """
        me = self._node.me
        old = frame.hello.cluster_id
        if old not in me.superseded:
            return None
        # A later leader may have committed other entries where this log has uncommitted ones.
        has_gone_on = 0 < me.recovered_index < frame.high_index or 0 < me.recovered_term < frame.term
        if old == me.superseded[-1] and has_gone_on:
            self._note_returned(frame.hello.name)
        if not frame.hello.quarantined:
            self._note_refusal(MemberId(frame.from_member), frame.hello.name)
        text = (
            f"{me.name} was made the new cluster {hex_id(me.cluster_id)} by `raftberry recover` or `restore`, "
            f"which superseded {hex_id(ClusterId(old))}"
        )
        return peer_pb2.Refusal(
            reason=peer_pb2.Refusal.REASON_SUPERSEDED,
            message=text,
            superseded_cluster_id=old,
            cluster_id=me.cluster_id,
        )

    def _note_returned(self, name: str) -> None:
        """Store that an old member has come back with entries that the recovery left behind."""
        node = self._node
        waiting = self._not_rejoined()
        if len(waiting) < MEMBERS_MAX and all(one.name != name for one in waiting):
            met = ReturnedMember(name, node.cluster_clock.wall_ns(), node.log.configuration.last_number)
            self._returned = (*waiting, met)
            self._hooks.on_returned(self._returned)

    def _not_rejoined(self) -> list[ReturnedMember]:
        """Return the old members with more entries that came back lately, and have not joined anew."""
        now_ns = self._node.cluster_clock.wall_ns()
        return [
            one
            for one in self._returned
            if now_ns - one.met_unix_nano < RETURNED_SHOWN_NS and not self._has_joined(one)
        ]

    def _has_joined(self, old: ReturnedMember) -> bool:
        return any(
            new.name == old.name and new.number > old.last_number for new in self._node.members.values()
        )

    def left_behind(self) -> dict[str, str]:
        """Return a problem for each old member that may hold readings which this cluster lacks, by its name."""
        return {
            one.name: (
                f"{one.name} is back, and may hold readings that this cluster lacks: it continued after the last entry "
                f"that reached {self._node.me.name}. Before it joins again, type {save_advice('there')}. "
                "This problem ends "
                f"with the join, or automatically after {RETURNED_SHOWN_DAYS} days; the import does not end it"
            )
            for one in self._not_rejoined()
        }

    def _note_refusal(self, member: MemberId, name: str) -> None:
        """Record the refusal of an old member. Raise a problem if it keeps connecting instead of standing by."""
        now_ns = self._node.clock.monotonic_ns()
        recent = [one for one in self._refused_ns.items() if now_ns - one[1][1] < PROBLEM_KEPT_NS]
        self._refused_ns = dict(recent[-MEMBERS_MAX:])
        first_ns, _ = self._refused_ns.get(member, (now_ns, now_ns))
        self._refused_ns[member] = (first_ns, now_ns)
        if now_ns - first_ns >= STANDS_BY_WITHIN_NS:
            self._problem_ns = now_ns
            self._problem = (
                f"{name} continues with the cluster from which {self._node.me.name} was recovered: there are two now, "
                f"and each lacks the other's new readings; {END_ONE}"
            )

    def on_refused(self, refusal: peer_pb2.Refusal) -> None:
        """React to the news that this node's cluster was superseded: stand by for good.

        If several voters have long had a working majority here, continue instead, and raise a problem.
        """
        node = self._node
        successor = ClusterId(refusal.cluster_id)
        if refusal.superseded_cluster_id != node.me.cluster_id or successor == node.me.cluster_id:
            return
        has_one_voter = len(node.log.configuration.voters) == 1
        if has_one_voter or not (successor in self._outlived or self._has_long_worked()):
            node.remove(_standby_text(node.me, successor))
            return
        if successor not in self._outlived:
            self._outlived.add(successor)
            self._hooks.on_outlived(successor)
        self._problem_ns = node.clock.monotonic_ns()
        self._problem = (
            f"{refusal.message}, while a majority works here: this cluster continues, and there are two now; "
            f"{END_ONE}"
        )

    def problem(self) -> str:
        """Return the text of the problem that two clusters run, or "" if no node of the other was met lately."""
        is_fresh = self._node.clock.monotonic_ns() - self._problem_ns < PROBLEM_KEPT_NS
        return self._problem if is_fresh else ""

    def _has_long_worked(self) -> bool:
        """Return whether a majority was confirmed just now, and this node has run for OUTLIVED_AFTER_NS."""
        node = self._node
        now = self._node.clock.monotonic_ns()
        confirmed = node.engine.confirmed_ns()
        is_led = (
            confirmed is not None and now - confirmed <= 2 * node.consensus_options.election_timeout_max_ns
        )
        return is_led and now - self._began_ns >= OUTLIVED_AFTER_NS


def _standby_text(me: Self, successor: ClusterId) -> str:
    """Return the text about standing by, for the status, the log and the next start."""
    return (
        f"{me.name} ({hex_id(me.member_id)}) stands by: its cluster {hex_id(me.cluster_id)} was superseded by "
        f"{hex_id(successor)} (`raftberry recover` or `restore`). It takes no part, and its data is kept"
    )
