"""Three `raftberry serve`."""

from __future__ import annotations

import shutil
import signal
from pathlib import Path

from benchmarks.harness.installed import InstalledCluster
from benchmarks.systems.links import Links
from tests.process.support.nodes import THIS_TREE, Program


class Raftberry:
    """An installed cluster with default settings."""

    protocol = "raftberry"

    def __init__(self, folder: Path, program: Program, size: int = 3) -> None:
        self.name = "raftberry" if program.name == THIS_TREE.name else program.name
        shutil.rmtree(folder, ignore_errors=True)
        self.cluster = InstalledCluster(folder, program, size=size)
        self.endpoints: list[str] = []
        self.links: Links | None = None

    def connect_by_links(self) -> None:
        self.links = Links([node.peer_address for node in self.cluster], self._pid_of)
        for node, address in zip(self.cluster, self.links.addresses, strict=True):
            node.settings["RAFTBERRY_PEER__ADVERTISE"] = address

    def start(self) -> None:
        self.cluster.open()
        self.endpoints = [self.cluster.grpc_address(node) for node in self.cluster]

    def stop(self) -> None:
        self.cluster.close()
        if self.links is not None:
            self.links.close()

    def pids(self) -> list[int]:
        return [node.pid for node in self.cluster if node.is_running]

    def leader(self) -> int:
        return self.cluster.nodes.index(self.cluster.leader())

    def kill(self, position: int) -> None:
        self.cluster.nodes[position].kill()

    def start_one(self, position: int) -> None:
        self.cluster.nodes[position].serve()

    def freeze(self, position: int) -> None:
        self.cluster.nodes[position].signal(signal.SIGSTOP)

    def thaw(self, position: int) -> None:
        self.cluster.nodes[position].signal(signal.SIGCONT)

    def data(self, position: int) -> Path:
        return self.cluster.nodes[position].data

    def _pid_of(self, position: int) -> int | None:
        node = self.cluster.nodes[position]
        return node.pid if node.is_running else None
