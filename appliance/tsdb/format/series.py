"""The table `series`: the names, kind, unit, labels and origins of each series.

Durable: README.md has the layout, and the tests have golden bytes. Pure functions, called on any thread.
"""

from __future__ import annotations

import struct
from collections.abc import Mapping
from typing import Final, NamedTuple

from appliance.model import ValueType
from appliance.names.origin_sets import check_packed
from appliance.tsdb.encoding.fields import FORMAT, Cursor, decode, encode_text
from appliance.tsdb.encoding.kinds import NO_KIND, VALUE_TYPES, kind_of
from appliance.tsdb.format.ids import decode_id
from appliance.tsdb.series.row import Series

_FORMAT: Final = bytes([FORMAT])
_FORMAT_WITH_ORIGINS: Final = b"\2"
_FORMAT_FROM_MQTT: Final = b"\3"
_SERIES: Final = struct.Struct(">BB")
_COUNT: Final = struct.Struct(">H")


class NamedSeries(NamedTuple):
    """A record of the table `series`. Its attributes have the names of those of Series."""

    series_ref: int
    sensor: str
    metric: str
    value_type: ValueType | None
    unit: str
    labels: Mapping[str, str] | None
    packed_origins: bytes = b""
    is_from_mqtt: bool = False


def encode_series(series: Series | NamedSeries) -> bytes:
    kind = kind_of(series.value_type)
    labels = series.labels or {}
    texts = [series.sensor, series.metric, series.unit]
    unmarked_format = _FORMAT_WITH_ORIGINS if series.packed_origins else _FORMAT
    return b"".join(
        (
            _FORMAT_FROM_MQTT if series.is_from_mqtt else unmarked_format,
            _SERIES.pack(kind, series.labels is not None),
            *map(encode_text, texts),
            _COUNT.pack(len(labels)),
            *(encode_text(name) + encode_text(value) for name, value in sorted(labels.items())),
            series.packed_origins,
        )
    )


def decode_series(key: bytes, record: bytes) -> NamedSeries:
    is_from_mqtt = record.startswith(_FORMAT_FROM_MQTT)
    has_origins = is_from_mqtt or record.startswith(_FORMAT_WITH_ORIGINS)

    def read(cursor: Cursor) -> NamedSeries:
        kind, has_attributes = cursor.unpack(_SERIES)
        sensor = cursor.text()
        metric = cursor.text()
        unit = cursor.text()
        labels = {cursor.text(): cursor.text() for _ in range(cursor.unpack(_COUNT)[0])}
        if kind != NO_KIND and kind not in VALUE_TYPES:
            raise ValueError(f"kind {kind}")
        origins = cursor.rest() if has_origins else b""
        if origins or (has_origins and not is_from_mqtt):
            check_packed(origins)
        ref = decode_id("series", key)
        return NamedSeries(
            ref,
            sensor,
            metric,
            VALUE_TYPES.get(kind),
            unit,
            labels if has_attributes else None,
            origins,
            is_from_mqtt,
        )

    return decode("series", key, record, read, wanted=record[0] if has_origins else FORMAT)
