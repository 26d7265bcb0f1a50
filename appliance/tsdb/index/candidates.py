"""The rows that may pass a condition on tags, found by the index alone. Any thread.

Invariant: no series that passes is left out, nor one whose result depends on a tag that keeps changing.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Sequence
from typing import Final

import numpy as np
from numpy.typing import NDArray

from appliance.names.from_tags import SENSOR_TAGS
from appliance.tsdb.index import terms
from appliance.tsdb.index.postings import NO_ROWS, PostingRun, Rows, groups_of
from appliance.tsdb.index.sources import MEASUREMENT_TAG, MatchOf
from appliance.tsdb.index.tag_index import IndexView
from appliance.tsdb.selector import AllOf, Condition, TagCondition, comparisons_of

Parts = list[Rows]
"""A set of rows, in parts and in no order. A row may be repeated."""

FEW_ROWS: Final = 3
"""Up to this many rows, checking their tags is faster than narrowing them by the index."""

SORTED_IN_PYTHON_MAX: Final = 64
"""Up to this many rows are sorted as a Python set, which spares a mask as long as the table."""
ROWS_SEARCHED_AT_ONCE: Final = 1_000
"""The rows whose bytes are searched between two calls of `check`."""
ROWS_PER_VALUE_MIN: Final = 4
"""A pattern is tried on the values of a tag if they are this much fewer than the rows. Otherwise rows are checked."""

_NAMING_TAGS: Final = frozenset(("domain", "entity_id", MEASUREMENT_TAG))
"""The tags under whose values all series of an entity are listed."""


def size_of(parts: Parts) -> int:
    return sum(map(len, parts))


class Candidates:
    """Narrows sets of rows by tag conditions. check: called between steps; it raises to end the search."""

    def __init__(self, view: IndexView, match_of: MatchOf, check: Callable[[], None]) -> None:
        self._view = view
        self._match_of = match_of
        self._check = check

    def in_order(self, parts: Parts) -> Sequence[int]:
        """Return the distinct rows of all parts, ascending."""
        if size_of(parts) <= SORTED_IN_PYTHON_MAX:
            return sorted({row for part in parts for row in part.tolist()})
        return self._mask(parts).nonzero()[0].data

    def narrowed(self, parts: Parts, condition: Condition | None) -> Parts:
        """Return the rows of `parts` that may pass a tag condition, by the index. Some may still fail it."""
        found = self._narrowed(parts, condition)
        if found is parts:
            return parts
        keys = {each.tag for each in comparisons_of(condition)}
        return found if keys <= _NAMING_TAGS else self._with_mixed(found, parts)

    def _with_mixed(self, found: Parts, parts: Parts) -> Parts:
        """Add the rows of `parts` whose Home Assistant entity has series with different tags to `found`.

        They may get the tags of another field of their entity, under which the index does not list them.
        """
        mixed = self._view.entities.mixed_rows
        return [*found, mixed[self._mask(parts)[mixed]]] if len(mixed) else found

    def _narrowed(self, parts: Parts, condition: Condition | None) -> Parts:
        self._check()
        if condition is None or size_of(parts) <= FEW_ROWS:
            return parts
        if isinstance(condition, TagCondition):
            return self._compared(parts, condition)
        if isinstance(condition, AllOf):
            # Literal comparisons first: they are lookups, and leave fewer rows for the patterns.
            for each in sorted(condition.conditions, key=lambda each: not self._is_literal(each)):
                parts = self._narrowed(parts, each)
            return parts
        listed = [
            each for each in condition.conditions if isinstance(each, TagCondition) and self._is_literal(each)
        ]
        found = list(self._common(parts, self._listed(listed))) if listed else []
        for each in condition.conditions:
            if not self._is_literal(each):
                found += self._narrowed(parts, each)
                if size_of(found) >= size_of(parts):
                    return parts
        return found

    def with_any_tag(self, parts: Parts, tags: Collection[str]) -> Parts:
        """Return those of the rows that may have one of these tags."""
        ranges = {terms.tag_range(key) for tag in tags for key in _keys_of(tag)}
        return self._with_mixed(self._common(parts, self._view.tags.rows_in(list(ranges))), parts)

    def one_for_each_value(self, parts: Parts, tag: str, has_found: Callable[[int], bool]) -> Iterator[int]:
        """Yield the rows of `parts` that are listed under each value of a tag, until one has really had that value.

        has_found: tells whether the row that was yielded last had the value of a term.
        """
        is_left = self._mask(parts)
        # The index does not list these under the tags that they get from their entity.
        mixed = self._view.entities.mixed_rows
        yield from mixed[is_left[mixed]].data
        for run in self._view.tags.slices(terms.tag_range(tag)):
            if not (is_kept := is_left[run.rows]).any():
                continue
            for term, rows in groups_of(PostingRun(run.terms[is_kept], run.rows[is_kept], {})):
                for count, row in enumerate(rows.data):
                    if count and has_found(term):
                        break
                    if is_left[row]:
                        is_left[row] = False
                        yield row

    def _can_narrow(self, condition: TagCondition) -> bool:
        """Return whether a comparison passes only series that have its tag, so that the index can find them."""
        is_tag = condition.tag != MEASUREMENT_TAG
        return is_tag and not condition.is_negated and not self._match_of(condition.value).test("")

    def _is_literal(self, condition: Condition) -> bool:
        return (
            isinstance(condition, TagCondition)
            and self._match_of(condition.value).literals is not None
            and self._can_narrow(condition)
        )

    def _compared(self, parts: Parts, condition: TagCondition) -> Parts:
        if self._is_literal(condition):
            return self._common(parts, self._listed([condition]))
        if not self._can_narrow(condition):
            return parts
        is_wanted = self._mask(parts)
        runs = []
        for key in _keys_of(condition.tag):
            for run in self._view.tags.slices(terms.tag_range(key)):
                if (is_kept := is_wanted[run.rows]).any():
                    runs.append(PostingRun(run.terms[is_kept], run.rows[is_kept], {}))
        test, _, part = self._match_of(condition.value)
        value_count = sum(np.count_nonzero(run.terms[1:] != run.terms[:-1]) for run in runs)
        if value_count * ROWS_PER_VALUE_MIN > size_of(parts):
            return self._containing(self._common(parts, [run.rows for run in runs]), part)
        verdicts: dict[int, bool] = {}
        found = []
        for run in runs:
            for term, rows in groups_of(run):
                if term not in verdicts and (value := self._value_of(term, rows)) is not None:
                    verdicts[term] = value == terms.CHANGING or test(value)
                # A term without a value was lost, perhaps just now, and its series may pass with their new ones.
                if verdicts.get(term, True):
                    found.append(rows)
        return found

    def _containing(self, parts: Parts, text: str) -> Parts:
        """Return the rows whose tags may contain a text."""
        if not text:
            return parts
        rows = self.in_order(parts)
        found = []
        for begin in range(0, len(rows), ROWS_SEARCHED_AT_ONCE):
            self._check()
            found += self._view.series.may_contain(rows[begin : begin + ROWS_SEARCHED_AT_ONCE], text)
        return [np.array(found, np.int32)]

    def _value_of(self, term: int, rows: Rows) -> str | None:
        """Return the tag value behind a term's hash, read from the first of its rows that still has it, or None."""
        series = self._view.series
        for row in rows.data:
            self._check()
            for key, value in series.tag_pairs(row, series.forms(row)):
                if terms.tag_term(key, value) == term:
                    return value
        return None

    def _listed(self, conditions: list[TagCondition]) -> Parts:
        """Return the rows whose tag has one of the literal values of these comparisons, or has changed."""
        ranges = [
            terms.tag_range(key, value)
            for condition in conditions
            for key in _keys_of(condition.tag)
            for value in (terms.CHANGING, *(self._match_of(condition.value).literals or ()))
        ]
        return self._view.tags.rows_in(list(dict.fromkeys(ranges)))

    def _common(self, parts: Parts, others: Parts) -> Parts:
        """Return the intersection of two sets of rows. If one has FEW_ROWS at most, return that whole."""
        fewer, more = sorted((parts, others), key=size_of)
        if size_of(fewer) <= FEW_ROWS:
            return fewer
        rows = np.concatenate(fewer)
        return [rows[self._mask(more)[rows]]]

    def _mask(self, parts: Parts) -> NDArray[np.bool_]:
        mask = np.zeros(self._view.row_count, np.bool_)
        mask[np.concatenate([NO_ROWS, *parts], dtype=np.intp)] = True
        return mask


def _keys_of(tag: str) -> tuple[str, ...]:
    """Return the keys under which the index lists the values of a tag."""
    return (tag, terms.LEADING) if tag in SENSOR_TAGS else (tag,)
