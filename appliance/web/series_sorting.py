"""Sorts the list of series by one of its columns.

Invariant: sorting takes at most a twentieth of the node's time, however many pages ask, because the result is kept
for long enough. One turn of the event loop never examines more than RANKED_AT_ONCE series. At most ORDERS_MAX orders
are kept (2 MB).
"""

from __future__ import annotations

import asyncio
import math
import time
from collections import OrderedDict
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

from appliance.state.moment import drain
from appliance.state.retention import rolled_from
from appliance.web.names import Held, Name, Names, forget, hold, holding, in_order, slices
from appliance.web.port import Node, State

KEPT_S_MIN: Final = 5.0
KEPT_FOR_EACH_S: Final = 20.0
ORDERS_MAX: Final = 3
RANKED_AT_ONCE: Final = 200


@dataclass(frozen=True, slots=True)
class Order:
    """The order that a page asks for. `column` is one of COLUMNS. Series without a reading always come last."""

    column: str = "sensor"
    is_descending: bool = False
    with_rollups: bool = True


@dataclass(frozen=True, slots=True)
class Sorted:
    """Sorted names, which are used until `end_s`."""

    names: Sequence[Name]
    end_s: float


def _value(state: State, name: Name) -> float | None:
    value = next((latest.value for latest in state.latest(*name)), None)
    # NaN cannot be compared, so it would leave the other values unsorted.
    return None if value is None or math.isnan(value) else value


def _time(state: State, name: Name) -> int | None:
    return next((latest.time for latest in state.latest(*name)), None)


def _reading_count(state: State, name: Name) -> int | None:
    return next((info.reading_count for info in state.series(*name)), None)


COLUMNS: Final[Mapping[str, Callable[[State, Name], Any]]] = {
    "sensor": lambda _, name: name,
    "metric": lambda _, name: name[1],
    "value": _value,
    "time": _time,
    "readings": _reading_count,
}


class Orders:
    """The names of all series, in each order that pages ask for."""

    def __init__(self, node: Node, names: Names) -> None:
        self._node = node
        self._names = names
        self._kept: OrderedDict[Order, Sorted] = OrderedDict()
        self._sorting = asyncio.Lock()

    async def find(self, text: str, order: Order) -> Sequence[Name]:
        """Return the names that contain each word of the text, in this order."""
        if order == Order():
            return await self._names.find(text)
        names = await self._all(order)
        return await holding(names, text) if text else names

    async def _all(self, order: Order) -> Sequence[Name]:
        async with self._sorting:
            kept = self._kept.pop(order, None)
            former: list[Held] = []
            if kept is None or time.monotonic() >= kept.end_s:
                if kept is not None:
                    former.append(hold(kept.names))
                begun_s = time.monotonic()
                names = await self._sort(order)
                now_s = time.monotonic()
                kept = Sorted(names, now_s + max(KEPT_S_MIN, KEPT_FOR_EACH_S * (now_s - begun_s)))
            self._kept[order] = kept
            if len(self._kept) > ORDERS_MAX:
                former.append(hold(self._kept.popitem(last=False)[1].names))
            for held in former:
                await forget(held)
            return kept.names

    async def _sort(self, order: Order) -> Sequence[Name]:
        rank = COLUMNS[order.column]
        ranked: list[tuple[Any, Name]] = []
        last: list[Name] = []
        async for part in slices(await self._names.find(""), RANKED_AT_ONCE):
            for name in part:
                if not order.with_rollups and rolled_from(name[1])[1] is not None:
                    continue
                found = rank(self._node.state, name)
                if found is None:
                    last.append(name)
                else:
                    ranked.append((found, name))
        names: list[Name] = []
        async for pairs in in_order(drain(ranked)):
            names += [name for _, name in pairs]
        if order.is_descending:
            names.reverse()
        # A new list of all names would be young, and the collector would visit each of them in its next passes.
        names += last
        return names
