"""The parts of the node that this package needs. Loop thread only."""

from __future__ import annotations

from typing import Protocol

from appliance.node.interfaces import (
    IsVisible,
    ReadableNode,
    SeriesSlices,
)
from appliance.state import SeriesInfo


class State(Protocol):
    def begin_series(
        self, sensor: str, metric: str, is_visible: IsVisible | None = None
    ) -> SeriesSlices[SeriesInfo]: ...


class QueryNode(ReadableNode, Protocol):
    """The running node, or one that stands by."""

    @property
    def state(self) -> State: ...
