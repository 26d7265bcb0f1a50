"""Changes of membership as an operator makes them: a node joins, leads, leaves, is rebuilt or is restored."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import grpc

from appliance.host.machine_id import machine_id
from appliance.model import ClusterId, Configuration, Member, MemberId
from appliance.storage.directory import DataDirectory
from raftberry.v1 import cluster_pb2, cluster_pb2_grpc
from tests.process.support.nodes import THIS_TREE, Cluster, Node, Program, raftberry, wait_for

CALL_TIMEOUT_S = 60.0


def stub_of(node: Node) -> cluster_pb2_grpc.ClusterServiceStub:
    return cluster_pb2_grpc.ClusterServiceStub(node.channel)


def join(cluster: Cluster, through: Node, name: str, data: Path) -> Node:
    """Add a node to an insecure cluster, and wait until it votes. `raftberry join` needs certificates."""
    node = add_member(cluster, through, name, data)
    node.wait_voters(len(cluster.nodes))
    return node


def add_member(cluster: Cluster, through: Node, name: str, data: Path) -> Node:
    """Add a node to an insecure cluster, and start it."""
    node = Node(name=name, data=data)
    with open_directory(node, draw=int.from_bytes(name.encode().rjust(8, b"#")[-8:], "big")) as directory:
        member_id = directory.identity.member_id
        request = cluster_pb2.AddMemberRequest(
            name=name, member_id=f"{member_id:016x}", peer_address=node.peer_address
        )
        added = stub_of(through).AddMember(request, timeout=CALL_TIMEOUT_S)
        listed = wait_for("the new member in the list", lambda: _listed(through, added.configuration_version))
        configuration = Configuration(listed.configuration_version, tuple(map(_member, listed.members)))
        directory.join(ClusterId(int(added.cluster_id, 16)), configuration)
    cluster.nodes.append(node)
    node.start()
    return node


def open_directory(node: Node, *, draw: int) -> DataDirectory:
    return DataDirectory.open(
        node.data, name=node.name, machine_id=machine_id(), founders=[node.name], draw_member_id=lambda: draw
    )


def remove(through: Node, name: str) -> None:
    stub_of(through).RemoveMember(cluster_pb2.RemoveMemberRequest(member=name), timeout=CALL_TIMEOUT_S)


def lead(cluster: Cluster, node: Node) -> None:
    """Make this node the leader. While it lags, the transfer is refused and requested again."""

    def leads() -> bool:
        leader = cluster.leader()
        if leader is not node:
            request = cluster_pb2.TransferLeadershipRequest(target=node.name)
            with suppress(grpc.RpcError):
                stub_of(leader).TransferLeadership(request, timeout=CALL_TIMEOUT_S)
        return leader is node

    wait_for(f"{node.name} to lead", leads)


def rebuild(node: Node, old_id: str) -> cluster_pb2.GetStatusResponse:
    """Start a node that cannot vote with its data, and wait until it has become a new one of three voters."""
    node.rebuild_after = "1ms"
    node.start()
    return wait_rebuilt(node, old_id)


def wait_rebuilt(node: Node, old_id: str) -> cluster_pb2.GetStatusResponse:
    node.wait_status("be a new member", lambda status: status.member_id not in ("", old_id))
    return node.wait_voters(3)


@contextmanager
def restored(backup: Path, data: Path, name: str = "n9", *, program: Program = THIS_TREE) -> Iterator[Node]:
    """Restore a backup, and serve it as a cluster of one."""
    raftberry("restore", str(backup), "--data", str(data), "--name", name, program=program)
    with Node(name, data, program=program) as node:
        node.serve()
        yield node


def _listed(through: Node, version: int) -> cluster_pb2.ListMembersResponse | None:
    response: cluster_pb2.ListMembersResponse = stub_of(through).ListMembers(
        cluster_pb2.ListMembersRequest(), timeout=CALL_TIMEOUT_S
    )
    return response if response.configuration_version >= version else None


def _member(peer: cluster_pb2.Peer) -> Member:
    return Member(MemberId(int(peer.member_id, 16)), peer.name, peer.number, peer.peer_address, peer.voter)
