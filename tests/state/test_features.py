"""Feature levels in the replicated state: versions that are mixed never read an entry differently."""

from __future__ import annotations

import pytest

from appliance import features
from appliance.errors import DataDirectoryRefused, Fatal
from appliance.state import StateMachine, StateOptions
from appliance.state.layouts import decode_features, encode_features
from raftberry.internal.v1 import command_pb2
from tests.state.fakes import Cluster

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
