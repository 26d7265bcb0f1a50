"""A map from pairs of globs to values, searched by the names of a series.

Invariant: `matching` yields each value whose globs match the names, once. It tries only globs that begin as the names
do, because a try of a thousand globs takes 2 ms. Loop thread only.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Generic, NamedTuple, TypeVar

from appliance.names.globs import literal_prefix, matcher

Value = TypeVar("Value")
Globs = tuple[str, str]
"""The globs for the sensor and the metric."""


class _Compiled(NamedTuple):
    globs: Globs
    is_sensor: Callable[[str], object]
    is_metric: Callable[[str], object]


class GlobIndex(Generic[Value]):
    """A map from (sensor glob, metric glob) to values. Other modules only read `values`.

    The index by literal prefixes is rebuilt at the next search, not with each change, because a thousand globs are
    loaded one by one at startup.
    """

    def __init__(self) -> None:
        self.values: dict[Globs, Value] = {}
        self._compiled: dict[Globs, _Compiled] = {}
        self._by_prefix: dict[Globs, list[_Compiled]] | None = None
        self._prefix_lengths: set[tuple[int, int]] = set()

    def put(self, globs: Globs, value: Value) -> None:
        """Set the value of a pair of globs, or replace it."""
        self.values[globs] = value
        if globs not in self._compiled:
            self._compiled[globs] = _Compiled(globs, matcher(globs[0]), matcher(globs[1]))
            self._by_prefix = None

    def remove(self, globs: Globs) -> None:
        del self.values[globs]
        del self._compiled[globs]
        self._by_prefix = None

    def copy(self) -> GlobIndex[Value]:
        """Return an independent index with the same values, without compiling the globs again."""
        index: GlobIndex[Value] = GlobIndex()
        index.values = dict(self.values)
        index._compiled = dict(self._compiled)
        return index

    def search_cost(self, sensor: str, metric: str) -> int:
        """Return the number of prefixes and globs that `matching` tries for this series."""
        return len(list(self._candidates(sensor, metric))) + len(self._prefix_lengths)

    def matching(self, sensor: str, metric: str) -> Iterator[tuple[Globs, Value]]:
        """Yield each pair of globs that matches this series, with its value, in no order."""
        for one in self._candidates(sensor, metric):
            if one.is_sensor(sensor) and one.is_metric(metric):
                yield one.globs, self.values[one.globs]

    def with_prefixes_of(self, sensor: str, metric: str) -> Iterator[Value]:
        """Yield the values whose globs' literal prefixes begin these two texts, in no order."""
        return (self.values[one.globs] for one in self._candidates(sensor, metric))

    def _candidates(self, sensor: str, metric: str) -> Iterator[_Compiled]:
        if self._by_prefix is None:
            self._by_prefix = {}
            for one in self._compiled.values():
                prefixes = literal_prefix(one.globs[0]), literal_prefix(one.globs[1])
                self._by_prefix.setdefault(prefixes, []).append(one)
            self._prefix_lengths = {(len(prefixes[0]), len(prefixes[1])) for prefixes in self._by_prefix}
        for of_sensor, of_metric in self._prefix_lengths:
            if of_sensor <= len(sensor) and of_metric <= len(metric):
                yield from self._by_prefix.get((sensor[:of_sensor], metric[:of_metric]), ())
