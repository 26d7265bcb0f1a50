"""The command policy on real nodes."""

from __future__ import annotations

from raftberry.v1 import policy_pb2, policy_pb2_grpc, reading_pb2, reading_pb2_grpc
from tests.process.support.nodes import Cluster, Node


def test_a_policy_says_how_many_series_it_matches(node: Node) -> None:
    node.command("write", "roll/a", "t", "1")
    for globs, words in (
        (
            "roll/*",
            "matches no series now: it was read as sensor 'roll', metric '*'. 'roll/*/*' matches 1 series",
        ),
        ("roll/*/*", "matches 1 series now"),
    ):
        done = node.command("policy", "set", globs, "--keep", "90d")
        assert words in done.stderr
        node.command("policy", "delete", globs)


def test_a_policy_is_set_through_one_node_and_seen_through_another(cluster: Cluster) -> None:
    one, other = cluster.nodes[:2]
    made = one.row("policy", "set", "greenhouse/*", "--keep", "90d", "--rollup", "1m:2y")
    assert (made["series"], made["keep"], made["roll_ups"]) == ("greenhouse/*", "90d", ["1m:2y"])
    listed = other.row("policy", "list")
    assert (listed["series"], listed["roll_ups"]) == ("greenhouse/*", ["1m:2y"])
    refused = one.command("policy", "set", "x", "--keep", "1s", status=2)
    assert "a minute to 292 years" in refused.stderr
    other.command("policy", "delete", "greenhouse")
    other.command("policy", "delete", "greenhouse", status=4)
    readings = reading_pb2_grpc.ReadingServiceStub(cluster.nodes[0].channel)
    assert next(readings.ListSeries(reading_pb2.ListSeriesRequest(), timeout=30)).index > 0
    one.command("policy", "set", "barn/east/*", "--keep", "1m")
    sensors = other.row("policy", "list")
    assert (sensors["sensor"], sensors["metric"]) == ("barn/east", "*")
    one.command("policy", "delete", "barn/east/*")
    policies = policy_pb2_grpc.PolicyServiceStub(cluster.nodes[0].channel)
    odd = policy_pb2.Policy(sensor="barn", metric="east/*", keep_nano=60 * 10**9)
    policies.SetPolicy(policy_pb2.SetPolicyRequest(policy=odd), timeout=30)
    one.command("policy", "delete", "barn/east/*")
    cluster.wait_equal_state()


def test_a_policy_keeps_its_zone_and_warns_before_it_is_set(node: Node) -> None:
    node.command("write", "zoned", "e" * 185, "1")
    command = ("policy", "set", "zoned", "--rollup", "1mo:9y", "--timezone", "europe/rome")
    assert node.row(*command, "--dry-run")["refused_count"] == 1
    assert "zoned" not in node.command("policy", "list").stdout
    assert "warning: 1 of the roll-ups cannot be written" in node.command(*command).stderr
    listed = node.row("policy", "list")
    assert (listed["roll_ups"], listed["time_zone"]) == (["1mo:9y"], "Europe/Rome")
    node.command("policy", "delete", "zoned")
