"""The parts of the node that this package needs. Every method is called on the loop thread and returns at once."""

from __future__ import annotations

from typing import Protocol

from appliance.node.interfaces import WritableNode
from appliance.node.status.arrivals import Arrivals
from appliance.state import StateMachine


class IngestNode(WritableNode, Protocol):
    """The running node, or one that stands by."""

    @property
    def state(self) -> StateMachine: ...
    @property
    def arrivals(self) -> Arrivals: ...
