"""Gathers the records of arrivals and of usage of all nodes, because a device may talk to any of them.

Invariant: nothing is sent unless a caller asks. Loop thread only.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from contextlib import suppress
from itertools import count

from google.protobuf.message import DecodeError

from appliance.model import MemberId
from appliance.node.status.arrival_colours import set_colours
from appliance.node.status.arrivals import Arrivals, Sender
from raftberry.internal.v1 import peer_pb2
from raftberry.internal.v1.usage_pb2 import NodeUsage
from raftberry.v1 import cluster_pb2

SendFrame = Callable[[MemberId, Callable[[peer_pb2.Frame], None]], bool]


def is_about_arrivals(frame: peer_pb2.Frame) -> bool:
    return bool(frame.observe.arrivals_request or frame.observation.arrivals_request)


class ArrivalReports:
    def __init__(
        self,
        name: str,
        arrivals: Arrivals,
        ports: Callable[[], cluster_pb2.Ports] = cluster_pb2.Ports,
        peers: Callable[[], Mapping[MemberId, str]] = dict,
        send: SendFrame = lambda *_: False,
        *,
        usage: Callable[[], NodeUsage] = NodeUsage,
        is_gone: Callable[[Sender], bool] = lambda _: False,
    ) -> None:
        """Serve this node's record of arrivals. `peers` returns the other members' names by id.

        is_gone: returns whether a sender's token or user was revoked.
        """
        self._name = name
        self._arrivals = arrivals
        self._ports = ports
        self._peers = peers
        self._send = send
        self._usage = usage
        self._is_gone = is_gone
        self._numbers = count(1)
        self._awaited: dict[int, asyncio.Future[peer_pb2.Observation]] = {}

    async def gather(self, timeout_s: float) -> cluster_pb2.ListArrivalsResponse:
        """Return the recent senders and refusals of this node and of each peer, and the peers that did not answer."""
        peers = self._peers()
        reports = await asyncio.gather(*(self._ask_arrivals(member, timeout_s) for member in peers))
        nodes = [self._own(), *(report for report in reports if report is not None)]
        set_colours(nodes, self._is_gone)
        return cluster_pb2.ListArrivalsResponse(
            nodes=nodes,
            silent_peers=[
                name for name, report in zip(peers.values(), reports, strict=True) if report is None
            ],
        )

    async def gather_usage(self, timeout_s: float) -> dict[str, NodeUsage | None]:
        """Return the usage of each member by its name, or None for one that did not give it."""
        peers = self._peers()
        reports = await asyncio.gather(*(self._ask_usage(member, timeout_s) for member in peers))
        return {self._name: self._usage(), **dict(zip(peers.values(), reports, strict=True))}

    def on_frame(self, member: MemberId, frame: peer_pb2.Frame) -> None:
        def answer(response: peer_pb2.Frame) -> None:
            response.observation.arrivals_request = frame.observe.arrivals_request
            if frame.observe.wants_usage:
                response.observation.usage = self._usage().SerializeToString()
            else:
                response.observation.arrivals = self._own().SerializeToString()

        if frame.HasField("observe"):
            self._send(member, answer)
        elif (awaited := self._awaited.get(frame.observation.arrivals_request)) and not awaited.done():
            awaited.set_result(frame.observation)

    def _own(self) -> cluster_pb2.NodeArrivals:
        report = self._arrivals.report()
        report.node = self._name
        report.ports.CopyFrom(self._ports())
        return report

    async def _ask_arrivals(self, member: MemberId, timeout_s: float) -> cluster_pb2.NodeArrivals | None:
        if (answer := await self._ask(member, timeout_s, wants_usage=False)) is not None:
            with suppress(DecodeError):
                return cluster_pb2.NodeArrivals.FromString(answer.arrivals)
        return None

    async def _ask_usage(self, member: MemberId, timeout_s: float) -> NodeUsage | None:
        answer = await self._ask(member, timeout_s, wants_usage=True)
        if answer is not None:
            with suppress(DecodeError):
                return NodeUsage.FromString(answer.usage)
        return None

    async def _ask(
        self, member: MemberId, timeout_s: float, *, wants_usage: bool
    ) -> peer_pb2.Observation | None:
        number = next(self._numbers)

        def question(frame: peer_pb2.Frame) -> None:
            frame.observe.arrivals_request = number
            frame.observe.wants_usage = wants_usage

        awaited = self._awaited[number] = asyncio.get_running_loop().create_future()
        try:
            if self._send(member, question):
                with suppress(TimeoutError):
                    return await asyncio.wait_for(awaited, timeout_s)
            return None
        finally:
            del self._awaited[number]
