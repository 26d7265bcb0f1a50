"""Finds the series that continues another one after replacements and renames. Loop thread only."""

from __future__ import annotations

from collections.abc import Mapping

from appliance.state import StateMachine
from appliance.tsdb.encoding.series_keys import Names


def successors_in(state: StateMachine) -> dict[Names, Names]:
    return {
        own.continuation.old_names: own.continuation.names
        for own in state.corrections.present.by_names.values()
        if own.continuation
    }


def last_successor(successors: Mapping[Names, Names], names: Names) -> Names:
    """Return the end of the chain of successors that begins with a series, which may be the series itself."""
    while names in successors:
        names = successors[names]
    return names
