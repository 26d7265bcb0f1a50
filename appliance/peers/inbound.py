"""One lane that a peer dialled: its Hello, this node's acceptance or refusal, and the peer's frames.

Invariant: a frame is delivered only while its stream is the newest of its member and lane and the link is up. Until
the link is up the stream is not read, so that the sender's limit stops it. Everything runs on the loop.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Final

from appliance.model import MemberId
from appliance.peers.lanes import IncomingLane
from appliance.peers.wire import BadFrame, decode_frame
from appliance.times.time_slice import begin_slice
from raftberry.internal.v1 import peer_pb2

LEFT: Final = "the peer ended the stream"


class PeerLeft(Exception):
    """The peer ended the stream before its Hello."""


class InboundLane:
    """The receiving end of one lane, from the peer's Hello on."""

    def __init__(self, stream: IncomingLane, hello: peer_pb2.Frame, *, credit_bytes: int) -> None:
        self.member_id = MemberId(hello.from_member)
        self.name = hello.hello.name
        self.lane = stream.lane
        self.source = stream.peer()
        self.end_reason = ""
        self._stream = stream
        self._credit_bytes = credit_bytes
        self._taken_bytes = 0
        self._credited_bytes = 0
        self._has_left = False
        """True if the peer has left. Its remaining frames are delivered only if the link was up all the time."""

        self._receiver: asyncio.Task[str] | None = None

    def answer(self, refusal: peer_pb2.Refusal | None) -> None:
        """Answer the peer's Hello with a refusal, or with acceptance if `refusal` is None."""
        self._stream.answer(peer_pb2.ExchangeResponse(refusal=refusal))

    async def receive(self, up: asyncio.Event, on_frame: Callable[[peer_pb2.Frame], None]) -> str:
        """Pass the peer's frames to `on_frame` while `up` is set, until the stream ends or `end` is called.

        Return the reason of the end.
        """
        self._stream.call_at_end(partial(self._on_peer_left, up))
        if self.end_reason:
            return self.end_reason
        self._receiver = asyncio.create_task(self._receive(up, on_frame))
        try:
            await asyncio.wait([self._receiver])
        finally:
            self._receiver.cancel()
        if self.end_reason:
            return self.end_reason
        return self._receiver.result()

    def report_parts(self, up: asyncio.Event, on_part: Callable[[int], None]) -> None:
        """Call `on_part` for bytes that complete no frame, under the conditions on which frames are delivered."""

        def report(size_bytes: int) -> None:
            if up.is_set() and not self.end_reason:
                on_part(size_bytes)

        self._stream.call_at_part(report)

    def end(self, reason: str) -> None:
        """Stop delivering frames, and make `receive` return `reason`."""
        self.end_reason = reason
        if self._receiver is not None:
            self._receiver.cancel()

    def _on_peer_left(self, up: asyncio.Event) -> None:
        """Record that the peer has closed the connection. If the link is not up, drop the unread frames."""
        self._has_left = True
        if not up.is_set():
            self.end(LEFT)

    async def _receive(self, up: asyncio.Event, on_frame: Callable[[peer_pb2.Frame], None]) -> str:
        def take(encoded: bytes) -> bool:
            if self.end_reason or not up.is_set():
                return False
            on_frame(decode_frame(encoded, sender=self.member_id))
            self._taken_bytes += len(encoded)
            self._give_credit()
            return True

        while True:
            if not up.is_set():
                if self._has_left:
                    return LEFT
                await up.wait()
            frames = await self._stream.read(take)
            if frames is None:
                return LEFT
            is_over = begin_slice()
            for encoded in frames:
                frame = decode_frame(encoded, sender=self.member_id)
                if not up.is_set():
                    if self._has_left:
                        return LEFT
                    await up.wait()
                if self.end_reason:
                    return self.end_reason
                on_frame(frame)
                self._taken_bytes += len(encoded)
                if is_over():
                    await asyncio.sleep(0)
                    is_over = begin_slice()
            self._give_credit()

    def _give_credit(self) -> None:
        """Report the total of consumed bytes to the sender, once per `credit_bytes`, so that it may send more."""
        if self._taken_bytes - self._credited_bytes >= self._credit_bytes:
            self._credited_bytes = self._taken_bytes
            self._stream.answer(peer_pb2.ExchangeResponse(taken_bytes=self._taken_bytes))


async def read_hello(stream: IncomingLane, *, timeout_s: float) -> peer_pb2.Frame:
    """Return the first frame of a stream.

    Raises BadFrame if it is not a Hello or does not come in time, and PeerLeft if the peer has left.
    """
    try:
        async with asyncio.timeout(timeout_s):
            frames = await stream.read()
    except TimeoutError as error:
        raise BadFrame("no Hello in time") from error
    if frames is None:
        raise PeerLeft
    if len(frames) != 1:
        raise BadFrame(f"{len(frames)} frames where one Hello was expected")
    hello = decode_frame(frames[0], sender=None)
    if hello.WhichOneof("kind") != "hello" or not hello.from_member:
        raise BadFrame("a first frame that is no Hello")
    return hello
