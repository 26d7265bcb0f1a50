"""Finds the kinds of the series that a query totals. The time-series engine knows no descriptions."""

from __future__ import annotations

from typing import Final

from appliance.devices.descriptions import Descriptions
from appliance.devices.offline import OfflineSource, offline_signs, offline_sources
from appliance.devices.quantities import series_kind
from appliance.names.globs import is_pattern
from appliance.names.suffixes import base_of
from appliance.node.reads.scan import capture
from appliance.node.yielding import yielding
from appliance.state import StateMachine
from appliance.tsdb.encoding.series_keys import Names
from appliance.tsdb.query.spec import HELD_AGGREGATIONS, Aggregation, QuerySpec, SeriesKind

SIGNED_POWERS_MAX: Final = 1_000
"""The most powers of one query that end where their device is offline, because these are captured in one step.
Further ones hold on as if it had said nothing, with the caveats of that."""


async def kinds_of(state: StateMachine, spec: QuerySpec) -> dict[Names, SeriesKind]:
    """Return the kinds of a query's series. Begin the query without yielding, because the offline signs are views."""
    kinds = await _described_kinds(state, spec)
    sources: dict[Names, list[OfflineSource]] = {}
    if not HELD_AGGREGATIONS.isdisjoint(spec.from_history):
        async for names, kind in yielding(kinds.items()):
            if (
                kind.is_power
                and len(sources) < SIGNED_POWERS_MAX
                and (found := offline_sources(state, *names))
            ):
                sources[names] = found
    return kinds | {
        names: kinds[names]._replace(offline_signs=offline_signs(state, some))
        for names, some in sources.items()
    }


def kind_of(state: StateMachine, names: Names) -> SeriesKind:
    """Return the kind of one series for a chart. Begin the read without yielding, as after `kinds_of`."""
    kind = series_kind(Descriptions(state).describe(*names))
    if not kind.is_power:
        return kind
    return kind._replace(offline_signs=offline_signs(state, offline_sources(state, *names)))


async def _described_kinds(state: StateMachine, spec: QuerySpec) -> dict[Names, SeriesKind]:
    """Return, by name, which of a query's series are meters, powers or states, including those with only roll-ups left.

    The result is empty unless the query has `from_history`, or an integral.
    """
    if not spec.from_history and Aggregation.INTEGRAL not in spec.aggregations:
        return {}
    if not is_pattern(spec.sensor) and not is_pattern(spec.metric):
        return {
            (spec.sensor, spec.metric): series_kind(Descriptions(state).describe(spec.sensor, spec.metric))
        }
    found = state.begin_names(spec.sensor, f"{spec.metric}*")
    await capture(found)
    kinds: dict[Names, SeriesKind] = {}
    seen: set[Names] = set()
    async for sensor, stored in yielding(found.results()):
        # A roll-up stands for its source too.
        for metric in (stored, base_of(stored)):
            names = sensor, metric
            if metric and names not in seen:
                seen.add(names)
                if any(kind := series_kind(Descriptions(state).describe(*names))):
                    kinds[names] = kind
    return kinds
