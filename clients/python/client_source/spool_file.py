"""The SQLite file of a spool: its locks, its statements and its repair."""

from __future__ import annotations

import contextlib
import errno
import importlib
import os
import sqlite3
import time
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from client_source.limits import BATCH_BYTES, RESPONSE_TIMEOUT_S
from client_source.reports import Loss, counted
from client_source.spool_rows import COUNT_SQL, LINES, PACKED, PAGE_BYTES, REFUSED, ROW_BYTES
from client_source.spool_salvage import readable_rows

_RENAME_WAIT_S = 1.0
"""How long a client waits for another one to replace a damaged file. From then on, SQLite locks the new one."""

_PACKED_LAYOUT = "(id INTEGER PRIMARY KEY AUTOINCREMENT, count INTEGER NOT NULL, data BLOB NOT NULL)"
_LAYOUTS = {
    LINES: "(id INTEGER PRIMARY KEY AUTOINCREMENT, line BLOB NOT NULL, crc BLOB)",
    REFUSED: _PACKED_LAYOUT,
    PACKED: _PACKED_LAYOUT,
}


NO_SPOOL = "it is no spool, and was left as it is"


class Span(NamedTuple):
    """The rows of a table with an id above `after`, up to `last`."""

    table: str
    after: int
    last: int

    def covers_start_of(self, other: Span) -> bool:
        return other.table == self.table and self.after <= other.after < self.last


class SpoolFile:
    """The tables of a spool. Opening and reading write nothing, so that they work on a full or read-only disk."""

    is_exclusive = False
    """Whether no other client can add readings to the file."""

    def __init__(self, path: str | os.PathLike[str], timeout_s: float) -> None:
        self.path = os.path.abspath(os.path.expanduser(path))
        self._timeout_s = timeout_s
        self.size_bytes = 0
        self._connection: sqlite3.Connection | None = None
        self._is_read_only = False
        self._uncounted_bytes = 0
        """SQLite's own bytes beside the lines of 0.5.0, which left them out of its limit. Its readings must fit."""

    @property
    def is_open(self) -> bool:
        return self._connection is not None

    def open(self, losses: list[Loss], log_lines: list[str]) -> None:
        """Open the file. If it is damaged, put it aside, begin a new one with its readable rows, and note the loss."""
        os.makedirs(os.path.dirname(self.path), exist_ok=True)
        with _folder_lock(self.path, _RENAME_WAIT_S, is_shared=True):
            damage = self._connect_or_find_damage()
        if damage:
            with _folder_lock(self.path, RESPONSE_TIMEOUT_S, is_shared=False):
                # Another client may have salvaged it meanwhile.
                if damage := self._connect_or_find_damage():
                    aside = self._put_aside()
                    log_lines.append(
                        f"the spool is corrupt, or is no spool ({damage}): the file is now {aside}"
                    )
                    losses.append(self._salvage(aside))
                    self._connect(must_check=True)
        if self.last_id(LINES):
            lines_bytes = self._number(f"SELECT total(length(line)) FROM {LINES}")
            self._uncounted_bytes = os.path.getsize(self.path) - lines_bytes
        self.excess_bytes(0)

    def open_error(self, cause: Exception) -> Exception:
        why = "another client or program is using it" if is_locked(cause) else cause
        # Programs with a Writer may catch SQLite's error.
        return sqlite3.OperationalError(
            f"the spool {self.path} cannot be opened: {why}. Name an unused file in a folder that this user may write"
        )

    def close(self) -> None:
        connection, self._connection = self._connection, None
        if connection is not None:
            connection.close()

    def reconnect_if_writable(self) -> None:
        if self._is_read_only and os.access(self.path, os.W_OK):
            self._connect()

    def prepare(self) -> None:
        """Create the missing tables. This always writes, and so shows whether the disk allows that."""
        with contextlib.suppress(OSError):
            # SQLite never lets others write a file, so its owner has shared such a one on purpose.
            if (mode := os.stat(self.path).st_mode) & 0o077 and not mode & 0o022:
                os.chmod(self.path, 0o600)
        if not self.tables():
            self._execute(f"PRAGMA page_size = {PAGE_BYTES}")
            self._execute("PRAGMA auto_vacuum = FULL")
        with self.transaction():
            # A write that changes nothing: a Writer may share its file with the program's own tables.
            self._execute(f"PRAGMA user_version = {self._number('PRAGMA user_version')}")
            for table, layout in _LAYOUTS.items():
                self._execute(f"CREATE TABLE IF NOT EXISTS {table} {layout}")
            # Up to 0.5.0, refused lines had falling ids below zero.
            self._execute(f"UPDATE {LINES} SET id = {self.last_id(LINES)} - id WHERE id < 0")

    @contextlib.contextmanager
    def transaction(self) -> Iterator[None]:
        self._execute("BEGIN IMMEDIATE")
        try:
            yield
            self._execute("COMMIT")
        finally:
            if self._connection is not None:
                self._connection.rollback()

    def tables(self) -> list[str]:
        present = {name for (name,) in self._execute("SELECT name FROM sqlite_master")}
        return [table for table in COUNT_SQL if table in present]

    def last_id(self, table: str) -> int:
        return max(0, self._number(f"SELECT max(id) FROM {table}")) if table in self.tables() else 0

    def count(self, table: str, condition: str) -> int:
        return self._number(f"SELECT total({COUNT_SQL[table]}) FROM {table} WHERE {condition}")

    def rows(self, table: str, condition: str) -> sqlite3.Cursor:
        """Return id, count, bytes and separate checksum of rows. Damage may have changed the type of each."""
        data = "line" if table == LINES else "data"
        crc = "crc" if "crc" in self._column_names(table) else "NULL"
        return self._execute(
            f"SELECT id, CAST(coalesce({COUNT_SQL[table]}, 0) AS INTEGER), CAST(coalesce({data}, '') AS BLOB), "
            f"CAST({crc} AS BLOB) FROM {table} WHERE {condition} ORDER BY id"
        )

    def insert(self, table: str, rows: Iterable[tuple[int, bytes]]) -> Span:
        """Append rows. The id rises by one for each reading, so that a gap tells how many a damaged file has lost."""
        used = self._number(f"SELECT max(seq) FROM sqlite_sequence WHERE name = '{table}'")
        after = last = max(used, self.last_id(table))
        for count, data in rows:
            last += count
            self._execute(f"INSERT INTO {table} VALUES (?, ?, ?)", last, count, data)
        return Span(table, after, last)

    def delete(self, span: Span) -> None:
        """Delete rows in steps, each of which needs little free space for its journal."""
        step = BATCH_BYTES // (64 if span.table == LINES else ROW_BYTES)
        ids = f"SELECT id FROM {span.table} WHERE id > {span.after} AND id <= {span.last} LIMIT {step}"
        while self._execute(f"DELETE FROM {span.table} WHERE id IN ({ids})").rowcount == step:
            pass
        self.excess_bytes(0)

    def drop_first(self, table: str, condition: str) -> int:
        """Delete the first row that meets a condition, and return the number of its readings, or 0 if there is none."""
        first = self._number(f"SELECT id FROM {table} WHERE {condition} ORDER BY id LIMIT 1")
        if not first:
            return 0
        count = self.count(table, f"id = {first}")
        self._execute(f"DELETE FROM {table} WHERE id = {first}")
        return max(1, count)

    def excess_bytes(self, bytes_max: int) -> int:
        """Measure the file as it will be after this transaction, and return by how much it exceeds a limit."""
        pages = self._number("PRAGMA page_count") - self._number("PRAGMA freelist_count")
        self.size_bytes = pages * self._number("PRAGMA page_size")
        if self._uncounted_bytes and not self.last_id(LINES):
            self._uncounted_bytes = 0
        return self.size_bytes - self._uncounted_bytes - bytes_max

    def _connect(self, *, must_check: bool = False) -> None:
        self.close()
        with contextlib.suppress(OSError):
            # SQLite would create a file that everybody can read. It also says why if none can be created.
            os.close(os.open(self.path, os.O_CREAT | os.O_EXCL | os.O_WRONLY, 0o600))
        self._connection = sqlite3.connect(
            self.path, timeout=self._timeout_s, check_same_thread=False, isolation_level=None
        )
        try:
            self._is_read_only = not os.access(self.path, os.W_OK)
            self._configure()
            if must_check and self._execute("PRAGMA quick_check(1)").fetchall() != [("ok",)]:
                raise sqlite3.DatabaseError("it fails SQLite's check")
        except BaseException:
            self.close()
            raise

    def _configure(self) -> None:
        """Set up a new connection. Raise OSError if the file belongs to something else."""
        if self._has_tables() and (names := self._column_names(LINES)) and "line" not in names:
            raise OSError(NO_SPOOL)
        # A queue is used at its two ends only, so SQLite's cache of 2 MB would be wasted.
        self._execute("PRAGMA cache_size = 64")

    def _has_tables(self) -> bool:
        return self._number("SELECT count(*) FROM sqlite_master") > 0

    def _connect_or_find_damage(self) -> Exception | None:
        try:
            self._connect(must_check=True)
        except sqlite3.OperationalError:
            raise
        except (sqlite3.DatabaseError, UnicodeError) as error:
            return error
        return None

    def _put_aside(self) -> str:
        """Rename a damaged file, and return its new path."""
        aside = f"{self.path}.damaged-{time.time_ns()}"
        os.replace(self.path, aside)
        return aside

    def _salvage(self, aside: str) -> Loss:
        """Copy the readable rows of a damaged file."""
        try:
            self._connect()
            self.prepare()
            with self.transaction():
                for table, row in readable_rows(aside):
                    self._execute(f"INSERT OR IGNORE INTO {table} VALUES (?, ?, ?)", *row)
                # Only a loss of the very first rows leaves no gap in the ids.
                lost = self._number(
                    f"SELECT max(id) - min(id) + 1 - total(length(line) > 0) FROM {LINES} WHERE id > 0"
                ) + self._number(f"SELECT max(id) - min(id - count) - total(count) FROM {PACKED}")
                self._execute(f"DELETE FROM {LINES} WHERE length(line) = 0")
                self._execute(f"DELETE FROM {PACKED} WHERE count = 0")
            outcome = f"about {counted(lost, 'is', 'are')} lost" if lost > 0 else "readings may be lost"
        except (sqlite3.Error, OSError) as error:
            lost, outcome = 0, f"its readings cannot be copied ({error})"
        return Loss(aside, f"the spool is corrupt: {outcome}. The file is kept as {aside}", max(0, lost))

    def _column_names(self, table: str) -> list[str]:
        return [row[1] for row in self._execute(f"PRAGMA table_info({table})")]

    def _number(self, query: str) -> int:
        rows = self._execute(query).fetchall()
        return int(rows[0][0] or 0) if rows else 0

    def _execute(self, statement: str, *values: object) -> sqlite3.Cursor:
        if self._connection is None:
            raise OSError("it is not open")
        return self._connection.execute(statement, values)


@contextlib.contextmanager
def _folder_lock(path: str, timeout_s: float, *, is_shared: bool) -> Iterator[None]:
    """Lock the folder of a spool. SQLite cannot lock a damaged file, and a full disk has no room for a lock file.

    The block runs even without the lock: Windows has none, and a cron job may run under `flock` on this very folder.
    """
    deadline_s = time.monotonic() + timeout_s
    with contextlib.ExitStack() as stack:
        with contextlib.suppress(ImportError, OSError):
            fcntl = importlib.import_module("fcntl")
            folder = os.open(os.path.dirname(path), os.O_RDONLY)
            stack.callback(os.close, folder)
            while time.monotonic() < deadline_s:
                with contextlib.suppress(BlockingIOError):
                    fcntl.flock(folder, (fcntl.LOCK_SH if is_shared else fcntl.LOCK_EX) | fcntl.LOCK_NB)
                    # Closing would not release it while a forked child has a copy.
                    stack.callback(fcntl.flock, folder, fcntl.LOCK_UN)
                    break
                time.sleep(0.01)
        yield


def is_locked(error: BaseException | None) -> bool:
    """Return whether an error of SQLite means that another connection has the file."""
    return str(error) == "database is locked"


def is_unwritable(path: str, error: Exception) -> bool:
    """Return whether the disk is the cause of an error, by being full or read-only."""
    if isinstance(error, OSError):
        return error.errno in (errno.ENOSPC, errno.EDQUOT, errno.EROFS)
    # SQLite passes no errno on, and before Python 3.11 not even its own code.
    if str(error) in ("database or disk is full", "disk I/O error"):
        return True
    if is_locked(error) or os.path.isdir(path) or not hasattr(os, "statvfs"):
        return False
    disk = os.statvfs(os.path.dirname(path))
    return bool(disk.f_flag & os.ST_RDONLY) or disk.f_bavail == 0 or (disk.f_files > 0 and disk.f_favail == 0)


_IN_USE = (
    "another client or program is using it. That may be this very program: under Flask's reloader or gunicorn, in a "
    "notebook's cell that is run again, or in a process that multiprocessing spawns, which imports __main__ again. "
    'Give a directory, as in spool="spool/": each client then takes a file of its own'
)


class ExclusiveFile(SpoolFile):
    """A file that keeps SQLite's lock. So readings leave it in order, and it can be emptied on a full disk.

    It is never shared with a program's own tables, and never made from a file of another kind.
    """

    is_exclusive = True

    def open_error(self, cause: Exception) -> OSError:
        if is_locked(cause):
            return OSError(f"the spool {self.path} cannot be opened: {_IN_USE}")
        return OSError(str(super().open_error(cause)))

    def clear(self) -> None:
        """Delete all rows without a journal, for which a full disk has no room. No reading is left to damage."""
        self._execute("PRAGMA journal_mode = OFF")
        try:
            with self.transaction():
                for table in self.tables():
                    self._execute(f"DELETE FROM {table}")
        finally:
            self._execute("PRAGMA journal_mode = DELETE")

    def _configure(self) -> None:
        has_tables = self._has_tables()
        if has_tables and not self._column_names(LINES):
            raise OSError(NO_SPOOL)
        super()._configure()
        self._execute("PRAGMA locking_mode = EXCLUSIVE")
        # In this mode, the journal would keep its largest size beside the file.
        self._execute("PRAGMA journal_size_limit = 0")
        if has_tables and not self._is_read_only:
            self._execute("BEGIN EXCLUSIVE")
            self._execute("COMMIT")

    def _put_aside(self) -> str:
        with open(self.path, "rb") as file:
            # A block that an SD card has lost reads as zeros or ones.
            has_sqlite_header = b"SQLite format 3".startswith(file.read(15).strip(b"\0\xff"))
        if not has_sqlite_header and not any(readable_rows(self.path)):
            raise OSError(NO_SPOOL)
        return super()._put_aside()


def count_if_unlocked(path: str, refused_until: int = 0) -> int | None:
    """Return the number of readings in a spool, or None if a client has it. Writes nothing. Raises SQLite's errors.

    Refused readings count only if their id is above `refused_until`.
    """
    with contextlib.closing(sqlite3.connect(path, timeout=0)) as database:
        try:
            present = {name for (name,) in database.execute("SELECT name FROM sqlite_master")}
            conditions = {REFUSED: f"id > {refused_until}"}
            queries = [
                f"SELECT total({COUNT_SQL[table]}) FROM {table} WHERE {conditions.get(table, 1)}"
                for table in COUNT_SQL
                if table in present
            ]
            return sum(int(database.execute(query).fetchone()[0]) for query in queries)
        except sqlite3.OperationalError as error:
            if is_locked(error):
                return None
            raise
