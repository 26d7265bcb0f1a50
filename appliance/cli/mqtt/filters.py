"""A hint for topic filters that were written with the wildcards of another program."""

from __future__ import annotations

from collections.abc import Iterable

from appliance.cli.common import note


def note_foreign_wildcards(filters: Iterable[str]) -> None:
    """Name the filters with a glob, or with a pattern of Mosquitto's ACL file. They are valid all the same."""
    for each in filters:
        if any(sign in each for sign in ("*", "%u", "%c")):
            note(f"{each!r} is taken letter by letter: the only wildcards of MQTT are + and #")
