"""Recognises a time that is given in another unit than nanoseconds. Nodes use the same rule. It imports no library."""

from __future__ import annotations

from typing import Final

_YEAR_2000_S: Final = 946_684_800
_YEAR_2100_S: Final = 4_102_444_800

CENTURY_BY_UNIT: Final = {
    unit: range(_YEAR_2000_S * per_s, _YEAR_2100_S * per_s)
    for unit, per_s in (("seconds", 1), ("milliseconds", 10**3), ("microseconds", 10**6))
}
"""The times of this century in each wrong unit. As nanoseconds, all lie in the first weeks of 1970."""

WRONG_UNITS_END: Final = _YEAR_2100_S * 10**6


def unit_complaint(time_ns: int) -> str:
    """Return why a time cannot be nanoseconds, or "" if it can."""
    for unit, century in CENTURY_BY_UNIT.items():
        if century.start <= time_ns < century.stop:
            factor = _YEAR_2000_S * 10**9 // century.start
            return f"the time {time_ns} is in {unit}, and would mean 1970: multiply it by {factor:_} for nanoseconds"
    return ""
