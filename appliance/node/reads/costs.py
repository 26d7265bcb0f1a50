"""Computes the cost of a meter's use for each bar of a chart. The page adds the daily charges, which meters may share.

Invariant: each amount is either priced or unpriced, and a bar costs what its days cost.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Awaitable, Callable, Iterable, Sequence
from datetime import date, datetime, timedelta
from itertools import pairwise
from typing import NamedTuple
from zoneinfo import ZoneInfo

from msgspec import UNSET, Struct, UnsetType

from appliance.devices.quantities import factor_between
from appliance.times.nanoseconds import MILLISECOND_NS, TIME_MAX, TIME_MIN
from appliance.tsdb.corrections import Link
from raftberry.internal.v1.descriptions_pb2 import PricesRecord

Count = Callable[[float, float], Awaitable[float]]
"""A function that returns what the meter counted between two times in milliseconds."""


class MeterCosts(Struct):
    currency: str
    connection: str
    priced: list[float | None]
    """The cost of the use in each bar. None for a bar without priced use."""

    unpriced: list[float]
    """The use without a price in each bar, in the unit of the bars."""

    charges: list[tuple[float, float]]
    """The midnight from which each charge per day holds, and that charge. The oldest is first."""

    is_sold: bool = False
    """Whether the house sells this: the price at the end of the span, or else the first one, is negative."""

    span_ms: tuple[float, float] | UnsetType = UNSET
    """The span of a chart without bars, which is priced as one bar."""


class _Price(NamedTuple):
    """The price of one unit of the bars, if there is one, and the charge per day."""

    rate: float | None = None
    per_day: float = 0.0


class _Prices:
    """The prices of meters that replaced each other. Each one's prices count in its own span, others' in its gaps."""

    def __init__(self, meters: Sequence[tuple[Link, PricesRecord]], unit: str, zone: ZoneInfo) -> None:
        self.currency = next((meter.currency for _, meter in meters if meter.currency), "")
        self._own: list[tuple[Link, list[float], list[_Price]]] = []
        self.changes_ms: set[float] = set()
        for link, meter in meters:
            if meter.currency not in ("", self.currency):
                continue
            # The owner may have given the meter the unit of another quantity since.
            factor = factor_between(unit, meter.unit)
            prices = [
                _Price(one.per_unit * factor if factor and one.HasField("per_unit") else None, one.per_day)
                for one in meter.prices
            ]
            begins_ms = [_midnight_ms(date.fromisoformat(one.from_date), zone) for one in meter.prices]
            self._own.append((link, begins_ms, prices))
            edges = (edge for edge in (link.start, link.end) if TIME_MIN < edge <= TIME_MAX)
            self.changes_ms.update(begins_ms, (edge / MILLISECOND_NS for edge in edges))

    def at(self, time_ms: float) -> _Price | None:
        """Return the price at a time: that of the meter then in use, else of an older one, else of a newer one.

        None if no price holds then.
        """
        known = [
            (link.start / MILLISECOND_NS <= time_ms, prices[index - 1])
            for link, begins_ms, prices in self._own
            if (index := bisect_right(begins_ms, time_ms))
        ]
        return next((price for is_begun, price in known if is_begun), known[-1][1] if known else None)

    def steps(self, times_ms: Iterable[float]) -> dict[float, _Price]:
        """Return a meter's tariff at each of `times_ms` at which it differs from the one before, in time order."""
        found = [(0.0, None), *((time, self.at(time)) for time in sorted(times_ms))]
        return {time: price for (_, before), (time, price) in pairwise(found) if price and price != before}


async def costs_of(
    meters: Sequence[tuple[Link, PricesRecord]],
    unit: str,
    zone: ZoneInfo,
    edges_ms: Sequence[float],
    counted: Sequence[float | None],
    count: Count,
) -> MeterCosts:
    """Return the cost of each bar of a meter's chart, and the daily charges.

    meters: those series of a chain that have prices, the newest first. `edges_ms` bounds the bars, and `counted` has
    their amounts in `unit`. `count` is called only for the parts of a bar in which the price changes.
    """
    prices = _Prices(meters, unit, zone)
    steps = prices.steps(prices.changes_ms)
    begins_ms = list(steps)
    rates = [None, *(price.rate for price in steps.values())]
    # A daily charge holds from the first midnight at or after its change.
    days = {datetime.fromtimestamp((time - 1) / 1_000, zone).date() + timedelta(1) for time in begins_ms}
    charges = [
        (time, price.per_day) for time, price in prices.steps(_midnight_ms(day, zone) for day in days).items()
    ]
    connection = meters[0][1].connection
    costs = MeterCosts(prices.currency, connection, [None] * len(counted), [0.0] * len(counted), charges)
    paid = {time: price.rate for time, price in steps.items() if price.rate}
    latest = max((time for time in paid if time < edges_ms[-1]), default=min(paid, default=0))
    costs.is_sold = paid.get(latest, 0) < 0
    for index, whole in enumerate(counted):
        if whole is None:
            continue
        first, last = edges_ms[index : index + 2]
        changes = [begin for begin in begins_ms if first + 1 <= begin <= last - 1]
        for start, end in pairwise((first, *changes, last)):
            amount = await count(start, end) if changes else whole
            rate = rates[bisect_right(begins_ms, (start + end) / 2)]
            if rate is None:
                costs.unpriced[index] += amount
            else:
                costs.priced[index] = (costs.priced[index] or 0) + amount * rate
    return costs


def _midnight_ms(day: date, zone: ZoneInfo) -> float:
    return datetime(day.year, day.month, day.day, tzinfo=zone).timestamp() * 1_000
