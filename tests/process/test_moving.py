"""Replaced boards and changed addresses, under load, with real processes."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

import pytest

from raftberry.v1 import cluster_pb2
from tests.process.support.membership import join, remove, stub_of
from tests.process.support.nodes import Cluster, Node, free_address, wait_for
from tests.process.support.writers import check_all, start_writers, wait_more


@pytest.mark.long
def test_a_replaced_board_keeps_its_name_and_the_old_card_stands_by(cluster: Cluster, tmp_path: Path) -> None:
    first, dead = cluster.nodes[0], cluster.nodes[2]
    writers = start_writers(cluster.endpoints[:2])
    wait_more(writers, "before the board dies")
    old_id = next(peer.member_id for peer in first.wait_status().peers if peer.name == "n3")
    dead.kill()
    remove(first, "n3")
    cluster.nodes.remove(dead)
    new = join(cluster, first, "n3", tmp_path / "new-card" / "n3")
    wait_more(writers, "with the new board")
    peers = {peer.name: peer.member_id for peer in first.wait_status().peers}
    assert sorted(peers) == ["n1", "n2", "n3"]
    assert peers["n3"] != old_id
    # The old SD card in another board: its member id stays removed, and the node that holds it stands by.
    with dead:
        dead.start()
        dead.wait_role(cluster_pb2.ROLE_REMOVED)
        wait_more(writers, "with the old card back")
        assert new.is_running
        print(f"a board replaced under load: {check_all(cluster, writers)}")


@pytest.mark.long
def test_nodes_that_return_with_other_addresses_are_found(
    cluster: Cluster,
) -> None:
    first, second, third = cluster.nodes
    # The client addresses stay the same. Only the peer addresses change, as with DHCP.
    writers = start_writers(cluster.endpoints)
    wait_more(writers, "before")
    move([second])
    wait_found(cluster)
    wait_more(writers, "with one that moved")
    move([first, third])
    wait_found(cluster)
    wait_more(writers, "with two that moved at once")
    # The two nodes that moved know each other's new addresses: only then are they a majority without the
    # third.
    second.kill()
    wait_more(writers, "without the one that stayed")
    second.start()
    cluster.wait_following(second)
    print(f"addresses changed under load: {check_all(cluster, writers)}")


def test_all_nodes_find_each_other_at_new_addresses_after_a_change_of_membership(cluster: Cluster) -> None:
    """The list of members that they keep has only old addresses: their own options tell the new ones."""
    writers = start_writers(cluster.endpoints)
    wait_more(writers, "before")
    move([cluster.nodes[1]])
    wait_found(cluster)
    wait_for(
        "every node's list to be later than the founding one",
        lambda: all(listed_version(node) > 1 for node in cluster),
    )
    places = {node.name: free_address() for node in cluster}
    for node in cluster:
        node.kill()
    for node in cluster:
        node.peer_address = places[node.name]
        node.initial_members = ",".join(f"{name}={place}" for name, place in places.items())
    first, *others = cluster.nodes
    first.start()
    alarms = wait_for("the addresses that were tried", lambda: absences(first))
    assert all(any(places[node.name] in alarm for alarm in alarms) for node in others), alarms
    for node in others:
        node.start()
    wait_found(cluster)
    wait_more(writers, "with all that moved")
    print(f"all addresses changed: {check_all(cluster, writers)}")


def listed_version(node: Node) -> int:
    version: int = (
        stub_of(node).ListMembers(cluster_pb2.ListMembersRequest(), timeout=60).configuration_version
    )
    return version


def absences(node: Node) -> list[str]:
    status = node.status()
    return [alarm for alarm in status.alarms if "is not connected; tried" in alarm] if status else []


def move(nodes: Sequence[Node]) -> None:
    for node in nodes:
        node.kill()
    for node in nodes:
        old, node.peer_address = node.peer_address, free_address()
        # The node's own configuration has the new address; those of the others still have the old one.
        node.initial_members = node.initial_members.replace(old, node.peer_address)
        node.start()


def wait_found(cluster: Cluster) -> None:
    """Wait until all nodes are connected and every configuration has the present addresses."""
    addresses = {node.name: node.peer_address for node in cluster}
    for node in cluster:
        node.wait_status(
            f"know {addresses}",
            lambda status: {one.name: one.peer_address for one in status.peers if one.connected} == addresses,
        )
