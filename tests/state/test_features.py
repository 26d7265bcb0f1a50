"""Feature levels in the replicated state: versions that are mixed never read an entry differently."""

from __future__ import annotations

import pytest

from appliance import features
from appliance.errors import DataDirectoryRefused, Fatal
from appliance.state import StateMachine, StateOptions
from appliance.state.layouts import decode_features, encode_features
from appliance.state.operations import raise_feature_level
from raftberry.internal.v1 import command_pb2
from tests.state.fakes import LEVELS, NOW, Cluster, write

LATER = StateOptions(feature_level_max=features.LEVEL + 1)
"""A version after this one."""


def test_a_new_cluster_has_the_first_feature_level() -> None:
    assert StateMachine().feature_level == features.FIRST


def test_a_level_never_falls_and_survives_a_checkpoint_which_an_earlier_version_refuses() -> None:
    node = Cluster(LATER, level=features.LEVEL + 1)
    node.raise_level(features.FIRST)
    node.reopen()
    assert node.state.feature_level == features.LEVEL + 1
    with pytest.raises(DataDirectoryRefused, match="install the version of the other nodes"):
        StateMachine.restore(node.store.reader())


def test_a_version_that_does_not_know_the_level_stops_at_the_entry() -> None:
    with pytest.raises(Fatal, match=r"log entry 2 needs a later version of Raftberry.*nothing is lost"):
        Cluster(level=features.LEVEL + 1)


def test_a_kind_of_operation_from_the_future_is_never_passed_over() -> None:
    """Field 1,000 of Operation, a message: an older version must not call it empty and go on."""
    operation = command_pb2.Operation.FromString(b"\xc2\x3e\x00")
    with pytest.raises(Fatal, match="needs a later version"):
        Cluster().apply(operation)


def test_the_level_has_golden_bytes() -> None:
    assert encode_features(2).hex() == "010002"
    assert decode_features(encode_features(2)) == 2


@pytest.mark.parametrize("level", LEVELS)
def test_a_level_that_two_leaders_raise_begins_once(level: int) -> None:
    """The cluster has a reading of the future, and its clock is set back."""
    hashes = set()
    for raised in ([], [raise_feature_level(level, 1)]):
        node = Cluster(level=features.FIRST)
        node.commit(write([NOW], [1.0], "before"))
        node.raise_level(level)
        node.commit(write([NOW, 2 * NOW], [1.0, 2.0], "after"))
        node.unix_ns -= 10**12
        node.commit(*raised)
        node.reopen()
        hashes.add(node.hash())
        assert node.state.descriptions.feeds.first_ref == 2
    assert len(hashes) == 1


def test_nodes_that_restarted_at_different_entries_agree_on_the_times_once_their_level_has_them() -> None:
    steady, restarted = Cluster(level=features.FIRST), Cluster(level=features.FIRST)
    for node in (steady, restarted):
        node.commit(elapsed_ns=10**12)
        node.unix_ns = NOW
        node.reopen() if node is restarted else node.checkpoint()
        node.commit(raise_feature_level(features.LEVEL, NOW - 5))
        assert (node.state.times.highest_ns, node.state.retention.clock.time_ns) == (NOW, NOW - 5)
    assert steady.hash() == restarted.hash()
