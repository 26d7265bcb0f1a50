"""The ends of past terms tell whether a history has an entry."""

from __future__ import annotations

import pytest

from appliance import features
from appliance.model import Position
from appliance.state.term_ends import lacks
from tests.state.fakes import Cluster


def after_terms(terms: list[int], level: int = features.LEVEL) -> Cluster:
    node = Cluster(level=level)
    for index, term in enumerate(terms, node.state.position.index + 1):
        node.state.apply(index, term, b"")
    return node


@pytest.mark.parametrize(
    ("index", "term", "is_lacking"),
    [(5, 2, False), (6, 2, True), (8, 3, True), (9, 4, False), (10, 4, True), (99, 1, False), (99, 5, False)],
)
def test_only_an_entry_within_the_known_terms_is_lacking(index: int, term: int, is_lacking: bool) -> None:
    assert lacks([Position(5, 2), Position(7, 3), Position(9, 4)], Position(index, term)) == is_lacking


def test_a_term_without_entries_is_lacking() -> None:
    assert lacks([Position(5, 2), Position(9, 4)], Position(6, 3))


def test_the_ends_are_kept_by_a_checkpoint() -> None:
    node = after_terms([1, 3, 3, 4])
    node.checkpoint()
    assert node.restored().term_ends == (Position(3, 1), Position(5, 3))


def test_there_are_no_ends_before_the_first_raise() -> None:
    assert after_terms([1, 3, 3, 4], features.FIRST).state.term_ends == ()


@pytest.mark.parametrize("count", [999, 1_000, 1_001])
def test_the_newest_ends_are_kept(count: int) -> None:
    ends = after_terms(list(range(2, count + 2))).state.term_ends
    assert (len(ends), ends[-1].term) == (min(count, 1_000), count)
