"""The functions of SELECT. A new function is one entry of FUNCTIONS."""

from __future__ import annotations

from collections.abc import Callable
from enum import Enum, auto
from typing import Final

import numpy as np
from msgspec import Struct

from appliance.influxql.engine import aggregates, transforms
from appliance.influxql.engine.aggregates import AggregateContext, Cells
from appliance.influxql.engine.points import Points
from appliance.influxql.engine.values import Numbers, Type


class Argument(Enum):
    """The constant that a function takes after its field. The value describes it in a refusal."""

    NONE = ""
    UNIT = ", and may have a duration such as 1h after it"
    NUMBER = " and a number"
    COUNT = " and a whole number above 1"
    TAGS_AND_COUNT = ", any tags, and a whole number above 0"


class AtStep(Enum):
    """The effect of the step to a new meter on a function's result."""

    FOLLOWS = auto()
    """The result is a value of the meter, or lies between such values."""

    SUMMED = auto()
    IGNORED = auto()
    LEVELLED = auto()
    """The result tells how values changed, so the step counts 0."""

    ACCUMULATED = auto()
    """The result adds up the values as they were shown, and its changes cannot be levelled."""

    MIXED = auto()
    """The step would become part of the result, so the statement is refused."""


class _OfPoints(Struct, frozen=True, kw_only=True):
    """A function of the points of a field."""

    result: Type | None = None
    """The type of the result. None: that of the field."""

    least_type: Type = Type.INTEGER
    """The least type of the fields that `*` stands for. Only a function that takes TEXT sees texts."""

    argument: Argument = Argument.NONE
    default: int | None = 0
    """The argument if the statement gives none. None: the width of the windows, or a second without them."""

    at_step: AtStep = AtStep.FOLLOWS


class Aggregate(_OfPoints, frozen=True):
    """A function with one result, or a few, for each window of each group."""

    reduce: Callable[[Cells], Points]
    merge: Callable[[Cells], Points] | None = None
    """Joins the results of `reduce` for parts of a window. None: `reduce` needs the whole window."""

    finish: Callable[[Points, AggregateContext], Points] | None = None
    needs_order: bool = False
    """Whether the parts that `merge` joins must follow each other in time."""

    statistics: tuple[str, ...] = ()
    """The statistics of the store that equal the result of `reduce`. With them, it goes on with roll-ups."""

    is_selector: bool = False
    """Whether the result is one of the points, so that it has a time, tags and other fields."""

    is_filled: bool = True
    """Whether fill() gives it a row for each window."""

    has_own_times: bool = False
    """Whether its rows keep their times, and do not get those of their windows."""

    stands_alone: bool = False
    """Whether it has several rows in a window, so that no other function may stand beside it."""

    of_each_tag: str = ""
    """The function that chooses a point for each value of the tags among its arguments."""

    of_nothing: int | None = None
    """The result for a window without readings, with fill(null)."""


class Transform(_OfPoints, frozen=True):
    """A function that goes along the readings of a field, or along the results of another function."""

    apply: transforms.Transform
    history: transforms.Transform
    looks_back: bool = True
    """Whether it reads one window more, for its first result."""

    sums_up: bool = False
    """Whether each result depends on all points before it."""


class Math(Struct, frozen=True):
    """A function of the numbers of one row."""

    apply: Callable[..., Numbers]
    argument_count: int = 1
    keeps_type: bool = False


def _round(numbers: Numbers) -> Numbers:
    """Round halves away from zero."""
    if numbers.dtype.kind == "i":
        return numbers
    whole = np.trunc(numbers)
    rounded: Numbers = whole + np.copysign(np.abs(numbers - whole) >= 0.5, numbers)
    return rounded


def _selector(choose: Callable[[Cells], Points], statistic: str, least_type: Type) -> Aggregate:
    return Aggregate(choose, choose, statistics=(statistic,), is_selector=True, least_type=least_type)


def _leaders(choose: Callable[[Cells], Points], of_each_tag: str) -> Aggregate:
    return Aggregate(
        choose,
        choose,
        is_selector=True,
        is_filled=False,
        has_own_times=True,
        stands_alone=True,
        of_each_tag=of_each_tag,
        argument=Argument.TAGS_AND_COUNT,
    )


def _rate(apply: transforms.Transform) -> Transform:
    return Transform(
        apply,
        transforms.history_of_changes,
        result=Type.FLOAT,
        argument=Argument.UNIT,
        default=None,
        at_step=AtStep.LEVELLED,
    )


FUNCTIONS: Final[dict[str, Aggregate | Transform | Math]] = {
    "count": Aggregate(
        aggregates.count,
        aggregates.total,
        statistics=("count",),
        of_nothing=0,
        at_step=AtStep.IGNORED,
        result=Type.INTEGER,
        least_type=Type.TEXT,
    ),
    "sum": Aggregate(aggregates.total, aggregates.total, statistics=("sum",), at_step=AtStep.SUMMED),
    "mean": Aggregate(
        aggregates.total_and_count,
        aggregates.total_and_count,
        aggregates.mean,
        statistics=("sum", "count"),
        result=Type.FLOAT,
    ),
    "spread": Aggregate(
        aggregates.extremes,
        aggregates.extremes,
        aggregates.spread,
        statistics=("max", "min"),
        at_step=AtStep.LEVELLED,
    ),
    "median": Aggregate(aggregates.median, result=Type.FLOAT),
    "mode": Aggregate(aggregates.mode, least_type=Type.TEXT),
    "stddev": Aggregate(
        aggregates.deviations,
        aggregates.deviations,
        aggregates.standard_deviation,
        statistics=("base", "count", "mean_offset", "squares"),
        result=Type.FLOAT,
        at_step=AtStep.MIXED,
    ),
    "distinct": Aggregate(
        aggregates.distinct,
        aggregates.distinct,
        aggregates.by_time_and_value,
        is_filled=False,
        stands_alone=True,
        least_type=Type.TEXT,
    ),
    "integral": Aggregate(
        aggregates.areas,
        aggregates.areas,
        aggregates.integral,
        needs_order=True,
        is_filled=False,
        has_own_times=True,
        result=Type.FLOAT,
        argument=Argument.UNIT,
        default=1_000_000_000,
        at_step=AtStep.ACCUMULATED,
    ),
    "first": _selector(aggregates.first, "first", Type.TEXT),
    "last": _selector(aggregates.last, "last", Type.TEXT),
    "min": _selector(aggregates.minimum, "min", Type.BOOLEAN),
    "max": _selector(aggregates.maximum, "max", Type.BOOLEAN),
    "percentile": Aggregate(aggregates.percentile, is_selector=True, argument=Argument.NUMBER),
    "top": _leaders(aggregates.top, "max"),
    "bottom": _leaders(aggregates.bottom, "min"),
    "derivative": _rate(transforms.derivative),
    "non_negative_derivative": _rate(transforms.non_negative(transforms.derivative)),
    "difference": Transform(transforms.difference, transforms.history_of_changes, at_step=AtStep.LEVELLED),
    "non_negative_difference": Transform(
        transforms.non_negative(transforms.difference), transforms.history_of_changes, at_step=AtStep.LEVELLED
    ),
    "moving_average": Transform(
        transforms.moving_average,
        transforms.history_of_moving_average,
        result=Type.FLOAT,
        argument=Argument.COUNT,
        at_step=AtStep.ACCUMULATED,
    ),
    "cumulative_sum": Transform(
        transforms.cumulative_sum,
        transforms.history_of_cumulative_sum,
        looks_back=False,
        sums_up=True,
        at_step=AtStep.ACCUMULATED,
    ),
    "elapsed": Transform(
        transforms.elapsed,
        transforms.history_of_elapsed,
        result=Type.INTEGER,
        least_type=Type.TEXT,
        argument=Argument.UNIT,
        default=1,
        at_step=AtStep.IGNORED,
    ),
    "abs": Math(np.abs, keeps_type=True),
    "round": Math(_round, keeps_type=True),
    "floor": Math(np.floor, keeps_type=True),
    "ceil": Math(np.ceil, keeps_type=True),
    "sqrt": Math(np.sqrt),
    "pow": Math(np.power, 2),
    "exp": Math(np.exp),
    "ln": Math(np.log),
    "log": Math(lambda numbers, bases: np.log(numbers) / np.log(bases), 2),
    "log2": Math(np.log2),
    "log10": Math(np.log10),
    "sin": Math(np.sin),
    "cos": Math(np.cos),
    "tan": Math(np.tan),
    "asin": Math(np.arcsin),
    "acos": Math(np.arccos),
    "atan": Math(np.arctan),
    "atan2": Math(np.arctan2, 2),
}
