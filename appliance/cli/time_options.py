"""Click parameter types for times, window widths and time zones."""

from __future__ import annotations

import os
import time
from collections.abc import Callable
from contextlib import suppress
from datetime import timedelta
from pathlib import Path
from typing import Any, Final, TypeVar
from zoneinfo import ZoneInfo

import click

from appliance.cli.questions import is_at_terminal
from appliance.times.calendar_windows import Step, find_zone, parse_step, zone_names
from appliance.times.iso import BareNumber, date_in_digits, lacks_zone, local_offset, read_time, with_offset
from appliance.times.text import format_time
from appliance.times.unknown_zone import is_unknown_zone
from appliance.util.units import parse_duration

Command = TypeVar("Command", bound=Callable[..., Any])

LOCAL_TIME: Final = Path("/etc/localtime")

_ZONE: Final = "raftberry.zone"


def require_order(start: int | None, end: int | None) -> None:
    """Refuse an --end that lies before --start."""
    if start is not None and end is not None and end < start:
        raise click.UsageError(f"--end {format_time(end)} lies before --start {format_time(start)}.")


class TimeType(click.ParamType[int]):
    """An absolute or relative time, converted to Unix nanoseconds. Its default zone is the one of the tables."""

    name = "TIME"

    def __init__(self, *, is_read_only: bool = False) -> None:
        """is_read_only: the command changes nothing, so a script may leave the zone to the machine too."""
        self._is_read_only = is_read_only

    def convert(self, value: object, param: click.Parameter | None, ctx: click.Context | None) -> int:
        if isinstance(value, int):
            return value
        text = str(value).strip()
        zone = ctx.meta.get(_ZONE) if ctx else None
        try:
            found = read_time(
                text,
                now_unix_nano=time.time_ns(),
                zone=zone,
                number=BareNumber.SECONDS_OR_NANOSECONDS,
                other_zones=([None], map(find_zone, zone_names())),
            )
        except ValueError as error:
            self.fail(str(error), param, ctx)
        if day := date_in_digits(text):
            self.fail(
                f"{text!r} may be a date or seconds since 1970: write {day} or {format_time(found)}",
                param,
                ctx,
            )
        if zone is None and lacks_zone(text) and not self._is_read_only and (refusal := _zone_refusal(text)):
            self.fail(refusal, param, ctx)
        return found


def _zone_refusal(text: str) -> str:
    """Return why a change may not leave the zone of a time to this machine, or "" if it may."""
    if is_set_to_utc():
        return ""
    if is_machine_in_utc():
        when, local = "on a machine without one", f"an offset, as in {with_offset(text, timedelta(hours=1))},"
    elif is_at_terminal():
        return ""
    else:
        # A script may have been written for UTC, and nobody would see that it changes another hour.
        when, local = "without a terminal", with_offset(text, local_offset(text, None))
    return (
        f"{text!r} names no time zone, which a change needs {when}. Nothing was changed: write {local} for local "
        f"time, or {with_offset(text, timedelta())} for UTC"
    )


def is_machine_in_utc() -> bool:
    """Return whether this machine's clocks show UTC all year."""
    return not (time.timezone or time.altzone)


def is_set_to_utc() -> bool:
    """Return whether local time is UTC because somebody has chosen it, and not for lack of a zone."""
    return is_machine_in_utc() and bool(own_zone_name())


def own_zone_name() -> str:
    """Return this machine's IANA time zone from TZ or /etc/localtime, or "" if it is not set or has no name."""
    variable = os.environ.get("TZ", "").removeprefix(":")
    if is_machine_in_utc():
        # The C library also shows UTC for a misspelled zone, and for none, as in the container image.
        is_set = not is_unknown_zone(variable) if variable else LOCAL_TIME.exists()
        return "UTC" if is_set else ""
    with suppress(OSError, ValueError):
        name = variable or str(LOCAL_TIME.readlink())
        return find_zone(name.rpartition("zoneinfo/")[2]).key
    return ""


def require_own_zone_name() -> str:
    """Return the zone that a command may store as this machine's. Raises UsageError if there is none."""
    if name := own_zone_name():
        return name
    raise click.UsageError(
        "The time zone of this machine is not set or has no name: give --timezone, as in Europe/Rome."
    )


def require_shown_zone_name() -> str:
    """Return the zone in which tables show times. Raises UsageError if it has no name."""
    return "UTC" if is_machine_in_utc() else require_own_zone_name()


def parse_step_or_zero(text: str) -> Step:
    """Parse a step such as `15m`, `1d`, `1w` or `1mo`. `0s` is the whole range, as without a step."""
    try:
        return parse_step(text)
    except ValueError:
        if _is_zero(text):
            return Step()
        raise


def zone_option(text: str) -> Callable[[Command], Command]:
    """Return a decorator that adds --timezone, passed as `zone`. It is eager, because time options depend on it."""
    return click.option(
        "--timezone", "zone", type=find_zone, metavar="ZONE", is_eager=True, callback=_keep_zone, help=text
    )


def current_zone() -> ZoneInfo | None:
    """Return the zone of the running command's --timezone, or None."""
    context = click.get_current_context(silent=True)
    return context.meta.get(_ZONE) if context else None


def _keep_zone(context: click.Context, _: click.Parameter, zone: ZoneInfo | None) -> ZoneInfo | None:
    context.meta[_ZONE] = zone
    return zone


def _is_zero(text: str) -> bool:
    try:
        return parse_duration(text) == 0
    except ValueError:
        return False
