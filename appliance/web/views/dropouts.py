"""Finds the short pauses at which a chart's line is cut, although means and totals hold a value through them.

Fifty seconds change no day's mean, but at 10 Hz they are 500 readings that must not be drawn. Only pauses that show
between a chart's points are looked at, so the cost does not grow with its span.
"""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np
from msgspec.structs import replace

from appliance.node.standby import AnyNode
from appliance.times.nanoseconds import MILLISECOND_NS
from appliance.tsdb.encoding.columns import Times
from appliance.tsdb.query.gaps.outages import (
    HELD_NS,
    OUTAGE_FACTOR,
    RARE_PAUSES,
    SAMPLE_READINGS,
    longest_pause_ns,
)
from appliance.tsdb.query.silences import BUSY_NS
from appliance.tsdb.query.spec import QuerySpec
from appliance.web.views.store_reads import read_chunks


async def dropouts(
    node: AnyNode, span: QuerySpec, times_ms: Sequence[float], width_ms: float = 0
) -> list[bool]:
    """Return for each point whether readings are missing before it, and then whether they are after the last.

    times_ms: the readings in the span, or the windows of `width_ms` that have some.
    """
    if not width_ms and _are_all_far_apart(times_ms):
        return [False] * (len(times_ms) + 1)
    before = await _sample(node, replace(span, start=None, end=span.start, descending=True))
    after = await _sample(node, replace(span, start=span.end, end=None))
    samples = [before, await _sample(node, span), after]
    # A few readings may be one burst of a sensor that reports only changes.
    pauses_ns = [longest_pause_ns(one) for one in samples if len(one) >= SAMPLE_READINGS // RARE_PAUSES]
    # A slower sensor has a daily rhythm, which a sample does not show. The rules for silences know it.
    pause_ns = min((one for one in pauses_ns if one and one <= HELD_NS), default=np.inf)
    previous = before.item(-1) / MILLISECOND_NS if len(before) else -np.inf
    following = after.item(0) if len(after) else node.cluster_clock.wall_ns()
    begins = np.array(times_ms, np.float64)
    lengths_ms = np.append(begins, following / MILLISECOND_NS) - np.append(previous, begins + width_ms)
    lengths = lengths_ms * MILLISECOND_NS
    is_long = lengths > pause_ns
    # Between two other long pauses, the sensor has changed to a slower rate.
    is_slower = np.append(False, is_long[:-1]) & np.append(is_long[1:], False)
    # A longer pause may be a plug at rest, which the rules for silences tell.
    found: list[bool] = (is_long & ~is_slower & (lengths <= BUSY_NS)).tolist()
    return found


def _are_all_far_apart(times_ms: Sequence[float]) -> bool:
    """Return whether the readings themselves show a slow sensor, which spares most charts of a house three reads."""
    return len(times_ms) > RARE_PAUSES and bool(
        np.diff(times_ms).min() * MILLISECOND_NS > HELD_NS / OUTAGE_FACTOR
    )


async def _sample(node: AnyNode, spec: QuerySpec) -> Times:
    chunks = await read_chunks(node, replace(spec, limit=SAMPLE_READINGS))
    return np.sort(np.concatenate([np.empty(0, np.int64), *(chunk.times for chunk in chunks)]))
