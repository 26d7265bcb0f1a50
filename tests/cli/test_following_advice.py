"""The commands that problems of `status` advise, in situations that no scenario can make."""

from appliance.ingest.left_out import LeftOut
from tests.cli.served_node import served_cluster
from tests.mqtt.recording import received, recorder_for

THEN = 1_700_000_000 * 10**9


def problems(served):
    return {one.code: one.text for one in served.run(served.node.status).problems}


def test_one_of_two_voters_becomes_a_replica_and_keeps_its_readings(nodes, raftberry):
    nodes[0].store("hall", "t", {THEN: 1.0})
    assert "members demote NAME" in problems(nodes[0])["two_voters"]
    done = raftberry("members", "demote", "node-2")
    assert (done.status, "on one disk" in done.err) == (0, True)
    assert "two_voters" not in problems(nodes[0])
    assert [one.series for one in nodes] == [{("hall", "t"): {THEN: 1.0}}] * 2


def test_the_replica_of_two_voters_gets_its_vote(without_node):
    with served_cluster(3) as nodes:
        first = nodes[0]
        first.store("hall", "t", {THEN: 1.0})
        assert without_node("members", "demote", "node-3", "-e", first.address).status == 0
        assert "members promote --all" in problems(first)["two_voters"]
        assert without_node("members", "promote", "--all", "-e", first.address).status == 0
        assert "two_voters" not in problems(first)
        assert [one.series for one in nodes] == [{("hall", "t"): {THEN: 1.0}}] * 3


def test_the_filter_of_a_crowd_frees_its_series_and_no_others(without_node):
    with served_cluster(1, series_max=40) as (node,):
        topics = [
            "home/gateway/SYStoMQTT",
            *(f"home/gateway/BTtoMQTT/7A{number:010X}" for number in range(35)),
        ]
        recorder = node.run(lambda: recorder_for(node.node, LeftOut(), ["#"], series_max=40))
        node.run(recorder.record, [received(0, 0, topic, b'{"uptime": 1}') for topic in topics])
        topic_filter = problems(node)["series_limit"].split("'")[1]
        done = without_node(
            "mqtt", "ignore", "add", topic_filter, "--delete-series", "--yes", "-e", node.address
        )
        assert (done.status, "deleted_count: 35" in done.out) == (0, True), done
        assert "series_limit" not in problems(node)
        assert list(node.series) == [("home/gateway/SYStoMQTT", "uptime")]
