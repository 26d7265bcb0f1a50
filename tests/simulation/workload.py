"""Clients: they write unique content, retry through other nodes, and read. They check nothing themselves.

Invariant: a write whose outcome may be unknown is sent again only with a producer and sequence. Clients get answers
at once, which is the strictest case for the checkers.
"""

from __future__ import annotations

import random
from collections import deque
from collections.abc import Callable, Sequence
from functools import partial

from msgspec import Struct

from appliance import features
from appliance.errors import ConditionFailed, NotApplied, Overloaded
from appliance.replication.writes.outcome import Outcome
from appliance.state import OperationResult
from appliance.state.operations import delete_key, delete_series, put_key
from raftberry.internal.v1 import command_pb2
from tests.simulation.checkers.descriptions import draw_description
from tests.simulation.failure import CheckFailed
from tests.simulation.history import Attempted, History, RegisterRead, RegisterWrite
from tests.simulation.node import Machine, Process
from tests.simulation.schedule import MILLISECOND_NS, SECOND_NS, Schedule
from tests.simulation.writes import NAMES, Write, draw_write

REGISTERS = ("r0", "r1")
KEYS = ("k0", "k1", "k2", "k3")
WEIGHTS = {"write": 50, "put": 30, "conditional": 10, "ttl": 4, "delete": 6, "forget": 2}
DESCRIBE_WEIGHT = 20
"""How often each kind of change is drawn."""

REPEATED_MAX = 6
"""The number of acknowledged writes that a client sends again when the feature level has risen."""

ATTEMPTS_MAX = 4
LATE_NS_MAX = 100 * MILLISECOND_NS
OPEN_MIN = 6
"""The number of operations that may be open when a client begins more: some wait for seconds on an isolated node."""

Sent = command_pb2.Operation | Write

Answer = Callable[[Outcome | None], None]
"""The callback for an answer: an outcome, an immediate refusal, or None if there is no answer and never will be."""


class _Request(Struct, eq=False):
    """A request that waits for its answer. If its process dies, there is none."""

    process: Process
    then: Answer
    is_over: bool = False
    deadline_ns: int = 0
    """The deadline on the process's clock, set when the process receives the request."""


class Client:
    def __init__(
        self,
        number: int,
        machines: Sequence[Machine],
        history: History,
        schedule: Schedule,
        rng: random.Random,
        *,
        think_ns_max: int,
        burst_max: int = 1,
        describes: bool = False,
    ) -> None:
        """Create a client that begins up to `burst_max` operations at once. Earlier ones may still be open."""
        self.number = number
        self._machines = machines
        self._history = history
        self._schedule = schedule
        self._rng = rng
        self._think_ns_max = think_ns_max
        self._burst_max = burst_max
        self._describes = describes
        self._open_count = 0
        self._sequence = 0
        self._count = 0
        self._revisions: dict[str, int] = {}
        self._waiting: list[_Request] = []
        self._retry_count = 0
        """The writes that wait for their next attempt. The history does not have them yet."""

        self._level = features.FIRST
        self._repeatable: deque[Write] = deque(maxlen=REPEATED_MAX)
        self.is_stopped = False

    def start(self) -> None:
        self._schedule.after(self._rng.randint(0, self._think_ns_max), self._next)

    def process_died(self, process: Process) -> None:
        """End all requests to a process that died. Their outcome is unknown."""
        for request in self._waiting:
            if request.process is process:
                delay_ns = self._rng.randint(1, 20) * MILLISECOND_NS
                self._schedule.after(delay_ns, partial(self._answer, request, None))

    @property
    def is_busy(self) -> bool:
        return bool(self._waiting or self._retry_count)

    # one burst after the other ---------------------------------------------------------------------------

    def _next(self) -> None:
        if self.is_stopped:
            return
        if self._open_count <= OPEN_MIN + self._burst_max:
            self._begin_burst()
        self._schedule.after(self._rng.randint(0, self._think_ns_max), self._next)

    def _note_level(self) -> None:
        """Learn the feature level from a node. If it has risen, repeat the last writes, as after a lost answer."""
        process = self._rng.choice(self._machines).process
        if process is None or process.core.state.feature_level <= self._level:
            return
        self._level = process.core.state.feature_level
        while self._repeatable:
            self._ask(process, partial(self._submit, process, self._repeatable.pop()), lambda _: None)

    def _begin_burst(self) -> None:
        self._note_level()
        if self._rng.random() < 0.25:
            self._open_count += 1
            self.read()
            return
        count = self._rng.randint(1, self._burst_max)
        self._open_count += count
        for _ in range(count):
            self._write()

    def _rest(self) -> None:
        """Handle the end of one operation."""
        self._open_count -= 1

    def _new(self, kind: str) -> Attempted:
        self._count += 1
        identity = self.number * 1_000_000 + self._count
        self._history.counts[kind] += 1
        return Attempted(identity, kind, self._history.latest_index, self._schedule.now_ns)

    # reads -----------------------------------------------------------------------------------------------

    def read(self) -> None:
        key = self._rng.choice(REGISTERS + KEYS)
        process = self._rng.choice(self._machines).process
        if process is None:
            self._rest()
            return
        if self._rng.random() < 0.25:
            process.call(partial(self._read_here, process, key))
            self._rest()
            return
        after_index = self._history.latest_index
        begun_ns = self._schedule.now_ns

        def submit(deadline_ns: int, request: _Request) -> None:
            def done(error: NotApplied | None) -> None:
                if error is None and not request.is_over:
                    self._observe(process, key, after_index, begun_ns)
                self._answer(request, error)

            process.core.read_barrier(deadline_ns, done)

        self._ask(process, submit, lambda _: self._rest())

    def _read_here(self, process: Process, key: str) -> None:
        """Read locally. The result may be old, but never older than that of the last local read there."""
        if not process.core.out_of_service_reason:
            state = process.core.state
            record = state.key(key)
            value, revision = (record.value, record.mod_revision) if record is not None else (None, 0)
            life = (process.station, process.incarnation)
            self._history.was_read_here(life, key, value, revision, state.position.index)

    def _observe(self, process: Process, key: str, after_index: int, begun_ns: int) -> None:
        state = process.core.state
        record = state.key(key)
        value, revision = (record.value, record.mod_revision) if record is not None else (None, 0)
        self._history.was_read(key, value, revision, state.position.index, after_index)
        self._revisions[key] = revision
        if key in REGISTERS:
            identity = int(value.split(b" ")[0]) if value is not None else 0
            self._history.reads.append(RegisterRead(key, identity, begun_ns, self._schedule.now_ns))

    # writes ----------------------------------------------------------------------------------------------

    def _write(self) -> None:
        weights = WEIGHTS
        if self._describes:
            weights = WEIGHTS | {"describe": DESCRIBE_WEIGHT}
        self.write(self._rng.choices(list(weights), list(weights.values()))[0])

    def write(self, kind: str) -> int:
        """Begin a change of this kind, and return its identity in the history."""
        attempted = self._new(kind)
        is_once = kind in ("delete", "forget", "describe") or self._rng.random() < 0.5
        operation, key = self._operation(kind, attempted.identity)
        if is_once:
            self._sequence += 1
            operation.producer_id = f"client-{self.number}"
            operation.sequence = self._sequence
            by_sequence = self._history.reference.by_sequence
            by_sequence[operation.producer_id, operation.sequence] = attempted.identity
        self._attempt(attempted, operation, key, ATTEMPTS_MAX)
        return attempted.identity

    def _operation(self, kind: str, identity: int) -> tuple[Sent, str]:
        rng = self._rng
        if kind == "write":
            write = draw_write(rng, identity, self._schedule.now_ns)
            self._history.reference.meant[identity] = write.readings
            return write, ""
        if kind == "forget":
            return delete_series(*rng.choice(NAMES)), ""
        if kind == "describe":
            return draw_description(rng, identity), ""
        padding = b"." * rng.randint(0, 60)
        value = b"%d %s" % (identity, padding)
        if kind == "put":
            key = rng.choice(REGISTERS + KEYS)
            return put_key(key, value), key
        key = rng.choice(KEYS)
        if kind == "ttl":
            return put_key(key, value, ttl_seconds=rng.randint(1, 4)), key
        condition = self._revisions.get(key, 0) if rng.random() < 0.8 else None
        # No draw decides this, so that the seeds which tests name keep their faults.
        if kind == "conditional" and identity % 2:
            return _transaction(key, value, condition), key
        if kind == "conditional":
            return put_key(key, value, if_mod_revision=condition), key
        return delete_key(key, if_mod_revision=condition), key

    def _attempt(self, attempted: Attempted, operation: Sent, key: str, attempts: int) -> None:
        process = self._rng.choice(self._machines).process

        def answered(answer: Outcome | None) -> None:
            self._judge(attempted, operation, key, attempts - 1, answer)

        if process is None:
            answered(NotApplied("connection refused"))
            return

        self._ask(process, partial(self._submit, process, operation), answered)

    def _retry(self, attempted: Attempted, operation: Sent, key: str, attempts: int) -> None:
        self._retry_count -= 1
        self._attempt(attempted, operation, key, attempts)

    def _submit(self, process: Process, sent: Sent, deadline_ns: int, request: _Request) -> None:
        operation = sent.submission(process) if isinstance(sent, Write) else sent
        process.core.submit(operation, deadline_ns, partial(self._answer, request))

    def _judge(
        self,
        attempted: Attempted,
        operation: Sent,
        key: str,
        attempts: int,
        answer: Outcome | None,
    ) -> None:
        if isinstance(answer, OperationResult):
            self._acknowledged(attempted, key, answer)
            if isinstance(operation, Write) and operation.sequence:
                self._repeatable.append(operation)
            self._rest()
            return
        is_void = isinstance(answer, NotApplied)
        if isinstance(answer, Overloaded):
            self._history.counts["overloaded"] += 1
        attempted.is_in_doubt |= not is_void
        is_over = isinstance(answer, ConditionFailed) or self.is_stopped or attempts == 0
        if not is_over and (is_void or operation.sequence):
            self._history.counts["retried"] += 1
            self._retry_count += 1
            self._schedule.after(
                self._rng.randint(1, 200) * MILLISECOND_NS,
                partial(self._retry, attempted, operation, key, attempts),
            )
            return
        if attempted.is_in_doubt:
            self._history.was_lost(attempted)
            self._note_register(attempted, key, None)
        else:
            self._history.was_not_applied(attempted)
        self._rest()

    def _acknowledged(self, attempted: Attempted, key: str, result: OperationResult) -> None:
        self._history.was_applied(attempted, result.index, is_duplicate=result.is_duplicate)
        if result.mod_revision:
            self._revisions[key] = result.mod_revision
        self._note_register(attempted, key, self._schedule.now_ns)

    def _note_register(self, attempted: Attempted, key: str, ended_ns: int | None) -> None:
        if key in REGISTERS:
            write = RegisterWrite(key, attempted.identity, attempted.begun_ns, ended_ns)
            self._history.writes.append(write)

    # one request -----------------------------------------------------------------------------------------

    def _ask(self, process: Process, submit: Callable[[int, _Request], None], then: Answer) -> None:
        """Send a request; then is called once, with the answer or when the client gave up waiting."""
        patience_ns = self._rng.choice((300, 500, 1_000, 3_000, 8_000)) * MILLISECOND_NS
        request = _Request(process, then)

        def send() -> None:
            deadline_ns = request.deadline_ns = process.core.clock.monotonic_ns() + patience_ns
            try:
                submit(deadline_ns, request)
            except NotApplied as error:
                self._answer(request, error)

        self._waiting.append(request)
        self._schedule.after(patience_ns + SECOND_NS, partial(self._give_up, request))
        process.call(send)

    def _give_up(self, request: _Request) -> None:
        """Give up a request whose deadline has passed. Only a process that was paused may be so late (H10)."""
        process = request.process
        if not request.is_over and process.is_alive and not process.was_paused_within(2 * SECOND_NS):
            late_ns = process.core.clock.monotonic_ns() - request.deadline_ns
            if request.deadline_ns and late_ns > LATE_NS_MAX:
                raise CheckFailed("answered_in_time", f"{process.machine.name} is {late_ns:,} ns late")
        self._answer(request, None)

    def _answer(self, request: _Request, outcome: Outcome | None) -> None:
        if not request.is_over:
            request.is_over = True
            self._waiting.remove(request)
            self._schedule.after(0, lambda: request.then(outcome))


def _transaction(key: str, value: bytes, condition: int | None) -> command_pb2.Operation:
    """Return a transaction that puts a key and the next one, and deletes the one after that."""
    second, third = (KEYS[(KEYS.index(key) + step) % len(KEYS)] for step in (1, 2))
    operation = command_pb2.Operation(caller="token:simulated")
    if condition is not None:
        operation.transact.conditions.add(key=key, revision=condition)
    operation.transact.puts.add(key=key, value=value)
    operation.transact.puts.add(key=second, value=value)
    operation.transact.deletes.append(third)
    return operation
