"""The attacks of test_attacks.py, repeated on the connections between nodes (peers/dialling.py).

Fixtures and helpers come from test_attacks.py. test_attacks_ablation.py leaves the defences out.
"""

from __future__ import annotations

import pickle
import socket
import ssl
import struct
from collections.abc import Sequence
from datetime import UTC, datetime
from pathlib import Path

import grpc
import pytest

from appliance import features
from appliance.model import hex_id, member_host
from appliance.peers.wire import FRAME_BYTES_MAX, Lane, prelude_of
from appliance.security import profile
from appliance.security.keyring import Authority
from appliance.util.addresses import split_address
from raftberry.internal.v1 import peer_pb2
from raftberry.v1 import cluster_pb2
from tests.peers.harness import framed
from tests.process import test_attacks as attacks
from tests.process.support.membership import remove
from tests.process.support.nodes import Cluster, Node
from tests.process.test_attacks import (
    Bomb,
    Meanwhile,
    authority_code,
    authority_of,
    client_pem,
    cluster,
    forged_pem,
    ids_of,
    meanwhile,
    own_pem,
    writer_token,
)

__all__ = ["cluster", "meanwhile", "writer_token"]

PRELUDE = prelude_of(Lane.LIVE)


def lane_to(node: Node) -> socket.socket:
    """Open a connection and exchange the prelude, which comes before TLS."""
    plain = socket.create_connection(split_address(node.peer_address, what="x"), timeout=60)
    plain.sendall(PRELUDE)
    answer = b""
    while len(answer) < len(PRELUDE):
        answer += plain.recv(len(PRELUDE) - len(answer))
    assert answer == PRELUDE
    return plain


def trusting(node: Node, pem: tuple[bytes, bytes] | None, folder: Path) -> ssl.SSLContext:
    """Return the TLS context of a client that trusts the node's CA and shows `pem`: (key, certificate)."""
    context = ssl.create_default_context(cadata=authority_of(node).pem.decode())
    if pem is not None:
        file = folder / "shown.pem"
        file.write_bytes(b"".join(pem))
        context.load_cert_chain(file)
    return context


def hello_of(node: Node, claimed: Node) -> bytes:
    """Build the first frame of a lane to the node, in the name of another member."""
    (cluster_id, to_member), (_, from_member) = ids_of(node), ids_of(claimed)
    frame = peer_pb2.Frame(from_member=from_member, boot_count=1 << 40, term=1, high_index=1 << 50)
    frame.hello.protocol, frame.hello.cluster_id, frame.hello.to_member = 1, cluster_id, to_member
    frame.hello.name, frame.hello.boot_nonce = claimed.name, 12_345
    frame.hello.feature_level = features.LEVEL
    return frame.SerializeToString()


def answers(
    node: Node, context: ssl.SSLContext, *frames: bytes
) -> Sequence[peer_pb2.ExchangeResponse] | None:
    """Send frames and return the node's first response: () if it closes the connection, None if TLS fails."""
    with lane_to(node) as plain:
        try:
            with context.wrap_socket(plain, server_hostname=member_host(*ids_of(node))) as inside:
                inside.sendall(framed(*frames))
                head = inside.recv(4)
                if len(head) < 4:
                    return ()
                return [peer_pb2.ExchangeResponse.FromString(inside.recv(struct.unpack(">I", head)[0]))]
        except OSError:
            return None


def is_refused(responses: Sequence[peer_pb2.ExchangeResponse] | None) -> bool:
    return responses is not None and [one.end_reason.partition(":")[0] for one in responses] == ["refused"]


def test_a_lane_answers_nothing_without_a_certificate(
    cluster: Cluster, meanwhile: Meanwhile, tmp_path: Path
) -> None:
    for node in cluster.nodes:
        said = answers(node, trusting(node, None, tmp_path), hello_of(node, cluster.nodes[1]))
        assert not said


def test_a_certificate_of_another_ca_opens_no_lane(
    cluster: Cluster, meanwhile: Meanwhile, tmp_path: Path
) -> None:
    node, victim = cluster.nodes[:2]
    cluster_id, member_id = ids_of(victim)
    pem = forged_pem(Authority.create(cluster_id), cluster_id, member_id, end=profile.NEVER)
    assert not answers(node, trusting(node, pem, tmp_path), hello_of(node, victim))


def test_an_expired_certificate_opens_no_lane(cluster: Cluster, meanwhile: Meanwhile, tmp_path: Path) -> None:
    node, victim = cluster.nodes[:2]
    pem = forged_pem(authority_of(node), *ids_of(victim), end=datetime(2020, 1, 1, tzinfo=UTC))
    assert not answers(node, trusting(node, pem, tmp_path), hello_of(node, victim))


def test_a_clients_certificate_opens_no_lane(cluster: Cluster, meanwhile: Meanwhile, tmp_path: Path) -> None:
    node, victim = cluster.nodes[:2]
    context = trusting(node, client_pem(authority_of(node)), tmp_path)
    assert is_refused(answers(node, context, hello_of(node, victim)))


def test_a_member_opens_no_lane_in_the_name_of_another(
    cluster: Cluster, meanwhile: Meanwhile, tmp_path: Path
) -> None:
    node, mallory, victim = cluster.nodes
    context = trusting(node, own_pem(mallory), tmp_path)
    assert is_refused(answers(node, context, hello_of(node, victim)))


def test_a_removed_member_is_refused_and_gets_no_ca_key(
    cluster: Cluster, meanwhile: Meanwhile, tmp_path: Path
) -> None:
    first = cluster.nodes[0]
    with Node("n4", tmp_path / "n4", secured=True) as fourth:
        fourth.serve()
        fourth.join(first, first.invite())
        pem, hello = own_pem(fourth), hello_of(first, fourth)
        _, member_id = ids_of(fourth)
        fourth.kill()
        remove(first, hex_id(member_id))
        responses = answers(first, trusting(first, pem, tmp_path), hello)
        assert responses
        refusal = responses[0].refusal
        assert refusal.reason in (peer_pb2.Refusal.REASON_REMOVED, peer_pb2.Refusal.REASON_NOT_A_MEMBER)
        denied = authority_code(first, pem)
        assert denied is grpc.StatusCode.PERMISSION_DENIED
        fourth.start()
        meanwhile.await_more("while the removed node is back")
        fourth.wait_role(cluster_pb2.ROLE_REMOVED)
    first.wait_voters(3)


def test_tls_below_1_3_opens_no_lane(cluster: Cluster, meanwhile: Meanwhile, tmp_path: Path) -> None:
    node, other = cluster.nodes[:2]
    context = trusting(node, own_pem(other), tmp_path)
    context.minimum_version = context.maximum_version = ssl.TLSVersion.TLSv1_2
    assert not answers(node, context, b"no frame")


def test_a_pickle_in_a_lane_is_never_loaded(cluster: Cluster, meanwhile: Meanwhile, tmp_path: Path) -> None:
    marker = tmp_path / "loaded"
    payload = pickle.dumps(Bomb(str(marker)))
    node, mallory = cluster.nodes[:2]
    said = answers(node, trusting(node, own_pem(mallory), tmp_path), payload)
    assert said
    assert said[0].end_reason.startswith("bad frame:")
    assert not marker.exists()


def test_an_excessive_message_length_is_refused_at_once(
    cluster: Cluster, meanwhile: Meanwhile, tmp_path: Path
) -> None:
    node, mallory = cluster.nodes[:2]
    context = trusting(node, own_pem(mallory), tmp_path)
    with (
        lane_to(node) as plain,
        context.wrap_socket(plain, server_hostname=member_host(*ids_of(node))) as inside,
    ):
        inside.sendall(struct.pack(">I", FRAME_BYTES_MAX + 1))
        said = inside.recv(1_000)
    assert b"bad frame: a message of" in said


@pytest.mark.long
def test_lanes_that_send_single_bytes_are_closed(
    cluster: Cluster, meanwhile: Meanwhile, tmp_path: Path
) -> None:
    """Send slowly in the prelude, in the TLS handshake and in the first frame."""
    node, mallory = cluster.nodes[:2]
    place = split_address(node.peer_address, what="x")
    context, host = trusting(node, own_pem(mallory), tmp_path), member_host(*ids_of(node))
    slow = [
        *(socket.create_connection(place, timeout=60) for _ in range(5)),
        *(lane_to(node) for _ in range(5)),
        *(context.wrap_socket(lane_to(node), server_hostname=host) for _ in range(5)),
    ]
    said = (PRELUDE, b"\x16\x03\x01\x02\x00" + bytes(500), struct.pack(">I", 500) + bytes(500))
    attacks.trickle_until_closed(
        {connection: said[number // 5] for number, connection in enumerate(slow)}, "slow lanes to be closed"
    )
