"""The names of the series that hold roll-ups, such as `temperature@1m.mean`. Pure functions, called on any thread."""

from __future__ import annotations

import re
from typing import Final

from appliance.units import DURATION_UNITS, format_duration

ROLL_UP_FIGURES: Final = ("mean", "min", "max", "count")

_ROLLED: Final = re.compile(
    rf"(.+)@([0-9]+)({'|'.join(DURATION_UNITS)})\.(?:{'|'.join(ROLL_UP_FIGURES)})", re.ASCII
)


def is_roll_up(metric: str) -> bool:
    return "@" in metric and _ROLLED.fullmatch(metric) is not None


def roll_up_metric(metric: str, width_ns: int, figure: str) -> str:
    return f"{metric}@{format_duration(width_ns)}.{figure}"


def rolled_from(metric: str) -> tuple[str, int | None]:
    """Return the metric from which a roll-up was made, and its width in ns. Others give (metric, None)."""
    if "@" not in metric:
        return metric, None
    match = _ROLLED.fullmatch(metric)
    return (match[1], int(match[2]) * DURATION_UNITS[match[3]]) if match else (metric, None)
