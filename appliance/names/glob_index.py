"""A map from pairs of globs to values, searched by the names of a series.

Invariant: `matching` yields each value whose globs match the names, once. It tries only globs that begin as the names
do, and whose longest other literal is in them, because a try of a thousand globs takes 2 ms. Loop thread only.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator
from typing import Final, Generic, NamedTuple, TypeVar

from appliance.names.globs import matcher

Value = TypeVar("Value")
Globs = tuple[str, str]
"""The globs for the sensor and the metric."""

_WILDCARD: Final = re.compile(r"\[.*\]|[*?\[]", re.DOTALL)
"""Matches at least all that is not literal in a glob. What lies between two sets in brackets counts with them."""


class _Compiled(NamedTuple):
    globs: Globs
    is_sensor: Callable[[str], object]
    is_metric: Callable[[str], object]
    prefixes: Globs
    literal: str
    """The longest literal after the prefixes, which may be empty."""

    is_in_metric: bool

    @classmethod
    def of(cls, globs: Globs) -> _Compiled:
        (sensor_prefix, *of_sensor), (metric_prefix, *of_metric) = map(_WILDCARD.split, globs)
        literal = max(["", *of_sensor, *of_metric], key=len)
        is_in_metric = bool(literal) and literal not in of_sensor
        prefixes = sensor_prefix, metric_prefix
        return cls(globs, matcher(globs[0]), matcher(globs[1]), prefixes, literal, is_in_metric)


_ByLiteral = dict[str, list[_Compiled]]
_ByPlace = dict[tuple[bool, int], _ByLiteral]
"""Globs by whether their literal is in the metric, and by its length."""


class GlobIndex(Generic[Value]):
    """A map from (sensor glob, metric glob) to values. Other modules only read `values`.

    The index by literal prefixes is rebuilt at the next search, not with each change, because a thousand globs are
    loaded one by one at startup.
    """

    def __init__(self) -> None:
        self.values: dict[Globs, Value] = {}
        self._compiled: dict[Globs, _Compiled] = {}
        self._by_prefix: dict[Globs, _ByPlace] | None = None
        self._prefix_lengths: set[tuple[int, int]] = set()

    def put(self, globs: Globs, value: Value) -> None:
        """Set the value of a pair of globs, or replace it."""
        self.values[globs] = value
        if globs not in self._compiled:
            self._compiled[globs] = _Compiled.of(globs)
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

    def with_literals_of(self, sensor: str, metric: str) -> Iterator[Value]:
        """Yield at least the values whose globs begin as two texts do and have only their literals, in no order."""
        return (self.values[one.globs] for one in self._candidates(sensor, metric))

    def _candidates(self, sensor: str, metric: str) -> Iterator[_Compiled]:
        if self._by_prefix is None:
            self._by_prefix = {}
            for one in self._compiled.values():
                by_place = self._by_prefix.setdefault(one.prefixes, {})
                by_literal = by_place.setdefault((one.is_in_metric, len(one.literal)), {})
                by_literal.setdefault(one.literal, []).append(one)
            self._prefix_lengths = {(len(prefixes[0]), len(prefixes[1])) for prefixes in self._by_prefix}
        for of_sensor, of_metric in self._prefix_lengths:
            by_place = self._by_prefix.get((sensor[:of_sensor], metric[:of_metric]), {})
            if by_place and of_sensor <= len(sensor) and of_metric <= len(metric):
                for (is_in_metric, length), by_literal in by_place.items():
                    for literal in _literals_in(metric if is_in_metric else sensor, by_literal, length):
                        yield from by_literal[literal]


def _literals_in(name: str, by_literal: _ByLiteral, length: int) -> Iterable[str]:
    """Return the literals that a name contains, trying each of them or each part of the name, whichever are fewer."""
    if len(by_literal) <= len(name):
        return filter(name.__contains__, by_literal)
    parts = dict.fromkeys(name[start : start + length] for start in range(len(name) - length + 1))
    return filter(by_literal.__contains__, parts)
