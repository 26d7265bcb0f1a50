"""A gRPC server on the asyncio loop. gRPC's core handles connections, HTTP/2, TLS and limits.

Invariant: every call from the core gets exactly one status, and a bug in a handler fails only its own call. A call
passes these steps: its headers arrive; the handlers' `service` is asked before the body is read, unless the
connection's last handler readmits the call; its handler runs as a task, or directly if it is `Immediate`; its status
is sent. Loop thread only.
"""

from __future__ import annotations

import asyncio
import contextvars
import logging
from collections import deque
from collections.abc import AsyncIterator, Callable, Sequence
from functools import partial
from typing import Any, Final, TypeAlias

import grpc
from msgspec import Struct

from appliance.rpc import core
from appliance.rpc.call import Call, CallOver, Metadata
from appliance.rpc.completions import Completions

HEADS_AHEAD: Final = 128
"""Calls whose headers the core may accept before the loop handles them. With 16, 64 clients write 7% slower."""

HOLD_S: Final = 0.1
"""How long a stop holds back new calls before it sends GOAWAY. A busy client makes its next call within this time."""

ADMISSIONS_MAX: Final = 2_048
"""The most connections whose handler is remembered. The core does not tell when one closes."""

log = logging.getLogger(__name__)


class CallHead(Struct):
    """The part of a call that is known before its body is read. Has the fields of grpc.HandlerCallDetails."""

    method: str
    invocation_metadata: Metadata


class ImmediateStream(Struct, frozen=True):
    """A stream without a task. `begin(call)` reads and writes by callbacks, and one of them must end the call."""

    begin: Callable[[Call], None]
    response_serializer: None = None


class Immediate(Struct, frozen=True):
    """A unary method without a task. `begin(request, call)` returns at once, and the call must be ended later.

    With `readmit`, the handler also gets the connection's next calls of this method with the same metadata, without
    a lookup and in the same context. `readmit` is called for each of them. If it raises, the handler is looked up anew.
    """

    begin: Callable[[bytes, Call], None]
    readmit: Callable[[], None] | None = None
    response_serializer: None = None


class _Admission(Struct):
    """The result of the lookup for a connection's last call whose handler has `readmit`."""

    head: CallHead
    readmit: Callable[[], None]
    handler: Immediate
    context: contextvars.Context

    def admit(self, call: Call) -> bool:
        """Return whether the call may have the same handler. `readmit` has then counted it."""
        # A proxy sends the calls of many clients on one connection, and only their metadata tells them apart.
        if call.method != self.head.method or call.invocation_metadata() != self.head.invocation_metadata:
            return False
        try:
            self.readmit()
        except Exception:  # noqa: BLE001 - the lookup gives the reason
            return False
        return True


Handler: TypeAlias = "grpc.RpcMethodHandler[Any, Any] | Immediate | ImmediateStream"


class Server:
    """Serves handlers at addresses. `on_end` is called with each call that has ended."""

    def __init__(
        self,
        handlers: Sequence[grpc.GenericRpcHandler],
        *,
        options: Sequence[tuple[str, Any]] = (),
        on_end: Callable[[Call], None] | None = None,
    ) -> None:
        self._handlers = list(handlers)
        self._on_end = on_end
        self._loop = asyncio.get_running_loop()
        self._completions = Completions.shared()
        self._server = core.Server(tuple(options), False)
        self._server.register_completion_queue(self._completions.queue)
        self._calls: set[Call] = set()
        self._admissions: dict[str, _Admission] = {}
        self._down: asyncio.Future[None] = self._loop.create_future()
        self._is_taking = False
        self._is_grace_over = False
        self._last_end_s = 0.0
        self._held: deque[Any] | None = None
        """The calls that arrive just before a stop's GOAWAY, as the core's events."""

    def open_calls(self) -> list[Call]:
        return list(self._calls)

    def add_generic_rpc_handlers(self, handlers: Sequence[grpc.GenericRpcHandler]) -> None:
        """Add services. Generated code and the grpc packages call this, as on grpc.aio.Server."""
        self._handlers.extend(handlers)

    def add_registered_method_handlers(self, _service: str, _handlers: object) -> None:
        """Do nothing. Generated code also registers its methods by name, for servers that look them up themselves."""

    def listen(self, address: str, credentials: grpc.ServerCredentials | None = None) -> int:
        """Bind the address and return its port. Raises OSError if it cannot be bound."""
        secret: tuple[Any, ...] = () if credentials is None else (credentials._credentials,)  # type: ignore[attr-defined]
        try:
            port: int = self._server.add_http2_port(address.encode(), *secret)
        except RuntimeError as error:
            raise OSError(str(error)) from error
        if not port:
            raise OSError(f"{address} cannot be bound")
        return port

    def start(self) -> None:
        self._is_taking = True
        self._server.start()
        for _ in range(HEADS_AHEAD):
            self._request_call()

    async def stop(self, grace: float | None) -> None:
        """Refuse new calls, let those that have arrived finish for `grace` seconds, and close the ports."""
        if not self._is_taking:  # It was never started, because a port could not be bound.
            await self._completions.close()
            return
        # The core answers a call that crosses its GOAWAY with CANCELLED, which few clients retry. A client that waits
        # for an answer sends no such call, so the last ones are answered after the GOAWAY.
        held = self._held = deque()
        try:
            if grace and (self._calls or self._loop.time() - self._last_end_s < grace):
                await asyncio.sleep(HOLD_S)
        finally:
            # A stop that is cancelled must not leave a server that holds its clients' calls for ever.
            self._held = None
            self._is_taking = False
            self._server.shutdown(self._completions.queue, lambda _: self._down.set_result(None))
            while held:
                self._dispatch(held.popleft())
        if grace:
            await asyncio.wait((self._down,), timeout=grace)
        self._is_grace_over = True
        self._server.cancel_all_calls()
        tasks = [call.task for call in self._calls if call.task is not None]
        for call in list(self._calls):
            call.abandon()
        if tasks:
            await asyncio.wait(tasks)
        self._calls.clear()
        await self._down
        self._server.destroy()
        await self._completions.close()

    # calls -----------------------------------------------------------------------------------------------

    def _request_call(self, _event: object = None) -> None:
        if self._is_taking:
            queue = self._completions.queue
            self._server.request_call(queue, queue, self._take)

    def _take(self, event: Any) -> None:
        if not event.success or self._is_grace_over:
            return
        self._completions.postpone(self._request_call, None)
        if self._held is None:
            self._dispatch(event)
        else:
            self._held.append(event)

    def _dispatch(self, event: Any) -> None:
        call = Call(event, self._loop, self._completions, self._ended)
        self._calls.add(call)
        if (admission := self._admissions.get(call.peer())) is not None and admission.admit(call):
            call.receive(partial(self._begin, call, admission.handler, admission.context))
            return
        context = contextvars.copy_context()
        head = CallHead(call.method, call.invocation_metadata())
        try:
            handler = context.run(self._find, head)
        except Exception as error:  # noqa: BLE001 - the top of a call
            self._fail(call, error)
            return
        if handler is None:
            call.end(grpc.StatusCode.UNIMPLEMENTED, f"there is no method {call.method}")
            return
        call.serialize = handler.response_serializer
        if isinstance(handler, Immediate):
            if handler.readmit is not None:
                if len(self._admissions) >= ADMISSIONS_MAX:
                    self._admissions.clear()
                self._admissions[call.peer()] = _Admission(head, handler.readmit, handler, context)
            call.receive(partial(self._begin, call, handler, context))
        elif isinstance(handler, ImmediateStream):
            self._begin_stream(call, handler, context)
        elif handler.request_streaming:
            self._run(call, handler, call, context)
        else:
            call.receive(lambda data: self._received(call, handler, data, context))

    def _find(self, head: Any) -> Handler | None:
        for handlers in self._handlers:
            if (handler := handlers.service(head)) is not None:
                return handler
        return None

    def _begin(
        self, call: Call, handler: Immediate, context: contextvars.Context, data: bytes | None
    ) -> None:
        if data is None:
            call.end(grpc.StatusCode.CANCELLED, "the request did not arrive whole")
            return
        try:
            context.run(handler.begin, data, call)
        except Exception as error:  # noqa: BLE001 - the top of a call
            self._fail(call, error)

    def _begin_stream(self, call: Call, handler: ImmediateStream, context: contextvars.Context) -> None:
        call.watch_close()
        try:
            context.run(handler.begin, call)
        except Exception as error:  # noqa: BLE001 - the top of a call
            self._fail(call, error)

    def _received(
        self,
        call: Call,
        handler: grpc.RpcMethodHandler[Any, Any],
        data: bytes | None,
        context: contextvars.Context,
    ) -> None:
        """Deserialise the single request message of a call, and start its handler as a task."""
        if data is None:
            call.end(grpc.StatusCode.CANCELLED, "the request did not arrive whole")
            return
        if handler.request_deserializer is None:
            self._run(call, handler, data, context)
            return
        try:
            request = handler.request_deserializer(data)
        except Exception:  # noqa: BLE001 - whatever a foreign decoder raises
            call.end(
                grpc.StatusCode.INVALID_ARGUMENT, f"{len(data)} bytes that are not a request of {call.method}"
            )
            return
        self._run(call, handler, request, context)

    def _run(
        self,
        call: Call,
        handler: grpc.RpcMethodHandler[Any, Any],
        request: Any,
        context: contextvars.Context,
    ) -> None:
        call.watch_close()
        call.task = self._loop.create_task(self._serve(call, handler, request), context=context)
        call.task.add_done_callback(partial(_served, call))

    async def _serve(self, call: Call, handler: grpc.RpcMethodHandler[Any, Any], request: Any) -> None:
        """Run a call's handler, and end the call with a status however the handler ends."""
        try:
            if handler.request_streaming:
                request = _requests(call, handler)
            await _answer(call, handler, request)
        except CallOver:
            call.finish()
        except NotImplementedError as error:
            # Generated code raises this for a method that its service does not implement.
            if call.code() is grpc.StatusCode.UNIMPLEMENTED:
                call.finish()
            else:
                self._fail(call, error)
        except Exception as error:  # noqa: BLE001 - the top of a call
            self._fail(call, error)

    def _fail(self, call: Call, error: Exception) -> None:
        """End a call that failed by a bug. The client gets a general message and the journal gets the error."""
        log.error("call failed method=%s error=%r", call.method, error, exc_info=error)
        call.end(grpc.StatusCode.INTERNAL, "the node failed to answer: see its system log")

    def _ended(self, call: Call) -> None:
        self._calls.discard(call)
        self._last_end_s = self._loop.time()
        if self._on_end is not None:
            self._on_end(call)


def _served(call: Call, task: asyncio.Task[None]) -> None:
    """Unlink a finished task from its call. If the task was cancelled, perhaps before it began, end the call.

    A cancelled task keeps its traceback, and so the call and its answers. The call lets go of the task, or all of them
    would stay in memory until a garbage collection.
    """
    call.task = None
    if task.cancelled():
        call.end(grpc.StatusCode.CANCELLED, "the port closes")


def _requests(call: Call, handler: grpc.RpcMethodHandler[Any, Any]) -> AsyncIterator[Any]:
    parse = handler.request_deserializer
    if parse is None:
        return call.messages()
    return (parse(data) async for data in call.messages())


async def _answer(call: Call, handler: grpc.RpcMethodHandler[Any, Any], request: Any) -> None:
    """Run a handler and send its responses and status. It is a coroutine, or an async generator of responses."""
    behaviour: Any = (
        handler.unary_unary or handler.unary_stream or handler.stream_unary or handler.stream_stream
    )
    answering = behaviour(request, call)
    if hasattr(answering, "__aiter__"):
        try:
            async for response in answering:
                await call.write(response)
        finally:
            await answering.aclose()
        call.finish()
    else:
        response = await answering
        if response is None and handler.response_streaming:
            call.finish()
        else:
            call.finish(response if call.serialize is None else call.serialize(response))
