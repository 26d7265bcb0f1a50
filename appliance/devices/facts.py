"""The facts about a series from which well-known names are recognised."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from msgspec import Struct

from appliance.names.origins import Origin
from appliance.state.descriptions.layer import EMPTY, Layer


def _no_text(*_names: str) -> str | None:
    return None


def _no_series(*_names: str) -> bool:
    return False


def _no_fields(_device: str) -> Layer:
    return EMPTY


class SeriesFacts(Struct, frozen=True):
    """A series that need not exist yet. It is never a roll-up: those take the description of their source."""

    sensor: str
    metric: str
    unit: str = ""
    """The unit that was stored with the series, or empty. It wins over a well-known one."""

    prefix: str = ""
    """The beginning of the sensor's name that stands for a separated database."""

    origins: Sequence[Origin] = ()
    is_text: bool = False
    """Whether the name has text and no numbers."""

    value: float | None = None
    """The newest number, or None."""

    is_device: bool = False
    """Whether discovery messages name a device whose id is this sensor."""

    is_owned_device: bool = False
    """Whether the owner has set fields of a device whose id is this sensor."""

    owned_fields: Callable[[str], Layer] = _no_fields
    """A function that returns what the owner has set for the device with an id."""

    text_of: Callable[[str], str | None] = _no_text
    """A function that returns the last text of another metric of this sensor, or None."""

    text_at: Callable[[str, str], str | None] = _no_text
    """A function that returns the last text of a sensor and a metric, or None."""

    has_metric: Callable[[str], bool] = _no_series
    """A function that returns whether this sensor has numbers or text of a metric."""

    has_series: Callable[[str, str], bool] = _no_series
    """A function that returns whether a sensor and a metric have numbers."""
