"""A node as it is installed: alone, on loopback, without encryption. Every account of its machine reaches its ports."""

from __future__ import annotations

import socket
from pathlib import Path

import grpc
import pytest

from appliance.peers.wire import SERVICE, Lane, prelude_of
from appliance.util.addresses import split_address
from raftberry.internal.v1 import peer_pb2
from tests.peers.harness import framed
from tests.process.support.nodes import READY_TIMEOUT_S, Node, plain_channel


def code_of(node: Node, method: str) -> grpc.StatusCode:
    with plain_channel(node.peer_address) as channel:
        return channel.unary_unary(f"/{SERVICE}/{method}").future(b"", timeout=READY_TIMEOUT_S).code()


def answers_a_hello(node: Node) -> bool:
    prelude = prelude_of(Lane.LIVE)
    hello = peer_pb2.Frame(from_member=7, hello=peer_pb2.Hello(name="other")).SerializeToString()
    with socket.create_connection(split_address(node.peer_address, what="x"), READY_TIMEOUT_S) as lane:
        lane.sendall(prelude)
        assert lane.recv(len(prelude), socket.MSG_WAITALL) == prelude
        lane.sendall(framed(hello))
        return b"cluster of one" not in lane.recv(4_096)


@pytest.mark.parametrize("is_dev_cluster", [False, True])
def test_the_peer_port_of_a_new_node_takes_nobody_except_in_a_dev_cluster(
    tmp_path: Path, is_dev_cluster: bool
) -> None:
    with Node("n1", tmp_path / "n1", secured=True) as node:
        node.start(arguments=["--trust-loopback"] if is_dev_cluster else [])
        node.wait_serving()
        assert code_of(node, "Found") is grpc.StatusCode.OK
        assert (code_of(node, "FetchAuthority") is grpc.StatusCode.UNAVAILABLE) is not is_dev_cluster
        assert answers_a_hello(node) is is_dev_cluster
