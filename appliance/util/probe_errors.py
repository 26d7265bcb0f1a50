"""The values that a temperature probe sends when it fails. Home, charts and alarms point them out."""

from __future__ import annotations

from typing import Any, Final, NamedTuple

CALIBRATION_MAX: Final = 5
"""The degrees by which a calibration may have moved an error value."""


class Probe(NamedTuple):
    """The values of a DS18B20 in one unit."""

    lost: float
    """Its driver sends this if the cable is loose."""

    lowest: float
    reset: float
    """It sends this after a loss of power."""

    warm: float
    """A series that gets warmer than this may pass `reset` one day, so no lasting range should hide that."""

    heat_limit_min: float
    """An alarm with this limit or a higher one watches for heat, so it takes `reset` as real."""

    near_reset: float
    """A series that gets warmer than this may really reach `reset`."""

    def is_lost(self, values: Any) -> Any:
        """Return whether a number, or each of a column, is the value of a loose cable after some calibration."""
        return abs(values - self.lost) < CALIBRATION_MAX


PROBES: Final = {
    "°C": Probe(lost=-127, lowest=-55, reset=85, warm=45, heat_limit_min=65, near_reset=75),
    "°F": Probe(lost=-196.6, lowest=-67, reset=185, warm=113, heat_limit_min=149, near_reset=167),
}
