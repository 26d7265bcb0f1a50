"""The ends of the names of roll-ups, such as `@1h.mean`. They are derived, and not state.

A cluster has few of them, so the roll-ups of a series are found by trying each. Loop thread only.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable

from appliance.names.roll_ups import is_roll_up
from appliance.names.suffixes import encoded_suffixes
from appliance.tsdb.encoding.series_keys import SeriesKey


class RollUpEnds:
    """Counts the series with each roll-up suffix. Other modules only read `counts`."""

    def __init__(self) -> None:
        self.counts: Counter[str] = Counter()

    def add(self, keys: Iterable[SeriesKey]) -> None:
        self.counts.update(_ends(keys))

    def remove(self, keys: Iterable[SeriesKey]) -> None:
        for end, count in _ends(keys).items():
            self.counts[end] -= count
            if not self.counts[end]:
                del self.counts[end]


def _ends(keys: Iterable[SeriesKey]) -> dict[str, int]:
    # An `@` of the sensor, or a length of 64, gives an end that is none, and may be no UTF-8.
    counts = Counter(encoded_suffixes(keys))
    decoded = ((end.decode(errors="replace"), count) for end, count in counts.items())
    return {end: count for end, count in decoded if is_roll_up(f"m{end}")}
