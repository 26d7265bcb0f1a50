"""A rolling upgrade of three real nodes under load, with leaders of both versions, that loses nothing.

`python -m tests.process.support.upgrading TREE [--reverse]` upgrades from the version in another source tree, which has
been set up, to this one; --reverse goes from this one to the other. script/check upgrade runs it. It prints each step,
and an AssertionError says what was wrong.

The load: single readings, a stream, keys, lists of many series, backlogs, and columns that are rolled up meanwhile.
"""

from __future__ import annotations

import sys
import tempfile
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import grpc

from appliance import features
from appliance.state import StateMachine, StateOptions
from appliance.storage.lmdb_store import LmdbStore
from raftberry.v1 import (
    maintenance_pb2,
    maintenance_pb2_grpc,
    policy_pb2,
    policy_pb2_grpc,
)
from tests.process.support.bulk_writers import BacklogWriter, ColumnWriter, ListWriter
from tests.process.support.client import check_retryable, readings_of
from tests.process.support.membership import lead
from tests.process.support.nodes import ROOT, Cluster, Node, Program, wait_for
from tests.process.support.writers import Writer, check_all, start_writers, wait_more

CALL_TIMEOUT_S = 60.0


def program_in(tree: Path) -> Program:
    """Return the version in a source tree that has been set up. It applies policies without delay."""
    launcher = Path(__file__).with_name("quick_retention.py")
    command = (str(tree / ".venv" / "bin" / "python"), "-P", str(launcher))
    return Program("this tree" if tree == ROOT else tree.name, tree, command)


def change_program(cluster: Cluster, node: Node, program: Program) -> None:
    """Stop the node as a package upgrade does, and start another version of it."""
    assert node.terminate() == 0, node.log[-3000:]
    node.program = program
    node.start()
    cluster.wait_following(node)


def upgrade_under_load(
    cluster: Cluster,
    program: Program,
    after_each: Callable[[Node], None] = lambda _: None,
    *,
    pause_s: float = 0,
    is_brief: bool = False,
) -> list[str]:
    """Upgrade the nodes of a running cluster one after another. Return a readable line for each step.

    With `is_brief`, only the first and the last node meet downgrades, changes of the leader and kills.
    """
    writers = start_writers(
        cluster.endpoints,
        ListWriter("lists", cluster.endpoints, first=1, pause_s=pause_s),
        ColumnWriter("columns", cluster.endpoints, first=2, pause_s=pause_s),
        BacklogWriter("backlog", cluster.endpoints, first=0, pause_s=pause_s),
        pause_s=pause_s,
    )
    story = []
    try:
        wait_more(writers, "before the upgrade")
        for node in cluster.nodes:
            if is_brief and node in cluster.nodes[1:-1]:
                change_program(cluster, node, program)
            else:
                story.append(_upgrade(cluster, node, program, writers))
            after_each(node)
    except BaseException:
        for writer in writers:
            writer.stop()
        raise
    story.append(check_all(cluster, writers))
    return story


def _upgrade(cluster: Cluster, node: Node, program: Program, writers: list[Writer]) -> str:
    """Kill and upgrade one node, downgrade it and upgrade it again. Then let each version lead, and kill a node."""
    old = node.program
    node.checkpoint()
    wait_more(writers, f"before {node.name} is killed")
    # An update of the whole root may follow a power cut.
    node.kill()
    node.program = program
    node.start()
    cluster.wait_following(node)
    waiting = [one for one in cluster.nodes if one.program == old]
    if waiting:
        # While one node still runs the old version, every node may return to it: with a checkpoint of the new
        # version, and entries that it formed as the leader.
        lead(cluster, node)
        node.checkpoint()
        wait_more(writers, f"before {node.name} goes back")
        change_program(cluster, node, old)
        _verify(cluster)
        change_program(cluster, node, program)
    leaders = [node, *waiting[:1]]
    for leader in leaders:
        lead(cluster, leader)
        wait_more(writers, f"while {leader.name} ({leader.program.name}) leads")
    follower = next(one for one in cluster.nodes if one is not leaders[-1])
    follower.checkpoint()
    follower.kill()
    wait_more(writers, f"while {follower.name} is away")
    follower.start()
    cluster.wait_following(follower)
    _verify(cluster)
    way = " -> ".join([old.name, program.name] * (2 if waiting else 1))
    led = " and ".join(f"{leader.name} ({leader.program.name})" for leader in leaders)
    return f"{node.name}: {way}; led by {led}; {follower.name} killed and back; equal hashes"


def _verify(cluster: Cluster) -> None:
    """Assert that all nodes have the same state at one index, whichever versions they run."""

    def hashes() -> set[bytes] | None:
        stub = maintenance_pb2_grpc.MaintenanceServiceStub(cluster.leader().channel)
        try:
            answer = stub.Verify(maintenance_pb2.VerifyRequest(), timeout=CALL_TIMEOUT_S)
        except grpc.RpcError as error:
            check_retryable(error)
            return None
        found = [member.hash for member in answer.members if member.hash]
        return set(found) if len(found) == len(cluster.nodes) else None

    assert len(wait_for("the hashes of all nodes", hashes)) == 1


def _roll_up_columns(node: Node) -> None:
    policy = policy_pb2.Policy(
        sensor="columns", metric="*", roll_ups=[policy_pb2.RollUp(width_nano=60 * 10**9)]
    )
    stub = policy_pb2_grpc.PolicyServiceStub(node.channel)
    stub.SetPolicy(policy_pb2.SetPolicyRequest(policy=policy), timeout=CALL_TIMEOUT_S)


def _check_roll_ups(node: Node) -> str:
    count = len(readings_of(node.channel, "columns", "all-sent"))
    wait_for(
        "roll-ups that count every reading",
        lambda: sum(value for _, value in readings_of(node.channel, "columns", "*@1m.count")) == count,
    )
    return f"the roll-ups count each of {count} readings once"


def stored_level(node: Node) -> int:
    """Stop a node, and return the feature level of its last checkpoint."""
    node.kill()
    with closing(LmdbStore.open(node.data)) as store, store.snapshot() as reader:
        return StateMachine.restore(reader, StateOptions()).feature_level


def main() -> None:
    other = program_in(Path(sys.argv[1]).resolve())
    old, new = (program_in(ROOT), other) if "--reverse" in sys.argv else (other, program_in(ROOT))
    with (
        tempfile.TemporaryDirectory(prefix="raftberry-nodes-") as folder,
        Cluster(Path(folder), program=old) as cluster,
    ):
        cluster.start()
        _roll_up_columns(cluster.leader())
        for line in upgrade_under_load(cluster, new):
            print(line, flush=True)
        print(_check_roll_ups(cluster.leader()))
        assert max(map(stored_level, cluster)) == features.LEVEL
        print(f"feature level {features.LEVEL} under load")


if __name__ == "__main__":
    main()
