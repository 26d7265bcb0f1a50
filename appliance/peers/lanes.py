"""The end of a lane that a peer dialled.

Invariant: a lane carries encoded Frames one way and encoded ExchangeResponses the other.
"""

from __future__ import annotations

from appliance.peers.length_framing import MessageStream
from appliance.peers.wire import Lane
from raftberry.internal.v1 import peer_pb2


class IncomingLane:
    def __init__(self, stream: MessageStream, lane: Lane) -> None:
        self._stream = stream
        self.lane = lane
        self.peer = stream.peer
        self.auth_context = stream.auth_context
        self.read = stream.read
        self.tell_end = stream.tell_end

    def answer(self, response: peer_pb2.ExchangeResponse) -> None:
        self._stream.send(response.SerializeToString())

    def end(self, reason: str) -> None:
        """End the lane. An empty reason sends nothing."""
        if reason:
            self.answer(peer_pb2.ExchangeResponse(end_reason=reason))
        self._stream.close()
