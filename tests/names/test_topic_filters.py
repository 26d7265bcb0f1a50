"""The comparisons of topic filters agree with each other, for all short filters."""

from __future__ import annotations

from itertools import product

from appliance.names.topic_filters import covers, matches, overlap


def joined(levels: tuple[str, ...], depth_max: int) -> list[str]:
    """Return all texts of these levels, also with $s as the first."""
    rests = [rest for depth in range(depth_max) for rest in product(levels, repeat=depth)]
    return ["/".join((first, *rest)) for first in (*levels, "$s") for rest in rests]


def test_covering_and_overlap_follow_from_the_matched_topics() -> None:
    topics = joined(("a", "b"), 4)
    stems = joined(("a", "+"), 2)
    filters = ["#", *stems, *(f"{stem}/#" for stem in stems)]
    matched = {each: {topic for topic in topics if matches(each, topic)} for each in filters}
    for one, other in product(filters, repeat=2):
        assert covers(one, other) is (matched[one] >= matched[other]), (one, other)
        assert overlap(one, other) is bool(matched[one] & matched[other]), (one, other)
    for one, topic in product(filters, topics):
        assert covers(one, topic) is (topic in matched[one]), (one, topic)
