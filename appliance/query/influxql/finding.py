"""Finds the series that a statement is about."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from typing import Final, TypeVar

from appliance.limits import NAME_BYTES_MAX
from appliance.model import ValueType
from appliance.names.from_tags import metric_name, sensor_name
from appliance.node.budget import Budget
from appliance.node.interfaces import IsVisible
from appliance.node.reads.scan import capture
from appliance.query.influxql.costs import Context
from appliance.query.influxql.matching import tags_test, text_test
from appliance.query.influxql.series_tags import measurement_and_field, metric_of, tags_of
from appliance.query.influxql.statements import Condition, Pattern
from appliance.state import SeriesInfo

Result = TypeVar("Result")

LISTED_BYTES: Final = 300
"""The memory of a series in a list."""


@dataclass(frozen=True, slots=True)
class Source:
    """One stored series, with InfluxDB's names for it."""

    measurement: str
    field: str
    tags: dict[str, str]
    sensor: str
    metric: str
    value_type: ValueType


async def find_sources(
    context: Context,
    collect: Callable[[Iterator[Source]], Result],
    measurement: str | Pattern | None,
    condition: Condition | None = None,
    fields: frozenset[str] | None = None,
) -> Result:
    """Give `collect` the series with readings, in order of (sensor, metric), in another thread. None means all.

    If no metric belongs to the measurement, it is a sensor's name, and the fields are its metrics. Raises
    StatementError, NotApplied.
    """
    budget = context.budget
    choice = await budget.in_thread(lambda: _Choice(measurement, condition, fields, budget))
    with await context.node.reserve_listing("", "") as reservation, budget.reservation() as memory:
        found = context.node.state.begin_series("", "", choice.prefilter(context.is_visible))
        await capture(found)
        reservation.keep(found.taken_count)
        memory.add(found.taken_count * LISTED_BYTES)
        return await budget.in_thread(lambda: collect(choice.sources(budget.checked(found.results()))))


class _Choice:
    """The series of a list that a statement selects."""

    def __init__(
        self,
        measurement: str | Pattern | None,
        condition: Condition | None,
        fields: frozenset[str] | None,
        budget: Budget,
    ) -> None:
        self._name = measurement if isinstance(measurement, str) else None
        self._sensor = None if self._name is None else sensor_name(self._name)
        self._fields = fields
        self._is_measurement = text_test(measurement, budget)
        self._has_tags = tags_test(condition, budget)
        self._field_by_metric: dict[str, str] = {}
        self._own_field_by_metric: dict[str, str] = {}
        """The fields of a statement whose measurement is a sensor's name."""
        if self._name is not None:
            for field in budget.checked(fields or ()):
                self._field_by_metric |= dict.fromkeys(_spellings(metric_of(self._name, field)), field)
                self._own_field_by_metric |= dict.fromkeys(_spellings(field), field)

    def prefilter(self, is_visible: IsVisible | None) -> IsVisible | None:
        """Return a quick test that keeps most series out of the list. None: all are needed."""
        if self._name is None:
            return is_visible
        is_wanted = self._has_name if self._fields is None else self._has_field
        if is_visible is None:
            return is_wanted
        return lambda sensor, metric: is_wanted(sensor, metric) and is_visible(sensor, metric)

    def _has_name(self, sensor: str, metric: str) -> bool:
        return sensor == self._sensor or measurement_and_field(metric)[0] == self._name

    def _has_field(self, sensor: str, metric: str) -> bool:
        return metric in self._field_by_metric or (
            sensor == self._sensor and metric in self._own_field_by_metric
        )

    def sources(self, listed: Iterable[SeriesInfo]) -> Iterator[Source]:
        """Yield the sources among series that are in order of their sensors."""
        names: dict[str, tuple[str, str] | None] = {}
        tagged_sensor: str | None = None
        tags: dict[str, str] | None = None
        is_any_found = False
        of_sensor: list[Source] = []
        for series in listed:
            sensor, metric = series.sensor, series.metric
            if series.value_type is None:
                continue
            if metric not in names:
                names[metric] = self._names_of(metric)
            named = names[metric]
            if named is None and sensor != self._sensor:
                continue
            if sensor != tagged_sensor:
                tagged_sensor, known = sensor, tags_of(sensor)
                tags = known if self._has_tags(known) else None
            if tags is None:
                continue
            if named is not None:
                is_any_found = True
                yield Source(*named, tags, sensor, metric, series.value_type)
            elif self._name is not None:
                field = metric if self._fields is None else self._own_field_by_metric.get(metric)
                if field is not None:
                    of_sensor.append(Source(self._name, field, tags, sensor, metric, series.value_type))
        if not is_any_found:
            yield from of_sensor

    def _names_of(self, metric: str) -> tuple[str, str] | None:
        """Return the measurement and field of a metric, or None if the statement does not select it."""
        if self._name is not None and self._fields is not None:
            field = self._field_by_metric.get(metric)
            return None if field is None else (self._name, field)
        measurement, field = measurement_and_field(metric)
        is_meant = self._is_measurement(measurement) and (self._fields is None or field in self._fields)
        return (measurement, field) if is_meant else None


def _spellings(metric: str) -> tuple[str, ...]:
    """Return a metric's possible names: unchanged if written by gRPC, escaped and shortened if by line protocol."""
    return (metric, metric_name(metric)) if len(metric) <= NAME_BYTES_MAX else (metric_name(metric),)
