"""A restored node replaces the warning of an outage that the old cluster has scheduled at ntfy."""

from __future__ import annotations

from tests.process.support.nodes import raftberry, wait_for


def test_a_restored_node_sends_its_heartbeats_under_the_old_id(node, receiver, tmp_path):
    file, old_id = str(tmp_path / "saved.backup"), node.wait_status().cluster_id
    # Like one of an earlier release, this backup has the id only in its header.
    node.command("backup", file)
    node.terminate()
    raftberry("restore", file, "--replace", "--name", node.name, "--data", str(node.data))
    node.serve()
    options = ("--as", "ntfy", "--heartbeat", "5m", "-e", node.socket)
    node.command("alarm", "target", "set", "phone", receiver.url, *options)
    wait_for("the test message and a heartbeat", lambda: len(receiver.sequences) >= 2)
    assert node.wait_status().cluster_id != old_id
    assert set(receiver.sequences) == {f"raftberry-{old_id}", f"raftberry-{old_id}-test"}
