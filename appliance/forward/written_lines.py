"""Formats readings as the line protocol that originally wrote them: with their measurement, tags, field and type.

Invariant: a value is never changed to fit the type of its field, and text never arrives as a number.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import lru_cache
from typing import Final

from appliance.forward.lines import PREFIX_CACHE_SIZE, Dialect, LineFormat, Unfit
from appliance.names.from_tags import series_name
from appliance.names.origins import PREFIX_TAG, FieldType, Origin, with_site_tags
from appliance.names.roll_ups import rolled_from
from appliance.names.spelling import composed
from appliance.names.suffixes import with_suffix
from appliance.names.twins import split_twin
from appliance.util.shell import shell_word
from raftberry.v1 import reading_pb2

_KEPT_CHARACTERS: Final = 20
"""So many characters follow even the longest prefix in a name that was shortened."""

_INTEGER_END: Final = 1 << 63
_UNSIGNED_END: Final = 1 << 64


class WrittenLineFormat(LineFormat):
    """Writes a line for each origin of a reading's series. A series without one gets the lines of LineFormat."""

    is_as_written = True

    def __init__(
        self,
        tags: Mapping[str, str],
        find_dialect: Callable[[], Dialect],
        origins_of: Callable[[reading_pb2.Readings], tuple[Origin, ...]],
        *,
        say: Callable[[str], None],
        sensors: str = "*",
        untagged: frozenset[str] = frozenset(),
    ) -> None:
        """`sensors` is the glob of those that are forwarded. The prefixes in `untagged` get no PREFIX_TAG."""
        super().__init__(tags, find_dialect)
        self._origins_of = origins_of
        self._say = say
        self._prefixes = lru_cache(PREFIX_CACHE_SIZE)(self._origin_prefixes)
        self._sensors = composed(sensors)
        self._untagged = untagged
        self._apart = lru_cache(PREFIX_CACHE_SIZE)(self._origins_apart)
        self._reported: set[str] = set()

    def forget_dialect(self) -> None:
        super().forget_dialect()
        self._prefixes.cache_clear()
        self._apart.cache_clear()

    def _number_lines(
        self, readings: reading_pb2.Readings, values: list[float], times: list[int]
    ) -> list[str]:
        prefixes = self._written_prefixes(readings)
        if not prefixes:
            return super()._number_lines(readings, values, times)
        if readings.int_value and self._dialect() is Dialect.VICTORIAMETRICS:
            # It holds only floats, whatever the type of a field.
            self.left_out[Unfit.ROUNDED] += sum(
                float(value) != value and all(_typed(value, kind) for kind in prefixes.values())
                for value in values
            )
        return [
            f"{prefix}{_typed(value, kind) or self._as_float(value)} {time}\n"
            for prefix, kind in prefixes.items()
            for value, time in zip(values, times, strict=True)
        ]

    def _text_prefixes(self, readings: reading_pb2.Readings) -> list[str]:
        return list(self._written_prefixes(readings)) or super()._text_prefixes(readings)

    def _written_prefixes(self, readings: reading_pb2.Readings) -> dict[str, FieldType]:
        """Return a line prefix for each measurement and tag set that has written to a series."""
        origins = self._apart(readings.sensor, self._origins_of(readings)) or self._roll_up_origins(readings)
        prefixes = self._prefixes(origins)
        if len(prefixes) > 1:
            self._say_once("a series with several origins is sent with each of them", readings)
        has_same_tag = any(name in dict(origin.tags) for name, _ in self._tags for origin in origins)
        if has_same_tag and self._dialect() is not Dialect.RAFTBERRY:
            self._say_once("a tag that was written is sent in place of a --tag of the same name", readings)
        return prefixes

    def _roll_up_origins(self, readings: reading_pb2.Readings) -> tuple[Origin, ...]:
        """Return the origins that make a roll-up that of its source at another Raftberry."""
        source, width = rolled_from(readings.metric)
        if width is None or self._dialect() is not Dialect.RAFTBERRY:
            return ()
        ending = readings.metric.removeprefix(source)
        of_source = self._origins_of(reading_pb2.Readings(sensor=readings.sensor, metric=source))
        origins = []
        for origin in self._apart(readings.sensor, of_source):
            measurement, tags, field, _ = origin
            sent = self._sent_tags(origin)
            sensor, metric = series_name(measurement, sent, field)
            if series_name(measurement, sent, field + ending) == (sensor, metric + ending):
                origins.append(Origin(measurement, tags, field + ending, FieldType.FLOAT))
            else:
                origins.append(Origin(measurement + ending, tags, field, FieldType.FLOAT))
        return tuple(origins)

    def _sent_tags(self, origin: Origin) -> dict[str, str]:
        """Return the tags of a line. Another Raftberry finds a site's readings by its tags, so there these win."""
        own, site = dict(origin.tags), dict(self._tags)
        if own.keys() & site.keys() and self._dialect() is Dialect.RAFTBERRY:
            return with_site_tags(own, site)
        return site | own

    def _origins_apart(self, sensor: str, origins: tuple[Origin, ...]) -> tuple[Origin, ...]:
        """Tag the origins of a separated database, unless it is forwarded by itself."""
        prefixes = [database_prefix(sensor, origin) for origin in origins]
        prefix = max(prefixes, key=len, default="")
        writer = split_twin(sensor)[1]
        by_itself = with_suffix("*", writer) if writer else f"{prefix}*"
        if self._sensors.startswith(prefix) or self._sensors == by_itself:
            return origins
        if prefix in self._untagged:
            if prefix not in self._reported:
                self._reported.add(prefix)
                self._say(
                    f"the lines of {prefix}* are forwarded without the tag {PREFIX_TAG}; if another database "
                    "begins to write equal lines, restart this command with --from"
                )
            return origins
        if prefix not in self._reported:
            self._reported.add(prefix)
            self._say(
                f"the lines of a separate database get the tag {PREFIX_TAG}={prefix}; to send them unchanged to a "
                f"database of their own, forward them with --sensor {shell_word(by_itself)}"
            )
        tagged = tuple(
            Origin(measurement, (*tags, (PREFIX_TAG, prefix + dict(tags).get(PREFIX_TAG, ""))), field, kind)
            for measurement, tags, field, kind in origins
        )
        # Raftberry does not name Home Assistant's series by further tags. The default form keeps them apart there.
        if _sensor_of(tagged[0]) == _sensor_of(origins[0]) and self._dialect() is Dialect.RAFTBERRY:
            return ()
        return tagged

    def _origin_prefixes(self, origins: tuple[Origin, ...]) -> dict[str, FieldType]:
        """Map the line prefix of each origin to its field type.

        A field written with two types is sent once, as a float.
        """
        prefixes: dict[str, FieldType] = {}
        for origin in origins:
            tags = sorted(self._sent_tags(origin).items())
            prefix = self._line_prefix(origin.measurement, tags, origin.field)
            # Only a float holds the values of both types.
            prefixes[prefix] = FieldType.FLOAT if prefix in prefixes else origin.field_type
        return prefixes

    def _say_once(self, text: str, readings: reading_pb2.Readings) -> None:
        if text not in self._reported:
            self._reported.add(text)
            self._say(f"{text}: first {readings.sensor}/{readings.metric}")


def _sensor_of(origin: Origin) -> str:
    return composed(series_name(origin.measurement, dict(origin.tags), origin.field)[0])


def database_prefix(sensor: str, origin: Origin) -> str:
    """Return what stands before the name that a line gives. Unlike the settings, that outlasts `database share`.

    A twin counts as a series of a separated database.
    """
    original, writer = split_twin(sensor)
    if writer and _sensor_of(origin) != composed(sensor):
        return f"{writer}/{database_prefix(original, origin)}"
    sensor, bare = composed(sensor), _sensor_of(origin)
    if sensor.endswith(bare):
        return sensor.removesuffix(bare)
    return sensor[: max(sensor.find(bare[:_KEPT_CHARACTERS]), 0)]


def _typed(value: float, kind: FieldType) -> str:
    """Format a number as a line protocol value of the field's type. Return "" if it must go as a float."""
    if kind is FieldType.FLOAT or value != int(value):
        return ""
    if kind is FieldType.INTEGER and -_INTEGER_END <= value <= _INTEGER_END:
        # The highest integers become 2^63 in a series of floats.
        return f"{min(int(value), _INTEGER_END - 1)}i"
    if kind is FieldType.UNSIGNED and 0 <= value <= _UNSIGNED_END:
        return f"{min(int(value), _UNSIGNED_END - 1)}u"
    if kind is FieldType.BOOLEAN and value in (0, 1):
        return "true" if value else "false"
    return ""
