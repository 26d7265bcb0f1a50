"""Records the tokens of the web port's requests in the node's usage: those of Grafana, Prometheus and browsers."""

from __future__ import annotations

from http import HTTPStatus
from typing import Final

from starlette.requests import Request
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from appliance.ingest.http.tokens import authorization_of
from appliance.ingest.influx.routes import WRITE_PATH_V3, WRITE_PATHS
from appliance.node.status.usage import Usage
from appliance.web.logins.sessions import Sessions

_REFUSALS: Final = (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN, HTTPStatus.TOO_MANY_REQUESTS)


class TokenUseRecorder:
    """ASGI middleware. It skips the routes for writes, which know more about a refusal and record it themselves."""

    def __init__(self, app: ASGIApp, usage: Usage, sessions: Sessions) -> None:
        self._app = app
        self._usage = usage
        self._sessions = sessions

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] != "http" or scope["path"] in (*WRITE_PATHS, WRITE_PATH_V3):
            await self._app(scope, receive, send)
            return
        request = Request(scope)
        authorization = authorization_of(request) or f"Bearer {self._sessions.token(request)}"

        def note() -> str:
            # Behind a proxy, the gate has put the true client into the scope by now.
            address = request.client.host if request.client else ""
            return self._usage.note_token(authorization, address, request.headers.get("user-agent", ""))

        async def send_noted(message: Message) -> None:
            if message["type"] == "http.response.start" and message["status"] in _REFUSALS:
                status = HTTPStatus(message["status"])
                self._usage.note_refusal(note(), f"{scope['path']}: {status.value} {status.phrase}")
            await send(message)

        self._usage.before_report.add(note)
        try:
            await self._app(scope, receive, send_noted)
        finally:
            self._usage.before_report.discard(note)
            note()
