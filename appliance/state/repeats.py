"""Tells whether an operation only repeats a setting that the state has already.

Invariant: it changes nothing, and `apply` never asks it, so it needs no feature level. Loop thread only.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, Final

from appliance.errors import NotApplied
from appliance.state.alarms.rules import rule_of, target_of
from appliance.state.reads import StateReads
from appliance.state.retention.policies import policy_of
from raftberry.internal.v1.command_pb2 import Operation, SetAlarm, SetSeriesAttributes
from raftberry.internal.v1.descriptions_pb2 import PricesRecord


def is_repeat(state: StateReads, operation: Operation) -> bool:
    """Return whether the state has all that an operation sets. One that `apply` would refuse is no repeat."""
    kind = operation.WhichOneof("kind") or ""
    try:
        return _COMPARISONS[kind](state, getattr(operation, kind))
    except NotApplied:
        return False


def _has_alarm(state: StateReads, change: SetAlarm) -> bool:
    stored = state.alarms.rules.get(change.rule.name)
    has_old_name = change.replaces.name != change.rule.name and change.replaces.name in state.alarms.rules
    return stored is not None and stored.rule == rule_of(change.rule) and not has_old_name


def _has_prices(state: StateReads, meter: PricesRecord) -> bool:
    stored = state.descriptions.prices.by_names.get((meter.sensor, meter.metric))
    return stored == (meter if meter.prices else None)


def _has_attributes(state: StateReads, wanted: SetSeriesAttributes) -> bool:
    series = state.find_series(wanted.sensor, wanted.metric)
    return (
        series is not None
        and series.labels == dict(wanted.labels)
        and wanted.unit in (series.unit, state.descriptions.owner.of_series(series.names).unit)
    )


_COMPARISONS: Final[Mapping[str, Callable[[StateReads, Any], bool]]] = {
    "change_settings": lambda state, change: state.settings.has(change),
    "change_views": lambda state, change: state.descriptions.views.by_name.get(change.set.name) == change.set,
    "create_token": lambda state, token: state.access.tokens.get(token.name) == token,
    "set_alarm": _has_alarm,
    "set_alarm_target": lambda state, change: target_of(change.target) in state.alarms.targets.values(),
    "set_owner_fields": lambda state, change: state.descriptions.owner.has(change),
    "set_policy": lambda state, change: (
        policy_of(change.policy) in state.retention.policies.policies.values()
    ),
    "set_prices": _has_prices,
    "set_series": _has_attributes,
}
"""The test for each kind of operation. A `put` has none: an equal value gets a new revision, ttl and watch event."""
