"""raftberry.v1.AddressService: calls that show, set, take and delete the cluster's shared address.

Invariant: a new address is written to the log only after this node's machine has found it free in its own subnet. Loop
thread.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable
from typing import Final

from appliance.api.calls import Context, Service, deadline_ns, read_barrier
from appliance.api.repeatable import commit_if_changed
from appliance.errors import ConditionFailed, NotFound
from appliance.model import Ownership
from appliance.node.runtime import Node
from appliance.replication.serving.interfaces import Reply, Result
from appliance.state.settings.operations import delete_address, set_address
from appliance.state.settings.values import check_address
from appliance.times.nanoseconds import SECOND_NS
from raftberry.v1 import address_pb2, reading_pb2

PROBE_COUNT: Final = 3
PROBE_NS: Final = 2 * SECOND_NS
"""The time for which each probe by ARP listens. These are PROBE_NUM, PROBE_MAX and ANNOUNCE_WAIT of RFC 5227."""

HOLDER_WITHIN_NS: Final = 4 * SECOND_NS
"""The longest time for which SetAddress waits for a node to take the address, so that it can name that node."""


class AddressService(Service):
    descriptor = address_pb2.DESCRIPTOR.services_by_name["AddressService"]

    def __init__(self, node: Node, ask: Callable[[str, int], Awaitable[Reply]]) -> None:
        """Serve the calls. `ask(address, count)` sends up to `count` ARP probes for an address."""
        self._node = node
        self._ask = ask

    async def GetAddress(
        self, request: address_pb2.GetAddressRequest, context: Context
    ) -> address_pb2.GetAddressResponse:
        await self._node.read_barrier(reading_pb2.CONSISTENCY_LOCAL, deadline_ns=None)
        return self._state()

    async def SetAddress(
        self, request: address_pb2.SetAddressRequest, context: Context
    ) -> address_pb2.SetAddressResponse:
        node = self._node
        address = request.address
        check_address(address)
        end_ns = deadline_ns(context)
        await node.read_barrier(reading_pb2.CONSISTENCY_LINEARIZABLE, deadline_ns=end_ns)
        if address != node.state.settings.address:
            await self._check_free(address, end_ns)
        result = await commit_if_changed(node, set_address(address), end_ns)
        await self._wait_for_holder(end_ns)
        return address_pb2.SetAddressResponse(state=self._state(), changed=result["changed"])

    async def TakeAddress(
        self, request: address_pb2.TakeAddressRequest, context: Context
    ) -> address_pb2.TakeAddressResponse:
        serving = self._node.serving
        end_ns = deadline_ns(context)
        await read_barrier(self._node, context)
        if serving.inheritance.ownership is Ownership.OWN:
            return address_pb2.TakeAddressResponse(state=self._state(), changed=False)
        if serving.is_address_yielded:
            reply = await self._probe(serving.address, end_ns)
            if reply.result is Result.TAKEN:
                raise ConditionFailed(
                    f"another machine ({reply.text}) still answers for {serving.address}: nothing was changed; stop "
                    "all nodes of the old cluster first, or choose another address with `sudo raftberry address set`"
                )
        change = serving.inheritance_change(ownership=Ownership.OWN, yielded_address="")
        await self._node.commit(change, deadline_ns=end_ns)
        if serving.address:
            await self._wait_for_holder(end_ns)
        return address_pb2.TakeAddressResponse(state=self._state(), changed=True)

    async def DeleteAddress(
        self, request: address_pb2.DeleteAddressRequest, context: Context
    ) -> address_pb2.DeleteAddressResponse:
        await read_barrier(self._node, context)
        address = self._node.state.settings.address
        if not address:
            raise NotFound("the cluster has no shared address: nothing was changed")
        await self._node.commit(delete_address(), deadline_ns=deadline_ns(context))
        return address_pb2.DeleteAddressResponse(address=address)

    async def _check_free(self, address: str, end_ns: int) -> None:
        """Raise ConditionFailed if a member or another machine has the address, or this node cannot hold it."""
        for member in self._node.configuration.members:
            if member.peer_address.rpartition(":")[0] == address:
                raise ConditionFailed(
                    f"{address} is the own address of node {member.name}: nothing was changed; choose one that no "
                    "machine has"
                )
        reply = await self._probe(address, end_ns)
        if reply.result is Result.TAKEN:
            raise ConditionFailed(
                f"another machine ({reply.text}) answers for {address}: nothing was changed; choose a free address "
                "outside the router's DHCP range"
            )
        if reply.result is not Result.DONE:
            raise ConditionFailed(
                f"node {self._node.name} cannot hold {address}: {reply.text}. Nothing was changed"
            )

    async def _probe(self, address: str, end_ns: int) -> Reply:
        # A caller with a short deadline gets fewer probes, and a second for the commit.
        fitting = (end_ns - SECOND_NS - time.monotonic_ns()) // PROBE_NS
        return await self._ask(address, max(1, min(PROBE_COUNT, fitting)))

    async def _wait_for_holder(self, end_ns: int) -> None:
        # The change is made. The answer must not miss the caller's deadline for the sake of naming a holder.
        end_ns = min(time.monotonic_ns() + HOLDER_WITHIN_NS, end_ns - SECOND_NS // 2)
        while not self._state().holder and time.monotonic_ns() < end_ns:
            await asyncio.sleep(0.05)

    def _state(self) -> address_pb2.GetAddressResponse:
        settings = self._node.state.settings
        serving = self._node.serving
        if not settings.address or serving.address != settings.address:
            return address_pb2.GetAddressResponse(address=settings.address)
        return address_pb2.GetAddressResponse(
            address=settings.address,
            holder=serving.holder_name(),
            epoch=settings.epoch,
            obstacles=[
                address_pb2.AddressObstacle(node=name, reason=reason)
                for name, reason in sorted(serving.refusal_reasons().items())
            ],
        )
