"""Reads times as tables print them, with the label of a time zone: `2026-01-31 13:00:00.250 CET`. Pure functions."""

from __future__ import annotations

import re
from collections.abc import Iterable
from datetime import UTC, datetime, timedelta, timezone, tzinfo
from typing import Final

Zones = Iterable[tzinfo | None]
"""Time zones. None is that of this machine."""

_LABELLED: Final = re.compile(
    r"((\d{4}-\d\d-\d\d[T ]\d\d:\d\d)(?::\d\d(?:\.\d{1,9})?)?)\s*([A-Za-z]{3,6}|[+-]\d\d)", re.ASCII
)
_WRITE_OFFSET: Final = "write the offset from UTC in its place, such as +01:00"


def split_label(text: str, zone_groups: Iterable[Zones]) -> tuple[str, tzinfo] | None:
    """Return the time without its label, and the offset that the label means. None if the text has no label.

    A label may mean several offsets, as CST does. The first group in which a zone has the label at that time decides.
    ValueError says that no zone has it, or that the zones of that group differ.
    """
    match = _LABELLED.fullmatch(text)
    if match is None:
        return None
    local, minute, label = match.groups()
    if label.upper() in ("UTC", "GMT"):
        return local, UTC
    if not label.isalpha() and abs(int(label)) < 24:
        return local, timezone(timedelta(hours=int(label)))
    for zones in zone_groups:
        try:
            offsets = _offsets_of(label, datetime.fromisoformat(minute), zones)
        except (ValueError, OverflowError) as error:
            raise ValueError(f"{text!r} is not a time: {error}") from error
        if len(offsets) > 1:
            raise ValueError(f"{label} means several time zones: {_WRITE_OFFSET}")
        if offsets:
            return local, timezone(offsets.pop())
    raise ValueError(f"{label} is not known as a time zone on {minute[:10]}: {_WRITE_OFFSET}")


def _offsets_of(label: str, local: datetime, zones: Zones) -> set[timedelta]:
    """Return the offsets of the zones that have the label. Where clocks go back, a local time comes twice."""
    times = (
        local.replace(fold=fold, tzinfo=zone) if zone else local.replace(fold=fold).astimezone()
        for zone in zones
        for fold in (0, 1)
    )
    return {one.utcoffset() or timedelta() for one in times if (one.tzname() or "").upper() == label.upper()}
