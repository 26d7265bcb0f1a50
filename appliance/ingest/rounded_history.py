"""Counts the stored integers that a float rounds, before a site's write widens their series.

`apply` cannot read them, and afterwards they are floats. Loop thread only.
"""

from __future__ import annotations

import logging
from collections.abc import AsyncIterator
from contextlib import aclosing

import numpy as np

from appliance.ingest.conversion import to_floats
from appliance.ingest.left_out import ROUNDED, Losses
from appliance.node.standby import AnyNode
from appliance.tsdb.encoding.batch import Batch
from appliance.tsdb.encoding.columns import FLOAT_WHOLE_MAX, Values
from appliance.tsdb.encoding.series_keys import Names
from appliance.tsdb.query.spec import Aggregation, QuerySpec

log = logging.getLogger(__name__)


async def count_rounded_history(node: AnyNode, batch: Batch, losses: Losses) -> None:
    """Add to `losses` the stored integers that this batch will round. Raises NotApplied."""
    for names in [series.names for series in node.state.widened_by(batch)]:
        if count := await _rounded_count(node, names):
            name = "/".join(names)
            losses.add(ROUNDED, count, f"{name} holds floats from now on, which round its integers")
            # The answer that counts them may not reach the site.
            log.warning(
                "a site's floats round the stored integers beyond 2^53: series=%s count=%d", name, count
            )


async def _rounded_count(node: AnyNode, names: Names) -> int:
    # Summaries give the extremes of ten years at once, so most series need no scan.
    extremes = _integers(node, QuerySpec(*names, aggregations=(Aggregation.MIN, Aggregation.MAX)))
    if all([abs(values.item(0)) <= FLOAT_WHOLE_MAX async for values in extremes]):
        return 0
    stored = _integers(node, QuerySpec(*names))
    return sum([int(np.count_nonzero(to_floats(values)[1])) async for values in stored])


async def _integers(node: AnyNode, spec: QuerySpec) -> AsyncIterator[Values]:
    """Yield the raw values of a query in pieces, unless another request has widened their series."""
    async with aclosing(await node.query(spec.raw())) as result:
        async for chunks in result:
            for chunk in chunks:
                if len(chunk.values) and chunk.values.dtype == np.int64:
                    yield chunk.values
