"""Real node processes on loopback: start, wait until ready, kill, stop, continue, restart.

Invariant: close() leaves no process behind, whatever the test did. The benchmarks use this module too.

The code is synchronous on purpose: a test reads from top to bottom, and its clients run in threads.
"""

from __future__ import annotations

import os
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import cache
from pathlib import Path
from typing import IO, Any, Final, TypeVar

import grpc
from grpc_health.v1 import health_pb2, health_pb2_grpc

from appliance.rpc.channels import connect_timeout
from appliance.times.retry_delay import RetryDelay
from raftberry.v1 import cluster_pb2, cluster_pb2_grpc, maintenance_pb2, maintenance_pb2_grpc
from tests.process.support.forks import FORKS, Fork

ROOT: Final = Path(__file__).resolve().parents[3]

READY_TIMEOUT_S: Final = 120.0
"""How long a node may take to serve. Starting Python and an election take two seconds, and many more on a busy CI
machine."""

CHANNEL_OPTIONS: Final = (
    ("grpc.initial_reconnect_backoff_ms", 50),
    # A node gives a handshake as long.
    connect_timeout(5),
    ("grpc.max_reconnect_backoff_ms", 200),
    ("grpc.max_receive_message_length", 64 << 20),
    ("grpc.max_send_message_length", 64 << 20),
    ("grpc.use_local_subchannel_pool", 1),
    ("grpc.enable_retries", 0),
    ("grpc.enable_http_proxy", 0),
)

Value = TypeVar("Value")
PORTS_PER_WORKER: Final = 1_500
PORTS_PER_RESERVATION: Final = 50

_base_port = int(os.environ.get("RAFTBERRY_TEST_BASE_PORT", "17800"))
_worker = int(os.environ.get("PYTEST_XDIST_WORKER", "gw0").removeprefix("gw"))
_ports: dict[str, int] = {"next": _base_port + _worker * PORTS_PER_WORKER}


def free_port() -> int:
    """Return a loopback port on which nothing listens.

    Ports only rise, and each worker of pytest has a range of its own, so that no two nodes of a run share one.
    Ports that another run on this machine has reserved are left out: a test would talk to that run's nodes.
    """
    while True:
        port = _ports["next"]
        _ports["next"] += 1
        if _reservation(port // PORTS_PER_RESERVATION) is None:
            continue
        with socket.socket() as probe:
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            try:
                probe.bind(("127.0.0.1", port))
            except OSError:
                continue
        return port


@cache
def _reservation(block: int) -> socket.socket | None:
    """Return a socket whose name reserves a block of ports until this process ends. None: another process has it."""
    holder = socket.socket(socket.AF_UNIX)
    try:
        holder.bind(f"\0raftberry-test-ports-{block}")
    except OSError:
        holder.close()
        return None
    return holder


def wait_for(what: str, probe: Callable[[], Value | None], *, timeout_s: float = READY_TIMEOUT_S) -> Value:
    """Call the probe until it returns neither None nor False, and return that value.

    Fail after timeout_s, naming `what`.
    """
    end = time.monotonic() + timeout_s
    pause_s = RetryDelay(0.02, 0.1)
    while True:
        value = probe()
        if value is not None and value is not False:
            return value
        assert time.monotonic() < end, f"waited {timeout_s:.0f} s for: {what}"
        time.sleep(pause_s.take())


@dataclass(frozen=True)
class Program:
    """A version of Raftberry that a node can run. `root` is its source tree, generated code included."""

    name: str = "this tree"
    root: Path = ROOT
    command: tuple[str, ...] = (sys.executable, "-m", "appliance")
    may_fork: bool = True
    """False for a test that measures memory: a fork maps its libraries only when it uses them."""

    @property
    def environment(self) -> dict[str, str]:
        """The environment of the process, without the RAFTBERRY_ variables of the shell that runs the tests."""
        kept = {key: value for key, value in os.environ.items() if not key.startswith("RAFTBERRY_")}
        return kept | {"PYTHONPATH": os.pathsep.join([str(self.root), str(self.root / "generated")])}

    def start(
        self,
        arguments: Sequence[str],
        environment: dict[str, str],
        outputs: tuple[IO[Any], IO[Any]],
        prefix: Sequence[str] = (),
    ) -> subprocess.Popen[bytes] | Fork:
        """Start a node or a command. outputs: the files for stdout and stderr."""
        if FORKS.is_open and self == Program(may_fork=True) and not prefix:
            return FORKS.start(arguments, self.root, environment, outputs)
        return subprocess.Popen(
            [*prefix, *self.command, *arguments],
            cwd=self.root,
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=outputs[0],
            stderr=outputs[1],
        )

    def run(self, *arguments: str, timeout_s: float = READY_TIMEOUT_S) -> subprocess.CompletedProcess[str]:
        """Run a command to its end."""
        with tempfile.TemporaryFile("w+") as out, tempfile.TemporaryFile("w+") as err:
            process = self.start(arguments, self.environment, (out, err))
            try:
                status = process.wait(timeout_s)
            finally:
                process.send_signal(signal.SIGKILL)
                process.wait(READY_TIMEOUT_S)
            out.seek(0)
            err.seek(0)
            return subprocess.CompletedProcess(arguments, status, out.read(), err.read())


@dataclass
class Node:
    """One node: its addresses, its directory and, while it runs, its process."""

    name: str
    data: Path
    initial_members: str = ""
    client_address: str = field(default_factory=lambda: f"127.0.0.1:{free_port()}")
    peer_address: str = field(default_factory=lambda: f"127.0.0.1:{free_port()}")
    web_address: str = field(default_factory=lambda: f"127.0.0.1:{free_port()}")
    broker_address: str = field(default_factory=lambda: f"127.0.0.1:{free_port()}")
    broker_tls_address: str = field(default_factory=lambda: f"127.0.0.1:{free_port()}")
    prefix: tuple[str, ...] = ()
    """Words before the command line, such as `nsenter` and its options for a node in its own network namespace."""

    program: Program = field(default_factory=Program)
    flags: tuple[str, ...] = ("--insecure",)
    rebuild_after: str = "0s"
    """The setting cluster.rebuild_after. With 0s, a quarantined node waits and does not rebuild itself."""

    settings: dict[str, str] = field(default_factory=dict)
    """Environment variables (RAFTBERRY_SECTION__KEY) that apply from the next start."""

    process: subprocess.Popen[bytes] | Fork | None = None
    _channel: grpc.Channel | None = None

    @property
    def log_path(self) -> Path:
        return self.data.with_name(f"{self.name}.log")

    @property
    def log(self) -> str:
        return self.log_path.read_text("utf-8", "replace") if self.log_path.exists() else ""

    @property
    def pid(self) -> int:
        assert self.process is not None
        return self.process.pid

    @property
    def is_running(self) -> bool:
        return self.process is not None and self.process.poll() is None

    @property
    def channel(self) -> grpc.Channel:
        if self._channel is None:
            self._channel = grpc.insecure_channel(self.client_address, options=CHANNEL_OPTIONS)
        return self._channel

    def start(self, *, failpoint: str = "", arguments: Sequence[str] = ()) -> None:
        """Start the process and return at once. A failpoint reads like `journal.before_commit:kill:0.01`."""
        assert not self.is_running, f"{self.name} runs already"
        environment = self.program.environment
        environment["PYTHONUNBUFFERED"] = "1"
        environment["RAFTBERRY_CLUSTER__REBUILD_AFTER"] = self.rebuild_after
        # A version without a broker refuses its settings.
        if any(self.program.root.glob("appliance/**/broker")):
            environment["RAFTBERRY_BROKER__ADDRESS"] = self.broker_address
            environment["RAFTBERRY_BROKER__TLS_ADDRESS"] = self.broker_tls_address
        environment |= self.settings
        if failpoint:
            environment["RAFTBERRY_FAILPOINT"] = failpoint
        command = [
            "serve",
            *("--name", self.name, "--data", str(self.data), *self.flags),
            *("--client-address", self.client_address, "--peer-address", self.peer_address),
            *("--web-address", self.web_address),
            *(("--initial-members", self.initial_members) if self.initial_members else ()),
            *arguments,
        ]
        self.data.parent.mkdir(parents=True, exist_ok=True)
        with self.log_path.open("ab") as log:
            log.write(f"--- start {time.time():.3f} {self.program.name} {failpoint}\n".encode())
            log.flush()
            self.process = self.program.start(command, environment, (log, log), self.prefix)

    def signal(self, number: signal.Signals) -> None:
        """Send a signal to the process."""
        assert self.process is not None
        self.process.send_signal(number)

    def wait_exit(self, *, timeout_s: float = READY_TIMEOUT_S) -> int:
        """Wait for the process to end and return its exit status.

        After a signal, that is the signal's negative number.
        """
        assert self.process is not None
        status = self.process.wait(timeout_s)
        self._forget_channel()
        return status

    def kill(self) -> None:
        """Kill the process with SIGKILL and wait until it is gone."""
        if self.is_running:
            self.signal(signal.SIGKILL)
        if self.process is not None:
            self.wait_exit()

    def terminate(self, *, timeout_s: float = READY_TIMEOUT_S) -> int:
        """Stop the process with SIGTERM and return its exit status."""
        self.signal(signal.SIGTERM)
        return self.wait_exit(timeout_s=timeout_s)

    def health(self, service: str = "raftberry.v1.ReadingService") -> bool:
        """Return whether the health service reports SERVING."""
        try:
            answer = health_pb2_grpc.HealthStub(self.channel).Check(
                health_pb2.HealthCheckRequest(service=service), timeout=0.5
            )
        except grpc.RpcError:
            return False
        return bool(answer.status == health_pb2.HealthCheckResponse.SERVING)

    def status(self, *, timeout_s: float = 0.5) -> cluster_pb2.GetStatusResponse | None:
        """Return the node's status, or None if it does not answer in time."""
        try:
            stub = cluster_pb2_grpc.ClusterServiceStub(self.channel)
            answer: cluster_pb2.GetStatusResponse = stub.GetStatus(
                cluster_pb2.GetStatusRequest(), timeout=timeout_s
            )
        except grpc.RpcError:
            return None
        return answer

    def verify(self) -> maintenance_pb2.VerifyResponse:
        """Return the hash of this node's state."""
        stub = maintenance_pb2_grpc.MaintenanceServiceStub(self.channel)
        answer: maintenance_pb2.VerifyResponse = stub.Verify(
            maintenance_pb2.VerifyRequest(local=True), timeout=READY_TIMEOUT_S
        )
        return answer

    def checkpoint(self) -> None:
        """Write a checkpoint, and wait until it is on disk."""
        stub = maintenance_pb2_grpc.MaintenanceServiceStub(self.channel)
        stub.Checkpoint(maintenance_pb2.CheckpointRequest(), timeout=READY_TIMEOUT_S)

    def request_checkpoint(self) -> None:
        """Request a checkpoint. A failed call is ignored, because a failpoint may kill the node meanwhile."""
        try:
            stub = maintenance_pb2_grpc.MaintenanceServiceStub(self.channel)
            stub.Checkpoint(maintenance_pb2.CheckpointRequest(), timeout=1)
        except grpc.RpcError:
            pass

    def wait_serving(self, *, timeout_s: float = READY_TIMEOUT_S) -> None:
        """Wait until the node serves linearizable requests."""

        def is_ready() -> bool:
            assert self.is_running, (
                f"{self.name} ended with {self.process and self.process.poll()}:\n{self.log[-4000:]}"
            )
            return self.health()

        wait_for(f"{self.name} to serve; log: {self.log_path}", is_ready, timeout_s=timeout_s)

    def _forget_channel(self) -> None:
        if self._channel is not None:
            self._channel.close()
            self._channel = None


class Cluster:
    """Founders of one cluster, each a Node with its directory under one folder."""

    def __init__(self, folder: Path, *, size: int = 3) -> None:
        self.nodes = [Node(name=f"n{number}", data=folder / f"n{number}") for number in range(1, size + 1)]
        members = ",".join(f"{node.name}={node.peer_address}" for node in self.nodes)
        for node in self.nodes:
            node.initial_members = members

    def __enter__(self) -> Cluster:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def __iter__(self) -> Iterator[Node]:
        return iter(self.nodes)

    def __getitem__(self, name: str) -> Node:
        return next(node for node in self.nodes if node.name == name)

    @property
    def endpoints(self) -> list[str]:
        return [node.client_address for node in self.nodes]

    def start(self) -> None:
        """Start all nodes that are not running and wait until all serve."""
        for node in self.nodes:
            if not node.is_running:
                node.start()
        for node in self.nodes:
            node.wait_serving()

    def close(self) -> None:
        """Kill every process, those that SIGSTOP holds included."""
        for node in self.nodes:
            node.kill()

    def kill_all(self) -> None:
        """Kill all nodes at once with SIGKILL."""
        for node in self.nodes:
            if node.is_running:
                node.signal(signal.SIGKILL)
        for node in self.nodes:
            node.kill()

    def leader(self, *, timeout_s: float = READY_TIMEOUT_S) -> Node:
        """Wait for a leader and return it: the node that reports leading in the highest term known to any node."""

        def find() -> Node | None:
            known = [(node, status) for node in self.nodes if node.is_running and (status := node.status())]
            leading = [
                (status.term, node) for node, status in known if status.role == cluster_pb2.ROLE_LEADER
            ]
            highest = max((status.term for _, status in known), default=0)
            return next((node for term, node in leading if term == highest), None)

        return wait_for("a leader", find, timeout_s=timeout_s)

    def followers(self) -> list[Node]:
        """Return all nodes except the leader."""
        leader = self.leader()
        return [node for node in self.nodes if node is not leader]

    def wait_following(self, node: Node, *, timeout_s: float = READY_TIMEOUT_S) -> None:
        """Wait until the node follows the present leader and has applied what the leader had committed at this call."""
        leader = self.leader(timeout_s=timeout_s)
        at_leader = leader.status()
        goal = at_leader.commit_index if at_leader else 0

        def is_following() -> bool:
            assert node.is_running, f"{node.name} ended:\n{node.log[-4000:]}"
            status = node.status()
            return bool(
                status
                and status.role in (cluster_pb2.ROLE_FOLLOWER, cluster_pb2.ROLE_LEADER)
                and status.leader
                and status.applied_index >= goal
            )

        wait_for(f"{node.name} to follow", is_following, timeout_s=timeout_s)

    def wait_equal_state(self, *, timeout_s: float = READY_TIMEOUT_S) -> bytes:
        """Wait until all nodes have applied the same index, assert that their states are equal and return the hash."""

        def hashes() -> set[bytes] | None:
            answers = [node.verify() for node in self.nodes]
            return (
                {answer.hash for answer in answers}
                if len({answer.index for answer in answers}) == 1
                else None
            )

        found = wait_for("all nodes at one index", hashes, timeout_s=timeout_s)
        assert len(found) == 1, "nodes at the same index hold different states"
        return found.pop()
