"""The endpoint `/query`: statements of InfluxQL from programs that were made for InfluxDB. Loop thread only.

Invariant: only CREATE DATABASE and SHOW DATABASES are answered without a token. They then show nothing stored, and
take no slot. Any other passes the read barrier first. A query holds a slot while it computes, and not while its answer
waits for the client. Only an answer that is too long to be held computes at its client's pace, and there is one such at
a time.
"""

from __future__ import annotations

import asyncio
import logging
import traceback
from collections.abc import AsyncIterator, Callable, Mapping
from concurrent import futures
from contextlib import suppress
from functools import partial
from typing import Final
from urllib.parse import parse_qsl

from starlette.requests import ClientDisconnect, Request
from starlette.responses import JSONResponse, Response
from starlette.types import Receive, Scope, Send

from appliance.errors import NotApplied, Overloaded, PermissionDenied, Unauthenticated
from appliance.host.memory import give_back
from appliance.host.streamed_response import StreamedResponse
from appliance.influxql import costs
from appliance.influxql.answer_buffer import PIECE_BYTES, AnswerBuffer
from appliance.influxql.engine.slots import WAIT_S, InfluxqlSlots
from appliance.influxql.lexer import StatementError, UnfitStatement
from appliance.influxql.parser import parse_query
from appliance.influxql.select import answer
from appliance.influxql.statements import CreateDatabase, ShowDatabases, Statement
from appliance.node.access.access import Caller
from appliance.node.budget import Budget, MemoryPool, OverBudget, RequestEnded
from appliance.node.http_barrier import read_barrier
from appliance.node.interfaces import IsVisible
from appliance.node.standby import AnyNode
from appliance.node.yielding import yielding

SEND_S: Final = 60
"""The time that a client may take to accept its answer."""

SENT_BYTES_PER_S_MIN: Final = 100_000
"""While a long answer flows at this rate, it uses up none of its time. A slow board or link may need many minutes."""

CHECK_S: Final = 0.1
"""How soon a thread that waits for its client notices that the request has ended."""

FORM_BYTES_MAX: Final = 64 << 10
"""The largest body. It is read before the token is checked."""

SHORT_QUERY_CHARACTERS_MAX: Final = 500
"""The longest query that is parsed at once, in less than a millisecond.

A longer one needs a token and a slot first.
"""

DATABASE_CHARACTERS_MAX: Final = 1_000
"""The longest `db` without a token. SHOW DATABASES repeats it in its answer."""

log = logging.getLogger(__name__)


class Queries:
    """Answers queries, a few at once."""

    def __init__(
        self,
        node: AnyNode,
        caller_of: Callable[[Request], Caller],
        headers: Mapping[str, str],
        *,
        wall_ns: Callable[[], int],
    ) -> None:
        """Create the endpoint. `caller_of` authenticates a request. `headers` are added to every answer."""
        self._node = node
        self._caller_of = caller_of
        self._headers = headers
        self._wall_ns = wall_ns
        self._slots = InfluxqlSlots()
        self._memory = MemoryPool(costs.MEMORY_BYTES, "queries", give_back)
        # A pool of its own, so that an admission run takes nothing from the requests that have a slot.
        self._admission_run_memory = MemoryPool(costs.MEMORY_BYTES // 2, "queries", give_back)
        self._streaming: Budget | None = None
        """The request whose answer is sent while it is computed."""

    async def respond(self, request: Request) -> Response:
        """Run the InfluxQL statements of a request to /query. Return their JSON, or an error with its HTTP status."""
        try:
            return await self._answer(request)
        except UnfitStatement as error:
            return self._refusal(400, str(error))
        except StatementError as error:
            return self._refusal(400, f"error parsing query: {error}")
        except OverBudget as error:
            return self._refusal(400, error.message)
        except RequestEnded:
            raise ClientDisconnect from None
        except PermissionDenied as error:
            return self._refusal(403, error.message)
        except Unauthenticated as error:
            # A node that was away, or stands by, may not know the present tokens.
            return self._refusal(401 if self._node.has_quorum() else 503, error.message)
        except NotApplied as error:
            return self._refusal(503, error.message)

    async def _answer(self, request: Request) -> Response:
        fields = dict(parse_qsl(request.scope["query_string"].decode("latin-1"), keep_blank_values=True))
        if request.method == "POST":
            fields |= await _form(request)
        # Programs may rely on one document. Only InfluxDB's own clients offer MessagePack, and they read several.
        if "chunked" in fields and "application/x-msgpack" not in request.headers.get("accept", ""):
            del fields["chunked"]
        query = fields.get("q", "")
        if not query.strip():
            return self._refusal(400, 'missing required parameter "q"')
        budget = Budget(memory=self._memory, time_s=costs.TIME_S)
        pieces: asyncio.Queue[bytes | None] = asyncio.Queue()
        loop = asyncio.get_running_loop()

        def send(piece: bytes) -> None:
            sent = asyncio.run_coroutine_threadsafe(self._pass_on(piece, pieces, budget), loop)
            try:
                while not futures.wait([sent], CHECK_S).done:
                    budget.check()
                sent.result()
            finally:
                sent.cancel()

        buffer = AnswerBuffer(budget, send)
        work = loop.create_task(
            budget.run(self._results(request, query, fields, budget, buffer), request.receive)
        )
        work.add_done_callback(lambda _: pieces.put_nowait(None))
        try:
            if (first := await pieces.get()) is not None:
                return _LongResponse(_long_answer(first, pieces, work, buffer), self._headers, work, budget)
            work.result()
        except BaseException as error:
            await _end(work, budget)
            # The task holds its exception, whose frames refer to the task. That cycle would keep their memory.
            traceback.clear_frames(error.__traceback__)
            del work
            raise
        if buffer.size_bytes > PIECE_BYTES:
            return _Response(buffer, self._headers, budget)
        with budget:
            return Response(b"".join(buffer.take()), headers=self._headers, media_type="application/json")

    async def _pass_on(self, piece: bytes, pieces: asyncio.Queue[bytes | None], budget: Budget) -> None:
        """Queue a piece of a long answer, and wait until it is sent. Raises Overloaded beside another such answer."""
        if self._streaming not in (None, budget):
            raise Overloaded("this node is sending another long answer; ask again, or another node")
        self._streaming = budget
        pieces.put_nowait(piece)
        await pieces.join()
        budget.extend(len(piece) / SENT_BYTES_PER_S_MIN)

    async def _results(
        self, request: Request, query: str, fields: Mapping[str, str], budget: Budget, buffer: AnswerBuffer
    ) -> None:
        parameters = fields.get("params", "")
        now_ns = self._wall_ns()
        statements: list[Statement] = []
        if len(query) + len(parameters) <= SHORT_QUERY_CHARACTERS_MAX:
            statements = parse_query(query, now_ns, parameters)
            is_public = all(isinstance(statement, CreateDatabase | ShowDatabases) for statement in statements)
            if is_public and len(fields.get("db", "")) <= DATABASE_CHARACTERS_MAX:
                return await answer(
                    self._node, self._scope_if_any(request), budget, statements, fields, now_ns, buffer
                )
        is_visible = self._caller_of(request).check_read("*", "*")
        await read_barrier(self._node, request.headers, fields)

        async def compute(own: Budget, into: AnswerBuffer) -> None:
            parsed = statements or await own.in_thread(lambda: parse_query(query, now_ns, parameters))
            await answer(self._node, is_visible, own, parsed, fields, now_ns, into)

        async def admission_run() -> None:
            with Budget(memory=self._admission_run_memory) as own:
                await compute(own, tried := AnswerBuffer(own))
                whole = b"".join(tried.take())
            buffer.add(whole)

        try:
            await self._slots.run(partial(compute, budget, buffer), admission_run)
        finally:
            if self._streaming is budget:
                self._streaming = None

    def _scope_if_any(self, request: Request) -> IsVisible | None:
        """Return what a request that needs no token may read. That only matters for the names of separate databases."""
        with suppress(NotApplied):
            if self._node.state.settings.separated:
                return self._caller_of(request).check_read("*", "*")
        return lambda _sensor, _metric: False

    def _refusal(self, status: int, error: str) -> Response:
        return JSONResponse({"error": error}, status, dict(self._headers))


class _Response(StreamedResponse):
    """A streamed answer that releases its request's budget once it is sent, or after SEND_S."""

    def __init__(self, buffer: AnswerBuffer, headers: Mapping[str, str], budget: Budget) -> None:
        length = {"content-length": str(buffer.size_bytes)}
        super().__init__(
            yielding(buffer.take()), headers={**headers, **length}, media_type="application/json"
        )
        self._budget = budget

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        try:
            async with asyncio.timeout(SEND_S):
                await super().__call__(scope, receive, send)
        except TimeoutError:
            # Logging is enough: the server closes the connection of an incomplete answer.
            log.warning("a client did not accept its answer within %d s", SEND_S)
        finally:
            self._budget.close()


class _LongResponse(StreamedResponse):
    """An answer that is sent while it is computed. After an error it breaks off, so no client takes it for whole."""

    def __init__(
        self,
        pieces: AsyncIterator[bytes],
        headers: Mapping[str, str],
        work: asyncio.Task[None],
        budget: Budget,
    ) -> None:
        super().__init__(pieces, headers=headers, media_type="application/json")
        self._work = work
        self._budget = budget

    async def __call__(self, _scope: Scope, _receive: Receive, send: Send) -> None:
        def limit_rest(_work: object) -> None:
            """Start the time for the last pieces, which the budget no longer limits."""
            with suppress(RuntimeError):  # they are sent already
                timeout.reschedule(asyncio.get_running_loop().time() + SEND_S)

        try:
            async with asyncio.timeout(None) as timeout:
                self._work.add_done_callback(limit_rest)
                await self.stream_response(send)
        except (NotApplied, StatementError, TimeoutError) as error:
            log.warning("a long answer broke off: %s", str(error) or "its client did not accept it in time")
        finally:
            await _end(self._work, self._budget)


async def _long_answer(
    piece: bytes | None, pieces: asyncio.Queue[bytes | None], work: asyncio.Task[None], buffer: AnswerBuffer
) -> AsyncIterator[bytes]:
    """Yield `piece`, those that `work` queues, and what it leaves in the buffer. Raises the error of `work`."""
    while piece is not None:
        yield piece
        pieces.task_done()
        piece = await pieces.get()
    work.result()
    async for rest in yielding(buffer.take()):
        yield rest


async def _end(work: asyncio.Task[None], budget: Budget) -> None:
    """Stop the work of a request, and free its memory once its thread has ended."""
    with budget:
        if work.cancel():
            await asyncio.wait([work])
        if not work.cancelled():
            # Otherwise asyncio would log an error that no client waits for.
            work.exception()


async def _form(request: Request) -> dict[str, str]:
    """Return the fields of an application/x-www-form-urlencoded body. Raises StatementError if it is too large."""
    body = bytearray()
    try:
        async with asyncio.timeout(WAIT_S):
            async for part in request.stream():
                body += part
                if len(body) > FORM_BYTES_MAX:
                    raise StatementError(f"the form has more than {FORM_BYTES_MAX} bytes")
    except TimeoutError as error:
        raise StatementError(f"the form did not arrive within {WAIT_S} s") from error
    return dict(parse_qsl(body.decode("utf-8", "replace")))
