"""The stamps and cursors by which the state merges spools."""

from __future__ import annotations

import pytest

from appliance.model import Verdict
from appliance.state.broker import stamps
from raftberry.internal.v1.broker_pb2 import BrokerChange
from raftberry.internal.v1.command_pb2 import Operation
from tests.mqtt.broker.commits.rig import Rig
from tests.state.broker import changes as c
from tests.state.broker.applying import apply_next, contents
from tests.state.fakes import Cluster

GOLDEN = {
    "07e3b98a4da31a127d4bde6e43033f66ba274cab0e73": "0100000000000000010000000000000001",
    "090000000000000009": "0100000000000000050000000000000001",
}


def merge(node: Cluster, stamp: tuple[int, int], *changes: BrokerChange, writer: int = 9) -> Verdict:
    span = {"writer": writer, "first_number": 1, "last_number": 1, "stamp": stamps.Stamp(*stamp).message()}
    return node.apply(Operation(change_broker={"spool": span, "changes": changes})).results[0].verdict


@pytest.mark.parametrize("stored", [c.retain("t", b"stored"), c.clear("t")])
@pytest.mark.parametrize(
    ("stamp", "is_taken"), [((0, 9), False), ((1, 0), False), ((1, 1), True), ((2, 0), True)]
)
def test_a_spool_changes_only_a_topic_whose_last_change_it_knew(
    stored: BrokerChange, stamp: tuple[int, int], is_taken: bool
) -> None:
    node = c.serving_cluster()
    apply_next(node, stored)
    node.reopen()
    merge(node, stamp, c.retain("t", b"spooled"))
    assert (contents(node) == [c.retain("t", b"spooled")]) == is_taken
    assert node.state.broker.sequence == 1


def test_stamps_and_cursors_have_golden_bytes_and_outlive_a_restart() -> None:
    node = c.serving_cluster()
    merge(node, (1, 1), c.clear("t"))
    assert {key.hex(): value.hex() for key, value in node.state.broker.records.values.items()} == GOLDEN
    before = node.hash()
    node.reopen()
    assert (node.hash(), merge(node, (9, 9), c.retain("t", b"1")), contents(node)) == (
        before,
        Verdict.DUPLICATE,
        [],
    )


@pytest.mark.parametrize("count", [stamps.TOMBSTONES_MAX, stamps.TOMBSTONES_MAX + 1])
def test_deleted_topics_are_bounded_and_stay_deleted(count: int) -> None:
    node = c.serving_cluster()
    apply_next(node, *(c.clear(f"t{number}") for number in range(count)))
    kept_count = count if count <= stamps.TOMBSTONES_MAX else 1 + stamps.TOMBSTONES_MAX // 2
    assert len(node.state.broker.records.values) == 1 + kept_count
    node.reopen()
    merge(node, (1, 0), *(c.retain(f"t{number}", b"1") for number in range(count)))
    assert contents(node) == []


def test_a_trim_does_not_refuse_a_topic_that_the_cluster_never_had() -> None:
    node = c.serving_cluster()
    apply_next(node, *(c.clear(f"t{number}") for number in range(stamps.TOMBSTONES_MAX)))
    apply_next(node, c.clear("later"))
    merge(node, (1, 1), c.retain("new", b"1"), c.retain("later", b"1"))
    assert contents(node) == [c.retain("new", b"1")]


def test_the_oldest_cursor_gives_way(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(stamps, "SPOOL_WRITERS_MAX", 2)
    node = c.serving_cluster()
    for writer in (3, 2, 1):
        merge(node, (0, 0), writer=writer)
    assert [node.state.broker.cursors.of(writer) for writer in (3, 2, 1)] == [0, 1, 1]


def test_an_unchanged_retained_value_is_committed_once_in_each_epoch() -> None:
    rig = Rig()
    counts = []
    for is_moved in (False, False, True, False):
        if is_moved:
            rig.committer.epoch = c.next_epoch(rig.node)
        rig.committer.add([c.retain("lamp", b"Online"), c.clear("none")])
        counts.append(len(rig.drain()))
    assert counts == [1, 0, 1, 0]


@pytest.mark.parametrize(("behind", "verdict"), [(0, "APPLIED"), (1, "REFUSED")])
def test_a_merge_must_have_seen_the_one_before_it(behind: int, verdict: str) -> None:
    node = c.serving_cluster()
    for writer, seen_index in ((1, 1), (2, node.state.position.index + 1 - behind)):
        span = {"writer": writer, "first_number": 1, "last_number": 1, "seen_index": seen_index}
        result = node.result(Operation(change_broker={"spool": span, "changes": [c.clear(str(writer))]}))
    assert (result.verdict.name, node.state.broker.merged_retained_count) == (
        verdict,
        1 + (verdict == "APPLIED"),
    )


def test_the_cursor_of_any_writer_outlives_a_restart() -> None:
    node = c.serving_cluster()
    merge(node, (0, 0), writer=2**64 - 2)
    node.reopen()
    assert node.state.broker.cursors.of(2**64 - 2) == 1
