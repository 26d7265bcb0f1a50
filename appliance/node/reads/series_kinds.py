"""Finds the kinds of the series that a query totals. The time-series engine knows no descriptions."""

from __future__ import annotations

from appliance.devices.descriptions import Descriptions
from appliance.devices.quantities import series_kind
from appliance.names.globs import is_pattern
from appliance.node.reads.scan import capture
from appliance.node.yielding import yielding
from appliance.state import StateMachine
from appliance.tsdb.encoding.series_keys import Names
from appliance.tsdb.query.spec import QuerySpec, SeriesKind


async def kinds_of(state: StateMachine, spec: QuerySpec) -> dict[Names, SeriesKind]:
    """Return, by name, which of a query's series are meters, powers or states, including those with only roll-ups left.

    The result is empty unless the query has `from_history`.
    """
    if not spec.from_history:
        return {}
    if not is_pattern(spec.sensor) and not is_pattern(spec.metric):
        return {
            (spec.sensor, spec.metric): series_kind(Descriptions(state).describe(spec.sensor, spec.metric))
        }
    found = state.begin_series(spec.sensor, f"{spec.metric}*")
    await capture(found)
    kinds: dict[Names, SeriesKind] = {}
    seen: set[Names] = set()
    async for series in yielding(found.results()):
        # A roll-up stands for its source too.
        for metric in (series.metric, series.metric.rpartition("@")[0]):
            names = series.sensor, metric
            if metric and names not in seen:
                seen.add(names)
                if any(kind := series_kind(Descriptions(state).describe(*names))):
                    kinds[names] = kind
    return kinds
