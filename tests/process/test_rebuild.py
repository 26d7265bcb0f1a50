"""A quarantined node is rebuilt from its peers without an operator, and does not take part until then."""

from __future__ import annotations

import random

from appliance.storage.directory import QUARANTINE_FILE
from tests.process.support.alarm_steps import set_target, texts
from tests.process.support.client import key_of, put, readings_of, write
from tests.process.support.membership import rebuild, wait_rebuilt
from tests.process.support.nodes import Cluster, wait_for
from tests.process.support.webhooks import Receiver
from tests.process.test_damage import cut_journal_short, flip_bit_in_a_block, is_out


def test_a_node_with_a_damaged_journal_rejoins_by_itself_as_a_new_member(cluster: Cluster) -> None:
    put(cluster, "before")
    node = cluster.followers()[0]
    cluster.wait_following(node)
    old_id = node.wait_status().member_id
    node.kill()
    cut_journal_short(node)
    rebuild(node, old_id)
    assert "to be rebuilt from its peers" in node.log
    put(cluster, "after")
    cluster.wait_equal_state()
    for one in cluster:
        assert key_of(one.channel, "before").value == b"1"
        assert key_of(one.channel, "after").value == b"1"
    # The old member id stays removed, and the new one is not quarantined at the next start.
    node.kill()
    node.start()
    wait_rebuilt(node, old_id)


def test_a_running_node_is_rebuilt_when_its_scrub_finds_a_flipped_bit(
    cluster: Cluster, receiver: Receiver
) -> None:
    set_target(cluster.nodes[0], receiver.url)
    rng = random.Random(1)
    values = [rng.random() for _ in range(5_000)]
    write(cluster, "s", "m", values, range(1, len(values) + 1))
    node = cluster.followers()[0]
    cluster.wait_following(node)
    old_id = node.wait_status().member_id
    node.terminate()
    node.rebuild_after = "1s"
    node.settings = {"RAFTBERRY_STORAGE__SCRUB_INTERVAL": "1s"}
    node.start()
    cluster.wait_following(node)
    node.wait_status("find a sound store sound", lambda status: status.scrubbed_unix_nano)
    flip_bit_in_a_block(node)
    wait_rebuilt(node, old_id)
    assert "quarantined: store blocks" in node.log
    quarantined, back = texts(receiver, 2)
    assert quarantined.startswith(f"Node {node.name} is quarantined: store blocks")
    assert back == f"Node {node.name} is back, with the data of its peers."
    cluster.wait_equal_state()
    found = readings_of(node.channel, "s", "m")
    assert found == list(zip(range(1, len(values) + 1), values, strict=True))


def test_a_quarantine_survives_a_crash_of_all_nodes(cluster: Cluster) -> None:
    """Restart all nodes after a crash.

    The peers may have forgotten the quarantine, but the node's directory records it.
    """
    put(cluster, "before")
    node = cluster.nodes[2]
    cluster.kill_all()
    (node.data / QUARANTINE_FILE).write_text("its card is older than what it had acknowledged\n")
    for one in cluster.nodes:
        one.start()
    wait_for("the node to stay out", lambda: is_out(node))
    assert "older than what it had acknowledged" in node.log
    told = node.wait_status()
    assert "it waits for you (cluster.rebuild_after is 0): on another member" in told.alarms[0]
    put(cluster, "after")


def test_a_rebuild_keeps_the_old_data_until_there_is_a_majority(cluster: Cluster) -> None:
    put(cluster, "before")
    first, second = cluster.followers()
    leader = cluster.leader()
    for node in (first, second):
        node.kill()
    cut_journal_short(first)
    first.rebuild_after = "1s"
    first.start()
    wait_for("the node to ask its peers", lambda: "not rebuilt yet, asking again" in first.log)
    old_id = (first.data / "identity").read_bytes()
    assert (first.data / "journal").exists()
    second.start()
    wait_rebuilt(first, "-")
    assert (first.data / "identity").read_bytes() != old_id
    assert key_of(leader.channel, "before").value == b"1"
    put(cluster, "after")
    cluster.wait_equal_state()


def test_a_secured_node_is_rebuilt_with_its_old_certificate(make_cluster) -> None:
    first, _, third = cluster = make_cluster(secured=True)
    cluster.form()
    write(first, "kitchen", "temperature", [21.5])
    old_id = third.wait_status().member_id
    third.kill()
    cut_journal_short(third)
    assert rebuild(third, old_id).secured
