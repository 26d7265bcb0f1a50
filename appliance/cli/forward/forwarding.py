"""Forwards a cluster's readings: first the stored ones by time, then new ones from the log.

Invariant: the position moves only past readings that the receiver has taken, so each is sent at least once.

A receiver that may have restarted gets the readings of the last seconds again, because VictoriaMetrics has these in
memory only.
"""

from __future__ import annotations

import time
from collections import defaultdict, deque
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import Future
from dataclasses import dataclass
from typing import Final

from msgspec.structs import replace

from appliance import errors
from appliance.cli.forward.delivery import Delivery
from appliance.cli.forward.lines import LineFormat
from appliance.cli.forward.log_tail import LogTail
from appliance.cli.forward.position import HOUR_NS, Position, PositionStore
from appliance.client.connection import Connection
from appliance.client.methods import GET_STATUS, LIST_SERIES, QUERY
from appliance.state.roll_up_names import is_roll_up
from raftberry.v1 import cluster_pb2, reading_pb2

OVERLAP_NS: Final = 24 * HOUR_NS
"""Readings may be stored late. Those that are at most a day older than the last one sent are sent again."""

LINES_PER_REQUEST: Final = 10_000
SAVE_INTERVAL_S: Final = 10.0
TIMES_INTERVAL_S: Final = 3_600.0
TELL_INTERVAL_S: Final = 10.0
TAKE_TIMEOUT_S: Final = 1.0
SETTLED_AFTER_S: Final = 10.0
"""The time after which a receiver has written to its disk what it took."""

ENTRIES_PASSED_MAX: Final = 10_000
"""The number of entries without a matching reading after which the position is stored too. Storing it is an entry
itself."""


@dataclass(frozen=True, slots=True)
class Selection:
    """The series whose readings are sent."""

    sensor: str = "*"
    metric: str = "*"

    def has(self, metric: str) -> bool:
        """Return whether a matching series is sent. Roll-ups are sent only if the pattern names them."""
        return "@" in self.metric or not is_roll_up(metric)


class ReceiverRestarted(Exception):
    """The receiver was away. The last lines that it took may be lost."""


class Forwarding:
    """Sends readings from the stored position on."""

    def __init__(
        self,
        connection: Connection,
        open_tail: Callable[[reading_pb2.WatchRequest], LogTail],
        store: PositionStore,
        delivery: Delivery,
        line_format: LineFormat,
        selection: Selection,
        *,
        say: Callable[[str], None],
        check_duty: Callable[[], None],
    ) -> None:
        self._connection = connection
        self._open_tail = open_tail
        self._store = store
        self._delivery = delivery
        self._format = line_format
        self._selection = selection
        self._say = say
        self._check_duty = check_duty
        """Raises when this process shall not send any more."""

        stored, self._sent = store.load()
        self._stored = without_settled(stored) if stored else None
        self._are_times_due = True
        self._saved_s = self._times_saved_s = self._told_s = time.monotonic()
        self._lines: list[str] = []
        self._held: dict[tuple[str, str], int] = {}
        """The last time of each series in `_lines`."""

        self._under_way: tuple[Future[None], dict[tuple[str, str], int]] | None = None
        """The lines that the receiver works on while the next ones are read, and their last times."""

        self._break_count = delivery.break_count
        self._reached: deque[tuple[float, Position]] = deque()
        """Positions and when they were reached. The first is the newest that has settled."""

        if stored and stored.settled:
            self._reached.append((float("-inf"), stored.settled))

    def run(self, *, start_ns: int | None, until_now: bool) -> None:
        """Send readings for ever, or until everything is sent that is stored at the start.

        start_ns: sends everything again from this time on.
        """
        status = self._status()
        end = status.commit_index if until_now else None
        position = self._stored
        # A restored cluster has a new log, so the old position is not valid.
        if position is None or position.cluster_id != status.cluster_id or start_ns is not None:
            position = Position(status.cluster_id, status.applied_index, "", start_ns)
            self._reached.clear()
        while True:
            self._reach(position)
            try:
                if position.sensor is not None:
                    position = self._send_past(position, position.sensor)
                self._follow(position, end)
            except ReceiverRestarted:
                self._forget_lines()
                position = self._reached[0][1]
                self._reached.clear()
            except (errors.HistoryGone, errors.IndexNotReached):
                self._say("the log does not reach back to the last reading sent: going on by time")
                status = self._status()
                position = Position(status.cluster_id, status.applied_index, "")
            else:
                return

    def _status(self) -> cluster_pb2.GetStatusResponse:
        return self._connection.call(GET_STATUS, cluster_pb2.GetStatusRequest())

    def _send_past(self, position: Position, after: str) -> Position:
        """Send readings by time, one sensor after the other, and return the position from which the log goes on."""
        metrics = self._metrics_by_sensor()
        waiting = sorted(sensor for sensor in metrics if sensor > after)
        for number, sensor in enumerate(waiting, 1):
            self._check_duty()
            for metric, start_ns in self._spans(sensor, metrics[sensor], position.start_ns):
                self._send_span(sensor, metric, start_ns)
            self._tell(f"{self._delivery.line_count:,} readings sent; sensor {number:,} of {len(waiting):,}")
            if self._is_save_due():
                self._flush()
                reached = Position(position.cluster_id, position.after_index, sensor, position.start_ns)
                self._reach(reached)
                self._save(reached)
        self._flush()
        position = Position(position.cluster_id, position.after_index)
        self._reach(position)
        self._are_times_due = True
        self._save(position)
        self._say(
            f"all stored readings were sent, {self._delivery.line_count:,} in this run: following new ones"
        )
        return position

    def _metrics_by_sensor(self) -> dict[str, list[str]]:
        request = reading_pb2.ListSeriesRequest(sensor=self._selection.sensor, metric=self._selection.metric)
        metrics: dict[str, list[str]] = defaultdict(list)
        for response in self._connection.stream(LIST_SERIES, request):
            for one in response.series:
                if self._selection.has(one.metric):
                    metrics[one.sensor].append(one.metric)
        return metrics

    def _spans(
        self, sensor: str, metrics: Sequence[str], start_ns: int | None
    ) -> list[tuple[str, int | None]]:
        """Return the queries to make, each as a metric or the pattern, and a start time.

        A known series starts a day before its last sent reading. A new series is sent whole.
        """
        if start_ns is not None:
            return [(self._selection.metric, start_ns)]
        last_hours = {metric: self._sent.last_hour_ns(sensor, metric) for metric in metrics}
        known = [hour for hour in last_hours.values() if hour is not None]
        if not known:
            return [(self._selection.metric, None)]
        new: list[tuple[str, int | None]] = [
            (metric, None) for metric, hour in last_hours.items() if hour is None
        ]
        return [(self._selection.metric, min(known) - OVERLAP_NS), *new]

    def _send_span(self, sensor: str, metric: str, start_ns: int | None) -> None:
        request = reading_pb2.QueryRequest(sensor=sensor, metric=metric)
        if start_ns is not None:
            request.start_time_unix_nano = max(start_ns, -(1 << 63))
        for response in self._connection.stream(QUERY, request):
            self._add(response.readings)

    def _follow(self, position: Position, end: int | None) -> None:
        """Send what the log brings, up to the index `end` if there is one."""
        request = reading_pb2.WatchRequest(
            sensor=self._selection.sensor, metric=self._selection.metric, after_index=position.after_index
        )
        has_sent = False
        try:
            with self._open_tail(request) as tail:
                while end is None or position.after_index < end:
                    self._check_duty()
                    count = self._delivery.line_count
                    entries = tail.take(TAKE_TIMEOUT_S)
                    for entry in entries:
                        self._add(entry.readings)
                    self._flush()
                    has_sent = has_sent or self._delivery.line_count > count
                    if entries:
                        position = Position(position.cluster_id, entries[-1].last_index)
                        self._reach(position)
                    passed = position.after_index - (self._stored.after_index if self._stored else 0)
                    # Save only when needed, so that an idle cluster writes nothing.
                    if (has_sent and self._is_save_due()) or passed > ENTRIES_PASSED_MAX:
                        self._save(position)
                        has_sent = False
        except ReceiverRestarted:
            raise
        except BaseException:
            self._forget_lines()
            self._save(position)
            raise
        self._save(position)

    def _reach(self, position: Position) -> None:
        """Keep the position, and the newest one that has settled."""
        now_s = time.monotonic()
        self._reached.append((now_s, position))
        while len(self._reached) > 1 and self._reached[1][0] <= now_s - SETTLED_AFTER_S:
            self._reached.popleft()

    def _forget_lines(self) -> None:
        self._lines.clear()
        self._held.clear()

    def _add(self, found: Iterable[reading_pb2.Readings]) -> None:
        for readings in found:
            if not readings.time_unix_nano or not self._selection.has(readings.metric):
                continue
            name = readings.sensor, readings.metric
            last_time_ns = max(readings.time_unix_nano)
            self._held[name] = max(self._held.get(name, last_time_ns), last_time_ns)
            self._lines += self._format.lines(readings)
            if len(self._lines) >= LINES_PER_REQUEST:
                self._send_lines()

    def _flush(self) -> None:
        """Wait until all lines were taken. Raise ReceiverRestarted if the receiver was away meanwhile."""
        if self._held:
            self._send_lines()
        self._wait_for_receiver()

    def _send_lines(self) -> None:
        """Begin to send the lines, once those before them were taken."""
        self._wait_for_receiver()
        starts = range(0, len(self._lines), LINES_PER_REQUEST)
        requests = [self._lines[first : first + LINES_PER_REQUEST] for first in starts]
        self._under_way = self._delivery.begin(requests), dict(self._held)
        self._forget_lines()

    def _wait_for_receiver(self) -> None:
        if self._under_way is not None:
            done, last_times = self._under_way
            self._under_way = None
            done.result()
            for (sensor, metric), last_time_ns in last_times.items():
                self._sent.add(sensor, metric, last_time_ns)
        if self._delivery.break_count != self._break_count:
            self._break_count = self._delivery.break_count
            raise ReceiverRestarted

    def _is_save_due(self) -> bool:
        return time.monotonic() >= self._saved_s + SAVE_INTERVAL_S

    def _save(self, position: Position) -> None:
        """Store the position, and once an hour the last times of all series."""
        if position == self._stored:
            return
        now_s = time.monotonic()
        if self._sent.is_changed and (self._are_times_due or now_s >= self._times_saved_s + TIMES_INTERVAL_S):
            self._store.save_times(self._sent)
            self._are_times_due = False
            self._times_saved_s = now_s
        settled = self._reached[0][1]
        self._store.save(replace(position, settled=None if settled == position else settled))
        self._stored = position
        self._saved_s = now_s

    def _tell(self, text: str) -> None:
        now_s = time.monotonic()
        if now_s >= self._told_s + TELL_INTERVAL_S:
            self._told_s = now_s
            self._say(text)


def without_settled(position: Position) -> Position:
    """Return the position without its `settled` part, for comparisons."""
    return replace(position, settled=None)
