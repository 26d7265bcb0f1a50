"""The JSON of a chart. The dashboard reads its fields by these names."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Literal, cast

from msgspec import UNSET, Struct, UnsetType

from appliance.node.reads.costs import MeterCosts
from appliance.times.nanoseconds import MILLISECOND_NS
from appliance.tsdb.query.caveats import Caveat, Reason
from appliance.web.views.alarms import AlarmJson
from appliance.web.views.timeline import Timeline
from appliance.web.views.values import SAFE_INTEGER_MAX, DescribedSeries

Column = list[float | None]
"""The values of the points. NaN and infinities are None."""


class MeterBars(Struct):
    edges_ms: list[float]
    """Bar i lies between the edges i and i + 1."""

    counted: list[float | None]
    """None for a bar that has no reading to count from, or none at all."""

    after_gap: list[int]
    """The indexes of the bars that also hold what was counted in the empty bars before them."""

    mean: float | None = None
    """The mean of the whole hours, days or months that the readings cover, if there are several."""

    highest: int | None = None
    """The index of the highest bar above 0 that holds only its own time."""


class ChartCaveat(Struct):
    """A span in which a total is incomplete or uncertain. The times are milliseconds."""

    reason: Literal["dropped", "estimated", "silence", "held", "restart", "skipped", "fall", "jump", "spread"]
    start: float
    end: float
    text: str
    hours: float | UnsetType = UNSET
    """The hours that a silence leaves out."""

    @classmethod
    def of(cls, caveat: Caveat) -> ChartCaveat:
        hours = caveat.hours if caveat.reason is Reason.SILENCE else UNSET
        reason = cast(Any, caveat.reason.name.lower())
        return cls(reason, caveat.start / MILLISECOND_NS, caveat.end / MILLISECOND_NS, caveat.text, hours)


class ExactNumbers(Struct):
    """The fields of a chart that hold integers too large for JavaScript, repeated as text."""

    values: list[str] | UnsetType = UNSET
    min: list[str] | UnsetType = UNSET
    max: list[str] | UnsetType = UNSET
    last: list[str] | UnsetType = UNSET
    increase: str | UnsetType = UNSET
    span_min: str | UnsetType = UNSET
    span_max: str | UnsetType = UNSET
    span_last: str | UnsetType = UNSET


class Extreme(Struct):
    """When a line first had its minimum or maximum."""

    time_ms: float
    reach_ms: float
    """How far its close-up reaches to both sides."""

    is_exact: bool = True
    """False if only the window of a roll-up is known. The time is then where that begins within the span."""


class ChartAnswer(DescribedSeries, kw_only=True):
    """The points of a span: the `values` of few readings, or else `min`, `mean`, `max` and `last` of windows.

    Beside its bars, a meter or a power has only its last reading.
    """

    base_unit: str
    """The unit that all units of its quantity have in common, such as kWh."""

    unit_size: float
    """How many of the base unit its own unit is."""

    exists: bool
    """Whether the name has numbers."""

    has_kind: bool
    """Whether the owner, discovery or a known name gave it its kind. Otherwise it is a measurement by default."""

    limits: list[AlarmJson]
    """The alarms that watch its numbers."""

    rolled_ms: Sequence[float] = ()
    """The widths of the roll-ups that are drawn before the first kept reading. A state has none."""

    rolled_from_ms: float | None = None
    """The time of the oldest roll-up, if the span begins before the readings."""

    kept_from_ms: float | None = None
    """The time at which the readings begin, if earlier ones of the span were dropped."""

    fills_gaps: bool | UnsetType = UNSET
    """Whether imported roll-ups are drawn in gaps between the readings."""

    step_ms: float = 0
    """The width of a window, or 0 for readings."""

    times_ms: Sequence[float] = ()
    values: Column | UnsetType = UNSET
    min: Column | UnsetType = UNSET
    mean: Column | UnsetType = UNSET
    max: Column | UnsetType = UNSET
    last: Column | UnsetType = UNSET
    rms: Column | UnsetType = UNSET
    """Windows have it beside `span_rms`. It is None without readings, and from roll-ups without their deviation."""

    span_rms: float | UnsetType | None = UNSET
    """The RMS of the span. A measurement has it if the request says `rms`, unless it is a power."""

    rms_caveats: Sequence[ChartCaveat] | UnsetType = UNSET
    """The spans that `span_rms` lacks, because neither readings nor their deviations are left, or only estimates."""

    line_caveats: Sequence[ChartCaveat] = ()
    """The spans in which the windows are estimates, as where they cut those of a roll-up."""

    edge_caveats: Sequence[ChartCaveat] | UnsetType = UNSET
    """The windows of roll-ups that the ends of the span cut, if they matter to its statistics."""

    span_min: float | None = None
    span_max: float | None = None
    span_last: float | None = None
    """With `span_min` and `span_max`, what a query gives for the span of a line, however many its points are."""

    lowest: Extreme | None = None
    highest: Extreme | None = None
    left_out_count: int = 0
    """The number of points that are NaN or infinite."""

    gaps_ms: Sequence[float] = ()
    """The times at which the line is cut, because the sensor was silent far beyond its reporting interval."""

    opening: tuple[float, float] | None = None
    """The start of the span, and the value that an earlier reading holds there. Windows have none."""

    held_until_ms: float | None = None
    """The time until which the last of the `values` holds, or the last window of roll-ups lasts."""

    time_mean: float | None = None
    """The mean of the span, weighted by time."""

    energy_kwh: float | UnsetType | None = UNSET
    """A power has it. None if no value held."""

    caveats: Sequence[ChartCaveat] = ()
    """The warnings about the increase, the energy, or the durations of states."""

    details: Sequence[ChartCaveat] = ()
    """The caveats that can change it only a little."""

    covered_ms: tuple[float, float] | None = None
    """The part of the span for which the total or the mean stands, without a silence at either end."""

    covered_share: float = 0.0
    """How much of the span up to the end of `covered_ms` has readings."""

    exact: ExactNumbers | UnsetType = UNSET
    increase: float | UnsetType | None = UNSET
    """The amount that a meter counted in the span. None if there are too few readings."""

    bars: MeterBars | UnsetType = UNSET
    """A meter has them if the request says `per`, and a power if it also says `energy`."""

    costs: MeterCosts | UnsetType = UNSET
    """A meter with prices has them, and so has a power if the request says `energy`."""

    timeline: Timeline | UnsetType = UNSET
    """A state has one, and any name with text."""


def exact_numbers(answer: ChartAnswer) -> ExactNumbers | UnsetType:
    def as_text(column: Column | UnsetType) -> list[str] | UnsetType:
        return list(map(str, column)) if column and any(map(_is_large, column)) else UNSET

    columns = map(as_text, (answer.values, answer.min, answer.max, answer.last))
    statistics = (answer.increase, answer.span_min, answer.span_max, answer.span_last)
    texts: list[Any] = [
        *columns,
        *(str(statistic) if _is_large(statistic) else UNSET for statistic in statistics),
    ]
    exact = ExactNumbers(*texts)
    return UNSET if exact == ExactNumbers() else exact


def _is_large(value: object) -> bool:
    return isinstance(value, int) and abs(value) > SAFE_INTEGER_MAX
