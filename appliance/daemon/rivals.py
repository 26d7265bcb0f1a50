"""Finds a second running cluster with this one's CA. Sensors cannot tell the two apart, and write to either.

Links cannot show it, because their handshake fails on the member's name. So a node calls Found wherever it misses a
member or a listed device. A complete cluster makes no call.

Invariant: it only reports. No node can know which cluster is the right one. Loop thread.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Mapping
from typing import Final

from appliance.limits import MEMBERS_MAX
from appliance.model import hex_id
from appliance.peers.credentials import PeerCredentials
from appliance.peers.founding import FounderResponse, FoundingDesk
from appliance.peers.founding_exchange import ask_founder
from appliance.replication.core import NodeCore
from appliance.replication.membership.superseding import END_ONE, PROBLEM_KEPT_NS
from appliance.replication.status import Problem
from appliance.times.nanoseconds import SECOND_NS
from raftberry.internal.v1 import peer_pb2

ASK_EVERY_S: Final = PROBLEM_KEPT_NS / SECOND_NS / 3
"""Often enough that the problem stays while both clusters run, also if calls run into their timeout."""


class Rivals:
    def __init__(
        self,
        core: NodeCore,
        desk: FoundingDesk,
        credentials: PeerCredentials | None,
        listed: Mapping[str, str],
    ) -> None:
        self._core = core
        self._desk = desk
        self._credentials = credentials
        self._listed = listed
        self._met: Problem | None = None
        self._met_ns = 0

    async def run(self) -> None:
        """Ask until cancelled. The first pause lets a superseded node stand by before it calls anybody."""
        while self._credentials is not None:
            await asyncio.sleep(ASK_EVERY_S)
            if self._core.out_of_service_reason:
                continue
            missed = self._missed_addresses()
            for rival in (await self._ask(missed))[:1]:
                # Only its leader notifies the alarm targets, so each of its members must know.
                await self._ask({member.peer_address for member in rival.members[:MEMBERS_MAX]} - missed)

    def answer(self, request: peer_pb2.FoundRequest) -> peer_pb2.FoundResponse:
        """Answer Found for a running node. Only another running node names a cluster in its request."""
        if self._credentials is not None and self._is_other(request.cluster_id):
            self._note(request.name, request.cluster_id)
        response = self._desk.answer(request)
        response.serving = not self._core.out_of_service_reason
        return response

    def problems(self) -> list[Problem]:
        is_fresh = self._core.clock.monotonic_ns() - self._met_ns < PROBLEM_KEPT_NS
        # After a recovery, the links tell more about the same two clusters.
        if self._met is None or not is_fresh or self._core.membership.superseding.problem():
            return []
        return [self._met]

    def _missed_addresses(self) -> set[str]:
        core = self._core
        peers = core.contacts.peers.values()
        present = {core.me.name, *(peer.name for peer in peers if core.engine.is_connected(peer.member_id))}
        known = [*self._listed.items(), *((peer.name, peer.peer_address) for peer in peers)]
        return {address for name, address in known if name not in present}

    async def _ask(self, addresses: Iterable[str]) -> list[FounderResponse]:
        """Call the addresses at once. Note and return the running nodes of other clusters."""
        answers = await asyncio.gather(
            *(ask_founder(address, self._desk.request(), self._credentials) for address in sorted(addresses))
        )
        running = [answer for answer in answers if isinstance(answer, FounderResponse) and answer.is_serving]
        rivals = [answer for answer in running if self._is_other(answer.cluster_id)]
        for rival in rivals:
            self._note(rival.name, rival.cluster_id)
        return rivals

    def _is_other(self, cluster_id: int) -> bool:
        return cluster_id not in (0, self._core.me.cluster_id)

    def _note(self, name: str, cluster_id: int) -> None:
        self._met_ns = self._core.clock.monotonic_ns()
        self._met = Problem(
            "two_clusters",
            f"{name} runs in another cluster with this one's CA ({hex_id(cluster_id)}): there are two now, sensors "
            f"may write to either, and each lacks the other's new readings. If one is the trial of a backup, stop "
            f"it; otherwise, {END_ONE}",
        )
