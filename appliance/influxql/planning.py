"""Gives the names of a SELECT their meaning by what is stored, and finds its series. Not for the loop.

A name is a field if one of the statement's measurements has such a field. Otherwise it is a tag.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Iterator
from typing import Final, cast

from msgspec import Struct, field
from msgspec.structs import replace

from appliance.influxql import costs
from appliance.influxql.checks import leaves
from appliance.influxql.costs import Context
from appliance.influxql.engine.values import Type
from appliance.influxql.evaluation import type_of
from appliance.influxql.expressions import (
    Call,
    Constant,
    Expression,
    Item,
    Name,
    Operation,
    Select,
    Wildcard,
    walk,
)
from appliance.influxql.finding import Catalog, size_of
from appliance.influxql.functions import FUNCTIONS, Math, Transform
from appliance.influxql.lexer import UnfitStatement
from appliance.influxql.show_times import whole_weeks
from appliance.names.buckets import Bucket
from appliance.names.origins import FieldType
from appliance.tsdb.encoding.series_keys import SeriesKey
from appliance.tsdb.index.sources import FieldSource, TagKeepsChanging
from appliance.tsdb.selector import AllOf, AnyOf, Condition, Operator, Pattern, Selector, TagCondition

TYPES: Final = {
    FieldType.FLOAT: Type.FLOAT,
    FieldType.INTEGER: Type.INTEGER,
    FieldType.UNSIGNED: Type.INTEGER,
    FieldType.BOOLEAN: Type.BOOLEAN,
    FieldType.STRING: Type.TEXT,
}

COLUMNS_PER_NAME_MAX: Final = 10
"""More columns would make a huge answer of few readings, which is better refused at once than streamed."""

_NODE_BYTES: Final = 200
"""The memory of a node of an expression that `*` multiplies."""


class Plan(Struct, eq=False):
    """A SELECT whose names have their roles and types, and in which `*` and patterns are written out."""

    statement: Select
    group_tags: tuple[str, ...]
    condition: Expression | None
    subqueries: list[Plan]
    columns: list[Item] = field(default_factory=list)
    """The items, and the tags among the arguments of `top` and `bottom`."""

    calls: list[Call] = field(default_factory=list)
    """The functions of the columns, without mathematics and without those inside other functions."""

    beside: list[Name] = field(default_factory=list)
    """The names that stand outside these functions."""

    series: list[FieldSource] = field(default_factory=list)
    first_position: int = 0
    """The position of the first of its series in the scan."""

    row_condition: Expression | None = None
    """The part of the condition that the choice of series has not decided."""

    levelled_columns: dict[str, int] = field(default_factory=dict)
    """For some columns of a subquery, the index of a further one that has the same without the steps to new meters."""

    def set_columns(self, columns: list[Item]) -> None:
        """Set the columns, and the calls and names that they consist of."""
        found = dict.fromkeys(leaf for item in columns for leaf in leaves(item.expression))
        self.columns = columns
        self.calls = [leaf for leaf in found if isinstance(leaf, Call)]
        self.beside = [leaf for leaf in found if isinstance(leaf, Name)]

    @property
    def is_streamable(self) -> bool:
        """Whether each row follows from the readings of its own time alone. `series` is then in order of the groups."""
        is_inflated = len(self.columns) > COLUMNS_PER_NAME_MAX * len(self.beside)
        return not (is_inflated or self.calls or self.subqueries or self.statement.fill == "previous")

    def group_of(self, source: FieldSource) -> tuple[str, tuple[str, ...]]:
        return source.measurement, tuple(map(source.tag, self.group_tags))

    def all_calls(self) -> Iterator[Call]:
        """Yield `calls`, and the calls nested in them."""
        return (node for call in self.calls for node in walk(call) if isinstance(node, Call))

    def column_names(self) -> list[str]:
        """Return the names of the columns. Like InfluxDB, number those that would come twice."""
        taken = {item.alias: 1 for item in self.columns if item.alias}
        names = []
        for item in self.columns:
            name = base = item.name
            if not item.alias:
                while name in taken:
                    name = f"{base}_{taken[base]}"
                    taken[base] += 1
                taken[name] = 1
            names.append(name)
        return names


class _Schema(Struct):
    """The fields and tags that a statement selects from."""

    fields: dict[str, Type] = field(default_factory=dict)
    tags: set[str] = field(default_factory=set)
    with_booleans: set[str] = field(default_factory=set)
    """The fields of which some series have booleans."""

    def add_field(self, name: str, type_: Type) -> None:
        self.fields[name] = max(self.fields.get(name, Type.NONE), type_)


class Planner:
    """Plans one statement with its subqueries. `keys` has the series of all, in the order of their positions."""

    def __init__(self, context: Context, catalog: Catalog) -> None:
        self._context = context
        self._catalog = catalog
        self._names: set[str] = set()
        self._times: range | None = None
        self._left_out: set[str] = set()
        self.keys: list[SeriesKey] = []
        self.warnings: list[str] = []

    def plan(self, statement: Select) -> Plan:
        """Resolve the names of a SELECT, find its series, and return the plan. Raises StatementError, OverBudget."""
        selects = list(_selects(statement))
        self._catalog.search.compared.add(each for select in selects for each in _comparisons(select))
        if not any(map(_looks_back, selects)):
            self._times = range(*whole_weeks(statement.start_ns, statement.end_ns))
        while True:
            plan = self._bind(statement)
            try:
                self._find(plan, frozenset())
            except UnfitStatement as error:
                cause = error.__cause__
                if not isinstance(cause, TagKeepsChanging) or cause.key in self._names | self._left_out:
                    raise
                # Perhaps only a `*` among the columns stands for the tag.
                self._left_out.add(cause.key)
                self.warnings.append(f"a column is skipped: {error}")
                self.keys.clear()
            else:
                return plan

    def _bind(self, statement: Select) -> Plan:
        subqueries = [self._bind(source) for source in statement.sources if isinstance(source, Select)]
        schema = self._schema(statement, subqueries)
        group_tags = sorted({tag for each in statement.group_tags for tag in self._tags(each, schema)})
        # `*` leaves out the tags of GROUP BY, and all tags if that has `*` or a pattern itself.
        has_wildcard = not all(isinstance(each, str) for each in statement.group_tags)
        others = _Schema(
            schema.fields, set() if has_wildcard else schema.tags.difference(group_tags, self._left_out)
        )
        columns: list[Item] = []
        for item in self._context.budget.checked(statement.items):
            for each in self._written_out(Item(_bound(item.expression, schema), item.alias), others):
                type_of(each.expression)
                columns += (each, *map(Item, tags_among_arguments(each.expression)))
        condition = None if statement.condition is None else _bound(statement.condition, schema)
        plan = Plan(statement, tuple(group_tags), condition, subqueries)
        plan.set_columns(columns)
        return plan

    def _schema(self, statement: Select, subqueries: list[Plan]) -> _Schema:
        schema = _Schema()
        expressions = [item.expression for item in statement.items]
        names = {name.text for name in _names(expressions, statement.condition)}
        names.update(tag for tag in statement.group_tags if isinstance(tag, str))
        self._names |= names
        for measurement, _ in self._context.budget.checked(_measurements(statement)):
            for found in self._catalog.schemas(measurement, names, self._times).values():
                schema.tags |= found.tag_keys
                for name, types in found.fields.items():
                    schema.add_field(name, max(TYPES[each] for each in types))
                    if FieldType.BOOLEAN in types:
                        schema.with_booleans.add(name)
        for subquery in subqueries:
            schema.tags.update(subquery.group_tags)
            for item in reversed(subquery.columns):
                schema.add_field(item.name, type_of(item.expression))
        return schema

    def _tags(self, wanted: str | Pattern | Wildcard, schema: _Schema) -> Iterable[str]:
        if isinstance(wanted, str):
            return [wanted]
        if isinstance(wanted, Wildcard):
            return schema.tags
        return filter(self._catalog.search.match_of(wanted).test, schema.tags)

    def _written_out(self, item: Item, schema: _Schema) -> Iterator[Item]:
        """Expand a `*` or a pattern in a column into one column for each matching name.

        Other columns pass unchanged.
        """
        around: list[Call] = []
        wanted = item.expression
        while isinstance(wanted, Call):
            around.append(wanted)
            wanted = wanted.arguments[0]
        if not isinstance(wanted, Wildcard | Pattern):
            yield item
            return
        names = [Name(text, "field", type_) for text, type_ in schema.fields.items()]
        if around:
            function = FUNCTIONS[around[-1].name]
            least = Type.INTEGER if isinstance(function, Math) else function.least_type
            names = [name for name in names if name.type >= least]
        else:
            names += [Name(text, "tag", Type.TEXT) for text in schema.tags]
        if isinstance(wanted, Pattern):
            test = self._catalog.search.match_of(wanted).test
            names = [name for name in names if test(name.text)]
        elif wanted.role:
            names = [name for name in names if name.role == wanted.role]
        self._context.memory.add(len(names) * _NODE_BYTES * (1 + sum(1 for _ in walk(item.expression))))
        for name in self._context.budget.checked(sorted(names, key=lambda name: (name.text, name.role))):
            expression: Expression = name
            for call in reversed(around):
                expression = Call(call.name, (expression, *call.arguments[1:]))
            yield Item(expression, f"{item.name}_{name.text}" if around else "")

    def _find(self, plan: Plan, outer_tags: frozenset[str]) -> None:
        """Find the series of a plan and its subqueries, and append their keys to `keys`.

        `outer_tags` are the GROUP BY tags of the queries around the plan.
        """
        grouped = outer_tags.union(
            plan.group_tags, (tag.text for call in plan.calls for tag in tags_among_arguments(call))
        )
        for subquery in plan.subqueries:
            self._find(subquery, grouped)
        tag_condition, plan.row_condition = _split(plan.condition)
        expressions = [item.expression for item in plan.columns]
        names = list(_names(expressions, plan.row_condition))
        tests = [] if plan.row_condition is None else walk(plan.row_condition)
        tag_keys = grouped.union(
            (name.text for name in names if name.role == "tag"),
            (test.tag for test in tests if isinstance(test, TagCondition)),
        )
        fields = frozenset(name.text for name in names if name.role == "field")
        context = self._context
        for measurement, bucket in context.budget.checked(_measurements(plan.statement) if fields else ()):
            is_visible = self._catalog.databases.names_test([context.completed(bucket)])
            selector = Selector(
                measurement, fields, tag_condition, tag_keys, tag_keys - self._names, is_visible=is_visible
            )
            plan.series += self._series(plan, selector)
            costs.check_series(len(self.keys) + len(plan.series))
        if plan.is_streamable:
            plan.series.sort(key=plan.group_of)
        plan.first_position = len(self.keys)
        self.keys += (source.key for source in plan.series)

    def _series(self, plan: Plan, selector: Selector) -> list[FieldSource]:
        found = self._catalog.sources(selector)
        if plan.statement.series_limit:
            kept = self._limited_groups(plan, selector)
            found = (source for source in found if _series_key(source, plan.group_tags) in kept)
        series: list[FieldSource] = []
        for source in found:
            series.append(source)
            if len(series) > costs.SERIES_MAX:
                costs.check_series(len(series) + sum(1 for _ in found))
        self._context.memory.add(sum(map(size_of, series)))
        return series

    def _limited_groups(self, plan: Plan, selector: Selector) -> set[tuple[str, str]]:
        """Return the (measurement, group key) pairs that SLIMIT and SOFFSET keep.

        As in InfluxDB, it also counts groups without the fields or without readings in the range, and ignores ORDER BY.
        """
        offset = plan.statement.series_offset
        end = offset + (plan.statement.series_limit or 0)
        keys: dict[str, set[str]] = {}
        for each in (selector, replace(selector, fields=None)):
            for source in self._catalog.sources(each):
                measurement, key = _series_key(source, plan.group_tags)
                if key not in (known := keys.setdefault(measurement, set())):
                    self._context.memory.add(_NODE_BYTES + len(key))
                    known.add(key)
                    if len(known) > 2 * min(end, costs.SERIES_MAX):
                        keys[measurement] = set(sorted(known)[:end])
                        costs.check_series(len(keys[measurement]))
        return {(name, key) for name, known in keys.items() for key in sorted(known)[offset:end]}


def tags_among_arguments(expression: Expression) -> list[Name]:
    """Return the tags among the arguments of a call of `top` or `bottom`. Other expressions have none."""
    if not isinstance(expression, Call) or isinstance(FUNCTIONS[expression.name], Math):
        return []
    return [each for each in expression.arguments[1:] if isinstance(each, Name)]


def _series_key(source: FieldSource, tags: tuple[str, ...]) -> tuple[str, str]:
    """Return the measurement, and the text by which InfluxDB sorts groups for SLIMIT."""
    values = {tag: value for tag in tags if (value := source.tag(tag))}
    return source.measurement, "|".join((*values, *values.values()))


def _selects(statement: Select) -> Iterator[Select]:
    """Yield a statement and all its subqueries."""
    yield statement
    for source in statement.sources:
        if isinstance(source, Select):
            yield from _selects(source)


def on_tags(condition: Expression) -> Expression:
    """Return a parsed condition with each name resolved as a tag, unless it is cast to a field."""
    return _bound(condition, _Schema())


def _comparisons(statement: Select) -> Iterator[TagCondition]:
    """Yield each comparison in a statement's WHERE that could be a condition on a tag."""
    for node in () if statement.condition is None else walk(on_tags(statement.condition)):
        if isinstance(node, TagCondition):
            yield node


def _looks_back(statement: Select) -> bool:
    """Return whether a statement has a transform, such as derivative, which may read beyond its range of time."""
    nodes = (node for item in statement.items for node in walk(item.expression))
    return any(isinstance(node, Call) and isinstance(FUNCTIONS[node.name], Transform) for node in nodes)


def _measurements(statement: Select) -> list[tuple[str | Pattern, Bucket]]:
    names = [source for source in statement.sources if not isinstance(source, Select)]
    return list(zip(names, statement.buckets or [Bucket()] * len(names), strict=True))


def buckets_of(statement: Select) -> set[Bucket]:
    """Return the buckets that a statement and its subqueries read, as they name them."""
    return {bucket for select in _selects(statement) for _, bucket in _measurements(select)}


def shape_of(statement: Select) -> Hashable:
    """Return the parts of a statement that choose its series. They stay the same when a dashboard refreshes."""
    return tuple((select.items, select.condition, *_measurements(select)) for select in _selects(statement))


def _names(expressions: list[Expression], condition: Expression | None) -> Iterator[Name]:
    for expression in expressions if condition is None else [*expressions, condition]:
        yield from (node for node in walk(expression) if isinstance(node, Name))


def _bound(expression: Expression, schema: _Schema) -> Expression:
    """Return the expression with each name resolved to a typed field or a tag of `schema`.

    Comparisons of a tag with a text or a pattern become TagConditions.
    """
    match expression:
        case Name(text, role, is_cast=False):
            if role == "field" or (not role and text in schema.fields):
                return Name(text, "field", schema.fields.get(text, Type.NONE))
            return Name(text, "tag", Type.TEXT if role or text in schema.tags else Type.NONE)
        case Call(name, arguments):
            return Call(name, tuple(_bound(each, schema) for each in arguments))
        case Operation(operands, operators):
            bound = tuple(_bound(each, schema) for each in operands)
            if operators[0] in {"=", "!="} and any(_has_booleans_as_numbers(each, schema) for each in bound):
                bound = tuple(map(_boolean_as_number, bound))
            return _as_tag_condition(Operation(bound, operators))
        case _:
            return expression


def _has_booleans_as_numbers(operand: Expression, schema: _Schema) -> bool:
    """Return whether this is a field with both booleans and numbers, whose booleans are then 1 and 0."""
    if not isinstance(operand, Name) or operand.is_cast:
        return False
    return operand.type >= Type.INTEGER and operand.text in schema.with_booleans


def _boolean_as_number(operand: Expression) -> Expression:
    if isinstance(operand, Constant) and operand.type is Type.BOOLEAN:
        return Constant(Type.INTEGER, int(operand.value))
    return operand


def _as_tag_condition(operation: Operation) -> Expression:
    if operation.operators[0] not in {"=", "!=", "=~", "!~"}:
        return operation
    operator = cast(Operator, operation.operators[0])
    match operation.operands:
        case (Name(tag, "tag"), Pattern() as pattern):
            return TagCondition(tag, operator, pattern)
        case (Name(tag, "tag"), Constant(_, str(text))) | (Constant(_, str(text)), Name(tag, "tag")):
            return TagCondition(tag, operator, text)
        case _:
            return operation


def _split(condition: Expression | None) -> tuple[Condition | None, Expression | None]:
    """Split a condition into the part on tags, which selects series, and the rest, which is tested on rows.

    None stands for a part that is always true.
    """
    if isinstance(condition, TagCondition):
        return condition, None
    if not isinstance(condition, Operation) or condition.operators[0] not in {"AND", "OR"}:
        return None, condition
    parts = [_split(each) for each in condition.operands]
    of_tags = tuple(each for each, _ in parts if each is not None)
    of_rows = tuple(each for _, each in parts if each is not None)
    if condition.operators[0] == "OR":
        return AnyOf(of_tags) if len(of_tags) == len(parts) else None, condition if of_rows else None
    return (
        AllOf(of_tags) if len(of_tags) > 1 else next(iter(of_tags), None),
        Operation(of_rows, ("AND",) * (len(of_rows) - 1)) if len(of_rows) > 1 else next(iter(of_rows), None),
    )
