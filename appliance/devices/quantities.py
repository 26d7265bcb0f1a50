"""The units that measure the same quantity, and their sizes."""

from __future__ import annotations

from fractions import Fraction
from typing import Final

from appliance.devices.description import Description, Kind
from appliance.tsdb.query.spec import SeriesKind

_SIZES: Final = {
    "kW": {"mW": "1e-6", "W": "0.001", "kW": "1", "MW": "1000"},
    "kWh": {
        "mWh": "1e-6",
        "Ws": "1/3600000",
        "Wmin": "1/60000",
        "Wh": "0.001",
        "kWh": "1",
        "MWh": "1000",
        "MJ": "5/18",
        "GJ": "2500/9",
    },
    "m³": {"mL": "1e-6", "l": "0.001", "L": "0.001", "m3": "1", "m³": "1", "ft³": "0.028316846592"},
    "°C": {"°C": "1", "°F": "5/9", "K": "1"},
    "hPa": {
        "Pa": "0.01",
        "hPa": "1",
        "mbar": "1",
        "kPa": "10",
        "bar": "1000",
        "mmHg": "1.33322387",
        "inHg": "33.86389",
        "psi": "68.94757",
    },
    "V": {"mV": "0.001", "V": "1", "kV": "1000"},
    "A": {"mA": "0.001", "A": "1"},
    "VA": {"VA": "1", "kVA": "1000"},
    "var": {"var": "1", "VAr": "1", "kvar": "1000"},
    "m/s": {"m/s": "1", "km/h": "5/18", "mph": "0.44704", "kn": "463/900"},
    "m": {"mm": "0.001", "cm": "0.01", "m": "1", "km": "1000", "in": "0.0254", "ft": "0.3048"},
    "kg": {"g": "0.001", "kg": "1", "lb": "0.45359237"},
    "s": {"ms": "0.001", "s": "1", "min": "60", "h": "3600", "d": "86400"},
}
"""Each unit in the base unit of its quantity."""

_ADDED_UP: Final = ("kW", "kWh", "m³")
"""The quantities whose units share an axis, a sum and a price."""

KILOWATTS: Final = {unit: float(Fraction(size)) for unit, size in _SIZES["kW"].items()}
"""The units of power, each in kW."""


def size_of(unit: str) -> tuple[str, Fraction]:
    """Return the base unit of a unit's quantity, and how many of it the unit is. An unknown unit is its own base."""
    found = ((base, Fraction(sizes[unit])) for base, sizes in _SIZES.items() if unit in sizes)
    return next(found, (unit, Fraction(1)))


def in_base_unit(unit: str) -> tuple[str, float]:
    """Return the base unit and the factor to it for a unit of power, energy or volume. Others give (unit, 1.0)."""
    base, size = size_of(unit)
    return (base, float(size)) if base in _ADDED_UP else (unit, 1.0)


def series_kind(description: Description) -> SeriesKind:
    """Return how totals are computed for a series: as a meter of some kind, as a state, as a power, or not at all."""
    if description.kind is Kind.METER:
        return SeriesKind(meter=description.meter_kind)
    if description.kind is Kind.STATE:
        return SeriesKind(is_state=True)
    return SeriesKind(is_power=description.kind is Kind.MEASUREMENT and description.unit in KILOWATTS)


def counted_unit(description: Description) -> str | None:
    """Return the unit of a series' consumption: a meter's own unit, or kWh for power. None for other series."""
    if description.kind is Kind.METER:
        return description.unit
    return "kWh" if series_kind(description).is_power else None


def factor_between(unit: str, wanted: str) -> float | None:
    """Return the factor from `unit` to `wanted`. None unless they are equal, or both power, energy or volume."""
    base, size = in_base_unit(unit)
    wanted_base, wanted_size = in_base_unit(wanted)
    return size / wanted_size if base == wanted_base else None


def usual_price_unit(unit: str) -> str:
    """Return the unit in which the use of a meter is usually priced."""
    return "kWh" if in_base_unit(unit)[0] == "kWh" else unit
