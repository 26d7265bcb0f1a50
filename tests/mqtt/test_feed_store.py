"""Feeds count towards their limit once, also on their way into the state."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

from appliance import limits
from appliance.mqtt.feed_store import FeedStore
from appliance.state.broker.record_set import RecordSet
from appliance.state.descriptions.feeds import FeedTable, feed_bytes


async def test_a_feed_counts_once_at_each_step_of_its_commit() -> None:
    table, steps = FeedTable(RecordSet()), asyncio.Queue()

    async def pause() -> None:
        steps.put_nowait(resumed := asyncio.Event())
        await resumed.wait()

    async def write(operation, **_) -> None:
        await pause()
        table.apply(operation.set_feeds)
        await pause()

    state = SimpleNamespace(descriptions=SimpleNamespace(feeds=table))
    store = FeedStore(SimpleNamespace(state=state, write=write), lambda _: True)
    series = [(f"{number:04}", "t") for number in range(2 * limits.DESCRIBED_PER_OPERATION_MAX)]
    total_bytes = len(series) * feed_bytes(series[0], "wall/x")
    store.store((each, "wall/x") for each in series)
    for _ in range(4):
        resumed = await steps.get()
        assert store.has_space(0, total_bytes)
        assert not store.has_space(1, total_bytes)
        resumed.set()
    assert len(table.topics) == len(series)
