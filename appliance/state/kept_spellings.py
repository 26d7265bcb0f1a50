"""The series whose names keep their combining characters, although new names are composed (names/spelling.py).

Invariant: composing a name never splits a stored series, and never takes a new series away from a policy or an alarm
whose globs have combining characters. Decided before a write enters the log, so `apply` does not depend on it.
"""

from __future__ import annotations

from appliance.names.globs import matcher
from appliance.names.spelling import composed
from appliance.state.settings.writers import exists
from appliance.state.tables import Tables


def keeps_spelling(tables: Tables, sensor: str, metric: str) -> bool:
    """Return whether a series must keep names that are not in NFC.

    It must if it is stored under them, or if normalising them would take it away from its policy or an alarm.
    """
    if exists(tables.series, sensor, metric):
        return True
    if exists(tables.series, composed(sensor), composed(metric)):
        return False
    return _would_lose_policy(tables, sensor, metric) or _would_lose_alarm(tables, sensor, metric)


def _would_lose_policy(tables: Tables, sensor: str, metric: str) -> bool:
    table = tables.retention.policies
    policy = table.find(sensor, metric)
    return policy is not None and (composed(policy.sensor), composed(policy.metric)) not in table.policies


def _would_lose_alarm(tables: Tables, sensor: str, metric: str) -> bool:
    rules = (state.rule for state in tables.alarms.rules.values())
    return any(
        matcher(rule.sensor)(sensor) and matcher(rule.metric)(metric)
        for rule in rules
        if (composed(rule.sensor), composed(rule.metric)) != (rule.sensor, rule.metric)
    )
