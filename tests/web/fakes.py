"""A node, its facts and its access, for tests of the web port. They hold plain values that the test sets."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from types import SimpleNamespace
from typing import Any

import httpx
import numpy as np

from appliance.consensus import EventLog
from appliance.errors import PermissionDenied, RateLimited, Unauthenticated
from appliance.model import Position, Resources, Role, ValueType
from appliance.node.access.access import EVERYONE, Caller, Everyone
from appliance.node.status.figures import Figures
from appliance.node.status.histogram import COMMIT_BOUNDS_NS, Histogram
from appliance.node.status.observing import Observing
from appliance.node.status.status import NodeStatus, PeerStatus
from appliance.state import SeriesInfo, StateOptions
from appliance.state.alarms.table import AlarmTable
from appliance.tsdb.query.spec import Aggregation, QueryChunk, QuerySpec
from appliance.tsdb.series.table import SeriesTable
from appliance.web.app import make_app
from appliance.web.interfaces import describe
from raftberry.internal.v1 import command_pb2
from tests.node.harness import FakeClock
from tests.state.fakes import Cluster

MS = 1_000_000


def peer(name: str, **changes: object) -> PeerStatus:
    process_info: dict[str, object] = {
        "name": name,
        "member_id": "0000000000000002",
        "number": 2,
        "peer_address": "127.0.0.1:7451",
        "connected": True,
        "match_index": 90,
        "heard_ms_ago": 150,
        "voter": True,
        "refused": "",
    }
    return PeerStatus(**{**process_info, **changes})  # type: ignore[arg-type]


LEADER = NodeStatus(
    room_lasts_seconds=86_400,
    name="node-1",
    leader="node-1",
    role=Role.LEADER,
    term=3,
    commit_index=99,
    last_index=100,
    peers=(peer("node-1", match_index=100), peer("node-2"), peer("node-3", connected=False)),
    cluster_id="00000000000000ff",
    member_id="0000000000000001",
    version="0.1.0",
    has_quorum=True,
    series_count=2,
)


class OpenAccess:
    """The access of a cluster without tokens."""

    is_required = False

    def authorize(self, authorization: str | None) -> Caller:
        return EVERYONE

    def reader(self, token: str) -> str:
        raise Unauthenticated("this cluster has no tokens: nobody needs to log in")

    def is_reader(self, token: str) -> bool:
        return False

    def is_operator(self, token: str) -> bool:
        return False


class Chunks:
    def __init__(self, chunks: Sequence[QueryChunk]) -> None:
        self._chunks = chunks
        self.is_closed = False

    async def __aiter__(self) -> AsyncIterator[Sequence[QueryChunk]]:
        yield self._chunks

    async def aclose(self) -> None:
        self.is_closed = True


class FakeState:
    def __init__(self, names: Iterable[tuple[str, str]] = ()) -> None:
        self.position = Position(7, 2)
        self.names = sorted(names)
        self.value: float | int = 21.5
        self.alarms = AlarmTable(SeriesTable(StateOptions()))
        self.descriptions = Cluster().state.descriptions
        self.elapsed_ns = 0

    @property
    def series_version(self) -> tuple[int, int]:
        return len(self.names), len(self.names) + 1

    def series_names(self, *, include_text: bool = False) -> Iterator[tuple[str, str]]:
        return iter(self.names[::-1])

    def _match(self, sensor: str, metric: str) -> list[tuple[str, str]]:
        return [name for name in self.names if sensor in ("", name[0]) and metric in ("", name[1])]

    def find_series(self, sensor: str, metric: str, *, is_text: bool = False) -> SimpleNamespace | None:
        if is_text or (sensor, metric) not in self.names:
            return None
        value_type = ValueType.INTEGER if isinstance(self.value, int) else ValueType.FLOAT
        return SimpleNamespace(
            value_type=value_type,
            unit="°C",
            last_time=2_000 * MS,
            dropped_before=-(1 << 63),
            last_value=self.value,
            labels=None,
            origins=[],
        )

    def series(self, sensor: str, metric: str, *, include_text: bool = False) -> Iterable[SeriesInfo]:
        for name in self._match(sensor, metric):
            yield SeriesInfo(
                *name, ValueType.FLOAT, "°C", {"room": "<b>attic</b>"}, 9, 1_000 * MS, 2_000 * MS, 72
            )


@dataclass
class FakeNode:
    """A node whose raw queries all return `readings`, at times 0, 1, 2, ... ms, up to the limit of the query."""

    name: str = "node-1"
    now: NodeStatus = LEADER
    serving: bool = True
    write_refusal: str = ""
    state: FakeState = field(default_factory=FakeState)
    readings: Sequence[float] = ()
    specs: list[QuerySpec] = field(default_factory=list)
    results: list[Chunks] = field(default_factory=list)
    error: Exception | None = None

    def status(self) -> NodeStatus:
        if self.error:
            raise self.error
        return self.now

    def has_quorum(self) -> bool:
        return self.serving

    def figures(self) -> Figures:
        commits = Histogram(COMMIT_BOUNDS_NS)
        for milliseconds in (1, 3, 20_000):
            commits.observe(milliseconds * MS)
        return Figures(
            commits=commits,
            readings_applied_count=9,
            event_counts={"became_candidate": 2, "became_leader": 1, "appended": 40},
            dropped_counts={"older_term": 4},
            loop_turn_longest_ns={"cycle": 4 * MS},
            loop_turn_long_counts={"lag": 2},
            write_refusal=self.write_refusal,
            store_bytes_max=1 << 33,
        )

    def elapsed_ns(self) -> int:
        return 0

    def write(self, operation: command_pb2.Operation, *, deadline_ns: int | None) -> asyncio.Future[Any]:
        raise NotImplementedError("this node only reads")

    async def query(self, spec: QuerySpec) -> Chunks:
        if "@" in spec.metric:
            return Chunks([])
        self.specs.append(spec)
        values = np.array(self.readings, dtype=np.float64)
        if spec.aggregations:
            chunks = [self._chunk(spec, np.array([values.mean()]), each) for each in spec.aggregations]
        else:
            chunks = [self._chunk(spec, values[: spec.limit], Aggregation.RAW)]
        self.results.append(Chunks(chunks))
        return self.results[-1]

    def _chunk(self, spec: QuerySpec, values: np.ndarray, aggregation: Aggregation) -> QueryChunk:
        times = np.arange(len(values), dtype=np.int64) * MS
        return QueryChunk(spec.sensor, spec.metric, ValueType.FLOAT, times, values, aggregation)


@dataclass
class FakeBroker:
    is_on: bool = True

    def describe(self) -> dict[str, object]:
        return {"serving": True, "connection_count": 3, "received_count": 9, "refusal_counts": {"login": 2}}


@dataclass
class FakeMqtt:
    message_count: int = 7
    is_connected: bool = True


@dataclass
class FakeProcessInfo:
    counts: Mapping[tuple[str, str], int] = field(
        default_factory=lambda: {
            ("ReadingService/Write", "OK"): 5,
            ("ReadingService/Write", "UNAVAILABLE"): 1,
        }
    )
    ends: Mapping[str, float] = field(default_factory=dict)
    mqtt: FakeMqtt | None = None
    broker: FakeBroker | None = None

    def resources(self) -> Resources:
        return Resources(40 << 20, 1 << 20, 1 << 30, 1 << 34, 1.5, 0.3, True)

    def left_out_counts(self) -> Mapping[tuple[str, str], int]:
        return {("http", "text"): 3}

    def request_counts(self) -> Mapping[tuple[str, str], int]:
        return self.counts

    def certificates(self) -> Mapping[str, float]:
        return self.ends


class NoOperator(Everyone):
    """A caller that may read and write everything, but has no right of an operator."""

    def check_operator(self, what: str) -> None:
        raise PermissionDenied(f"{what} needs the operator's right")


class TokenAccess:
    """The access of a cluster with two tokens. They are in a set, so that a test can revoke one."""

    is_required = True

    def __init__(self) -> None:
        self.tokens = {"secret-1": "anna", "secret-2": "prometheus"}
        self.operators = {"anna"}
        self.requests_left = 1_000

    def authorize(self, authorization: str | None) -> Caller:
        name = self.reader((authorization or "").removeprefix("Bearer "))
        return EVERYONE if name in self.operators else NoOperator()

    def reader(self, token: str) -> str:
        if not self.is_reader(token):
            raise Unauthenticated("this token is not known here")
        if self.requests_left <= 0:
            raise RateLimited("token has used up its rate", retry_ms=100)
        self.requests_left -= 1
        return self.tokens[token]

    def is_reader(self, token: str) -> bool:
        return token in self.tokens

    def is_operator(self, token: str) -> bool:
        return self.is_reader(token) and self.tokens[token] in self.operators


def client(
    node: FakeNode | None = None,
    access: TokenAccess | None = None,
    *,
    process_info: FakeProcessInfo | None = None,
    observing: Observing | None = None,
    base_url: str = "http://127.0.0.1:7442",
) -> httpx.AsyncClient:
    """Return an HTTP client that calls the routes without a port."""
    node, process_info = node or FakeNode(), process_info or FakeProcessInfo()
    app = make_app(
        node, observing or make_observing(node, process_info), process_info, access or OpenAccess()
    )
    return httpx.AsyncClient(
        transport=httpx.ASGITransport(app, raise_app_exceptions=False),  # type: ignore[arg-type]
        base_url=base_url,
    )


class StateNode(FakeNode):
    """A node with a real state, which answers its queries."""

    def __init__(self, cluster: Cluster) -> None:
        super().__init__(state=cluster.state)  # type: ignore[arg-type]
        self.cluster = cluster

    def elapsed_ns(self) -> int:
        return self.cluster.state.elapsed_ns

    def write(self, operation: command_pb2.Operation, *, deadline_ns: int | None) -> asyncio.Future[Any]:
        future = asyncio.get_running_loop().create_future()
        (result,) = self.cluster.apply(operation).results
        if result.error is None:
            future.set_result(result)
        else:
            future.set_exception(result.error)
        return future

    async def query(self, spec: QuerySpec) -> Chunks:
        self.specs.append(spec)
        prepared = self.cluster.state.prepare_query(spec, self.cluster.store.reader())  # type: ignore[arg-type]
        self.results.append(Chunks(list(prepared.run())))
        return self.results[-1]


def make_observing(node: FakeNode, process_info: FakeProcessInfo | None = None) -> Observing:
    """Return the observing of a node that has no peers."""
    return Observing(
        node.name,
        lambda: describe(node.status(), process_info or FakeProcessInfo()),
        EventLog(lambda: 0),
        FakeClock(),
    )
