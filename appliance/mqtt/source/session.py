"""Chooses the cluster's session at the user's broker: its predecessor's with what is queued there, or its own.

Invariant: a cluster gives up only a session that it has inherited, and does so durably. Loop thread only.
"""

from __future__ import annotations

import asyncio
import logging
import secrets
import time
from collections.abc import Awaitable, Callable
from typing import Final

from appliance.mqtt.source.connection import SourceConnection
from appliance.node.runtime import Node
from appliance.replication.advice import TAKE_SESSION
from appliance.replication.core import NodeCore
from appliance.replication.serving.inheritance import client_id_of
from appliance.replication.status import Problem
from appliance.util.mqtt_address import BrokerAddress

log = logging.getLogger(__name__)

ACKNOWLEDGE_DELAY_S: Final = 4.0
"""The wait before the first acknowledgement in an inherited session. A cluster that was reading it connects again
after a second, and then still gets all messages with QoS 1."""

TAKEOVER_WITHIN_S: Final = 15.0
"""A connection that the broker accepts, and ends within this time, may be taken over. MQTT 3.1.1 gives no reason."""

TAKEOVERS_MAX: Final = 3
"""The takeovers in a row that show another reader. A superseded member causes fewer before it stands by."""


class SourceSession:
    def __init__(
        self, core: NodeCore, node: Node, is_original_running: Callable[[], Awaitable[bool]]
    ) -> None:
        """Take `is_original_running`, which looks whether this node is the clone of one that works."""
        self._core = core
        self._node = node
        self._is_original_running = is_original_running
        self._takeover_count = 0
        self._has_met_reader = False
        self._contested_until_s = 0.0
        self._canary: SourceConnection | None = None
        """An idle connection under another client id. A takeover spares it, unlike a fault of broker or network."""

    def client_id(self) -> str:
        """Return the client id. It is the same on all nodes, so the cluster has one queue at the broker."""
        return client_id_of(self._inherited or self._core.me.cluster_id)

    def acknowledge_delay_s(self) -> float:
        """Return how long a new connection holds its first messages back. A clone is always a cluster of one."""
        return ACKNOWLEDGE_DELAY_S if self._inherited and len(self._core.members) == 1 else 0.0

    def connect_delay_s(self) -> float:
        """Return how long to stay out of a session that the owner has taken again just after it was yielded.

        Its reader may have inherited it too, and is then one takeover from yielding until its connection has lasted.
        """
        return max(self._contested_until_s - time.monotonic(), 0.0) if self._inherited else 0.0

    def note_ended(self, lost_after_s: float | None) -> None:
        """Count takeovers. `lost_after_s` is None if the connection failed to open, or this node has ended it."""
        if lost_after_s is not None and lost_after_s < TAKEOVER_WITHIN_S:
            self._takeover_count += 1
        else:
            self._forget_takeovers()

    async def yield_if_in_use(self, broker: BrokerAddress) -> None:
        """Change to a session of the cluster's own if another cluster reads the inherited one.

        Call it before each connection. Raises RaftberryError if the change cannot be committed.
        """
        inherited = self._inherited
        if not inherited:
            self._forget_takeovers()
            return
        if self._takeover_count and (self._canary is None or self._canary.ended.done()):
            self._takeover_count = 1
            await self._open_canary(broker)
        is_contested = self._takeover_count >= TAKEOVERS_MAX
        if is_contested:
            self._contested_until_s = time.monotonic() + TAKEOVER_WITHIN_S
        if is_contested or await self._is_original_running():
            self._has_met_reader = True
            log.warning(
                "another cluster reads this session at the MQTT broker client_id=%s", self.client_id()
            )
            change = self._core.serving.inheritance_change(session=0, yielded_session=inherited)
            await self._node.commit(change, deadline_ns=None)

    def problems(self) -> list[Problem]:
        """Return a problem if this node has yielded the session since it started."""
        if self._inherited or not self._has_met_reader:
            return []
        yielded = client_id_of(self._core.serving.inheritance.yielded_session)
        text = (
            f"mqtt: another cluster seems to read the broker as {yielded}, so this one now has a session of its own, "
            f"and lacks what was queued there. If the other is permanently gone, {TAKE_SESSION} takes that session. "
            "Otherwise this problem ends when the node restarts"
        )
        return [Problem("source_session_yielded", text)]

    async def _open_canary(self, broker: BrokerAddress) -> None:
        self._canary = SourceConnection(broker, f"raftberry-{secrets.token_hex(4)}", (), is_remembered=False)
        # By then the takeovers are complete, or a connection has lasted.
        asyncio.get_running_loop().call_later(TAKEOVERS_MAX * TAKEOVER_WITHIN_S, self._canary.close)
        # A broker that allows a user one connection keeps the later one, which must be the session's.
        await self._canary.failure_to_open()

    def _forget_takeovers(self) -> None:
        self._takeover_count = 0
        if self._canary is not None:
            self._canary.close()
            self._canary = None

    @property
    def _inherited(self) -> int:
        return self._core.serving.inheritance.session
