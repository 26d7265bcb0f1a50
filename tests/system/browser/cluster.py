"""A `raftberry dev` cluster with real sensor data and a sensor that keeps writing, for the pages to show."""

from __future__ import annotations

import json
import os
import re
import shutil
import signal
import socket
import subprocess
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final

import httpx
from msgspec import Struct

from tests.process.support.nodes import ROOT, Command, Program, free_port, wait_for

DATA: Final = ROOT / "tests" / "data" / "real-sensors"
LOGIN_LINK: Final = re.compile(r"http://\S+#/?login=\S+")

SERIES: Final = (
    ("ambient_temperature_system_failure.csv", "office", "temperature"),
    ("machine_temperature_system_failure.csv", "machine", "temperature"),
    ("occupancy_6005.csv", "road-6005", "occupancy"),
    ("speed_6005.csv", "road-6005", "speed"),
    ("speed_7578.csv", "road-7578", "speed"),
    ("TravelTime_387.csv", "road-387", "travel_time"),
)


class Dev(Struct, dict=True):
    """The running cluster. `base` is the first node's client port."""

    base: int
    log: Path
    supervisor_pid: int = 0
    node_count: int = 3

    @contextmanager
    def no_restarts(self) -> Iterator[None]:
        """Hold `raftberry dev`, so that a killed node stays down."""
        assert self.supervisor_pid
        os.kill(self.supervisor_pid, signal.SIGSTOP)
        try:
            yield
        finally:
            os.kill(self.supervisor_pid, signal.SIGCONT)

    def web(self, number: int) -> str:
        return f"http://127.0.0.1:{self.base + 10 * (number - 1) + 2}"

    @property
    def endpoints(self) -> str:
        return ",".join(f"127.0.0.1:{self.base + 10 * number}" for number in range(self.node_count))

    def start(self, *arguments: str, **options: Any) -> subprocess.Popen[str]:
        """Start a command that talks to these nodes, with the options of Popen."""
        environment = Program().environment | {"RAFTBERRY_ENDPOINTS": self.endpoints}
        return subprocess.Popen(
            [*Program().command, *arguments], env=environment, cwd=ROOT, text=True, **options
        )

    def command(self, *arguments: str) -> str:
        """Run a command that must succeed, and return its output."""
        with Command(*arguments, settings={"RAFTBERRY_ENDPOINTS": self.endpoints}) as command:
            return command.wait().stdout

    def rows(self, *arguments: str) -> Any:
        return json.loads(self.command(*arguments, "-o", "json"))

    def pid(self, name: str) -> int:
        """Return the id of the node's latest process."""
        found = re.findall(rf"^{name} +\| started as process (\d+)$", self.log.read_text(), re.MULTILINE)
        return int(found[-1])

    def login_link(self) -> str:
        """Return the link that `raftberry dev` prints. It makes one browser the owner."""
        wait_for("the link to log in", lambda: LOGIN_LINK.search(self.log.read_text()))
        return str(LOGIN_LINK.findall(self.log.read_text())[-1])

    def leader(self) -> int:
        def find() -> int | None:
            for number in range(1, self.node_count + 1):
                try:
                    status = httpx.get(f"{self.web(number)}/api/v1/cluster", timeout=5).json()["status"]
                except httpx.TransportError:
                    continue
                if status["role"] == "leader" and status["has_quorum"]:
                    return number
            return None

        return wait_for("a leader", find)


def is_open(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def free_base() -> int:
    """Return the first of thirty consecutive ports. `raftberry dev` uses nine of them."""
    while True:
        base = free_port()
        if all(free_port() == base + place for place in range(1, 30)):
            return base


@contextmanager
def dev_cluster(
    folder: Path,
    series: Iterable[tuple[str, str, str]] = SERIES,
    *,
    own_sensors: bool = True,
    node_count: int = 3,
) -> Iterator[Dev]:
    """Run nodes with real series, in a folder that is emptied first.

    This machine's own sensors write four times per second.
    """
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir(parents=True)
    base = free_base()
    dev = Dev(base, folder / "dev.log", node_count=node_count)
    processes: list[subprocess.Popen[str]] = []

    def start(*arguments: str) -> None:
        with dev.log.open("ab") as log:
            processes.append(dev.start(*arguments, stdout=log, stderr=log))

    try:
        start("dev", "--nodes", str(node_count), "--data", str(folder / "data"), "--base-port", str(base))
        dev.supervisor_pid = processes[0].pid
        dev.leader()
        for file, sensor, metric in series:
            dev.command("import", str(DATA / file), "--sensor", sensor, "--metric", metric, "--keep-last")
            # These readings are years old, and Home folds such a device away unless the owner has edited it.
            dev.command("device", "set", sensor, "--name", sensor)
        if own_sensors:
            start("sensor", "--name", "pi-1", "--interval", "250ms")
        yield dev
    finally:
        for process in reversed(processes):
            process.send_signal(signal.SIGTERM)
        for process in processes:
            process.wait(60)
