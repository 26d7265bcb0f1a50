"""The rows that the SHOW statements find, in no order and with repetitions. Not for the loop.

A row begins with the name of its table, and ends with its columns. What stands between them only orders the rows.
"""

from __future__ import annotations

from array import array
from collections.abc import Iterator
from itertools import chain
from typing import Final

import numpy as np
from msgspec.structs import replace
from numpy.typing import NDArray

from appliance.influxql.lexer import UnfitStatement
from appliance.influxql.matching import pattern_of
from appliance.influxql.statements import (
    KeyChoice,
    ShowFieldKeys,
    ShowMeasurements,
    ShowSeries,
    ShowStored,
    ShowTagKeys,
    ShowTagValues,
)
from appliance.names.from_tags import SENSOR_TAGS
from appliance.tsdb.index.search import Plan, Search
from appliance.tsdb.index.sources import MEASUREMENT_TAG, FieldSource, TagKeepsChanging, tags_test
from appliance.tsdb.selector import AllOf, AnyOf, Condition, Pattern, Selector, TagCondition

Row = tuple[str, ...]

WITH_FIELD_MAX: Final = 1_000
"""The most measurements that may have a field with the name of a tag in WHERE."""

_IN_MEASUREMENT: Final = str.maketrans({",": r"\,", " ": r"\ "})
_IN_TAG: Final = str.maketrans({",": r"\,", " ": r"\ ", "=": r"\="})


class ShowSearch:
    """Searches the index for the rows of one SHOW statement. Its methods raise StatementError, TagKeepsChanging."""

    def __init__(self, search: Search, statement: ShowStored) -> None:
        self._search = search
        self._statement = statement
        self._measurements_by_field: dict[str, set[str]] | None = None
        self._kept_refs: NDArray[np.int64] | None = None

    def refs(self) -> NDArray[np.int64]:
        """Return the refs of the series that the statement's FROM and WHERE match, ascending."""
        return np.unique(array("q", (source.ref for source in self._sources(self._statement.condition))))

    def keep_only(self, refs: NDArray[np.int64]) -> None:
        """Restrict SHOW SERIES to the series with these refs, which must be ascending."""
        self._kept_refs = refs

    def rows(self) -> tuple[Row, Iterator[Row]]:
        """Return the names of the columns, and the rows."""
        statement = self._statement
        match statement:
            case ShowMeasurements():
                return ("name",), (("measurements", name) for name in self._measurements(statement.condition))
            case ShowFieldKeys():
                return ("fieldKey", "fieldType"), (
                    (source.measurement, source.field, source.field_type.name.lower())
                    for source in self._examples()
                )
            case ShowTagKeys():
                condition = statement.condition
                sources = self._examples() if condition is None else self._sources(condition)
                return ("tagKey",), ((source.measurement, key) for source in sources for key in source.tags)
            case ShowTagValues():
                return ("key", "value"), self._tag_values(statement.key)
            case _:
                return ("key",), self._series()

    def _plans(self, condition: Condition | None, tag_keys: frozenset[str] = frozenset()) -> Iterator[Plan]:
        """Yield a search plan for each measurement after FROM, or one for all.

        Only a measurement that is given by name, not by a pattern, also finds series by their former forms.
        """
        if condition is not None and not isinstance(self._statement, ShowMeasurements):
            condition = self._with_fields(condition)
        for measurement in dict.fromkeys(self._statement.measurements or [None]):
            falls_back = isinstance(measurement, str) and not isinstance(self._statement, ShowMeasurements)
            yield self._search.plan(Selector(measurement, None, condition, tag_keys), falls_back=falls_back)

    def _with_fields(self, condition: Condition) -> Condition:
        """Rewrite a condition so that a comparison passes all measurements that have a field of its name.

        InfluxDB does the same.
        """
        if not isinstance(condition, TagCondition):
            return replace(condition, conditions=tuple(map(self._with_fields, condition.conditions)))
        if self._measurements_by_field is None:
            self._measurements_by_field = {}
            for source in self._examples():
                self._measurements_by_field.setdefault(source.field, set()).add(source.measurement)
        measurements = self._measurements_by_field.get(condition.tag)
        if not measurements or condition.is_cast:
            return condition
        if isinstance(self._statement, ShowSeries) and self._statement.time_range_ns is not None:
            raise UnfitStatement(f"{condition.tag[:40]} is a field; SHOW SERIES with time compares tags only")
        if len(measurements) > WITH_FIELD_MAX:
            raise UnfitStatement(
                f"{condition.tag[:40]} is a field of many measurements; write ::tag after a tag"
            )
        self._search.check()
        return AnyOf((TagCondition(MEASUREMENT_TAG, "=~", pattern_of(measurements)), condition))

    def _examples(self) -> Iterator[FieldSource]:
        return (source for plan in self._plans(None) for source in plan.examples())

    def _sources(self, condition: Condition | None) -> Iterator[FieldSource]:
        return (source for plan in self._plans(condition) for source in plan.sources(each_origin=True))

    def _measurements(self, condition: Condition | None) -> set[str]:
        """Return the measurements that pass. As in InfluxDB, each comparison is about a measurement as a whole."""
        if condition is None:
            return {source.measurement for source in self._examples()}
        if not isinstance(condition, TagCondition):
            first, *others = condition.conditions
            found = self._measurements(first)
            for other in others:
                if isinstance(condition, AllOf):
                    found &= self._measurements(other)
                else:
                    found |= self._measurements(other)
            return found
        if condition.tag == MEASUREMENT_TAG:
            passes = tags_test(condition, self._search.match_of)
            return {source.measurement for source in self._examples() if passes(source)}
        if not condition.is_negated:
            return {
                source.measurement
                for source in self._sources(condition)
                if self._has_match(source, condition)
            }
        return self._measurements_without(condition)

    def _has_match(self, source: FieldSource, condition: TagCondition) -> bool:
        """Return whether a series has the condition's tag with a matching value. A missing tag does not match."""
        test = self._search.match_of(condition.value).test
        values = source.tags.get(condition.tag), source.implied_tag(condition.tag)
        return any(value and test(value) for value in values)

    def _measurements_without(self, condition: TagCondition) -> set[str]:
        """Return the measurements that have a tag, but never with the excluded value.

        A measurement also passes if one of its series implies another value.
        """
        key = condition.tag
        self._search.compared.add_others(condition)
        is_excluded = self._search.match_of(condition.value).test
        with_tag, excluded, by_implied = set(), set(), set()
        for source in self._with_tag(key):
            if key in source.changing:
                raise TagKeepsChanging(source, key)
            if key in source.tags:
                with_tag.add(source.measurement)
                if is_excluded(source.tags[key]):
                    excluded.add(source.measurement)
            elif (implied := source.implied_tag(key)) and not is_excluded(implied):
                by_implied.add(source.measurement)
        return (with_tag - excluded) | by_implied

    def _with_tag(self, key: str) -> Iterator[FieldSource]:
        for plan in self._plans(None, frozenset([key])):
            plan.require_any_tag([key])
            yield from plan.sources(each_origin=True)

    def _tag_values(self, choice: KeyChoice) -> Iterator[Row]:
        """Yield the values of the chosen tags. Implied tags are shown only if the statement names them."""
        condition = self._statement.condition
        is_wanted = choice.operator in {"=", "=~"}
        if isinstance(choice.keys, Pattern):
            test, named, _ = self._search.match_of(choice.keys)
        else:
            named = frozenset(choice.keys)
            test = named.__contains__
        if named is not None and is_wanted:
            implied = named.intersection(SENSOR_TAGS)
            for plan in self._plans(condition, named):
                plan.require_any_tag(named)
                sources = plan.examples_of_tag(*named) if len(named) == 1 else plan.sources(each_origin=True)
                for source in sources:
                    for key in named.intersection(source.tags) | implied:
                        if value := source.tag(key):
                            yield source.measurement, key, value
            return
        for source in self._sources(condition):
            yield from (
                (source.measurement, key, value)
                for key, value in source.tags.items()
                if test(key) is is_wanted
            )

    def _series(self) -> Iterator[Row]:
        """Yield a row of SHOW SERIES with InfluxDB's key of each series.

        The rows sort by measurement and tags, but by the whole key if the statement has a time, as InfluxDB's do.
        """
        kept = self._kept_refs
        for source in self._sources(self._statement.condition):
            tags = sorted(source.tags.items())
            key = source.measurement.translate(_IN_MEASUREMENT) + "".join(
                f",{name.translate(_IN_TAG)}={value.translate(_IN_TAG)}" for name, value in tags
            )
            if kept is None:
                yield "", source.measurement, "\0".join(chain.from_iterable(tags)), key
            elif (index := kept.searchsorted(source.ref)) < len(kept) and kept[index] == source.ref:
                yield "", key
