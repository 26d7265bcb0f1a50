"""Splits a response about many series into the messages of a stream."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Iterator
from typing import Final, TypeVar

from appliance.limits import MESSAGE_BYTES_MAX, NAME_BYTES_MAX
from appliance.node.reads.scan import Reservation, capture
from appliance.tsdb.series.capture import Found
from appliance.util.batched import batched

ITEMS_PER_MESSAGE: Final = 128
"""The most series or devices in one response. Even the largest must fit, as the assertion checks."""

assert ITEMS_PER_MESSAGE * 66 * NAME_BYTES_MAX < MESSAGE_BYTES_MAX, "a series with all its labels"

Taken = TypeVar("Taken")


async def result_batches(
    taken: Found[Taken],
    reservation: Reservation,
    amend: Callable[[Iterator[Taken]], Iterator[Taken]] = iter,
) -> AsyncIterator[list[Taken]]:
    """Run a capture to its end, and yield its results in lists of ITEMS_PER_MESSAGE, or one empty list.

    `reservation` covers the most series that could be found, and shrinks to those that were. `amend` may add results.
    """
    await capture(taken)
    reservation.keep(taken.taken_count)
    batches = batched(amend(taken.results()), ITEMS_PER_MESSAGE)
    yield next(batches, [])
    for batch in batches:
        yield batch
