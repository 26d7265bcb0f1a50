"""Warns of what depends on the readings that a delete or a policy would take. Loop thread."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import AsyncIterator, Collection, Mapping
from contextlib import aclosing
from heapq import nsmallest
from typing import Final

from appliance.api.services.device_search import DeviceSearch
from appliance.api.services.ignored_series import key_slices
from appliance.devices.quantities import in_base_unit
from appliance.names.globs import matcher
from appliance.node.standby import AnyNode
from appliance.node.yielding import yielding
from appliance.state.descriptions.layer import Kind
from appliance.times.nanoseconds import TIME_MAX
from appliance.tsdb.encoding.series_keys import Names, names_of
from appliance.util.plural import first_named
from raftberry.v1.policy_pb2 import ChangeWarning, Policy

NAMED_MAX: Final = 5
"""The most names in a warning, so that it fits a phone's dialog."""

METERED_UNITS: Final = ("kWh", "m³")


async def delete_warnings(
    node: AnyNode, gone: Collection[Names], cut_from: Mapping[Names, int]
) -> AsyncIterator[ChangeWarning]:
    """Warn of the successors, corrections and alarms of series.

    gone: the series that are deleted whole. cut_from: those that lose a span, with the time at which it begins.
    """
    rolled_from = node.state.retention.policies.rolled_from
    losing = {(sensor, rolled_from(metric)[0]) async for sensor, metric in yielding(gone)}
    sensors = {sensor async for sensor, _ in yielding(losing)}
    kept: defaultdict[str, set[str]] = defaultdict(set)
    # As in `apply`, a series has ended only when its text and its roll-ups are gone too.
    ended = set(losing)
    async for keys in key_slices(node):
        for sensor, metric in map(names_of, keys):
            if sensor in sensors and (sensor, metric) not in gone:
                kept[sensor].add(metric)
                ended.discard((sensor, rolled_from(metric)[0]))
    corrections = list(node.state.corrections.by_id.values())
    links = [one for one in corrections if one.old_sensor]
    successors = {
        one.names
        for one in links
        if one.old_names in losing or cut_from.get(one.old_names, TIME_MAX) < (one.at_time_unix_nano or 0)
    }
    while later := {one.names async for one in yielding(links) if one.old_names in successors} - successors:
        successors |= later
    if names := ["/".join(one) for one in successors - ended]:
        yield ChangeWarning(
            code="successor_loses_history",
            text=f"these readings are also the earlier history of {some_names(names)}; that goes too",
        )
    if count := sum(one.names in ended or one.old_names in ended for one in corrections):
        yield ChangeWarning(
            code="corrections_deleted", text=f"this also deletes {count} correction{'s' * (count > 1)}"
        )
    if names := await _unwatched_alarms(
        node, gone, {sensor: kept[sensor] async for sensor in yielding(sensors)}
    ):
        yield ChangeWarning(
            code="alarms_unwatched", text=f"alarms stay, with nothing to watch: {some_names(names)}"
        )


async def _unwatched_alarms(
    node: AnyNode, gone: Collection[Names], kept: Mapping[str, set[str]]
) -> list[str]:
    """Return the alarms that lose all their series. kept: the remaining metrics of each sensor that loses any."""
    rules = {name: one.rule for name, one in node.state.alarms.rules.items()}
    # An alarm on imported history has no instance yet.
    by_name = {name: (rule.sensor, rule.metric) in gone for name, rule in rules.items()}
    by_instances: dict[str, bool] = {}
    async for name, sensor, metric in yielding(list(node.state.alarms.instances)):
        # An instance without a metric watches the silence of a whole sensor.
        is_gone = (
            (sensor, metric) in gone
            if metric
            else sensor in kept and not any(map(matcher(rules[name].metric), kept[sensor]))
        )
        by_instances[name] = is_gone and by_instances.get(name, True)
    return [name for name, is_unwatched in (by_name | by_instances).items() if is_unwatched]


async def meter_warnings(node: AnyNode, wanted: Policy) -> AsyncIterator[ChangeWarning]:
    """Warn of series of energy or volume that a policy rolls up. Only a declared meter keeps its totals then."""
    if not (wanted.keep_nano and wanted.roll_ups):
        return
    async with aclosing(DeviceSearch(node).descriptions(wanted.sensor, wanted.metric)) as found:
        undeclared = [
            f"{one.sensor}/{one.metric}"
            async for one in found
            if one.kind is Kind.MEASUREMENT
            and in_base_unit(one.unit)[0] in METERED_UNITS
            and node.state.descriptions.owner.of_series((one.sensor, one.metric)).kind is None
        ]
    if undeclared:
        are = "is not known as a meter" if len(undeclared) == 1 else "are not known as meters"
        yield ChangeWarning(
            code="undeclared_meters",
            text=f"{len(undeclared)} series of energy or volume {are}, such as {undeclared[0]}; the totals of a meter "
            "stay exact only if Edit on the dashboard or `raftberry series set --kind` declares it before its readings "
            "are dropped",
        )


def some_names(names: Collection[str]) -> str:
    return first_named(nsmallest(NAMED_MAX, names), NAMED_MAX, count=len(names))
