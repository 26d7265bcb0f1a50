"""Lengthens the policies that would drop something sooner when the rule of features.V0_9 takes effect.

Before that level the longest pattern decides, and after it the narrowest (names/policies.py). Invariant: no stored
series is kept shorter after the raise, and no roll-up ends. The changed policies are stored like any other, so the
owner sees them, and can set them back. Loop thread only.
"""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from appliance import limits
from appliance.names.policies import Policy, PolicyIndex, RollUp, combination, rank_by_length
from appliance.names.roll_ups import CalendarWidth, Width, format_width
from appliance.names.suffixes import encoded_suffixes, select_with_suffix, with_suffix
from appliance.state.retention.policies import PolicyTable
from appliance.tsdb.encoding.series_keys import names_of
from appliance.tsdb.series.table import SeriesTable


def lengthen_policies(table: PolicyTable, series: SeriesTable) -> None:
    """Adapt the policies of a table that has just changed to the rule of containment."""
    before = table.index.copy()
    before.by_containment = False
    for policy in _overruled_exceptions(before):
        table.set(policy)
    for globs, width in _expiring_roll_ups(before, table, series):
        policy = table.policies[globs]
        roll_ups = tuple(
            RollUp(width, 0) if roll_up.width == width else roll_up for roll_up in policy.roll_ups
        )
        table.set(replace(policy, roll_ups=roll_ups))


def _overruled_exceptions(before: PolicyIndex) -> Iterator[Policy]:
    """Yield each policy that has lost all its series to a wider one, with all that the wider one keeps."""
    for policy in before.policies.values():
        wider = min(before.containing(policy), key=rank_by_length, default=policy)
        if rank_by_length(wider) < rank_by_length(policy):
            both = combination([wider, policy])
            zones = {
                roll_up.width.zone for roll_up in both.roll_ups if isinstance(roll_up.width, CalendarWidth)
            }
            if wider.roll_ups and (len(both.roll_ups) > limits.ROLL_UPS_MAX or len(zones) > 1):
                # Its own roll-ups were not being computed.
                both = replace(both, roll_ups=wider.roll_ups)
            yield replace(both, sensor=policy.sensor, metric=policy.metric)


def _expiring_roll_ups(
    before: PolicyIndex, table: PolicyTable, series: SeriesTable
) -> set[tuple[tuple[str, str], Width]]:
    """Return the policies and widths that would limit stored roll-ups which their series' policy has not named.

    Such roll-ups were imported, or are those of an earlier policy, and were kept for ever.
    """
    policies = table.policies.values()
    limited = {roll_up.width for policy in policies for roll_up in policy.roll_ups if roll_up.keep_ns}
    widths = [
        width
        for width in limited
        if any(
            all(roll_up.width != width for roll_up in policy.roll_ups) for policy in before.policies.values()
        )
    ]
    marks = tuple(with_suffix("", format_width(width)).encode() for width in widths)
    found: set[tuple[tuple[str, str], Width]] = set()
    for sensor, source, width in _stored_roll_ups(table, series, marks):
        old = before.decide(sensor, source).combined
        deciding, new = table.index.decide(sensor, source)
        if new and new.keep_ns_of(width) and not (old and old.keep_ns_of(width)):
            found.update((policy.globs, width) for policy in deciding if policy.keep_ns_of(width))
    return found


def _stored_roll_ups(
    table: PolicyTable, series: SeriesTable, marks: tuple[bytes, ...]
) -> set[tuple[str, str, Width]]:
    """Return sensor, source metric and width of the stored roll-ups whose names have one of these widths."""
    candidates = select_with_suffix(series.rows if marks else ())
    suffixes = zip(candidates, encoded_suffixes(candidates), strict=True)
    keys = (key for key, suffix in suffixes if suffix.startswith(marks))
    parsed = ((sensor, *table.rolled_from(metric)) for sensor, metric in map(names_of, keys))
    return {(sensor, source, width) for sensor, source, width in parsed if width is not None}
