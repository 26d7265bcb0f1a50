"""One node's web port: its connections, its certificate and its answers."""

from __future__ import annotations

import base64
import binascii
import contextlib
import copy
import functools
import hashlib
import http
import importlib
import json
import math
import queue
import socket
import ssl
import threading
import time
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any, Union
from urllib.parse import urlsplit

from client_source.clock import ClusterTime
from client_source.columns import Column
from client_source.limits import REPEAT_S, RESPONSE_TIMEOUT_S
from client_source.transport import Refused, TokenRejected, Unreachable, scopes_in_field
from client_source.watchdog import start_thread

if TYPE_CHECKING:
    import http.client


WEB_PORT = 7442

ATTEMPT_DELAY_S = 0.5
"""The head start of a node over the next one. It is twice that of RFC 8305, because it includes the name's lookup."""

PROBE_TIMEOUT_S = 2.0
"""If no node has accepted by then, the network is slow, and the search would only delay the first request."""

_NODE_NAME = "raftberry.internal"
"""The name in the certificate of every node."""


def first_reachable(addresses: Sequence[tuple[str, int]]) -> int:
    """Return the index of the address to begin with."""
    if len(addresses) < 2:
        return 0
    return _first_to_accept(addresses, PROBE_TIMEOUT_S) or 0


def _first_to_accept(addresses: Sequence[tuple[str, int]], timeout_s: float) -> int | None:
    """Return the index of the first address to accept a connection, or None. Attempts overlap, as in Happy Eyeballs.

    The lookup of a machine that is off takes five seconds, and has no timeout. A short program ends before that.
    """
    outcomes: queue.SimpleQueue[int | None] = queue.SimpleQueue()

    def attempt(index: int) -> None:
        try:
            socket.create_connection(addresses[index], PROBE_TIMEOUT_S).close()
            outcomes.put(index)
        except (OSError, ValueError):
            outcomes.put(None)

    started = failed = 0
    deadline_s = time.monotonic() + timeout_s
    while failed < len(addresses) and time.monotonic() < deadline_s:
        if started < len(addresses):
            if not start_thread(functools.partial(attempt, started), "raftberry-probe"):
                break
            started += 1
        with contextlib.suppress(queue.Empty):
            if (index := outcomes.get(timeout=ATTEMPT_DELAY_S)) is not None:
                return index
            failed += 1
    return None


class OutOfScope(Exception):
    """The token may write, but only other series. The arguments are the node's text and its field of scopes."""

    def scopes(self, request: list[Column]) -> list[str] | None:
        return scopes_in_field(self.args[1])


class HttpNode:
    """One node's web port."""

    def __init__(self, text: str, token: str, agent: str = "") -> None:
        # Loaded only here: with the package email, it would cost each sensor that uses gRPC 1.5 MB.
        importlib.import_module("http.client")
        self.name = text
        self.failed_s = -math.inf
        self._fingerprint = fingerprint_of(token)
        parts = urlsplit(text if "://" in text else f"//{text}")
        if not parts.hostname or parts.scheme not in ("", "http", "https"):
            raise ValueError(f"{text!r} is no node: HOST, HOST:PORT or http://HOST:PORT")
        self.address = parts.hostname, parts.port or WEB_PORT
        self._is_encrypted = parts.scheme == "https" or (not parts.scheme and bool(self._fingerprint))
        if self._is_encrypted and not self._fingerprint:
            raise ValueError(
                "an encrypted cluster wants a token: `sudo raftberry token create NAME --write 'SENSOR/*'`"
            )
        self._headers = {"Content-Type": "text/plain; charset=utf-8", "User-Agent": agent}
        if token:
            self._headers["Authorization"] = f"Bearer {token.strip()}"
        self._context: ssl.SSLContext | None = None
        self.writing, self.checking = _Line(self._connect), _Line(self._connect)

    def anew(self) -> HttpNode:
        """Return the same node with connections of its own."""
        node = copy.copy(self)
        node.writing, node.checking = _Line(self._connect), _Line(self._connect)
        return node

    def seems_up(self) -> bool:
        """Return whether the node has not failed for a minute, and accepts a connection soon."""
        if time.monotonic() < self.failed_s + REPEAT_S:
            return False
        if self.writing.kept is None and _first_to_accept([self.address], 2 * ATTEMPT_DELAY_S) is None:
            self.failed_s = time.monotonic()
            return False
        return True

    def post(self, body: bytes) -> str:
        """Store lines, and return how many integers were rounded, or "". Raise Unreachable, Refused or OutOfScope."""
        status, text, headers = self.writing.exchange(("POST", "/write?precision=ns", body, self._headers))
        if 200 <= status < 300:
            return headers.get("X-Raftberry-Rounded", "")
        if status in (400, 413):
            raise Refused(text)
        scopes_field = headers.get("X-Raftberry-Write-Scopes", "")
        if status == 403 and scopes_field:
            raise OutOfScope(text, scopes_field)
        if status in (401, 403):
            raise TokenRejected(f"{status} {text}")
        raise Unreachable(f"{status} {text}")

    def cluster_time(self) -> ClusterTime | None:
        """Return the time that the node reports, or None. Raise Unreachable if it has none and takes no writes."""
        status, text, headers = self.writing.exchange(("GET", "/readyz", None, {}))
        digits = headers.get("X-Raftberry-Time", "")
        if digits.isdecimal() and len(digits) < 20 and int(digits) < 2**62:
            return ClusterTime(int(digits), headers.get("X-Raftberry-Time-Synchronized") == "true")
        # A proxy may refuse this path with the same status, and still pass writes on.
        if status == 503 and text.startswith("not ready"):
            raise Unreachable(f"{status} {text}")
        return None

    def close(self) -> None:
        self.writing.close()
        self.checking.close()

    def _connect(self) -> http.client.HTTPConnection:
        if not self._is_encrypted:
            return http.client.HTTPConnection(*self.address, timeout=RESPONSE_TIMEOUT_S)
        if self._context is None:
            self._context = self._trusting()
        return http.client.HTTPSConnection(*self.address, timeout=RESPONSE_TIMEOUT_S, context=self._context)

    def _trusting(self) -> ssl.SSLContext:
        """Fetch the cluster's CA, and trust it only if the token names it. Nothing else is sent before."""
        anyone = _NodeContext(ssl.PROTOCOL_TLS_CLIENT)
        anyone.check_hostname = False
        anyone.verify_mode = ssl.CERT_NONE
        connection = http.client.HTTPSConnection(*self.address, timeout=RESPONSE_TIMEOUT_S, context=anyone)
        try:
            connection.request("GET", "/ca.pem")
            response = connection.getresponse()
            pem = response.read(64 << 10).decode("ascii", "replace")
        finally:
            connection.close()
        try:
            first, footer, _ = pem.partition(ssl.PEM_FOOTER)
            der = ssl.PEM_cert_to_DER_cert(first + footer)
        except ValueError as error:
            raise Unreachable(f"it gives no CA: {response.status}") from error
        if not hashlib.sha256(der).digest().startswith(self._fingerprint):
            raise Unreachable("it belongs to another cluster than the token, or somebody is in between")
        context = _NodeContext(ssl.PROTOCOL_TLS_CLIENT)
        # The text may hold further certificates, which the hash does not cover.
        context.load_verify_locations(cadata=der)
        return context


_Request = tuple[str, str, Union[bytes, None], dict[str, str]]
"""The method, the path, the body and the headers."""

_Response = tuple[int, str, "http.client.HTTPMessage"]
"""The status, the reason and the headers."""


class _Line:
    """A connection that is kept between requests. Each request has a thread, because a lookup cannot be cancelled."""

    def __init__(self, connect: Callable[[], http.client.HTTPConnection]) -> None:
        self.kept: http.client.HTTPConnection | None = None
        self.round_trip_s = math.inf
        """How long the last request took, or its connecting if that was quicker. The latter waits for no disk."""

        self._connect = connect
        self._lock = threading.Lock()
        self._awaited: queue.SimpleQueue[_Response | Exception] | None = None

    def exchange(self, request: _Request, timeout_s: float | None = None) -> _Response:
        """Send a request, and wait for its response. Raises Unreachable."""
        outcomes: queue.SimpleQueue[_Response | Exception] = queue.SimpleQueue()
        with self._lock:
            kept, self.kept, self._awaited = self.kept, None, outcomes

        def work() -> None:
            try:
                connection, response = self._send(kept, request, lambda: self._awaited is outcomes)
            except Exception as error:  # noqa: BLE001 - the caller's thread raises it
                outcomes.put(error)
                return
            with self._lock:
                if self._awaited is outcomes:
                    self.kept = connection
                else:
                    connection.close()
            outcomes.put(response)

        if not start_thread(work, "raftberry-request"):
            work()
        try:
            outcome = outcomes.get(timeout=timeout_s)
        except queue.Empty:
            self.close()
            raise Unreachable("timed out") from None
        if isinstance(outcome, Exception):
            raise outcome
        return outcome

    def abandon(self) -> None:
        """End the wait for a response. The request's thread sends nothing anew, and ends at its own timeout."""
        if awaited := self._awaited:
            awaited.put(Unreachable("the node has stopped answering, or takes no writes"))
        self.close()

    def close(self) -> None:
        with self._lock:
            kept, self.kept, self._awaited = self.kept, None, None
        if kept is not None:
            kept.close()

    def _send(
        self, connection: http.client.HTTPConnection | None, request: _Request, is_awaited: Callable[[], bool]
    ) -> tuple[http.client.HTTPConnection, _Response]:
        """Use the kept connection. It may have ended meanwhile: then try a new one."""
        for is_last in (connection is None, True):
            began_s, connect_s = time.monotonic(), math.inf
            try:
                if connection is None:
                    connection = self._connect()
                    connection.connect()
                    connect_s = time.monotonic() - began_s
                if not is_awaited():
                    # Another node has taken it. A late copy would replace what the program has written since.
                    connection.close()
                    raise Unreachable("the request was given up")
                connection.request(*request)
                response = connection.getresponse()
                reason = _reason(response.read(64 << 10))
            except (OSError, http.client.HTTPException) as error:
                if connection is not None:
                    connection.close()
                connection = None
                # A node that hangs would keep the request from the others for a second timeout.
                if is_last or isinstance(error, socket.timeout):
                    raise Unreachable(_connection_failure(error)) from error
            else:
                self.round_trip_s = min(connect_s, time.monotonic() - began_s)
                return connection, (response.status, reason, response.headers)
        raise AssertionError("the loop ends with an answer or an error")


def _connection_failure(error: Exception) -> str:
    # OpenSSL's words for an answer in plain text, before and from its version 3.2.
    if getattr(error, "reason", "") in ("WRONG_VERSION_NUMBER", "RECORD_LAYER_FAILURE"):
        return (
            "the port answers without TLS, as a web port on loopback does: "
            "if the token may travel there unencrypted, name the node as http://HOST:PORT"
        )
    return str(error) or type(error).__name__


class _NodeContext(ssl.SSLContext):
    """Expects the name of a node in a certificate, whatever address the node has."""

    def wrap_socket(self, sock: socket.socket, *_: Any, **__: Any) -> ssl.SSLSocket:
        return super().wrap_socket(sock, server_hostname=_NODE_NAME)


def fingerprint_of(token: str) -> bytes:
    """Return the prefix of the CA's SHA-256 that a token contains. It is empty for an unencrypted cluster."""
    if not token:
        return b""
    try:
        content = base64.urlsafe_b64decode(token.strip()[len("rbt1_") :])
    except (binascii.Error, ValueError):
        content = b""
    if not token.startswith("rbt1_") or len(content) != 48:
        raise ValueError("the token is not whole: copy the line again, from rbt1_ to its end")
    return content[:16] if any(content[:16]) else b""


def _reason(body: bytes) -> str:
    text = body.decode("utf-8", "replace").strip()
    try:
        found = json.loads(text)
    except ValueError:
        return text[:1000]
    return str(found.get("error", text))[:1000] if isinstance(found, dict) else text[:1000]
