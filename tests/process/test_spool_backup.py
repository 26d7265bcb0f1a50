"""What the last node has acknowledged alone is in its backups."""

from __future__ import annotations

from pathlib import Path

from tests.process.support.client import readings_of
from tests.process.support.mqtt import Device, answer_to_connect, serving_node
from tests.process.support.nodes import Cluster, Node, wait_for
from tests.process.test_backup import run_command
from tests.process.test_broker import ACCEPTED


def totals(node: Node) -> list[float]:
    return [value for _, value in readings_of(node.channel, "meter", "total")]


def test_restore_and_import_bring_back_what_a_node_acknowledged_alone(tmp_path: Path) -> None:
    running, stopped = str(tmp_path / "running.backup"), str(tmp_path / "stopped.backup")
    with Cluster(tmp_path) as cluster:
        cluster.start()
        run_command(
            "mqtt", "broker", "on", "--acknowledge-alone", "-e", cluster.leader().client_address, status=0
        )
        last = serving_node(cluster)
        with Device(last.broker_address) as meter:
            meter.publish("meter/total", "1", retain=True)
            for node in cluster:
                if node is not last:
                    node.kill()
            meter.publish("meter/total", "2", retain=True)
            made = run_command("backup", running, "--local", "-e", last.client_address, status=0)
            assert "readings and retained messages from the spool" in made.stderr
            meter.publish("meter/total", "3")
        last.kill()
        run_command("backup", stopped, "--data", str(last.data), status=0)

    single = Node(name="n9", data=tmp_path / "restored")
    single.initial_members = f"n9={single.peer_address}"
    run_command("restore", running, "--data", str(single.data), "--name", "n9", status=0)
    single.start()
    try:
        single.wait_serving()
        wait_for("the merge", lambda: not (single.data / "spool").exists())
        assert totals(single) == [1, 2]
        wait_for("the broker", lambda: answer_to_connect(single.broker_address) == ACCEPTED)
        with Device(single.broker_address) as late:
            late.subscribe("meter/total")
            # A broker that began before the merge takes its values at the next tick.
            while late.receive() != ("meter/total", "2"):
                pass
        run_command("import", stopped, "-e", single.client_address, status=0)
        assert totals(single) == [1, 2, 3]
    finally:
        single.kill()
