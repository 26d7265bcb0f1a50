"""InfluxDB's names for the stored series: measurement, field and tags. Pure functions."""

from __future__ import annotations

from typing import Final
from urllib.parse import unquote

from appliance.names.from_tags import SENSOR_TAGS

VALUE_FIELD: Final = "value"
"""The field that a metric's name leaves out."""


def measurement_and_field(metric: str) -> tuple[str, str]:
    """Return the measurement and the field of a metric. The last dot separates them."""
    measurement, _, field = metric.rpartition(".")
    if not measurement or field in {"", VALUE_FIELD}:
        return metric, VALUE_FIELD
    return measurement, field


def metric_of(measurement: str, field: str) -> str:
    """Return the metric of a field, not yet escaped."""
    return measurement if field == VALUE_FIELD else f"{measurement}.{field}"


def tags_of(sensor: str) -> dict[str, str]:
    """Return the tags in a sensor's name.

    The text before the KEY=VALUE pieces becomes the value of every tag that can begin a name, because the name does
    not record which tag it was.
    """
    pieces = sensor.split("/")
    leading_count = next((index for index, piece in enumerate(pieces) if _is_tag(piece)), len(pieces))
    leading = "/".join(pieces[:leading_count])
    if leading_count < len(pieces):
        leading = unquote(leading)
    tags = dict.fromkeys(SENSOR_TAGS, leading) if leading else {}
    domain, dot, entity = pieces[-1].partition(".")
    if leading_count == len(pieces) and domain and dot and entity and "." not in entity:
        tags |= {"domain": domain, "entity_id": entity}
    key = ""
    value = ""
    for piece in pieces[leading_count:]:
        if _is_tag(piece):
            key, _, value = piece.partition("=")
        else:
            # Values may hold slashes, keys hold none.
            value = f"{value}/{piece}"
        tags[unquote(key)] = unquote(value)
    return tags


def _is_tag(piece: str) -> bool:
    return piece.find("=") > 0
