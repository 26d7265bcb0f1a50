"""Times as people write them, in commands and in HTTP, as nanoseconds since the Unix epoch. Exact; pure functions."""

from __future__ import annotations

import re
from collections.abc import Iterable
from datetime import UTC, date, datetime, timedelta, timezone, tzinfo
from enum import Enum
from typing import Final

from appliance.times.nanoseconds import SECOND_NS
from appliance.times.zone_labels import Zones, split_label
from appliance.util.units import parse_duration

TIME_UNIX_NANO_MIN: Final = -(2**63)
TIME_UNIX_NANO_MAX: Final = 2**63 - 1
TIME_CHARACTERS_MAX: Final = 100
"""Far above any valid time. It bounds the work of the patterns and of `int`."""

EPOCH_SECONDS_MAX: Final = 10**11
"""The limit below which a command's bare number means seconds. They reach to the year 5138."""

EPOCH_NANO_MIN: Final = 10**17
"""The limit from which a command's bare number means nanoseconds.

They begin in 1973. Numbers between the limits could be milliseconds or microseconds, and are refused.
"""

YEAR_MS: Final = 365 * 86_400_000
"""Fewer milliseconds than these lie in 1970, and are most likely seconds by mistake."""

_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_NUMBER: Final = re.compile(r"(-?)(\d+)(?:\.(\d{1,9}))?", re.ASCII)
_DATE_DIGITS: Final = re.compile(r"((?:19|20|21)\d\d)(\d\d)?(\d\d)?", re.ASCII)
_ISO: Final = re.compile(
    r"(\d{4}-\d{2}-\d{2})(?:[T ](\d{2}:\d{2}(?::\d{2})?)(?:\.(\d{1,9}))?)?\s*(Z|[+-]\d{2}:?\d{2})?", re.ASCII
)


class BareNumber(Enum):
    """The meaning of a time that is only a number."""

    SECONDS_OR_NANOSECONDS = "epoch seconds or nanoseconds"
    """In commands."""

    MILLISECONDS = "milliseconds since 1970"
    """In HTTP."""


def read_time(
    text: str,
    *,
    now_unix_nano: int,
    zone: tzinfo | None,
    number: BareNumber,
    other_zones: Iterable[Zones] = (),
) -> int:
    """Return the nanoseconds of a time in ISO 8601 or as tables print it, a number, `now`, or an age such as `-1w`.

    zone: used for a time without a zone. None is this machine's. A label such as CET is looked up in it, and then in
    each group of other_zones. ValueError says what is wrong.
    """
    text = text.strip()
    if len(text) > TIME_CHARACTERS_MAX:
        raise ValueError(f"{text[:40]!r}… is too long for a time")
    hint = ""
    if text == "now":
        found = now_unix_nano
    elif text.startswith("-") and text[-1].isalpha():
        found = now_unix_nano - parse_duration(text[1:])
    elif digits := _NUMBER.fullmatch(text):
        found = _from_milliseconds(digits) if number is BareNumber.MILLISECONDS else _from_epoch(digits)
        hint = f"; numbers are {number.value}"
    elif labelled := split_label(text, ([zone], *other_zones)):
        found = parse_iso_time(*labelled)
    else:
        try:
            found = parse_iso_time(text, UTC)
        except ValueError as error:
            raise ValueError(f"{error}; {number.value}, now and -7d are understood too") from error
        if lacks_zone(text) and TIME_UNIX_NANO_MIN <= found <= TIME_UNIX_NANO_MAX:
            found = parse_iso_time(text, timezone(local_offset(text, zone)))
    if not TIME_UNIX_NANO_MIN <= found <= TIME_UNIX_NANO_MAX:
        raise ValueError(f"{text!r} is outside the years 1677 to 2262{hint}")
    return found


def _from_epoch(digits: re.Match[str]) -> int:
    whole = int(digits[2])
    if whole < EPOCH_SECONDS_MAX:
        return _scaled(digits, SECOND_NS)
    if whole < EPOCH_NANO_MIN or digits[3]:
        raise ValueError(f"{digits[0]!r} is neither epoch seconds nor epoch nanoseconds; give one of these")
    return _scaled(digits, 1)


def _from_milliseconds(digits: re.Match[str]) -> int:
    if not digits[1] and 0 < int(digits[2]) < YEAR_MS:
        raise ValueError(f"{digits[0]} ms lie in 1970: are these seconds?")
    return _scaled(digits, 1_000_000)


def _scaled(digits: re.Match[str], unit_ns: int) -> int:
    size = int(digits[2]) * unit_ns + int((digits[3] or "0").ljust(9, "0")) * unit_ns // SECOND_NS
    return -size if digits[1] else size


def date_in_digits(text: str) -> date | None:
    """Return the first day of the year, month or day that a number such as 2026, 202601 or 20260131 looks like.

    None if it looks like no date.
    """
    match = _DATE_DIGITS.fullmatch(text.strip())
    try:
        return date(*map(int, match.groups("1"))) if match else None
    except ValueError:
        return None


def lacks_zone(text: str) -> bool:
    """Return whether the text is an ISO 8601 time without a time zone."""
    match = _ISO.fullmatch(text.strip())
    return match is not None and match[4] is None


def local_offset(text: str, zone: tzinfo | None) -> timedelta:
    """Return the offset from UTC of a valid ISO time without a zone. `zone` None is this machine's.

    Raises ValueError, with the spellings that work, if a change of the clocks repeats or skips the time.
    """
    wall = _EPOCH + timedelta(seconds=parse_iso_time(text, UTC) // SECOND_NS)
    before, after = (
        timedelta(seconds=wall.timestamp() - wall.replace(tzinfo=zone, fold=fold).timestamp())
        for fold in (0, 1)
    )
    # A date alone means the start of its day, also where the clocks change at midnight.
    if before == after or ":" not in text:
        return before
    verdict = (
        "occurs twice, as the clocks go back" if before > after else "never occurs, as the clocks go forward"
    )
    raise ValueError(f"{text!r} {verdict}: write {with_offset(text, before)} or {with_offset(text, after)}")


def with_offset(text: str, offset: timedelta) -> str:
    """Return an ISO time without a zone with this offset from UTC, as one word: `2026-07-01T14:00+02:00`."""
    clock = "" if ":" in text else "T00:00"
    suffix = timezone(offset).tzname(None).removeprefix("UTC") or "Z"
    return f"{text.strip().replace(' ', 'T')}{clock}{suffix}"


def parse_iso_time(text: str, zone: tzinfo) -> int:
    """Return a time in nanoseconds, even outside 64 bits. `zone` applies if the text names none.

    ValueError says what is wrong.
    """
    match = _ISO.fullmatch(text)
    if match is None:
        raise ValueError(f"{text!r} is not a time like 2026-01-31T12:00:00Z")
    day, clock, fraction, offset = match.groups()
    clock = clock or "00:00"
    is_leap_second = clock.endswith(":60") and len(clock) == len("23:59:60")
    if is_leap_second:
        clock = f"{clock[:-2]}59"
    try:
        timestamp = datetime.fromisoformat(f"{day}T{clock}{offset or ''}")
    except ValueError as error:
        raise ValueError(f"{text!r} is not a time: {error}") from error
    if offset is None:
        timestamp = timestamp.replace(tzinfo=zone)
    since = timestamp - _EPOCH
    seconds = since.days * 86_400 + since.seconds + is_leap_second
    return seconds * SECOND_NS + int((fraction or "0").ljust(9, "0"))
