"""The ends of past terms tell whether a history has an entry."""

from __future__ import annotations

import pytest

from appliance import features
from appliance.model import Position
from appliance.state import StateMachine
from appliance.state.operations import encode_command, raise_feature_level
from appliance.state.term_ends import TERMS_KEPT, lacks
from appliance.storage.memory import MemoryDisk, MemoryStore


def state_after(level: int, terms: list[int]) -> StateMachine:
    state = StateMachine()
    state.apply(2, 1, encode_command([raise_feature_level(level)], time_unix_nano=1, elapsed_nano=0))
    for index, term in enumerate(terms, 3):
        state.apply(index, term, b"")
    return state


@pytest.mark.parametrize(
    ("index", "term", "is_lacking"),
    [(5, 2, False), (6, 2, True), (6, 3, True), (9, 4, False), (10, 4, True), (99, 1, False), (99, 5, False)],
)
def test_only_an_entry_within_the_known_terms_is_lacking(index: int, term: int, is_lacking: bool) -> None:
    assert lacks([Position(5, 2), Position(9, 4)], Position(index, term)) == is_lacking


def test_the_ends_are_kept_by_a_checkpoint() -> None:
    state = state_after(features.TERM_ENDS, [1, 3, 3, 4])
    store = MemoryStore(MemoryDisk())
    for batch in state.capture_checkpoint().batches(store.snapshot):
        store.commit(batch)
    assert StateMachine.restore(store.snapshot()).term_ends == (Position(3, 1), Position(5, 3))


def test_an_earlier_level_has_no_ends() -> None:
    assert state_after(features.TERM_ENDS - 1, [1, 3, 3, 4]).term_ends == ()


@pytest.mark.parametrize("count", [TERMS_KEPT - 1, TERMS_KEPT, TERMS_KEPT + 1])
def test_the_newest_ends_are_kept(count: int) -> None:
    ends = state_after(features.TERM_ENDS, list(range(2, count + 2))).term_ends
    assert (len(ends), ends[-1].term) == (min(count, TERMS_KEPT), count)
