"""Nodes in memory behind real client ports, on a loop in another thread, for tests of the commands."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from functools import partial
from typing import Any

import grpc
from anyio.from_thread import BlockingPortal, start_blocking_portal
from google.protobuf.message import Message
from msgspec.structs import replace

from appliance.api import calls
from appliance.api.server import ClientServer
from appliance.model import MemberId
from appliance.names.origins import Origin
from appliance.rpc import Call, Immediate
from appliance.state.membership import AddLearner
from appliance.state.operations import delete_series
from raftberry.internal.v1 import command_pb2
from tests.memory_node import MemoryNode, memory_cluster

Stored = dict[tuple[str, str], dict[int, Any]]
"""Values by sensor and metric, and by time."""

Answer = Message | Exception | grpc.StatusCode
"""A response, an error of the node, or a bare status, as gRPC itself gives it for a connection that breaks."""


class _Handlers(dict[str, calls.Handler]):
    """The handlers of a port, which record each call, and let the test answer it."""

    def __init__(self, handlers: calls.Handlers, served: ServedNode) -> None:
        super().__init__(handlers)
        self._served = served

    def get(self, path: str) -> calls.Handler | None:
        if path not in self:
            return None
        name, handler = path.rpartition("/")[2], self[path]
        if isinstance(handler, Immediate):
            # A connection may remember this handler, and then its further calls come without a lookup.
            return replace(handler, begin=partial(self._begin, name, handler))
        if (answer := self._record(name)) is None:
            return handler

        async def respond(_requests: object, call: Call) -> None:
            _end_with(call, answer)

        return grpc.stream_stream_rpc_method_handler(respond)

    def _begin(self, name: str, handler: Immediate, request: bytes, call: Call) -> None:
        if (answer := self._record(name)) is None:
            handler.begin(request, call)
        else:
            _end_with(call, answer)

    def _record(self, name: str) -> Answer | None:
        """Record a call of a method, and return the test's answer to it."""
        self._served.calls.append(name)
        return self._served.answers.get(name, self._served.answers.get("*"))


def _end_with(call: Call, answer: Answer) -> None:
    if isinstance(answer, Exception):
        calls.fail(call, answer)
    elif isinstance(answer, grpc.StatusCode):
        call.end(answer, "what gRPC said")
    else:
        call.finish(calls.serialize(answer))


class ServedNode:
    """A node and its client port. `run` calls a function on the node's loop, and returns its result."""

    def __init__(self, node: MemoryNode, portal: BlockingPortal) -> None:
        self.node = node
        self.run = portal.call
        self.calls: list[str] = []
        """The names of the methods that were called."""

        self.answers: dict[str, Answer] = {}
        """Answers in place of the node's, by the name of the method, or by * for all."""

        self.status: dict[str, Any] = {}
        """Fields of the status in place of the node's."""

        node.other_fields.append(lambda status: replace(status, **self.status))
        self._server = ClientServer(node, "127.0.0.1:0")
        self._server.handlers = _Handlers(self._server.handlers, self)
        self.run(self._server.start)
        self.address = f"127.0.0.1:{self._server.port}"

    def stop(self) -> None:
        """Close the port."""
        self.run(self._server.stop, 0)

    def commit(self, operation: command_pb2.Operation) -> None:
        self.run(self.node.commit, operation)

    def store(
        self,
        sensor: str,
        metric: str,
        readings: Mapping[int, Any],
        *origins: Origin,
        is_from_mqtt: bool = False,
    ) -> None:
        self.run(lambda: self.node.store(sensor, metric, readings, *origins, is_from_mqtt=is_from_mqtt))

    def delete_all(self) -> None:
        self.commit(delete_series("*", "*"))

    def add_absent_member(self) -> None:
        """Add node-9, a learner that never connects."""
        change = AddLearner(MemberId(9), "node-9", "node-9:7441", promote=False)
        self.run(lambda: self.node.change_members(change, deadline_ns=None))

    @property
    def writes(self) -> list[command_pb2.Operation]:
        """The committed writes of readings that came through this node or another."""
        return [one for one in self.node.operations if one.WhichOneof("kind").startswith("write")]

    @property
    def series(self) -> Stored:
        return self.run(self._stored, False)

    @property
    def texts(self) -> Stored:
        return self.run(self._stored, True)

    async def _stored(self, is_text: bool) -> Stored:
        stored: Stored = {}
        for chunk in await self.node.chunks("*", "*"):
            if chunk.is_text == is_text:
                readings = zip(chunk.times.tolist(), chunk.values.tolist(), strict=True)
                stored.setdefault((chunk.sensor, chunk.metric), {}).update(readings)
        return stored


@contextmanager
def served_cluster(size: int, *, now_ns: int | None = None, **options: Any) -> Iterator[list[ServedNode]]:
    """Run a cluster whose wall clock stands at now_ns. None: the machine's clock, which the commands use too."""
    with ExitStack() as stack:
        portal = stack.enter_context(start_blocking_portal())
        nodes = stack.enter_context(
            portal.wrap_async_context_manager(memory_cluster(size, now_ns=now_ns, **options))
        )
        served = [ServedNode(node, portal) for node in nodes]
        for one in served:
            stack.callback(one.stop)
        yield served
