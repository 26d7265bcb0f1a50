"""A cache of the series ids of fields, so that a reading of a known series needs no name.

Invariant: a known field has a series that exists and that has the field's origin, and its writer may write it. The
cache takes at most 16 bytes for each of FIELDS_MAX fields. Loop thread only.
"""

from __future__ import annotations

from bisect import bisect_left
from typing import Final, NamedTuple

import numpy as np

from appliance.ingest.readings import Column
from appliance.state import StateMachine
from appliance.tsdb.encoding.batch import KIND_BITS, SeriesIds

FIELDS_MAX: Final = 500_000
"""Enough for all series of numbers and of text, each in two spellings."""

_END: Final = np.iinfo(np.int64).max
"""A last field without a series, so that a search never passes the end."""


class StateVersion(NamedTuple):
    """The two versions of the state that invalidate cached series ids: of the series refs, and of replaced origins."""

    ref_generation: object
    replaced_count: int


def version_of(state: StateMachine) -> StateVersion:
    return StateVersion(state.ref_generation, state.origins.replaced_count)


def outdated(state: StateMachine, since: StateVersion, ids: SeriesIds) -> Column:
    """Return the indexes in `ids` of the series that may have been deleted or lost an origin since that version."""
    is_same_table = state.ref_generation is since.ref_generation
    refs = state.origins.replaced_since(since.replaced_count) if is_same_table else None
    return np.arange(len(ids)) if refs is None else np.isin(ids >> KIND_BITS, refs).nonzero()[0]


class KnownFields:
    """A map from fields to series ids, as two sorted columns. An id of 0 means that the field is not cached."""

    def __init__(self) -> None:
        self._version = StateVersion(None, 0)
        self._fields: Column = np.array([_END])
        self._ids: SeriesIds = np.zeros(1, np.int64)

    def ids_of(self, fields: Column, state: StateMachine) -> SeriesIds:
        """Return the series id of each field, or 0."""
        self._follow(state)
        at = self._fields.searchsorted(fields)
        ids: SeriesIds = self._ids.take(at) * (self._fields.take(at) == fields)
        return ids

    def id_of(self, field: int, state: StateMachine) -> int:
        """Return the series id of one field, or 0."""
        self._follow(state)
        at = bisect_left(self._fields.data, field)
        return self._ids.item(at) if self._fields.item(at) == field else 0

    def add(self, ids_by_field: dict[int, int], since: StateVersion, state: StateMachine) -> None:
        """Cache series ids by field, except those that were invalidated after their look-up at version `since`."""
        self._follow(state)
        if len(self._fields) + len(ids_by_field) > FIELDS_MAX:
            self._fields, self._ids = self._fields[-1:].copy(), self._ids[-1:].copy()
        fields, ids = np.array(sorted(ids_by_field.items()), np.int64).T
        if since != self._version:
            ids[outdated(state, since, ids)] = 0
        at = self._fields.searchsorted(fields)
        is_new = self._fields[at] != fields
        self._ids[at[~is_new]] = ids[~is_new]
        if is_new.any():
            self._fields = np.insert(self._fields, at[is_new], fields[is_new])
            self._ids = np.insert(self._ids, at[is_new], ids[is_new])

    def forget(self, ids: SeriesIds) -> None:
        """Drop the fields of these series, so that they are looked up again."""
        self._ids[np.isin(self._ids, ids)] = 0

    def _follow(self, state: StateMachine) -> None:
        generation, replaced_count = self._version
        if state.ref_generation is not generation or state.origins.replaced_count != replaced_count:
            self._ids[outdated(state, self._version, self._ids)] = 0
            self._version = version_of(state)
