"""The rules of topics and filters. The indexes are compared with a plain reading of the standard."""

from __future__ import annotations

import itertools
import re
from functools import cache
from random import Random
from typing import Final

import pytest

from appliance.mqtt.broker.topics import (
    RetainedTree,
    SubscriptionTree,
    filter_problem,
    split_shared,
    topic_problem,
)
from appliance.names.topic_filters import covers


def names(levels: tuple[str, ...], depth: int) -> list[str]:
    every = (itertools.product(levels, repeat=count) for count in range(1, depth + 1))
    return [name for name in map("/".join, itertools.chain(*every)) if name]


# A space sorts before a slash, and "a b" begins with "a".
TOPICS: Final = names(("", "a", "a b", "$s", "z"), 4)
FILTERS: Final = [name for name in names(("", "a", "$s", "+", "#"), 3) if "#" not in name[:-1]]


@cache
def matched_by(topic_filter: str) -> frozenset[str]:
    pattern = (
        topic_filter.replace("$", r"\$").replace("+", "[^/]*").replace("/#", "(/.*)?").replace("#", ".*")
    )
    expression = re.compile(r"(?!\$)" * (topic_filter[0] in "+#") + pattern)
    return frozenset(filter(expression.fullmatch, TOPICS))


@pytest.mark.parametrize("text", ["", "+", "a/#", "a+b"])
def test_a_topic_is_not_empty_and_has_no_wildcard(text: str) -> None:
    assert topic_problem(text)


@pytest.mark.parametrize(
    "text",
    [
        "",
        "a#",
        "#/",
        "#/#",
        "##",
        "a+",
        "+a/+",
        "++",
        "+#",
        "$share/g",
        "$share/g/",
        "$share//a",
        "$share/+/a",
    ],
)
def test_a_wrong_filter_is_refused(text: str) -> None:
    assert filter_problem(text)


def test_a_valid_name_is_accepted() -> None:
    assert not any(map(topic_problem, TOPICS))
    assert not any(map(filter_problem, [*FILTERS, "$share", "$share/g/#", "$share/g//"]))


def test_a_filter_covers_another_if_it_matches_all_its_topics() -> None:
    for allowed, wanted in itertools.product(FILTERS, repeat=2):
        assert covers(allowed, wanted) == (matched_by(wanted) <= matched_by(allowed)), (allowed, wanted)


@pytest.mark.slow
def test_a_topic_finds_exactly_its_subscriptions_while_they_come_and_go() -> None:
    rng, tree = Random(1), SubscriptionTree[int, str]()
    present: set[tuple[str, int]] = set()
    for _ in range(3_000):
        subscription = topic_filter, client = (
            rng.choice(("", "$share/g/")) + rng.choice(FILTERS),
            rng.randrange(2),
        )
        if rng.random() < 0.4:
            assert tree.add(topic_filter, client, topic_filter)
            present.add(subscription)
        else:
            assert tree.remove(topic_filter, client) == (subscription in present)
            present.discard(subscription)
        topic = rng.choice(TOPICS[: rng.choice((30, 150, None))])
        found = [
            (value, client, name)
            for groups in tree.match(topic)
            for name, members in groups.items()
            for client, value in members.items()
        ]
        assert sorted(found) == sorted(
            (each, client, split_shared(each)[0])
            for each, client in present
            if topic in matched_by(split_shared(each)[1])
        )


def test_a_full_tree_refuses_only_filters_that_need_new_levels() -> None:
    tree = SubscriptionTree[str, None](levels_max=4)
    assert tree.add("a/b/+", "x", None)
    assert not tree.add("a/c/+", "x", None)
    assert tree.add("a/b/#", "x", None)
    assert not tree.add("#", "x", None)
    assert tree.add("$share/g/a/b/+", "y", None)
    assert tree.add("a/b/c/d/e", "y", None)
    assert tree.match("a/c/d") == []
    for topic_filter, client in ("a/b/+", "x"), ("a/b/#", "x"), ("$share/g/a/b/+", "y"):
        assert tree.remove(topic_filter, client)
    assert tree.add("+/+/+/+", "x", None)


def retained(topics: list[str]) -> RetainedTree[str]:
    tree = RetainedTree[str]()
    for topic in topics:
        tree.set(topic, topic)
    return tree


@pytest.mark.parametrize("count", [0, 10, 100, len(TOPICS)])
def test_a_filter_finds_exactly_its_retained_topics(count: int) -> None:
    topics = Random(count).sample(TOPICS, count)
    tree = retained(topics * 2)
    assert sorted(tree.values()) == sorted(topics)
    for topic_filter in FILTERS:
        found = itertools.chain(*tree.walk(topic_filter))
        assert sorted(found) == sorted(matched_by(topic_filter) & set(topics)), topic_filter


def test_a_walk_gives_a_topic_once_while_others_come_and_go() -> None:
    rng = Random(2)
    staying, changing = TOPICS[::2], TOPICS[1::2]
    tree = retained(TOPICS)
    found: list[str] = []
    for values in tree.walk("#"):
        assert all(tree.get(topic) == topic for topic in values)
        found += values
        for topic in rng.sample(changing, 200):
            if tree.pop(topic) is None:
                tree.set(topic, topic)
    assert len(found) == len(set(found))
    assert set(found) >= matched_by("#") & set(staying)


def test_a_walk_pauses_often_and_skips_what_cannot_match() -> None:
    tree = retained([f"{house}/{device}/state" for house in "ab" for device in range(5_000)])
    assert len(list(tree.walk("+/+/other"))) >= 50
    assert list(tree.walk("+/77/#")) == [["a/77/state", "b/77/state"]]
    long_topics = retained([f"{number}{'x' * 60_000}" for number in range(10)])
    assert max(map(len, long_topics.walk("#"))) == 1
