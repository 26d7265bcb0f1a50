"""Finds topic filters that were written with the wildcards of another program."""

from __future__ import annotations

from collections.abc import Iterable

import click

from appliance.cli.common import note


def note_foreign_wildcards(filters: Iterable[str]) -> None:
    for hint in _hints(filters):
        note(hint)


def refuse_foreign_wildcards(filters: Iterable[str]) -> None:
    """Raise UsageError for such a filter in a setting, where it would match nothing and drop the messages."""
    for hint in _hints(filters):
        raise click.UsageError(f"{hint}. Nothing was changed.")


def _hints(filters: Iterable[str]) -> list[str]:
    """Return a hint for each filter with `*`, or Mosquitto's `%u` or `%c`. MQTT takes these literally."""
    return [
        f"{each!r} is taken letter by letter: the only wildcards of MQTT are + and #{_advice(each)}"
        for each in filters
        if _is_foreign(each)
    ]


def _is_foreign(topic_filter: str) -> bool:
    return any(sign in topic_filter for sign in ("*", "%u", "%c"))


def _advice(topic_filter: str) -> str:
    """Name the filter that was meant, if each `*` is a whole level."""
    *first, last = topic_filter.split("/")
    meant = "/".join([*("+" if level == "*" else level for level in first), "#" if last == "*" else last])
    return "" if _is_foreign(meant) else f". Write {meant!r}"
