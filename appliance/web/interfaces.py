"""The interfaces through which the web port uses the node and other parts of the process.

Every method is called on the loop thread and returns at once, unless it is async.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import fields
from typing import Any, Protocol

from appliance.devices.descriptions import DescribedState
from appliance.model import Position, Resources
from appliance.node.access.access import Caller
from appliance.node.access.logins import LoginNode, LoginState
from appliance.node.interfaces import (
    Authorizer,
    ReadableNode,
    WritableNode,
)
from appliance.node.status.figures import Figures
from appliance.node.status.observing import ObservedStatus, Observer
from appliance.node.status.status import NodeStatus
from appliance.state import SeriesInfo
from appliance.state.alarms.table import AlarmTable
from appliance.state.retention.policies import Retention
from appliance.tsdb.series.row import Series


class State(DescribedState, LoginState, Protocol):
    @property
    def alarms(self) -> AlarmTable: ...
    @property
    def retention(self) -> Retention: ...
    @property
    def position(self) -> Position: ...
    @property
    def series_version(self) -> tuple[int, int]: ...
    def find_series(self, sensor: str, metric: str, *, is_text: bool = False) -> Series | None: ...
    def series_names(self, *, include_text: bool = False) -> Iterator[tuple[str, str]]: ...
    def series(self, sensor: str, metric: str, *, include_text: bool = False) -> Iterable[SeriesInfo]: ...


class WebNode(ReadableNode, WritableNode, LoginNode, Protocol):
    """The node, whether or not it serves."""

    @property
    def name(self) -> str: ...
    @property
    def state(self) -> State: ...
    def status(self) -> NodeStatus: ...
    def figures(self) -> Figures: ...
    def elapsed_ns(self) -> int:
        """Return the time of the replicated state, which decides when a mute ends."""


class Observing(Protocol):
    """The status and events of all nodes. `observe` raises Overloaded if there are too many observers."""

    def observe(self, *, is_paced: bool = False) -> Observer: ...
    def close(self) -> None: ...


class Access(Authorizer, Protocol):
    """Decides which tokens may read from the web port. Health needs no token."""

    @property
    def is_required(self) -> bool:
        """Whether a token is needed. If the cluster has no tokens, every client of the port may read."""

    def reader(self, token: str) -> str:
        """Return the name of the token's owner, if the token may read status and readings. Call it for each request.

        Raise Unauthenticated or PermissionDenied with the reason, or RateLimited.
        """

    def is_reader(self, token: str) -> bool:
        """Return whether the token may read.

        This does not count as a request, so it suits answers that are still open.
        """

    def is_operator(self, token: str) -> bool:
        """Return whether the token has the operator's right. This does not count as a request."""


class Calls(Protocol):
    """The gRPC methods that pages may call, each named SERVICE/METHOD. Answers are an HTTP status and JSON."""

    @property
    def for_readers(self) -> frozenset[str]: ...
    @property
    def for_owners(self) -> frozenset[str]: ...
    async def call(self, method: str, body: bytes, caller: Caller) -> tuple[int, bytes]: ...
    def refusal(self, error: Exception) -> tuple[int, bytes]: ...


class Mqtt(Protocol):
    """The subscriber that reads the MQTT broker while this node leads."""

    message_count: int

    @property
    def is_connected(self) -> bool: ...


class Broker(Protocol):
    """The cluster's MQTT broker on this node."""

    @property
    def is_on(self) -> bool: ...

    def describe(self) -> Mapping[str, Any]:
        """Return its state and its figures, ready for JSON."""


class ProcessInfo(Protocol):
    """Facts from other packages of floor 6. daemon/web_port.py passes them in."""

    def resources(self) -> Resources: ...

    def request_counts(self) -> Mapping[tuple[str, str], int]:
        """Return the numbers of calls at the client port by (method, code), since the start.

        Writes by HTTP are in it by (path, status).
        """

    def left_out_counts(self) -> Mapping[tuple[str, str], int]:
        """Return how many received values and lines were not stored, by (source, reason), since the start."""

    @property
    def mqtt(self) -> Mqtt | None:
        """The subscriber. None if no broker is configured."""

    @property
    def broker(self) -> Broker | None:
        """The broker. None while this node stands by."""

    def certificates(self) -> Mapping[str, float]:
        """Return the end of each certificate in use, in seconds since 1970, by its name. Empty without TLS."""


def describe(status: NodeStatus, process_info: ProcessInfo) -> ObservedStatus:
    broker = process_info.broker
    return ObservedStatus(
        **{field.name: getattr(status, field.name) for field in fields(status)},
        resources=process_info.resources(),
        certificates=process_info.certificates(),
        broker=broker.describe() if broker is not None and broker.is_on else None,
    )
