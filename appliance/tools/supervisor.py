"""Runs the nodes of `raftberry dev`: real processes, watched and restarted.

Invariant: no node outlives the supervisor. It stops the nodes when it ends, and the kernel kills them if it could not
(die_with_parent_prefix). Everything runs on one asyncio loop.
"""

from __future__ import annotations

import asyncio
import os
import shutil
import signal
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from msgspec import Struct

from appliance.times.retry_delay import RetryDelay

PORTS_PER_NODE: Final = 10
"""The distance between the ports of two nodes. Each uses five, and ten keeps the numbers easy to read."""

STOP_TIMEOUT_S: Final = 10.0
"""The time between SIGTERM and SIGKILL."""

# The restart backoff: a killed node returns at once, and one that always fails does not flood the output.
RESTART_PAUSE_S_MIN: Final = 0.5
RESTART_PAUSE_S_MAX: Final = 10.0
STABLE_AFTER_S: Final = 10.0
"""The uptime after which a node's restart backoff is reset."""

LINE_BYTES_MAX: Final = 64 * 1024
"""The longest line of a node's output. A longer one is shown in pieces."""


class NodePlan(Struct, frozen=True):
    """One node: its name, ports and directory."""

    name: str
    client_address: str
    peer_address: str
    web_address: str
    data: Path
    broker_address: str = ""
    broker_tls_address: str = ""


def plan_nodes(count: int, *, base_port: int, data: Path) -> list[NodePlan]:
    """Assign a name, a data directory and five consecutive loopback ports to each node of a dev cluster."""
    plans = []
    for i in range(count):
        client, peer, web, broker, tls = (f"127.0.0.1:{base_port + PORTS_PER_NODE * i + k}" for k in range(5))
        name = f"node-{i + 1}"
        plans.append(NodePlan(name, client, peer, web, data / name, broker, tls))
    return plans


def node_arguments(plan: NodePlan, founders: Sequence[NodePlan]) -> list[str]:
    """Return the `serve` arguments that run this node, with `founders` as the initial members."""
    members = ",".join(f"{founder.name}={founder.peer_address}" for founder in founders)
    return [
        "serve",
        *("--name", plan.name),
        *("--data", str(plan.data)),
        *("--client-address", plan.client_address),
        *("--peer-address", plan.peer_address),
        *("--web-address", plan.web_address),
        *("--broker-address", plan.broker_address),
        *("--broker-tls-address", plan.broker_tls_address),
        "--trust-loopback",
        *("--initial-members", members),
    ]


def helper_environment() -> dict[str, str]:
    """Return the environment for a node's child, which must neither speak to systemd nor get the node's secrets."""
    hidden = ("NOTIFY_SOCKET", "WATCHDOG_", "RAFTBERRY_", "INFLUX_")
    return {name: value for name, value in os.environ.items() if not name.startswith(hidden)}


def own_executable() -> list[str]:
    """Return the command that starts this program again: the frozen executable, or Python with our package."""
    # Without -P, files of the current folder, such as a secrets.py, would be imported in place of modules.
    return [sys.executable] if getattr(sys, "frozen", False) else [sys.executable, "-P", "-m", "appliance"]


def die_with_parent_prefix() -> list[str]:
    """Return a command prefix that makes the kernel kill the child when the thread that started it ends.

    A preexec_fn cannot do this safely: it runs Python between fork and exec, where another thread may hold a lock for
    ever. setpriv belongs to util-linux, which every Debian has. Without it, nodes outlive a killed parent.
    """
    setpriv = shutil.which("setpriv")
    if setpriv is None:
        return []
    # The shell checks that the parent still lives: it may have ended before setpriv asked for the signal.
    is_child = 'test "$PPID" = "$0" && exec "$@"'
    return [setpriv, "--pdeathsig", "KILL", "sh", "-c", is_child, str(os.getpid())]


def describe_exit(status: int) -> str:
    """Describe a process's return code, as in `exited with status 1` or `was killed by SIGKILL`."""
    if status >= 0:
        return f"exited with status {status}"
    try:
        return f"was killed by {signal.Signals(-status).name}"
    except ValueError:
        return f"was killed by signal {-status}"


class Supervisor:
    """Keeps one process for each command alive until stop() is called."""

    def __init__(self, commands: dict[str, list[str]], *, show: Callable[[str], None]) -> None:
        """Take each node's command line by its name.

        `show` is called with each line of their output, and each event.
        """
        self._commands = commands
        self._show = show
        self._width = max(map(len, commands))
        self._stopping = asyncio.Event()

    def stop(self) -> None:
        """Begin to end all processes. run() returns when they have ended."""
        self._stopping.set()

    async def run(self) -> None:
        """Start all processes and restart those that end. Return after stop()."""
        async with asyncio.TaskGroup() as nodes:
            for name, command in self._commands.items():
                nodes.create_task(self._keep_running(name, command))

    async def _keep_running(self, name: str, command: list[str]) -> None:
        delay_s = RetryDelay(RESTART_PAUSE_S_MIN, RESTART_PAUSE_S_MAX)
        while not self._stopping.is_set():
            started_s = time.monotonic()
            status = await self._run_once(name, command)
            if self._stopping.is_set():
                self._say(name, f"stopped ({describe_exit(status)})")
                return
            if time.monotonic() - started_s >= STABLE_AFTER_S:
                delay_s.reset()
            pause_s = delay_s.take()
            self._say(name, f"{describe_exit(status)}; restarting in {pause_s:g} s")
            await self._wait_stopping(pause_s)

    async def _run_once(self, name: str, command: list[str]) -> int:
        process = await asyncio.create_subprocess_exec(
            *die_with_parent_prefix(),
            *command,
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.STDOUT,
            env={**os.environ, "PYTHONUNBUFFERED": "1"},
            limit=LINE_BYTES_MAX,
            # Ctrl-C at the terminal is meant for the supervisor only. It stops the nodes in order, by SIGTERM.
            start_new_session=True,
        )
        self._say(name, f"started as process {process.pid}")
        assert process.stdout is not None
        output = asyncio.create_task(self._relay_output(name, process.stdout))
        stopper = asyncio.create_task(self._stop_process(name, process))
        try:
            return await process.wait()
        finally:
            stopper.cancel()
            await output

    async def _stop_process(self, name: str, process: asyncio.subprocess.Process) -> None:
        await self._stopping.wait()
        _signal(process, signal.SIGTERM)
        # A node that was stopped by SIGSTOP would not react to the SIGTERM.
        _signal(process, signal.SIGCONT)
        await asyncio.sleep(STOP_TIMEOUT_S)
        self._say(name, f"did not stop within {STOP_TIMEOUT_S:g} s: killing it")
        _signal(process, signal.SIGKILL)

    async def _relay_output(self, name: str, stream: asyncio.StreamReader) -> None:
        while True:
            try:
                line = await stream.readuntil()
            except asyncio.IncompleteReadError as rest:
                line = rest.partial
            except asyncio.LimitOverrunError as overrun:
                line = await stream.readexactly(overrun.consumed)
            if not line:
                return
            self._say(name, line.decode("utf-8", "replace").rstrip("\n"))

    async def _wait_stopping(self, timeout_s: float) -> None:
        try:
            await asyncio.wait_for(self._stopping.wait(), timeout_s)
        except TimeoutError:
            # The delay is over, and stop() was not called.
            return

    def _say(self, name: str, text: str) -> None:
        self._show(f"{name:<{self._width}} | {text}")


def _signal(process: asyncio.subprocess.Process, number: signal.Signals) -> None:
    """Send a signal by os.kill.

    The process's own methods poll it first. That would reap it, and wait() would not get its status.
    """
    if process.returncode is None:
        with suppress(ProcessLookupError):
            os.kill(process.pid, number)
