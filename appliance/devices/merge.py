"""Merges the layers of one series into its description. Loop thread only."""

from __future__ import annotations

from functools import partial

from msgspec import structs

from appliance.devices.description import RANK_DEFAULT, Description
from appliance.devices.facts import SeriesFacts
from appliance.devices.known import describe_known
from appliance.model import MeterKind
from appliance.names.roll_ups import BASIS_STATISTIC, STDDEV_STATISTIC, statistic_of
from appliance.names.suffixes import split_suffix
from appliance.names.twins import without_device
from appliance.state.descriptions.layer import EMPTY, Kind, Layer, fields_of, rolled_meter_kind
from appliance.state.descriptions.table import DescriptionTable


def series_layer(table: DescriptionTable, facts: SeriesFacts, *, without_owner: bool = False) -> Layer:
    """Return the merged layers of a series that is no roll-up, without the fields of its whole device."""
    names = facts.sensor, facts.metric
    if (original := without_device(facts.sensor)) != facts.sensor:
        # The twin of a second device measures what its original does.
        alike = structs.replace(facts, sensor=original, text_of=partial(facts.text_at, original))
        layer = series_layer(table, alike, without_owner=True)
        name = layer.device_name and f"{layer.device_name} ({facts.sensor[len(original) + 1 :]})"
        layer = structs.replace(layer, device=facts.sensor, device_name=name, room=None, hardware=None)
    else:
        layer = describe_known(facts)
    if layer.device == facts.sensor and (device := table.discovery.device_of_sensor(facts.sensor)):
        # The sensor is one device, so a key that no discovery message names stays with the others.
        layer = _over(layer, Layer(device=device), facts.sensor)
    layer = _over(layer, table.discovery.of_series(names), facts.sensor)
    if layer.device and (whole := table.discovery.whole_device(layer.device)) != layer.device:
        layer = structs.replace(layer, device=whole)
    if facts.unit:
        layer = structs.replace(layer, unit=facts.unit)
    if without_owner:
        return layer
    owned = table.owner.of_series(names)
    if owned.words:
        layer = structs.replace(layer, kind=Kind.STATE)
    if owned.kind:
        # The owner's plain `meter` overrules a declared kind. That of a discovery message merely says less.
        layer = structs.replace(layer, meter_kind=None)
    return _over(layer, owned, facts.sensor)


def merged(table: DescriptionTable, facts: SeriesFacts, *, without_owner: bool = False) -> Description:
    """Merge well-known names, discovery and the owner's edits into the description of a series that is no roll-up."""
    layer = series_layer(table, facts, without_owner=without_owner)
    device = layer.device or facts.sensor
    owned = EMPTY if without_owner else table.owner.of_device(device)
    kind = Kind.STATE if facts.is_text else layer.kind or Kind.MEASUREMENT
    may_have_words = layer.kind in (None, Kind.STATE)
    return Description(
        sensor=facts.sensor,
        metric=facts.metric,
        device=device,
        device_name=owned.device_name or table.discovery.device_name(device) or layer.device_name or device,
        room=owned.room if owned.room is not None else table.discovery.room(device) or layer.room or "",
        name=layer.name or facts.metric,
        unit=layer.unit or "",
        kind=kind,
        meter_kind=layer.meter_kind if layer.meter_kind and kind is Kind.METER else MeterKind.METER,
        device_class=layer.device_class or "",
        words=layer.words if any(layer.words or ()) and may_have_words else None,
        number_words=(may_have_words and layer.number_words) or (),
        rank=RANK_DEFAULT if layer.rank is None else layer.rank,
        diagnostic=bool(layer.diagnostic),
        hidden=bool(layer.hidden or owned.hidden),
        device_hidden=bool(owned.hidden),
        pinned=bool(layer.pinned),
    )


def of_roll_up(source: Description, metric: str, stored_unit: str) -> Description:
    """Return the description of a roll-up, such as `temperature@1h.mean`, from that of its source."""
    width = split_suffix(metric)[1].rpartition(".")[0]
    statistic = statistic_of(metric)
    name = f"{source.name} ({width.partition('-')[0]} {statistic})"
    rolled = structs.replace(source, metric=metric, name=name, unit=source.unit or stored_unit, pinned=False)
    if statistic in ("count", BASIS_STATISTIC):
        rolled = structs.replace(rolled, unit=stored_unit, device_class="")
    meter_kind = None if statistic == STDDEV_STATISTIC else rolled_meter_kind(source.meter_kind, statistic)
    if meter_kind is None or (statistic.endswith("mean") and source.kind is Kind.STATE):
        return structs.replace(
            rolled, kind=Kind.MEASUREMENT, meter_kind=MeterKind.METER, words=None, number_words=()
        )
    return structs.replace(rolled, meter_kind=meter_kind) if source.kind is Kind.METER else rolled


def _over(lower: Layer, upper: Layer, sensor: str) -> Layer:
    """Merge two layers, with the upper one winning. If it changes the device, the lower's device name and room go."""
    if upper is EMPTY:
        return lower
    if upper.device and upper.device != (lower.device or sensor):
        lower = structs.replace(lower, device_name=None, room=None)
    if upper.words:
        lower = structs.replace(lower, number_words=None)
    return structs.replace(lower, **fields_of(upper))
