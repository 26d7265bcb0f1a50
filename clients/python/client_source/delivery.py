"""Sends the backlog batch by batch, retries, and takes refused readings out."""

from __future__ import annotations

import enum
import math
import random
import threading
import time
from collections import deque

from client_source.backlog import Backlog
from client_source.columns import Column, Key
from client_source.limits import BATCH_BYTES, COLUMN_BYTES, RETRY_DELAY_MAX_S, RETRY_DELAY_S
from client_source.reports import Reports, counted
from client_source.spool import SpoolState
from client_source.spool_directory import AnySpool, is_default_spool
from client_source.transport import (
    Forbidden,
    Refused,
    SeriesRefused,
    TokenRejected,
    Transport,
    Unreachable,
    Unsendable,
)

REQUEST_BYTES_MIN = 128 << 10
"""The nodes replicate a request as a whole, and other sensors wait behind it: for half a second at 5 Mbit/s."""

REQUEST_S = 0.5
"""How long a larger request may take, beyond the time of a probe."""

FAST_BYTES_PER_S = 1_250_000
"""Below 10 Mbit/s, requests stay small. A link's buffers let a single one seem up to twice as fast as it is."""

OVERDUE_S = 2 * REQUEST_S
"""When a request counts as trouble. A node without a majority holds it for much longer, in case one returns."""


PROBE_BYTES = REQUEST_BYTES_MIN // 4
"""A node commits what it can pack into 4 KiB with one flush, and more with two. A probe should need as many as bulk."""

PROBES = 3
"""The small requests by which a slow disk is told from a slow link. The quickest counts, because flushes vary."""

REQUESTS_PER_PROBE = 16
"""After so many slow requests, the oldest probe is replaced. An SD card slows down when its cache is full."""


class RequestSize:
    """Lets requests grow beyond REQUEST_BYTES_MIN while their size adds little to the time of a confirmation.

    A slow disk delays a small request as much as a large one, and a slow link does not. So probes are small.
    """

    def __init__(self) -> None:
        self._proven_bytes = 0.0
        self._noted_s = -math.inf
        self._probes_s: deque[float] = deque(maxlen=PROBES)
        self._slow_count = 0
        """The slow requests since the last probe."""

    def limit(self, now_s: float) -> int:
        return int(max(REQUEST_BYTES_MIN, self._proven_bytes if self._is_recent(now_s) else 0))

    def wants_probe(self, now_s: float) -> bool:
        """Return whether a long backlog should go on with a request of PROBE_BYTES."""
        is_due = len(self._probes_s) < PROBES or self._slow_count >= REQUESTS_PER_PROBE
        return is_due and self._is_recent(now_s) and not self._proven_bytes

    def note(self, size_bytes: int, began_s: float, ended_s: float, *, is_probe: bool = False) -> None:
        """Learn from a confirmed request. Unless it is a probe, a small and quick one tells nothing about the link."""
        took_s = ended_s - began_s
        if not self._is_recent(began_s):
            self._probes_s.clear()
        if is_probe:
            self._probes_s.append(took_s)
            self._slow_count, self._noted_s = 0, ended_s
        elif took_s > REQUEST_S or 2 * size_bytes >= self.limit(began_s):
            # A probe that takes longer than REQUEST_S is more likely to have waited for others on a full link.
            is_probed = len(self._probes_s) == PROBES
            probe_bytes, probe_s = (PROBE_BYTES, min(REQUEST_S, *self._probes_s)) if is_probed else (0, 0.0)
            rate = (size_bytes - probe_bytes) / max(took_s - probe_s, 1e-6)
            is_fast = rate >= FAST_BYTES_PER_S
            if self._proven_bytes and not is_fast:
                # The probes may have waited for other senders, and would let the requests grow again.
                self._probes_s.clear()
            self._proven_bytes = min(rate * REQUEST_S, 2 * size_bytes, BATCH_BYTES) if is_fast else 0.0
            self._slow_count += not is_fast
            self._noted_s = ended_s

    def _is_recent(self, now_s: float) -> bool:
        # After a pause, the link may be another one.
        return now_s - self._noted_s < RETRY_DELAY_MAX_S


class DeliveryState(enum.Enum):
    RUNNING = enum.auto()
    FINISHING = enum.auto()
    """It stops once nothing waits, or its time is up."""
    STOPPED = enum.auto()


class Delivery:
    """Sends a backlog, oldest first. Only one request is in flight, so that a series keeps its order."""

    def __init__(self, backlog: Backlog, transport: Transport, reports: Reports) -> None:
        self.state = DeliveryState.RUNNING
        self.failure: Exception | None = None
        """Why the last request got no answer."""

        self.is_held = is_default_spool(backlog.spool)
        """True until a write or a flush. A client that only reads leaves the default spool to one that may write."""

        self._backlog = backlog
        self._transport = transport
        self._reports = reports
        self._size = RequestSize()
        self._is_bulk = False
        """Whether the program has written more than a request holds without an outage, and readings wait since."""

        self._is_probing = False
        self._flush_until = 0
        self._give_up_s = math.inf
        self._sent_s = math.inf
        self._failed_s = -math.inf
        self._still_forbidden: dict[Key, Forbidden] = {}
        """The series of an earlier program's refused readings that the cluster has refused again."""

    @property
    def is_overdue(self) -> bool:
        """Whether the request in flight should have been answered by now."""
        return time.monotonic() - self._sent_s >= OVERDUE_S

    @property
    def is_in_trouble(self) -> bool:
        return self.failure is not None or self.is_overdue

    def flush(self, timeout_s: float) -> bool:
        """Send now, and return whether all readings so far are stored or reported within `timeout_s`."""
        backlog = self._backlog
        with backlog.changed:
            self.is_held = False
            backlog.queue.seal()
            until = self._flush_until = backlog.completed + backlog.waiting
            backlog.changed.notify_all()

            def is_done() -> bool:
                return backlog.is_all_reported and (backlog.is_empty or backlog.has_completed(until))

            backlog.changed.wait_for(
                lambda: is_done() or self._is_given_up(), min(timeout_s, threading.TIMEOUT_MAX)
            )
            return is_done()

    def spool_late(self) -> None:
        """Keep the readings that have waited too long from a crash."""
        backlog, spool = self._backlog, self._backlog.spool
        with backlog.changed:
            if spool is None or spool.state is not SpoolState.WORKING or not backlog.is_late():
                return
            is_in_trouble = self.is_in_trouble
            if not self._choose_to_spool(spool, is_in_trouble=is_in_trouble):
                return
        backlog.spool_all(may_drop=is_in_trouble)

    def finish(self, timeout_s: float) -> None:
        """Let `run` return once nothing waits, or after `timeout_s`."""
        with self._backlog.changed:
            if self.state is DeliveryState.RUNNING:
                self.state = DeliveryState.FINISHING
            self._give_up_s = min(self._give_up_s, time.monotonic() + timeout_s)
            self._backlog.changed.notify_all()

    def stop(self, grace_s: float) -> None:
        """Send no further request, and wait up to `grace_s` for the answer to the one in flight."""
        with self._backlog.changed:
            self.finish(0)
            self._backlog.changed.wait_for(lambda: self.state is DeliveryState.STOPPED, grace_s)

    def run(self) -> None:
        delay_s = RETRY_DELAY_S
        while self._wait_for_work():
            if self._backlog.waits_for_clock():
                self._reports.warn("clock", "this machine's clock is not set: readings wait until it is")
                # Nothing announces that the clock was set.
                self._pause(1.0)
                continue
            try:
                self._send_batch()
                delay_s = RETRY_DELAY_S
            except Exception as error:  # noqa: BLE001 - whatever went wrong, the readings are kept and retried
                if self._is_given_up():
                    break
                self.failure, self._failed_s = error, time.monotonic()
                self._size, self._is_probing = RequestSize(), False
                if isinstance(error, TokenRejected):
                    self._backlog.give_back()
                self._reports.warn("nodes", f"{error}; {counted(self._backlog.waiting, 'waits', 'wait')}")
                self._pause(delay_s * random.uniform(0.7, 1.3))
                delay_s = min(delay_s * 2, RETRY_DELAY_MAX_S)
        with self._backlog.changed:
            self.state = DeliveryState.STOPPED
            self._backlog.changed.notify_all()

    def _choose_to_spool(self, _spool: AnySpool, /, *, is_in_trouble: bool) -> bool:
        """Return whether late readings go to the spool. With nothing before them, they are about to be sent."""
        # While the cluster takes readings, a small spool must drop none.
        return is_in_trouble or (self._backlog.batch is not None and self._backlog.fits_spool())

    def _batch_delay_s(self) -> float:
        """Return how much longer the next batch waits for further readings."""
        return 0.0

    def _is_given_up(self) -> bool:
        return time.monotonic() >= self._give_up_s

    def _is_flushing(self) -> bool:
        return self._flush_until > self._backlog.completed

    def _pause(self, pause_s: float) -> None:
        """Wait before a retry. A flush or a close cuts a long pause short, or it might end without one attempt."""
        with self._backlog.changed:
            self._backlog.changed.wait_for(self._is_given_up, min(pause_s, 1.0))
            self._backlog.changed.wait_for(lambda: self._is_given_up() or self._is_flushing(), pause_s - 1.0)

    def _wait_for_work(self) -> bool:
        """Wait until a batch is due. Return False if there will be none."""
        backlog = self._backlog
        with backlog.changed:
            while not self._is_given_up():
                if self.state is not DeliveryState.RUNNING and (backlog.is_empty or self.is_held):
                    break
                wait_s = self._batch_delay_s()
                is_spooled = backlog.spool and backlog.spool.has_readings and not self.is_held
                has_readings = backlog.queue.columns or is_spooled
                if backlog.batch or (has_readings and wait_s <= 0):
                    return True
                backlog.changed.wait(wait_s if has_readings else None)
        return False

    def _ask_for_time(self) -> None:
        """Learn the cluster's time, if readings may need it. Raise Unreachable, so that they wait for an answer."""
        backlog = self._backlog
        if not backlog.queue.clock.wants_cluster_time:
            return
        self._sent_s = time.monotonic()
        try:
            reported = self._transport.cluster_time()
        except Unreachable:
            # The times in the spool are final.
            if backlog.spool and backlog.spool.has_readings:
                return
            raise
        with backlog.changed:
            backlog.queue.clock.follow(reported)
        self._sent_s = math.inf

    def _begin_batch(self) -> None:
        backlog, now_s = self._backlog, time.monotonic()
        # A request is copied several times on its way. An outage must not make a small sensor a large process.
        if not self._is_bulk and backlog.has_readings_before(self._failed_s):
            bytes_max = COLUMN_BYTES
        else:
            self._is_bulk |= backlog.queue.size_bytes >= BATCH_BYTES
            self._is_probing = self._is_bulk and self._size.wants_probe(now_s)
            bytes_max = PROBE_BYTES if self._is_probing else self._size.limit(now_s)
        backlog.begin_batch(bytes_max, self._transport.size_of)

    def _send_batch(self) -> None:
        """Send the rest of the batch, or else the next one. Raise Unreachable if no node takes it."""
        if self._backlog.batch is None:
            self._ask_for_time()
            self._begin_batch()
        if (batch := self._backlog.batch) is None:
            return
        self._backlog.check_destination()
        while batch.requests:
            if self._is_given_up():
                return
            request, *later = batch.requests
            if self._refuse_if_still_forbidden(request):
                batch.requests = later
                continue
            try:
                self._send(request)
                batch.requests = later
            except Refused as error:
                batch.refusals += 1
                batch.requests = self._divide(request, error, is_first=batch.refusals == 1) + later
            self.failure, self._sent_s = None, math.inf
        self._backlog.end_batch()
        self._is_bulk &= not self._backlog.is_empty

    def _is_retrying_refused(self) -> bool:
        return self._backlog.spool is not None and self._backlog.spool.is_retrying_refused

    def _refuse_if_still_forbidden(self, request: list[Column]) -> bool:
        """Refuse readings without a request, if the cluster has just refused their series. A spool may hold months."""
        if not self._is_retrying_refused():
            self._still_forbidden.clear()
        if not all(column.key in self._still_forbidden for column in request):
            return False
        self._backlog.keep_refused(request)
        self._reports.refused(request, self._still_forbidden[request[0].key])
        return True

    def _send(self, request: list[Column]) -> None:
        began_s = self._sent_s = time.monotonic()
        self._transport.send(request)
        size_bytes = sum(map(self._transport.size_of, request))
        self._size.note(size_bytes, began_s, time.monotonic(), is_probe=self._is_probing)
        self._is_probing = False

    def _divide(self, request: list[Column], error: Refused, *, is_first: bool) -> list[list[Column]]:
        """Report the refused readings of a request, and return the rest. Return its halves if they are not known."""
        if error.division is None and len(request) > 1:
            return _halves(request)
        middle = len(request[0]) // 2
        if error.division is None and middle and not isinstance(error, SeriesRefused):
            return [[request[0].slice(0, middle)], [request[0].slice(middle, len(request[0]))]]
        refused, rest = error.division or (request, [])
        if refused and isinstance(error, Forbidden):
            self._backlog.keep_refused(refused)
            if self._is_retrying_refused() and not isinstance(error, Unsendable):
                self._still_forbidden.update((column.key, error) for column in refused)
        if refused:
            self._reports.refused(refused, error)
        # A node may name one series at a time. If it refuses many, the whole rest must not be sent again for each.
        return [rest] if rest and is_first else _halves(rest)


def _halves(request: list[Column]) -> list[list[Column]]:
    middle = len(request) // 2
    return [half for half in (request[:middle], request[middle:]) if half]
