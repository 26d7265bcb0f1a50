"""Finds the series that a statement is about."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from dataclasses import dataclass

from appliance.influxql.matching import tags_test, text_test
from appliance.influxql.port import IsVisible, Node, SeriesSlices
from appliance.influxql.series_tags import measurement_and_field, metric_of, tags_of
from appliance.influxql.statements import Condition, Pattern
from appliance.node.reads.scan import capture
from appliance.series_names import metric_name, sensor_name


@dataclass(frozen=True, slots=True)
class Source:
    """One stored series, with InfluxDB's names for it."""

    measurement: str
    field: str
    tags: dict[str, str]
    sensor: str
    metric: str
    is_integer: bool


async def find_sources(
    node: Node,
    is_visible: IsVisible | None,
    measurement: str | Pattern | None,
    condition: Condition | None = None,
    fields: frozenset[str] | None = None,
) -> list[Source]:
    """Return the series with readings, in order of (sensor, metric). None means all. Raises StatementError.

    If no metric belongs to the measurement, it is a sensor's name, and the fields are its metrics.
    """
    choose = _Choice(measurement, condition, fields)
    is_wanted = choose.prefilter()
    if is_wanted is None:
        is_listed = is_visible
    elif is_visible is None:
        is_listed = is_wanted
    else:
        may_see = is_visible

        def is_listed(sensor: str, metric: str) -> bool:
            return is_wanted(sensor, metric) and may_see(sensor, metric)

    with await node.room_to_list("", "") as share:
        found: SeriesSlices = node.state.begin_series("", "", is_listed)
        await capture(found)
        share.keep(found.taken_count)
        # A statement may have many conditions, and the cluster many series.
        return await asyncio.to_thread(
            lambda: choose.sources((i.sensor, i.metric, i.integer) for i in found.results())
        )


class _Choice:
    """The series of a list that a statement selects."""

    def __init__(
        self, measurement: str | Pattern | None, condition: Condition | None, fields: frozenset[str] | None
    ) -> None:
        self._measurement = measurement
        self._fields = fields
        self._is_measurement = text_test(measurement)
        self._has_tags = tags_test(condition)

    def prefilter(self) -> Callable[[str, str], bool] | None:
        """Return a quick test that keeps most series out of the list. None: all are needed."""
        name = self._measurement
        fields = self._fields
        if not isinstance(name, str):
            return None
        sensor = sensor_name(name)
        if fields is None:
            return lambda listed, metric: listed == sensor or measurement_and_field(metric)[0] == name
        metrics = {metric for field in fields for metric in _spellings(metric_of(name, field))}
        own = {metric for field in fields for metric in _spellings(field)}
        return lambda listed, metric: metric in metrics or (listed == sensor and metric in own)

    def sources(self, listed: Iterable[tuple[str, str, bool | None]]) -> list[Source]:
        """Return the sources among series, given as sensor, metric and whether they hold integers."""
        names: dict[str, tuple[str, str] | None] = {}
        tags: dict[str, dict[str, str] | None] = {}
        found: list[Source] = []
        of_sensor: list[Source] = []
        sensor_wanted = sensor_name(self._measurement) if isinstance(self._measurement, str) else None
        for sensor, metric, is_integer in listed:
            if is_integer is None:
                continue
            if metric not in names:
                names[metric] = self._names_of(metric)
            named = names[metric]
            if named is None and sensor != sensor_wanted:
                continue
            if sensor not in tags:
                known = tags_of(sensor)
                tags[sensor] = known if self._has_tags(known) else None
            own_tags = tags[sensor]
            if own_tags is None:
                continue
            if named is not None:
                found.append(Source(*named, own_tags, sensor, metric, is_integer))
            elif isinstance(self._measurement, str):
                field = self._own_field(metric)
                if field is not None:
                    of_sensor.append(Source(self._measurement, field, own_tags, sensor, metric, is_integer))
        return found or of_sensor

    def _names_of(self, metric: str) -> tuple[str, str] | None:
        """Return the measurement and field of a metric, or None if the statement does not select it."""
        if isinstance(self._measurement, str) and self._fields is not None:
            for field in self._fields:
                if metric in _spellings(metric_of(self._measurement, field)):
                    return self._measurement, field
            return None
        measurement, field = measurement_and_field(metric)
        is_meant = self._is_measurement(measurement) and (self._fields is None or field in self._fields)
        return (measurement, field) if is_meant else None

    def _own_field(self, metric: str) -> str | None:
        """Return the field name of a metric, for a statement whose measurement is a sensor's name."""
        if self._fields is None:
            return metric
        return next((field for field in self._fields if metric in _spellings(field)), None)


def _spellings(metric: str) -> tuple[str, str]:
    """Return a metric's possible names: unchanged if written by gRPC, escaped and shortened if by line protocol."""
    return metric, metric_name(metric)
