"""An input whose size can be chosen, and the node that it is sent to."""

from __future__ import annotations

import http.client
import itertools
import os
from collections.abc import Callable, Mapping
from typing import Final

from msgspec import Struct

from tests.process.support.nodes import Node

HANG_TIMEOUT_S: Final = 900
"""It only ends a hang. Costs are judged by CPU time, and on a busy machine a request takes ten times that."""

_UNIQUE: Final = itertools.count(os.getpid() * 1_000)


class Target(Struct, frozen=True):
    """A running node, and the port of the broker that its cluster reads."""

    node: Node
    broker_port: int = 0
    timeout_s: float = HANG_TIMEOUT_S

    def http(self, method: str, path: str, body: bytes = b"", headers: Mapping[str, str] = {}) -> str:
        """Send a request, read the whole answer, and return its status. A stream is read to its first id."""
        connection = http.client.HTTPConnection(self.node.web_address, timeout=self.timeout_s)
        try:
            try:
                connection.request(method, path, body or None, dict(headers))
            except ConnectionError:
                # A node may refuse a request before it has arrived whole.
                pass
            answer = connection.getresponse()
            if answer.headers.get_content_type() == "text/event-stream":
                next(line for line in answer if line.startswith(b"id: "))
            else:
                while answer.read(1 << 20):
                    pass
            return str(answer.status)
        finally:
            connection.close()


class Case(Struct, frozen=True):
    """One shape of input."""

    name: str
    send: Callable[[Target, int], str]
    """Sends the input in a size, waits until the node is done with it, and returns the outcome."""

    size: int
    """The largest size, in a unit of the case's own. It is at or near a limit."""

    outcomes: str
    """The outcomes that are right for the largest size, with spaces between them."""

    makes_series: bool = False
    is_command: bool = False
    """Whether the work is done by a command in the test's own process, and not by the node."""


def unique() -> int:
    """Return a number for names that no cache of the node knows."""
    return next(_UNIQUE)
