"""The parts of a request run at once, and none outlives it."""

from __future__ import annotations

import asyncio

import pytest

from appliance.node.together import for_each


@pytest.mark.parametrize(("count", "most"), [(0, 0), (2, 2), (3, 3), (10, 3)])
async def test_each_item_is_done_once_and_only_some_at_once(count, most):
    begun, running, counts = [], set(), [0]

    async def work(item):
        begun.append(item)
        running.add(item)
        await asyncio.sleep(0)
        counts.append(len(running))
        running.remove(item)

    await for_each(range(count), work, at_once=3)
    assert (begun, max(counts)) == (list(range(count)), most)


async def test_an_error_waits_for_the_running_items_and_lets_no_other_begin():
    ended = []

    async def work(item):
        for _ in range(1 + item):
            await asyncio.sleep(0)
        if item == 0:
            raise ValueError("the first")
        ended.append(item)

    with pytest.raises(ValueError, match="the first"):
        await for_each(range(10), work, at_once=3)
    assert ended == [1, 2]
