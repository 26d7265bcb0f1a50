"""Steps of the tests of alarms on real nodes: commands, readings, wrong clocks and waits for messages."""

from __future__ import annotations

import itertools
import os
import time
from collections.abc import Iterable

from raftberry.v1 import reading_pb2
from tests.process.support.client import send
from tests.process.support.nodes import Endpoints, Node, Program, wait_for
from tests.process.support.webhooks import Receiver

IS_COMPLETE = "RAFTBERRY_ALARMS_COMPLETE" in os.environ
"""Whether troubles last for minutes, as in practice, and not for seconds."""

FREEZER = ("alarm", "set", "freezer", "freezer/temperature", "--above", "-10")
WRONG_CLOCK = Program.variant("other_clock")


def set_clock(node: Node, words: str) -> None:
    """Give the node a wrong clock from its next start, or change the error of one that has it. See other_clock.py."""
    file = node.data.with_suffix(".clock")
    node.program, node.settings["OTHER_CLOCK"] = WRONG_CLOCK, str(file)
    file.parent.mkdir(parents=True, exist_ok=True)
    # The node must never read a file that is half written.
    file.with_suffix(".draft").write_text(words)
    file.with_suffix(".draft").replace(file)


def set_target(node: Node, url: str, *, status: int | None = 0) -> str:
    """Set the target `phone`, and return what the command says."""
    return node.command("alarm", "target", "set", "phone", url, "-e", node.socket, status=status).stderr


def texts(receiver: Receiver, count: int) -> list[str]:
    """Wait for this many messages and return their texts."""
    wait_for(f"{count} messages, there are {receiver.messages}", lambda: len(receiver.messages) >= count)
    return [str(message["text"]) for message in receiver.messages]


def wait_settled(node: Node) -> None:
    wait_for("no message to wait", lambda: node.row("alarm", "target", "list")["waiting"] == 0)


def sense(target: Endpoints, value: float, *sensors: str) -> None:
    """Send a temperature without a time. The node that receives it sets the time."""
    send(target, *(reading_pb2.Readings(sensor=one, metric="temperature", value=[value]) for one in sensors))


def keep_sensing(target: Endpoints, seconds: float, values: Iterable[float], sensor: str) -> None:
    """Send these values in turn, twice per second, beginning again after the last."""
    for value in itertools.islice(itertools.cycle(values), int(2 * seconds)):
        sense(target, value, sensor)
        time.sleep(0.5)
