"""Decides where a statement reads a replaced meter without its step, and refuses where the step stays. Any thread.

An expression has a *weight* for each meter: how far its result moves if all readings of that meter move by 1. It is 1
for `last(x)`, 0.5 for `x / 2`, and NaN if there is no such number, as for `x * x`. A part whose weights cancel, such as
`last(x) - first(x)`, depends only on how the meter changed. So does `spread(x)`. Such parts read their
fields *levelled*: shifted, so that the step from the old meter to the new one is 0.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping
from typing import NamedTuple

from msgspec.structs import replace

from appliance.influxql.checks import leaves
from appliance.influxql.evaluation import Span, Workspace
from appliance.influxql.expressions import Call, Constant, Expression, Item, Name, Operation
from appliance.influxql.functions import FUNCTIONS, Aggregate, AtStep, Math, Transform
from appliance.influxql.lexer import UnfitStatement
from appliance.influxql.planning import Plan
from appliance.names.roll_ups import rolled_from
from appliance.times.nanoseconds import TIME_MAX, TIME_MIN
from appliance.times.text import format_time


class _Meter(NamedTuple):
    """A field with a step. Only what is read alike can cancel, so another plan or a sum makes another one."""

    series: str
    """The name of one of its series, or of the source of that roll-up."""

    replaced_ns: int
    field: str
    plan: Plan
    sum_count: int = 0


_Weights = dict[_Meter, float]


def level(plan: Plan, workspace: Workspace, starts: Mapping[int, int]) -> None:
    """Mark the fields of a plan that must be read without the step to a new meter.

    `starts` is the result of `count_once`. A step before such a start lies between two series, where nothing can level
    it. Raises UnfitStatement if a result would include a step.
    """
    new_meters = workspace.scan.new_meters(*workspace.readable.within(_reach(plan)))
    if not new_meters:
        return
    steps = {
        at: (times[0], 1.0 if times[0] > starts.get(at, TIME_MIN) else math.nan)
        for at, times in new_meters.items()
    }
    faults: list[str] = []
    _Levelled(plan, workspace, steps, faults, has_windows=False).finish()
    # A step long before the range is levelled in case a transform looks back so far, but it refuses nothing.
    if faults and workspace.scan.new_meters(*workspace.readable.within(_range(plan))):
        raise UnfitStatement(faults[0])


class _Levelled:
    """Rewrites the columns of one plan. steps: by position, the time of a series' first step, and its weight."""

    def __init__(
        self,
        plan: Plan,
        workspace: Workspace,
        steps: Mapping[int, tuple[int, float]],
        faults: list[str],
        *,
        has_windows: bool,
    ) -> None:
        has_windows |= bool(plan.statement.window_ns)
        self._plan = plan
        self._budget = workspace.budget
        self._faults = faults
        self._subqueries = [
            _Levelled(each, workspace, steps, faults, has_windows=has_windows) for each in plan.subqueries
        ]
        self._of_field = _stored_weights(plan, steps)
        for subquery in self._subqueries:
            for name, weights in subquery.of_column.items():
                self._of_field[name] = self._of_field.get(name, {}) | weights
        self._of_leaf: dict[Expression, _Weights] = {}
        self._columns: list[Item] = []
        self._index_of: dict[str, int] = {}
        self.of_column: dict[str, _Weights] = {}
        """The weights of each column, for the query around it."""

        for index, item in enumerate(plan.columns):
            expression, weights = self._weighed(item.expression)
            self._check_leaves(expression)
            self._columns.append(Item(expression, item.alias))
            if self._index_of.setdefault(item.name, index) == index:
                self.of_column[item.name] = (
                    weights if _takes_columns(plan, has_windows) else _unknown(weights)
                )

    def finish(self) -> None:
        """Give the plan and its subqueries their new columns."""
        self._plan.set_columns(self._columns)
        for subquery in self._subqueries:
            subquery.finish()

    def add_levelled(self, name: str) -> None:
        """Append a levelled copy of the subquery's column `name`.

        The original stays, for functions that need its values.
        """
        if self.of_column.get(name) and name not in self._plan.levelled_columns:
            self._plan.levelled_columns[name] = len(self._columns)
            self._columns.append(Item(self._levelled(self._columns[self._index_of[name]].expression), name))

    def _weighed(self, expression: Expression) -> tuple[Expression, _Weights]:
        """Level the parts of an expression whose weights cancel. Return the result, and its remaining weights."""
        self._budget.check()
        match expression:
            case Name(text, "field"):
                return expression, self._of_leaf.setdefault(expression, self._of_field.get(text, {}))
            case Call(name, arguments):
                parts = [self._weighed(each) for each in arguments]
                call = Call(name, tuple(part for part, _ in parts))
                if isinstance(function := FUNCTIONS[name], Math):
                    return call, _unknown(meter for _, weights in parts for meter in weights)
                expression, weights = self._of_function(call, function, parts[0][1])
                return expression, self._of_leaf.setdefault(expression, weights)
            case Operation(operands, operators):
                parts = [self._weighed(each) for each in operands]
                if set(operators) <= {"+", "-"}:
                    return self._of_sum(parts, operators)
                return Operation(tuple(part for part, _ in parts), operators), _of_product(parts, operators)
            case _:
                return expression, {}

    def _of_function(
        self, call: Call, function: Aggregate | Transform, weights: _Weights
    ) -> tuple[Expression, _Weights]:
        if not weights or function.at_step is AtStep.IGNORED:
            return call, {}
        if function.at_step is AtStep.FOLLOWS:
            return call, weights
        if function.at_step is AtStep.SUMMED:
            return call, {
                meter._replace(sum_count=meter.sum_count + 1): one for meter, one in weights.items()
            }
        if function.at_step is AtStep.LEVELLED and not any(map(math.isnan, weights.values())):
            return self._levelled(call), {}
        if function.at_step is not AtStep.ACCUMULATED:
            self._note_fault(f"{call.name}()", next(iter(weights)))
        return call, _unknown(weights)

    def _of_sum(
        self, parts: list[tuple[Expression, _Weights]], operators: tuple[str, ...]
    ) -> tuple[Expression, _Weights]:
        """Level the terms of a sum whose weights cancel, from the left.

        Return the new sum, and its remaining weights.
        """
        terms = [term for term, _ in parts]
        total: _Weights = {}
        pending: list[int] = []
        for index, operator in self._budget.checked(enumerate(("+", *operators))):
            for meter, weight in parts[index][1].items():
                before, added = total.get(meter, 0.0), -weight if operator == "-" else weight
                total[meter] = 0.0 if math.isclose(before, -added) else before + added
            pending.append(index)
            cancelled = {meter for meter, weight in total.items() if weight == 0}
            done = {each for each in pending if not cancelled.isdisjoint(parts[each][1])} if cancelled else ()
            # A term is levelled as a whole, so it waits until all its meters have cancelled.
            if done and all(cancelled.issuperset(parts[each][1]) for each in done):
                for each in done:
                    terms[each] = self._levelled(terms[each])
                pending = [each for each in pending if each not in done]
                total = {meter: weight for meter, weight in total.items() if meter not in cancelled}
        return Operation(tuple(terms), operators), total

    def _levelled(self, expression: Expression) -> Expression:
        match expression:
            case Name(text, "field") if self._of_field.get(text):
                for subquery in self._subqueries:
                    subquery.add_levelled(text)
                return replace(expression, is_levelled=True)
            case Call(name, arguments):
                return Call(name, tuple(map(self._levelled, arguments)))
            case Operation(operands, operators):
                return Operation(tuple(map(self._levelled, operands)), operators)
            case _:
                return expression

    def _check_leaves(self, column: Expression) -> None:
        """Note a fault if a column's arithmetic combines two different unlevelled values of one meter."""
        first_leaves: dict[str, Expression] = {}
        for leaf in leaves(column):
            for meter in self._of_leaf.get(leaf, ()):
                if first_leaves.setdefault(meter.series, leaf) != leaf:
                    self._note_fault("a column's arithmetic", meter)

    def _note_fault(self, subject: str, meter: _Meter) -> None:
        self._faults.append(
            f"{subject} would include the step to the new meter of {meter.series} at {format_time(meter.replaced_ns)}; "
            "spread(), difference() and last() - first() of the field itself count that step as 0"
        )


def _stored_weights(plan: Plan, steps: Mapping[int, tuple[int, float]]) -> dict[str, _Weights]:
    """Return the weights of the fields that have a step in one of their series."""
    stepped: dict[str, list[tuple[str, int, float]]] = {}
    for position, source in enumerate(plan.series, plan.first_position):
        if position in steps:
            series = f"{source.sensor}/{rolled_from(source.metric)[0]}"
            stepped.setdefault(source.field, []).append((series, *steps[position]))
    return {
        field: {_Meter(*min(some)[:2], field, plan): math.prod(weight for _, _, weight in some)}
        for field, some in stepped.items()
    }


def _of_product(parts: list[tuple[Expression, _Weights]], operators: tuple[str, ...]) -> _Weights:
    """Return the weights of other arithmetic than a sum. They are known if constants scale one operand."""
    factor = 1.0
    variable_count = 0
    for (operand, _), operator in zip(parts, ("*", *operators), strict=True):
        match operand, operator:
            case Constant(_, int(number) | float(number)), "*":
                factor *= number
            case Constant(_, int(number) | float(number)), "/" if number:
                factor /= number
            case _:
                variable_count += 1
                factor *= 1 if operator == "*" and variable_count == 1 else math.nan
    return {meter: weight * factor for _, weights in parts for meter, weight in weights.items()}


def _unknown(meters: Iterable[_Meter]) -> _Weights:
    return dict.fromkeys(meters, math.nan)


def _takes_columns(plan: Plan, has_windows: bool) -> bool:
    """Return whether a column can be added to a plan without changing its rows. A lone selector may choose them."""
    function = FUNCTIONS[plan.calls[0].name] if len(plan.calls) == 1 else None
    if not isinstance(function, Aggregate):
        return True
    return not (function.stands_alone or (function.is_selector and (plan.beside or not has_windows)))


def _reach(plan: Plan) -> Span:
    """Return a range of time that holds all readings that a plan may read. With a transform, that is all time."""
    has_transform = any(isinstance(FUNCTIONS[call.name], Transform) for call in plan.all_calls())
    return Span(TIME_MIN, TIME_MAX) if has_transform else _range(plan)


def _range(plan: Plan) -> Span:
    """Return the range of time of a plan, with the window before it if a transform looks back."""
    statement = plan.statement
    has_transform = any(isinstance(FUNCTIONS[call.name], Transform) for call in plan.all_calls())
    look_back_ns = 2 * statement.window_ns if has_transform else 0
    span = Span(max(TIME_MIN, statement.start_ns - look_back_ns), statement.end_ns)
    if plan.series or not plan.subqueries:
        return span
    starts, ends = zip(*map(_range, plan.subqueries), strict=True)
    return span.within(Span(min(starts), max(ends)))
