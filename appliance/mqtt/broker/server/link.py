"""One client's socket, between asyncio and the sessions.

Invariant: a link that was closed ends within CLOSE_S, even if its client reads nothing. Back-pressure passes through
in both directions. Loop thread only.
"""

from __future__ import annotations

import asyncio
import socket
from typing import Final, Protocol, cast

from appliance.host.tls_handshakes import TlsHandshakes
from appliance.limits import KIB
from appliance.mqtt.broker.server.logins import MqttLogin
from appliance.mqtt.broker.server.ports import PortOptions
from appliance.mqtt.broker.server.unauthenticated import UnauthenticatedConnections
from appliance.mqtt.broker.sessions.broker import Broker
from appliance.mqtt.broker.sessions.connection import MqttConnection
from appliance.node.status.arrivals import Arrivals, Reason, Sender, Way
from appliance.node.status.handshakes import note_failed_handshake

HANDSHAKE_S: Final = 15.0
"""The timeout of the TLS handshake. An ESP8266 takes several seconds."""

CLOSE_S: Final = 5.0
"""How long a closed connection may take to send its last bytes, before it is aborted."""

WRITE_BUFFER_BYTES: Final = 16 * KIB
"""The transport's high-water mark. It is low so that messages wait in the session's queue, where limits count them."""

_TLS_HELLO: Final = b"\x16\x03"

_SOCKET_OPTIONS: Final = (
    (socket.IPPROTO_TCP, socket.TCP_NODELAY, 1),
    # A client with keepalive 0 that lost its power would otherwise keep its connection for ever.
    (socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1),
    (socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, 600),
    (socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, 60),
)


class LinkServer(Protocol):
    """The server, as its links see it."""

    @property
    def unauthenticated(self) -> UnauthenticatedConnections: ...

    @property
    def handshakes(self) -> TlsHandshakes: ...

    @property
    def arrivals(self) -> Arrivals: ...

    def route(self, link: SocketLink) -> None:
        """Attach a new link to the broker, refuse it or keep it waiting.

        Called when it opens and when it receives more.
        """

    def check_login(self, link: SocketLink, user: str | None, password: bytes | None) -> None: ...

    def forget(self, link: SocketLink) -> None: ...


class SocketLink(asyncio.Protocol):
    """A connection from its acceptance to its end."""

    def __init__(self, server: LinkServer, port: PortOptions, host: str, local_host: str) -> None:
        """Create the link.

        host: the client's address. local_host: the address of this node that it has connected to.
        """
        self._server = server
        self.port = port
        self.host = host
        self.local_host = local_host
        self.connection: MqttConnection | None = None
        self.first_bytes = bytearray()
        """The bytes that came before `attach`."""

        self.login: MqttLogin | None = None
        self._has_spoken = False
        self._opening: asyncio.Task[object] | None = None
        self._transport: asyncio.Transport | None = None
        self._closing: asyncio.TimerHandle | None = None

    @property
    def is_open(self) -> bool:
        return self._transport is not None and self._closing is None and not self._transport.is_closing()

    @property
    def anonymous_sender(self) -> Sender:
        """The client as a sender for the record of arrivals, before its login, when only its address is known."""
        return Sender(Way.BROKER, address=self.host)

    def begin(self, accepted: socket.socket) -> None:
        self._opening = asyncio.create_task(self._open(accepted))
        self._opening.add_done_callback(lambda _: self._end_opening(accepted))

    def attach(self, broker: Broker) -> None:
        self.connection = broker.open(self, self.host)
        if self.first_bytes:
            self.connection.receive(bytes(self.first_bytes))
            self.first_bytes.clear()

    async def _open(self, accepted: socket.socket) -> None:
        loop = asyncio.get_running_loop()
        try:
            for option in _SOCKET_OPTIONS:
                accepted.setsockopt(*option)
            if self.port.tls is None:
                await loop.connect_accepted_socket(lambda: self, accepted)
            else:
                await self._server.handshakes.accept(accepted, self, self.port.tls(), timeout_s=HANDSHAKE_S)
        except OSError as error:
            note_failed_handshake(self._server.arrivals, self.anonymous_sender, error)

    def _end_opening(self, accepted: socket.socket) -> None:
        opening, self._opening = self._opening, None
        if self._transport is None:
            accepted.close()
            self._server.forget(self)
        if opening is not None and not opening.cancelled():
            opening.result()

    # Called by asyncio

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)
        self._transport.set_write_buffer_limits(WRITE_BUFFER_BYTES)
        self._server.route(self)

    def data_received(self, data: bytes) -> None:
        self._server.unauthenticated.count_bytes(self, len(data))
        if not self.is_open:
            return
        if not self._has_spoken and data.startswith(_TLS_HELLO):
            self._server.arrivals.note_refusal(
                self.anonymous_sender, Reason.ENCRYPTION, "it began TLS at the port without TLS"
            )
            self.abort()
            return
        self._has_spoken = True
        if self.connection is not None:
            self.connection.receive(data)
        else:
            self.first_bytes += data
            self._server.route(self)

    def pause_writing(self) -> None:
        if self.connection is not None:
            self.connection.pause_writing()

    def resume_writing(self) -> None:
        if self.connection is not None:
            self.connection.resume_writing()

    def connection_lost(self, exc: Exception | None) -> None:
        if self._closing is not None:
            self._closing.cancel()
        if self.login is not None:
            self.login.withdraw()
        self._server.forget(self)
        connection, self.connection = self.connection, None
        if connection is not None:
            connection.lost()

    # Called by the sessions and the server

    def write(self, data: bytes) -> None:
        if self._transport is not None and not self._transport.is_closing():
            self._transport.write(data)

    def close(self) -> None:
        """Close the connection once the written bytes are sent, or abort it after CLOSE_S."""
        if self._transport is None:
            self.abort()
        elif self.is_open:
            self._closing = asyncio.get_running_loop().call_later(CLOSE_S, self._transport.abort)
            self._transport.close()

    def abort(self) -> None:
        if self._transport is not None:
            self._transport.abort()
        elif self._opening is not None:
            self._opening.cancel()

    def pause_reading(self) -> None:
        if self._transport is not None and self.is_open:
            self._transport.pause_reading()

    def resume_reading(self) -> None:
        if self._transport is not None and self.is_open:
            self._transport.resume_reading()

    def check_login(self, user: str | None, password: bytes | None) -> None:
        self._server.check_login(self, user, password)
