"""The test cluster of a drill: real nodes on this machine that can be killed, frozen, partitioned and slowed.

Invariant: close() leaves no process and no file, however the drill ends. If close() is never reached, the kernel ends
the nodes with the drill. `setpriv --pdeathsig` arranges that, so nodes are started from the main thread only. A
preexec_fn cannot do it: gRPC's threads would wake up between fork and exec and abort the child (SIGABRT).
"""

from __future__ import annotations

import os
import shutil
import signal
import socket
import subprocess
import tempfile
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from appliance.errors import RaftberryError
from appliance.host.relay import Relay, holder_of
from appliance.tools.supervisor import NodePlan, die_with_parent_prefix, node_arguments, own_executable
from appliance.util.addresses import split_address

STOP_TIMEOUT_S: Final = 10.0
"""How long to wait for a process after SIGKILL. It only ends a hang."""

LOG_TAIL_BYTES: Final = 2_000
"""How much of a crashed node's log the error shows: about a screen."""


class NodeEnded(RaftberryError):
    """A node ended although the drill had not ended it."""


class DrillCluster:
    """A cluster of `count` nodes. Their directory is removed with them."""

    def __init__(self, count: int, *, parent: Path | None = None) -> None:
        self._folder = Path(tempfile.mkdtemp(prefix="raftberry-drill-", dir=parent))
        self._processes: dict[str, subprocess.Popen[bytes]] = {}
        self._killed: set[str] = set()
        self.links = Relay(self._node_with_port)
        ports = iter(free_ports(3 * count))
        self._plans: dict[str, NodePlan] = {}
        for number in range(1, count + 1):
            name = f"node-{number}"
            client, peer, web = (f"127.0.0.1:{next(ports)}" for _ in range(3))
            self._plans[name] = NodePlan(name, client, peer, web, self._folder / name)
        self._relayed_plans: list[NodePlan] = []
        """The plans with the relay's addresses as peer addresses, which is what the nodes are configured with."""

    @property
    def names(self) -> list[str]:
        return list(self._plans)

    @property
    def endpoints(self) -> list[str]:
        return [plan.client_address for plan in self._plans.values()]

    def start(self) -> None:
        """Start the nodes. Returns at once, before they have a leader."""
        (self._folder / "empty.toml").touch()
        for name, plan in self._plans.items():
            _, port = split_address(plan.peer_address, what="peer address")
            self._relayed_plans.append(replace(plan, peer_address=self.links.listen(name, port)))
        for name in self.names:
            self.restart(name)

    def restart(self, name: str) -> None:
        """Start the process of this node, again or for the first time."""
        plan = self._plans[name]
        environment = {key: value for key, value in os.environ.items() if not key.startswith("RAFTBERRY_")}
        environment["RAFTBERRY_WIRED__EVERY"] = "0"
        environment["RAFTBERRY_FAILPOINT"] = f"journal.before_commit:stall:{self._stall_file(name)}"
        command = [
            *die_with_parent_prefix(),
            *own_executable(),
            *node_arguments(plan, self._relayed_plans),
            *("--config", str(self._folder / "empty.toml")),
        ]
        with self._log(name).open("ab") as log:
            self._processes[name] = subprocess.Popen(
                command,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                env=environment,
                # Ctrl-C is meant for the drill only. The group holds the node and all its processes.
                start_new_session=True,
            )
        self._killed.discard(name)

    def kill(self, name: str) -> None:
        """Kill the node with SIGKILL, and all processes that it started."""
        self._killed.add(name)
        self._signal(name, signal.SIGKILL)
        self._processes[name].wait(STOP_TIMEOUT_S)

    def freeze(self, name: str) -> None:
        self._signal(name, signal.SIGSTOP)

    def thaw(self, name: str) -> None:
        self._signal(name, signal.SIGCONT)

    def stall_disk(self, name: str, seconds: float) -> None:
        """Delay every log commit of a node by `seconds`, through a failpoint. 0 removes the delay."""
        if seconds > 0:
            self._stall_file(name).write_text(f"{seconds:g}")
        else:
            self._stall_file(name).unlink(missing_ok=True)

    def check(self) -> None:
        """Raise NodeEnded, with the tail of its log, if a node has exited without being killed by the drill."""
        for name, process in self._processes.items():
            if name not in self._killed and (status := process.poll()) is not None:
                tail = self._log(name).read_bytes()[-LOG_TAIL_BYTES:].decode("utf-8", "replace")
                raise NodeEnded(
                    f"{name} exited on its own with status {status}; the drill stopped. Its log ends:\n{tail}"
                )

    def close(self) -> None:
        """End every process, also stopped ones, and remove the directory."""
        for name in self._processes:
            self._signal(name, signal.SIGKILL)
        for process in self._processes.values():
            process.wait(STOP_TIMEOUT_S)
        self.links.close()
        shutil.rmtree(self._folder, ignore_errors=True)

    def _signal(self, name: str, number: signal.Signals) -> None:
        # Popen.send_signal would not reach the node if the executable is a loader with the node as its child.
        if self._processes[name].poll() is None:
            with suppress(ProcessLookupError):
                os.killpg(self._processes[name].pid, number)

    def _stall_file(self, name: str) -> Path:
        return self._folder / f"{name}.stall"

    def _log(self, name: str) -> Path:
        return self._folder / f"{name}.log"

    def _node_with_port(self, port: int) -> str:
        return holder_of(port, {name: one.pid for name, one in self._processes.items()})


def free_ports(count: int) -> list[int]:
    """Return `count` distinct loopback ports that are free right now."""
    with ExitStack() as held:
        ports = []
        for _ in range(count):
            probe = held.enter_context(socket.socket())
            probe.bind(("127.0.0.1", 0))
            ports.append(int(probe.getsockname()[1]))
    return ports
