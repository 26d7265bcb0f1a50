"""The parts of the node that this package needs. Every method is called on the loop thread and returns at once."""

from __future__ import annotations

from typing import Protocol

import numpy as np
from numpy.typing import NDArray

from appliance.model import ValueType
from appliance.node.interfaces import (
    WritableNode,
)
from appliance.tsdb.encoding.series_keys import SeriesKey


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


class IngestNode(WritableNode, Protocol):
    """The running node, or one that stands by."""

    @property
    def state(self) -> State: ...
