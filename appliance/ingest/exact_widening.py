"""Refuses a site's floats for a series whose stored integers a float would round.

The site may no longer have them, and a widening cannot be undone. `apply` cannot read them, so the node looks before it
proposes the write. Loop thread only.
"""

from __future__ import annotations

from contextlib import aclosing

import numpy as np

from appliance.errors import InvalidArgument
from appliance.node.standby import AnyNode
from appliance.tsdb.encoding.batch import Batch
from appliance.tsdb.encoding.columns import FLOAT_WHOLE_MAX
from appliance.tsdb.encoding.series_keys import Names
from appliance.tsdb.query.spec import Aggregation, QuerySpec


async def check_widening(node: AnyNode, batch: Batch) -> None:
    """Raise InvalidArgument if this batch would widen a series with large integers. Raises NotApplied."""
    for names in [series.names for series in node.state.widened_by(batch)]:
        if await _has_large_integers(node, names):
            raise InvalidArgument(
                "/".join(names),
                "it has integers beyond 2^53, which floats would round: delete those here, or forward with --raw",
            )


async def _has_large_integers(node: AnyNode, names: Names) -> bool:
    # Summaries give the extremes of ten years at once. The site asks again for as long as the series waits.
    spec = QuerySpec(*names, aggregations=(Aggregation.MIN, Aggregation.MAX))
    async with aclosing(await node.query(spec.raw())) as result:
        extremes = [chunk.values async for chunks in result for chunk in chunks if len(chunk.values)]
    # They are floats if another request has widened the series meanwhile.
    return any(values.dtype == np.int64 and abs(values.item(0)) > FLOAT_WHOLE_MAX for values in extremes)
