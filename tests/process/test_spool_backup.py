"""What the last node has acknowledged alone is in its backups."""

from __future__ import annotations

from pathlib import Path

from tests.process.support.client import values_of
from tests.process.support.membership import restored
from tests.process.support.mqtt import ACCEPTED, Device, answer_to_connect, serving_node
from tests.process.support.nodes import Cluster, raftberry, wait_for


def test_restore_and_import_bring_back_what_a_node_acknowledged_alone(
    cluster: Cluster, tmp_path: Path
) -> None:
    running, stopped = tmp_path / "running.backup", tmp_path / "stopped.backup"
    cluster.command("mqtt", "broker", "on", "--acknowledge-alone")
    last = serving_node(cluster)
    with Device(last.broker_address) as meter:
        meter.publish("meter/total", "1", retain=True)
        for node in cluster.others(last):
            node.kill()
        meter.publish("meter/total", "2", retain=True)
        made = last.command("backup", str(running), "--local")
        assert "readings and retained messages from the holding file" in made.stderr
        meter.publish("meter/total", "3")
    last.kill()
    raftberry("backup", str(stopped), "--data", str(last.data))

    with restored(running, tmp_path / "restored") as single:
        wait_for("the merge", lambda: not (single.data / "spool").exists())
        assert values_of(single, "meter", "total") == [1, 2]
        wait_for("the broker", lambda: answer_to_connect(single.broker_address) == ACCEPTED)
        with Device(single.broker_address) as late:
            late.subscribe("meter/total")
            # A broker that began before the merge takes its values at the next tick.
            while late.receive() != ("meter/total", "2"):
                pass
        single.command("import", str(stopped))
        assert values_of(single, "meter", "total") == [1, 2, 3]
