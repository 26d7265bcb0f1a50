"""The accepting end of a lane's connection.

Invariant: a lane carries encoded Frames one way and encoded ExchangeResponses the other.
"""

from __future__ import annotations

from appliance.peers.length_framing import MessageStream
from appliance.peers.wire import Lane
from raftberry.internal.v1 import peer_pb2


class IncomingLane:
    """A connection that a peer dialled, with the lane that its prelude named."""

    def __init__(self, stream: MessageStream, lane: Lane) -> None:
        self._stream = stream
        self.lane = lane
        self.peer = stream.peer
        self.auth_context = stream.auth_context
        self.read = stream.read
        self.call_at_end = stream.call_at_end
        self.call_at_part = stream.call_at_part

    def answer(self, response: peer_pb2.ExchangeResponse) -> None:
        self._stream.send(response.SerializeToString())

    def end(self, reason: str) -> None:
        """Close the connection, first sending `reason` to the peer unless it is empty."""
        if reason:
            self.answer(peer_pb2.ExchangeResponse(end_reason=reason))
        self._stream.close()
