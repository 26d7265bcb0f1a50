"""One machine and its copy, and the replacement of a dead member, with the commands that an owner types."""

from __future__ import annotations

from raftberry.v1 import access_pb2, access_pb2_grpc
from tests.process.support.nodes import HOST


def test_a_copy_has_no_vote_and_is_replaced_only_while_it_is_off(make_cluster) -> None:
    first, copy, successor = cluster = make_cluster(secured=True)
    successor.name = copy.name
    cluster.start()
    joined = copy.join(first, first.invite("--copy"))
    assert "n2 is a copy of cluster" in joined.stderr
    assert "on one disk, that of n1" in joined.stderr
    assert (
        "its own successor" in first.command("invite", "--host", HOST, "--replace", "n1", status=None).stderr
    )
    request = access_pb2.CreateInviteRequest(uses=1, ttl_seconds=600, replace="n2")
    made = access_pb2_grpc.AccessServiceStub(first.channel).CreateInvite(
        request, timeout=60, wait_for_ready=True
    )
    assert made.copy, "Settings shows the line for a container only for a copy"
    invite = first.invite("--replace", "n2")
    assert "replaces n2, which is running" in successor.join(first, invite, status=None).stderr
    copy.kill()
    first.command("kv", "put", "alone", "stored")
    first.wait_problem("not connected")
    assert "n2 is a copy of cluster" in successor.join(first, invite).stderr
    assert {peer.name: peer.voter for peer in first.wait_status().peers} == {"n1": True, "n2": False}
    assert "stored" in successor.command("kv", "get", "alone").stdout
