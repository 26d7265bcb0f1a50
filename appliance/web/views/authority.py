"""Serves /ca.pem: the certificate of the cluster's CA, with which programs check the nodes. It is not a secret."""

from __future__ import annotations

from collections.abc import Callable

from starlette.requests import Request
from starlette.responses import PlainTextResponse, Response
from starlette.routing import Route


def authority_route(find: Callable[[], bytes]) -> Route:
    """Return the route. `find` returns the certificate as PEM, or nothing if the port has no TLS."""

    async def answer(_: Request) -> Response:
        pem = find()
        if not pem:
            return PlainTextResponse("this node is not encrypted, and has no certificate to check\n", 404)
        return Response(pem, media_type="application/x-x509-ca-cert")

    return Route("/ca.pem", answer)
