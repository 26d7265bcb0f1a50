"""Computes the rows of a plan, as InfluxDB does. One thread at a time.

Each function is computed by itself, for all groups at once: reduced, filled, transformed and limited. Then the results
are joined to rows by group and time, and the arithmetic is done.
"""

from __future__ import annotations

from collections.abc import Collection, Hashable, Iterable, Iterator
from itertools import chain, islice
from typing import Final

import numpy as np
from msgspec.structs import replace

from appliance.influxql import costs
from appliance.influxql.batches import PointBuffer, Reduction, transformed
from appliance.influxql.engine import fill as fills
from appliance.influxql.engine.aggregates import AggregateContext
from appliance.influxql.engine.fetch import Lost
from appliance.influxql.engine.points import WORK_BYTES, Points, aligned, size_bytes
from appliance.influxql.engine.values import Type, Values
from appliance.influxql.engine.windows import Windows
from appliance.influxql.evaluation import Span, Workspace, evaluate, type_of
from appliance.influxql.expressions import Call, Constant, Duration, Name, Operation, walk
from appliance.influxql.functions import FUNCTIONS, Aggregate, Argument, Math, Transform
from appliance.influxql.incomplete.dropped import uses_roll_ups
from appliance.influxql.incomplete.losses import EACH_INSTANT, Losses
from appliance.influxql.lexer import UnfitStatement
from appliance.influxql.planning import Plan, tags_among_arguments
from appliance.influxql.stored import Groups, Order, ReadRequest, StoredInput, tag_values
from appliance.influxql.subqueries import Subquery
from appliance.times.nanoseconds import SECOND_NS, TIME_MAX, TIME_MIN

_CALL_STEPS: Final = 200
"""The steps that a function counts for, besides its values. Subqueries multiply the functions that are computed."""


def readable_span(plan: Plan, now_ns: int) -> Span:
    """Return the statement's range of time, widened by the windows that its transforms look back, as in InfluxDB."""
    statement = plan.statement
    count = 0
    for call in plan.all_calls():
        if isinstance(function := FUNCTIONS[call.name], Transform):
            has_count = function.argument is Argument.COUNT
            count = max(count, int(_argument(call, function, Windows())) if has_count else 1)
    end_ns = now_ns + 1 if statement.window_ns and statement.end_ns == TIME_MAX else statement.end_ns
    span = Span(statement.start_ns, end_ns)
    return span.widened(count * statement.window_ns, is_descending=bool(statement.newest_first))


class Execution:
    """One plan for one range of time. A subquery also gets the windows and the tags of the query around it."""

    def __init__(
        self,
        plan: Plan,
        workspace: Workspace,
        span: Span = Span(TIME_MIN, TIME_MAX),  # noqa: B008
        outer: tuple[Windows, Collection[str]] | None = None,
    ) -> None:
        statement = plan.statement
        self._plan = plan
        self._workspace = workspace
        self._is_subquery = outer is not None
        outer_windows, outer_tags = outer or (Windows(), ())
        self.groups = Groups({*plan.group_tags, *outer_tags}, workspace)
        self.windows = Windows(outer_windows.width_ns, outer_windows.offset_ns, statement.zone)
        end_ns = min(statement.end_ns, span.end_ns)
        if statement.window_ns:
            self.windows = Windows(statement.window_ns, statement.window_offset_ns, statement.zone)
            end_ns = workspace.now_ns + 1 if end_ns == TIME_MAX else end_ns
        self._span = Span(max(statement.start_ns, span.start_ns), end_ns)
        self._fill = "none" if self._is_subquery and statement.fill == "null" else statement.fill
        self._stored = StoredInput(plan, workspace)
        self._subqueries = [
            Subquery(subquery, plan, self.windows, workspace, Execution) for subquery in plan.subqueries
        ]
        only = FUNCTIONS[plan.calls[0].name] if len(plan.calls) == 1 else None
        self._has_one_selector = isinstance(only, Aggregate) and only.is_selector
        self._counts_rows = self._is_subquery and bool(statement.row_limit or statement.row_offset)
        self._losses: dict[Hashable, Losses] = {}
        """The losses of each function of the columns. None is the key of the limited rows of a plain subquery."""
        self._nested_losses: dict[Hashable, Losses] = {}
        """The losses of each function inside another one, as of its last computation."""
        self._statistic_names = self._statistics_by_field()
        self._step_count = sum(
            len(node.operators) if isinstance(node, Operation) else isinstance(node, Call)
            for item in plan.columns
            for node in walk(item.expression)
        )

    @property
    def is_streamed(self) -> bool:
        """Whether the rows come in several batches, which follow each other in time."""
        is_limited = self._plan.statement.row_limit is not None
        return self._is_subquery and not (self._plan.calls or is_limited or self._fill == "previous")

    @property
    def has_losses(self) -> bool:
        """Whether a function has left out a result that needs readings which only roll-ups hold. Ask after `rows`."""
        return any(losses.by_group for losses in self._losses.values())

    def rows(self) -> Iterator[Points]:
        """Yield the result in batches of rows. Column i is in `beside[i]`. Raises StatementError, NotApplied."""
        if self._span.start_ns >= self._span.end_ns:
            return
        if self._plan.calls:
            yield self._calculated(self._joined_calls())
        elif any(name.type and (name.role == "field" or self._subqueries) for name in self._plan.beside):
            statement = self._plan.statement
            limit = statement.row_offset + statement.row_limit if statement.row_limit else 0
            batches = self._batches(
                ReadRequest(None, self._plan.beside, self._span, self.groups, limit=limit)
            )
            if self.is_streamed:
                yield from map(self._calculated, batches)
                return
            rows = self._collected(batches)
            if self._counts_rows:
                losses = Losses(self.windows, self._lost_to_rows(self._plan.beside, self._span))
                self._keep_losses(None, losses, rows)
            yield self._calculated(rows)

    def lost(self, *, per_instant: bool) -> Iterable[tuple[int, Lost]]:
        """Return what the rows of some groups lack, because only roll-ups hold it. Call it after `rows`.

        per_instant: plain rows tell it for each instant, and not for each window.
        """
        if self._plan.calls or self._counts_rows:
            return chain.from_iterable(losses.by_group.items() for losses in self._losses.values())
        return self._lost_to_rows(self._plan.beside, self._span, per_instant=per_instant)

    def _lost_to_rows(
        self, fields: Collection[Name], span: Span, *, per_instant: bool = False
    ) -> Iterator[tuple[int, Lost]]:
        """Yield what the points of some fields lack, once their first batch has been read."""
        if self._workspace.scan.roll_ups is None:
            return
        for subquery in self._subqueries:
            yield from subquery.lost(self.groups, per_instant=per_instant)
        windows = EACH_INSTANT if per_instant else self.windows
        yield from self._stored.lost_to_readings(fields, span, self.groups, windows)

    def _keep_losses(self, call: Call | None, losses: Losses, limited: Points) -> None:
        """Record what a function of the columns lacks, or what plain rows do, after LIMIT and OFFSET."""
        if self._counts_rows and losses.by_group:
            workspace = self._workspace
            oldest_ns = max(self._span.start_ns, int(workspace.scan.first_times.min()))
            limit = self._plan.statement.row_limit
            losses.apply_limit(limited, limit, oldest_ns, is_descending=workspace.is_descending)
        self._losses[call] = losses

    def streamed_rows(self) -> Iterator[Points]:
        """Yield all rows of a streamable plan with one group, in order, without LIMIT and OFFSET."""
        size = min(costs.ROWS_MAX, costs.VALUES_MAX // (1 + len(self._plan.columns))) or 1
        for batch in self._batches(ReadRequest(None, self._plan.beside, self._span, self.groups)):
            for start in range(0, len(batch), size):
                yield self._calculated(batch[start : start + size], is_sent=True)

    def _calculated(self, rows: Points, *, is_sent: bool = False) -> Points:
        """Evaluate the SELECT columns on rows whose `beside` has the values of the names and calls.

        Return the rows with the columns in `beside`, by their index. is_sent: the rows are part of a stream of plain
        readings, which only its time limits.
        """
        if not len(rows):
            return rows
        columns = self._plan.columns
        if not (self._is_subquery or is_sent):
            self._check_size(len(rows))
            self._workspace.budget.charge(costs.STEPS, len(rows) * (len(columns) + self._step_count))
        with self._workspace.budget.reservation() as memory:
            memory.add(size_bytes(len(rows), len(rows.beside) + len(columns)))
            known = {name: self._without_gaps(name, values, rows) for name, values in rows.beside.items()}
            for name in known.keys() & self._losses.keys():
                known[name] = self._losses[name].unfilled(rows, rows.beside[name], known[name], self._fill)
            beside: dict[Hashable, Values] = {
                index: evaluate(item.expression, known, len(rows), self._workspace)
                for index, item in enumerate(columns)
            }
        return replace(rows, beside=beside)

    def _without_gaps(self, name: Hashable, values: Values, rows: Points) -> Values:
        """Apply fill() to the gaps that one column has in rows that exist because of another column."""
        if isinstance(self._fill, str):
            return fills.with_previous(values, rows.groups) if self._fill == "previous" else values
        if isinstance(name, Call) and values.type is Type.NONE:
            return values
        if isinstance(name, Name) and name.type is Type.NONE and not values.is_known.any():
            return Values.of_numbers(np.full(len(values), self._fill))
        return fills.with_number(values, self._fill)

    def _joined_calls(self) -> Points:
        """Compute each function of the plan, and join the results into rows by group and time."""
        with PointBuffer(self._workspace) as kept:
            # Functions of one field follow each other, so that they share its statistics.
            for call in sorted(self._plan.calls, key=_field_of):
                part = self._call(call, self._span, is_outermost=True)
                values = part.values if len(part) else Values.gaps(type_of(call), 0)
                kept.add(replace(part, beside={**part.beside, call: values}))
                if len(kept.parts) > 1:
                    kept.replace(self._side_by_side(kept.parts))
            self._stored.drop_statistics()
            return kept.parts[0]

    def _side_by_side(self, parts: list[Points]) -> Points:
        with self._workspace.budget.reservation() as memory:
            memory.add(sum(map(len, parts)) * WORK_BYTES)
            rows, indexes = aligned(parts, is_descending=self._workspace.is_descending)
            self._check_size(len(rows))
            beside: dict[Hashable, Values] = {}
            for number, part in enumerate(parts):
                if indexes is None or np.array_equal(indexes[number], np.arange(len(rows))):
                    beside |= part.beside
                    continue
                memory.add(size_bytes(len(rows), len(part.beside)))
                for name, values in self._workspace.budget.checked(part.beside.items()):
                    beside[name] = values.spread(indexes[number], len(rows))
            return replace(rows, beside=beside)

    def _check_size(self, row_count: int) -> None:
        if not self._is_subquery:
            costs.check_size(row_count, 1 + len(self._plan.columns))

    def _call(self, call: Call, span: Span, *, is_outermost: bool = False) -> Points:
        """Compute one aggregate or transform over `span`, and return its points.

        `is_outermost` applies LIMIT and OFFSET.
        """
        self._workspace.budget.charge(costs.STEPS, _CALL_STEPS)
        function = FUNCTIONS[call.name]
        assert not isinstance(function, Math)
        if isinstance(function, Transform):
            batches, losses = self._transformed(call, function, span)
        else:
            points = self._aggregated(call, function, span, self.groups)
            losses = Losses(self.windows, self._lost_to_aggregate(call, span))
            # One emptied series must not blank a panel with the newest values of many.
            is_newest = call.name == "last" and not (self._plan.row_condition or self._subqueries)
            points = losses.whole_results(points, call.name, may_be_empty=is_newest)
            batches = iter([self._in_windows(points, function, span, losses)] if len(points) else [])
        points = self._collected(batches, is_outermost=is_outermost)
        if is_outermost:
            self._keep_losses(call, losses, points)
        else:
            self._nested_losses[call] = losses
        return points

    def _lost_to_aggregate(self, call: Call, span: Span) -> Iterable[tuple[int, Lost]]:
        """Return what the aggregate lacks that was computed last."""
        if not isinstance(field := call.arguments[0], Name):
            return self._nested_losses[field].by_group.items()
        function = FUNCTIONS[call.name]
        assert isinstance(function, Aggregate)
        if uses_roll_ups(self._plan, call) and self._stored.has_statistics(field, function.statistics):
            return self._stored.lost_to_statistics
        return self._lost_to_rows([field], span)

    def _collected(self, batches: Iterable[Points], *, is_outermost: bool = True) -> Points:
        """Merge batches into one sorted result. With `is_outermost`, apply LIMIT and OFFSET, and check the size."""
        statement = self._plan.statement
        offset, limit = (statement.row_offset, statement.row_limit) if is_outermost else (0, None)
        with PointBuffer(self._workspace) as kept:
            for batch in batches:
                kept.add(batch)
                if limit:
                    kept.replace(kept.merged().limited(0, offset + limit))
                if is_outermost:
                    self._check_size(kept.count - offset * len(self.groups.keys))
                if limit and kept.count == (offset + limit) * len(self.groups.keys):
                    break
            return kept.merged().limited(offset, limit)

    def _batches(self, wanted: ReadRequest) -> Iterator[Points]:
        """Yield the points of the measurements and the subqueries, in batches."""
        inputs: list[StoredInput | Subquery] = [*self._subqueries]
        if self._plan.series:
            inputs.append(self._stored)
        if len(inputs) == 1:
            yield from inputs[0].batches(wanted)
            return
        # Each input goes through time by itself, so all their batches must be merged into one.
        batches = (batch for source in inputs for batch in source.batches(wanted))
        points = self._collected(batches, is_outermost=False)
        if len(points):
            yield points

    def _inputs(
        self, call: Call, function: Aggregate | Transform, span: Span, groups: Groups
    ) -> Iterator[Points]:
        """Yield the points of a function's first argument, without gaps."""
        inner = call.arguments[0]
        if isinstance(inner, Name):
            batches = self._batches(self._wanted(inner, function, span, groups))
        else:
            assert isinstance(inner, Call)
            batches = iter([self._call(inner, span)])
        for batch in batches:
            values = batch.values
            if len(points := batch.where(values.is_known if _takes_text(function) else values.is_number)):
                yield points

    def _wanted(
        self, field: Name, function: Aggregate | Transform, span: Span, groups: Groups
    ) -> ReadRequest:
        return ReadRequest(
            field, self._plan.beside, span, groups, _takes_text(function), order=self._order(function)
        )

    def _order(self, function: Aggregate | Transform) -> Order:
        if isinstance(function, Transform) or function.needs_order:
            return Order.TIME
        if function.merge:
            return Order.SENSOR
        return Order.TIME if self._subqueries else Order.GROUP

    def _transformed(self, call: Call, function: Transform, span: Span) -> tuple[Iterator[Points], Losses]:
        """Return the batches of a transform's results, and their losses, which grow while the batches are taken."""
        is_descending = self._workspace.is_descending
        span = span.widened(self.windows.width_ns * function.looks_back, is_descending=is_descending)
        argument = int(_argument(call, function, self.windows))

        def transform(batches: Iterable[Points]) -> Iterator[Points]:
            return transformed(batches, function, argument, self._workspace)

        batches = self._inputs(call, function, span, self.groups)
        # A subquery or an inner function knows its losses only once it has run.
        batches = chain(iter(list(islice(batches, 1))), batches)
        if isinstance(inner := call.arguments[0], Name):
            losses = Losses(EACH_INSTANT, self._lost_to_rows([inner], span, per_instant=True))
        else:
            losses = self._nested_losses[inner]
        if not losses.by_group:
            return transform(batches), losses
        if function.sums_up:
            losses.refuse_any(call.name)
        reach = argument - 1 if function.argument is Argument.COUNT else 1
        return losses.whole_changes(batches, transform, reach, is_descending=is_descending), losses

    def _aggregated(self, call: Call, function: Aggregate, span: Span, groups: Groups) -> Points:
        """Compute an aggregate for each non-empty cell: from the store's statistics if possible, or else from rows."""
        start_ns = 0 if span.start_ns == TIME_MIN else span.start_ns
        context = AggregateContext(
            self.windows, start_ns, _argument(call, function, self.windows), self._workspace.texts.ranks
        )
        field = call.arguments[0]
        reduction = Reduction(function, context, self._workspace)
        partial = None
        if (
            isinstance(field, Name)
            and not self._subqueries
            and self._stored.has_statistics(field, function.statistics)
        ):
            wanted = self._wanted(field, function, span, groups)
            parts = self._stored.statistics(
                wanted,
                self.windows,
                function.statistics,
                self._statistic_names[field],
                uses_roll_ups=uses_roll_ups(self._plan, call),
            )
            partial = reduction.of_results(parts)
            if (beside := self._plan.beside) and len(partial) and (shared := self._tags_of(groups, beside)):
                partial = replace(partial, beside={name: shared[name][partial.groups] for name in beside})
            elif beside and len(partial):
                # The values beside the chosen readings need rows, but only of the time in which these lie.
                span, partial = Span(int(partial.times.min()), int(partial.times.max()) + 1), None
        if partial is None:
            if tags := tags_among_arguments(call):
                batches = self._one_of_each_tag(call, function, span, tags)
            else:
                batches = self._inputs(call, function, span, groups)
            if self._subqueries and not self.windows and call.name != "integral":
                batches = (self._checked_start(batch, call, span) for batch in batches)
            is_by_group = isinstance(field, Name) and self._order(function) is Order.GROUP
            partial = reduction.of_batches(batches, are_by_group=is_by_group)
        return function.finish(partial, context) if function.finish and len(partial) else partial

    def _tags_of(self, groups: Groups, names: Collection[Name]) -> dict[Name, Values]:
        """Return each group's values of some names, or nothing unless all are among the tags that make the groups."""
        if not all(name.role == "tag" and name.text in groups.tags for name in names):
            return {}
        indexes = {name: groups.tags.index(name.text) for name in names}
        return {
            name: tag_values([values[index] for _, values in groups.keys], self._workspace)
            for name, index in indexes.items()
        }

    def _statistics_by_field(self) -> dict[Name, set[str]]:
        """Return the names of the store's statistics that the plan's aggregates need of each field."""
        found: dict[Name, set[str]] = {}
        for call in self._plan.all_calls():
            function, field = FUNCTIONS[call.name], call.arguments[0]
            if isinstance(function, Aggregate) and isinstance(field, Name):
                names = found.setdefault(field, set())
                names.update(function.statistics or filter(None, [function.of_each_tag]))
                needs_time = self._has_one_selector and (self._plan.beside or not self.windows)
                timed = (
                    {"first", "last", "min", "max"}
                    if needs_time or function.of_each_tag
                    else {"first", "last"}
                )
                names.update([f"{name}_time" for name in names & timed])
        return found

    def _one_of_each_tag(
        self, call: Call, function: Aggregate, span: Span, tags: list[Name]
    ) -> Iterator[Points]:
        """Yield the maximum (for top) or minimum (for bottom) of each cell for each combination of values of `tags`."""
        finer = Groups({*self.groups.tags, *(tag.text for tag in tags)}, self._workspace)
        choice = FUNCTIONS[function.of_each_tag]
        assert isinstance(choice, Aggregate)
        best = self._aggregated(Call(function.of_each_tag, call.arguments[:1]), choice, span, finer)
        if len(best):
            best = best[np.argsort(finer.ranks()[best.groups], kind="stable")]
            best = replace(best, groups=finer.within(self.groups)[best.groups])
            yield best.in_order(is_descending=self._workspace.is_descending)

    def _checked_start(self, batch: Points, call: Call, span: Span) -> Points:
        """Return a subquery's batch.

        Raises UnfitStatement if a row lies before `span`, at which InfluxDB would stop.
        """
        if batch.times.min() < span.start_ns:
            raise UnfitStatement(
                f"{call.name} gets a row of the subquery that begins before the range of time; "
                "put the bounds on time into the subquery alone"
            )
        return batch

    def _in_windows(self, points: Points, function: Aggregate, span: Span, losses: Losses) -> Points:
        """Set the time of an aggregate's results to their windows' start, and add the empty windows as fill() says."""
        if function.has_own_times or (self._has_one_selector and not self.windows):
            return points
        if not self.windows:
            return replace(
                points, times=np.full(len(points), 0 if span.start_ns == TIME_MIN else span.start_ns)
            )
        points = replace(points, times=self.windows.starts_of(points.times))
        if self._fill == "none" or not function.is_filled:
            return points
        is_open = span.start_ns == TIME_MIN
        start_ns = int(points.times.min()) if is_open else span.start_ns
        costs.check_size((span.end_ns - start_ns) // self.windows.width_ns, 1)
        is_descending = self._workspace.is_descending
        starts = self.windows.between(start_ns, span.end_ns, is_descending=is_descending)
        grid = fills.Grid(points, starts, is_descending=is_descending, is_open=is_open)
        self._workspace.budget.charge(costs.STEPS, grid.size)
        with self._workspace.budget.reservation() as memory:
            memory.add(size_bytes(grid.size, len(points.beside)) + grid.size * WORK_BYTES)
            points = grid.points()
            filled = self._filled(points, function)
            return replace(points, values=losses.unfilled(points, points.values, filled, self._fill))

    def _filled(self, points: Points, function: Aggregate) -> Values:
        values = points.values
        how = function.of_nothing if self._fill == "null" else self._fill
        if how == "previous":
            return fills.with_previous(values, points.groups)
        if how == "linear":
            return fills.with_lines(points, self.windows.width_ns)
        if how is None or isinstance(how, str):
            return values
        if values.type >= Type.INTEGER:
            return fills.with_number(values, how)
        # Whatever the number is, InfluxDB fills in false or an empty text.
        nothing = self._workspace.texts.id_of("") if values.type is Type.TEXT else 0
        return values.replaced(~values.is_known, Values.of(values.type, np.array([nothing])))


def _field_of(call: Call) -> str:
    return next(node.text for node in walk(call) if isinstance(node, Name))


def _argument(call: Call, function: Aggregate | Transform, windows: Windows) -> int | float:
    """Return a function's constant argument, or its default."""
    match call.arguments[1:]:
        case (*_, Duration(number) | Constant(_, int(number) | float(number))):
            return number
        case _:
            return (windows.width_ns or SECOND_NS) if function.default is None else function.default


def _takes_text(function: Aggregate | Transform) -> bool:
    return function.least_type is Type.TEXT
