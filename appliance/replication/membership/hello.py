"""Hello frames: this node's own, the check of a peer's, and what follows when a peer refuses ours.

Invariant: a node that is quarantined, or that was removed, has no connection with any peer. Loop thread only.
"""

from __future__ import annotations

from appliance.model import MemberId, hex_id
from appliance.replication.identity import Self
from appliance.replication.membership.divergence import DivergenceCheck
from appliance.replication.membership.feature_levels import Levels
from appliance.replication.membership.peer_memory import PROTOCOL, PeerHistory
from appliance.replication.membership.shared_settings import SharedSettings
from appliance.replication.membership.superseding import Superseding
from appliance.replication.parts import NodeParts
from raftberry.internal.v1 import peer_pb2

_Reason = peer_pb2.Refusal.Reason


class HelloExchange:
    """Builds and checks the first frame of each peer connection. Each membership component has its part in it."""

    def __init__(
        self,
        node: NodeParts,
        peer_history: PeerHistory,
        divergence: DivergenceCheck,
        levels: Levels,
        superseding: Superseding,
        settings: SharedSettings,
    ) -> None:
        self._node = node
        self._peer_history = peer_history
        self._divergence = divergence
        self._levels = levels
        self._superseding = superseding
        self._settings = settings

    def hello(self, to_member: MemberId) -> peer_pb2.Frame:
        node = self._node
        frame = node.new_frame()
        hello = frame.hello
        hello.protocol = PROTOCOL
        hello.cluster_id = node.me.cluster_id
        hello.name = node.me.name
        hello.to_member = to_member
        hello.boot_nonce = node.me.boot_nonce
        hello.version = node.me.version
        hello.quarantined = bool(node.out_of_service_reason)
        node.contacts.describe(hello)
        self._divergence.describe(hello)
        self._levels.describe(hello)
        self._settings.describe(hello)
        return frame

    def check_hello(self, frame: peer_pb2.Frame) -> peer_pb2.Refusal | None:
        """Run all checks on a connecting peer's hello. Return the first refusal, or record the link and return None."""
        if refusal := self._superseding.check_hello(frame):
            return refusal
        if self._node.out_of_service_reason or frame.hello.quarantined:
            return peer_pb2.Refusal(
                reason=_Reason.REASON_QUARANTINED, message="one of the two nodes is stopping or quarantined"
            )
        member = MemberId(frame.from_member)
        # First, so that this node takes no members from the hello of another history.
        if refusal := self._divergence.check_hello(frame):
            self._peer_history.refused[member] = (
                f"{refusal.message}. {frame.hello.name} keeps the readings of that time, and stands by: "
                "`raftberry status` there says how to bring them back"
            )
            return refusal
        # An only voter that has lost data goes on, since no other node can take the readings. It refuses this replica
        # instead. One that is connected already has a second process, which must not displace it.
        checks_itself = self._divergence.is_only_voter(member) and not self._node.engine.is_connected(member)
        refusal = self._levels.check_hello(frame) or self._peer_history.check_hello(
            frame, may_have_less=checks_itself
        )
        if refusal is None:
            self._divergence.record_link(frame)
            self._settings.on_hello(frame)
        return refusal

    def on_refused(self, refusal: peer_pb2.Refusal) -> None:
        """React to a peer's refusal of this node: quarantine it, or stand by as diverged, removed or superseded.

        Other reasons are ignored. A peer that does not know this node at all may be a stranger at a peer's address.
        """
        node = self._node
        if refusal.reason in (_Reason.REASON_AMNESIA, _Reason.REASON_TWO_HOLDERS):
            node.quarantine(refusal.message)
        if refusal.reason == _Reason.REASON_DIVERGED:
            node.diverge(refusal.message)
        if refusal.reason == _Reason.REASON_REMOVED and node.contacts.confirms_removal(refusal):
            node.remove(removal_of(node.me, refusal.configuration_version))
        if refusal.reason == _Reason.REASON_SUPERSEDED:
            self._superseding.on_refused(refusal)


def removal_of(me: Self, version: int) -> str:
    """Return the text about the removal, for the status, the log and the next start."""
    return (
        f"{me.name} ({hex_id(me.member_id)}) was removed from its cluster (configuration {version}): it takes no part "
        "any more, and its data is kept"
    )
