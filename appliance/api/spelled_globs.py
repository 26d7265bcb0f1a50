"""The Unicode spellings of the globs in a request: series are found whether their names are composed (NFC) or not.

Invariant: a change reaches the same series as a read (node/reads/series_search.py). Loop thread only.
"""

from __future__ import annotations

from itertools import product

from appliance.api.access import check_list, present_caller
from appliance.names.spelling import kept_name, spellings
from appliance.node.reads.scan import capture
from appliance.node.reads.series_search import Search, is_one, search_for
from appliance.node.standby import AnyNode
from appliance.state import StateMachine


def readable(state: StateMachine, sensor: str, metric: str) -> Search:
    """Return the search for the series that the present caller asks for and may read. Raises PermissionDenied."""
    return search_for(state.keeps_spelling, present_caller().check_read, sensor, metric)


def listable(state: StateMachine, sensor: str, metric: str) -> Search:
    """Return the search for the series whose names and settings the present caller may see. Raises PermissionDenied."""
    return search_for(state.keeps_spelling, check_list, sensor, metric)


async def stored_globs(node: AnyNode, sensor: str, metric: str) -> list[tuple[str, str]]:
    """Return the Unicode spellings of a (sensor, metric) glob that a change must use to reach all its series.

    The composed spelling (NFC) comes last. Before it comes each other spelling that matches a stored series.
    """
    if is_one(sensor, metric):
        return [kept_name(node.state.keeps_spelling, sensor, metric)]
    *others, last = product(spellings(sensor), spellings(metric))
    return [*[globs for globs in others if await _is_stored(node, *globs)], last]


async def _is_stored(node: AnyNode, sensor: str, metric: str) -> bool:
    with await node.reserve_listing(sensor, metric) as reservation:
        found = node.state.begin_names(sensor, metric, include_text=True)
        await capture(found)
        reservation.keep(found.taken_count)
        return found.taken_count > 0
