"""Applies the broker's operations to a state, and reads its tables."""

from __future__ import annotations

import numpy as np

from appliance.state import OperationResult
from appliance.tsdb.encoding.batch import Batch
from appliance.tsdb.encoding.batch_codec import encode_batch
from appliance.tsdb.encoding.series_keys import key_of
from raftberry.internal.v1 import command_pb2
from raftberry.internal.v1.broker_pb2 import BrokerChange
from tests.state.broker import changes as c
from tests.state.fakes import Cluster

KEY = key_of("s", "m")


def operation(
    sequence: int, *changes: BrokerChange, epoch: int = 1, writer: int = 5, series_id: int = 0
) -> command_pb2.Operation:
    """Return an operation. With a series id, it has one reading whose time is the sequence."""
    change = command_pb2.ChangeBroker(epoch=epoch, sequence=sequence, writer=writer, changes=changes)
    if series_id:
        bits = np.array([1.5]).view(np.int64)
        names = [KEY] if series_id < 0 else []
        encode_batch(Batch(np.array([series_id]), np.array([sequence]), bits, names), change.readings)
    return command_pb2.Operation(change_broker=change)


def apply_next(node: Cluster, *changes: BrokerChange) -> OperationResult:
    return node.apply(operation(node.state.broker.sequence + 1, *changes)).results[0]


def contents(node: Cluster) -> list[BrokerChange]:
    return c.contents_of(node.state.broker)
