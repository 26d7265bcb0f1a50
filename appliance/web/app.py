"""The routes of the web port, and which of them need a token.

Invariant: a client without a token that may read gets only health, the login, the page's own files, and routes that
check the token themselves.
"""

from __future__ import annotations

from collections.abc import Sequence

from starlette.applications import Starlette
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import PlainTextResponse, Response
from starlette.routing import BaseRoute, Route
from starlette.types import ASGIApp

from appliance.errors import RaftberryError
from appliance.web.alarms import Alarms, post_mute
from appliance.web.chart import get_chart
from appliance.web.curves import Curves, get_curves
from appliance.web.gate import Gate, error_response
from appliance.web.health import healthz, readyz
from appliance.web.home import get_home
from appliance.web.metrics import exposition
from appliance.web.names import Names
from appliance.web.port import Access, Facts, Node, Observing
from appliance.web.read_slots import Turns
from appliance.web.readings import get_readings
from appliance.web.series import list_series
from appliance.web.series_sorting import Orders
from appliance.web.session import Sessions, delete_session, get_session, post_session
from appliance.web.static_files import load_static, serve_static
from appliance.web.status_stream import get_cluster, get_live


def make_app(
    node: Node,
    observing: Observing,
    facts: Facts,
    access: Access,
    *,
    is_any_host_allowed: bool = False,
    others: Sequence[BaseRoute] = (),
) -> ASGIApp:
    """Return the application with all routes of the web port.

    `is_any_host_allowed` is for a port that is reached by public names, which needs --insecure. `others` are routes
    of other packages. They check the token themselves.
    """
    app = Starlette(
        routes=[
            *others,
            Route("/healthz", healthz),
            Route("/readyz", readyz),
            Route("/metrics", _metrics),
            Route("/api/v1/session", get_session, methods=["GET"]),
            Route("/api/v1/session", post_session, methods=["POST"]),
            Route("/api/v1/session", delete_session, methods=["DELETE"]),
            Route("/api/v1/cluster", get_cluster),
            Route("/api/v1/live", get_live),
            Route("/api/v1/home", get_home),
            Route("/api/v1/curves", get_curves),
            Route("/api/v1/alarms/mute", post_mute, methods=["POST"]),
            Route("/api/v1/series", list_series),
            Route("/api/v1/chart", get_chart),
            Route("/api/v1/readings", get_readings),
            Route("/", serve_static),
            Route("/{path:path}", serve_static),
        ],
        exception_handlers={HTTPException: _http_error, RaftberryError: _our_error, Exception: _our_error},
    )
    app.state.node = node
    app.state.observing = observing
    app.state.facts = facts
    sessions = Sessions(access)
    app.state.sessions = sessions
    app.state.names = Names(node)
    app.state.orders = Orders(node, app.state.names)
    app.state.charts = Turns()
    app.state.static = load_static()
    app.state.curves = Curves(node, app.state.charts)
    app.state.alarms = Alarms(node)
    open_paths = {
        "/api/v1/session",
        "/api/v1/readings",
        "/api/v1/alarms/mute",
        *(route.path for route in others if isinstance(route, Route)),
    }

    def allows(request: Request) -> bool:
        path = request.url.path
        is_open = path in open_paths or not path.startswith(("/api/", "/metrics"))
        return is_open or sessions.allows(request)

    return Gate(app, allows=allows, is_any_host_allowed=is_any_host_allowed or access.is_required)


async def _metrics(request: Request) -> Response:
    state = request.app.state
    body, content_type = exposition(state.node, state.facts, request.headers.get("accept", ""))
    return Response(body, headers={"content-type": content_type, "cache-control": "no-store"})


async def _http_error(request: Request, error: Exception) -> Response:
    assert isinstance(error, HTTPException)
    return PlainTextResponse(f"{error.detail}\n", error.status_code, headers=error.headers)


async def _our_error(request: Request, error: Exception) -> Response:
    return error_response(error)
