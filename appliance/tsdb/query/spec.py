"""The parameters of a query, and the chunks of its result. Immutable values, so any thread may hold them."""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Mapping
from enum import IntEnum
from typing import Final, NamedTuple, Protocol

from msgspec import Struct, field
from msgspec.structs import replace

from appliance.model import MeterKind, ValueType
from appliance.names.roll_ups import STDDEV_STATISTIC
from appliance.times.calendar_windows import CalendarWindows
from appliance.times.nanoseconds import TIME_MAX, TIME_MIN
from appliance.tsdb.corrections import NO_CORRECTIONS, Corrections
from appliance.tsdb.encoding.columns import Times, Values
from appliance.tsdb.encoding.series_keys import Names
from appliance.tsdb.query.caveats import Caveats
from appliance.tsdb.query.gaps.outages import Outage
from appliance.tsdb.query.gaps.reporting_intervals import SilenceLimits
from appliance.tsdb.query.series_reader import OfflineSign
from appliance.tsdb.query.windows import WindowGrid

QUERY_CHUNK_READINGS: Final = 8_192
"""The most readings of one chunk of a result: 128 KiB."""
QUERY_CHUNK_TEXTS: Final = 256
"""The most texts of one chunk. They are fewer, because each may be long."""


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
    MEDIAN = 12
    INTEGRAL = 13
    TIME_MEAN = 14
    RMS = 15


PERCENTILES: Final = frozenset({Aggregation.PERCENTILE, Aggregation.MEDIAN})
"""The aggregations that hold all values of a window."""

HELD_AGGREGATIONS: Final = frozenset({Aggregation.INTEGRAL, Aggregation.TIME_MEAN})
"""The aggregations for which a value holds until the next reading."""

FROM_PREVIOUS: Final = HELD_AGGREGATIONS | {Aggregation.RATE}
"""The aggregations that also need the last reading before each window."""

TEXT_AGGREGATIONS: Final = frozenset({Aggregation.FIRST, Aggregation.LAST, Aggregation.COUNT})
"""The aggregations that a series of text has."""


def applies_to_text(aggregations: Collection[int]) -> bool:
    """Return whether a query with these aggregations, or with none, has a result for a series of text."""
    return not aggregations or not TEXT_AGGREGATIONS.isdisjoint(aggregations)


CHART_AGGREGATIONS: Final = HELD_AGGREGATIONS | {
    Aggregation.MIN,
    Aggregation.MAX,
    Aggregation.LAST,
    Aggregation.RMS,
}
"""The aggregations that `as_chart` changes."""

ROLLED_STATISTICS: Final = {
    Aggregation.MIN: ("min",),
    Aggregation.MAX: ("max",),
    Aggregation.MEAN: ("mean",),
    Aggregation.SUM: ("mean",),
    # Only the means show which windows a correction hides.
    Aggregation.COUNT: ("mean",),
    Aggregation.STDDEV: ("mean", STDDEV_STATISTIC),
    Aggregation.RMS: ("mean", STDDEV_STATISTIC),
}
"""The aggregations that whole windows of a roll-up give exactly, and its statistics that they need beside the count."""


class SeriesKind(NamedTuple):
    """The kind of a series for its totals, from its description. `meter` is None unless it is one."""

    meter: MeterKind | None = None
    is_power: bool = False
    is_state: bool = False
    offline_signs: tuple[OfflineSign, ...] = ()

    @property
    def is_signal(self) -> bool:
        """Whether its value ends with a burst. A meter, a power or a state stays as it was last reported."""
        return not (self.meter or self.is_power or self.is_state)


class QuerySpec(Struct, frozen=True):
    """The parameters of a query.

    `sensor` and `metric` are globs; '' means '*'. The range [start, end) is in nanoseconds; None leaves an end open.
    `limit` is the most readings or windows per series, or 0 for all.

    Windows are `step_ns` wide and counted from the epoch, or follow `calendar`. Without either, the range is one
    window. `quantile`, from 0 to 1, is for PERCENTILE. `is_visible` says which series the caller may see; None
    allows all. The numbers of a name come before its text.

    For HELD_AGGREGATIONS, the last value of a series holds until the end of the range, but not beyond `now`, which the
    node sets. A range with neither start nor end ends at the last reading.

    INCREASE goes on with roll-ups where the readings are gone. With `as_chart`, so do CHART_AGGREGATIONS, and no value
    holds through a silence or a NaN. The node sets `kinds` for these.

    With `uses_roll_ups`, those of ROLLED_STATISTICS go on with the windows of roll-ups where a policy has dropped the
    readings, and so do FIRST and LAST if the roll-ups have them. rolled/cuts.py has the rules for cut windows.
    A window that needs readings which only roll-ups still hold has no result, and a single total is refused.

    With `caveats_max`, the aggregates of some series are followed by an empty chunk with the `report` of each that
    has findings. A report has at most that many caveats for each reason.

    With `may_skip_repeats`, a descending query of readings may leave out some that lie between two of the same value.
    With `only_outages` and `caveats_max`, a query of one series yields no readings, but a report with its outages.

    `corrections` replace those of the state, as for a preview. With NO_CORRECTIONS, the query is raw.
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
    include_text: bool = False
    include_numbers: bool = True
    now: int | None = None
    as_chart: bool = False
    uses_roll_ups: bool = False
    kinds: Mapping[Names, SeriesKind] = field(default_factory=dict)
    caveats_max: int = 0
    wants_silence_limits: bool = False
    corrections: Corrections | None = None
    may_skip_repeats: bool = False
    only_outages: bool = False

    def raw(self) -> QuerySpec:
        """Return the same query without corrections, so that it reads the readings as they are stored."""
        return replace(self, corrections=NO_CORRECTIONS, uses_roll_ups=False)

    @property
    def first(self) -> int:
        return TIME_MIN if self.start is None else self.start

    @property
    def last(self) -> int:
        """The last time within the range."""
        return TIME_MAX if self.end is None else self.end - 1

    @property
    def has_steps(self) -> bool:
        return bool(self.step_ns) or self.calendar is not None

    @property
    def from_history(self) -> tuple[Aggregation, ...]:
        """The query's aggregations that fall back on roll-ups where the readings are gone."""
        return tuple(
            aggregation
            for aggregation in self.aggregations
            if aggregation is Aggregation.INCREASE or (self.as_chart and aggregation in CHART_AGGREGATIONS)
        )

    @property
    def from_windows(self) -> tuple[Aggregation, ...]:
        """The query's aggregations that take the windows of roll-ups as summaries (rolled/reading.py)."""
        rolled = set(ROLLED_STATISTICS) if self.uses_roll_ups else set()
        if self.as_chart:
            rolled |= CHART_AGGREGATIONS - HELD_AGGREGATIONS
        return tuple(aggregation for aggregation in self.aggregations if aggregation in rolled)

    @property
    def from_readings(self) -> tuple[Aggregation, ...]:
        """The query's aggregations that roll-ups may not give, and whose windows they show to be incomplete."""
        rolled = {*self.from_history, *self.from_windows}
        return tuple(kind for kind in self.aggregations if self.uses_roll_ups and kind not in rolled)


class Windows(Protocol):
    """The windows of a roll-up. The state machine has their time zones."""

    @property
    def begin_of(self) -> Callable[[int], int]: ...
    @property
    def end_of(self) -> Callable[[int], int]: ...
    def grid(self) -> WindowGrid: ...


class RolledSpan(NamedTuple):
    """The span [start, end) in which a roll-up stands in for the readings."""

    start: int
    end: int
    width_ns: int
    windows: Windows
    fills_gap: bool = False
    """Whether its windows were imported. Such spans are listed only in and near the query's range."""


class Report(Struct):
    """A query's findings about one series, beside its results. The fields after `rolled` are for `as_chart`."""

    caveats: Caveats
    rolled: list[RolledSpan] = field(default_factory=list)
    """All roll-ups of the series' history, also outside the range. The oldest is first."""

    covered: tuple[int, int] | None = None
    """The part [start, end) of the range from the series' first reading to its last, or to the end of its last value.
    SILENCE caveats are holes in it."""

    increase: float = 0.0
    """The increase of the whole range."""

    opening: float = math.nan
    """The value that holds at the start."""

    area: float = 0.0
    """The integral of the whole range, in value times hours."""

    hours: float = 0.0
    """The time for which a value held."""

    has_bursts: bool = False
    """Whether bursts fill some window, so that its TIME_MEAN may be the plain mean (plain_means.py)."""

    is_swayed_by_grid: bool = False
    """Whether its windows come from other roll-ups than a single total of the range would."""

    silence_limits: SilenceLimits | None = None
    """The silence limits on the day of the last reading, with `wants_silence_limits`."""

    outages: list[Outage] = field(default_factory=list)
    """The newest `caveats_max` outages of a state or a text, with `only_outages`."""

    def add(self, part: Report) -> None:
        """Take over the caveats and the totals of a part of the range."""
        for caveat in part.caveats:
            self.caveats.put(caveat)
        self.increase += part.increase
        self.area += part.area

    @property
    def time_mean(self) -> float | None:
        return self.area / self.hours if self.hours and math.isfinite(self.area) else None


class QueryChunk(Struct, frozen=True, eq=False):
    """A part of a result: at most QUERY_CHUNK_READINGS readings of one series.

    Values of the type TEXT are `str` objects, at most QUERY_CHUNK_TEXTS. `is_text` says that the series holds text,
    also where the values are its counts.
    """

    sensor: str
    metric: str
    value_type: ValueType
    times: Times
    values: Values
    aggregation: Aggregation = Aggregation.RAW
    is_text: bool = False
    report: Report | None = None
