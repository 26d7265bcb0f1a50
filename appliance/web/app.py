"""The routes of the web port, and which of them need a token.

Invariant: a client without a token that may read gets only health, the login, the page's own files, and routes that
check the token themselves.
"""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import Awaitable, Callable, Sequence
from typing import Final, NamedTuple

from msgspec import Struct
from starlette.applications import Starlette
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import PlainTextResponse, Response
from starlette.routing import Route

from appliance.api.calls import Handlers
from appliance.api.page_calls import PageCalls
from appliance.errors import RaftberryError
from appliance.influxql.handler import Queries
from appliance.ingest.http.tokens import HttpAccess, authorization_of
from appliance.ingest.influx.handler import WriteEndpoints
from appliance.ingest.influx.responses import HEADERS
from appliance.ingest.influx.routes import make_routes, plain_endpoints
from appliance.node.access.access import Access, Caller
from appliance.node.access.logins import Logins
from appliance.node.budget import Budget
from appliance.node.standby import AnyNode, StandbyNode
from appliance.node.status.observing import Observing
from appliance.web.logins.routes import delete_session, get_session, post_session
from appliance.web.logins.sessions import Sessions
from appliance.web.process_info import ProcessInfo
from appliance.web.server.cross_origin import ListedOrigins, page_caller
from appliance.web.server.gate import Gate, error_response
from appliance.web.server.plain_posts import PlainPosts
from appliance.web.server.port import WebServer
from appliance.web.server.responses import JsonResponse
from appliance.web.server.token_use import TokenUseRecorder
from appliance.web.views.alarms import AlarmIndex, firing_alarms, get_alarms
from appliance.web.views.backup import get_backup
from appliance.web.views.calls import post_call
from appliance.web.views.catalog import Catalogs
from appliance.web.views.chart.route import get_chart
from appliance.web.views.correcting.routes import get_mark, get_preview, get_struck
from appliance.web.views.curves import Curves, get_curves
from appliance.web.views.folding import Folding
from appliance.web.views.health import healthz, readyz
from appliance.web.views.home import get_description, get_device, get_home
from appliance.web.views.metrics import get_metrics
from appliance.web.views.names import Names
from appliance.web.views.readings import get_readings
from appliance.web.views.series import Orders, list_series
from appliance.web.views.static_files import get_authority, load_static, serve_static
from appliance.web.views.status_stream import get_cluster, get_live
from appliance.web.views.store_reads import ChartQueue
from appliance.web.views.support_bundle import SupportBundles
from appliance.web.views.watch import HttpWatches

CALL_PATH: Final = "/api/v1/call/"

QUEUES: Final = {"searches": 4, "alarms": 1, "metrics": 1}
"""The number of requests of each queue that run at once.

A search needs a few bytes for each series, so without a queue its memory would grow with the connections.
"""


class ViewRoute(NamedTuple):
    """The handler of a GET address."""

    answer: Callable[[Request], Awaitable[Struct | Response]]
    """A record that it returns is sent as JSON."""

    queue: str | None = None
    has_budget: bool = True
    """Whether the work is bounded, and ends when the client leaves."""

    reads_data: bool = True
    """Whether the answer comes from the node's data. It would be empty on a node that stands by without any."""


VIEWS: Final = {
    "/api/v1/session": ViewRoute(get_session, has_budget=False, reads_data=False),
    "/api/v1/cluster": ViewRoute(get_cluster, has_budget=False, reads_data=False),
    "/api/v1/live": ViewRoute(get_live, has_budget=False, reads_data=False),
    "/api/v1/home": ViewRoute(get_home, "searches"),
    "/api/v1/description": ViewRoute(get_description, "searches"),
    "/api/v1/device": ViewRoute(get_device, "searches"),
    "/api/v1/series": ViewRoute(list_series, "searches"),
    "/api/v1/curves": ViewRoute(get_curves),
    "/api/v1/chart": ViewRoute(get_chart),
    "/api/v1/mark": ViewRoute(get_mark),
    "/api/v1/preview": ViewRoute(get_preview),
    "/api/v1/struck": ViewRoute(get_struck),
    "/api/v1/ringing": ViewRoute(firing_alarms, "alarms"),
    "/api/v1/alarms": ViewRoute(get_alarms, "alarms"),
}
"""The addresses from which the pages read. packaging/page_types.py makes their types from the return annotations."""


def make_web_server(
    address: str,
    node: AnyNode,
    process_info: ProcessInfo,
    access: Access,
    observing: Observing,
    services: Handlers,
    *,
    tls: Callable[[str], ssl.SSLContext] | None = None,
    is_tls_optional: bool = False,
    public_url: str = "",
    allowed_origins: Sequence[str] = (),
    is_insecure: bool = False,
) -> WebServer:
    """Return the server of the web port with all its routes.

    `services` are the gRPC handlers that pages call. `is_insecure` lets public names reach a node without tokens.
    """
    if public_url:
        # Through a proxy, everybody comes from loopback.
        access = access.requiring_tokens()
    writing = WriteEndpoints(node, access, process_info.ingest)
    reading = HttpAccess(access, "read")

    def query_caller(request: Request) -> Caller:
        return page_caller(request) or reading.authorize(authorization_of(request))

    queries = Queries(node, query_caller, HEADERS, wall_ns=node.cluster_clock.wall_ns)
    request_counts = process_info.ingest.tallies.requests
    influx_routes = make_routes(writing, request_counts, queries.respond)
    app = Starlette(
        routes=[
            *influx_routes,
            Route("/ca.pem", get_authority),
            Route("/healthz", healthz),
            Route("/readyz", readyz),
            _route("/metrics", ViewRoute(get_metrics, "metrics", reads_data=False)),
            *(_route(path, view) for path, view in VIEWS.items()),
            Route("/api/v1/session", post_session, methods=["POST"]),
            Route("/api/v1/session", delete_session, methods=["DELETE"]),
            Route(CALL_PATH + "{service}/{method}", post_call, methods=["POST"]),
            Route("/api/v1/backup", get_backup),
            Route("/api/v1/support-bundle", SupportBundles().post, methods=["POST"]),
            _route("/api/v1/readings", ViewRoute(get_readings)),
            _route("/api/v1/watch", ViewRoute(HttpWatches(node).get, has_budget=False)),
            Route("/", serve_static),
            Route("/{path:path}", serve_static),
        ],
        exception_handlers={HTTPException: _http_error, RaftberryError: _our_error, Exception: _our_error},
    )
    app.state.queues = {name: asyncio.Semaphore(count) for name, count in QUEUES.items()}
    app.state.node = node
    app.state.observing = observing
    app.state.process_info = process_info
    app.state.calls = PageCalls(services)
    sessions = Sessions(access, Logins(node, node.cluster_clock))
    app.state.sessions = sessions
    app.state.names = Names(node)
    app.state.catalogs = Catalogs(node, app.state.names)
    app.state.folding = Folding(node, app.state.catalogs)
    app.state.orders = Orders(node, app.state.names, app.state.catalogs)
    app.state.charts = ChartQueue()
    app.state.static = load_static()
    app.state.curves = Curves(node, app.state.charts)
    app.state.alarms = AlarmIndex(node)
    open_paths = {
        "/api/v1/session",
        "/api/v1/backup",
        "/api/v1/support-bundle",
        "/api/v1/readings",
        "/api/v1/watch",
    }
    influx_paths = [route.path_regex for route in influx_routes if isinstance(route, Route)]

    def allows(request: Request) -> bool:
        path = request.scope["path"]
        if path in open_paths or path.startswith(CALL_PATH) or not path.startswith(("/api/", "/metrics")):
            return True
        return any(pattern.match(path) for pattern in influx_paths) or sessions.allows(request)

    is_any_host_allowed = is_insecure or access.is_required
    gate = Gate(
        app,
        allows=allows,
        public_url=public_url,
        origins=ListedOrigins(allowed_origins, access),
        is_any_host_allowed=is_any_host_allowed,
    )
    posts = PlainPosts(plain_endpoints(writing, request_counts), is_any_host_allowed=is_any_host_allowed)
    return WebServer(
        TokenUseRecorder(gate, node.usage, sessions),
        address,
        posts=posts,
        tls=tls,
        is_tls_optional=is_tls_optional,
        is_any_family=True,
        public_url=public_url,
        arrivals=node.arrivals,
    )


def _route(path: str, view: ViewRoute) -> Route:
    async def encoded(request: Request) -> Response:
        node: AnyNode = request.app.state.node
        if view.reads_data and isinstance(node, StandbyNode) and not node.has_data:
            node.refuse()
        answer = await view.answer(request)
        return answer if isinstance(answer, Response) else JsonResponse(answer)

    async def queued(request: Request) -> Response:
        if view.queue is None:
            return await encoded(request)
        async with request.app.state.queues[view.queue]:
            # Requests that arrive together then queue up, even if the view itself never waits.
            await asyncio.sleep(0)
            return await encoded(request)

    async def within_budget(request: Request) -> Response:
        with Budget() as budget:
            return await budget.run(queued(request), request.receive)

    return Route(path, within_budget if view.has_budget else queued)


async def _http_error(request: Request, error: Exception) -> Response:
    assert isinstance(error, HTTPException)
    return PlainTextResponse(f"{error.detail}\n", error.status_code, headers=error.headers)


async def _our_error(request: Request, error: Exception) -> Response:
    return error_response(error)
