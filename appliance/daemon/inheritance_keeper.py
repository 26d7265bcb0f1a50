"""Keeps the inheritance alike in identity and log, and decides whether a restored cluster yields address and name.

Invariant: only the owner ends a yield. A holder that falls silent may merely be restarting. Loop thread.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from typing import Final

from appliance.daemon.name_clash import NameClash
from appliance.errors import RaftberryError
from appliance.model import Inheritance, Ownership, hex_id
from appliance.node.aligned_timers import aligned_delay_s
from appliance.node.runtime import Node
from appliance.replication.advice import TAKE_ADDRESS, address_and_name
from appliance.replication.core import NodeCore
from appliance.replication.serving.inheritance import replicated_inheritance
from appliance.replication.status import Problem
from appliance.times.nanoseconds import HOUR_NS
from raftberry.internal.v1.command_pb2 import Operation

log = logging.getLogger(__name__)

POLL_EVERY_S: Final = 0.5
"""As often as the lease asks by ARP. A cluster that owns or has yielded its address does not poll."""

OWN_AFTER_NS: Final = 12 * HOUR_NS
"""The time as the only holder after which a restored cluster is no trial restore. From then on, a device that the
router has given the address by mistake must not drive it off."""


class InheritanceKeeper:
    def __init__(
        self, core: NodeCore, node: Node, clash: NameClash, remember: Callable[[Inheritance], None]
    ) -> None:
        """Take `remember`, which writes the inheritance into the identity."""
        self._core = core
        self._node = node
        self._clash = clash
        self._remember = remember
        self._remembered = core.me.inheritance
        self._has_seen_holder = False
        self._holding_since_ns = core.clock.monotonic_ns()
        core.serving.listeners.append(self._copy_to_identity)

    @property
    def may_be_trial_restore(self) -> bool:
        """Whether the cluster must listen for another holder before it answers to its name."""
        return self._is_provisional and not self._core.me.superseded

    async def run(self) -> None:
        """Poll until the log has the inheritance, and the ownership is decided."""
        while self._is_provisional or not self._is_replicated:
            await self.poll()
            await asyncio.sleep(aligned_delay_s(POLL_EVERY_S))

    async def poll(self) -> None:
        """Look for another holder, and commit the change that is due. The next poll repeats one that fails."""
        self._observe()
        if (change := self._due_change()) is not None:
            try:
                await self._node.commit(change, deadline_ns=None)
            except RaftberryError as error:
                log.debug("the inheritance is not stored yet reason=%s", error)

    def problems(self) -> list[Problem]:
        serving = self._core.serving
        if not serving.has_yielded:
            return []
        what = address_and_name(serving.address if serving.is_address_yielded else "")
        text = (
            f"address: this cluster was restored and has seen another holder, so it leaves {what} alone. If it is the "
            f"trial of a backup, stop it when you are done. Otherwise stop the old cluster, and type {TAKE_ADDRESS}"
        )
        return [Problem("address_yielded", text)]

    @property
    def _is_provisional(self) -> bool:
        return self._core.serving.inheritance.ownership is Ownership.PROVISIONAL

    @property
    def _is_replicated(self) -> bool:
        core = self._core
        return replicated_inheritance(core.me.cluster_id, core.state.settings) == core.serving.inheritance

    def _observe(self) -> None:
        serving = self._core.serving
        self._has_seen_holder |= self._sees_holder()
        is_holding = serving.is_holder if serving.address else self._clash.has_name
        if not is_holding:
            self._holding_since_ns = self._core.clock.monotonic_ns()

    def _sees_holder(self) -> bool:
        core = self._core
        if core.me.superseded and not core.membership.superseding.problem():
            # The old members are about to stand by, which frees address and name.
            return False
        # An original whose SD card has changed boards leaves both to whoever was first, and only waits for the name.
        is_original_running = self._clash.is_wanted_by(hex_id(core.me.restored_from))
        return bool(core.serving.rival) or self._clash.is_taken or is_original_running

    def _due_change(self) -> Operation | None:
        core = self._core
        serving = core.serving
        if self._is_provisional and self._has_seen_holder:
            return serving.inheritance_change(
                ownership=Ownership.YIELDED, yielded_address=core.state.settings.address
            )
        has_held_long = core.clock.monotonic_ns() - self._holding_since_ns >= OWN_AFTER_NS
        # ARP cannot tell a second member from another cluster.
        has_grown = len(core.members) > 1
        if self._is_provisional and (has_held_long or has_grown):
            return serving.inheritance_change(ownership=Ownership.OWN)
        return None if self._is_replicated else serving.inheritance_change()

    def _copy_to_identity(self) -> None:
        inheritance = self._core.serving.inheritance
        if inheritance != self._remembered:
            self._remembered = inheritance
            self._remember(inheritance)
