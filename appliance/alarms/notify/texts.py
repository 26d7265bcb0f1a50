"""The text of messages about alarms. Pure functions."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable
from typing import Final

from appliance.alarms.interfaces import LINES_MAX, Message
from appliance.state.alarms.node_problems import NODES_ALARM
from appliance.state.alarms.texts import LATE_FROM_NS, sentence
from appliance.util.terminal_text import without_direction_controls
from appliance.util.units import duration_text

_CHANGED: Final = "the alarm was changed and is evaluated again. Its cause may still be there"
_DELETED_OR_CHANGED: Final = "the alarm was deleted, or changed and is evaluated again"
"""Only brokers hear of a deletion, and the event does not tell it from a change."""


def title_of(message: Message) -> str:
    """Return a notification's title: the cluster's name, and then the alarm's name or the number of alarms.

    That of a note or of node problems is only the cluster's name, or else `Raftberry`.
    """
    names = {event.rule.name for event in message.events}
    if message.note or names == {NODES_ALARM}:
        return message.cluster or "Raftberry"
    subject = names.pop() if len(names) == 1 else f"{len(names)} alarms"
    return f"{message.cluster}: {subject}" if message.cluster else subject


def text_of(message: Message, fits: Callable[[str], bool] = lambda _: True) -> str:
    """Return a notification's body: its note, or a line for each alarm event.

    Lines beyond LINES_MAX, or beyond what `fits` accepts, are replaced by `and N more`.
    """
    if message.note:
        return cut(without_direction_controls(message.note), fits)
    lines = lines_of(message)
    for shown_count in range(min(len(lines), LINES_MAX), 0, -1):
        hidden_count = len(lines) - shown_count
        shown = lines[:shown_count] + ([f"and {hidden_count} more"] if hidden_count else [])
        if fits("\n".join(shown)):
            return "\n".join(shown)
    return cut(lines[0], fits) if len(lines) == 1 else f"{len(lines)} alarms began or ended"


def with_link(text: str, message: Message) -> str:
    """Append a notification's link as a line, for receivers that have no field for it."""
    return f"{text}\n{message.link}" if message.link else text


def cut(text: str, fits: Callable[[str], bool]) -> str:
    """Return a text if it fits, or else its longest beginning that fits with an ellipsis."""
    if fits(text):
        return text
    too_long = bisect_left(range(len(text)), True, key=lambda count: not fits(f"{text[:count]}…"))
    return f"{text[: max(too_long - 1, 0)]}…"


def lines_of(message: Message) -> list[str]:
    """Return a line for each event. If there are several alarms, each line begins with the name of its alarm."""
    has_one_alarm = len({event.rule.name for event in message.events}) == 1
    withdrawn = _DELETED_OR_CHANGED if message.target.kind == "mqtt" else _CHANGED
    lines = (
        ("" if has_one_alarm or event.text else f"{event.rule.name}: ")
        + sentence(event, message.wordings.get(event.id), withdrawn=withdrawn)
        + _lateness(age_ns)
        for event, age_ns in zip(message.events, message.ages_ns, strict=True)
    )
    return list(map(without_direction_controls, lines))


def _lateness(age_ns: int) -> str:
    return f" ({duration_text(age_ns)} ago)" if age_ns >= LATE_FROM_NS else ""
