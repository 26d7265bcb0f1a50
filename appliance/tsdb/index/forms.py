"""The forms of a series: the measurements, fields and tags under which a question finds it.

Each origin is a *written* form. A series without origins has one *derived* form, from its names. A series with origins
keeps that form as its *former* one, since dashboards may know it by that. Any thread.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final, NamedTuple

from msgspec import Struct
from msgspec.structs import replace

from appliance.names.buckets import without_prefix
from appliance.names.from_tags import SENSOR_TAGS
from appliance.names.origin_sets import is_plain, unpack
from appliance.names.origins import FIELD_TYPES, FieldType, texts_of
from appliance.names.to_tags import measurement_and_field, shown_tags_of, split_sensor
from appliance.tsdb.encoding.kinds import FLOAT_KIND, INTEGER_KIND, TEXT_KIND
from appliance.tsdb.encoding.series_keys import SeriesKey, names_of
from appliance.tsdb.index import terms
from appliance.tsdb.series.stats import Extra, SeriesStats

TYPE_OF_KIND: Final = {
    FLOAT_KIND: FieldType.FLOAT,
    INTEGER_KIND: FieldType.INTEGER,
    TEXT_KIND: FieldType.STRING,
}

NAME_TAG: Final = "friendly_name"
"""The tag that only names an entity of Home Assistant. Its new value is true of the earlier readings too."""


class SeriesForm(Struct, gc=False):
    """One form of a series. Its labels are among the tags."""

    measurement: str
    field: str
    field_type: FieldType
    tags: dict[str, str]
    has_name_tags: bool
    """Whether all tags in the sensor's name are implied: no line had tags, or `sensor=NAME` gave the whole name."""

    changing: tuple[str, ...] = ()
    """The tags that had another value for earlier readings. NAME_TAG is among them only if it keeps changing."""

    is_derived: bool = False
    is_renamed: bool = False
    """Whether measurement and field come from the names of the series, and not from one of its own forms."""

    @property
    def is_entity(self) -> bool:
        """Whether the form is that of a line of Home Assistant."""
        return "entity_id" in self.tags and "domain" in self.tags and not self.is_derived

    @property
    def term(self) -> int:
        return terms.shape_term(self.measurement, self.field, self.field_type, self.tags)


class SeriesRows(NamedTuple):
    """The columns that forms are made of.

    They are the live ones. A thread that reads them sees each series as it is then, or as it was a moment ago. Rows
    stay valid, because packing makes new columns.
    """

    keys: list[SeriesKey]
    origins: list[bytes]
    extras: list[Extra]
    refs: memoryview
    kinds: memoryview
    first_times: memoryview
    last_times: memoryview
    last_bits: memoryview
    prefixes: tuple[str, ...]
    """Those of the separated databases."""

    def kind(self, row: int) -> int:
        """Return the kind of a series' readings. Of an emptied series, return the kind that they had."""
        # Read first: a write that wakes the series sets the kind before the value.
        former: int = self.last_bits[row]
        return self.kinds[row] or former

    def forms(self, row: int) -> list[SeriesForm]:
        """Return the written forms of a series, or the derived one. There are none before its first reading."""
        packed = self.origins[row]
        kind = self.kind(row)
        if kind not in TYPE_OF_KIND:
            return []
        labels = self.extras[row].labels
        if packed and is_plain(packed):
            return [with_labels(_written(packed), labels)]
        if packed and (written := self.unlabelled_forms(row)):
            return [with_labels(form, labels) for form in written]
        sensor, metric = names_of(self.keys[row])
        tags = shown_tags_of(sensor)
        tags.update((key, value) for key, value in (labels or {}).items() if value)
        return [
            SeriesForm(
                *measurement_and_field(metric), TYPE_OF_KIND[kind], tags, has_name_tags=True, is_derived=True
            )
        ]

    def unlabelled_forms(self, row: int) -> list[SeriesForm]:
        """Return the written forms of a series, without its labels."""
        if self.kind(row) not in TYPE_OF_KIND:
            return []
        origins = unpack(self.origins[row])
        changing = tuple(
            key for key in origins.changed_tags if key != NAME_TAG or key in origins.changing_tags
        )
        return [_written(origin, changing) for origin in origins.kept]

    def overlaps(self, row: int, times: range) -> bool:
        """Return whether the span from a series' first reading to its last overlaps `times`."""
        return bool(self.first_times[row] < times.stop and self.last_times[row] >= times.start)

    def may_contain(self, rows: Iterable[int], text: str) -> list[int]:
        """Return the rows in which a tag's value may contain `text`.

        It searches keys and origins without decoding them.
        """
        keys, origins, extras, *_ = self
        wanted = text.encode("utf-8", "surrogatepass").partition(b"\n")[0]
        percent_sign = ord("%")
        return [
            row
            for row in rows
            # Escapes, labels and packed sets of origins can hide the text, so such rows always pass.
            if origins[row].find(wanted) >= 0
            or keys[row].find(wanted) >= 0
            or percent_sign in keys[row]
            or extras[row].labels
            or not is_plain(origins[row])
        ]

    def is_written(self, row: int) -> bool:
        """Return whether a series has an origin."""
        packed = self.origins[row]
        return bool(packed) if is_plain(packed) else bool(unpack(packed).kept)

    def former_form(self, row: int, forms: list[SeriesForm]) -> SeriesForm | None:
        """Return the form that follows from a series' sensor and metric, or None if one of `forms` has its names."""
        names = measurement_and_field(names_of(self.keys[row])[1])
        if any((form.measurement, form.field) == names for form in forms):
            return None
        return self.renamed(row, forms, *names) if forms else None

    def renamed(self, row: int, forms: list[SeriesForm], measurement: str, field: str) -> SeriesForm:
        """Return a form with the tags of a series' first form, under another measurement and field."""
        first = forms[0]
        tags = shown_tags_of(names_of(self.keys[row])[0]) | first.tags if first.has_name_tags else first.tags
        field_type = self.common_type(row, forms)
        return SeriesForm(
            measurement,
            field,
            field_type,
            tags,
            first.has_name_tags,
            first.changing,
            first.is_derived,
            is_renamed=True,
        )

    def common_type(self, row: int, forms: list[SeriesForm]) -> FieldType:
        """Return the field type that these forms share.

        If they differ, return the type in which the values are stored.
        """
        first = forms[0].field_type
        return (
            first
            if all(form.field_type is first for form in forms)
            else TYPE_OF_KIND.get(self.kind(row), first)
        )

    def tag_pairs(self, row: int, forms: list[SeriesForm]) -> set[tuple[str, str]]:
        """Return the (key, value) pairs under which the index lists a series: its written and its implied tags."""
        sensor = names_of(self.keys[row])[0]
        pairs: set[tuple[str, str]] = set()
        for form in forms:
            pairs.update(form.tags.items())
            if form.changing:
                pairs.update((key, terms.CHANGING) for key in form.changing)
        has_name_tags = any(form.has_name_tags for form in forms)
        for name in {sensor, without_prefix(self.prefixes, sensor)}:
            leading, name_tags = split_sensor(name)
            if leading:
                pairs.add((terms.LEADING, leading))
            if name != leading:
                pairs.add((terms.SENSOR, name))
            pairs.update(pair for pair in name_tags.items() if has_name_tags or pair[0] in SENSOR_TAGS)
        return pairs


def rows_of(stats: SeriesStats, prefixes: tuple[str, ...]) -> SeriesRows:
    """Return references to the live columns that forms are made of. Loop thread only."""
    return SeriesRows(
        stats.keys,
        stats.origins,
        stats.extras,
        stats.ref,
        stats.kind,
        stats.first_time,
        stats.last_time,
        stats.last_bits,
        prefixes,
    )


def with_labels(form: SeriesForm, labels: Mapping[str, str] | None) -> SeriesForm:
    """Return a form with a series' labels added to its tags.

    A written tag wins over a label, unless it has changed.
    """
    if not labels:
        return form
    tags, changing = form.tags, form.changing
    added = {key: value for key, value in labels.items() if value and (key not in tags or key in changing)}
    return replace(form, tags=tags | added, changing=tuple(key for key in changing if key not in added))


def _written(origin: bytes, changing: tuple[str, ...] = ()) -> SeriesForm:
    texts = iter(texts_of(origin))
    field = next(texts)
    measurement = next(texts)
    tags = dict(zip(texts, texts, strict=False))
    has_name_tags = not tags or (len(tags) == 1 and "sensor" in tags)
    return SeriesForm(measurement, field, FIELD_TYPES[origin[0]], tags, has_name_tags, changing)
