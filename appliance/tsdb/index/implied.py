"""The five tags that a sensor's name implies, where lines have written such a tag too. One thread at a time.

Invariant: a comparison with a name finds a series by its implied value, whatever was written.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable
from typing import Final

from appliance.names.from_tags import SENSOR_TAGS
from appliance.tsdb.index.sources import MatchOf
from appliance.tsdb.selector import Pattern, TagCondition

_ANYTHING: Final = re.compile(r"\^?\.|\.\$|\^?(?:\.\+|\((?:\?:)?\.\+\))\$?")
"""The usual patterns for any text but the empty one."""


class ComparedNames:
    """Collects the values with which a query compares the five implied tags. A test such as `!= ''` adds none."""

    def __init__(self, match_of: MatchOf) -> None:
        self._match_of = match_of
        self._literals: dict[str, set[str]] = {}
        self._patterns: dict[str, dict[str | Pattern, Callable[[str], bool]]] = {}

    def add(self, comparisons: Iterable[TagCondition]) -> None:
        for each in comparisons:
            if each.tag not in SENSOR_TAGS:
                continue
            test, literals, _ = self._match_of(each.value)
            if literals is not None:
                if any(literals):
                    self._literals.setdefault(each.tag, set()).update(literals)
            elif (
                isinstance(each.value, Pattern) and not test("") and not _ANYTHING.fullmatch(each.value.text)
            ):
                self._patterns.setdefault(each.tag, {})[each.value] = test

    def add_others(self, comparison: TagCondition) -> None:
        """Add a negated comparison.

        If it names values of an implied tag, every value of that tag counts as compared.
        """
        self.add([comparison])
        if self.has_any(comparison.tag):
            self._patterns.setdefault(comparison.tag, {})[""] = bool

    def spelling(self, key: str, whole: str, bare: str) -> str:
        """Choose between the values that a name implies with its database's prefix, and without it.

        The one that the query names wins. Otherwise only `sensor`, the name of the series, has the prefix.
        """
        literals = self._literals.get(key, ())
        if whole in literals or self._spells_prefix(key, whole, bare):
            return whole
        if key != "sensor" or (bare and bare in literals):
            return bare
        return bare if bare and self.has(key, bare) and not self.has(key, whole) else whole

    def _spells_prefix(self, key: str, whole: str, bare: str) -> bool:
        """Return whether a pattern needs the prefix to match. One that meets only a part of it, as /^db/, does not."""
        prefix = whole.removesuffix(bare)
        for pattern, test in self._patterns.get(key, {}).items():
            if isinstance(pattern, Pattern) and test(whole) and not test(bare):
                is_named = prefix.rstrip("/") in pattern.text.replace("\\", "")
                if is_named or not test(prefix):
                    return True
        return False

    def has_any(self, key: str) -> bool:
        return key in self._literals or key in self._patterns

    def has(self, key: str, value: str) -> bool:
        return value in self._literals.get(key, ()) or any(
            test(value) for test in self._patterns.get(key, {}).values()
        )
