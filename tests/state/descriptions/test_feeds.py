"""The feeds of series in the state: their records and their limits."""

from __future__ import annotations

import pytest

from appliance import errors, features, limits
from appliance.state.descriptions.feeds import feed_bytes
from appliance.state.operations import raise_feature_level
from raftberry.internal.v1.command_pb2 import Operation
from raftberry.internal.v1.descriptions_pb2 import SeriesFeed, SetFeeds
from tests.state.descriptions.changes import stored
from tests.state.fakes import Cluster, write


def feeds(topics: str, *sensors: str) -> Operation:
    listed = [SeriesFeed(sensor=each, metric="m", topics=topics) for each in sensors]
    return Operation(set_feeds=SetFeeds(feeds=listed))


def test_records_have_their_golden_bytes() -> None:
    node = Cluster(level=features.FIRST)
    node.commit(write([1], [1.0]), raise_feature_level(features.V0_9), feeds("a/+", "s"))
    node.checkpoint()
    assert stored(node) == {b"b": b"\x01\x08\x02", b"f\n\x01s\x12\x01m": b"\x01\n\x01s\x12\x01m\x1a\x03a/+"}
    before = node.hash()
    node.restart()
    table = node.state.descriptions.feeds
    assert (table.first_ref, table.topics, node.hash()) == (2, {("s", "m"): "a/+"}, before)
    assert table.size_bytes == feed_bytes(("s", "m"), "a/+")


def test_a_feed_that_does_not_fit_is_removed_and_counted(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "FEEDS_BYTES_MAX", 2 * feed_bytes(("a", "m"), "t"))
    node = Cluster()
    results = node.apply(feeds("t", "a", "b", "c"), feeds("t/#", "a")).results
    assert [each.skipped_count for each in results] == [1, 1]
    assert node.state.descriptions.feeds.topics == {("b", "m"): "t"}


@pytest.mark.parametrize(
    "operation",
    [
        feeds("t", "a", "*"),
        feeds("t" * (limits.FEED_FILTER_BYTES_MAX + 1), "a"),
        feeds("t", *map(str, range(limits.DESCRIBED_PER_OPERATION_MAX + 1))),
    ],
)
def test_an_invalid_operation_changes_nothing(operation: Operation) -> None:
    assert isinstance(Cluster().refusal(operation), errors.InvalidArgument)
