"""Which node is behind an endpoint that does not answer."""

from __future__ import annotations

import json
from functools import partial

import pytest

from appliance.cli.cluster.silent_nodes import nodes_behind
from raftberry.v1 import cluster_pb2
from tests.cli.conftest import Raftberry
from tests.cli.served_node import ServedNode


def peer(name: str, address: str, *, connected: bool = False) -> cluster_pb2.Peer:
    return cluster_pb2.Peer(name=name, peer_address=address, connected=connected)


@pytest.mark.parametrize(
    ("endpoints", "peers", "names"),
    [
        (["pi-3.local:7440"], [peer("pi-3", "pi-3.local:7441")], ["pi-3"]),
        (["PI-3:7440"], [peer("pi-3", "192.168.1.3:7441", connected=True)], ["pi-3"]),
        (["[::1]:7440"], [peer("pi-3", "[0::1]:7441")], ["pi-3"]),
        (["pi-3:9000"], [peer("pi-3", "pi-3.local:7441")], ["pi-3"]),
        (["192.168.1.3:7440"], [peer("pi-3", "pi-3.local:7441")], ["pi-3"]),
        (
            ["127.0.0.1:7460", "127.0.0.1:7450"],
            [peer("node-2", "127.0.0.1:7451"), peer("node-3", "127.0.0.1:7461")],
            ["node-3", "node-2"],
        ),
        # The address matches no node, and the only other node is still connected.
        (["192.168.1.9:7440"], [peer("pi-3", "pi-3.local:7441", connected=True)], [None]),
        (["pi-9.local:7440"], [peer("pi-3", "pi-3.local:7441")], [None]),
        # Each address could belong to either node.
        (
            ["192.168.1.3:7440", "192.168.1.4:7440"],
            [peer("pi-3", "pi-3.local:7441"), peer("pi-4", "pi-4.local:7441")],
            [None, None],
        ),
        (["unix:/trial/node-2/raftberry.sock"], [peer("node-2", "127.0.0.1:7451")], ["node-2"]),
        (["/run/raftberry/socket"], [peer("pi-3", "pi-3.local:7441")], [None]),
    ],
)
def test_a_silent_endpoint_is_matched_to_a_node_by_its_address(
    endpoints: list[str], peers: list[cluster_pb2.Peer], names: list[str | None]
) -> None:
    found = nodes_behind(endpoints, peers)
    assert [found[one].name if one in found else None for one in endpoints] == names


def test_status_lists_an_unreachable_node_only_once(
    raftberry: Raftberry, nodes: list[ServedNode], node: ServedNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    nodes[0].add_absent_member()
    nodes[1].run(partial(nodes[1].node.read_barrier, 0, deadline_ns=None))
    lost = node
    lost.stop()
    monkeypatch.setenv("RAFTBERRY_ENDPOINTS", ",".join(one.address for one in (*nodes, lost)))
    lag = nodes[0].node.state.position.index
    rows = json.loads(raftberry("status", "-o", "json").out)
    assert [row["name"] for row in rows] == ["node-1", "node-2", "node-9"]
    assert (rows[2]["role"], rows[2]["lag"], rows[2]["endpoint"]) == ("unreachable", lag, lost.address)
    assert lost.address in rows[2]["alarms"][0]


def test_status_names_a_silent_node_without_a_leader(
    raftberry: Raftberry, nodes: list[ServedNode], node: ServedNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    nodes[0].add_absent_member()
    nodes[1].run(partial(nodes[1].node.read_barrier, 0, deadline_ns=None))
    lost = node
    lost.stop()
    monkeypatch.setenv("RAFTBERRY_ENDPOINTS", ",".join(one.address for one in (nodes[1], lost)))
    nodes[1].status["leader"] = ""
    rows = json.loads(raftberry("status", "-o", "json").out)
    silent = {row["name"]: row for row in rows if row["name"] != "node-2"}
    assert sorted(silent) == ["node-1", "node-9"]
    assert (silent["node-9"]["role"], silent["node-9"]["endpoint"]) == ("unreachable", lost.address)
    assert silent["node-9"]["lag"] is None, "only a leader knows how far the others are"
