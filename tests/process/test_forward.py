"""Readings go on to another database while nodes, the command that sends them, and the database itself die."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from contextlib import ExitStack

from tests.process.support.client import readings_of
from tests.process.support.nodes import ROOT, Cluster, wait_for
from tests.process.support.writers import TimedWriter
from tests.tools.forward.receiver import LineReceiver


def start_forward(*arguments: str) -> subprocess.Popen[bytes]:
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join([str(ROOT), str(ROOT / "generated")])}
    return subprocess.Popen(
        [sys.executable, "-m", "appliance", "forward", *arguments], cwd=ROOT, env=environment
    )


def test_every_reading_arrives_though_each_part_dies_once(cluster: Cluster) -> None:
    writer = TimedWriter("timed", cluster.endpoints, first=0)
    writer.start()
    receiver = LineReceiver()
    first, second, third = (node.client_address for node in cluster)
    sender = start_forward(receiver.url, "--name", "big", "-e", first, "-e", second)
    try:
        wait_for("the first readings", lambda: len(receiver.lines) > 50)
        sender.send_signal(signal.SIGKILL)
        sender.wait()
        sender = start_forward(receiver.url, "--name", "big", "-e", third, "-e", second)
        count = len(receiver.lines)
        wait_for("readings by another node", lambda: len(receiver.lines) > count + 50)

        cluster.nodes[2].kill()
        count = len(receiver.lines)
        wait_for("readings by the next node", lambda: len(receiver.lines) > count + 50)

        receiver.crash(lost_s=3)
        acknowledged = writer.acknowledged
        wait_for("writes meanwhile", lambda: writer.acknowledged > acknowledged + 50)
        port, lines = receiver.port, receiver.lines
        receiver = LineReceiver(port)
        receiver.lines = lines
        writer.stop()
        stored = {time for time, _ in readings_of(cluster.leader().channel, "faults", "timed")}
        wait_for("every reading", lambda: {int(line.rpartition(" ")[2]) for line in receiver.lines} == stored)
        assert len(stored) >= writer.acknowledged
    finally:
        sender.kill()
        sender.wait()
        receiver.stop()


def test_a_lasting_run_repeats_what_a_single_run_left_unsettled(cluster: Cluster) -> None:
    writer = TimedWriter("timed", cluster.endpoints, first=0)
    writer.start()
    wait_for("a reading", lambda: writer.acknowledged)
    writer.stop()
    with ExitStack() as ends:
        receiver = LineReceiver()
        ends.callback(receiver.stop)
        arguments = receiver.url, "-e", cluster.leader().client_address
        assert start_forward(*arguments, "--once").wait() == 0
        lost = set(receiver.lines)
        assert lost
        receiver.lines.clear()
        ends.callback(ends.enter_context(start_forward(*arguments)).kill)
        wait_for("the readings that the receiver lost", lambda: set(receiver.lines) >= lost)
