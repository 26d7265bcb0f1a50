"""Sends readings by HTTP, to whichever node takes them."""

from __future__ import annotations

import contextlib
import math
import time
from collections import deque
from collections.abc import Iterator, Mapping, Sequence

from client_source import __version__
from client_source.clock import ClusterTime
from client_source.columns import EXACT_INTEGER, FLOAT, Column, packed_size, partition
from client_source.http_node import HttpNode, OutOfScope, first_reachable
from client_source.limits import RESPONSE_TIMEOUT_S
from client_source.reports import Reports
from client_source.series import lines_of
from client_source.transport import (
    Forbidden,
    TokenRejected,
    Transport,
    Unreachable,
    Unsendable,
    divide_by_scopes,
    united_scopes,
)
from client_source.watchdog import PROMPT, Checker, Health, Watchdog


class HttpTransport(Transport):
    """Sends readings as line protocol to the nodes' web ports."""

    grace_s = RESPONSE_TIMEOUT_S

    def __init__(self, nodes: Sequence[HttpNode], reports: Reports) -> None:
        self._nodes = deque(nodes)
        self._reports = reports
        self._is_first = True
        by_name = {node.name: node for node in nodes}
        self._watchdog = Watchdog(_HttpChecker(by_name), lambda: list(by_name))

    def size_of(self, column: Column) -> int:
        # Each line has the series, and some 24 more bytes than packed for the digits of its time and value.
        return packed_size(column) + len(column) * (len(column.series) + 24)

    def send(self, request: list[Column]) -> None:
        """Try each node once, beginning with the one that answered last."""
        _check_lines(request)
        body, reasons = b"".join(lines_of(request)), []
        denials: dict[HttpNode, OutOfScope] = {}
        untried, failure = self._in_order(), Unreachable
        while untried:
            node = untried.pop(0)
            # A forbidden series is in each request, and the others must not wait each time for a node that is out.
            if denials and not node.seems_up():
                continue
            self._prefer(node)
            try:
                with self._watching(node, untried):
                    rounded = node.post(body)
                if rounded:
                    text = f"{rounded} integers above 2^53 were rounded, because their series hold floats"
                    self._reports.warn("rounded", text)
                return
            except OutOfScope as error:
                # A node that is cut off may have the token's former rights.
                denials[node] = error
            except Unreachable as error:
                node.failed_s = time.monotonic()
                reasons.append(f"{node.name}: {error}")
                if isinstance(error, TokenRejected):
                    failure = TokenRejected
        if not denials:
            self._nodes.rotate(-1)
            raise failure("no node takes readings: " + "; ".join(reasons))
        node, first = next(iter(denials.items()))
        self._prefer(node)
        scopes = united_scopes(denial.scopes(request) for denial in denials.values())
        raise Forbidden(first.args[0], divide_by_scopes(request, scopes))

    def cluster_time(self) -> ClusterTime | None:
        untried, reasons = self._in_order(), []
        while untried:
            node = untried.pop(0)
            self._prefer(node)
            try:
                with self._watching(node, untried):
                    return node.cluster_time()
            except Unreachable as error:
                node.failed_s = time.monotonic()
                reasons.append(f"{node.name}: {error}")
        self._nodes.rotate(-1)
        raise Unreachable("no node takes readings: " + "; ".join(reasons))

    def close(self) -> None:
        for node in list(self._nodes):
            node.close()

    def _in_order(self) -> list[HttpNode]:
        """Return the nodes, beginning with the one that answered last, or else with one that is reachable."""
        if self._is_first:
            self._is_first = False
            self._nodes.rotate(-first_reachable([node.address for node in self._nodes]))
        return list(self._nodes)

    @contextlib.contextmanager
    def _watching(self, node: HttpNode, untried: list[HttpNode]) -> Iterator[None]:
        """End the block's request by Unreachable if the node hangs, and put one that answers first in `untried`."""
        if len(self._nodes) == 1:
            yield
            return
        wait = self._watchdog.begin(node.name, node, PROMPT)
        try:
            yield
            self._watchdog.note_answer(node, node.writing.round_trip_s)
        finally:
            self._watchdog.end()
            if better := wait.better:
                untried.sort(key=lambda other: other.name != better.endpoint)

    def _prefer(self, node: HttpNode) -> None:
        self._nodes.rotate(-self._nodes.index(node))


def _check_lines(request: list[Column]) -> None:
    """Raise Forbidden for what line protocol cannot hold. The SDK may have left it in the spool, and can send it."""
    unsendable, rest = [], []
    for column in request:
        if column.series.startswith(b"\0") or column.kind == EXACT_INTEGER:
            unsendable.append(column)
        elif column.kind == FLOAT and not all(math.isfinite(value) for _, value in column):
            finite, others = partition([column], lambda _, value: math.isfinite(value))
            unsendable += others
            rest += finite
        else:
            rest.append(column)
    if unsendable:
        raise Unsendable("only raftberry_grpc, which has spooled them, can send these", (unsendable, rest))


def user_agent(node_count: int, *, keeps_members: bool = False) -> str:
    """Tell a node this client's version for `token list`, and whether it knows other nodes for `members remove`."""
    return f"raftberry-python/{__version__} (nodes={node_count}{'; keeps-members' if keeps_members else ''})"


class _HttpChecker(Checker[HttpNode]):
    def __init__(self, nodes: Mapping[str, HttpNode]) -> None:
        self._nodes = nodes

    @contextlib.contextmanager
    def opened(self, address: str) -> Iterator[HttpNode]:
        with contextlib.closing(self._nodes[address].anew()) as node:
            yield node

    def health_of(self, channel: HttpNode, timeout_s: float) -> Health:
        try:
            status, _, _ = channel.checking.exchange(("GET", "/readyz", None, {}), timeout_s)
        except Unreachable:
            return Health.SILENT
        # A proxy in front of the node may refuse this path. It is alive then, and that is all that can be known.
        return Health.SERVING if status < 500 else Health.WITHOUT_MAJORITY

    def abandon(self, channel: HttpNode) -> None:
        channel.writing.abandon()
        channel.checking.abandon()
