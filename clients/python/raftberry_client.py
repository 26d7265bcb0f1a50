"""Write sensor readings to a Raftberry cluster, and keep them while it cannot be reached.

    from raftberry_client import Writer

    with Writer(["pi-1.local", "pi-2.local"], token="rbt1_...", spool="~/greenhouse/spool.db") as writer:
        writer.write("greenhouse", temperature=21.5, humidity=61)

Standard library only, Python 3.9 or newer. This file may be copied beside a program.
The package raftberry_grpc sends the same `Outbox` by gRPC.
"""

from __future__ import annotations

import atexit
import base64
import binascii
import contextlib
import fnmatch
import functools
import hashlib
import http.client
import json
import logging
import math
import os
import queue
import random
import re
import signal
import socket
import sqlite3
import ssl
import struct
import sys
import threading
import time
import unicodedata
from collections import deque
from collections.abc import Iterable, Iterator, Mapping, Sequence
from types import FrameType
from typing import Any, Union
from urllib.parse import unquote, urlsplit

__all__ = ["Writer"]
__version__ = "0.5.0"

log = logging.getLogger("raftberry_client")

WEB_PORT = 7442
BATCH_READINGS = 4_000
BATCH_BYTES = 1 << 20
COLUMN_BYTES = 64 << 10
"""The size at which a series begins a new column. Columns are sent, spooled and dropped whole."""

ATTEMPT_DELAY_S = 0.5
"""The head start of a node over the next one. It is twice that of RFC 8305, because it includes the name's lookup."""

PROBE_TIMEOUT_S = 2.0
"""If no node has accepted by then, the network is slow, and the search would only delay the first request."""

RESPONSE_TIMEOUT_S = 10.0
SPOOL_AFTER_S = 5.0
RETRY_DELAY_S = 0.2
RETRY_DELAY_MAX_S = 10.0
MEMORY_BYTES_MAX = 32 << 20
SPOOL_BYTES_MAX = 100 << 20
TEXT_BYTES_MAX = 1_024
CLOCK_SET_NS = 1_735_689_600 * 10**9
"""The beginning of 2025. A clock that is earlier was never set."""

_NODE_NAME = "raftberry.internal"
"""The name in the certificate of every node."""

_OUTSIDE_OF_SCOPE = re.compile(r"may not write .*: it has --write ")
"""A node's answer to a token that may write, but only other series."""

_SCOPES = re.compile(r"""(?:no --write|(?: ?--write (?:'[^'\\]*'|"[^"\\]*"))+); `""")
"""The whole list of a token's scopes in such an answer, if none has an escape."""

_LINE = re.compile(rb"(.*?(?<!\\) .*?(?<!\\)=)(.*) (-?\d+)\n", re.DOTALL)
"""Series, value and time of a line. A text may hold any character, but no name ends with a backslash."""

_CONTROL = re.compile(r"[\x00-\x1f\x7f-\x9f]")

FLOAT, INTEGER, BOOLEAN, TEXT = "float", "integer", "boolean", "text"
ROW = {FLOAT: struct.Struct("=qd"), INTEGER: struct.Struct("=qq"), BOOLEAN: struct.Struct("=qq")}
"""The time and the value of a number."""

Number = Union[int, float, bool]
Key = tuple[bytes, str]
"""A series, as the beginning of its lines, and the type of its values."""


class Column:
    """Readings of one series and type. A number takes 16 bytes, so that hours of them fit into memory.

    A column that `is_undated` began before the clock was set, and its times are those of `_steady_ns`.
    """

    __slots__ = ("began_s", "is_undated", "kind", "rows", "series", "size_bytes")

    def __init__(
        self, key: Key, readings: Iterable[tuple[int, Any]] = (), *, is_undated: bool = False
    ) -> None:
        self.series, self.kind = key
        self.rows: Any = [] if self.kind == TEXT else bytearray()
        # Python's objects for a column take about 300 bytes, and those for a text 150.
        self.size_bytes = 300 + len(self.series)
        self.is_undated = is_undated
        self.began_s = time.monotonic()
        for reading in readings:
            self.append(*reading)

    def append(self, time_ns: int, value: Any) -> int:
        """Add a reading in one step, which no signal can divide, and return the bytes that it takes."""
        is_text = self.kind == TEXT
        self.rows += [(time_ns, value)] if is_text else ROW[self.kind].pack(time_ns, value)
        size_bytes = 150 + len(value.encode()) if is_text else 16
        self.size_bytes += size_bytes
        return size_bytes

    def __len__(self) -> int:
        return len(self.rows) if self.kind == TEXT else len(self.rows) // 16

    def __iter__(self) -> Iterator[tuple[int, Any]]:
        return iter(self.rows) if self.kind == TEXT else ROW[self.kind].iter_unpack(self.rows)


class Unreachable(Exception):
    """No node took the readings. They may be sent again as they are."""


class Refused(Exception):
    """The node will never take these readings together: they are too many, or at least one is wrong."""


class SeriesRefused(Refused):
    """The node takes no reading of at least one of these columns."""


class Forbidden(SeriesRefused):
    """The node refuses a series for a reason that the owner can remove, such as the scope of the token."""


class Outbox:
    """Keeps readings in memory and in a spool until `_deliver` has stored them, oldest first. Thread-safe.

    One thread sends. Another one spools, so that a node that hangs does not keep readings from the disk. Neither holds
    the lock `_changed` during I/O, so a write never waits for them.

    Invariant: a reading is in `_queue`, or counted in `_dequeued` (being sent, or in the spool), or in `_settled`
    (stored, or reported to `_report`).
    """

    _log = log
    _is_inherited = False

    def __init__(self, spool: _Spool | None, *, batch_readings: int, interval_s: float = 0.0) -> None:
        """Start the threads. Requests are at least `interval_s` apart, unless a batch is full or somebody waits."""
        self._spool = spool
        self._batch_readings = batch_readings
        self._interval_s = interval_s
        self._changed = threading.Condition()
        self._queue: deque[Column] = deque()
        self._queue_bytes = 0
        self._growing: dict[tuple[Key, bool], Column] = {}
        self._dequeued = spool.count if spool else 0
        self._settled = self._loss_reports = 0
        self._flush_until = 0
        self._batch: list[Column] = []
        self._batch_ids: tuple[int, int] | None = None
        """The first and last id of the batch's lines, if it is in the spool."""

        self._parts: list[list[Column]] = []
        """The requests that are left of the batch. The last is the next."""

        self._last_clock_ns = self._last_time_ns = 0
        self._next_send_s = self._spool_retry_s = self._failed_s = 0.0
        self._give_up_s = math.inf
        self._is_moving = self._is_ended = False
        self._must_spool = threading.Event()
        self._next_complaint_s: dict[str, float] = {}
        self._report_damage()
        self._thread = threading.Thread(target=self._run_sender, name="raftberry-writer", daemon=True)
        self._thread.start()
        if spool:
            threading.Thread(target=self._run_spooler, name="raftberry-spooler", daemon=True).start()
        _open_writers.add(self)
        _close_at_end_of_child()
        if spool or interval_s:
            _close_on_terminate()

    def _choose_first_node(self) -> None:
        """Find the node that the first request goes to."""
        raise NotImplementedError

    def _deliver(self, part: list[Column]) -> None:
        """Store readings on a majority, or raise Unreachable or Refused. A retry passes the same list."""
        raise NotImplementedError

    def _report(self, text: str, count: int, columns: Sequence[Column], cause: BaseException | None) -> None:
        """Tell the program about `count` readings that this outbox will not store."""
        self._log.error("%s", text)

    def _disconnect(self) -> None:
        raise NotImplementedError

    def take(self, values: Sequence[tuple[Key, Any]], time_ns: int | None = None) -> None:
        """Queue valid values with one time, by default that of this call."""
        with self._changed:
            self._check_open()
            is_undated = False
            if time_ns is None:
                clock_ns = time.time_ns()
                is_undated = clock_ns < CLOCK_SET_NS
                # A coarse clock repeats its time, and a second reading with the same time would replace the first.
                self._last_time_ns = self._last_time_ns + 1 if clock_ns == self._last_clock_ns else clock_ns
                self._last_clock_ns = clock_ns
                time_ns = _steady_ns() if is_undated else self._last_time_ns
            for key, value in values:
                column = self._growing.get((key, is_undated))
                if column is not None and column.size_bytes < COLUMN_BYTES:
                    self._queue_bytes += column.append(time_ns, value)
                else:
                    column = Column(key, [(time_ns, value)], is_undated=is_undated)
                    self._enqueue(column)
                    self._growing[key, is_undated] = column
        if self._queue_bytes > MEMORY_BYTES_MAX // 2:
            self._bound_memory()

    @property
    def waiting(self) -> int:
        """Number of readings that are not yet on disk on a majority of the nodes."""
        with self._changed:
            return self._dequeued + sum(map(len, self._queue))

    @property
    def is_closed(self) -> bool:
        return self._give_up_s < math.inf

    def flush(self, timeout_s: float = 10.0) -> bool:
        """Wait until every reading so far is on disk on a majority, or refused.

        Return False after timeout_s, or if readings were lost meanwhile.
        """
        with self._changed:
            reports_before = self._loss_reports
            return self._wait_until_settled(timeout_s) and self._loss_reports == reports_before

    def _wait_until_settled(self, timeout_s: float) -> bool:
        with self._changed:
            # Later readings begin new columns, so they are settled after these.
            self._growing.clear()
            until = self._flush_until = self._settled + self.waiting
            self._changed.notify_all()

            def is_done() -> bool:
                # Readings pass a spool that has failed, and another writer may fill a shared one. The count then
                # does not tell which readings are settled.
                if self._spool and (self._spool_retry_s or not self._spool.is_exclusive):
                    return not self.waiting
                return self._settled >= until

            self._changed.wait_for(lambda: is_done() or self._is_ended, min(timeout_s, threading.TIMEOUT_MAX))
            return is_done()

    def close(self, timeout_s: float = 5.0) -> None:
        """Send waiting readings for at most timeout_s. The rest goes to the spool, or is dropped with a log line."""
        if self._is_ended:
            return
        with self._changed:
            self._give_up_s = min(self._give_up_s, time.monotonic() + min(timeout_s, threading.TIMEOUT_MAX))
        try:
            self._wait_until_settled(timeout_s)
        finally:
            self._keep_the_rest()
            self._disconnect()
            _open_writers.discard(self)
            _end_if_terminated()

    def _check_open(self) -> None:
        if self.is_closed:
            raise ValueError("this writer is closed")

    # The queue. These are called with the lock held.

    def _enqueue(self, column: Column) -> None:
        self._queue.append(column)
        self._queue_bytes += column.size_bytes
        if len(self._queue) == 1 or self._queue_bytes >= BATCH_BYTES:
            self._changed.notify_all()

    def _pop(self) -> Column:
        column = self._queue.popleft()
        self._queue_bytes -= column.size_bytes
        place = (column.series, column.kind), column.is_undated
        if self._growing.get(place) is column:
            del self._growing[place]
        return column

    def _is_datable(self) -> bool:
        """Return whether there is a first reading that has a time, or can have one now."""
        return bool(self._queue) and (not self._queue[0].is_undated or time.time_ns() >= CLOCK_SET_NS)

    def _pop_batch(self, readings_max: int) -> list[Column]:
        offset_ns = time.time_ns() - _steady_ns()
        batch: list[Column] = []
        count_end, bytes_end = self._dequeued + readings_max, self._queue_bytes - BATCH_BYTES
        while self._is_datable() and self._dequeued < count_end and self._queue_bytes > bytes_end:
            column = self._pop()
            if column.is_undated:
                column = Column(
                    (column.series, column.kind), ((at + offset_ns, value) for at, value in column)
                )
            batch.append(column)
            self._dequeued += len(column)
        return batch

    # The sender's thread.

    def _run_sender(self) -> None:
        delay_s = RETRY_DELAY_S
        is_first = True
        while self._wait_for_work():
            try:
                if is_first:
                    is_first = False
                    self._choose_first_node()
                self._send_batch()
                delay_s = RETRY_DELAY_S
            except Exception as error:  # noqa: BLE001 - whatever went wrong, the readings are kept and retried
                self._failed_s = time.monotonic()
                self._complain("nodes", f"{error}; {self.waiting} readings wait")
                self._pause(delay_s * random.uniform(0.7, 1.3))
                delay_s = min(delay_s * 2, RETRY_DELAY_MAX_S)

    def _pause(self, pause_s: float) -> None:
        """Wait before a retry. A flush or a close cuts a long pause short, or it might end without one attempt."""
        time.sleep(max(0.0, min(pause_s, 1.0, self._give_up_s - time.monotonic())))
        with self._changed:
            self._changed.wait_for(lambda: self._is_ended or self._flush_until > self._settled, pause_s - 1.0)

    def _wait_for_work(self) -> bool:
        """Wait until a batch is due. Return False once the outbox is closed and has no readings or no time left."""
        with self._changed:
            while not self.is_closed or (time.monotonic() < self._give_up_s and self.waiting):
                wait_s = self._next_send_s - time.monotonic()
                is_due = wait_s <= 0 or self._flush_until > self._settled or self._queue_bytes >= BATCH_BYTES
                if self._parts or self._has_spooled() or (is_due and self._is_datable()):
                    return True
                if is_due and self._queue:
                    self._complain("clock", "this machine's clock is not set: readings wait until it is")
                # Nothing announces that the clock was set, or that the spool works again.
                self._changed.wait((1.0 if is_due else wait_s) if self._queue or self._dequeued else None)
        return False

    def _has_spooled(self) -> bool:
        return bool(self._spool and self._spool.count) and time.monotonic() >= self._spool_retry_s

    def _send_batch(self) -> None:
        """Send the rest of the batch, or else the next one. Raise Unreachable if no node takes it."""
        if not self._parts:
            with self._moving():
                self._begin_batch()
        while self._parts and not self._is_ended:
            try:
                self._deliver(self._parts[-1])
                self._parts.pop()
            except Refused as error:
                self._parts[-1:] = self._divide(self._parts[-1], error)[::-1]
        with self._moving():
            ids, self._batch, self._batch_ids = self._batch_ids, [], None
            if self._spool and ids:
                self._spool.remove(ids[1], first=ids[0])

    def _begin_batch(self) -> None:
        if self._is_ended:
            return
        if self._spool and self._has_spooled():
            last, lines = self._spool.first(BATCH_READINGS)
            self._batch, self._batch_ids = _columns_of(lines), (1, last)
            if lost := len(lines) - sum(map(len, self._batch)):
                self._report_loss(f"the spool {self._spool} is damaged: {lost} readings are lost", lost)
        else:
            with self._changed:
                # The backlog of an outage goes in small requests, which a weak link and a small memory can take.
                is_backlog = bool(self._queue) and self._queue[0].began_s < self._failed_s
                self._batch = self._pop_batch(BATCH_READINGS if is_backlog else self._batch_readings)
        self._parts = [self._batch] if self._batch else []
        self._next_send_s = time.monotonic() + self._interval_s

    def _divide(self, part: list[Column], error: Refused) -> list[list[Column]]:
        """Report the refused readings of a request, and return the rest. Return its halves if they are not known."""
        rest = []
        if isinstance(error, Forbidden) and (outside := _outside_of_scopes(part, str(error))):
            rest = [column for column in part if column.series not in outside]
            part = [column for column in part if column.series in outside]
        elif len(part) > 1:
            return [part[: len(part) // 2], part[len(part) // 2 :]]
        elif (middle := len(part[0]) // 2) and not isinstance(error, SeriesRefused):
            key, readings = (part[0].series, part[0].kind), list(part[0])
            return [[Column(key, readings[:middle])], [Column(key, readings[middle:])]]
        count = sum(map(len, part))
        how = "for now" if isinstance(error, Forbidden) else "for good"
        example = next(_lines_of(part)).decode().strip()
        text = f"refused {how}: {count} readings such as {example}: {error}"
        self._report(text, count, part, error.__cause__)
        if isinstance(error, Forbidden) and self._spool:
            # The next program with this spool may have the right token.
            with self._moving():
                self._add_to_spool(part, is_held=True)
        return [rest] if rest else []

    # The spool.

    @contextlib.contextmanager
    def _moving(self) -> Iterator[None]:
        """Let one thread at a time move readings between queue, batch and spool, and count them afterwards.

        A second lock would not do. The handler of SIGTERM may interrupt a write, and only a wait releases its lock.
        """
        with self._changed:
            self._changed.wait_for(lambda: not self._is_moving)
            self._is_moving = True
        try:
            yield
        except (sqlite3.Error, OSError) as error:
            self._spool_retry_s = time.monotonic() + RETRY_DELAY_MAX_S
            self._complain("spool", f"the spool {self._spool} cannot be used: {error}")
            if self._spool and not self._is_ended and not isinstance(error, sqlite3.OperationalError):
                # Waiting does not mend damage. The new file may give the ids of the batch to other lines.
                self._batch_ids = self._batch_ids and (0, 0)
                with contextlib.suppress(sqlite3.Error, OSError):
                    self._spool.close()
                    self._spool.open()
                    self._spool_retry_s = time.monotonic() + RETRY_DELAY_S
                self._report_damage()
        finally:
            with self._changed:
                left = self._spool.count if self._spool else 0
                left += 0 if self._batch_ids else sum(map(len, self._batch))
                self._settled += self._dequeued - left
                self._dequeued, self._is_moving = left, False
                self._changed.notify_all()

    def _report_damage(self) -> None:
        while self._spool and self._spool.losses:
            self._report_loss(*self._spool.losses.pop())

    def _run_spooler(self) -> None:
        while not self._is_ended:
            is_urgent = self._must_spool.wait(max(SPOOL_AFTER_S / 10, 0.01))
            self._must_spool.clear()
            with self._changed:
                unsaved = self._batch if self._batch and not self._batch_ids else self._queue
                # Readings that only wait for their interval are not late.
                is_late = (
                    bool(self._parts and unsaved) and time.monotonic() - unsaved[0].began_s >= SPOOL_AFTER_S
                )
            if (is_urgent or is_late) and time.monotonic() >= self._spool_retry_s:
                self._spool_all()

    def _spool_all(self) -> None:
        """Move the queue to the spool. The batch is copied, so that its retry stays the same request."""
        with self._moving():
            if self._batch and not self._batch_ids:
                self._batch_ids = self._add_to_spool(self._batch)
            # Readings that arrive meanwhile are left for the next time, or this might never end.
            left = len(self._queue)
            while left > 0:
                with self._changed:
                    columns = self._pop_batch(BATCH_READINGS)
                left -= len(columns) or left
                try:
                    self._add_to_spool(columns)
                except BaseException:
                    with self._changed:
                        self._queue.extendleft(reversed(columns))
                        self._queue_bytes += sum(column.size_bytes for column in columns)
                        self._dequeued -= sum(map(len, columns))
                    raise

    def _add_to_spool(self, columns: Sequence[Column], *, is_held: bool = False) -> tuple[int, int]:
        """Return the first and the last id of the new lines."""
        assert self._spool
        last, lost = self._spool.add(_lines_of(columns), is_held=is_held)
        if lost:
            self._report_loss(f"the spool is full: {lost} of the oldest readings are lost", lost)
        return last - sum(map(len, columns)) + 1, last

    def _bound_memory(self) -> None:
        self._must_spool.set()
        with self._changed:
            if self._queue_bytes <= MEMORY_BYTES_MAX:
                return
            lost = []
            # Make some room, so that not every further write has a loss to report.
            while self._queue and self._queue_bytes > MEMORY_BYTES_MAX - COLUMN_BYTES:
                lost.append(self._pop())
            advice = "the spool does not keep up" if self._spool else "a spool would keep them"
            self._settled += sum(map(len, lost))
            self._lose(lost, f"memory is full, and they are the oldest; {advice}")

    def _keep_the_rest(self) -> None:
        """Spool what was not confirmed. It is sent when the next writer uses the same spool."""
        if self._spool:
            self._spool_all()
        with self._moving(), self._changed:
            lost = [column for part in self._parts for column in part if self._batch and not self._batch_ids]
            lost += [self._pop() for _ in range(len(self._queue))]
            self._batch, self._batch_ids, self._is_ended, self._give_up_s = [], None, True, 0.0
            is_undated = any(column.is_undated for column in lost) and time.time_ns() < CLOCK_SET_NS
            self._lose(
                lost, "the clock was never set" if is_undated else "the cluster did not take them in time"
            )
            if self._spool:
                self._spool.close()

    def _lose(self, columns: Sequence[Column], why: str) -> None:
        if count := sum(map(len, columns)):
            self._report_loss(f"{count} readings are lost: {why}", count, columns)

    def _report_loss(self, text: str, count: int, columns: Sequence[Column] = ()) -> None:
        with self._changed:
            self._loss_reports += 1
        self._report(text, count, columns, None)

    def _complain(self, subject: str, text: str) -> None:
        """Log each subject at most once a minute: an outage may be long."""
        if time.monotonic() >= self._next_complaint_s.get(subject, 0.0) and not self._is_ended:
            self._next_complaint_s[subject] = time.monotonic() + 60
            self._log.warning("%s", text)


class Writer(Outbox):
    """Sends readings to a cluster in the background.

    nodes: `HOST`, `HOST:PORT` of the web port, or `http://HOST:PORT`. Any of them will do; name all.
    token: as `raftberry token create` prints it. Empty for a cluster without tokens.
    spool: a file for readings that the cluster has not confirmed within 5 s, and for those left at the end. Its folder
    is created if it is missing.

    Thread-safe. A reading's time never changes, so a reading that is sent twice counts once.
    """

    def __init__(
        self, nodes: str | Sequence[str], token: str = "", spool: str | os.PathLike[str] = ""
    ) -> None:
        names = [nodes] if isinstance(nodes, str) else list(nodes)
        if not names:
            raise ValueError("name at least one node of the cluster")
        self._nodes = [_Node(name, token) for name in names]
        super().__init__(_Spool(spool) if spool else None, batch_readings=BATCH_READINGS)
        self._arguments = names, token, str(self._spool or "")

    def take(self, values: Sequence[tuple[Key, Any]], time_ns: int | None = None) -> None:
        if self._is_inherited:
            # A forked child starts its own threads and connections. Writers can share a spool.
            with _inherited[self][0]:
                if self._is_inherited:
                    nodes, token, spool = self._arguments
                    try:
                        Writer.__init__(self, nodes, token, spool)
                    except sqlite3.OperationalError as error:
                        # After a fork during a transaction, the child's SQLite takes the file as locked for ever.
                        log.warning("this forked process goes on without a spool: %s", error)
                        Writer.__init__(self, nodes, token)
                    self._is_inherited = False
        super().take(values, time_ns)

    def write(self, sensor: str, metrics: Mapping[str, Number] | None = None, **more: Number) -> None:
        """Take readings of a sensor and return at once.

        `write("pi", {"cpu load": 0.3})` is for metrics whose names are not Python identifiers. A value of None or
        NaN is left out.
        """
        values = {**(metrics or {}), **more}
        taken = []
        for name, value in values.items():
            if isinstance(value, int) and not -(2**63) <= value < 2**63:
                log.error("refused for good: %s/%s: %d has more than 64 bits", sensor, name, value)
            elif _is_reading(value):
                taken.append(((series_of(sensor, name), _kind_of(value)), value))
        self.take(taken)

    def write_text(
        self, sensor: str, metrics: Mapping[str, str | None] | None = None, **more: str | None
    ) -> None:
        """Take texts of a sensor, such as `state="open"`, and return at once. A value of None is left out.

        A text stays text, also "21.5". It has at most TEXT_BYTES_MAX bytes of UTF-8.
        """
        values = {**(metrics or {}), **more}
        self.take(
            [
                ((series_of(sensor, name), TEXT), checked_text(text))
                for name, text in values.items()
                if _is_reading(text)
            ]
        )

    def __enter__(self) -> Writer:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _choose_first_node(self) -> None:
        first = first_reachable([node.address for node in self._nodes])
        self._nodes = self._nodes[first:] + self._nodes[:first]

    def _deliver(self, part: list[Column]) -> None:
        """Try each node once, beginning with the one that answered last."""
        if any(column.series.startswith(b"\0") for column in part):
            raise Forbidden("only raftberry_grpc, which has spooled them, can send these names")
        body = b"".join(_lines_of(part))
        reasons = []
        for _ in range(len(self._nodes)):
            try:
                self._nodes[0].post(body)
                return
            except Unreachable as error:
                reasons.append(f"{self._nodes[0].name}: {error}")
                self._nodes.append(self._nodes.pop(0))
        raise Unreachable("no node takes readings: " + "; ".join(reasons))

    def _keep_the_rest(self) -> None:
        # Readings in flight can go to the spool, as a repeat counts once. Without a spool, wait for their answer.
        self._thread.join(0 if self._spool else RESPONSE_TIMEOUT_S)
        super()._keep_the_rest()

    def _disconnect(self) -> None:
        for node in self._nodes:
            node.close()


_open_writers: set[Outbox] = set()
_terminated_by: list[int] = []
_inherited: dict[Outbox, tuple[threading.Lock, _Spool | None]] = {}
"""The outboxes of the parent process, each with a lock for its restart. Their spools are kept from the garbage
collector, which would roll back a transaction of the parent."""


def _end_inherited() -> None:
    """End the outboxes in a forked child. It has no threads to send with, and their readings are its parent's."""
    while _open_writers:
        outbox = _open_writers.pop()
        outbox._changed, outbox._give_up_s = threading.Condition(), 0.0
        outbox._is_ended = outbox._is_inherited = True
        _inherited[outbox] = threading.Lock(), outbox._spool


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_end_inherited)


@atexit.register
def _close_all() -> None:
    for writer in list(_open_writers):
        writer.close()


def _close_at_end_of_child() -> None:
    """Close the writers when a child of multiprocessing ends. It skips atexit, but waits for its threads."""
    name, module = "raftberry-closer", sys.modules.get("multiprocessing")

    def close_last() -> None:
        # It counts as a daemon if a daemon has forked it, as in a Pool.
        threading.main_thread().join()
        while others := [
            t for t in threading.enumerate() if t.is_alive() and not t.daemon and t.name != name
        ]:
            others[0].join()
        _close_all()

    # A child has no parent_process yet while it imports the main module.
    is_child = module and (module.parent_process() or hasattr(module.current_process(), "_inheriting"))
    if is_child and all(thread.name != name for thread in threading.enumerate()):
        threading.Thread(target=close_last, name=name, daemon=False).start()


def _close_on_terminate() -> None:
    """Close the writers when systemd stops the program or its terminal hangs up. Its handlers and nohup are kept."""
    for number in (signal.SIGTERM, getattr(signal, "SIGHUP", signal.SIGTERM)):
        if (
            threading.current_thread() is threading.main_thread()
            and signal.getsignal(number) == signal.SIG_DFL
        ):
            signal.signal(number, _terminate)


def _terminate(number: int, _frame: FrameType | None) -> None:
    _terminated_by.append(number)
    for writer in list(_open_writers):
        # If the signal interrupted a writer's `close` in this thread, that call continues and ends the process.
        if not writer.is_closed:
            # Readings that only wait for their interval get a moment to be sent.
            writer.close(timeout_s=2 if writer._interval_s else 0)
    _end_if_terminated()


def _end_if_terminated() -> None:
    if _terminated_by and not _open_writers:
        # Only the main thread may do this. From another one, the signal brings it here.
        with contextlib.suppress(ValueError):
            signal.signal(_terminated_by[0], signal.SIG_DFL)
        os.kill(os.getpid(), _terminated_by[0])


def first_reachable(addresses: Sequence[tuple[str, int]]) -> int:
    """Return the index of the first address to accept a connection, or 0. Attempts overlap, as in Happy Eyeballs.

    The lookup of a machine that is off takes five seconds, and has no timeout. A short program ends before that.
    """
    outcomes: queue.SimpleQueue[int | None] = queue.SimpleQueue()

    def attempt(index: int) -> None:
        try:
            socket.create_connection(addresses[index], PROBE_TIMEOUT_S).close()
            outcomes.put(index)
        except (OSError, ValueError):
            outcomes.put(None)

    started = failed = 0
    deadline_s = time.monotonic() + PROBE_TIMEOUT_S
    while len(addresses) > 1 and failed < len(addresses) and time.monotonic() < deadline_s:
        if started < len(addresses):
            try:
                threading.Thread(target=attempt, args=(started,), name="raftberry-probe", daemon=True).start()
            except RuntimeError:  # Python 3.12 starts no thread at the end of a program.
                break
            started += 1
        with contextlib.suppress(queue.Empty):
            if (index := outcomes.get(timeout=ATTEMPT_DELAY_S)) is not None:
                return index
            failed += 1
    return 0


class _Node:
    """One node's web port."""

    def __init__(self, text: str, token: str) -> None:
        self.name = text
        self._fingerprint = _fingerprint(token)
        parts = urlsplit(text if "://" in text else f"//{text}")
        if not parts.hostname or parts.scheme not in ("", "http", "https"):
            raise ValueError(f"{text!r} is no node: HOST, HOST:PORT or http://HOST:PORT")
        self.address = parts.hostname, parts.port or WEB_PORT
        self._is_encrypted = parts.scheme == "https" or (not parts.scheme and bool(self._fingerprint))
        if self._is_encrypted and not self._fingerprint:
            raise ValueError(
                "an encrypted cluster wants a token: `sudo raftberry token create NAME --write 'SENSOR/*'`"
            )
        self._headers = {"Content-Type": "text/plain; charset=utf-8"}
        if token:
            self._headers["Authorization"] = f"Bearer {token.strip()}"
        self._context: ssl.SSLContext | None = None
        self._connection: http.client.HTTPConnection | None = None

    def post(self, body: bytes) -> None:
        """Store a body of lines. Raise Unreachable or Refused."""
        status, text = self._exchange(body)
        if 200 <= status < 300:
            return
        if status in (400, 413):
            raise Refused(text)
        if status == 403 and _OUTSIDE_OF_SCOPE.search(text):
            raise Forbidden(text)
        # This includes a token that is revoked or may write nothing: the readings are kept until it is replaced.
        raise Unreachable(f"{status} {text}")

    def close(self) -> None:
        connection = self._connection
        self._connection = None
        if connection is not None:
            connection.close()

    def _exchange(self, body: bytes) -> tuple[int, str]:
        """Return status and reason. A kept connection may have ended meanwhile: then try a new one."""
        for is_last in (self._connection is None, True):
            try:
                if self._connection is None:
                    self._connection = self._connect()
                self._connection.request("POST", "/write?precision=ns", body, self._headers)
                response = self._connection.getresponse()
                return response.status, _reason(response.read(64 << 10))
            except (OSError, http.client.HTTPException) as error:
                self.close()
                if is_last:
                    raise Unreachable(str(error) or type(error).__name__) from error
        raise AssertionError("the loop ends with an answer or an error")

    def _connect(self) -> http.client.HTTPConnection:
        if not self._is_encrypted:
            return http.client.HTTPConnection(*self.address, timeout=RESPONSE_TIMEOUT_S)
        if self._context is None:
            self._context = self._trusting()
        return _EncryptedConnection(*self.address, self._context)

    def _trusting(self) -> ssl.SSLContext:
        """Fetch the cluster's CA, and trust it only if the token names it. Nothing else is sent before."""
        anyone = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        anyone.check_hostname = False
        anyone.verify_mode = ssl.CERT_NONE
        connection = _EncryptedConnection(*self.address, anyone)
        try:
            connection.request("GET", "/ca.pem")
            response = connection.getresponse()
            pem = response.read(64 << 10).decode("ascii", "replace")
        finally:
            connection.close()
        try:
            der = ssl.PEM_cert_to_DER_cert(pem)
        except ValueError as error:
            raise Unreachable(f"it gives no CA: {response.status}") from error
        if not hashlib.sha256(der).digest().startswith(self._fingerprint):
            raise Unreachable("it belongs to another cluster than the token, or somebody is in between")
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        # The text may hold further certificates, which the hash does not cover.
        context.load_verify_locations(cadata=der)
        return context


class _EncryptedConnection(http.client.HTTPConnection):
    """HTTP over TLS to a node, whatever address it has."""

    def __init__(self, host: str, port: int, context: ssl.SSLContext) -> None:
        super().__init__(host, port, timeout=RESPONSE_TIMEOUT_S)
        self._context = context

    def connect(self) -> None:
        super().connect()
        self.sock = self._context.wrap_socket(self.sock, server_hostname=_NODE_NAME)


class _Spool:
    """Lines in an SQLite file, oldest first. One thread at a time may use it.

    Held lines have negative ids. They are not counted or sent until the spool is opened again, and are lost first.
    """

    def __init__(
        self, path: str | os.PathLike[str], bytes_max: int = 0, *, is_exclusive: bool = False
    ) -> None:
        self._path = path = os.path.abspath(os.path.expanduser(path))
        self.bytes_max = bytes_max or SPOOL_BYTES_MAX
        self.is_exclusive = is_exclusive
        self.losses: list[tuple[str, int]] = []
        """Damage that is not reported yet: a message, and the number of readings."""

        try:
            os.makedirs(os.path.dirname(path), exist_ok=True)
            self.open()
        except (OSError, sqlite3.OperationalError) as error:
            why = "another client or program is using it" if str(error) == "database is locked" else error
            # Programs with a Writer may catch SQLite's error.
            raise (OSError if is_exclusive else sqlite3.OperationalError)(
                f"the spool {path} cannot be opened: {why}. Name an unused file in a folder that this user may write"
            ) from error

    def __str__(self) -> str:
        return self._path

    def open(self) -> None:
        """Open the file. If it is damaged, put it aside, and begin a new one with its readable lines."""
        try:
            self._open()
        except (sqlite3.DatabaseError, UnicodeError) as error:
            if isinstance(error, sqlite3.OperationalError):
                raise
            self.close()
            with open(self._path, "rb") as file:
                # A block that an SD card has lost reads as zeros or ones.
                is_spool = b"SQLite format 3".startswith(file.read(15).strip(b"\0\xff"))
            if self.is_exclusive and not is_spool and not any(_readable_rows(self._path)):
                raise OSError("it is no spool, and was left as it is") from None
            aside = f"{self._path}.damaged-{time.time_ns()}"
            os.replace(self._path, aside)
            log.error("the spool is damaged, or is no spool (%s): the file is now %s", error, aside)
            self._open()
            self._salvage(aside)

    def _salvage(self, aside: str) -> None:
        try:
            with self._database as database:
                database.execute("BEGIN IMMEDIATE")
                database.executemany("INSERT OR IGNORE INTO readings VALUES (?, ?, ?)", _readable_rows(aside))
                # Ids are consecutive. Only a loss of the very first lines leaves no gap.
                (lost,) = database.execute(
                    "SELECT coalesce(max(id) - min(id) + 1 - sum(length(line) > 0), 0) FROM readings WHERE id > 0"
                ).fetchone()
                database.execute("DELETE FROM readings WHERE length(line) = 0")
            outcome = f"at least {lost} readings are lost" if lost else "readings may be lost"
        except (sqlite3.Error, OSError) as error:
            lost, outcome = 0, f"its readings cannot be copied ({error})"
        self.losses.append((f"the spool is damaged: {outcome}. The file is kept as {aside}", lost))
        self.close()
        self._open()

    def _open(self) -> None:
        # Writers take turns with a file, but an exclusive lock is held for as long as its program runs.
        timeout_s = 0.2 if self.is_exclusive else RESPONSE_TIMEOUT_S
        self._database = sqlite3.connect(
            self._path, timeout=timeout_s, check_same_thread=False, isolation_level=None
        )
        tables = self._database.execute("SELECT 1 FROM sqlite_master").fetchall()
        if self.is_exclusive and tables and "line" not in self._column_names():
            raise OSError("it is no spool, and was left as it is")
        self._database.execute("PRAGMA auto_vacuum = FULL")
        # A queue is used at its two ends only, so SQLite's cache of 2 MB would be wasted.
        self._database.execute("PRAGMA cache_size = 64")
        if self.is_exclusive:
            self._database.executescript("PRAGMA locking_mode = EXCLUSIVE; BEGIN EXCLUSIVE; COMMIT")
        self._database.execute(
            "CREATE TABLE IF NOT EXISTS readings (id INTEGER PRIMARY KEY AUTOINCREMENT, line BLOB NOT NULL)"
        )
        if self._database.execute("PRAGMA quick_check(1)").fetchall() != [("ok",)]:
            raise sqlite3.DatabaseError("it fails SQLite's check")
        with self._database as database:
            database.execute("BEGIN IMMEDIATE")
            if self._column_names() == ["id", "line"]:
                database.execute("ALTER TABLE readings ADD COLUMN crc BLOB")
            if database.execute("SELECT 1 FROM readings WHERE id < 0").fetchone():
                database.execute(
                    "INSERT INTO readings (line, crc) SELECT line, crc FROM readings WHERE id < 0 ORDER BY id DESC"
                )
                database.execute("DELETE FROM readings WHERE id < 0")
        self.count, self.size_bytes = self._measure()

    def _column_names(self) -> list[str]:
        return [row[1] for row in self._database.execute("PRAGMA table_info(readings)")]

    def _measure(self, first: int = -(2**63), last: int = 2**63 - 1) -> tuple[int, int]:
        """Return the number of lines between these ids, without held ones, and the bytes of all."""
        count, size_bytes = self._database.execute(
            "SELECT total(id > 0), total(length(line)) FROM readings WHERE id BETWEEN ? AND ?", (first, last)
        ).fetchone()
        return int(count), int(size_bytes)

    def close(self) -> None:
        self._database.close()

    def add(self, lines: Iterable[bytes], *, is_held: bool = False) -> tuple[int, int]:
        """Store lines, durable when this returns. Return the last id, and the number of old lines that gave way."""
        rows = list(lines)
        size = sum(map(len, rows))
        number = "(SELECT min(coalesce(min(id), 0), 0) - 1 FROM readings)" if is_held else "NULL"
        self._database.execute("BEGIN IMMEDIATE")
        try:
            self._database.executemany(
                f"INSERT INTO readings VALUES ({number}, ?, ?)", zip(rows, map(_crc, rows))
            )
            (last,) = self._database.execute("SELECT last_insert_rowid()").fetchone()
            lost, lost_held, lost_bytes = self._drop_oldest(self.size_bytes + size - self.bytes_max)
            self._database.execute("COMMIT")
        except BaseException:
            if self._database.in_transaction:
                self._database.execute("ROLLBACK")
            raise
        self.count += (0 if is_held else len(rows)) - lost
        self.size_bytes += size - lost_bytes
        if lost_held:
            log.error("the spool is full: %d readings that the token may not write are lost", lost_held)
        return last, lost

    def first(self, count: int) -> tuple[int, list[bytes]]:
        """Return the oldest lines, up to about BATCH_BYTES, and the id of the last of them. Damaged ones are empty."""
        last, lines, size_bytes = 0, [], 0
        query = (
            "SELECT id, CAST(coalesce(line, '') AS BLOB), CAST(crc AS BLOB) FROM readings "
            "WHERE id > 0 ORDER BY id LIMIT ?"
        )
        with contextlib.closing(self._database.execute(query, (count,))) as rows:
            while size_bytes < BATCH_BYTES and (row := rows.fetchone()):
                last, size_bytes = row[0], size_bytes + len(row[1])
                lines.append(row[1] if row[2] in (None, _crc(row[1])) else b"")
        return last, lines

    def remove(self, last: int, *, first: int = 1) -> None:
        """Remove the lines between these ids, and those with them."""
        count, size_bytes = self._measure(first, last)
        self._database.execute("DELETE FROM readings WHERE id BETWEEN ? AND ?", (first, last))
        self.count -= count
        self.size_bytes -= size_bytes
        if self.count <= 0 or not count:
            # Another writer with the same file may have added or removed lines.
            self.count, self.size_bytes = self._measure()

    def _drop_oldest(self, too_many_bytes: int) -> tuple[int, int, int]:
        """Remove lines to free this many bytes. Return the numbers of other lines, held lines and bytes removed."""
        lost = 0
        lost_held = 0
        lost_bytes = 0
        if too_many_bytes > 0:
            last = 0
            for number, size in self._database.execute("SELECT id, length(line) FROM readings ORDER BY id"):
                if lost_bytes >= too_many_bytes:
                    break
                last = number
                lost += number > 0
                lost_held += number < 0
                lost_bytes += size
            self._database.execute("DELETE FROM readings WHERE id <= ?", (last,))
        return lost, lost_held, lost_bytes


def _crc(line: bytes) -> bytes:
    return binascii.crc32(line).to_bytes(4, "big")


def _readable_rows(path: str) -> Iterator[tuple[int, bytes, bytes | None]]:
    """Yield id, line and checksum from the leaf pages of a spool, and then the last id ever used with an empty line.

    SQLite itself reads nothing of a file that is cut short, or below a damaged inner page. See "B-tree Pages" in
    sqlite.org/fileformat2.html. Every valid line fits into a page, and auto_vacuum leaves no stale pages.
    """
    page_bytes, table_leaf, last = 4096, 13, 0
    with open(path, "rb") as file:
        for offset in range(0, os.path.getsize(path), page_bytes):
            with contextlib.suppress(OSError, struct.error):
                file.seek(offset)
                page = file.read(page_bytes)
                kind, count = struct.unpack_from(">B2xH", page)
                for at in struct.unpack_from(f">{count}H", page, 8) if kind == table_leaf else ():
                    size, at = _varint(page, at)
                    number, at = _varint(page, at)
                    record = page[at : at + size]
                    body = record[_varint(record, 0)[0] :]
                    line = body[: (_varint(record, 2)[0] - 12) // 2]
                    if record[1:2] == b"\0" and _LINE.fullmatch(line):
                        yield number, line, body[len(line) :] or None
                    elif body.startswith(b"readings") and len(body) < 16:
                        # The row of sqlite_sequence.
                        last = int.from_bytes(body[8:], "big")
    if last:
        yield last, b"", None


def _varint(data: bytes, at: int) -> tuple[int, int]:
    """Return one of SQLite's signed integers of 1 to 9 bytes, and the offset after it."""
    number = 0
    for end, byte in enumerate(data[at : at + 8], at + 1):
        number = number << 7 | byte & 127
        if byte < 128:
            return number, end
    return int.from_bytes(number.to_bytes(7, "big") + data[at + 8 : at + 9], "big", signed=True), at + 9


def _outside_of_scopes(part: list[Column], answer: str) -> set[bytes]:
    """Return the series that the scopes in a node's refusal rule out, or none if it lists no scopes.

    Halving takes two requests for each forbidden series, which would use up the rate of a token.
    """
    names = {column.series: "/".join(names_of(column.series)) for column in part}
    lists = (_SCOPES.match(answer.partition(f"may not write {name}: it has ")[2]) for name in names.values())
    if not (found := next(filter(None, lists), None)):
        return set()

    def spellings(text: str) -> set[str]:
        return {text, unicodedata.normalize("NFC", text), unicodedata.normalize("NFD", text)}

    scopes = [scope for _, scope in re.findall(r"""(['"])(.*?)\1""", found[0])]
    globs = [glob for scope in scopes for glob in spellings(scope if "/" in scope else f"{scope}/*")]
    return {
        series
        for series, name in names.items()
        if not any(fnmatch.fnmatchcase(one, glob) for one in spellings(name) for glob in globs)
    }


def _lines_of(columns: Iterable[Column]) -> Iterator[bytes]:
    """Yield readings as InfluxDB's line protocol."""
    for column in columns:
        form = {FLOAT: b"%s%r %d\n", INTEGER: b"%s%di %d\n", BOOLEAN: b"%s%d %d\n", TEXT: b'%s"%s" %d\n'}[
            column.kind
        ]
        for time_ns, value in column:
            yield form % (
                column.series,
                _escaped(value, '"\\').encode() if column.kind == TEXT else value,
                time_ns,
            )


def _columns_of(lines: Iterable[bytes]) -> list[Column]:
    """Read what `_lines_of` wrote. Damaged lines are left out."""
    columns: dict[Key, Column] = {}
    value: float | str
    for found in filter(None, map(_LINE.fullmatch, lines)):
        series, text, time_ns = found.groups()
        try:
            if text.startswith(b'"'):
                kind, value = TEXT, _unescaped(text[1:-1].decode(), '"\\')
            else:
                kind, value = (INTEGER, int(text[:-1])) if text.endswith(b"i") else (FLOAT, float(text))
            if (series, kind) not in columns:
                names_of(series)
                columns[series, kind] = Column((series, kind))
            columns[series, kind].append(int(time_ns), value)
        except (ValueError, struct.error):
            continue
    return [column for column in columns.values() if column]


def is_given(value: object) -> bool:
    """Return whether a value is neither None nor the NA of pandas."""
    return type(value) is float or (value is not None and type(value).__name__ != "NAType")


def _is_reading(value: Any) -> bool:
    return is_given(value) and not (isinstance(value, float) and math.isnan(value))


def _kind_of(value: Number) -> str:
    if isinstance(value, int):
        return BOOLEAN if isinstance(value, bool) else INTEGER
    # Accept any number that converts to a float, such as numpy's, but no text.
    if isinstance(value, (str, bytes)):
        raise ValueError(f"{value!r} is no number to store; write_text stores text")
    if not math.isfinite(value):
        raise ValueError(f"{value!r} is no number to store")
    return FLOAT


def checked_text(text: object) -> str:
    if not isinstance(text, str):
        raise ValueError(f"{text!r} is no text to store; write stores numbers")
    if (size_bytes := len(text.encode())) > TEXT_BYTES_MAX:
        raise ValueError(f"a text of {size_bytes} bytes is too long; it may have {TEXT_BYTES_MAX}")
    return text


def series_of(sensor: str, metric: str) -> bytes:
    """Return a line of InfluxDB's line protocol up to its value."""
    for what, name in (("sensor", sensor), ("metric", metric)):
        if not isinstance(name, str) or not name or _CONTROL.search(name) or name.endswith("\\"):
            raise ValueError(f"a {what} cannot be called {name!r}")
    if metric.startswith("#"):
        # A line that begins with # would be a comment. This spelling gives the same series.
        if sensor.startswith("#"):
            raise ValueError("a sensor and its metric cannot both begin with #")
        return f"{_escaped(sensor, ', ')} {_escaped(metric, ',= ')}=".encode()
    return f"{_escaped(metric, ', ')},sensor={_escaped(sensor, ',= ')} value=".encode()


@functools.lru_cache(maxsize=10_000)
def names_of(series: bytes) -> tuple[str, str]:
    """Return the sensor and the metric that `series_of` was given."""
    if series.startswith(b"\0"):
        # raftberry_grpc's spelling of names that line protocol cannot hold.
        sensor, metric = series[1:-1].decode().split(" ")
        return unquote(sensor), unquote(metric)
    head, field = re.split(r"(?<!\\) ", series.decode()[:-1])
    if field.startswith("#"):
        return _unescaped(head, ", "), _unescaped(field, ",= ")
    metric, sensor = re.split(r"(?<!\\),sensor=", head)
    return _unescaped(sensor, ",= "), _unescaped(metric, ", ")


def _unescaped(name: str, special: str) -> str:
    return re.sub(rf"\\([{re.escape(special)}])", r"\1", name)


def _escaped(name: str, special: str) -> str:
    return "".join(f"\\{letter}" if letter in special else letter for letter in name)


def _fingerprint(token: str) -> bytes:
    """Return the prefix of the CA's SHA-256 that a token contains. It is empty for an unencrypted cluster."""
    if not token:
        return b""
    try:
        content = base64.urlsafe_b64decode(token.strip()[len("rbt1_") :])
    except (binascii.Error, ValueError):
        content = b""
    if not token.startswith("rbt1_") or len(content) != 48:
        raise ValueError("the token is not whole: copy the line again, from rbt1_ to its end")
    return content[:16] if any(content[:16]) else b""


def _reason(body: bytes) -> str:
    text = body.decode("utf-8", "replace").strip()
    try:
        found = json.loads(text)
    except ValueError:
        return text[:1000]
    return str(found.get("error", text))[:1000] if isinstance(found, dict) else text[:1000]


def _steady_ns() -> int:
    """Return the nanoseconds of a clock that cannot be set and keeps running while the machine sleeps."""
    return (
        time.clock_gettime_ns(time.CLOCK_BOOTTIME) if hasattr(time, "CLOCK_BOOTTIME") else time.monotonic_ns()
    )
