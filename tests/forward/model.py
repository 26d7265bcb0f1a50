"""The real forwarder and the real state machine, with a model of a receiver, on a clock that only waits move."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import suppress
from typing import Any

from appliance import errors
from appliance.forward.delivery import Outcome, deliver
from appliance.forward.forwarding import Forwarding, Options
from appliance.forward.lines import Dialect, LineFormat
from appliance.forward.position import Position
from appliance.forward.receiver import Failure, NotTaken, Refused
from appliance.forward.reporting import Reporter
from appliance.forward.source import Selection, Source
from appliance.forwarding import Cause, ForwardStatus
from appliance.rpc.methods import ADD_MARKS, LIST_MARKS
from appliance.state.forward.listing import add_marks, confirm_marks, list_marks
from appliance.state.forward.table import id_of_name
from appliance.state.operations import write_readings
from appliance.state.retention.policies import drop_readings
from appliance.times.nanoseconds import TIME_MAX, TIME_MIN
from appliance.tsdb.query.spec import QuerySpec
from raftberry.v1 import reading_pb2
from raftberry.v1.forward_marks_pb2 import ConfirmMarksResponse, ForwardPosition
from tests.state.fakes import Cluster, columns

SECOND = 10**9
BEGIN_NS = 1_700_000_000 * SECOND
FLUSH_S = 9.0
"""A receiver that does not sync first has written a line after this long."""

BIG = ForwardPosition(name="big", sensor="*", metric="*")


class Killed(BaseException):
    """The process ends here."""


class StateCalls(Source):
    """Answers a forwarder from a state machine. It stands in for `Source` and for the connection of `Position`."""

    def __init__(self, node: Callable[[], Any], commit: Callable[[Any], None]) -> None:
        """node: returns a state and its store. commit: takes an operation."""
        self._node = node
        self._commit = commit
        self.selection = Selection()
        self.fault: Callable[[], None] = lambda: None
        self.query_count = self.commit_count = self.size_bytes = 0

    def call(self, method, request):
        self.fault()
        operation = (
            add_marks(request) if method is ADD_MARKS else confirm_marks(self._node()[0].marks, request)
        )
        self.commit_count += 1
        self.size_bytes = operation.ByteSize()
        self._commit(operation)
        self.fault()
        return ConfirmMarksResponse(size_bytes=self.size_bytes)

    def stream(self, method, request):
        assert method is LIST_MARKS
        state, _ = self._node()
        for response in list_marks(state.marks, request, state.position.index):
            self.fault()
            yield response

    def stored(self, sensor="*", metric="*", first=TIME_MIN, last=TIME_MAX):
        state, store = self._node()
        spec = QuerySpec(sensor, metric, include_text=True).raw()
        found = {}
        for chunk in state.prepare_query(spec, store.snapshot()).run():
            inside = (chunk.times >= first) & (chunk.times <= last)
            pairs = zip(chunk.times[inside].tolist(), chunk.values[inside].tolist(), strict=True)
            found.setdefault((chunk.sensor, chunk.metric, chunk.is_text), {}).update(pairs)
        return found

    def read(self, sensor, metric, first, last, *, with_text):
        self.query_count += 1
        for key, values in self.stored(sensor, metric, first, last).items():
            pairs = list(values.items())
            for start in range(0, len(pairs), 70):
                self.fault()
                yield _message(key, dict(pairs[start : start + 70]))

    def count(self, key, first, last):
        self.fault()
        return len(self.stored(*key[:2], first, last).get(key, ()))

    def window_counts(self, sensor, metric, width, first, last):
        self.fault()
        windows = self._node()[0].retention.policies.zones.windows_of(width)
        times = self.stored(sensor, metric, first, last).get((sensor, metric, False), ())
        return Counter(map(windows.begin_of, times))

    def newest(self, key, last=TIME_MAX):
        self.fault()
        pairs = list(self.stored(*key[:2], TIME_MIN, last).get(key, {}).items())
        return [_message(key, dict([pair])) for pair in pairs[-1:]]


def _message(key, values):
    kind = {str: "text_value", int: "int_value", float: "value"}[type(next(iter(values.values())))]
    return reading_pb2.Readings(
        sensor=key[0], metric=key[1], time_unix_nano=values, **{kind: values.values()}
    )


class ModelReceiver:
    """Stands in for `ReceiverConnection`. Unless it syncs first, a crash loses its last lines."""

    def __init__(self, now_s: Callable[[], float], *, syncs_first: bool) -> None:
        self._now_s = now_s
        self.syncs_first = syncs_first
        self.break_count = self.request_count = 0
        self.is_down = False
        self.refuses: Callable[[str], bool] = lambda line: False
        self.lines_per_s = 1e6
        self.cut_every_s = None
        self.taken = []
        self._is_cut = False
        self.busy_s = 0.0

    def cut(self):
        self._is_cut = True

    def crash(self) -> None:
        self.cut()
        if not self.syncs_first:
            self.taken = [(at_s, line) for at_s, line in self.taken if at_s + FLUSH_S <= self._now_s()]

    def probe(self):
        with suppress(Refused):
            self.post(b"")

    def post(self, content):
        lines = content.decode().splitlines()
        self.request_count += 1
        now_s = self._now_s()
        began_s = now_s + self.busy_s
        self.busy_s += 0.01 + len(lines) / self.lines_per_s
        every_s = self.cut_every_s
        is_cut_now = every_s and began_s // every_s != (now_s + self.busy_s) // every_s
        if is_cut_now:
            self.busy_s = (began_s // every_s + 1) * every_s - now_s
        self.break_count += self._is_cut or self.is_down or bool(is_cut_now)
        self._is_cut = False
        if self.is_down or is_cut_now:
            raise NotTaken(Failure(Cause.NO_CONNECTION))
        if any(map(self.refuses, lines)):
            raise Refused(Failure(Cause.REFUSES_LINES, 400), "wrong type")
        self.taken += [(now_s, line) for line in lines]

    def repeated_count(self) -> int:
        return len(self.taken) - len(Counter(line for _, line in self.taken))

    def series(self) -> dict[tuple[str, str, bool], dict[int, float | str]]:
        found: dict[tuple[str, str, bool], dict[int, float | str]] = {}
        for _, line in self.taken:
            name, field, time = line.split(" ")
            metric, sensor = name.split(",sensor=")
            kind, _, value = field.partition("=")
            is_text = kind == "text"
            found.setdefault((sensor, metric, is_text), {})[int(time)] = (
                value[1:-1] if is_text else float(value)
            )
        return found


class ModelProcess:
    """At most one forwarder between a state and a receiver."""

    def __init__(
        self,
        calls: StateCalls,
        now_s: Callable[[], float],
        *,
        syncs_first: bool,
        asked: ForwardPosition = BIG,
    ) -> None:
        self.calls = calls
        self._now_s = now_s
        self._asked = asked
        self.receiver = ModelReceiver(now_s, syncs_first=syncs_first)
        self.said: list[str] = []
        self.forwarding: Forwarding | None = None
        self._answer: tuple[Future[Outcome], Outcome] | None = None

    def time_ns(self):
        return BEGIN_NS + int(self._now_s() * SECOND)

    def start(self, **options: Any) -> None:
        self.kill()
        position = Position(self.calls, self._asked, self._now_s())
        try:
            if (start_ns := options.get("start_ns")) is not None:
                position.add_marks(start_ns, is_new=False)
            listing = position.list()
        except errors.NotFound:
            position.add_marks(None, is_new=True)
            listing = position.list()
        reporter = Reporter(
            "big", say=self.said.append, quotes_receiver=True, monotonic=self._now_s, time_ns=self.time_ns
        )
        reporter.continue_from(ForwardStatus.of(listing.head.confirmed.totals))
        line_format = LineFormat({}, lambda: Dialect.INFLUXDB)
        self.forwarding = Forwarding(
            self.calls,
            position,
            listing,
            self._deliver,
            line_format,
            reporter,
            Options(**options),
            monotonic=self._now_s,
        )

    def kill(self):
        self.forwarding = self._answer = None

    def step(self) -> float:
        """Let the forwarder work, and return the seconds for which it then waits."""
        if self._answer and self._answer[1].ended_s <= self._now_s():
            (done, outcome), self._answer = self._answer, None
            done.set_result(outcome)
        wait_s = self.forwarding.step()
        if self._answer:
            wait_s = min(wait_s, self._answer[1].ended_s - self._now_s())
        elif self.forwarding.is_done():
            forwarding = self.forwarding
            self.kill()
            forwarding.finish()
        return max(wait_s, 0.001)

    def _deliver(self, lines, samples):
        self.receiver.busy_s = 0.0
        outcome = deliver(self.receiver, lines, samples, lambda: self._now_s() + self.receiver.busy_s)
        self._answer = Future(), outcome
        return self._answer[0]


class World(ModelProcess):
    """A state machine, a receiver, and at most one process that forwards."""

    def __init__(self, *, syncs_first=True):
        self.now_s = 0.0
        self.node = Cluster()
        calls = StateCalls(lambda: (self.node.state, self.node.store), self._commit)
        super().__init__(calls, lambda: self.now_s, syncs_first=syncs_first)

    def _commit(self, operation):
        if error := self.node.result(operation).error:
            raise error

    def write(self, found):
        written = [columns(list(values), list(values.values()), *key[:2]) for key, values in found.items()]
        self.node.commit(write_readings(written))

    def drop(self, key, end_ns):
        self.node.commit(drop_readings([(*key[:2], end_ns)]))

    def times_of(self, key):
        return list(self.calls.stored(*key[:2])[key])

    def position(self):
        return self.node.state.marks.find(id_of_name(BIG.name))

    def first_marked(self, key):
        return self.position().first_marked(self.node.state.find_series(*key[:2]).row)

    def run(self, seconds):
        end_s = self.now_s + seconds
        while self.forwarding and self.now_s < end_s:
            self.now_s = min(self.now_s + self.step(), end_s)
        self.now_s = end_s

    def has_arrived(self):
        return self.receiver.series() == self.calls.stored()
