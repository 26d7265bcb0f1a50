"""Asks for the time zone of a file that does not settle it, or refuses the file if nobody can answer."""

from __future__ import annotations

from collections.abc import Iterable

from appliance.cli.data.importing.options import parse_file_zone
from appliance.cli.questions import ask, is_at_terminal
from appliance.cli.time_options import is_set_to_utc, own_zone_name
from appliance.errors import RaftberryError
from appliance.tools.importer.table.stated_zone import ZoneDoubt
from appliance.tools.importer.table.zones import Zone


def open_doubt(doubts: Iterable[ZoneDoubt]) -> ZoneDoubt | None:
    """Return the first doubt that holds on this machine. In UTC, local time and UTC are the same."""
    return next((doubt for doubt in doubts if not (doubt.is_unnamed and is_set_to_utc())), None)


def ask_zone(file_name: str, doubt: ZoneDoubt) -> Zone:
    """Return the zone that the user types. Raises RaftberryError without a terminal, or if it is none."""
    if doubt.choices:
        place, offset = doubt.choices
        choices = {place: "a clock that follows summer time as there", offset: "one that does not"}
    elif is_set_to_utc() or not (own := own_zone_name()):
        choices = {"ZONE": "local times, with a ZONE such as Europe/Rome or +01:00", "UTC": "times in UTC"}
    else:
        choices = {own: "this machine's local time", "UTC": "times in UTC"}
    reason = doubt.reason
    if doubt.is_unnamed:
        # Another zone would shift the readings against the stored ones, and replace those.
        reason += ". Up to version 0.8.0, such times were imported as UTC"
        del choices["UTC"]
        choices = {"UTC": "times in UTC and to continue such imports", **choices}
    options = ", or ".join(f"--timezone {zone} for {meaning}" for zone, meaning in choices.items())
    if not is_at_terminal():
        raise RaftberryError(f"{file_name}: {reason}. Nothing was written: give {options}")
    answers = ", or ".join(f"{zone} for {meaning}" for zone, meaning in choices.items())
    answer = ask(f"{file_name}: {reason}.\nType {answers}: ", instead=options)
    try:
        return parse_file_zone(answer)
    except ValueError as error:
        raise RaftberryError(f"nothing was written, because {error}") from error
