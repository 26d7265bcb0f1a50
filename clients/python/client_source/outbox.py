"""Takes readings from the program, and runs the threads that deliver and spool them."""

from __future__ import annotations

import contextlib
import enum
import math
import queue
import sys
import threading
import time
import weakref
from collections.abc import Callable, Sequence
from typing import Any

from client_source.backlog import Backlog
from client_source.columns import Key
from client_source.delivery import Delivery
from client_source.limits import BATCH_BYTES, MEMORY_BYTES_MAX, REPEAT_S, SPOOL_AFTER_S
from client_source.process_hooks import UNWIND_S, hooks
from client_source.reports import Reports
from client_source.spool import SpoolState
from client_source.spool_directory import AnySpool, SpoolDirectory
from client_source.transport import Transport

SEND_AFTER_SIGNAL_S = 2.0
SEND_AFTER_SIGNAL_S_MIN = 0.5


class OutboxState(enum.Enum):
    OPEN = enum.auto()
    CLOSING = enum.auto()
    CLOSED = enum.auto()
    INHERITED = enum.auto()
    """A copy in a forked child. It has no threads, and its readings are the parent's."""


class Outbox:
    """Takes readings, and runs the threads that deliver and spool them. Thread-safe.

    These are two threads, so that a node that hangs does not keep readings from the disk.
    """

    def __init__(
        self,
        owner: object,
        transport: Transport,
        spool: AnySpool | None,
        reports: Reports,
        make_delivery: Callable[[Backlog, Transport, Reports], Delivery] = Delivery,
    ) -> None:
        """Start the threads. They end at `close`, or when `owner` is garbage and nothing waits."""
        self.state = OutboxState.OPEN
        self.reports = reports
        self.backlog = Backlog(spool, reports)
        self.delivery = make_delivery(self.backlog, transport, reports)
        self._transport = transport
        self._must_spool: queue.SimpleQueue[bool] = queue.SimpleQueue()
        """Wakes the spooler. Unlike an Event, a signal's handler may use it within a write that does so too."""

        self.backlog.maintain_spool()
        if isinstance(spool, SpoolDirectory):
            for warning in spool.stray_warnings():
                reports.warn(warning, warning)
        hooks.add(self)
        threading.Thread(target=self._run_sender, name="raftberry-writer", daemon=True).start()
        threading.Thread(target=self._run_spooler, name="raftberry-spooler", daemon=True).start()
        weakref.finalize(owner, self.delivery.finish, math.inf).atexit = False

    def check_open(self) -> None:
        if self.state is OutboxState.INHERITED:
            raise ValueError(
                "this client was made before a fork: make a new one in each process. Under gunicorn --preload or "
                "multiprocessing, make it at its first use in the worker, not when the module is imported"
            )
        if self.state is not OutboxState.OPEN:
            raise ValueError("this client is closed")

    def take(self, values: Sequence[tuple[Key, Any]], time_ns: int | None = None) -> None:
        """Queue valid values with one time, by default that of this call."""
        backlog = self.backlog
        with backlog.changed:
            self.check_open()
            before_bytes, offset_ns = backlog.queue.size_bytes, None
            if time_ns is None:
                time_ns, offset_ns = backlog.queue.clock.now()
            backlog.queue.add(values, time_ns, offset_ns)
            self._note_growth(before_bytes)
        self._bound_memory()

    def close(self, timeout_s: float) -> None:
        """Send waiting readings for at most `timeout_s`. The rest goes to the spool, or is reported."""
        with hooks.deferring_signals():
            with self.backlog.changed:
                if self.state in (OutboxState.CLOSED, OutboxState.INHERITED):
                    return
                self.state = OutboxState.CLOSING
            try:
                self._send_rest(timeout_s)
            finally:
                # A batch in flight can go to the spool, as a repeat counts once.
                spool = self.backlog.spool
                self.delivery.stop(0.0 if spool and not spool.problem else self._transport.grace_s)
                self.backlog.close()
                self.state = OutboxState.CLOSED
                self.wake_spooler()
                self._transport.close()
                self.reports.log_omitted(is_last=True)
                hooks.remove(self)

    def wake_spooler(self) -> None:
        self._must_spool.put(True)

    def disown(self) -> None:
        """End this copy in a forked child. A thread of the parent may have held its lock."""
        self.state = OutboxState.INHERITED
        self.backlog.changed = threading.Condition()
        self.delivery.finish(0)

    def _send_rest(self, timeout_s: float) -> None:
        delivery, spool = self.delivery, self.backlog.spool
        # SIGKILL may follow within half a second, as under `kv lock`. The exceptions are those of other handlers.
        is_interrupted = hooks.is_signalled or isinstance(sys.exc_info()[1], (KeyboardInterrupt, SystemExit))
        if is_interrupted or delivery.is_in_trouble:
            self.backlog.spool_all(may_drop=delivery.is_in_trouble)
        if delivery.is_held:
            timeout_s = 0.0
        elif hooks.is_signalled:
            can_spool = spool is not None and spool.state is SpoolState.WORKING
            timeout_s = 0.0 if can_spool and delivery.failure else min(timeout_s, SEND_AFTER_SIGNAL_S)
            if (left_s := hooks.seconds_left(UNWIND_S)) > 0:
                # A `finally` around the client's `with` needs its share of the time too.
                timeout_s = min(timeout_s, max(left_s / 2, SEND_AFTER_SIGNAL_S_MIN))
        deadline_s = time.monotonic() + timeout_s
        delivery.finish(timeout_s)
        delivery.flush(timeout_s)
        self._transport.finish(deadline_s - time.monotonic())

    def _note_growth(self, before_bytes: int) -> None:
        self.delivery.is_held = False
        size_bytes = self.backlog.queue.size_bytes
        if before_bytes <= 0 or before_bytes < BATCH_BYTES <= size_bytes:
            self.backlog.changed.notify_all()
        if (size_bytes > MEMORY_BYTES_MAX // 2 or hooks.is_signalled) and self._must_spool.empty():
            spool = self.backlog.spool
            if spool and spool.state is SpoolState.WORKING:
                self.wake_spooler()

    def _bound_memory(self) -> None:
        if self.backlog.queue.size_bytes > MEMORY_BYTES_MAX:
            # The exception of a signal would cut the report short.
            with hooks.deferring_signals():
                self.backlog.bound_memory()

    def _run_sender(self) -> None:
        self.delivery.run()
        if self.state is OutboxState.OPEN:
            # Its owner is gone.
            self.close(0)

    def _run_spooler(self) -> None:
        # Without a spool, only the log needs this thread.
        period_s = max(SPOOL_AFTER_S / 10, 0.01) if self.backlog.spool else REPEAT_S
        while self.state is not OutboxState.CLOSED:
            is_urgent = False
            with contextlib.suppress(queue.Empty):
                is_urgent = self._must_spool.get(timeout=period_s)
            self.backlog.maintain_spool()
            if hooks.is_signalled:
                self.backlog.spool_all(may_drop=self.delivery.is_in_trouble)
            elif is_urgent:
                self.backlog.spool_all()
            else:
                self.delivery.spool_late()
            self.reports.log_omitted()
