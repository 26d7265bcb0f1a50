"""Adapter between the links to the peers (peers/) and the core. It routes frames, notes refusals and catches errors."""

from __future__ import annotations

import logging
from collections.abc import Callable
from functools import partial

from appliance.model import MemberId
from appliance.node.runtime import Node
from appliance.node.status.arrival_reports import is_about_arrivals
from appliance.replication.core import NodeCore
from raftberry.internal.v1 import peer_pb2

log = logging.getLogger(__name__)

OBSERVING = frozenset({"observe", "observation"})
BROKER = frozenset({"broker_publish", "broker_publish_reply"})
BROKER_CALLS = frozenset({"broker_call", "broker_call_reply"})

OnFrame = Callable[[MemberId, peer_pb2.Frame], None]


class CoreLinks:
    """Receiver of the calls of PeerLinks. Loop thread."""

    def __init__(self, core: NodeCore, node: Node, on_broker: OnFrame = lambda *_: None) -> None:
        self._core = core
        self._node = node
        self.on_observing: OnFrame = lambda *_: None
        """Callback for the frames of dashboards, which the core does not need."""

        self.on_broker_call: OnFrame = lambda *_: None
        """Callback for the frames that carry the owner's calls to the MQTT broker."""

        self._on_broker = on_broker
        """Callback for the frames that carry alarms to the MQTT broker."""

    def hello(self, to_member: MemberId) -> peer_pb2.Frame:
        frame = self._core.hello(to_member)
        frame.hello.client_address = self._node.client_addresses.own()
        return frame

    def check_hello(self, frame: peer_pb2.Frame) -> peer_pb2.Refusal | None:
        refusal = self._core.check_hello(frame)
        if refusal is not None:
            log.warning("refused peer=%s reason=%s", frame.hello.name, refusal.message)
            self._core.contacts.note_refusal(
                MemberId(frame.from_member), f"it was refused: {refusal.message}"
            )
        else:
            self._node.client_addresses.note(MemberId(frame.from_member), frame.hello.client_address)
        return refusal

    def on_frame(self, member_id: MemberId, frame: peer_pb2.Frame) -> None:
        kind = frame.WhichOneof("kind")
        if kind in OBSERVING and is_about_arrivals(frame):
            self._node.arrival_reports.on_frame(member_id, frame)
        elif kind in OBSERVING:
            self.on_observing(member_id, frame)
        elif kind in BROKER:
            self._on_broker(member_id, frame)
        elif kind in BROKER_CALLS:
            self.on_broker_call(member_id, frame)
        else:
            self._node.handle(partial(self._core.on_frame, member_id, frame))

    def on_receiving(self, member_id: MemberId, size_bytes: int) -> None:
        self._node.guarded(partial(self._core.on_receiving, member_id, size_bytes))

    def on_up(self, member_id: MemberId) -> None:
        self._node.guarded(lambda: self._core.on_up(member_id))

    def on_down(self, member_id: MemberId, reason: str) -> None:
        # A refusal from before or during this link does not explain its end.
        self._core.contacts.last_refusals.pop(member_id, None)
        self._node.guarded(lambda: self._core.on_down(member_id))

    def on_refused(self, member_id: MemberId, refusal: peer_pb2.Refusal) -> None:
        if not self._core.out_of_service_reason:
            log.error(
                "peer=%s refused this node: %s", self._core.contacts.name_of(member_id), refusal.message
            )
        self._core.contacts.note_refusal(member_id, f"it refused this node: {refusal.message}")
        self._node.guarded(lambda: self._core.on_refused(refusal))
