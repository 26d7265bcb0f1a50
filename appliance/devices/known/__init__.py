"""Well-known names: the descriptions that follow from the way in which common programs name their series."""

from __future__ import annotations

import re
from typing import Final

from msgspec.structs import replace

from appliance.devices.description import Layer
from appliance.devices.facts import SeriesFacts
from appliance.devices.known.home_assistant import describe_entity
from appliance.devices.known.keys import layer_of, row_by_words
from appliance.devices.known.programs import describe_program
from appliance.devices.known.table import table as read_table
from appliance.names.buckets import prefixed
from appliance.state.descriptions.layer import EMPTY

_TAG_KEY: Final = re.compile(r"(?:\A|/)[\w.%-]++=")
_ESCAPE: Final = re.compile("%(2A|3F|5B|3D)")
"""The codes that stand for `*`, `?`, `[` and `=` in a stored name."""

# Parse the table at import: it takes too long for one event-loop iteration.
read_table()


def describe_known(series: SeriesFacts) -> Layer:
    """Derive device, display name, unit and kind from the naming conventions of well-known programs.

    If no program matches, the sensor is the device.
    """
    known = (
        _describe_separated(series) if series.prefix else describe_entity(series) or describe_program(series)
    )
    layer = known or _describe_any(series)
    if "%" in series.sensor or "%" in series.metric:
        return replace(layer, device_name=_unescaped(layer.device_name), name=_unescaped(layer.name))
    return layer


def _describe_separated(series: SeriesFacts) -> Layer:
    """Describe a series as without its prefix, but in a device that no other database shares.

    Version 0.5 made devices of the whole name. One on which the owner has set fields stays. If it stands for the whole
    database, it would hide a silent host, so it passes its name and room on instead.
    """
    prefix = series.prefix
    former = describe_entity(series) or describe_program(series) or _describe_any(series)
    owned = series.owned_fields(former.device or series.sensor)
    is_whole_database = prefix.startswith(f"{former.device}/")
    bare = replace(
        series,
        sensor=series.sensor.removeprefix(prefix),
        text_at=lambda sensor, metric: series.text_at(prefix + sensor, metric),
        has_series=lambda sensor, metric: series.has_series(prefix + sensor, metric),
    )
    layer = describe_entity(bare)
    if layer is None and (layer := describe_program(bare)):
        database = (is_whole_database and owned.device_name) or prefix.removeprefix("db:").rstrip("/")
        layer = replace(layer, device_name=f"{layer.device_name} ({database})")
    layer = (
        replace(layer, device=prefixed(prefix, layer.device or bare.sensor))
        if layer
        else _describe_any(series)
    )
    if owned is EMPTY or layer.device == former.device:
        return layer
    if owned.hidden or not is_whole_database:
        return former
    return replace(layer, room=owned.room)


def _unescaped(name: str | None) -> str | None:
    return name and _ESCAPE.sub(lambda code: chr(int(code[1], 16)), name)


def _describe_any(series: SeriesFacts) -> Layer:
    row = row_by_words(series.metric)
    # `room=kitchen/floor=1` is the device `kitchen, 1`.
    device_name = ", ".join(filter(None, _TAG_KEY.split(series.sensor))) or series.sensor
    return layer_of(
        row, series, device=series.sensor, device_name=device_name, name=row.name or series.metric
    )
