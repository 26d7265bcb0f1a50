"""Finds the kinds of the series that a query totals. The time-series engine knows no descriptions."""

from __future__ import annotations

import asyncio
from itertools import islice

from appliance.devices.descriptions import SLICE_SERIES, Descriptions
from appliance.devices.quantities import series_kind
from appliance.names.globs import is_pattern
from appliance.node.reads.scan import capture
from appliance.state import StateMachine
from appliance.tsdb.encoding.series_keys import Names
from appliance.tsdb.query.spec import QuerySpec, SeriesKind


async def kinds_of(state: StateMachine, spec: QuerySpec) -> dict[Names, SeriesKind]:
    """Return the kinds of the meters and powers that a query may meet, also if only their roll-ups are left."""
    if not spec.from_history:
        return {}
    if not is_pattern(spec.sensor) and not is_pattern(spec.metric):
        return {
            (spec.sensor, spec.metric): series_kind(Descriptions(state).describe(spec.sensor, spec.metric))
        }
    found = state.begin_series(spec.sensor, f"{spec.metric}*")
    await capture(found)
    results = found.results()
    kinds: dict[Names, SeriesKind] = {}
    while some := list(islice(results, SLICE_SERIES // 2)):
        # A roll-up stands for its source too.
        names = {
            (one.sensor, metric) for one in some for metric in (one.metric, one.metric.rpartition("@")[0])
        }
        described = (Descriptions(state).describe(*name) for name in names if name[1] and name not in kinds)
        kinds |= {(one.sensor, one.metric): kind for one in described if any(kind := series_kind(one))}
        await asyncio.sleep(0)
    return kinds
