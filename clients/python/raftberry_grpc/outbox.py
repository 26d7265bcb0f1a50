"""What the SDK adds to the outbox of raftberry_client: an interval between requests, and backpressure in bulk."""

from __future__ import annotations

import time

import raftberry_client as base
from raftberry_client import (
    AnySpool,
    Backlog,
    Column,
    Delivery,
    Outbox,
    OutboxState,
    Reports,
    SpoolState,
    Transport,
)


class PacedDelivery(Delivery):
    """Keeps requests `interval_s` apart, unless readings pile up or somebody waits for them."""

    def __init__(self, backlog: Backlog, transport: Transport, reports: Reports, interval_s: float) -> None:
        super().__init__(backlog, transport, reports)
        self._interval_s = interval_s
        self._next_send_s = 0.0
        self._is_spool_early = False
        """Whether the spool has only readings that wait for their interval. Any others are due at once."""

    def _choose_to_spool(self, spool: AnySpool, /, *, is_in_trouble: bool) -> bool:
        """Spool also the readings that only wait for their interval, or else make them due now."""
        backlog = self._backlog
        if not is_in_trouble and not backlog.fits_spool():
            self._send_now()
            return False
        if backlog.batch is not None or is_in_trouble:
            return True
        if backlog.queue.size_bytes + base.ROW[base.FLOAT].size * spool.waiting >= base.BATCH_BYTES:
            self._send_now()
        if self._next_send_s - time.monotonic() < base.REQUEST_S:
            return False
        self._is_spool_early |= not spool.has_readings
        return True

    def _batch_delay_s(self) -> float:
        if self._is_flushing() or self._backlog.queue.size_bytes >= base.BATCH_BYTES:
            return 0.0
        spool = self._backlog.spool
        if spool and spool.has_readings and (not self._is_spool_early or _is_half_full(spool)):
            return 0.0
        return self._next_send_s - time.monotonic()

    def _begin_batch(self) -> None:
        began_s = time.monotonic()
        if self._is_spool_early:
            self._is_spool_early = False
            if not self._is_flushing():
                # The readings of an interval share one request, which is one write to each node's disk.
                self._backlog.spool_all(may_drop=False)
            self._backlog.begin_batch(self._size.limit(began_s), self._transport.size_of)
        else:
            super()._begin_batch()
        with self._backlog.changed:
            # What did not fit into this request is due already. What was written since is not.
            columns = self._backlog.queue.columns
            is_cut = bool(columns) and columns[0].began_s < began_s
            self._next_send_s = began_s if is_cut else began_s + self._interval_s

    def _send_now(self) -> None:
        self._next_send_s = 0.0
        self._backlog.changed.notify_all()


class BulkOutbox(Outbox):
    """An outbox that also takes whole columns."""

    def take_column(self, column: Column) -> None:
        """Queue a column. While the cluster or the spool is making room, wait for it rather than drop readings."""
        backlog = self.backlog
        with backlog.changed:
            while self.state is OutboxState.OPEN and self._is_congested():
                backlog.changed.wait(base.RETRY_DELAY_S)
            self.check_open()
            before_bytes = backlog.queue.size_bytes
            backlog.queue.add_column(column)
            self._note_growth(before_bytes)
        self._bound_memory()

    def _is_congested(self) -> bool:
        waiting, spool = self.backlog.queue, self.backlog.spool
        if waiting.columns and not waiting.is_ready():
            return False
        if self.delivery.failure is None:
            return waiting.size_bytes > base.MEMORY_BYTES_MAX // 8 or (
                spool is not None and _is_half_full(spool)
            )
        can_spool = spool is not None and spool.state is SpoolState.WORKING
        return can_spool and waiting.size_bytes > base.MEMORY_BYTES_MAX // 2


def _is_half_full(spool: AnySpool) -> bool:
    return spool.has_readings and spool.room_bytes < spool.bytes_max // 2
