"""A graceful stop: the node transfers its leadership, writes a checkpoint and closes its ports."""

from __future__ import annotations

import signal
import socket
from pathlib import Path

import pytest

from tests.process.support.client import key_of, put
from tests.process.support.nodes import STEADY, Cluster
from tests.process.support.writers import longest_gap_s, wait_more, writing


def test_a_leader_that_stops_transfers_its_leadership_first(start_cluster) -> None:
    cluster = start_cluster(settings=STEADY)
    leader = cluster.leader()
    term = leader.wait_status().term
    with writing([node.client_address for node in cluster.others(leader)]) as writer:
        wait_more([writer], "before the stop")
        assert leader.terminate() == 0
        wait_more([writer], "after the stop")
    assert cluster.leader().wait_status().term == term + 1
    assert "traceback" not in leader.log.lower()
    assert "handed leadership over" in leader.log
    print(
        f"longest time without an acknowledgement while the leader stopped: {longest_gap_s([writer]):.2f} s"
    )


def test_a_stopped_node_closes_its_ports_and_keeps_its_data(cluster: Cluster) -> None:
    put(cluster, "kept")
    for node in cluster:
        assert node.terminate(timeout_s=60) == 0, node.log[-2000:]
        for address in (node.client_address, node.peer_address):
            host, _, port = address.rpartition(":")
            with socket.socket() as probe:
                assert probe.connect_ex((host, int(port))) != 0
    cluster.start()
    assert key_of(cluster.nodes[1].channel, "kept").value == b"1"


@pytest.mark.parametrize("has_nohup", [False, pytest.param(True, marks=pytest.mark.long)])
def test_a_hangup_stops_a_node_in_order_unless_it_is_ignored(tmp_path: Path, has_nohup: bool) -> None:
    with Cluster(tmp_path, size=1) as alone:
        (node,) = alone
        node.prefix = ("env", "--ignore-signal=HUP" if has_nohup else "--default-signal=HUP")
        alone.start()
        node.signal(signal.SIGHUP)
        if has_nohup:
            node.checkpoint()
        assert (node.terminate() if has_nohup else node.wait_exit()) == 0
        assert ("got SIGHUP" in node.log) != has_nohup
        assert "stopping name=" in node.log
