"""The endpoint `/query`: statements of InfluxQL from programs that were made for InfluxDB. Loop thread only.

Invariant: only CREATE DATABASE and SHOW DATABASES are answered without a token. They show nothing that is stored.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Callable, Mapping
from typing import Final
from urllib.parse import parse_qsl

from starlette.requests import Request
from starlette.responses import JSONResponse, Response, StreamingResponse
from starlette.types import Receive, Scope, Send

from appliance.errors import NotApplied, Overloaded, PermissionDenied, Unauthenticated
from appliance.influxql.answering import select
from appliance.influxql.parser import parse_query
from appliance.influxql.port import Access, IsVisible, Node
from appliance.influxql.results import Table, encode_results
from appliance.influxql.showing import DATABASE, RETENTION_POLICIES, databases, show
from appliance.influxql.statements import (
    CreateDatabase,
    Select,
    ShowDatabases,
    ShowRetentionPolicies,
    Statement,
)
from appliance.influxql.tokens import StatementError

QUERIES_AT_ONCE: Final = 2
WAIT_S: Final = 10
"""The time that a query waits for its turn, and that its body may take."""

SEND_S: Final = 60
"""The time that a client may take to accept its answer. Meanwhile others wait."""

FORM_BYTES_MAX: Final = 64 << 10

log = logging.getLogger(__name__)


class Queries:
    """Answers queries, a few at once."""

    def __init__(
        self,
        node: Node,
        access: Access,
        authorization_of: Callable[[Request], str | None],
        headers: Mapping[str, str],
        *,
        wall_ns: Callable[[], int] = time.time_ns,
    ) -> None:
        """Create the endpoint. `authorization_of` finds a request's token. `headers` are added to every answer."""
        self._node = node
        self._access = access
        self._authorization_of = authorization_of
        self._headers = headers
        self._wall_ns = wall_ns
        self._turns = asyncio.Semaphore(QUERIES_AT_ONCE)

    async def respond(self, request: Request) -> Response:
        """Answer one request."""
        try:
            return await self._answer(request)
        except StatementError as error:
            return self._refusal(400, f"error parsing query: {error}")
        except PermissionDenied as error:
            return self._refusal(403, error.message)
        except Unauthenticated as error:
            # A node that was away, or stands by, may not know the present tokens.
            return self._refusal(401 if self._node.is_serving() else 503, error.message)
        except NotApplied as error:
            return self._refusal(503, error.message)

    async def _answer(self, request: Request) -> Response:
        fields = dict(request.query_params)
        if request.method == "POST":
            fields |= await _form(request)
        query = fields.get("q", "")
        if not query.strip():
            return self._refusal(400, 'missing required parameter "q"')
        await self._take_turn()
        try:
            now_ns = self._wall_ns()
            statements = await asyncio.to_thread(parse_query, query, now_ns)
            is_visible = None
            if not all(isinstance(each, CreateDatabase | ShowDatabases) for each in statements):
                caller = self._access.authorize(self._authorization_of(request))
                is_visible = caller.check_read("*", "*")
            results = [await self._run(each, is_visible, fields, now_ns) for each in statements]
            pieces = await asyncio.to_thread(lambda: list(encode_results(results)))
        except BaseException:
            self._turns.release()
            raise
        return _Answer(pieces, self._headers, self._turns.release)

    async def _take_turn(self) -> None:
        try:
            async with asyncio.timeout(WAIT_S):
                await self._turns.acquire()
        except TimeoutError as error:
            raise Overloaded(
                f"{QUERIES_AT_ONCE} queries run on this node already; ask again, or another node"
            ) from error

    async def _run(
        self, statement: Statement, is_visible: IsVisible | None, fields: Mapping[str, str], now_ns: int
    ) -> list[Table]:
        match statement:
            case CreateDatabase():
                return []
            case ShowDatabases():
                return [databases(fields.get("db", DATABASE))]
            case ShowRetentionPolicies():
                return [RETENTION_POLICIES]
            case Select():
                return await select(self._node, is_visible, statement, now_ns, fields.get("epoch", ""))
            case _:
                return await show(self._node, is_visible, statement)

    def _refusal(self, status: int, error: str) -> Response:
        return JSONResponse({"error": error}, status, dict(self._headers))


class _Answer(StreamingResponse):
    """An answer that ends its query's turn when it is sent."""

    def __init__(self, pieces: list[bytes], headers: Mapping[str, str], end_turn: Callable[[], None]) -> None:
        super().__init__(iter(pieces), headers=dict(headers), media_type="application/json")
        self._end_turn = end_turn

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        try:
            async with asyncio.timeout(SEND_S):
                await super().__call__(scope, receive, send)
        except TimeoutError:
            # Logging is enough: the server closes the connection of an incomplete answer.
            log.warning("a client did not accept its answer within %d s", SEND_S)
        finally:
            self._end_turn()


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
