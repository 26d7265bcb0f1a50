"""Recognizes the log and the state of feature levels below features.OLDEST, whose rules this version lacks.

Applied by today's rules, their entries would give another state than the other members have. Pure functions.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, NamedTuple

from appliance import features
from appliance.errors import Fatal
from appliance.model import Entry, Position
from appliance.state.entry import command_of
from appliance.state.operations import decode_command
from raftberry.internal.v1 import peer_pb2

_UNCHANGED_KINDS: Final = frozenset({"found", "change_settings", "confirm_time", "verify_state"})
"""Nodes propose these by themselves, also between two raises of a new cluster. Every level applies them alike."""


class Followed(NamedTuple):
    """The level to which entries lead, as far as they were read. old_entry: the first that needs old rules."""

    level: int
    old_entry: Position | None = None


def is_old(level: int) -> bool:
    return features.FIRST < level < features.OLDEST


def follow_levels(level: int, entries: Iterable[Entry]) -> Followed:
    """Read the entries after a state of `level`, until one needs old rules or leaves them. Raises Fatal."""
    for entry, index, term in entries:
        command = command_of(index, entry)
        for operation in decode_command(index, command).operations if command else ():
            if operation.HasField("raise_feature_level"):
                level = max(level, operation.raise_feature_level.level)
                if level >= features.OLDEST:
                    return Followed(level)
            elif is_old(level) and operation.WhichOneof("kind") not in _UNCHANGED_KINDS:
                return Followed(level, Position(index, term))
    return Followed(level)


def has_old_entries(level: int, append: peer_pb2.AppendEntries) -> bool:
    """Return whether the leader sends a new member at `level` entries that need old rules, or lead to an old level."""
    if level != features.FIRST:
        return False
    numbered = enumerate(append.entries, append.prev_log_index + 1)
    entries = ((entry.command, index, entry.term) for index, entry in numbered)
    return is_old(follow_levels(features.FIRST, entries).level)


def ends_old_level(level: int, entry: Entry) -> bool:
    """Return whether a committed entry raises a state of an old `level` to one whose rules this version has.

    Raises Fatal if it needs old rules, as when a leader of the previous release has replaced an uncommitted raise.
    """
    followed = follow_levels(level, [entry])
    if followed.old_entry:
        raise Fatal(
            f"log entry {followed.old_entry.index} needs the rules of feature level {followed.level}: this node "
            "stops, nothing is lost; run 0.9.0 on all members until all are connected, and stop it cleanly"
        )
    return not is_old(followed.level)
