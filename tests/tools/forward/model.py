"""The real forwarder between a cluster and a receiver that are models, on a clock that only its waits move."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from concurrent.futures import Future
from fnmatch import fnmatchcase

from appliance import errors
from appliance.forwarding import Cause
from appliance.times.nanoseconds import TIME_MAX, TIME_MIN
from appliance.tools.forward.backlog import Span
from appliance.tools.forward.delivery import deliver
from appliance.tools.forward.forwarding import Forwarding, Options
from appliance.tools.forward.lines import Dialect, LineFormat
from appliance.tools.forward.log_tail import Entry
from appliance.tools.forward.position import PositionStore
from appliance.tools.forward.receiver import Failure, NotTaken, Refused
from appliance.tools.forward.reporting import Reporter
from appliance.tools.forward.source import Listing, Selection
from raftberry.v1 import reading_pb2

SECOND = 10**9
BEGIN_NS = 1_700_000_000 * SECOND
FLUSH_S = 9.0
"""A receiver that does not sync first has written a line after this long."""


class Killed(BaseException):
    """The process ends here."""


def message(key, values):
    return reading_pb2.Readings(sensor=key[0], metric=key[1], time_unix_nano=values, value=values.values())


class ModelCluster:
    """Readings, keys and a log. It stands in for `Source` and `Keys`. `fault` runs before and after each change."""

    selection = Selection()

    def __init__(self):
        self.cluster_id = "c1"
        self.series = {}
        self.written = Counter()
        """As in a real listing, a series counts all that was ever written to it, until it is empty."""

        self.keys = {}
        self.log = []
        self.trimmed = 0
        self.fault: Callable[[], None] = lambda: None
        self.is_full = False
        self.query_count = self.commit_count = self.key_bytes = 0

    def write(self, found):
        for key, values in found.items():
            self.series.setdefault(key, {}).update(values)
            self.written[key] += len(values)
        self.log.append([message(key, values) for key, values in found.items()])

    def drop(self, key, end_ns):
        self.series[key] = {time: value for time, value in self.series[key].items() if time >= end_ns}
        if not self.series[key]:
            del self.written[key]
        self.log.append([])

    def listing(self):
        self.fault()
        spans = {key: self._span_of(key) for key in self.series if self.series[key] and "@" not in key[1]}
        return Listing(self.cluster_id, len(self.log), spans)

    def roll_ups(self):
        return {key: self._span_of(key) for key in self.series if self.series[key] and "@" in key[1]}

    def stored_span(self, key):
        self.query_count += 1
        return self._span_of(key)

    def _span_of(self, key):
        times = self.series.get(key)
        return Span(min(times), max(times), self.written[key]) if times else None

    def read(self, sensor, metric, first, last, *, with_text):
        self.query_count += 1
        keys = sorted(
            key for key in self.series if fnmatchcase(key[0], sensor) and fnmatchcase(key[1], metric)
        )
        for key, pairs in [(key, self._between(key, first, last)) for key in keys]:
            for start in range(0, len(pairs), 70):
                self.fault()
                yield message(key, dict(pairs[start : start + 70]))

    def count(self, key, first, last):
        self.fault()
        self.query_count += 1
        return len(self._between(key, first, last))

    def newest(self, key, last=TIME_MAX):
        self.fault()
        self.query_count += 1
        return [message(key, dict([pair])) for pair in self._between(key, TIME_MIN, last)[-1:]]

    def _between(self, key, first, last):
        return sorted(pair for pair in self.series.get(key, {}).items() if first <= pair[0] <= last)

    def get(self, key):
        return self.keys.get(key)

    def list(self, prefix):
        return {key: value for key, (value, _) in self.keys.items() if key.startswith(prefix)}

    def put(self, key, value, if_mod_revision=None):
        self.fault()
        if self.is_full:
            raise errors.OutOfSpace("the store is full")
        if if_mod_revision not in (None, self.keys.get(key, (b"", 0))[1]):
            raise errors.ConditionFailed(key)
        self.keys[key] = value, len(self.log) + 1
        self.key_bytes += len(value)
        self._commit()
        return self.keys[key][1]

    def delete(self, key):
        self.fault()
        self.keys.pop(key, None)
        self._commit()

    def _commit(self):
        self.log.append([])
        self.commit_count += 1
        self.fault()


class ModelReceiver:
    """Stands in for `ReceiverConnection`. Unless it syncs first, a crash loses its last lines."""

    def __init__(self, world, *, syncs_first):
        self._world = world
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

    def crash(self):
        self.cut()
        if not self.syncs_first:
            self.taken = [(at_s, line) for at_s, line in self.taken if at_s + FLUSH_S <= self._world.now_s]

    def post(self, content):
        lines = content.decode().splitlines()
        self.request_count += 1
        began_s = self._world.now_s + self.busy_s
        self.busy_s += 0.01 + len(lines) / self.lines_per_s
        every_s = self.cut_every_s
        is_cut_now = every_s and began_s // every_s != (self._world.now_s + self.busy_s) // every_s
        if is_cut_now:
            self.busy_s = (began_s // every_s + 1) * every_s - self._world.now_s
        self.break_count += self._is_cut or self.is_down or bool(is_cut_now)
        self._is_cut = False
        if self.is_down or is_cut_now:
            raise NotTaken(Failure(Cause.NO_CONNECTION))
        if any(map(self.refuses, lines)):
            raise Refused(Failure(Cause.REFUSES_LINES, 400), "wrong type")
        self.taken += [(self._world.now_s, line) for line in lines]

    def repeated_count(self):
        return len(self.taken) - len(Counter(line for _, line in self.taken))

    def series(self):
        found = {}
        for _, line in self.taken:
            name, value, time = line.split(" ")
            metric, sensor = name.split(",sensor=")
            found.setdefault((sensor, metric, False), {})[int(time)] = float(value.removeprefix("value="))
        return found


class World:
    """A cluster, a receiver, and at most one process that forwards. It stands in for `LogTail`."""

    def __init__(self, *, syncs_first=True):
        self.now_s = 0.0
        self.cluster = ModelCluster()
        self.receiver = ModelReceiver(self, syncs_first=syncs_first)
        self.said = []
        self.forwarding = None
        self._index = 0
        self._answer = None

    def time_ns(self):
        return BEGIN_NS + int(self.now_s * SECOND)

    def start(self, **options):
        self.kill()
        clocks = {"monotonic": lambda: self.now_s, "time_ns": self.time_ns}
        self.forwarding = Forwarding(
            self.cluster,
            self._open_tail,
            PositionStore(self.cluster, "big", "home", say=self.said.append),
            self._deliver,
            LineFormat({}, lambda: Dialect.INFLUXDB),
            Reporter("big", say=self.said.append, quotes_receiver=True, **clocks),
            Options(**options),
            check_stop=lambda: None,
            **clocks,
        )

    def kill(self):
        self.forwarding = self._answer = None

    def run(self, seconds):
        end_s = self.now_s + seconds
        while self.forwarding and self.now_s < end_s:
            self.forwarding.step()
            if self.forwarding.is_done():
                forwarding = self.forwarding
                self.kill()
                forwarding.finish()
        self.now_s = max(self.now_s, end_s)

    def stored(self):
        return PositionStore(self.cluster, "big", "home", say=self.said.append).load()

    def has_arrived(self):
        return self.receiver.series() == {
            key: values for key, values in self.cluster.series.items() if values
        }

    def _deliver(self, lines, witnesses):
        self.receiver.busy_s = 0.0
        self._answer = (
            Future(),
            deliver(self.receiver, lines, witnesses, lambda: self.now_s + self.receiver.busy_s),
        )
        return self._answer[0]

    def _open_tail(self, index):
        self._index = index
        return self

    def take(self, timeout_s):
        log = self.cluster.log
        if self._index < self.cluster.trimmed:
            raise errors.HistoryGone("the log was trimmed", self.cluster.trimmed)
        indexes = range(self._index + 1, min(self._index + 8, len(log)) + 1)
        self._index += len(indexes)
        wait_s = 0.0 if indexes else timeout_s
        if self._answer:
            wait_s = min(wait_s, self._answer[1].ended_s - self.now_s)
        self.now_s += max(wait_s, 0.001)
        if self._answer and self._answer[1].ended_s <= self.now_s:
            (done, outcome), self._answer = self._answer, None
            done.set_result(outcome)
        return [Entry(index, log[index - 1]) for index in indexes]

    def wake(self): ...

    def close(self): ...
