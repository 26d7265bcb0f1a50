"""The data directory of a founder, and a new cluster made from it."""

from __future__ import annotations

from pathlib import Path

from appliance.model import NO_OP, ClusterId, Entry, HardState, MachineId, Member, MemberId
from appliance.node.recovery import force_new_cluster
from appliance.replication.writes.next_entry import NextEntry
from appliance.state.operations import found_cluster, put_key
from appliance.storage.batch import Append, SetHardState
from appliance.storage.directory import DataDirectory
from raftberry.internal.v1 import command_pb2

FOUNDERS = tuple(
    Member(MemberId(10 + number), name, number, f"10.0.0.{number}:7441")
    for number, name in enumerate(("a", "b", "c"), 1)
)
OLD, HALF, NEW = ClusterId(77), ClusterId(88), ClusterId(99)
LAST = 9


class PowerCut(BaseException):
    pass


def open_directory(tmp_path: Path) -> DataDirectory:
    return DataDirectory.open(
        tmp_path / "data",
        name="a",
        machine_id=MachineId("m1"),
        founders=("a", "b", "c"),
        draw_member_id=lambda: FOUNDERS[0].member_id,
    )


def entry_of(operation: command_pb2.Operation) -> bytes:
    batch = NextEntry()
    batch.add(operation.SerializeToString())
    return batch.encode(time_unix_nano=1_800_000_000_000_000_000, elapsed_ns=1)


def make_founder(tmp_path: Path, *, has_log: bool = True) -> None:
    """Make the directory of one of three founders. Its store never had a checkpoint, and its log ends in the ring."""
    entries: tuple[Entry, ...] = (
        (NO_OP, 2, 1),
        (entry_of(found_cluster(FOUNDERS)), 3, 1),
        *((entry_of(put_key(f"k{index}", b"v")), index, 1) for index in range(4, LAST + 1)),
    )
    with open_directory(tmp_path) as directory:
        directory.set_cluster(OLD, FOUNDERS)
        directory.journal.recover()
        directory.journal.begin_boot()
        if has_log:
            directory.journal.allow_ring()
            directory.journal.commit([Append(entries[:-2]), SetHardState(HardState(1, None, LAST - 2))])
            directory.journal.commit([Append(entries[-2:]), SetHardState(HardState(1, None, LAST, LAST))])


def force(tmp_path: Path, cluster_id: ClusterId) -> force_new_cluster.Holding:
    with open_directory(tmp_path) as directory:
        return force_new_cluster.force_new_cluster(
            directory,
            draw_cluster_id=lambda: cluster_id,
            peer_address="10.0.0.1:7441",
            machine_id=MachineId("m1"),
        )


def check_recovered(tmp_path: Path, removed: list[str]) -> None:
    with open_directory(tmp_path) as directory:
        assert directory.identity.cluster_id == NEW
        alone = force_new_cluster.examine(directory).configuration
    assert [member.name for member in alone.members] == ["a"]
    assert alone.members[0].is_voter
    assert alone.removed == tuple(member.member_id for member in FOUNDERS if member.name in removed)
