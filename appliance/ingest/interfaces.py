"""The parts of the node that this package needs. Every method is called on the loop thread and returns at once."""

from __future__ import annotations

import asyncio
from typing import Protocol

import numpy as np
from numpy.typing import NDArray

from appliance.model import ValueType
from appliance.node.access.access import Caller
from appliance.state import OperationResult
from appliance.tsdb.encoding.series_keys import SeriesKey
from raftberry.internal.v1 import command_pb2


class Series(Protocol):
    """The part of state.series.Series that this package reads."""

    @property
    def value_type(self) -> ValueType | None:
        """The type of its values. None: it has no reading."""


class State(Protocol):
    def find_series(self, sensor: str, metric: str) -> Series | None: ...
    def keeps_spelling(self, sensor: str, metric: str) -> bool: ...
    @property
    def takes_refs(self) -> bool: ...
    @property
    def ref_generation(self) -> object: ...
    def typed_refs_of(self, keys: list[SeriesKey]) -> NDArray[np.int64] | None: ...


class Node(Protocol):
    """The running node, or one that stands by."""

    @property
    def state(self) -> State: ...
    def is_serving(self) -> bool: ...
    def wall_ns(self) -> int:
        """Return the time for a reading without one. Raises NotApplied while the clock is not set."""

    def write(
        self, operation: command_pb2.Operation, *, deadline_ns: int | None
    ) -> asyncio.Future[OperationResult]:
        """Begin a write. Raises NotApplied at once if it cannot begin."""


class Access(Protocol):
    def authorize(self, authorization: str | None) -> Caller:
        """Return the owner of `Bearer TOKEN`. Counts as one request. Raises Unauthenticated, RateLimited."""
