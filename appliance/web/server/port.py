"""Serves an HTTP port with uvicorn's protocol class on the node's own event loop.

uvicorn.Server is not used: it handles signals, wakes ten times per second, and ends the process if the port is taken.

Invariant: there are at most CONNECTIONS_MAX connections. Each is limited in the bytes it may send before it is
answered, and in the time of its handshake and of each request. The port is open only between start() and stop(). Loop
thread only.
"""

from __future__ import annotations

import asyncio
import logging
import socket
import ssl
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any, Final, Self, cast

from starlette.types import ASGIApp
from uvicorn import Config
from uvicorn.protocols.http.h11_impl import H11Protocol
from uvicorn.server import ServerState

from appliance.errors import ConfigurationError
from appliance.host.accepting import Acceptor
from appliance.host.listening import listening_sockets
from appliance.host.tls_handshakes import TlsHandshakes
from appliance.node.status.arrivals import Arrivals, Reason, Sender, Way
from appliance.node.status.handshakes import note_failed_handshake
from appliance.web.server.full_connection import FullConnection
from appliance.web.server.https_redirect import begins_with_tls, redirect_to_https
from appliance.web.server.plain_connection import PlainConnection, PlainPort
from appliance.web.server.plain_posts import PlainPosts

log = logging.getLogger(__name__)

CONNECTIONS_MAX: Final = 512
"""The most connections, including those in their handshake. A browser opens six. A page keeps one open for its
events, and so does a program that writes."""

REQUEST_S: Final = 10.0
"""The time limit of a TLS handshake, and of each request from its first byte to its last. For the first request it
starts with the connection. A long body gets more: see full_connection.py."""

HANDSHAKE_S_MIN: Final = 0.1
"""The least time for a handshake whose first byte came late. asyncio refuses a timeout of 0."""
KEEP_ALIVE_S: Final = 20
"""The time for which an idle connection stays open. It trades new handshakes for slots among CONNECTIONS_MAX."""
UNACKNOWLEDGED_MS: Final = 30_000
"""The value of TCP_USER_TIMEOUT. It ends the connection of a page whose machine lost power."""

STOP_S: Final = 2.0
"""The time that responses in progress get when the port closes. A restart waits so long at most."""


class WebServer:
    """Serves `app` at `address`, which is HOST:PORT, within `async with`. Port 0 means any free port."""

    def __init__(
        self,
        app: ASGIApp,
        address: str,
        *,
        posts: PlainPosts | None = None,
        tls: Callable[[str], ssl.SSLContext] | None = None,
        is_tls_optional: bool = False,
        is_any_family: bool = False,
        public_url: str = "",
        option: str = "web.address",
        connections_max: int = 0,
        arrivals: Arrivals | None = None,
    ) -> None:
        """Take the settings of the port.

        `tls` returns the context for the address at which a connection arrived. Without it the port is not encrypted.
        With `is_tls_optional`, it answers plain HTTP too. With `is_any_family`, a wildcard means IPv4 and IPv6.
        `option` is the configuration option that holds the address.
        `connections_max` of 0 means CONNECTIONS_MAX. `posts` answers plain requests in place of `app`.
        `arrivals` records the clients whose encryption fails.
        """
        self.app = app
        self._address = address
        self._tls = tls
        self._is_tls_optional = is_tls_optional
        self._is_any_family = is_any_family
        self._public_url = public_url
        self._option = option
        self._arrivals = arrivals or Arrivals()
        self._name = option.partition(".")[0]
        self._connections_max = connections_max or CONNECTIONS_MAX
        self._config = Config(
            cast(Any, app),
            http=H11Protocol,
            ws="none",
            lifespan="off",
            interface="asgi3",
            log_config=None,
            access_log=False,
            proxy_headers=False,
            server_header=False,
            date_header=False,
            timeout_keep_alive=KEEP_ALIVE_S,
        )
        self._state = ServerState()
        self._plain = PlainPort(
            posts or PlainPosts({}, is_any_host_allowed=False),
            partial(FullConnection, self._config, self._state, REQUEST_S),
            REQUEST_S,
            KEEP_ALIVE_S,
            self._state.tasks,
        )
        self._acceptor: Acceptor | None = None
        self._handshakes = TlsHandshakes()
        self._beginning: set[asyncio.Task[None]] = set()
        """The tasks of connections whose TLS handshake is not complete."""

        self.port = 0

    async def __aenter__(self) -> Self:
        await self.start()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.stop()

    async def start(self) -> None:
        """Open the port and serve it. Raise ConfigurationError if it cannot be opened."""
        # Invalid requests are not worth a log line of this node. gate.py logs the errors of our handlers.
        logging.getLogger("uvicorn.error").setLevel(logging.CRITICAL)
        self._config.load()
        try:
            listeners = self._listen()
        except OSError as error:
            raise ConfigurationError(
                f"{self._option} {self._address} cannot be opened: another process uses the port, or the host is none "
                f"of this machine's ({error.strerror or error}); see `ss -ltnp`, stop that process, or choose another "
                f"{self._option}"
            ) from error
        self._acceptor = Acceptor(listeners, self._accept)
        self.port = listeners[0].getsockname()[1]
        log.info(
            "%s port opened address=%s port=%d tls=%s", self._name, self._address, self.port, bool(self._tls)
        )

    def _listen(self) -> list[socket.socket]:
        try:
            return listening_sockets(
                self._address, backlog=self._connections_max, is_any_family=self._is_any_family
            )
        except OSError:
            # The owner's proxy may hold the port for the other family.
            return listening_sockets(self._address, backlog=self._connections_max)

    async def stop(self) -> None:
        """Close the port. Answers in progress have STOP_S to complete. Further calls do nothing."""
        if self._acceptor is None:
            return
        self._acceptor.close()
        self._acceptor = None
        for task in self._beginning:
            task.cancel()
        await asyncio.gather(*self._beginning, return_exceptions=True)
        for connection in self._connections():
            if not connection.transport.is_closing():
                connection.shutdown()
        if self._state.tasks:
            _, late = await asyncio.wait(self._state.tasks, timeout=STOP_S)
            for task in late:
                task.cancel()
        for connection in self._connections():
            # Python 3.11 cannot abort a TLS transport that was closed twice. Its shutdown times out after STOP_S.
            with suppress(AttributeError):
                connection.transport.abort()
        log.info("%s port closed address=%s port=%d", self._name, self._address, self.port)

    def _connections(self) -> list[PlainConnection | FullConnection]:
        return [*self._plain.connections, *cast(set[FullConnection], self._state.connections)]

    def _accept(self, connection: socket.socket, address: Any) -> None:
        count = len(self._beginning) + len(self._plain.connections) + len(self._state.connections)
        if count >= self._connections_max:
            connection.close()
            return
        task = asyncio.get_running_loop().create_task(
            self._begin(connection, Sender(Way.HTTP, address=address[0]))
        )
        self._beginning.add(task)
        task.add_done_callback(self._beginning.discard)

    async def _begin(self, connection: socket.socket, sender: Sender) -> None:
        """Complete the TLS handshake, if there is one, and pass the connection to its protocol."""
        loop = asyncio.get_running_loop()
        make = partial(PlainConnection, self._plain)
        try:
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, UNACKNOWLEDGED_MS)
            if self._tls is None:
                await loop.connect_accepted_socket(make, connection)
                return
            async with asyncio.timeout(REQUEST_S) as timeout:
                if not await begins_with_tls(connection):
                    if self._is_tls_optional:
                        await loop.connect_accepted_socket(make, connection)
                        return
                    if await redirect_to_https(connection, self._public_url):
                        self._arrivals.note_refusal(
                            sender, Reason.ENCRYPTION, "it sent plain text to a port with TLS: use https://"
                        )
                    connection.close()
                    return
            await self._handshakes.accept(
                connection,
                make(),
                self._tls(connection.getsockname()[0]),
                timeout_s=max((timeout.when() or 0) - loop.time(), HANDSHAKE_S_MIN),
                shutdown_timeout_s=STOP_S,
            )
            # A browser rejects the certificate first, and then comes back with its owner's exception.
            self._arrivals.forget_refusal(sender, Reason.CERTIFICATE)
        except OSError as error:
            note_failed_handshake(self._arrivals, sender, error)
            log.debug("a connection to a web port failed: reason=%s", error)
            connection.close()
        except asyncio.CancelledError:
            connection.close()
            raise
