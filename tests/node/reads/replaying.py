"""Replays the readings of a sender."""

from __future__ import annotations

import numpy as np
import pytest

from appliance.state.alarms.operations import set_alarm
from appliance.state.alarms.rules import Condition, Rule
from appliance.times.nanoseconds import SECOND_NS
from appliance.tsdb.encoding.batch import Batch, name_id
from appliance.tsdb.encoding.columns import Times
from appliance.tsdb.encoding.kinds import FLOAT_KIND
from appliance.tsdb.encoding.series_keys import key_of
from appliance.tsdb.format.summaries import Floats
from tests.memory_node import MemoryNode

MINUTE_NS = 60 * SECOND_NS


async def store(node: MemoryNode, metric: str, times: Times, values: Floats) -> None:
    for begin in range(0, len(times), 30_000):
        some = slice(begin, begin + 30_000)
        series = np.full(len(times[some]), name_id(0, FLOAT_KIND))
        batch = Batch(series, times[some], values[some].view(np.int64), [key_of("sensor", metric)], [], [])
        await node.commit(node.state.write_operation(batch))


async def cause(node: MemoryNode, metric: str) -> str | None:
    """Return the cause of the message that an alarm would send. The first call sets that alarm."""
    if "high" not in node.state.alarms.rules:
        await node.commit(set_alarm(Rule("high", "sensor", metric, Condition.ABOVE, 1e9, 1e9)))
    instance = node.state.alarms.instances.get(("high", "sensor", metric))
    outage = instance and await node._silent_values._current_outage(instance)
    return outage and outage.cause


async def replay(
    node: MemoryNode, metric: str, times: Times, values: Floats, batch_ns: int = 0, behind_ns: int = 0
) -> list[int]:
    """Send readings, and return the index of each one before whose arrival the sensor counts as dead.

    Readings that come in time are written a run at once, which the node is kept from taking for a batch.
    """
    arrivals = times - (times - times[0]) % batch_ns + batch_ns if batch_ns else times
    is_live = not batch_ns and behind_ns <= 0
    gaps = np.diff(arrivals)
    ends = np.flatnonzero(gaps > (max(1.5 * np.median(gaps), 5 * MINUTE_NS) if is_live else 0)) + 1
    reported = []
    with pytest.MonkeyPatch.context() as patch:
        if is_live:
            patch.setattr(node.state.late_arrivals, "before", lambda *_: None)
        for begin, end in zip([0, *ends], [*ends, len(times)], strict=True):
            await node.wait(max(arrivals.item(begin) - node.wall_ns(), 0))
            if await cause(node, metric):
                reported.append(int(begin))
            await node.wait(max(arrivals.item(end - 1) - node.wall_ns(), 0))
            await store(node, metric, times[begin:end] - behind_ns, values[begin:end])
    return reported
