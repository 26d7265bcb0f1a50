"""Readings go on to another database while nodes, the command that sends them, and the database itself die."""

from __future__ import annotations

from contextlib import ExitStack

from tests.process.support.client import readings_of, write
from tests.process.support.nodes import Cluster, Command, Node, wait_for
from tests.process.support.writers import wait_more, writing
from tests.tools.forward.receiver import LineReceiver


def test_every_reading_arrives_though_each_part_dies_once(cluster: Cluster) -> None:
    first, second, third = cluster.endpoints
    receiver = LineReceiver()
    forward = ("forward", receiver.url, "--name", "big")

    def wait_for_lines(what: str) -> None:
        goal = len(receiver.lines) + 25
        wait_for(what, lambda: len(receiver.lines) > goal)

    with ExitStack() as ends, writing(cluster.endpoints) as writer:
        ends.callback(lambda: receiver.stop())  # noqa: PLW0108 - the receiver is replaced below
        with Command(*forward, "-e", first, "-e", second):
            wait_for_lines("the first readings")
        ends.enter_context(Command(*forward, "-e", third, "-e", second))
        wait_for_lines("readings by another node")
        cluster.nodes[2].kill()
        wait_for_lines("readings by the next node")

        receiver.crash(lost_s=3)
        wait_more([writer], "meanwhile")
        port, lines = receiver.port, receiver.lines
        receiver = LineReceiver(port)
        receiver.lines = lines
        writer.stop()
        stored = {time for time, _ in readings_of(cluster.leader().channel, "faults", "timed")}
        wait_for("every reading", lambda: {int(line.rpartition(" ")[2]) for line in receiver.lines} == stored)
        assert len(stored) >= writer.acknowledged


def test_a_lasting_run_repeats_what_a_single_run_left_unconfirmed(node: Node) -> None:
    write(node, "hall", "temperature", [21.5])
    with ExitStack() as ends:
        receiver = LineReceiver()
        ends.callback(receiver.stop)
        node.command("forward", receiver.url, "--once")
        lost = set(receiver.lines)
        assert lost
        receiver.lines.clear()
        ends.enter_context(Command("forward", receiver.url, "-e", node.client_address))
        wait_for("the readings that the receiver lost", lambda: set(receiver.lines) >= lost)
