"""The parameters of a query, and the chunks of its result. Immutable values, so any thread may hold them."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from enum import IntEnum

from appliance.model import ValueType
from appliance.times.calendar_windows import CalendarWindows
from appliance.tsdb.encoding.columns import Times, Values


class Aggregation(IntEnum):
    """The numbers of raftberry.v1.Aggregation; RAW is its UNSPECIFIED."""

    RAW = 0
    MIN = 1
    MAX = 2
    MEAN = 3
    SUM = 4
    COUNT = 5
    FIRST = 6
    LAST = 7
    STDDEV = 8
    PERCENTILE = 9
    RATE = 10
    INCREASE = 11


@dataclass(frozen=True, slots=True)
class QuerySpec:
    """The parameters of a query.

    `sensor` and `metric` are globs; '' means '*'. The range [start, end) is in nanoseconds; None leaves an end open.
    `limit` is the most readings or windows per series, or 0 for all.

    Windows are `step_ns` wide and counted from the epoch, or follow `calendar`. Without either, the range is one
    window. `quantile`, from 0 to 1, is for PERCENTILE. `is_visible` says which series the caller may see; None
    allows all.
    """

    sensor: str
    metric: str
    start: int | None = None
    end: int | None = None
    limit: int = 0
    descending: bool = False
    aggregations: tuple[Aggregation, ...] = ()
    quantile: float = 0.5
    step_ns: int = 0
    is_visible: Callable[[str, str], bool] | None = None
    calendar: CalendarWindows | None = None

    @property
    def has_steps(self) -> bool:
        return bool(self.step_ns) or self.calendar is not None


@dataclass(frozen=True, slots=True, eq=False)
class QueryChunk:
    """A part of a result: at most QUERY_CHUNK_READINGS readings of one series."""

    sensor: str
    metric: str
    value_type: ValueType
    times: Times
    values: Values
    aggregation: Aggregation = Aggregation.RAW
