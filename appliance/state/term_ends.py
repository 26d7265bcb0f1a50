"""The last entry of each past term, which tells whether a history includes an entry after the log has dropped it.

A snapshot or a rebuild replaces a node's data. That is safe only if the cluster's history includes what the node has
committed, which a disk that forgets can make untrue.

Invariant: the ends depend on the applied entries alone. They begin at the first raise of the feature level.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from appliance.model import Position

TERMS_KEPT: Final = 1_000
"""A node that was away for more elections is replaced unchecked. The record takes 16 bytes for each."""


def with_end(ends: tuple[Position, ...], end: Position) -> tuple[Position, ...]:
    return (*ends, end)[-TERMS_KEPT:]


def lacks(ends: Sequence[Position], entry: Position) -> bool:
    """Return whether a log whose terms ended at these positions certainly lacks `entry`.

    False if the entry's term is outside the range of `ends`.
    """
    if not ends or not ends[0].term <= entry.term <= ends[-1].term:
        return False
    # A term has one leader, so a history has all entries of a term up to its end.
    return not any(end.term == entry.term and end.index >= entry.index for end in ends)
