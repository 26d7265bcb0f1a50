"""The amount that a meter counted per hour, day or month of a time zone's calendar.

Invariant: the bars of a span add up to the increase of the span. There are at most BARS_MAX.
"""

from __future__ import annotations

from bisect import bisect_right
from itertools import islice
from typing import Final
from zoneinfo import ZoneInfo

from msgspec import Struct

from appliance.errors import InvalidArgument
from appliance.node.standby import AnyNode
from appliance.times.calendar_windows import CalendarWindows, Step, find_zone
from appliance.times.nanoseconds import DAY_NS, HOUR_NS, MILLISECOND_NS
from appliance.tsdb.query.spec import Aggregation, QuerySpec
from appliance.web.views.history import History, counted_earlier
from appliance.web.views.names import Name
from appliance.web.views.store_reads import read_columns

BARS_MAX: Final = 1_000
STEPS: Final = {"hour": Step(HOUR_NS), "day": Step(DAY_NS), "month": Step(months=1)}


class MeterBars(Struct):
    edges_ms: list[float]
    """Bar i lies between the edges i and i + 1."""

    counted: list[float | None]
    """None for a bar that has no reading to count from, or none at all."""

    after_gap: list[int]
    """The places of the bars that also hold what was counted in the empty bars before them."""


def bar_windows(per: str, zone: ZoneInfo | None, start: int, end: int) -> CalendarWindows:
    """Return the windows of bars. Raises InvalidArgument if `per` is unknown, or the span would have too many."""
    if per not in STEPS:
        raise InvalidArgument("per", f"{per[:40]!r} is none of {', '.join(STEPS)}")
    step = STEPS[per]
    if end - start > BARS_MAX * (step.nano or 28 * DAY_NS):
        raise InvalidArgument("per", f"the span has more than {BARS_MAX} bars of one {per}")
    return CalendarWindows(step, zone or find_zone("UTC"))


async def bars(
    node: AnyNode, name: Name, start: int, end: int, windows: CalendarWindows, history: History
) -> MeterBars:
    """Return the bars of the span [start, end)."""
    later = islice(windows.begins(start, end - 1), 1, None)
    edges_ms = [edge / MILLISECOND_NS for edge in (start, *later, end)]
    spec = QuerySpec(*name, start=start, end=end, aggregations=(Aggregation.INCREASE,), calendar=windows)
    times_ms, increases = (await read_columns(node, spec))[Aggregation.INCREASE]
    # The first window may begin before the span.
    found = {max(time, edges_ms[0]): each for time, each in zip(times_ms, increases, strict=True)}
    counted = [found.get(edge) for edge in edges_ms[:-1]]
    for time, amount in await counted_earlier(node, history, start, end, windows):
        place = max(bisect_right(edges_ms, time, hi=len(counted)) - 1, 0)
        counted[place] = (counted[place] or 0) + amount
    before = QuerySpec(*name, end=start, descending=True, limit=1)
    last_ms, _ = (await read_columns(node, before))[Aggregation.RAW]
    is_heard = bool(last_ms)
    is_gap = is_heard and last_ms[0] * MILLISECOND_NS < windows.begin_of(start - 1)
    after_gap = []
    for place, each in enumerate(counted):
        if each and is_gap:
            after_gap.append(place)
        is_gap = is_heard and each is None
        is_heard = is_heard or each is not None
    return MeterBars(edges_ms, counted, after_gap)
