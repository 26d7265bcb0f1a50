"""Answers a statement that has windows and a LIMIT but no lower bound on time, whose windows outgrow the limits.

Invariant: an answer is whole. A shorter range is used only if it gives every group all the rows that LIMIT asks for.
"""

from __future__ import annotations

from typing import Final

import numpy as np

from appliance.influxql import costs
from appliance.influxql.engine.points import Points
from appliance.influxql.evaluation import Span, Workspace
from appliance.influxql.execution import Execution
from appliance.influxql.planning import Plan
from appliance.node.budget import OverBudget
from appliance.times.nanoseconds import TIME_MAX, TIME_MIN

SHARES: Final = (0.9, 0.3, 0.05)
"""The shares of the largest answer that are tried in turn. A refused try may not have met all groups, and functions
look back beyond the range."""

_ADVICE: Final = "add a lower bound on time (in Grafana: $timeFilter)"


def rows_that_fit(plan: Plan, workspace: Workspace) -> tuple[Points, Execution]:
    """Execute a plan, and return its rows and the execution that gave them. Raises StatementError, NotApplied."""
    statement = plan.statement
    is_open = statement.start_ns == TIME_MIN and bool(statement.window_ns)
    shares = list(SHARES if is_open and _may_be_cut(plan) else ())
    span = None
    while True:
        execution = Execution(plan, workspace, span or Span(TIME_MIN, TIME_MAX))
        try:
            with np.errstate(all="ignore"):
                points = next(execution.rows(), Points.none())
        except (costs.AnswerTooLarge, OverBudget) as error:
            span = _cut(plan, workspace, execution, shares.pop(0)) if shares else None
            if span is None and is_open and isinstance(error, costs.AnswerTooLarge):
                raise costs.AnswerTooLarge(f"{error}: {_ADVICE}") from None
            if span is None:
                raise
        else:
            if span is not None and not _has_all_rows(plan, points):
                raise costs.AnswerTooLarge(f"the statement has too many windows: {_ADVICE}")
            return points, execution


def _may_be_cut(plan: Plan) -> bool:
    return bool(plan.statement.row_limit) and not plan.subqueries


def _has_all_rows(plan: Plan, points: Points) -> bool:
    full_count = np.count_nonzero(np.bincount(points.groups) >= (plan.statement.row_limit or 0))
    return bool(full_count == len(set(map(plan.group_of, plan.series))))


def _cut(plan: Plan, workspace: Workspace, refused: Execution, share: float) -> Span | None:
    """Return a shorter range of whole windows, whose rows are about `share` of the largest answer.

    It has the newest windows, or the oldest for an ascending LIMIT. None if no shorter range helps.
    """
    statement = plan.statement
    row_count = min(costs.ROWS_MAX, costs.VALUES_MAX // (1 + len(plan.columns)))
    length_ns = int(share * row_count / max(1, len(refused.groups.keys))) * statement.window_ns
    first_ns = int(workspace.scan.first_times.min())
    end_ns = workspace.now_ns if statement.end_ns == TIME_MAX else statement.end_ns
    if not 0 < length_ns < end_ns - first_ns:
        return None

    def window_of(time_ns: int) -> tuple[int, int]:
        starts, ends = refused.windows.bounds_of(np.array([time_ns]))
        return int(starts[0]), int(ends[0])

    if statement.newest_first:
        return Span(window_of(end_ns - length_ns)[1], TIME_MAX)
    return Span(TIME_MIN, window_of(first_ns + length_ns)[0])
