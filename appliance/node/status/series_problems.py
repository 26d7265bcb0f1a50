"""Warns before the series are used up, and names the families that take most of them. Loop thread."""

from __future__ import annotations

from collections import defaultdict
from typing import Final

from appliance.names.families import filter_like
from appliance.node.status.status import Problem
from appliance.state import StateMachine
from appliance.tsdb.encoding.series_keys import Names, is_text_key, names_of
from appliance.tsdb.series.limit import family_key, is_roll_up_key

WARN_PERCENT: Final = 80
EARLY_PERCENT: Final = 50
"""The share of the limit from which the status warns, if one family has half of these series."""

NAMED_PERCENT: Final = 5
"""The share of the limit from which a family is named."""

NAMED_MAX: Final = 3
SAMPLE_COUNT: Final = 1_000
"""The number of series that are examined to find the large families."""


class SeriesProblems:
    def __init__(self) -> None:
        self._version: object = None
        self._found: list[Problem] = []

    def problems(self, state: StateMachine) -> list[Problem]:
        version = state.series_version, state.feature_level
        if version != self._version:
            self._version = version
            self._found = [Problem("series_limit", _describe(state, is_text=each)) for each in (False, True)]
        return self._found


def _describe(state: StateMachine, *, is_text: bool) -> str:
    """Return the problem of the series of text, or of those of numbers, or an empty text."""
    limit = state.series_limit
    count = limit.counted(is_text=is_text)
    if 100 * count < EARLY_PERCENT * limit.series_max:
        return ""
    samples: defaultdict[bytes, list[Names]] = defaultdict(list)
    for key in state.sample_series_keys(SAMPLE_COUNT):
        if is_text_key(key) == is_text and not is_roll_up_key(key):
            samples[family_key(key)].append(names_of(key))
    sizes = limit.family_sizes
    largest = sorted(samples, key=sizes.__getitem__, reverse=True)[:NAMED_MAX]
    if 100 * count < WARN_PERCENT * limit.series_max and not (largest and 2 * sizes[largest[0]] >= count):
        return ""
    named = [
        f"about {min(sizes[family], count)} are like {filter_like(samples[family][-1][0], samples[family])!r}"
        for family in largest
        if 100 * sizes[family] >= NAMED_PERCENT * limit.series_max
    ]
    refused = "only small families get new ones" if limit.reserve else "new ones are refused"
    outcome = refused if count >= limit.series_max else f"at the limit, {refused}"
    return (
        f"the series run out: there are {count}{' of text' if is_text else ''}, the limit is {limit.series_max}; "
        f"{''.join(f'{each}; ' for each in named)}{outcome}; delete some, or leave topics out with "
        "`raftberry mqtt ignore add FILTER --delete-series`"
    )
