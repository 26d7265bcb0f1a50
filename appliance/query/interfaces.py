"""The parts of the node that this package needs. Loop thread only."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from types import TracebackType
from typing import Protocol, Self

from appliance.node.access.access import Caller
from appliance.state import SeriesInfo
from appliance.tsdb.query.spec import QueryChunk, QuerySpec

IsVisible = Callable[[str, str], bool]


class SeriesSlices(Protocol):
    """Series as they stood at one moment. They are captured one slice per turn; then any thread may read the
    results."""

    @property
    def taken_count(self) -> int: ...
    def capture_some(self) -> bool: ...
    def close(self) -> None: ...
    def results(self) -> Iterator[SeriesInfo]: ...


class State(Protocol):
    def begin_series(self, sensor: str, metric: str, is_visible: IsVisible | None = None) -> SeriesSlices: ...


class Reservation(Protocol):
    """The memory reserved for one list of series. Leaving its context releases it."""

    def keep(self, count: int) -> None: ...
    def __enter__(self) -> Self: ...
    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
        /,
    ) -> None: ...


class QueryResult(Protocol):
    """A running query. `aclose` ends its read transaction."""

    def __aiter__(self) -> AsyncIterator[Sequence[QueryChunk]]: ...
    async def aclose(self) -> None: ...


class Node(Protocol):
    """The running node, or one that stands by."""

    @property
    def state(self) -> State: ...
    def is_serving(self) -> bool: ...
    async def reserve_listing(self, sensor: str, metric: str) -> Reservation: ...
    async def query(self, spec: QuerySpec) -> QueryResult: ...


class Access(Protocol):
    def authorize(self, authorization: str | None) -> Caller:
        """Return the owner of `Bearer TOKEN`. Counts as one request. Raises Unauthenticated, RateLimited."""
