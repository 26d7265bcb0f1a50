"""Dials a peer for one lane.

Invariant: with credentials, both ends have shown their certificates, over TLS 1.3, before the first message. The
dialler sends a prelude in plain text, which names the lane. The peer sends the same back, and TLS begins.
"""

from __future__ import annotations

import asyncio
import errno
import os
import socket
import ssl
from typing import Any, Final

from appliance.peers.credentials import PeerCredentials
from appliance.peers.length_framing import MessageStream
from appliance.peers.lookups import addresses_of
from appliance.peers.wire import (
    PRELUDE_BYTES,
    Lane,
    PeerAddress,
    PeerOptions,
    prelude_of,
)
from appliance.util.addresses import read_address

CONNECT_S_MAX: Final = 0.5
"""The connect timeout for an address if the host has another one: ample in a LAN, and well within the dial's."""

CONGESTION_CONTROLS: Final = (b"cubic", b"reno")
"""In the order of preference. A kernel may lack CUBIC or reserve it for root, but Linux lets every user have Reno."""

HOSTNAME_MISMATCH: Final = 62
"""OpenSSL's X509_V_ERR_HOSTNAME_MISMATCH."""


async def dial(
    peer: PeerAddress, lane: Lane, options: PeerOptions, credentials: PeerCredentials | None
) -> MessageStream:
    """Open a connection for one lane: connect, exchange the prelude, and do the TLS handshake if there are credentials.

    No Hello is sent yet. Raises OSError. The caller sets the timeout.
    """
    connection = await _connect(peer.address, options)
    try:
        if not await _exchange_prelude(connection, prelude_of(lane)):
            raise OSError("no node answers there, or it takes no more connections")
        return await _open_stream(connection, peer, credentials)
    except BaseException:
        connection.close()
        raise


async def _connect(address: str, options: PeerOptions) -> socket.socket:
    """Open a TCP connection to the first IP address of the host that accepts one.

    A board with Ethernet and Wi-Fi has two addresses, and one may be dead.
    """
    targets = await addresses_of(*read_address(address))
    failure = OSError(f"{address} has no address")
    for number, (family, where) in enumerate(targets, start=1):
        connection = socket.socket(family, socket.SOCK_STREAM)
        try:
            connection.setblocking(False)
            set_tcp_options(connection, options)
            async with asyncio.timeout(CONNECT_S_MAX if number < len(targets) else None):
                await _connect_socket(connection, where)
            return connection
        except OSError as error:
            connection.close()
            failure = error
        except BaseException:
            connection.close()
            raise
    raise failure


async def _connect_socket(connection: socket.socket, where: tuple[Any, ...]) -> None:
    """Connect a non-blocking socket to a resolved address. Raises OSError.

    uvloop's own method would resolve the address again in a thread, and lookups of dead names keep those threads busy.
    """
    code = connection.connect_ex(where)
    if code == errno.EINPROGRESS:
        loop = asyncio.get_running_loop()
        is_writable = asyncio.Event()
        loop.add_writer(connection, is_writable.set)
        try:
            await is_writable.wait()
        finally:
            loop.remove_writer(connection)
        code = connection.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
    if code:
        raise OSError(code, os.strerror(code))
    if connection.getsockname() == connection.getpeername():
        # TCP may connect a socket to itself when it dials a local ephemeral port on which nothing listens.
        raise ConnectionRefusedError(errno.ECONNREFUSED, os.strerror(errno.ECONNREFUSED))


async def _exchange_prelude(connection: socket.socket, prelude: bytes) -> bool:
    """Send the prelude, and return whether the peer echoes it."""
    loop = asyncio.get_running_loop()
    response = b""
    try:
        await loop.sock_sendall(connection, prelude)
        while len(response) < PRELUDE_BYTES and prelude.startswith(response):
            data = await loop.sock_recv(connection, PRELUDE_BYTES - len(response))
            if not data:
                return False
            response += data
    except ConnectionError:
        return False
    return response == prelude


async def _open_stream(
    connection: socket.socket, peer: PeerAddress, credentials: PeerCredentials | None
) -> MessageStream:
    """Wrap a connected socket in a MessageStream. With credentials, do a TLS handshake that verifies the peer."""
    stream = MessageStream()
    loop = asyncio.get_running_loop()
    if credentials is None:
        await loop.create_connection(lambda: stream, sock=connection)
        return stream
    host = credentials.host_of(peer.member_id)
    try:
        await loop.create_connection(
            lambda: stream, sock=connection, ssl=credentials.client_context(), server_hostname=host
        )
    except ssl.CertificateError as error:
        is_other = error.verify_code == HOSTNAME_MISMATCH
        what = f"its certificate is not that of {host}" if is_other else "its certificate is not valid here"
        raise OSError(f"{what}: {error.verify_message}") from error
    return stream


def set_tcp_options(connection: socket.socket, options: PeerOptions) -> None:
    """Set TCP_NODELAY and the congestion control, and the timeouts by which a peer without power is noticed."""
    _set_congestion_control(connection)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, max(1, int(options.keepalive_s)))
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, 1)
    timeout_ms = int(options.keepalive_timeout_s * 1_000)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, timeout_ms)


def _set_congestion_control(connection: socket.socket) -> None:
    """Choose an algorithm that slows down when packets are lost, as Debian's default does.

    Some systems default to BBR, which keeps the rate of a link that has become slow. Its retransmissions then crowd out
    the heartbeats, and cause elections.
    """
    for algorithm in CONGESTION_CONTROLS:
        try:
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_CONGESTION, algorithm)
        except OSError:
            continue
        return
