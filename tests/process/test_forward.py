"""Readings go on to another database while nodes, the command that sends them, and the database itself die."""

from __future__ import annotations

import signal
from contextlib import ExitStack

from tests.forward.receiver import LineReceiver, line_receiver
from tests.process.support.client import readings_of, write
from tests.process.support.nodes import Cluster, Command, Node, wait_for
from tests.process.support.writers import wait_more, writing


def test_every_reading_arrives_though_each_part_dies_once(cluster: Cluster) -> None:
    first, second, third = cluster.endpoints
    receiver = LineReceiver()
    forward = ("forward", receiver.url, "--name", "big", "--interval", "200ms")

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


def test_a_run_that_is_stopped_stores_its_position_first(node: Node) -> None:
    write(node, "hall", "temperature", [21.5])
    with line_receiver() as receiver:
        receiver.headers = {"X-Influxdb-Build": "OSS"}
        with Command("forward", receiver.url, "--interval", "10ms", "-e", node.client_address) as command:
            wait_for("the history", lambda: "all stored readings were sent" in command.stderr)
            for count in (2, 3):
                write(node, "hall", "temperature", [21.5])
                wait_for("a new reading", lambda count=count: len(receiver.lines) == count)
            command.process.send_signal(signal.SIGTERM)
            command.wait(status=-signal.SIGTERM)
        node.command("forward", receiver.url, "--once")
        # The answer for the last reading may have come too late.
        assert list(receiver.lines.values())[:2] == [1, 1]
