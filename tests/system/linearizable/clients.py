"""Concurrent gRPC clients, with TLS and a token. They record what they see, and do not judge it.

Invariant: each write that was sent is in the history once the workload has ended, and is `refused` only if a node said
so of every attempt. Before that end, a read may show a write that the history still lacks.
"""

from __future__ import annotations

import itertools
import random
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Final, Self

import grpc
from msgspec.structs import replace

from raftberry.v1 import key_value_pb2, key_value_pb2_grpc, reading_pb2, reading_pb2_grpc
from tests.process.support.client import write_request
from tests.process.support.nodes import Node, wait_for
from tests.system.cluster.clients import FIRST_TIME, verdict_of
from tests.system.linearizable.fleet import SecuredFleet
from tests.system.linearizable.history import CONDITIONAL, READS, TORN, Kind, Operation, Outcome

METRIC: Final = "value"
SERIES: Final = "series"
PAIR: Final = "pair"
KEYS: Final = ("key-a", "key-b")
"""Few, so that the clients collide."""

MIXED_KINDS: Final[tuple[Kind, ...]] = (
    "get",
    "get",
    "put",
    "cas",
    "cas",
    "delete",
    "transact",
    "transact",
    "list",
    "write",
    "write",
    "latest",
)

_FAMILIES: Final = {"write": SERIES, "latest": SERIES, "transact": PAIR, "list": PAIR}

ATTEMPT_TIMEOUT_S: Final = 2.0
ATTEMPTS_MAX: Final = 6
THINK_S_MAX: Final = 0.08
RETRY_DELAY_S: Final = 0.2

UNKNOWN_WRITES_MAX: Final = 3
"""Each write of unknown outcome can double the checker's work on its object. After so many, a new one is written."""

OPERATIONS_MAX: Final = 2_000
"""The checker's memory grows with the square of an object's operations. After so many, a new one is written."""

DEFECTS: Final = ("INTERNAL", "INVALID_ARGUMENT", "PERMISSION_DENIED", "SEQUENCE_REUSED", "SEQUENCE_TOO_OLD")
"""Reasons of errors that no fault excuses."""


class Workload:
    """The clients of one history, which work during a `with` block. `name` sets its objects apart from others."""

    def __init__(
        self, fleet: SecuredFleet, name: str, seed: int, consistency: reading_pb2.Consistency
    ) -> None:
        self.fleet, self.name, self.seed, self.consistency = fleet, name, seed, consistency
        self.history: list[Operation] = []
        self.values = itertools.count(1)
        self.is_over = threading.Event()
        self._lock = threading.Lock()
        self._generations: Counter[str] = Counter()
        self._operations: Counter[str] = Counter()
        self._unknown_writes: Counter[str] = Counter()

    def __enter__(self) -> Self:
        # Each node has a client that repeats writes and one that does not. Both wait in their writes while the node is
        # cut off, just when its reads matter most. So a third one only reads, also at a fourth node that joins.
        clients = [Client(self, number, MIXED_KINDS, repeats=number < 3) for number in range(6)]
        clients += [Client(self, number, READS) for number in range(6, 10)]
        self._threads = ThreadPoolExecutor(len(clients))
        self._running = [self._threads.submit(client.run) for client in clients]
        return self

    def __exit__(self, *_: object) -> None:
        self.is_over.set()
        self._threads.shutdown()
        for client in self._running:
            client.result()

    def object_of(self, family: str, *, age: int = 0) -> str:
        """Return the family's object that is written now, or the one `age` generations before it."""
        return f"{family}-{self.name}-{max(0, self._generations[family] - age)}"

    def record(self, operation: Operation) -> None:
        with self._lock:
            self.history.append(operation)
            name = operation.object
            self._operations[name] += 1
            self._unknown_writes[name] += operation.outcome == "unknown"
            if self._unknown_writes[name] >= UNKNOWN_WRITES_MAX or self._operations[name] >= OPERATIONS_MAX:
                for family in (SERIES, PAIR, *KEYS):
                    if name == self.object_of(family):
                        self._generations[family] += 1

    def wait_progress(self) -> None:
        """Wait until keys and series have been written and read by operations that began after this call."""
        known, now_ns = len(self.history), time.monotonic_ns()

        def has_progressed() -> bool:
            for client in self._running:
                if client.done():
                    client.result()
            kinds = {one.kind for one in self.history[known:] if one.outcome == "ok" and one.call_ns > now_ns}
            return kinds >= {"put", "get", "write", "latest"}

        wait_for("the clients to write and read", has_progressed)

    def read_everything(self) -> None:
        """Read each object at each node, so that the history also shows a loss long after the write."""
        reader = Client(self, len(self._running), READS)
        for name, node in itertools.product(list(self._operations), self.fleet.nodes):
            kind: Kind = "latest" if name.startswith(SERIES) else "list" if name.startswith(PAIR) else "get"
            wait_for(f"a read of {name} at {node.name}", lambda: reader.read(node, kind, name))  # noqa: B023


class Client:
    """Does one operation at a time. It stays with its node through a fault, as only that finds a stale answer."""

    def __init__(
        self, workload: Workload, number: int, kinds: tuple[Kind, ...], *, repeats: bool = False
    ) -> None:
        """repeats: whether to send a failed write again, to any node, with its producer and sequence."""
        self._workload, self._number, self._kinds, self._repeats = workload, number, kinds, repeats
        self._rng = random.Random(f"{workload.seed} {workload.name} {number}")
        self._seen: dict[str, tuple[int, int]] = {}
        """The last known value of each key, and its revision."""

        self._is_answered = True

    def run(self) -> None:
        while not self._workload.is_over.wait(self._rng.uniform(0, THINK_S_MAX)):
            nodes = self._workload.fleet.nodes
            node = nodes[self._number % len(nodes)]
            # Each write to a dead node would be one more of unknown outcome, and show nothing.
            kind = self._rng.choice(self._kinds if self._is_answered else READS)
            family = _FAMILIES.get(kind) or self._rng.choice(KEYS)
            if kind in READS:
                # A fault often ends a generation, and its last writes are the ones at risk.
                age = self._rng.choice((0, 0, 0, 1))
                self.read(node, kind, self._workload.object_of(family, age=age))
            else:
                self.write(node, kind, self._workload.object_of(family))

    def read(self, node: Node, kind: Kind, name: str) -> bool:
        """Read an object, and return whether that succeeded."""
        call_ns = time.monotonic_ns()
        try:
            value, revision = self._fetch(node, kind, name)
        except grpc.RpcError as error:
            if self._examine(error)[1] != "NOT_FOUND":
                time.sleep(RETRY_DELAY_S)
                return False
            value, revision = 0, 0
        self._is_answered = True
        self._seen[name] = value, revision
        self._workload.record(
            Operation(
                self._number, node.name, name, kind, "ok", call_ns, time.monotonic_ns(), value, 0, revision
            )
        )
        return True

    def write(self, node: Node, kind: Kind, name: str) -> None:
        value = next(self._workload.values)
        expected, expected_revision = self._seen.get(name, (0, 0)) if kind in CONDITIONAL else (0, 0)
        call_ns = time.monotonic_ns()
        has_pending_attempt = False
        for attempt in range(ATTEMPTS_MAX if self._repeats else 1):
            if attempt:
                node = self._rng.choice(self._workload.fleet.nodes)
            attempt_ns = time.monotonic_ns()
            outcome, revision = self._attempt(node, kind, name, value, expected_revision)
            if outcome in ("ok", "mismatch"):
                break
            has_pending_attempt |= outcome == "unknown"
            time.sleep(RETRY_DELAY_S)
        if outcome == "refused" and has_pending_attempt:
            outcome = "unknown"
        done = Operation(
            self._number,
            node.name,
            name,
            kind,
            outcome,
            call_ns,
            time.monotonic_ns(),
            value,
            expected,
            revision,
        )
        self._workload.record(done)
        if revision:
            self._seen[name] = value, revision
        if kind in CONDITIONAL and outcome == "mismatch" and has_pending_attempt:
            # A failed condition does not use up the sequence, so an earlier attempt may still arrive and succeed. It
            # cannot have succeeded before the last one, which would then have been a duplicate.
            self._workload.record(replace(done, outcome="unknown", call_ns=attempt_ns))

    def _attempt(
        self, node: Node, kind: Kind, name: str, value: int, expected_revision: int
    ) -> tuple[Outcome, int]:
        """Send a write once. Return its outcome, and the revision that it made, if any."""
        channel = self._workload.fleet.channel_to(node)
        keys = key_value_pb2_grpc.KeyValueServiceStub(channel)
        once: dict[str, Any] = {}
        if self._repeats:
            once = {"producer_id": f"{self._workload.name}-{self._number}", "sequence": value}
        try:
            if kind == "write":
                request = write_request(name, METRIC, [FIRST_TIME + value], [value], **once)
                reading_pb2_grpc.ReadingServiceStub(channel).Write(request, timeout=ATTEMPT_TIMEOUT_S)
                return "ok", 0
            if kind == "delete":
                answer = keys.Delete(key_value_pb2.DeleteRequest(key=name, **once), timeout=ATTEMPT_TIMEOUT_S)
                return "ok" if answer.deleted else "mismatch", 0
            if kind == "transact":
                transaction = key_value_pb2.TransactRequest(**once)
                for offset, key in enumerate((f"{name}/a", f"{name}/b")):
                    transaction.conditions.add(
                        key=key, mod_revision=expected_revision and expected_revision + offset
                    )
                    transaction.puts.add(key=key, value=b"%d" % value)
                return "ok", keys.Transact(transaction, timeout=ATTEMPT_TIMEOUT_S).mod_revisions[0]
            put = key_value_pb2.PutRequest(key=name, value=b"%d" % value, **once)
            if kind == "cas":
                put.if_mod_revision = expected_revision
            return "ok", keys.Put(put, timeout=ATTEMPT_TIMEOUT_S).mod_revision
        except grpc.RpcError as error:
            if error.code() is grpc.StatusCode.UNIMPLEMENTED:
                return "refused", 0  # by a node of the last release
            outcome, reason = self._examine(error)
            if outcome != "NOT_APPLIED":
                return "unknown", 0
            return "mismatch" if reason == "CONDITION_FAILED" else "refused", 0

    def _fetch(self, node: Node, kind: Kind, name: str) -> tuple[int, int]:
        """Return an object's value and revision."""
        channel, consistency = self._workload.fleet.channel_to(node), self._workload.consistency
        if kind == "get":
            get = key_value_pb2.GetRequest(key=name, consistency=consistency)
            found = key_value_pb2_grpc.KeyValueServiceStub(channel).Get(get, timeout=ATTEMPT_TIMEOUT_S)
            return int(found.key_value.value), found.key_value.mod_revision
        if kind == "list":
            listing = key_value_pb2.ListRequest(prefix=f"{name}/", consistency=consistency)
            listed = key_value_pb2_grpc.KeyValueServiceStub(channel).List(listing, timeout=ATTEMPT_TIMEOUT_S)
            pair = [one for part in listed for one in part.key_values]
            if not pair:
                return 0, 0
            is_whole = len(pair) == 2 and pair[0].value == pair[1].value
            return int(pair[0].value) if is_whole else TORN, pair[0].mod_revision
        latest = reading_pb2.GetLatestRequest(sensor=name, metric=METRIC, consistency=consistency)
        parts = reading_pb2_grpc.ReadingServiceStub(channel).GetLatest(latest, timeout=ATTEMPT_TIMEOUT_S)
        (value,) = [value for part in parts for one in part.readings for value in one.value] or [0]
        return int(value), 0

    def _examine(self, error: grpc.RpcError) -> tuple[str, str]:
        """Return the outcome and the reason of an error, and note whether it came from the node."""
        outcome, reason = verdict_of(error)
        assert reason not in DEFECTS, error
        self._is_answered = bool(reason)
        return outcome, reason
