"""Three `etcd`, with the defaults of Debian 13's 3.5 or with another election timeout."""

from __future__ import annotations

import json
import shutil
import time
from contextlib import closing
from http import HTTPStatus
from http.client import HTTPException
from pathlib import Path
from typing import Any

from benchmarks.harness import packages
from benchmarks.harness.addresses import Address, connect_http, with_tls
from benchmarks.systems.links import Links
from benchmarks.systems.processes import Processes
from tests.process.support.nodes import free_port


class Etcd(Processes):
    """A cluster of three or more etcd nodes. By default, the election timeout is 1000 ms and the heartbeat 100 ms."""

    protocol = "etcd"

    def __init__(
        self, folder: Path, *, election_ms: int = 1_000, nodes: int = 3, has_tls: bool = True
    ) -> None:
        """Prepare the cluster. has_tls: towards clients and between nodes, with certificates that etcd makes."""
        self.name = "etcd" if election_ms == 1_000 else f"etcd-{election_ms}ms"
        shutil.rmtree(folder, ignore_errors=True)
        super().__init__(folder, [f"n{position}" for position in range(nodes)])
        self._election_ms = election_ms
        self._has_tls = has_tls
        clients = [f"127.0.0.1:{free_port()}" for _ in range(nodes)]
        self.endpoints = [with_tls(client) if has_tls else client for client in clients]
        self.peers = [f"127.0.0.1:{free_port()}" for _ in range(nodes)]
        self.known_peers = self.peers
        """The address at which its peers dial each node: that of the relay, if there is one."""

    def connect_by_links(self) -> None:
        self.links = Links(self.peers, self.pid_of)
        self.known_peers = self.links.addresses

    def start(self) -> None:
        for position in range(len(self.endpoints)):
            self.start_one(position)
        self.leader()

    def start_one(self, position: int) -> None:
        """Start one node without waiting for it."""
        name = f"n{position}"
        scheme = "https" if self._has_tls else "http"
        members = ",".join(f"n{number}={scheme}://{peer}" for number, peer in enumerate(self.known_peers))
        client = f"{scheme}://{Address.parse(self.endpoints[position]).host_and_port}"
        peer = f"{scheme}://{self.peers[position]}"
        known_peer = f"{scheme}://{self.known_peers[position]}"
        command = [
            *(str(packages.program("etcd")), "--name", name, "--data-dir", str(self.folder / name)),
            *("--listen-client-urls", client, "--advertise-client-urls", client),
            *("--listen-peer-urls", peer, "--initial-advertise-peer-urls", known_peer),
            *("--initial-cluster", members, "--quota-backend-bytes", str(8 << 30)),
            *(("--auto-tls", "--peer-auto-tls") if self._has_tls else ()),
            *(("--election-timeout", str(self._election_ms)) if self._election_ms != 1_000 else ()),
        ]
        self.run(position, command)

    def leader(self) -> int:
        end = time.monotonic() + 30
        while (position := self._leader_or_none()) is None:
            assert time.monotonic() < end, "etcd has no leader"
            time.sleep(0.02)
        return position

    def _leader_or_none(self) -> int | None:
        for position, endpoint in enumerate(self.endpoints):
            if self.processes[position] is None:
                continue
            try:
                status = _call(endpoint, "/v3/maintenance/status")
            except (OSError, HTTPException):
                continue
            if status.get("leader") and status["leader"] == status["header"]["member_id"]:
                return position
        return None


def _call(endpoint: str, path: str) -> dict[str, Any]:
    """Call etcd through its JSON gateway."""
    with closing(connect_http(endpoint, timeout_s=1)) as connection:
        connection.request("POST", path, b"{}")
        response = connection.getresponse()
        answer: dict[str, Any] = json.load(response) if response.status == HTTPStatus.OK else {}
    return answer
