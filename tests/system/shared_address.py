"""One address for a whole cluster, like its shared name: it leads to one node, and to the next if that one fails.

It records the writes that were answered 204. It has a node's certificate, so programs check it as they would a
node's.
"""

from __future__ import annotations

import gzip
import re
import ssl
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Final

import httpx

from appliance.names.from_tags import series_name
from tests.process.support.nodes import Cluster, Node, free_port

UNITS_NS: Final = {"": 1, "ns": 1, "n": 1, "us": 1000, "u": 1000, "ms": 10**6, "s": 10**9, "nanosecond": 1}
LINE: Final = re.compile(
    r'((?:\\.|[^\\ ])+) ((?:"(?:\\.|[^"\\])*"|\\.|[^" \n])+)(?: (\d+))?(?:\n|$)', re.DOTALL
)
FIELD: Final = re.compile(r'((?:\\.|[^=\\,])+)=("(?:\\.|[^"\\])*"|[^,]+)', re.DOTALL)
SWITCHES: Final = {"true": 1.0, "t": 1.0, "false": 0.0, "f": 0.0}

Expected = dict[tuple[str, str], dict[int | None, list[float]]]
"""Series and time -> values that were answered 204. The time is None if the line had none: the node sets it then."""


class SharedAddress:
    """A server that runs within its `with` block. `accepted` has URL and body of each write that was answered 204."""

    def __init__(self, cluster: Cluster, authority: Path) -> None:
        self.nodes = list(cluster.nodes)
        self.accepted: list[tuple[httpx.URL, str]] = []
        self.port = free_port()
        self._tls = ssl.create_default_context(cafile=str(authority))
        self._server = ThreadingHTTPServer(("127.0.0.1", self.port), self._handler())
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.minimum_version = ssl.TLSVersion.TLSv1_3
        context.load_cert_chain(cluster.nodes[0].keyring.node_file)
        self._server.socket = context.wrap_socket(self._server.socket, server_side=True)
        self._thread = threading.Thread(target=self._server.serve_forever, daemon=True)

    @property
    def node(self) -> Node:
        """The node to which the address leads now."""
        return self.nodes[0]

    def __enter__(self) -> SharedAddress:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._server.shutdown()
        self._server.server_close()

    def expected(self) -> Expected:
        """Return what must be stored, read from the bodies without the product's own parser."""
        series: Expected = {}
        for url, body in self.accepted:
            unit_ns = UNITS_NS[url.params.get("precision", "")]
            for head, fields, stamp in LINE.findall(body):
                measurement, *tags = (_plain(part) for part in re.split(r"(?<!\\),", head.lstrip("\n")))
                named = dict(tag.split("=", 1) for tag in tags)
                for key, text in FIELD.findall(fields):
                    if not text.startswith('"'):
                        value = SWITCHES.get(text.lower())
                        number = float(text.rstrip("iu")) if value is None else value
                        times = series.setdefault(series_name(measurement, named, _plain(key)), {})
                        times.setdefault(int(stamp) * unit_ns if stamp else None, []).append(number)
        return series

    def forward(self, method: str, path: str, headers: dict[str, str], body: bytes) -> httpx.Response | None:
        """Return the node's answer, or None if the node is gone and the next one takes its place."""
        node = self.node
        port = node.web_address.rpartition(":")[2]
        url = httpx.URL(f"https://127.0.0.1:{port}{path}")
        content = iter([body]) if "transfer-encoding" in headers else body
        try:
            answer = httpx.request(
                method, url, headers=headers, content=content, verify=self._tls, timeout=10
            )
        except httpx.TransportError as error:
            print(f"  {node.name}: {error}", flush=True)
            if node is self.node:
                self.nodes.append(self.nodes.pop(0))
            return None
        if answer.status_code == 204 and url.path.endswith(("/write", "/write_lp")):
            plain = gzip.decompress(body) if headers.get("content-encoding") == "gzip" else body
            self.accepted.append((url, plain.decode()))
        return answer

    def _handler(self) -> type[BaseHTTPRequestHandler]:
        address = self

        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def answer(self) -> None:
                body = b"".join(self.pieces())
                dropped = ("host", "connection", "content-length", "accept-encoding")
                headers = {
                    key.lower(): value for key, value in self.headers.items() if key.lower() not in dropped
                }
                answer = address.forward(self.command, self.path, headers, body)
                if answer is None:
                    self.close_connection = True
                    return
                self.send_response(answer.status_code)
                for key in ("content-type", "x-influxdb-version", "x-influxdb-error", "retry-after"):
                    if key in answer.headers:
                        self.send_header(key, answer.headers[key])
                if answer.status_code != 204:
                    self.send_header("Content-Length", str(len(answer.content)))
                self.end_headers()
                self.wfile.write(answer.content)

            def pieces(self) -> Iterator[bytes]:
                """Yield the body. Its length is in the headers or, as with Telegraf, before each chunk."""
                if "Transfer-Encoding" not in self.headers:
                    yield self.rfile.read(int(self.headers.get("Content-Length", 0)))
                    return
                while size := int(self.rfile.readline(), 16):
                    yield self.rfile.read(size)
                    self.rfile.readline()
                self.rfile.readline()

            do_GET = do_POST = do_HEAD = answer  # noqa: N815

            def log_message(self, *_: object) -> None:
                """Say nothing."""

        return Handler


def _plain(text: str) -> str:
    return re.sub(r"\\([, =])", r"\1", text)
