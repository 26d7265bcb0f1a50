"""Small states, and backup files of them."""

from __future__ import annotations

from pathlib import Path

import numpy as np

from appliance.model import ClusterId, MachineId, Member, MemberId, ValueType
from appliance.node.recovery.backup_file import encode_backup
from appliance.node.recovery.restoring import NewNode
from appliance.state import StateMachine, operations
from appliance.state.alarms.rules import Condition, Rule
from appliance.state.operations import encode_command
from raftberry.internal.v1 import backup_pb2
from tests.state.alarms.home import SECOND, Home
from tests.storage.memory import MemoryDisk, MemoryStore

OLD = Member(MemberId(7), "old", 1, "old:7441")
GOLDEN = Path(__file__).resolve().parents[2] / "data" / "backup-format-1.backup"


def a_state() -> tuple[StateMachine, MemoryStore]:
    """Build the state of three commands, checkpointed at index 4 in term 2."""
    state, store = StateMachine(), MemoryStore(MemoryDisk())
    columns = operations.encode_columns(
        "kitchen",
        "temperature",
        np.arange(100).tobytes(),
        (np.arange(100) / 4).tobytes(),
        value_type=ValueType.FLOAT,
    )
    for index, operation in enumerate(
        [
            operations.found_cluster([OLD]),
            operations.write_readings([columns], producer_id="p", sequence=1),
            operations.put_key("mode", b"away"),
        ],
        start=2,
    ):
        state.apply(index, 2, encode_command([operation], time_unix_nano=index, elapsed_nano=index))
    work = state.capture_checkpoint()
    for batch in work.batches(store.snapshot):
        store.commit(batch)
    state.checkpoint_done(work)
    return state, store


def an_alarmed_state() -> MemoryStore:
    """Return the checkpoint of a home whose freezer is too warm, with a message that is not sent yet."""
    home = Home(Rule("freezer", "freezer", "temperature", Condition.ABOVE, -10.0, -10.0))
    home.commit(operations.found_cluster([OLD]))
    home.read(-5.0)
    home.wait(SECOND)
    assert home.state.alarms.events.open_count == 1
    store = MemoryStore(MemoryDisk())
    for batch in home.state.capture_checkpoint().batches(store.snapshot):
        store.commit(batch)
    return store


def a_header() -> backup_pb2.BackupHeader:
    return backup_pb2.BackupHeader(
        cluster_id=5, index=4, term=2, time_unix_nano=1_800_000_000_000_000_000, version="0.1.0", node="old"
    )


def a_backup(store: MemoryStore) -> bytes:
    with store.snapshot() as reader:
        return b"".join(encode_backup(a_header(), reader))


def a_node(name: str = "new") -> NewNode:
    return NewNode(
        name, MachineId("machine"), "new:7441", lambda: 9, lambda member: ClusterId(member + 1), lambda *_: ""
    )
