"""Walks through and sorts many items, without a long turn of the event loop."""

from __future__ import annotations

import asyncio
import heapq
from collections.abc import AsyncIterator, Iterable, Iterator
from itertools import chain, islice
from typing import Any, Final, TypeVar

import numpy as np
from numpy.typing import NDArray

from appliance.times.time_slice import begin_slice

Item = TypeVar("Item")

AT_ONCE: Final = 250
"""The number of items between two looks at the clock. They take about half a millisecond."""

RUNS_AT_ONCE: Final = 50
"""The number of sorted runs that are opened at once."""

ROWS_AT_ONCE: Final = 10
"""The number of rows of an answer that are made at once."""


async def slices(items: Iterable[Item], size: int = AT_ONCE) -> AsyncIterator[list[Item]]:
    """Yield `size` items at a time. Give the event loop back after each slice of time, and after the last few items.

    On a busy node each turn waits for other work, so a turn for each part would take many times as long.
    """
    rest = iter(items)
    is_slice_over = begin_slice()
    while part := list(islice(rest, size)):
        yield part
        if len(part) < size or is_slice_over():
            await asyncio.sleep(0)
            is_slice_over = begin_slice()


async def in_order(items: Iterable[Any]) -> AsyncIterator[list[Any]]:
    """Yield texts or tuples sorted, AT_ONCE at a time.

    None is left out. A source that skips items yields it in their place, so that they count for the turn.
    """
    # Arrays hold the items, because the garbage collector does not look into them.
    runs: list[list[NDArray[np.object_]]] = []
    async for taken in slices(items):
        part = sorted(filter(None, taken))
        if not part:
            continue
        if not runs or part[0] < runs[-1][-1][-1]:
            runs.append([])
        runs[-1].append(np.fromiter(part, object, len(part)))
    # A merge needs the first item of every run at once, so fetch these beforehand, over several turns.
    begun = [
        chain([next(run)], run) async for some in slices(map(_taken, runs), RUNS_AT_ONCE) for run in some
    ]
    async for part in slices(heapq.merge(*begun)):
        yield part


def _taken(run: list[NDArray[np.object_]]) -> Iterator[Any]:
    """Yield the items and let go of each. All runs may end in the same turn."""
    for part in run:
        for index, item in enumerate(part):
            part[index] = None
            yield item
