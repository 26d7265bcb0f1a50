"""The interface between a peer link and its node.

Invariant: on_frame and on_receiving are called for a peer only between its on_up and on_down, in the order sent on each
lane. Every call comes on the loop and returns at once. An exception from one of them is a bug: it goes to the loop's
exception handler.
"""

from __future__ import annotations

from typing import Protocol

from appliance.model import MemberId
from raftberry.internal.v1 import peer_pb2


class LinkEvents(Protocol):
    """The callbacks from the peer links to the node, which implements them."""

    def hello(self, to_member: MemberId) -> peer_pb2.Frame:
        """Return a new Hello frame for that peer."""
        ...

    def check_hello(self, frame: peer_pb2.Frame) -> peer_pb2.Refusal | None:
        """Check the Hello of a peer that dialled this node. Return a refusal, or None to accept it.

        Called once for each of the peer's lanes.
        """
        ...

    def on_frame(self, member_id: MemberId, frame: peer_pb2.Frame) -> None: ...

    def on_receiving(self, member_id: MemberId, size_bytes: int) -> None:
        """Handle bytes on the peer's live lane that complete no frame yet."""
        ...

    def on_up(self, member_id: MemberId) -> None:
        """Handle a link that is up: the live streams in both directions are accepted."""
        ...

    def on_down(self, member_id: MemberId, reason: str) -> None:
        """Handle a link of which one of the two live streams broke."""
        ...

    def on_refused(self, member_id: MemberId, refusal: peer_pb2.Refusal) -> None:
        """Handle the peer's refusal of this node's Hello. Called at each refused attempt."""
        ...
