"""The readings that no node has confirmed, and their moves between queue, batch and spool."""

from __future__ import annotations

import contextlib
import threading
import time
from collections.abc import Iterator, Sequence

from client_source.clock import CLOCK_SET_NS
from client_source.columns import Column, Queue, SizeOf, count_of, packed_size
from client_source.limits import BATCH_BYTES, COLUMN_BYTES, MEMORY_BYTES_MAX, SPOOL_AFTER_S
from client_source.reports import Loss, Reports, counted, log
from client_source.spool import SpoolFailed, SpoolState
from client_source.spool_directory import AnySpool, SpoolDirectory


class Batch:
    """The readings that are being sent. A refusal divides them into several requests."""

    def __init__(self, columns: list[Column]) -> None:
        self.count = count_of(columns)
        self.began_s = columns[0].began_s
        self.refusals = 0
        self.requests = [columns]
        """Those that are left. The first is the next."""

    def rest(self) -> list[Column]:
        return [column for request in self.requests for column in request]


class Backlog:
    """The readings that no node has confirmed: a batch, then those in the spool, then those in the queue.

    Invariant: a reading is in the queue, or counted in `_dequeued` (batch or spool), or in `completed` (stored or
    reported). Nobody holds the lock `changed` during I/O, so a write never waits for a disk or a node.

    Nobody logs or reports while holding it, or while moving readings. A log may block, and after a signal the readings
    must reach the spool at once.
    """

    def __init__(self, spool: AnySpool | None, reports: Reports) -> None:
        self.changed = threading.Condition()
        self.queue = Queue()
        self.spool = spool
        self.batch: Batch | None = None
        self.completed = 0
        self._is_in_order = spool is None or spool.is_exclusive
        """Whether readings complete in the order of their writes. Other writers may fill a shared spool."""

        self._reports = reports
        self._dequeued = spool.waiting if spool else 0
        self._is_moving = False
        self._losses: list[Loss] = []
        self._reporters = 0

    @property
    def is_all_reported(self) -> bool:
        return not self._losses and not self._reporters

    @property
    def waiting(self) -> int:
        with self.changed:
            return self._dequeued + count_of(self.queue.columns)

    @property
    def is_empty(self) -> bool:
        return not self._dequeued and not self.queue.columns

    def has_completed(self, count: int) -> bool:
        """Return whether the first `count` readings are stored or reported."""
        is_spooled = self.spool is not None and (self.spool.waiting > 0 or self.spool.has_in_flight)
        return self.completed >= count and (self._is_in_order or not is_spooled)

    def has_readings_before(self, moment_s: float) -> bool:
        """Return whether readings wait in the spool, or in the queue since before a moment."""
        if self.spool and self.spool.has_readings:
            return True
        with self.changed:
            return bool(self.queue.columns) and self.queue.columns[0].began_s < moment_s

    def waits_for_clock(self) -> bool:
        """Return whether the next readings cannot be sent, because they have no time yet."""
        if self.batch or (self.spool and self.spool.has_readings):
            return False
        with self.changed:
            return bool(self.queue.columns) and not self.queue.is_ready()

    def begin_batch(self, bytes_max: int, size_of: SizeOf) -> None:
        """Make the oldest readings the batch."""
        with self._moving():
            if self.spool:
                # The batch stays in the spool, and must leave room there.
                bytes_max = min(bytes_max, self.spool.bytes_max // 4)
            if self.spool and self.spool.has_readings:
                columns = self.spool.fetch(bytes_max, size_of)
                if not columns:
                    self.spool.acknowledge()
            else:
                if self.spool and self.spool.waiting:
                    self._is_in_order = False
                columns = self._pop(bytes_max, size_of)
            self.batch = Batch(columns) if columns else None

    def check_destination(self) -> None:
        """Keep a default spool's readings from the wrong cluster, by raising Unreachable."""
        if isinstance(self.spool, SpoolDirectory):
            with self._moving():
                self.spool = self.spool.for_present_cluster()

    def give_back(self) -> None:
        """Give up a batch from the file of another token. Its readings stay in that file."""
        with self._moving():
            if isinstance(self.spool, SpoolDirectory) and self.spool.give_back():
                self.batch = None

    def end_batch(self) -> None:
        with self._moving():
            self.batch = None
            if self.spool and self.spool.state is not SpoolState.CLOSED:
                self.spool.acknowledge()

    def keep_refused(self, columns: Sequence[Column]) -> None:
        """Keep refused readings in the spool. The next program may have the right token."""
        with self._moving():
            if self.spool:
                self.spool.keep_refused(columns)

    def is_late(self) -> bool:
        """Return whether readings that only memory holds have waited too long."""
        with self.changed:
            oldest: Sequence[Batch | Column] = self.queue.columns
            if self.batch and not (self.spool and self.spool.has_in_flight):
                oldest = [self.batch]
            return bool(oldest) and time.monotonic() - oldest[0].began_s >= SPOOL_AFTER_S

    def fits_spool(self) -> bool:
        """Return whether the spool surely has room for all that memory holds. Its rows may leave pages half empty."""
        with self.changed:
            batch_bytes = sum(column.size_bytes for column in self.batch.rest()) if self.batch else 0
            return (
                self.spool is not None and 2 * (batch_bytes + self.queue.size_bytes) < self.spool.room_bytes
            )

    def maintain_spool(self) -> None:
        with self._moving():
            if self.spool:
                self.spool.maintain()

    def spool_all(self, *, may_drop: bool = True) -> None:
        """Move the queue to the spool. The batch is copied, so that its retry stays the same request.

        Unless it `may_drop` the oldest readings, it stops as soon as the rest might not fit.
        """

        def pop() -> list[Column]:
            # No write may come between the check and the pop.
            with self.changed:
                return self._pop(BATCH_BYTES // 4, packed_size) if may_drop or self.fits_spool() else []

        with self._moving():
            if not self.spool or self.spool.state is not SpoolState.WORKING:
                return
            if not may_drop and not self.fits_spool():
                return
            if self.batch and not self.spool.has_in_flight:
                self.spool.add(self.batch.rest(), is_in_flight=True)
            # Readings that arrive meanwhile are left for the next time, or this might never end.
            with self.changed:
                left = count_of(self.queue.columns)
            while left > 0 and (columns := pop()):
                left -= count_of(columns)
                try:
                    self.spool.add(columns)
                except BaseException:
                    with self.changed:
                        self.queue.put_back(columns)
                        self._dequeued -= count_of(columns)
                    raise

    def bound_memory(self) -> None:
        with self.changed:
            if self.queue.size_bytes <= MEMORY_BYTES_MAX:
                return
            lost = []
            # Make some room, so that not every further write has a loss to report.
            while self.queue.columns and self.queue.size_bytes > MEMORY_BYTES_MAX - COLUMN_BYTES:
                lost.append(self.queue.pop())
            self.completed += count_of(lost)
            advice = "a spool would keep them"
            if self.spool:
                advice = self.spool.problem or "the spool does not keep up"
            self._lose("memory", lost, f"memory is full, and they are the oldest; {advice}")
        self._report_losses()

    def close(self) -> None:
        """Spool what is left, for the next program with this spool. Report what cannot be spooled."""
        with self._moving():
            if self.spool and not self.is_empty:
                self.spool.retry_now()
        self.spool_all()
        with self._moving():
            lost = []
            if self.batch and not (self.spool and self.spool.has_in_flight):
                lost, self.batch = self.batch.rest(), None
            with self.changed:
                rest = [self.queue.pop() for _ in range(len(self.queue.columns))]
                self._dequeued += count_of(rest)
            why = "the cluster did not take them in time"
            if any(column.is_undated for column in rest) and time.time_ns() < CLOCK_SET_NS:
                why = "the clock was never set"
            if self.spool:
                self.spool.close()
            self._lose("end", lost + rest, why)
        with self.changed:
            # Another thread may be reporting. The wait has a limit, because that thread may be waiting for this one.
            self.changed.wait_for(lambda: self.is_all_reported, 1.0)

    def _pop(self, bytes_max: int, size_of: SizeOf) -> list[Column]:
        with self.changed:
            columns = self.queue.pop_batch(bytes_max, size_of)
            self._dequeued += count_of(columns)
            return columns

    def _lose(self, subject: str, columns: Sequence[Column], why: str) -> None:
        if count := count_of(columns):
            with self.changed:
                self._losses.append(
                    Loss(subject, f"{counted(count, 'is', 'are')} lost: {why}", count, columns)
                )

    def _report_losses(self) -> None:
        while self._losses:
            with self.changed:
                if not self._losses:
                    return
                loss = self._losses.pop(0)
                self._reporters += 1
            try:
                self._reports.lost(*loss)
            finally:
                with self.changed:
                    self._reporters -= 1
                    self.changed.notify_all()

    @contextlib.contextmanager
    def _moving(self) -> Iterator[None]:
        """Let one thread at a time move readings between queue, batch and spool, and count them afterwards.

        A second lock would not do. A program's own signal handler may close within a write, and only a wait releases
        the lock of that write.
        """
        with self.changed:
            self.changed.wait_for(lambda: not self._is_moving)
            self._is_moving = True
        try:
            with contextlib.suppress(SpoolFailed):
                yield
        finally:
            with self.changed:
                log_lines: list[str] = []
                if self.spool:
                    self._losses += self.spool.losses
                    log_lines += self.spool.log_lines
                    self.spool.losses.clear()
                    self.spool.log_lines.clear()
                left = (self.spool.waiting if self.spool else 0) + (self.batch.count if self.batch else 0)
                self.completed += self._dequeued - left
                self._dequeued, self._is_moving = left, False
                self.changed.notify_all()
        for line in log_lines:
            log.error("%s", line)
        if self.spool and (problem := self.spool.problem):
            self._reports.warn("spool", problem)
        self._report_losses()
