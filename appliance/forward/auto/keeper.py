"""Runs the forwarding process while this node leads and the cluster has receivers.

A change of the term, of a receiver or of the rule for loopback ends the process and starts another. That repeats
each receiver's readings since its last confirmations, and spares the process all logic for changes.

Invariant: at most one process runs, and it has ended before the next begins. Loop thread.
"""

from __future__ import annotations

import asyncio
import logging
import socket
import subprocess
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import Final

from msgspec import Struct

from appliance.alarms.notify.sender import are_on_one_machine
from appliance.forward.auto.messages import Start
from appliance.forward.auto.session import Session
from appliance.forward.auto.statuses import StatusKeeper
from appliance.forwarding import START_SUFFIX
from appliance.node.runtime import Node
from appliance.replication.core import NodeCore
from appliance.replication.scheduler import Event
from appliance.state.forward.receivers import StoredReceiver
from appliance.times.retry_delay import RetryDelay
from appliance.tools.supervisor import helper_environment, own_executable

log = logging.getLogger(__name__)

COMMAND: Final = "forward-for-node"

RETRY_S_MIN: Final = 1.0
RETRY_S_MAX: Final = 120.0
"""A start costs a Pi some seconds of one core, so a process that cannot run is tried seldom."""


class _Duty(Struct, frozen=True):
    """The term and the receivers for which one process is started."""

    term: int
    receivers: tuple[StoredReceiver, ...]
    allows_loopback: bool
    start_revision: int
    """The index of the last `--from` that this node has seen."""


class ForwardingKeeper:
    def __init__(self, core: NodeCore, node: Node, endpoint: str) -> None:
        """Prepare to run a process that reads from `endpoint`, this node's local socket."""
        self._core = core
        self._node = node
        self._endpoint = endpoint
        self._duty: _Duty | None = None
        self._has_changed = asyncio.Event()
        self._start_revision = 0
        core.scheduler.add(self._follow_duty, on=(Event.LEADERSHIP, Event.ADMINISTERED, Event.MEMBERS))

    def _follow_duty(self) -> None:
        core = self._core
        table = core.state.settings.forwarding
        receivers = tuple(table.receivers[name] for name in sorted(table.receivers))
        duty = None
        if receivers and core.engine.has_committed_in_term and not core.out_of_service_reason:
            for receiver in receivers:
                if start := table.record(receiver.position_id, START_SUFFIX):
                    self._start_revision = max(self._start_revision, start.revision)
            allows_loopback = are_on_one_machine(core.members.values())
            duty = _Duty(core.engine.term, receivers, allows_loopback, self._start_revision)
        if duty != self._duty:
            self._duty = duty
            self._has_changed.set()

    async def run(self) -> None:
        """Forward until the task is cancelled."""
        while True:
            self._has_changed.clear()
            if self._duty is None:
                self._node.forward_reports.live.clear()
                await self._has_changed.wait()
                continue
            statuses = StatusKeeper(self._node, self._duty.term, self._duty.receivers)
            async with asyncio.TaskGroup() as group:
                tasks = [
                    group.create_task(statuses.run(), name="auto-forward statuses"),
                    group.create_task(self._keep_process(self._duty, statuses), name="auto-forward process"),
                ]
                await self._has_changed.wait()
                for task in tasks:
                    task.cancel()

    async def _keep_process(self, duty: _Duty, statuses: StatusKeeper) -> None:
        """Run a process for this duty, and another whenever it has failed."""
        delay_s = RetryDelay(RETRY_S_MIN, RETRY_S_MAX)
        receivers = [receiver.message().SerializeToString() for receiver in duty.receivers]
        start = Start(self._endpoint, receivers, duty.allows_loopback)
        while True:
            began_s = time.monotonic()
            try:
                async with _process() as (reader, writer):
                    await Session(self._node, duty.term, duty.receivers, statuses).run(start, reader, writer)
            except TimeoutError:
                log.warning("auto-forward: its process does not answer, and is started again")
            except (EOFError, OSError) as error:
                log.warning("auto-forward: its process has ended, and is started again: %r", error)
            except Exception:
                log.exception("auto-forward has failed, and is started again")
            for receiver in duty.receivers:
                statuses.note_down(receiver.name)
            if time.monotonic() > began_s + RETRY_S_MAX:
                delay_s.reset()
            await asyncio.sleep(delay_s.take())


@asynccontextmanager
async def _process() -> AsyncIterator[tuple[asyncio.StreamReader, asyncio.StreamWriter]]:
    """Start the forwarding process, and yield the link to it. Kill it afterwards, and wait for its end."""
    own, other = socket.socketpair()
    # uvloop's own way would fork, and copy the page tables of the store's map on the loop's thread. If this wait is
    # cancelled, the process finds its link closed, and ends.
    with own:
        process = await asyncio.to_thread(_spawn, other)
        try:
            reader, writer = await asyncio.open_unix_connection(sock=own.dup())
            try:
                yield reader, writer
            finally:
                writer.transport.abort()
        finally:
            if (status := process.poll()) is not None:
                log.warning("auto-forward: its process had the exit status %d", status)
            with suppress(ProcessLookupError):
                process.kill()
            await asyncio.to_thread(process.wait)


def _spawn(link: socket.socket) -> subprocess.Popen[bytes]:
    with link:
        # In a session of its own, Ctrl-C at the node's terminal does not reach it.
        return subprocess.Popen(
            [*own_executable(), COMMAND],
            stdin=link.fileno(),
            stdout=subprocess.DEVNULL,
            env=helper_environment(),
            start_new_session=True,
        )
