"""The parameters of a request for a chart, and the windows and queries that follow from them."""

from __future__ import annotations

import math
from typing import Final
from zoneinfo import ZoneInfo

from msgspec import Struct
from msgspec.structs import replace
from starlette.requests import Request

from appliance.errors import InvalidArgument
from appliance.times.calendar_windows import CalendarWindows, Step, find_zone
from appliance.times.nanoseconds import DAY_NS, HOUR_NS, MILLISECOND_NS, WEEK_NS
from appliance.tsdb.query.spec import Aggregation, QuerySpec
from appliance.web.views.parameters import series_part, time_span, time_zone, whole

POINTS_MAX: Final = 2_000
"""The most points of a chart: about one for each pixel of a wide screen."""

READINGS_MAX: Final = 10_000
"""The most single readings of a series in a chart's file. They are encoded in one event-loop iteration."""

MONTH_MS: Final = 30 * 86_400_000

WINDOWS_MS: Final = (
    *(1, 2, 5, 10, 20, 50, 100, 200, 500),
    *(seconds * 1_000 for seconds in (1, 2, 5, 10, 15, 30)),
    *(minutes * 60_000 for minutes in (1, 2, 5, 10, 15, 30)),
    *(hours * 3_600_000 for hours in (1, 2, 3, 6, 12)),
    *(days * 86_400_000 for days in (1, 2, 5, 7, 14)),
)
"""Widths of windows, in units that people use."""

BARS_MAX: Final = 1_000
"""The most bars of a chart: about two pixels for each on a wide screen."""

BAR_STEPS: Final = {"hour": Step(HOUR_NS), "day": Step(DAY_NS), "month": Step(months=1)}


class ChartRequest(Struct, frozen=True):
    """The chart that a page asks for. Its span is the half-open range [start, end), in nanoseconds."""

    sensor: str
    metric: str
    start: int
    end: int
    points: int
    zone: ZoneInfo | None = None
    """The time zone in which windows begin at full hours, days or months. If None, it is UTC, and months have 30
    days."""

    bars: CalendarWindows | None = None
    """The windows in which a meter is drawn as bars."""

    wants_energy: bool = False
    """Whether a power is drawn as bars too."""

    wants_rms: bool = False
    step_min_ns: int = 0
    is_for_file: bool = False
    """Whether up to READINGS_MAX readings stay single, however few the `points` are."""

    def query(self, *aggregations: Aggregation, calendar: CalendarWindows | None = None) -> QuerySpec:
        """Return a QuerySpec for these aggregations of the chart's series and span."""
        return QuerySpec(
            self.sensor,
            self.metric,
            self.start,
            self.end,
            aggregations=aggregations,
            calendar=calendar,
            as_chart=True,
            caveats_max=POINTS_MAX + 1,
        )

    def within(self, start: int, end: int) -> ChartRequest:
        return replace(self, start=max(start, self.start), end=min(end, self.end))

    @property
    def readings(self) -> QuerySpec:
        return QuerySpec(self.sensor, self.metric, self.start, self.end)

    @property
    def step_ns(self) -> int:
        """The width of a window: one of WINDOWS_MS, or whole months of 30 days.

        So adjacent charts have the same windows.
        """
        least_ms = max((self.end - self.start) / self.points, self.step_min_ns) / MILLISECOND_NS
        step_ms = next((window_ms for window_ms in WINDOWS_MS if window_ms >= least_ms), 0)
        return (step_ms or math.ceil(least_ms / MONTH_MS) * MONTH_MS) * MILLISECOND_NS

    @property
    def windows(self) -> CalendarWindows | None:
        if self.zone is None:
            return None
        months, rest_ns = divmod(self.step_ns, MONTH_MS * MILLISECOND_NS)
        if not rest_ns:
            return CalendarWindows(Step(months=months), self.zone)
        return CalendarWindows(Step(self.step_ns, is_weekly=self.step_ns % WEEK_NS == 0), self.zone)


def chart_request(request: Request) -> ChartRequest:
    start, end = time_span(request)
    zone = time_zone(request, "timezone")
    per = request.query_params.get("per")
    return ChartRequest(
        sensor=series_part(request, "sensor"),
        metric=series_part(request, "metric"),
        start=start,
        end=end,
        points=whole(request, "points", default=600, high=POINTS_MAX, low=10),
        zone=zone,
        bars=bar_windows(per, zone, start, end) if per else None,
        wants_energy="energy" in request.query_params,
        wants_rms="rms" in request.query_params,
        is_for_file="file" in request.query_params,
    )


def bar_windows(per: str, zone: ZoneInfo | None, start: int, end: int) -> CalendarWindows:
    """Return the calendar windows for bars of one `per`: hour, day or month.

    Raises InvalidArgument if `per` is unknown, or the span would have more than BARS_MAX.
    """
    if per not in BAR_STEPS:
        raise InvalidArgument("per", f"{per[:40]!r} is none of {', '.join(BAR_STEPS)}")
    step = BAR_STEPS[per]
    if end - start > BARS_MAX * (step.nano or 28 * DAY_NS):
        raise InvalidArgument("per", f"the span has more than {BARS_MAX} bars of one {per}")
    return CalendarWindows(step, zone or find_zone("UTC"))
