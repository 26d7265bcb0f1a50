"""Decides which functions go on with roll-ups after retention, and words what a result still lacks. Any thread."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice
from typing import Final

import numpy as np

from appliance.influxql.engine.fetch import Scan
from appliance.influxql.engine.values import Type
from appliance.influxql.evaluation import Span
from appliance.influxql.expressions import Call, Name, Select, walk
from appliance.influxql.functions import FUNCTIONS, Aggregate
from appliance.influxql.planning import Plan
from appliance.times.nanoseconds import TIME_MIN
from appliance.times.text import format_time
from appliance.tsdb.query.caveats import Reason
from appliance.tsdb.selector import TagCondition

_ENDS: Final = ("first", "last")
ROLLED_FUNCTIONS: Final = frozenset(
    name for name, function in FUNCTIONS.items() if isinstance(function, Aggregate) and function.statistics
)
"""The aggregates that go on with roll-ups: those that the store's statistics can answer."""


def calls_aggregate(statement: Select) -> bool:
    """Return whether a statement or a subquery has an aggregate. Its fields then exist in dropped weeks too."""
    nodes = (node for item in statement.items for node in walk(item.expression))
    if any(isinstance(node, Call) and isinstance(FUNCTIONS[node.name], Aggregate) for node in nodes):
        return True
    return any(isinstance(source, Select) and calls_aggregate(source) for source in statement.sources)


def uses_roll_ups(plan: Plan, call: Call) -> bool:
    """Return whether roll-ups can serve a call. They hold no rows, and no values to truncate or level."""
    field = call.arguments[0]
    if call.name not in ROLLED_FUNCTIONS or not isinstance(field, Name):
        return False
    nodes = () if plan.row_condition is None else walk(plan.row_condition)
    compares_others = any(isinstance(node, Name | TagCondition) and node != field for node in nodes)
    needs_rows = plan.subqueries or plan.beside or compares_others
    is_truncated = field.is_cast and field.type is Type.INTEGER
    return not (needs_rows or is_truncated or field.is_levelled)


def wants_roll_ups(plan: Plan, scan: Scan, readable: Span) -> bool:
    """Return whether the plan or a subquery needs roll-ups, to go on with them or to learn what it lacks."""
    if not plan.calls:
        return any(wants_roll_ups(subquery, scan, readable) for subquery in plan.subqueries)
    is_plain = not (plan.subqueries or plan.row_condition or plan.statement.window_ns)
    if is_plain and all(call.name == "last" for call in plan.calls):
        return scan.may_lack_last(readable.start_ns, min(readable.end_ns, plan.statement.end_ns))
    return scan.may_lack_readings(readable.start_ns)


def about_dropped(plan: Plan, scan: Scan, *, has_losses: bool) -> Iterator[str]:
    """Yield the warnings of an executed plan about dropped readings."""
    yield from islice(_about_readings(plan, scan, has_losses=has_losses), 1)
    if scan.roll_ups is None:
        return
    for caveat in scan.roll_ups.caveats:
        span = f"before {format_time(caveat.end)}"
        if caveat.start > TIME_MIN:
            span = f"between {format_time(caveat.start)} and {format_time(caveat.end)}"
        if caveat.reason is Reason.DROPPED:
            yield (
                f"the result is incomplete: readings {span} were dropped, and no roll-up stands in for some of them; "
                "a roll-up's window counts only if neither a narrow window of the query nor a correction cuts it"
                + (", and if its minimum and maximum settle the condition" if plan.row_condition else "")
                + (", and for stddev only if it has a standard deviation" if _rolls_stddev(plan) else "")
            )
        elif caveat.is_moved_edge:
            yield (
                f"the edges are estimated: readings {span} were dropped, and a window of their roll-up that the query "
                "cuts counts on the side of its middle, or for sum and count with its share"
            )
        else:
            yield (
                f"the result is estimated: readings {span} were dropped, and their roll-ups lack some that came "
                "late, or have windows that the query cuts; such a window counts where its middle lies, or for sum "
                "and count with its share"
            )
    # Several functions share the time of the range.
    if scan.roll_ups.has_estimated_times and len(plan.calls) <= 1:
        yield (
            "the time of the value is estimated: its readings were dropped, so it is that of a roll-up's window"
        )


def _rolls_stddev(plan: Plan) -> bool:
    calls = (call for call in plan.all_calls() if uses_roll_ups(plan, call))
    return any(call.name == "stddev" for call in calls) or any(map(_rolls_stddev, plan.subqueries))


def _about_readings(
    plan: Plan, scan: Scan, start_ns: int = TIME_MIN, *, computes: bool = False, has_losses: bool
) -> Iterator[str]:
    """Yield a warning for the plan and each subquery that computes over dropped readings without roll-ups.

    Plain rows show by themselves where they begin. `last` needs no old ones, unless it has windows, or its whole range
    or series was dropped. `start_ns` and `computes` are those of the query around it.
    """
    start_ns = max(start_ns, plan.statement.start_ns)
    computes = computes or any(call.name != "last" or plan.statement.window_ns for call in plan.calls)
    own = slice(plan.first_position, plan.first_position + len(plan.series))
    dropped_before = scan.dropped_before[own]
    if scan.roll_ups:
        dropped_before = np.maximum(dropped_before, scan.roll_ups.lost_before[own])
    reading = [call for call in plan.all_calls() if isinstance(call.arguments[0], Name)]
    if scan.roll_ups and all(call.name not in _ENDS and uses_roll_ups(plan, call) for call in reading):
        dropped_before = np.where(scan.roll_ups.is_read[own], TIME_MIN, dropped_before)
    are_ends = all(call.name in _ENDS or uses_roll_ups(plan, call) for call in reading)
    if scan.roll_ups and are_ends and not has_losses:
        dropped_before = np.where(scan.roll_ups.is_counted[own], TIME_MIN, dropped_before)
    if scan.roll_ups and scan.roll_ups.whole_spans:
        spans = map(scan.roll_ups.whole_spans.get, range(own.start, own.stop))
        last = plan.statement.end_ns - 1
        are_whole = [span is not None and span.first <= start_ns and last <= span.last for span in spans]
        dropped_before = np.where(are_whole, TIME_MIN, dropped_before)
    if plan.calls and not computes:
        is_all_dropped = (dropped_before >= plan.statement.end_ns) | scan.are_empty[own]
        dropped_before = np.where(is_all_dropped, dropped_before, TIME_MIN)
    if (computes or plan.calls) and (count := np.count_nonzero(dropped_before > start_ns)):
        yield (
            f"the result is incomplete: some readings before {format_time(int(dropped_before.max()))} are gone "
            f"from {count} series, such as one of {plan.series[dropped_before.argmax()].measurement}; "
            "select roll-ups for that time, if there are some"
        )
    # Only a function finds out whether the losses of its subquery matter.
    has_losses = has_losses or not plan.calls
    for subquery in plan.subqueries:
        yield from _about_readings(subquery, scan, start_ns, computes=computes, has_losses=has_losses)
