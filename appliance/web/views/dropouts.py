"""Reads the samples by which tsdb/query/gaps/dropouts.py cuts a chart's line.

Only pauses that show between a chart's points are looked at, so the cost does not grow with its span.
"""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np
from msgspec.structs import replace

from appliance.node.standby import AnyNode
from appliance.times.nanoseconds import MILLISECOND_NS
from appliance.tsdb.encoding.columns import Times
from appliance.tsdb.query.gaps.bursts import burst_ends
from appliance.tsdb.query.gaps.dropouts import are_dropouts, is_too_slow
from appliance.tsdb.query.gaps.intervals import OUTAGE_FACTOR, STREAM_NS
from appliance.tsdb.query.gaps.outages import SAMPLE_READINGS
from appliance.tsdb.query.spec import QuerySpec
from appliance.web.views.store_reads import read_chunks


async def dropouts(
    node: AnyNode,
    span: QuerySpec,
    times_ms: Sequence[float],
    width_ms: float = 0,
    *,
    cuts_bursts: bool = False,
    has_bursts: bool = False,
) -> list[bool]:
    """Return for each point whether readings are missing before it, and then whether they are after the last.

    times_ms: the readings in the span, or the windows of `width_ms` that have some. cuts_bursts: the pause after a
    burst of readings counts too. has_bursts: the series records in bursts, so each pause does, however short.
    """
    # This spares most charts of a house three reads.
    if not width_ms and is_too_slow(np.diff(times_ms) * MILLISECOND_NS):
        return [False] * (len(times_ms) + 1)
    before = await _sample(node, replace(span, start=None, end=span.start, descending=True))
    after = await _sample(node, replace(span, start=span.end, end=None))
    samples = [before, await _sample(node, span), after]
    previous = before.item(-1) / MILLISECOND_NS if len(before) else -np.inf
    following = after.item(0) if len(after) else node.cluster_clock.wall_ns()
    begins = np.array(times_ms, np.float64)
    lengths_ms = np.append(begins, following / MILLISECOND_NS) - np.append(previous, begins + width_ms)
    is_missing = are_dropouts(lengths_ms * MILLISECOND_NS, samples)
    if has_bursts:
        interval_ns = np.median(np.concatenate([np.diff(sample) for sample in samples]))
        lengths_ns = lengths_ms * MILLISECOND_NS
        is_missing |= (lengths_ns >= STREAM_NS) & (lengths_ns > OUTAGE_FACTOR * interval_ns)
    if cuts_bursts:
        times = np.concatenate((before, (begins * MILLISECOND_NS).astype(np.int64), [following]))
        # Rounding, or a last reading in the future, must not make times fall.
        points = burst_ends(np.maximum.accumulate(times)) + 1 - len(before)
        is_missing[points[points >= 0]] = True
    found: list[bool] = is_missing.tolist()
    return found


async def _sample(node: AnyNode, spec: QuerySpec) -> Times:
    chunks = await read_chunks(node, replace(spec, limit=SAMPLE_READINGS))
    return np.sort(np.concatenate([np.empty(0, np.int64), *(chunk.times for chunk in chunks)]))
