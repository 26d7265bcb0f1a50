"""The parts of the node that this package needs. Loop thread only."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AbstractAsyncContextManager
from typing import Protocol

from appliance.node.interfaces import ReadableNode
from appliance.storage.store import StoreReader
from appliance.tsdb.index.tag_index import TagIndex
from appliance.tsdb.query.chosen import SeriesList
from appliance.tsdb.query.scan import Scan


class State(Protocol):
    @property
    def tag_index(self) -> TagIndex: ...

    def begin_scan(
        self,
        series: SeriesList,
        reader: StoreReader,
        *,
        check: Callable[[], None],
        reserve: Callable[[int], None],
    ) -> Scan: ...


class QueryNode(ReadableNode, Protocol):
    """The running node, or one that stands by."""

    @property
    def state(self) -> State: ...

    def check_in_service(self) -> None:
        """Raise NotApplied if the node stands by or is quarantined. It needs no majority."""

    def open_store(self) -> AbstractAsyncContextManager[StoreReader]:
        """Wait for a turn among the node's queries, and open a reader of the store. Raises NotApplied.

        Damage that is found within the context puts the node into quarantine.
        """
