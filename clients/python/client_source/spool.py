"""The spool: readings that wait on disk."""

from __future__ import annotations

import contextlib
import enum
import os
import sqlite3
import time
from collections.abc import Iterator, Sequence

from client_source.columns import Column, Key, Queue, SizeOf, count_of, merge_into, merged, packed_size
from client_source.limits import (
    BATCH_BYTES,
    MEMORY_BYTES_MAX,
    RESPONSE_TIMEOUT_S,
    RETRY_DELAY_MAX_S,
    SPOOL_AFTER_S,
    SPOOL_BYTES_MAX,
)
from client_source.reports import Loss, counted
from client_source.spool_file import ExclusiveFile, Span, SpoolFile, is_unwritable
from client_source.spool_rows import (
    LINES,
    PACKED,
    PAGE_BYTES,
    REFUSED,
    ROW_BYTES,
    flags_for,
    pack_rows,
    parse_line,
    unpack_row,
)

_SPARSE_ROWS_MAX = 100
"""How many nearly empty rows of refused readings stay in place. A cron job adds one at each run, and reads them all."""


class SpoolState(enum.Enum):
    WORKING = enum.auto()
    UNWRITABLE = enum.auto()
    """The disk is full or read-only. What the file holds is still sent."""
    UNREADABLE = enum.auto()
    CLOSED = enum.auto()


class SpoolFailed(Exception):
    """The spool has done nothing. Its `state` and `problem` say why."""


class Spool:
    """Readings in an SQLite file, oldest first. One thread at a time may use it.

    The rows of the request in flight stay in the file, but are not counted or dropped. Once they are acknowledged, they
    are skipped until they can be deleted, which takes free space. Refused readings wait uncounted for the next
    program, and are dropped first. If it is refused too, their rows stay in place.
    """

    def __init__(self, file: SpoolFile, bytes_max: int = 0, *, refused_until: int = 0) -> None:
        """Touch no disk. Without a call of `open`, the file is created when readings first need it.

        refused_until: the last id of the refused readings that this program has tried already.
        """
        self.path = file.path
        self.is_exclusive = file.is_exclusive
        # An empty file has six pages.
        self.bytes_max = max(bytes_max or SPOOL_BYTES_MAX, 16 * PAGE_BYTES)
        self.state = SpoolState.WORKING
        self.problem = ""
        self.count = 0
        self.losses: list[Loss] = []
        self.log_lines: list[str] = []
        """Both wait here until the spool's user holds no lock, and reports them."""

        self.last_refused_id = 0
        self._file = file
        self._is_postponed = True
        """Whether the file is yet to be created. Until then, a failure to create it is no lasting trouble."""

        self._in_flight: Span | None = None
        self._acknowledged: list[Span] = []
        self._refused = Queue()
        self._retried_until: int | None = None
        """The last id of the refused readings that earlier programs have left."""

        self._refused_again_until = refused_until
        """The last id of those that this program has tried in vain."""

        self._in_flight_count = self._in_flight_rows = 0
        self._refused_again: list[Column] = []
        self._retry_s = 0.0

    def open(self) -> Spool:
        """Open or create the file now. Raises the file's `open_error`, unless the disk is full or read-only."""
        self._is_postponed, self.state = False, SpoolState.UNREADABLE
        try:
            self._open()
            self._write_pending()
        except (OSError, sqlite3.Error) as error:
            if not is_unwritable(self.path, error):
                self._file.close()
                raise self._file.open_error(error) from error
            self._fail(SpoolState.UNWRITABLE, error)
        return self

    @property
    def is_unused(self) -> bool:
        """Whether it has neither a file nor readings, so that another spool may take its place."""
        return self._is_postponed and not self._refused.columns and self.state is not SpoolState.CLOSED

    @property
    def waiting(self) -> int:
        """The number of readings that `fetch` has yet to return."""
        return self.count

    @property
    def has_in_flight(self) -> bool:
        return self._in_flight is not None

    @property
    def is_retrying_refused(self) -> bool:
        """Whether the readings in flight are those that were refused to an earlier program."""
        return self._in_flight is not None and self._in_flight.table == REFUSED

    @property
    def has_readings(self) -> bool:
        return self.count > 0 and self.state in (SpoolState.WORKING, SpoolState.UNWRITABLE)

    @property
    def room_bytes(self) -> int:
        return self.bytes_max - self._file.size_bytes

    def add(self, columns: Sequence[Column], *, is_in_flight: bool = False) -> None:
        """Store readings, durable when this returns. The oldest give way if the spool is full. Raises SpoolFailed."""
        with self._failing_to(SpoolState.UNWRITABLE):
            if self._is_postponed:
                self._open()
            self._append(columns, is_in_flight=is_in_flight)

    def fetch(self, bytes_max: int, size_of: SizeOf) -> list[Column]:
        """Return the oldest readings, of about `bytes_max`. Damaged ones become a loss. Raises SpoolFailed."""
        with self._failing_to(SpoolState.UNREADABLE):
            for table in self._file.tables():
                columns, count, row_count, last = self._read(table, bytes_max, size_of)
                if last:
                    self._in_flight = Span(table, self._unsent_after_id(table), last)
                    self._in_flight_count, self._in_flight_rows = count, row_count
                    self.count = max(0, self.count - count)
                    if (lost := count - count_of(columns)) > 0:
                        text = f"the spool {self.path} is corrupt: {counted(lost, 'is', 'are')} lost"
                        self.losses.append(Loss("damage", text, lost))
                    return columns
            self.count = 0
            return []

    def acknowledge(self) -> None:
        """Remove the readings in flight, now or when the disk allows it."""
        span, self._in_flight = self._in_flight, None
        refused, self._refused_again = self._refused_again, []
        if (
            span
            and refused
            and count_of(refused) == self._in_flight_count
            and not self._should_compact(refused)
        ):
            self._refused_again_until = span.last
            return
        if span is None:
            if self._is_postponed:
                self.problem = ""
            self.keep_refused(refused)
            return
        # First, so that the write of the refused readings also frees their former rows.
        self._acknowledged = [
            earlier for earlier in self._acknowledged if not span.covers_start_of(earlier)
        ] + [span]
        self.keep_refused(refused)
        if self.state is SpoolState.WORKING:
            self._save()
        if self.count == 0 and self._file.is_open:
            # Another writer with the same file may have added readings.
            with contextlib.suppress(SpoolFailed), self._failing_to(SpoolState.UNREADABLE):
                self.count = self._count_unsent()

    def keep_refused(self, columns: Sequence[Column]) -> None:
        """Keep refused readings for the next program. Like those of an outage, they are written within seconds."""
        if self.is_retrying_refused:
            self._refused_again += columns
            return
        for column in columns:
            self._refused.add_column(column)
        if self._refused.size_bytes >= BATCH_BYTES and self.state is SpoolState.WORKING:
            self._save()
        if self._refused.size_bytes > MEMORY_BYTES_MAX // 8:
            self._drop_refused(len(self._refused.columns) // 2)

    def maintain(self) -> None:
        """Write the refused readings that have waited long enough, and try a spool that has failed again."""
        if self._is_postponed and self.state is SpoolState.UNREADABLE and time.monotonic() >= self._retry_s:
            # The next attempt is left to readings that need the file.
            self.state = SpoolState.WORKING
        if self.state is SpoolState.WORKING:
            if self._refused.columns and time.monotonic() - self._refused.columns[0].began_s >= SPOOL_AFTER_S:
                self._save()
        elif self.state is not SpoolState.CLOSED and time.monotonic() >= self._retry_s:
            self._save()

    def close(self) -> None:
        if self.state is SpoolState.CLOSED:
            return
        if self._refused.columns or self._acknowledged:
            self._save()
        self._drop_refused(len(self._refused.columns))
        self._file.close()
        self.state = SpoolState.CLOSED

    def retry_now(self) -> None:
        """Try a spool that has failed again, before its time."""
        self._retry_s = 0.0
        self.maintain()

    def _should_compact(self, refused: Sequence[Column]) -> bool:
        """Return whether to rewrite the rows in flight, because their readings would fit into far fewer."""
        # Rows that were written together are at least a quarter full, so they are not rewritten at each start.
        dense_rows_max = 4 * sum(map(packed_size, refused)) // ROW_BYTES
        return self.state is SpoolState.WORKING and self._in_flight_rows > max(
            _SPARSE_ROWS_MAX, dense_rows_max
        )

    def _drop_refused(self, columns: int) -> None:
        # They were reported when they were refused.
        if lost := count_of(self._refused.pop() for _ in range(columns)):
            self.log_lines.append(
                f"the spool cannot be written: {counted(lost, 'is', 'are', kind='refused ')} lost"
            )

    def _open(self) -> None:
        if self._is_postponed:
            os.makedirs(os.path.dirname(self.path), 0o700, exist_ok=True)
        try:
            self._file.open(self.losses, self.log_lines)
            if self._retried_until is None:
                self._retried_until = self.last_refused_id = self._file.last_id(REFUSED)
            self.count = self._count_unsent()
        except BaseException:
            self._file.close()
            raise
        if self._is_postponed:
            self._is_postponed, self.problem = False, ""
            self._file.prepare()

    def _save(self) -> None:
        """Write what is pending. A failure shows in `state`."""
        with contextlib.suppress(SpoolFailed), self._failing_to(SpoolState.UNWRITABLE):
            if not self._file.is_open:
                self._open()
            elif self.state is not SpoolState.WORKING:
                self._recover()
            self._write_pending()

    def _recover(self) -> None:
        """Prepare an open file for another attempt to write it."""
        self._file.reconnect_if_writable()
        if isinstance(self._file, ExclusiveFile) and self._is_drained():
            self._file.clear()
            self._acknowledged = []

    def _is_drained(self) -> bool:
        """Return whether all rows of the file are acknowledged."""
        if not self._acknowledged or self._in_flight or self._refused.columns or self._count_unsent():
            return False
        if self._refused_again_until:
            return False
        refused = {LINES: "id < 0", REFUSED: f"id > {self._retried_until}"}
        return not any(
            self._file.count(table, refused[table]) for table in self._file.tables() if table in refused
        )

    def _write_pending(self) -> None:
        if self.state is not SpoolState.WORKING:
            self._file.prepare()
            self.count = self._count_unsent()
        # Acknowledged rows may be the only other copy of refused readings, so these come first.
        if refused := merged(self._refused.columns):
            with self._file.transaction():
                span = self._file.insert(REFUSED, pack_rows(refused, flags_for(REFUSED, refused)))
            self._refused, self.last_refused_id = Queue(), span.last
        while self._acknowledged:
            self._file.delete(self._acknowledged[-1])
            self._acknowledged.pop()
        if refused:
            # Only now, because both copies together may exceed the limit.
            with self._file.transaction():
                lost, lost_refused = self._make_room()
            self._note_dropped(lost, lost_refused)
        self.state, self.problem = SpoolState.WORKING, ""

    def _append(self, columns: Sequence[Column], *, is_in_flight: bool) -> None:
        in_flight = self._in_flight
        try:
            with self._file.transaction():
                span = self._file.insert(PACKED, pack_rows(columns, flags_for(PACKED, columns)))
                if is_in_flight:
                    self._in_flight = span
                lost, lost_refused = self._make_room()
        except BaseException:
            self._in_flight = in_flight
            raise
        if not is_in_flight:
            self.count += count_of(columns)
        self._note_dropped(lost, lost_refused)

    def _note_dropped(self, lost: int, lost_refused: int) -> None:
        self.count = max(0, self.count - lost)
        if lost:
            self.losses.append(
                Loss("full", f"the spool is full: {lost} of the oldest readings are lost", lost)
            )
        if lost_refused:
            self.log_lines.append(
                f"the spool is full: {counted(lost_refused, 'is', 'are', kind='refused ')} lost"
            )

    def _make_room(self) -> tuple[int, int]:
        """Drop rows until the file is within its limit. Return how many waiting and refused readings they had."""
        lost = lost_refused = 0
        while self._file.excess_bytes(self.bytes_max) > 0:
            if count := self._drop_refused_row():
                lost_refused += count
            elif count := self._drop_waiting_row():
                lost += count
            else:
                break
        return lost, lost_refused

    def _drop_refused_row(self) -> int:
        for condition in (f"id <= {self._refused_again_until}", f"id > {self._retried_until}"):
            if count := self._file.drop_first(REFUSED, condition):
                return count
        return 0

    def _drop_waiting_row(self) -> int:
        for table in (REFUSED, LINES, PACKED):
            if count := self._file.drop_first(table, self._unsent(table)):
                return count
        return 0

    def _unsent_after_id(self, table: str) -> int:
        """Return the id above which the rows of a table are sent."""
        return self._refused_again_until if table == REFUSED else 0

    def _unsent(self, table: str) -> str:
        """Return the SQL condition for the rows of a table that wait to be sent."""
        first = self._unsent_after_id(table)
        spans = [span for span in (*self._acknowledged, self._in_flight) if span and span.table == table]
        # SQLite seeks by this first term, and would scan for the others.
        terms = [f"id > {max((span.last for span in spans if span.after == first), default=first)}"]
        terms += [f"id NOT BETWEEN {span.after + 1} AND {span.last}" for span in spans if span.after > first]
        if table == REFUSED:
            terms.append(f"id <= {self._retried_until}")
        return " AND ".join(terms)

    def _count_unsent(self) -> int:
        return sum(self._file.count(table, self._unsent(table)) for table in self._file.tables())

    def _read(self, table: str, bytes_max: int, size_of: SizeOf) -> tuple[list[Column], int, int, int]:
        """Return the intact readings of a table's first rows, how many they should hold, their number and last id."""
        columns: dict[Key, Column] = {}
        count = row_count = last = memory_bytes = 0
        with contextlib.closing(self._file.rows(table, self._unsent(table))) as rows:
            while bytes_max > 0 and memory_bytes < BATCH_BYTES and (row := rows.fetchone()):
                last, stated, data, crc = row
                row_count += 1
                found = parse_line(data, crc) if table == LINES else unpack_row(data)
                count += count_of(found) or min(max(1, stated), ROW_BYTES)
                for column in found:
                    bytes_max -= size_of(column)
                    memory_bytes += merge_into(columns, column)
        return list(columns.values()), count, row_count, last

    @contextlib.contextmanager
    def _failing_to(self, state: SpoolState) -> Iterator[None]:
        if self.state is SpoolState.CLOSED:
            raise SpoolFailed
        try:
            yield
        except (sqlite3.Error, OSError) as error:
            if isinstance(error, (sqlite3.OperationalError, OSError)):
                self._fail(state, error)
            else:
                # Waiting does not mend damage. The salvaged file may give the same ids to other rows.
                self._file.close()
                self._fail(state, error)
                self._in_flight, self._acknowledged, self._retry_s = None, [], 0.0
            raise SpoolFailed from error

    def _fail(self, state: SpoolState, error: Exception) -> None:
        self.state = state if self._file.is_open else SpoolState.UNREADABLE
        verb = "written" if state is SpoolState.UNWRITABLE else "read"
        self.problem = f"the spool {self.path} cannot be {verb}, so new readings wait in memory: {error}"
        self._retry_s = time.monotonic() + RETRY_DELAY_MAX_S


def open_shared(path: str | os.PathLike[str], bytes_max: int = 0) -> Spool:
    """Open or create a file with which several Writers take turns. Raises sqlite3.OperationalError."""
    return Spool(SpoolFile(path, RESPONSE_TIMEOUT_S), bytes_max).open()


def open_exclusive(path: str | os.PathLike[str], bytes_max: int = 0, *, wait_s: float = 1.0) -> Spool:
    """Open or create a file for one client, and wait `wait_s` for one that may be ending just now. Raises OSError."""
    return Spool(ExclusiveFile(path, wait_s), bytes_max).open()
