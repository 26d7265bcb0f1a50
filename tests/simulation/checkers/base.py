"""The base class of the checkers: the events of which they are told."""

from __future__ import annotations

from appliance.model import MemberId
from appliance.state import Applied
from raftberry.internal.v1 import peer_pb2
from tests.simulation.node import Process


class Checker:
    """A checker that ignores every event. Subclasses override the methods that they need."""

    def started(self, process: Process) -> None:
        """Handle a process that has recovered the state on its disk."""

    def stepped(self, process: Process) -> None:
        """Handle the end of an action on the process's loop."""

    def sending(self, process: Process, member: MemberId, frame: peer_pb2.Frame) -> None:
        """Handle a frame that is about to be sent."""

    def before_frame(self, process: Process, member: MemberId, frame: peer_pb2.Frame) -> None:
        """Handle a frame that is about to be processed."""

    def after_frame(self, process: Process, member: MemberId, frame: peer_pb2.Frame) -> None:
        """Handle a frame that was processed."""

    def applied(self, process: Process, applied: Applied) -> None:
        """Handle an entry that was applied."""
