"""This tree goes on from the positions that `forward` and `auto-forward` of a release have stored.

    python -m tests.process.support.released_forward TREE CASE...

Run by script/check upgrade. The cases `up` and `text` are for 0.8.0, which has its positions in keys.
"""

from __future__ import annotations

import json
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

from raftberry.v1 import reading_pb2
from tests.forward.receiver import TAKEN, Answer, LineReceiver, line_receiver
from tests.process.support.client import key_of, send, write
from tests.process.support.nodes import THIS_TREE, Cluster, Command, Node, Program, wait_for
from tests.process.test_auto_forward import auto_forward, shown

SENSORS: Final = 12
LENGTH: Final = 10_000
STEP_NS: Final = 60 * 10**9
FIRST_NS: Final = 1_700_000_000 * 10**9
TIMEOUT_S: Final = 300.0


class Trial:
    """A receiver, and a position of its own on a node whose sensors begin with `name`."""

    def __init__(self, node: Node, receiver: LineReceiver, name: str) -> None:
        self.node = node
        self.receiver = receiver
        self._name = name
        self.written: set[tuple[str, int]] = set()
        receiver.headers = {"X-Influxdb-Build": "OSS"}

    def write(self, sensor: int, first_ns: int, count: int, metric: str = "bar") -> None:
        name, times = f"{self._name}{sensor:02}", range(first_ns, first_ns + count * STEP_NS, STEP_NS)
        write(self.node, name, metric, [1.0] * count, times)
        self.written |= {(f"{metric},sensor={name}", one) for one in times}

    def write_text(self, sensor: int, time_ns: int) -> None:
        name = f"{self._name}{sensor:02}"
        text = reading_pb2.Readings(sensor=name, metric="bar", time_unix_nano=[time_ns], text_value=["shut"])
        send(self.node, text)
        self.written.add((f"bar,sensor={name}", time_ns))

    def forward(self, program: Program, *options: str) -> Command:
        words: tuple[str, ...] = ("--name", self._name, "--sensor", f"{self._name}*", "--metric", "bar")
        words += ("-e", self.node.client_address)
        return Command("forward", self.receiver.url, *words, *options, program=program)

    def finish(self, program: Program) -> int:
        """Run once, check that every reading has arrived, and return the number of lines that it took."""
        self.receiver.answer = lambda _: TAKEN
        before = self.receiver.lines.total()
        with self.forward(program, "--once") as command:
            command.wait()
        arrived = {(line.partition(" ")[0], int(line.rpartition(" ")[2])) for line in self.receiver.lines}
        assert arrived == self.written, f"{program.name} skipped {len(self.written - arrived):,} readings"
        return self.receiver.lines.total() - before

    def leave_waiting(self, program: Program) -> None:
        """Let a program store all that is unsent as its backlog, and an index that is past it."""
        self.receiver.answer = lambda lines: (400, "wrong type") if lines else TAKEN
        with self.forward(program, "--once") as command:
            command.wait(status=2)

    def wait_for_position(self, what: str, test: Callable[[dict[str, Any]], object]) -> None:
        def probe() -> bool:
            return bool(test(json.loads(key_of(self.node.channel, f"forward/{self._name}").value)))

        wait_for("the first request", lambda: self.receiver.bodies, timeout_s=TIMEOUT_S)
        wait_for(what, probe, timeout_s=TIMEOUT_S)


def check_after_whole_runs(trial: Trial, release: Program) -> None:
    trial.write(0, FIRST_NS, 100)
    trial.finish(release)
    for number in (1, 2):
        trial.write(0, FIRST_NS - 10 * number * STEP_NS, 3)
        assert trial.finish(THIS_TREE) == 3


def check_within_a_history(trial: Trial, first: Program, second: Program) -> None:
    for sensor in range(SENSORS):
        trial.write(sensor, FIRST_NS + sensor * STEP_NS, LENGTH)
    is_stored = threading.Event()

    def slowly(lines: list[str]) -> Answer:
        # The release stores its progress within half a minute, for which the history must last.
        return (0, "") if lines and is_stored.wait(len(lines) / 2_500) else TAKEN

    trial.receiver.answer = slowly
    backlogs: set[tuple[str, ...]] = set()

    def has_progress(head: dict[str, Any]) -> bool:
        backlogs.add(tuple(head["parts"]["backlog"]))
        return len(backlogs) > 2

    with trial.forward(first):
        trial.wait_for_position("progress within the history", has_progress)
    is_stored.set()
    assert len(trial.receiver.lines) < SENSORS * LENGTH
    trial.write(0, FIRST_NS - STEP_NS, 1)
    assert trial.finish(second) < SENSORS * LENGTH


def check_within_an_outage(trial: Trial, release: Program) -> None:
    """An import waits in the release's backlog, and the history is not sent again."""
    trial.write(0, FIRST_NS, 100)
    trial.finish(release)
    trial.write(0, FIRST_NS - 10_000 * STEP_NS, 30)
    trial.leave_waiting(release)
    assert [trial.finish(THIS_TREE) for _ in range(2)] == [30, 0]


def check_with_text(trial: Trial, release: Program) -> None:
    """The release has left the text out."""
    trial.write(0, FIRST_NS, 100)
    trial.finish(release)
    trial.write_text(1, FIRST_NS)
    with trial.forward(release, "--once") as command:
        command.wait()
    assert trial.finish(THIS_TREE) == 1


def check_auto_forward(folder: Path, release: Program) -> None:
    """Upgrade two nodes one by one. The first leads meanwhile, and forwards."""
    with Cluster(folder, size=2, program=release) as cluster, line_receiver() as receiver:
        cluster.start()
        first, second = cluster.nodes
        trial = Trial(first, receiver, "auto")
        trial.write(0, FIRST_NS, LENGTH)
        auto_forward(first, "on", receiver.url, "--interval", "1s", program=release)
        wait_for("the history", lambda: "all stored readings" in first.log + second.log, timeout_s=TIMEOUT_S)
        # The release stores its position right after it has said so.
        wait_for("the position", lambda: shown(first)["state"] == "up to date", timeout_s=TIMEOUT_S)
        receiver.answer = lambda _: (503, "")
        trial.write(0, FIRST_NS - STEP_NS, 1)
        for node in (first, second):
            node.terminate()
            node.program = THIS_TREE
            node.serve()
            if node is first:
                cluster.command("transfer", first.name)
                receiver.answer = lambda _: TAKEN
                trial.write(0, FIRST_NS + LENGTH * STEP_NS, 5)
                wait_for(
                    "every reading", lambda: len(receiver.lines) == len(trial.written), timeout_s=TIMEOUT_S
                )
                wait_for(
                    "the confirmation", lambda: shown(first)["state"] == "up to date", timeout_s=TIMEOUT_S
                )
                cluster.leader().command("verify")
        trial.write(0, FIRST_NS - 2 * STEP_NS, 1)
        wait_for("the last reading", lambda: len(receiver.lines) == len(trial.written), timeout_s=TIMEOUT_S)
        assert receiver.lines.total() == len(trial.written)
        assert shown(first)["lost"] == 0
    print(f"auto-forward after {release.name}: no reading skipped or repeated")


def main(tree: Path, names: list[str]) -> None:
    release = Program(tree.name, tree, (str(tree / ".venv/bin/python"), "-B", "-m", "appliance"))
    checks: dict[str, Callable[[Trial], None]] = {
        "whole": lambda trial: check_after_whole_runs(trial, release),
        "up": lambda trial: check_within_a_history(trial, release, THIS_TREE),
        "outage": lambda trial: check_within_an_outage(trial, release),
        "text": lambda trial: check_with_text(trial, release),
    }
    with (
        tempfile.TemporaryDirectory() as folder,
        Cluster(Path(folder), size=1) as cluster,
    ):
        cluster.start()
        for name in names:
            if name == "auto":
                check_auto_forward(Path(folder) / name, release)
                continue
            began_s = time.monotonic()
            with line_receiver() as receiver:
                checks[name](Trial(cluster.leader(), receiver, name))
            print(
                f"forward with {release.name}, {name}: no reading skipped ({time.monotonic() - began_s:.0f} s)"
            )


if __name__ == "__main__":
    main(Path(sys.argv[1]).resolve(), sys.argv[2:])
