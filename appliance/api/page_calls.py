"""Runs the gRPC handlers for the dashboard, with messages in protobuf's JSON.

Invariant: a call from a page runs the handler that gRPC runs, and gets its errors. The web port has checked the
caller before. Loop thread; large messages are converted on another thread, because protobuf does that in Python.
"""

from __future__ import annotations

import asyncio
import json
import time
from collections.abc import Callable
from typing import Any, Final, NoReturn, TypeVar

from google.protobuf import json_format
from google.protobuf.message import Message
from google.rpc import error_details_pb2, status_pb2
from grpc import StatusCode

from appliance.api import failures
from appliance.api.access import calling_as
from appliance.api.calls import Handlers
from appliance.errors import ConditionFailed, InvalidArgument, NotApplied
from appliance.limits import KIB, PAGE_ANSWER_BYTES_MAX
from appliance.node.access.access import Caller
from appliance.node.yielding import maybe_yield
from appliance.rpc import CallOver
from appliance.rpc.methods import PAGE_METHODS, Page

DEADLINE_S: Final = 20.0
"""The deadline of a call. It is long because the test of an alarm target waits for another server."""

ON_LOOP_BYTES_MAX: Final = KIB
"""The largest message that is converted on the loop."""

_HTTP_STATUSES: Final = {
    StatusCode.INVALID_ARGUMENT: 400,
    StatusCode.OUT_OF_RANGE: 400,
    StatusCode.UNAUTHENTICATED: 401,
    StatusCode.PERMISSION_DENIED: 403,
    StatusCode.NOT_FOUND: 404,
    StatusCode.FAILED_PRECONDITION: 409,
    StatusCode.ABORTED: 409,
    StatusCode.RESOURCE_EXHAUSTED: 429,
    StatusCode.UNAVAILABLE: 503,
    StatusCode.DEADLINE_EXCEEDED: 504,
}

Result = TypeVar("Result")


class PageCalls:
    """Runs the gRPC methods that the dashboard may call."""

    for_readers = frozenset(name for name, one in PAGE_METHODS.items() if one.page is Page.READER)
    for_owners = frozenset(PAGE_METHODS) - for_readers

    def __init__(self, handlers: Handlers) -> None:
        self._handlers = handlers

    async def call(self, method: str, body: bytes, caller: Caller, peer: str = "web") -> tuple[int, bytes]:
        """Run the gRPC method `SERVICE/METHOD` with a JSON request, and return the HTTP status and the JSON response.

        The responses of a streaming method become an array.
        """
        called = PAGE_METHODS[method]
        handler: Any = self._handlers.get(called.path)
        context = _PageContext(peer)
        try:
            if handler is None:
                raise ConditionFailed("this node takes no part in a cluster now; see `raftberry status`")
            raw = await _converted(len(body), lambda: _encode(body, called.request()))
            with calling_as(caller):
                last = await (handler.unary_unary or handler.unary_stream)(raw, context)
            if last is not None:
                await context.write(last)
        except NotApplied as error:
            return self.refusal(error)
        except _Aborted as aborted:
            return _refusal(aborted.code, aborted.status)

        def as_json() -> bytes:
            answers = [_json_of(called.response.FromString(one)) for one in context.answers]
            return (f"[{','.join(answers)}]" if called.descriptor.server_streaming else answers[0]).encode()

        return 200, await _converted(context.size, as_json)

    def refusal(self, error: Exception) -> tuple[int, bytes]:
        """Return the HTTP status and the JSON body for an error, with the same reason as over gRPC."""
        return _refusal(failures.code_of(error), failures.status_of(error))


class _Aborted(CallOver):
    """The handler has ended the call with an error."""

    def __init__(self, code: StatusCode, status: status_pb2.Status) -> None:
        self.code = code
        self.status = status


class _PageContext:
    """The part of gRPC's context that handlers use. It collects their answers."""

    def __init__(self, peer: str) -> None:
        self._peer = peer
        self.answers: list[bytes] = []
        self.size = 0
        self._end_s = time.monotonic() + DEADLINE_S

    def peer(self) -> str:
        return self._peer

    def time_remaining(self) -> float:
        return max(self._end_s - time.monotonic(), 0.0)

    async def write(self, message: Message) -> None:
        self.answers.append(message.SerializeToString())
        self.size += len(self.answers[-1])
        if self.size > PAGE_ANSWER_BYTES_MAX:
            raise InvalidArgument(
                "request",
                f"the answer has more than {PAGE_ANSWER_BYTES_MAX} bytes; ask for less, or use a command",
            )
        # Handlers rely on a write to yield to the event loop, as gRPC's does.
        await maybe_yield()

    async def abort(
        self, code: StatusCode, _details: str, trailers: tuple[tuple[str, bytes], ...]
    ) -> NoReturn:
        raise _Aborted(code, status_pb2.Status.FromString(dict(trailers)[failures.DETAILS_KEY]))


async def _converted(size: int, convert: Callable[[], Result]) -> Result:
    """Return `convert()`. It runs on another thread if `size` bytes would block the event loop."""
    return convert() if size <= ON_LOOP_BYTES_MAX else await asyncio.to_thread(convert)


def _encode(body: bytes, request: Message) -> bytes:
    """Parse a JSON body into `request`, and return that as protobuf bytes. Raises InvalidArgument."""
    # Protobuf takes an empty array or text for an empty message.
    if not body.lstrip().startswith(b"{"):
        raise InvalidArgument("body", "is not a JSON object")
    try:
        return json_format.Parse(body.decode(), request).SerializeToString()
    except (json_format.ParseError, UnicodeError) as error:
        problem = str(error).partition("\n")[0].encode(errors="replace").decode()
        raise InvalidArgument("body", f"is not a {request.DESCRIPTOR.name}: {problem}") from error


def _json_of(message: Message) -> str:
    return json_format.MessageToJson(
        message, preserving_proto_field_name=True, always_print_fields_with_no_presence=True, indent=None
    )


def _refusal(code: StatusCode, status: status_pb2.Status) -> tuple[int, bytes]:
    info = error_details_pb2.ErrorInfo()
    bad = error_details_pb2.BadRequest()
    for detail in status.details:
        detail.Unpack(info)
        detail.Unpack(bad)
    violation = next(iter(bad.field_violations), bad.FieldViolation())
    answer = {
        "error": status.message,
        "reason": info.reason,
        "outcome": info.metadata["outcome"],
        "field": violation.field,
        "description": violation.description,
    }
    return _HTTP_STATUSES.get(code, 500), json.dumps(answer).encode()
