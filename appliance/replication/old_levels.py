"""Recognizes the log and the state of feature levels below features.OLDEST, whose rules this version lacks.

Applied by today's rules, their entries would give another state than the other members have. A log begins at
features.FIRST, and its first raise shows which release has written it. Pure functions.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from appliance import features
from appliance.model import Entry, Position
from appliance.state.entry import command_of
from appliance.state.operations import decode_command


class Raise(NamedTuple):
    position: Position
    level: int


def is_old(level: int) -> bool:
    return features.FIRST < level < features.OLDEST


def find_old_raise(entries: Iterable[Entry]) -> Raise | None:
    """Return the first raise of the feature level among the entries, if its level is old. Raises Fatal."""
    for entry, index, term in entries:
        if command := command_of(index, entry):
            for operation in decode_command(index, command).operations:
                if operation.HasField("raise_feature_level"):
                    level = operation.raise_feature_level.level
                    return Raise(Position(index, term), level) if is_old(level) else None
    return None
