"""The search for the sources that a selector means. DESIGN.md has the rules. Any one thread at a time."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from functools import cache, partial
from typing import Final, NamedTuple

from msgspec.structs import replace

from appliance.limits import NAME_BYTES_MAX
from appliance.names.buckets import without_prefix
from appliance.names.from_tags import SENSOR_TAGS, metric_name, sensor_name
from appliance.names.origins import FieldType
from appliance.names.to_tags import measurement_and_field, metric_of, split_sensor
from appliance.tsdb.encoding.kinds import VALUE_TYPES
from appliance.tsdb.encoding.series_keys import names_of
from appliance.tsdb.index import terms
from appliance.tsdb.index.candidates import Candidates, Parts, size_of
from appliance.tsdb.index.entities import NewestTags
from appliance.tsdb.index.forms import SeriesForm
from appliance.tsdb.index.implied import ComparedNames
from appliance.tsdb.index.shapes import Shapes
from appliance.tsdb.index.sources import FieldSource, MatchOf, TagKeepsChanging, implied_value, tags_test
from appliance.tsdb.index.tag_index import IndexView
from appliance.tsdb.selector import IsVisible, Match, Pattern, Selector, comparisons_of

ROWS_PER_CHECK: Final = 16
"""The rows that are tested between two calls of `check`, which would cost too much for each."""

SCHEMA_BYTES: Final = 550
NAME_BYTES: Final = 300
"""The memory of a schema, and of each of its fields and tags, besides their letters."""

_EVERY_NAME: Final = Match(lambda _: True)


class Schema(NamedTuple):
    """The fields of a measurement with their types, and the keys of its tags. Implied tags are not among them."""

    fields: dict[str, set[FieldType]]
    tag_keys: set[str]


class Search:
    """The searches of one question, within the scope of one token.

    match_of: compiles a pattern. check: called between steps; it raises to end the search.
    """

    def __init__(
        self,
        view: IndexView,
        is_visible: IsVisible | None,
        match_of: MatchOf,
        check: Callable[[], None],
    ) -> None:
        self.view = view
        self.match_of = cache(match_of)
        self.check = check
        self.shapes = Shapes(view, is_visible, check)
        self.candidates = Candidates(view, self.match_of, check)
        self.compared = ComparedNames(self.match_of)
        """The names in the conditions of all selectors. A question adds those that it compares elsewhere."""

        self.visible = partial(_visible, view, check)
        """No method, because a cycle through `newest` would keep the view's columns after the question has ended."""

        self.newest = NewestTags(view.entities, view.series, partial(self.visible, test=is_visible))
        self._written_keys: dict[str | Pattern | None, set[str]] = {}

    def has_written_tag(self, measurement: str | Pattern | None, key: str) -> bool:
        """Return whether a line has really written `key`, one of SENSOR_TAGS, in a measurement that matches."""
        if measurement not in self._written_keys:
            test, literals, _ = _EVERY_NAME if measurement is None else self.match_of(measurement)
            self._written_keys[measurement] = {
                each
                for wanted in ([terms.EVERY_TERM] if literals is None else map(terms.shape_range, literals))
                for _, form in self.shapes.examples(self.view.written, wanted)
                for each in SENSOR_TAGS
                if each in form.tags and test(form.measurement)
            }
        return key in self._written_keys[measurement]

    def plan(self, selector: Selector, *, falls_back: bool = True) -> Plan:
        """Return a plan for a selector, from which its sources can be read.

        falls_back: whether a measurement that no line has written finds series by their former forms.
        """
        return Plan(self, selector, falls_back=falls_back)

    def schemas(
        self,
        measurement: str | Pattern | None,
        names: Iterable[str] = (),
        reserve: Callable[[int], None] = lambda _: None,
        times: range | None = None,
    ) -> dict[str, Schema]:
        """Return the fields, types and tag keys of each measurement that matches.

        names: the fields and tags that the query uses. They find the fields that only a former form has. reserve: gets
        the bytes by which the result grows. times: leaves out the fields and types of series that end before it, or
        begin after it.
        """
        schemas: dict[str, Schema] = {}
        present: dict[str, dict[str, set[FieldType]]] = {}

        def add(selector: Selector) -> None:
            for source in self.plan(selector).examples(times):
                if source.measurement not in schemas:
                    reserve(SCHEMA_BYTES + len(source.measurement))
                    schemas[source.measurement] = Schema({}, set())
                fields, keys = schemas[source.measurement]
                if source.field not in fields:
                    reserve(NAME_BYTES + len(source.field))
                fields.setdefault(source.field, set()).add(source.field_type)
                if times is None or self.view.series.overlaps(source.row, times):
                    of_measurement = present.setdefault(source.measurement, {})
                    of_measurement.setdefault(source.field, set()).add(source.field_type)
                if new_keys := source.tags.keys() - keys:
                    reserve(sum(NAME_BYTES + len(key) for key in new_keys))
                    keys |= new_keys

        used = frozenset(names)
        selector = Selector(measurement, tag_keys=used.intersection(SENSOR_TAGS))
        add(selector)
        if isinstance(measurement, str) and measurement in schemas:
            used = used.difference(*schemas[measurement])
        if used:
            add(replace(selector, fields=used))

        def present_types(name: str, fields: dict[str, set[FieldType]]) -> dict[str, set[FieldType]]:
            # A field of numbers stays one while its sensor only says `unavailable`.
            return {
                field: fields[field] if types == {FieldType.STRING} else types
                for field, types in present.get(name, {}).items()
            }

        return {name: Schema(present_types(name, fields), keys) for name, (fields, keys) in schemas.items()}


class Plan:
    """One selector, with the tests that follow from it."""

    def __init__(self, search: Search, selector: Selector, *, falls_back: bool) -> None:
        self._search = search
        self._series = search.view.series
        search.compared.add(comparisons_of(selector.condition))
        self._selector = selector
        self._falls_back = falls_back
        measurement, self._fields = selector.measurement, selector.fields
        self._name = measurement if isinstance(measurement, str) else None
        match = _EVERY_NAME if measurement is None else search.match_of(measurement)
        self._measurements = match.literals
        self._is_measurement = match.test
        self._names_test = replace(
            selector, is_visible=both_visible(search.shapes.is_visible, selector.is_visible)
        ).names_test()
        self._passes = tags_test(selector.condition, search.match_of)
        named = {each.tag for each in comparisons_of(selector.condition)}
        named |= selector.tag_keys - selector.wildcard_keys
        self._names_sensor = any(
            key == "sensor" or search.compared.has_any(key) or not search.has_written_tag(measurement, key)
            for key in named.intersection(SENSOR_TAGS)
        )
        """Whether the question may know series by their sensors. `a b=1` is the same as `b,sensor=a value=1`."""

        self._sensor = None if self._name is None else sensor_name(self._name)
        self._field_by_metric: dict[str, str] = {}
        self._own_field_by_metric: dict[str, str] = {}
        """The fields of a question whose measurement is a sensor's name."""

        if self._name is not None:
            for field in self._fields or ():
                search.check()
                self._field_by_metric |= dict.fromkeys(_spellings(metric_of(self._name, field)), field)
                self._own_field_by_metric |= dict.fromkeys(_spellings(field), field)
        self._is_any_written: bool | None = None
        self._found: tuple[Parts, Parts] | None = None

    @property
    def row_count(self) -> int:
        """The number of candidate rows, which bounds the series that `sources` examines."""
        return sum(map(size_of, self._rows()))

    def require_any_tag(self, keys: Collection[str]) -> None:
        """Narrow the candidates to the series that may have at least one of these tags."""
        by_measurement, by_sensor = self._rows()
        self._found = self._search.candidates.with_any_tag(by_measurement, keys), by_sensor

    def sources(self, *, each_origin: bool = False) -> Iterator[FieldSource]:
        """Yield the series that the selector matches, in the same order on every node. Raises TagKeepsChanging.

        A series is one source for each field, unless `each_origin` asks for all its sets of tags.
        """
        by_measurement, by_sensor = map(self._search.candidates.in_order, self._rows())
        selector = self._selector
        for source in self._sources(
            by_measurement, by_sensor, self._search.newest.forms, each_origin=each_origin
        ):
            for key in source.changing:
                if not each_origin and key in selector.tag_keys:
                    raise TagKeepsChanging(source, key)
            yield source

    def examples_of_tag(self, key: str) -> Iterator[FieldSource]:
        """Yield at least one of `sources` for each measurement and each value of a tag."""
        by_measurement, by_sensor = self._rows()
        is_plain = self._name is not None and self._selector.condition is None and key not in SENSOR_TAGS
        if not is_plain or size_of(by_sensor):
            yield from self.sources(each_origin=True)
            return
        value = ""
        rows = self._search.candidates.one_for_each_value(
            by_measurement, key, lambda term: term == terms.tag_term(key, value)
        )
        for source in self._sources(rows, (), self._search.newest.forms, each_origin=True):
            value = source.tags.get(key, "")
            yield source

    def examples(self, times: range | None = None) -> Iterator[FieldSource]:
        """Yield at least one sample source for each combination of field, type and tag keys that matches.

        If a series of a combination overlaps `times`, such a one is included. The selector must have no condition.
        """
        shapes = self._search.shapes
        view = self._search.view
        ranges = self._ranges() or [terms.EVERY_TERM]
        rows = {
            row
            for postings in (view.written, view.derived, view.former)
            if postings.runs
            for wanted in ranges
            for row, _ in shapes.examples(postings, wanted, times)
        }
        by_sensor = self._search.candidates.in_order(self._of_sensor())
        return self._sources(sorted(rows), by_sensor, self._series.forms, each_origin=True)

    def _rows(self) -> tuple[Parts, Parts]:
        """Return the candidates by measurement, and those of a sensor with the measurement's name."""
        if self._found is None:
            narrowed = self._search.candidates.narrowed
            condition = self._selector.condition
            self._found = narrowed(self._of_measurement(), condition), narrowed(self._of_sensor(), condition)
        return self._found

    def _ranges(self) -> list[range] | None:
        """Return the ranges of shape terms for the selector's measurements and fields, or None if it has a pattern."""
        if self._measurements is None:
            return None
        if not self._fields or len(self._measurements) > 1:
            return list({terms.shape_range(name) for name in self._measurements})
        names = {(name, field) for name in self._measurements for field in self._fields}
        names.update(map(measurement_and_field, self._field_by_metric))
        return list({terms.shape_range(*each) for each in names})

    def _of_measurement(self) -> Parts:
        view = self._search.view
        all_postings = [view.written, view.derived]
        if view.former.runs and any(map(self._takes_former, self._fields or [None])):
            all_postings.append(view.former)
        if self._selector.measurement is None and self._fields is None:
            ranges: list[range] | None = [terms.EVERY_TERM]
        else:
            ranges = self._ranges()
        if ranges is not None:
            return [part for postings in all_postings for part in postings.rows_in(ranges)]
        shapes = self._search.shapes
        return [part for postings in all_postings for part in shapes.rows_where(postings, self._is_meant)]

    def _of_sensor(self) -> Parts:
        if self._sensor is None:
            return []
        key = terms.LEADING if split_sensor(self._sensor)[0] == self._sensor else terms.SENSOR
        return self._search.view.tags.rows_in([terms.tag_range(key, self._sensor)])

    def _is_meant(self, form: SeriesForm) -> bool:
        return (self._fields is None or form.field in self._fields) and self._is_measurement(form.measurement)

    def _takes_former(self, field: str | None) -> bool:
        """Return whether this field's series with origins are also found by their sensor and metric."""
        if self._names_sensor or not self._falls_back:
            return self._names_sensor
        shapes = self._search.shapes
        if self._name is not None:
            return not shapes.is_written(self._name, None if self._fields is None else field)
        if self._is_any_written is None:
            written = self._search.view.written
            self._is_any_written = any(
                self._is_meant(form)
                for wanted in self._ranges() or [terms.EVERY_TERM]
                for _, form in shapes.examples(written, wanted)
            )
        return not self._is_any_written

    def _sources(
        self,
        rows: Iterable[int],
        of_sensor: Sequence[int],
        forms_of: Callable[[int], list[SeriesForm]],
        *,
        each_origin: bool,
    ) -> Iterator[FieldSource]:
        """Check the candidate rows against the selector, and yield their sources.

        of_sensor: the series of a sensor named like the measurement. They count only if no metric stands for it.
        """
        series = self._series
        is_sensor_needed = bool(of_sensor)
        for row in self._search.visible(rows, self._names_test):
            forms = forms_of(row)
            meant = [*filter(self._is_meant, forms)]
            if not meant and forms and (names := self._names_of(names_of(series.keys[row])[1])) is not None:
                meant = self._renamed(row, forms, *names)
            for source in self._passing(row, meant, each_origin=each_origin):
                is_sensor_needed = is_sensor_needed and self._names_of(source.metric) is None
                yield source
        if not is_sensor_needed or self._name is None:
            return
        for row in self._search.visible(of_sensor, self._names_test):
            sensor, metric = names_of(series.keys[row])
            field = metric if self._fields is None else self._own_field_by_metric.get(metric)
            is_named = self._sensor in (sensor, without_prefix(series.prefixes, sensor))
            if not is_named or field is None or self._names_of(metric) is not None:
                continue
            if (forms := forms_of(row)) and not any(map(self._is_meant, forms)):
                yield from self._passing(row, self._renamed(row, forms, self._name, field), each_origin=False)

    def _is_hidden(self, measurement: str, key: str, _value: str) -> bool:
        """Return whether an implied tag is suppressed: a field has the same name, or only a wildcard has named it."""
        return key in self._selector.wildcard_keys or self._search.shapes.has_field(measurement, key)

    def _is_hidden_in_written(self, measurement: str, key: str, value: str) -> bool:
        """Return whether an implied tag is suppressed for a series that line protocol wrote.

        It is if a field has the same name, or only a wildcard has named it. If other lines really have the tag, it
        is also suppressed unless the query compares it with this value.
        """
        search = self._search
        return self._is_hidden(measurement, key, value) or (
            search.has_written_tag(self._selector.measurement, key) and not search.compared.has(key, value)
        )

    def _is_hidden_in_separated(self, measurement: str, key: str, value: str) -> bool:
        """As `_is_hidden_in_written`, but a separated database shows no host that its lines lack."""
        is_unasked = key != "sensor" and key in SENSOR_TAGS and not self._search.compared.has(key, value)
        return is_unasked or self._is_hidden_in_written(measurement, key, value)

    def _value_in_separated(self, sensor: str, key: str) -> str:
        bare = without_prefix(self._series.prefixes, sensor)
        return self._search.compared.spelling(key, implied_value(sensor, key), implied_value(bare, key))

    def _use_unprefixed_tags(self, source: FieldSource, form: SeriesForm) -> None:
        """Let a source of a separated database take its implied tags from the name behind the prefix."""
        source.value_in_name = self._value_in_separated
        if not (form.is_derived or form.is_renamed):
            source.is_hidden = self._is_hidden_in_separated
            return
        leading, _ = split_sensor(source.sensor)
        for key in SENSOR_TAGS:
            if form.tags.get(key) == leading:
                tags = source.tags | {key: self._value_in_separated(source.sensor, key)}
                source.tags = {one: value for one, value in tags.items() if value}

    def _names_of(self, metric: str) -> tuple[str, str] | None:
        """Return the measurement and field for which a metric stands, or None if the selector excludes them."""
        if self._name is not None and self._fields is not None:
            field = self._field_by_metric.get(metric)
            return None if field is None else (self._name, field)
        measurement, field = measurement_and_field(metric)
        is_meant = (self._fields is None or field in self._fields) and self._is_measurement(measurement)
        return (measurement, field) if is_meant else None

    def _renamed(self, row: int, forms: list[SeriesForm], measurement: str, field: str) -> list[SeriesForm]:
        if self._series.is_written(row) and not self._takes_former(field):
            return []
        return [self._series.renamed(row, forms, measurement, field)]

    def _passing(self, row: int, forms: list[SeriesForm], *, each_origin: bool) -> list[FieldSource]:
        series = self._series
        value_type = VALUE_TYPES.get(series.kind(row))
        if value_type is None:
            return []
        sources: list[FieldSource] = []
        for form in forms:
            source = FieldSource(
                row,
                series.refs[row],
                series.keys[row],
                value_type,
                form.measurement,
                form.field,
                form.field_type,
                form.tags,
                form.changing,
                form.is_derived,
                form.has_name_tags,
                self._is_hidden if form.is_derived or form.is_renamed else self._is_hidden_in_written,
            )
            if series.prefixes and source.sensor.startswith(series.prefixes):
                self._use_unprefixed_tags(source, form)
            if len(forms) > 1 and not each_origin:
                names = form.measurement, form.field
                if any((other.measurement, other.field) == names for other in sources):
                    continue
                alike = [other for other in forms if (other.measurement, other.field) == names]
                source.field_type = series.common_type(row, alike)
            if self._passes(source):
                sources.append(source)
        return sources


def both_visible(one: IsVisible | None, other: IsVisible | None) -> IsVisible | None:
    if one is None or other is None:
        return one or other
    return lambda sensor, metric: one(sensor, metric) and other(sensor, metric)


def _spellings(metric: str) -> tuple[str, ...]:
    """Return a metric's possible names: unchanged if written by gRPC, escaped and shortened if by line protocol."""
    return (metric, metric_name(metric)) if len(metric) <= NAME_BYTES_MAX else (metric_name(metric),)


def _visible(
    view: IndexView, check: Callable[[], None], rows: Iterable[int], test: Callable[[str, str], object] | None
) -> Iterator[int]:
    """Yield the rows whose sensor and metric pass a test."""
    keys = view.series.keys
    for count, row in enumerate(rows):
        if not count % ROWS_PER_CHECK:
            check()
        if test is None or test(*names_of(keys[row])):
            yield row
