"""The remote database that readings are forwarded to, and the HTTP connection to it.

Invariant: `post` returns only if the receiver has accepted the lines.
"""

from __future__ import annotations

import json
import re
import socket
import ssl
import time
import zlib
from collections.abc import Callable, Mapping
from http import HTTPStatus
from pathlib import Path
from typing import Final
from urllib.parse import parse_qsl, unquote

from msgspec import Struct

from appliance.forward.lines import Dialect
from appliance.forwarding import Cause, database_of, has_secret_parameter
from appliance.host.http.client import Answer, HttpConnection
from appliance.names.sites import FROM_HEADER, INTEGERS_HEADER, REACHES_CHARACTERS_MAX, REACHES_HEADER, Site
from appliance.tools.influx_address import PORT, basic_login, split_address
from appliance.util.tls_trust import client_context

RESPONSE_TIMEOUT_S: Final = 60.0
"""A database on an old machine may merge files for long before it answers."""

UNACKNOWLEDGED_S_MAX: Final = 30
"""After this long without an acknowledgement by TCP, the link counts as cut."""

IDLE_S_MAX: Final = 240.0
"""A connection that was idle for longer is not used again: a mobile network may have forgotten it without a word."""

SMALL_BODY_BYTES: Final = 64 << 10
"""Up to this size, a body is compressed thoroughly. Larger ones come in bulk, where that would lower the rate."""

REASON_CHARACTERS_MAX: Final = 300
"""The length to which the receiver's error message is cut, since it may quote whole lines."""

PORTS: Final = {"http": PORT, "https": 443}
_GZIP: Final = 16 + zlib.MAX_WBITS

_PAGE_START: Final = re.compile(r"<(!doctype\s+html|html|head|body)[\s>]", re.IGNORECASE)
_TAG: Final = re.compile(r"</[a-z][a-z0-9]*\s*>|<(meta|script|!--)", re.IGNORECASE)

_WRITE_PATH: Final = re.compile(r"/write(_lp)?/?$")
_SILENT_PATH: Final = re.compile(r"/ping/?$|/api/v1/import(/|$)")
"""Where a known server answers 204 to line protocol, and stores none of it."""

_QUERY_PATH: Final = re.compile(r"/query/?$")

_ASKS_FOR_TLS: Final = re.compile(r"\bhttps\b(?!://\w)", re.IGNORECASE)
"""How a port with TLS refuses plain HTTP, in Go's servers and in Raftberry. A link to a manual does not match."""

_REFUSALS: Final = {
    Cause.OTHER_TYPE: re.compile(r"field type conflict|invalid column type|holds whole numbers"),
    Cause.UNSET_CLOCK: re.compile(r"its time is in 1970"),
    Cause.SERIES_LIMIT: re.compile(r"max-series-per-database|max-values-per-tag"),
    Cause.BEYOND_RETENTION: re.compile(r"(beyond|outside)( of)?( the)? retention"),
}
"""The words of databases for usual refusals. They stand only in the answer, which auto-forward does not show."""

_DROPPED: Final = re.compile(rb"partial write.*dropped=(\d{1,9})", re.DOTALL)
"""The count of a partial write. It stands at the end of a message that may be long."""

_SCOPES_HEADER: Final = "x-raftberry-write-scopes"
"""With it, a Raftberry's 403 means that the token is valid, but covers none of the request's series."""

_ROUNDED_HEADER: Final = "x-raftberry-rounded"

_DURABLE_BUILDS: Final = frozenset(("oss", "oss2", "ent", "cloud", "core", "enterprise"))
"""The values of X-Influxdb-Build of the servers that sync before they answer. Telegraf sets that header too."""

Connect = Callable[[str, int, float], socket.socket]
"""Opens a TCP connection to a host and port, with a timeout in seconds. Raises OSError or NotTaken."""


class Failure(Struct, frozen=True):
    """A cause, with the HTTP status of the answer, or 0 if there was none. It holds no text of the receiver."""

    cause: Cause
    status: int = 0

    def __str__(self) -> str:
        return f"{self.cause.value} (status {self.status})" if self.status else self.cause.value


class Rejection(Exception):
    """A request was not taken whole. The text may quote the receiver, and so the request; `failure` does not."""

    def __init__(self, failure: Failure, text: str = "") -> None:
        super().__init__(text or str(failure))
        self.failure = failure


class NotTaken(Rejection):
    """The receiver cannot take lines now. A later attempt may succeed. retry_after_s: what it asks for, or 0."""

    def __init__(self, failure: Failure, text: str = "", retry_after_s: int = 0) -> None:
        super().__init__(failure, text)
        self.retry_after_s = retry_after_s


class Refused(Rejection):
    """The receiver refuses lines because of their content."""


class PartlyRefused(Refused):
    """The receiver has dropped at least `count` lines. InfluxDB counts those of only one shard."""

    def __init__(self, failure: Failure, text: str, count: int) -> None:
        super().__init__(failure, text)
        self.count = count


class TooLarge(Refused):
    """The receiver takes fewer lines at once."""


class Receiver(Struct, frozen=True):
    """The address of a receiver, and the credentials for it."""

    scheme: str
    host: str
    port: int
    path: str
    authorization: str = ""
    authority: Path | str | None = None
    """The CA to trust: its file, or its PEM text."""

    @property
    def has_secret(self) -> bool:
        return bool(self.authorization) or has_secret_parameter(self.path.partition("?")[2])

    @property
    def database(self) -> str:
        path, _, query = self.path.partition("?")
        return database_of(path, query)

    @property
    def names_database(self) -> bool:
        return any(name in ("db", "bucket") for name, _ in parse_qsl(self.path.partition("?")[2]))

    def __str__(self) -> str:
        """Return the address as messages show it, without a secret."""
        return f"{self.scheme}://{f'[{self.host}]' if ':' in self.host else self.host}:{self.port}"

    def __repr__(self) -> str:
        return f"Receiver({self})"


def parse_receiver(text: str, secrets: Mapping[str, str], authority: Path | str | None = None) -> Receiver:
    """Parse a URL such as `http://USER@HOST:8086/write?db=home`. Raises ValueError.

    `secrets` holds INFLUX_TOKEN, or INFLUX_PASSWORD for a user. On a command line, others could see them.
    """
    parts = split_address(text, "http://HOST:8086/write?db=NAME")
    path = parts.path if parts.path.strip("/") else "/write"
    if not (path + parts.query).isascii() or set(path + parts.query) & set(" \r\n\t"):
        raise ValueError(f"{text!r} has letters that an address must write as %20 and the like")
    # Times are sent in nanoseconds, which is every receiver's default.
    query = "&".join(
        one
        for one in parts.query.split("&")
        if not one.startswith("precision=") or one.startswith("precision=n")
    )
    authorization = ""
    if token := secrets.get("INFLUX_TOKEN", "").strip():
        authorization = f"Token {token}"
    elif parts.username:
        authorization = basic_login(unquote(parts.username), secrets.get("INFLUX_PASSWORD", ""))
    if not authorization.isascii():
        raise ValueError("INFLUX_TOKEN has letters that no token has")
    return Receiver(
        parts.scheme,
        parts.hostname or "",
        parts.port or PORTS[parts.scheme],
        f"{path}?{query}" if query else path,
        authorization,
        authority,
    )


def _connect(host: str, port: int, timeout_s: float) -> socket.socket:
    return socket.create_connection((host, port), timeout_s)


class ReceiverConnection:
    """A connection that stays open between requests."""

    def __init__(self, receiver: Receiver, connect: Connect | None = None, site: Site | None = None) -> None:
        self._receiver = receiver
        self._connect = connect or _connect
        self._headers = {
            "Content-Type": "text/plain; charset=utf-8",
            "Content-Encoding": "gzip",
        }
        if receiver.authorization:
            self._headers["Authorization"] = receiver.authorization
        if site:
            self.introduce(site)
        trusted = None
        if receiver.scheme == "https":
            authority = receiver.authority
            is_text = isinstance(authority, str)
            trusted = client_context(cadata=str(authority)) if is_text else client_context(cafile=authority)
        self._connection = HttpConnection(receiver.host, receiver.port, self._open, trusted)
        self._used_s = 0.0
        self.break_count = 0
        """How often the receiver was away or ended a connection. It may have restarted then."""

        self.dialect: Dialect | None = None
        """The dialect of the database that answered last."""

        self.syncs_first = False
        """Whether that database is known to confirm only what is on its disk."""

        self.reaches: str | None = None
        """The ids of the clusters that its readings arrive at, once the receiver has said so."""

        self.rounded_count = 0
        """The integers that a Raftberry has rounded, because its series hold floats."""

        self.refuses_probes = False
        """Whether the last request was an empty one, and got an error that some databases have for that."""

        self._last_line = b""
        self._probes_with_line = False
        self._last_status = 0

    def introduce(self, site: Site) -> None:
        self._headers[FROM_HEADER] = site.header()

    def declare_integers(self, *, has_integers: bool) -> None:
        """Tell a Raftberry whether the series of the following requests hold integers."""
        if has_integers:
            self._headers[INTEGERS_HEADER] = "true"
        else:
            self._headers.pop(INTEGERS_HEADER, None)

    def close(self) -> None:
        """End the connection. The next request makes a new one."""
        self._connection.close()

    def probe(self) -> None:
        """Ask whether the receiver runs. Raises NotTaken.

        One that has answered an empty request with an error gets the last line again, which changes nothing there.
        """
        content = self._last_line if self._probes_with_line else b""
        try:
            self.post(content)
        except Refused:
            # InfluxDB 2 refuses an empty request.
            return
        except NotTaken as trouble:
            if content or trouble.failure.status not in (
                HTTPStatus.NOT_FOUND,
                HTTPStatus.INTERNAL_SERVER_ERROR,
            ):
                raise
            self.refuses_probes = self._probes_with_line = True

    def post(self, content: bytes) -> None:
        """POST line protocol once. Raises NotTaken (retry later) or Refused (bad lines) unless all was accepted."""
        self.refuses_probes = False
        answer = self._exchange(_compressed(content))
        status = answer.status
        is_success = 200 <= status < 300
        is_page = _is_page(answer)
        is_about_lines = status in (HTTPStatus.BAD_REQUEST, HTTPStatus.UNPROCESSABLE_ENTITY) or (
            status == HTTPStatus.FORBIDDEN and _SCOPES_HEADER in answer.headers
        )
        # A database that names itself does so in its refusals too.
        is_about_lines &= self.dialect in (None, Dialect.INFLUXDB, _dialect(answer.headers))
        is_own = (is_success or is_about_lines) and not is_page
        # A proxy or a portal may answer anything for a receiver that is away. These usually come while it runs.
        is_limit = status in (HTTPStatus.REQUEST_ENTITY_TOO_LARGE, HTTPStatus.TOO_MANY_REQUESTS) or (
            status == HTTPStatus.SERVICE_UNAVAILABLE != self._last_status
        )
        if not is_own and not is_limit:
            self.break_count += 1
        self._last_status = status
        if status == HTTPStatus.LOOP_DETECTED and _dialect(answer.headers) is Dialect.RAFTBERRY:
            raise NotTaken(Failure(Cause.CIRCLE))
        # This page is a proxy's usual way to name its limit.
        if status == HTTPStatus.REQUEST_ENTITY_TOO_LARGE:
            raise TooLarge(Failure(Cause.REFUSES_LINES, status), "" if is_page else _reason(answer.content))
        if not is_success and not is_about_lines:
            raise _not_taken(answer)
        if is_page:
            raise NotTaken(Failure(Cause.HTML_PAGE, status))
        if is_success and _stores_nothing(self._receiver.path, answer):
            raise NotTaken(Failure(Cause.WRONG_PATH, status))
        self.dialect = _dialect(answer.headers)
        self.syncs_first = _syncs_first(self._receiver.path, answer.headers)
        if is_success:
            self.reaches = answer.headers.get(REACHES_HEADER, "")[:REACHES_CHARACTERS_MAX]
            if re.fullmatch(r"[0-9]{1,9}", rounded := answer.headers.get(_ROUNDED_HEADER, "")):
                self.rounded_count += int(rounded)
            self._last_line = _last_line_of(content) if content else self._last_line
        else:
            raise _refusal(answer)

    def _exchange(self, body: bytes) -> Answer:
        """POST a body. Raises NotTaken on network errors. If a reused connection fails, a new one is tried once."""
        if self._connection.is_open and time.monotonic() > self._used_s + IDLE_S_MAX:
            self.close()
            self.break_count += 1
        for is_last in (not self._connection.is_open, True):
            try:
                self._connection.send("POST", self._receiver.path, self._headers, body, RESPONSE_TIMEOUT_S)
                answer = self._connection.answer(RESPONSE_TIMEOUT_S)
                self._used_s = time.monotonic()
                return answer
            except NotTaken:
                self.break_count += 1
                raise
            except OSError as error:
                self.break_count += 1
                if is_last:
                    raise _network_failure(error) from error
        raise AssertionError("the loop ends with an answer or an error")

    def _open(self) -> socket.socket:
        link = self._connect(self._receiver.host, self._receiver.port, RESPONSE_TIMEOUT_S)
        link.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        link.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, UNACKNOWLEDGED_S_MAX * 1000)
        return link


def try_receiver(
    receiver: Receiver,
    connect: Connect | None = None,
    site: Site | None = None,
    note_reaches: Callable[[str], None] = lambda _: None,
) -> Failure | None:
    """Send one request without lines, and return why the receiver would take none."""
    connection = ReceiverConnection(receiver, connect, site)
    try:
        connection.post(b"")
        note_reaches(connection.reaches or "")
    except NotTaken as trouble:
        return trouble.failure
    except Refused as refusal:
        if receiver.scheme == "http" and _ASKS_FOR_TLS.search(str(refusal)):
            return Failure(Cause.NEEDS_TLS, refusal.failure.status)
        # VictoriaMetrics takes an empty request where it takes lines, and answers other paths with 400.
        if connection.dialect is Dialect.VICTORIAMETRICS or _QUERY_PATH.search(
            receiver.path.partition("?")[0]
        ):
            return Failure(Cause.WRONG_PATH, refusal.failure.status)
        # InfluxDB 2 and 3 refuse a request for being empty, so only a refusal that names the database counts.
        if re.search(r"\b(database|db|bucket|org|orgID)\b", str(refusal)):
            return Failure(Cause.REFUSES_ALL, refusal.failure.status)
    finally:
        connection.close()
    return None


def _last_line_of(content: bytes) -> bytes:
    """Return the last line, or nothing if that is text, which may have line breaks."""
    line = content[content.rfind(b"\n", 0, -1) + 1 :]
    return b"" if b'"' in line else line


def _compressed(content: bytes) -> bytes:
    if len(content) > SMALL_BODY_BYTES:
        return zlib.compress(content, level=1, wbits=_GZIP)
    # This strategy ignores the short matches that random digits have by chance, and saves a further 7%.
    packer = zlib.compressobj(level=9, wbits=_GZIP, strategy=zlib.Z_FILTERED)
    return packer.compress(content) + packer.flush()


def _network_failure(error: OSError) -> NotTaken:
    if isinstance(error, ssl.SSLCertVerificationError):
        return NotTaken(Failure(Cause.CERTIFICATE), f"{Cause.CERTIFICATE.value}: {error.verify_message}")
    cause = Cause.NO_CONNECTION
    if isinstance(error, socket.gaierror):
        cause = Cause.NAME_NOT_FOUND
    elif isinstance(error, TimeoutError):
        cause = Cause.TIMEOUT
    return NotTaken(Failure(cause), (error.strerror or "").lower() or str(error) or type(error).__name__)


def _refusal(answer: Answer) -> Refused:
    reason = _reason(answer.content)
    cause = next((one for one, words in _REFUSALS.items() if words.search(reason)), Cause.REFUSES_LINES)
    failure = Failure(Cause.NOT_PERMITTED if answer.status == HTTPStatus.FORBIDDEN else cause, answer.status)
    if dropped := _DROPPED.search(answer.content):
        return PartlyRefused(failure, reason, max(int(dropped[1]), 1))
    return Refused(failure, reason)


def _not_taken(answer: Answer) -> NotTaken:
    cause, reason = Cause.HTTP_STATUS, _reason(answer.content)
    if 300 <= answer.status < 400:
        cause, reason = Cause.REDIRECT, Cause.REDIRECT.value
    elif answer.status == HTTPStatus.UNAUTHORIZED or (
        answer.status == HTTPStatus.FORBIDDEN and not _is_page(answer)
    ):
        cause = Cause.SECRET_REFUSED
        reason = f"{cause.value} ({reason})" if reason else cause.value
    return NotTaken(Failure(cause, answer.status), f"{answer.status} {reason}".strip(), answer.retry_after_s)


def _is_page(answer: Answer) -> bool:
    """Return whether the body is an HTML document. The type alone does not tell: PHP and Flask give it to any `OK`."""
    # Without its zero bytes, the markup of UTF-16 is ASCII.
    text = answer.content.replace(b"\0", b"").decode("ascii", "ignore").lstrip()
    if text.startswith(("{", "[")):
        return False
    if text.startswith("<") and _PAGE_START.search(text):
        return True
    return "html" in answer.headers.get("content-type", "").lower() and bool(
        _PAGE_START.search(text) or _TAG.search(text)
    )


def _stores_nothing(path: str, answer: Answer) -> bool:
    """Return whether a 2xx comes from a known server, but not from its handler of writes, which sends no body."""
    path = path.partition("?")[0]
    is_known = "x-influxdb-build" in answer.headers or _dialect(answer.headers) is not Dialect.INFLUXDB
    # InfluxDB 2 lists its routes for an unknown path below /api/v2.
    is_route_list = b'"/api/v2/write"' in answer.content and b'"/api/v2/buckets"' in answer.content
    if is_route_list or not is_known:
        return is_route_list
    return bool(_SILENT_PATH.search(path) or (answer.content.strip() and not _WRITE_PATH.search(path)))


def _syncs_first(path: str, headers: Mapping[str, str]) -> bool:
    dialect = _dialect(headers)
    is_influxdb = (
        dialect is Dialect.INFLUXDB and headers.get("x-influxdb-build", "").lower() in _DURABLE_BUILDS
    )
    return dialect is Dialect.RAFTBERRY or (is_influxdb and "no_sync=true" not in path)


def _dialect(headers: Mapping[str, str]) -> Dialect:
    """Identify the receiving database by its response headers. All of them claim a version of InfluxDB."""
    if "raftberry" in headers.get("x-influxdb-version", ""):
        return Dialect.RAFTBERRY
    return Dialect.VICTORIAMETRICS if "x-server-hostname" in headers else Dialect.INFLUXDB


def _reason(content: bytes) -> str:
    text = content.decode("utf-8", "replace").strip()
    try:
        found = json.loads(text)
    except ValueError:
        found = None
    if isinstance(found, dict):
        text = str(found.get("error") or found.get("message") or text)
    return " ".join(text.split())[:REASON_CHARACTERS_MAX]
