"""Write sensor readings to a Raftberry cluster, and keep them while it cannot be reached.

    from raftberry_client import Writer

    with Writer(["pi-1.local", "pi-2.local"], token="rbt1_...", spool="~/greenhouse/spool.db") as writer:
        writer.write("greenhouse", temperature=21.5, humidity=61)

Standard library only, Python 3.9 or newer. This file may be copied beside a program.
"""

from __future__ import annotations

import atexit
import base64
import binascii
import hashlib
import http.client
import json
import logging
import math
import os
import random
import re
import signal
import sqlite3
import ssl
import threading
import time
import unicodedata
from collections import deque
from collections.abc import Iterable, Mapping, Sequence
from types import FrameType
from typing import Any, NamedTuple, Union
from urllib.parse import urlsplit

__all__ = ["Writer"]
__version__ = "0.4.0"

log = logging.getLogger("raftberry_client")

WEB_PORT = 7442
BATCH_READINGS = 5_000
BATCH_BYTES = 1 << 20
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

_NAMES = re.compile(rb".*?(?<!\\) .*?(?<!\\)=")
"""Measurement, tags and field of a line. No name ends with a backslash."""

_SPLIT_RETRIES = 4

Number = Union[int, float, bool]


class _Reading(NamedTuple):
    """A line without its time, the time (0 while the clock is not set), and the `_steady_ns` of its arrival."""

    stem: bytes
    time_ns: int
    steady_ns: int

    def line(self) -> bytes:
        return b"%s %d\n" % (self.stem, self.time_ns)


class _Unreachable(Exception):
    """No node took the readings. They may be sent again as they are."""


class _TooLarge(Exception):
    """The node wants fewer readings at once."""


class _Refused(Exception):
    """The node will never take at least one of the readings. All others are stored."""


class _Forbidden(_Refused):
    """The token may write other series, but not these."""


class Writer:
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
        self._spool = _Spool(os.path.abspath(os.path.expanduser(spool))) if spool else None
        self._waiting: deque[_Reading] = deque()
        self._waiting_bytes = 0
        self._sending: list[_Reading] = []
        self._last_time_ns = 0
        self._changed = threading.Condition()
        self._is_closing = False
        self._give_up_s = math.inf
        self._next_complaint_s: dict[str, float] = {}
        self._thread = threading.Thread(target=self._run, name="raftberry-writer", daemon=True)
        self._thread.start()
        _open_writers.add(self)
        if self._spool is not None:
            _close_on_terminate()

    def write(self, sensor: str, metrics: Mapping[str, Number] | None = None, **more: Number) -> None:
        """Take readings of a sensor and return at once.

        `write("pi", {"cpu load": 0.3})` is for metrics whose names are not Python identifiers. A value of None or
        NaN is left out.
        """
        values = {**(metrics or {}), **more}
        self._take(
            [_stem(sensor, name, _number(value)) for name, value in values.items() if _is_reading(value)]
        )

    def write_text(
        self, sensor: str, metrics: Mapping[str, str | None] | None = None, **more: str | None
    ) -> None:
        """Take texts of a sensor, such as `state="open"`, and return at once. A value of None is left out.

        A text stays text, also "21.5". It has at most TEXT_BYTES_MAX bytes of UTF-8.
        """
        values = {**(metrics or {}), **more}
        self._take([_stem(sensor, name, _quoted(text)) for name, text in values.items() if text is not None])

    def _take(self, stems: Sequence[bytes]) -> None:
        steady_ns = _steady_ns()
        with self._changed:
            if self._is_closing:
                raise ValueError("this writer is closed")
            now_ns = time.time_ns()
            if now_ns >= CLOCK_SET_NS:
                # Times must differ: a second reading of a series with the same time would replace the first.
                now_ns = self._last_time_ns = max(now_ns, self._last_time_ns + 1)
            else:
                now_ns = 0
            for stem in stems:
                self._waiting.append(_Reading(stem, now_ns, steady_ns))
                self._waiting_bytes += len(stem)
            self._bound_memory()
            self._changed.notify_all()

    @property
    def waiting(self) -> int:
        """Number of readings that are not yet on disk on a majority of the nodes."""
        with self._changed:
            return len(self._waiting) + len(self._sending) + (self._spool.count if self._spool else 0)

    @property
    def is_closed(self) -> bool:
        return self._is_closing

    def flush(self, timeout_s: float = 10.0) -> bool:
        """Wait until every reading is on disk on a majority. Return False if that takes longer than timeout_s."""
        ends_s = time.monotonic() + timeout_s
        with self._changed:
            while self.waiting:
                left_s = ends_s - time.monotonic()
                if left_s <= 0 or not self._thread.is_alive():
                    return False
                self._changed.wait(min(left_s, 0.5))
        return True

    def close(self, timeout_s: float = 5.0) -> None:
        """Send waiting readings for at most timeout_s. The rest goes to the spool, or is dropped with a log line."""
        with self._changed:
            self._is_closing = True
            self._give_up_s = min(self._give_up_s, time.monotonic() + timeout_s)
            self._changed.notify_all()
        # Readings in flight can go to the spool, as a repeat counts once. Without a spool, wait for their answer.
        self._thread.join(timeout_s + (0 if self._spool else RESPONSE_TIMEOUT_S))
        self._keep_the_rest()
        for node in self._nodes:
            node.close()
        _open_writers.discard(self)
        _end_if_terminated()

    def __enter__(self) -> Writer:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    # The sender's thread.

    def _run(self) -> None:
        delay_s = RETRY_DELAY_S
        while True:
            if not self._wait_for_work():
                return
            try:
                self._send_next()
            except _Unreachable as error:
                self._complain("nodes", f"{error}; {self.waiting} readings wait")
                self._spool_what_is_old()
                with self._changed:
                    pause_s = min(
                        delay_s * random.uniform(0.7, 1.3), max(0.0, self._give_up_s - time.monotonic())
                    )
                    self._changed.wait_for(
                        lambda: self._is_closing and self._give_up_s <= time.monotonic(), pause_s
                    )
                delay_s = min(delay_s * 2, RETRY_DELAY_MAX_S)
            except sqlite3.Error as error:
                self._complain("spool", f"the spool {self._spool} cannot be used: {error}")
                time.sleep(RETRY_DELAY_S)
            else:
                delay_s = RETRY_DELAY_S

    def _wait_for_work(self) -> bool:
        """Wait for readings to send. Return False once the writer is closed and has no readings or no time left."""
        with self._changed:
            while True:
                has_work = bool(self._waiting) or bool(self._spool and self._spool.count)
                if self._is_closing and (not has_work or time.monotonic() >= self._give_up_s):
                    return False
                if has_work and self._is_datable():
                    return True
                self._changed.wait(1.0 if has_work else None)

    def _is_datable(self) -> bool:
        """Return whether the first reading has a time, or can have one now."""
        return not self._waiting or self._waiting[0].time_ns > 0 or time.time_ns() >= CLOCK_SET_NS

    def _send_next(self) -> None:
        """Send one batch of the readings in memory, which are the newest, then one batch from the spool."""
        with self._changed:
            self._sending = self._take_batch()
        try:
            self._keep_forbidden(self._send([reading.line() for reading in self._sending]))
        except BaseException:
            with self._changed:
                self._waiting.extendleft(reversed(self._sending))
                self._waiting_bytes += sum(len(reading.stem) for reading in self._sending)
                self._sending = []
            raise
        with self._changed:
            self._sending = []
            self._changed.notify_all()
        if self._spool and self._spool.count:
            last, lines = self._spool.first(BATCH_READINGS)
            self._keep_forbidden(self._send(lines))
            with self._changed:
                self._spool.remove(last)
                self._changed.notify_all()

    def _take_batch(self) -> list[_Reading]:
        offset_ns = time.time_ns() - _steady_ns()
        batch: list[_Reading] = []
        size = 0
        while self._waiting and len(batch) < BATCH_READINGS and size < BATCH_BYTES:
            reading = self._waiting.popleft()
            self._waiting_bytes -= len(reading.stem)
            size += len(reading.stem)
            batch.append(
                reading if reading.time_ns else reading._replace(time_ns=reading.steady_ns + offset_ns)
            )
        return batch

    def _send(self, lines: Sequence[bytes]) -> list[bytes]:
        """Send lines until they are stored or refused, and return those that the token may not write.

        Raise _Unreachable if no node takes them.
        """
        forbidden: list[bytes] = []
        parts = [lines] if lines else []
        while parts:
            part = parts.pop()
            try:
                self._send_part(b"".join(part), 0 if part is lines else _SPLIT_RETRIES)
            except (_TooLarge, _Refused) as error:
                first = part[0].decode("utf-8", "replace").strip()
                part = sorted(part, key=_series_of)
                starts = [n for n in range(1, len(part)) if _series_of(part[n - 1]) != _series_of(part[n])]
                if isinstance(error, _Forbidden) and not starts:
                    log.error("refused for this token: %d readings such as %s: %s", len(part), first, error)
                    forbidden += part
                elif len(part) == 1:
                    log.error("refused for good: %s: %s", first, error)
                else:
                    # Most refusals are of a whole series, so divide between series first.
                    middle = starts[len(starts) // 2] if starts else len(part) // 2
                    parts += [part[middle:], part[:middle]]
        return forbidden

    def _send_part(self, body: bytes, retries: int) -> None:
        """Send a body. Retries let the search for a refused reading outlast a token's rate limit."""
        for number in range(retries):
            try:
                return self._send_to_any(body)
            except _Unreachable:
                pause_s = RETRY_DELAY_S * 2**number
                if time.monotonic() + pause_s >= self._give_up_s:
                    raise
                time.sleep(pause_s)
        return self._send_to_any(body)

    def _keep_forbidden(self, lines: Sequence[bytes]) -> None:
        """Keep readings for the next writer, whose token may be the right one."""
        if lines and self._spool is not None:
            try:
                self._spool.add(lines, is_held=True)
            except (sqlite3.Error, OSError) as error:
                self._complain("spool", f"the spool {self._spool} takes nothing: {error}")

    def _send_to_any(self, body: bytes) -> None:
        """Try each node once, beginning with the one that answered last."""
        reasons = []
        for _ in range(len(self._nodes)):
            try:
                self._nodes[0].post(body)
                return
            except _Unreachable as error:
                reasons.append(f"{self._nodes[0].name}: {error}")
                self._nodes.append(self._nodes.pop(0))
                self._spool_what_is_old()
        raise _Unreachable("no node takes readings: " + "; ".join(reasons))

    def _spool_what_is_old(self) -> None:
        if self._spool is None:
            return
        before_ns = _steady_ns() - int(SPOOL_AFTER_S * 1e9)
        with self._changed:
            old = []
            while self._waiting and self._waiting[0].time_ns and self._waiting[0].steady_ns <= before_ns:
                old.append(self._waiting.popleft())
                self._waiting_bytes -= len(old[-1].stem)
            self._put_into_spool(old)

    def _put_into_spool(self, readings: Sequence[_Reading]) -> None:
        """Move readings to the disk, or back into memory if it does not take them. Called with the lock held."""
        if not readings or self._spool is None:
            return
        try:
            self._spool.add([reading.line() for reading in readings])
        except (sqlite3.Error, OSError) as error:
            self._waiting.extendleft(reversed(readings))
            self._waiting_bytes += sum(len(reading.stem) for reading in readings)
            self._complain("spool", f"the spool {self._spool} takes nothing: {error}")

    def _bound_memory(self) -> None:
        lost = 0
        while self._waiting_bytes > MEMORY_BYTES_MAX:
            self._waiting_bytes -= len(self._waiting.popleft().stem)
            lost += 1
        if lost:
            self._complain(
                "memory", f"memory is full: {lost} of the oldest readings are lost; a spool would keep them"
            )

    def _keep_the_rest(self) -> None:
        """Spool what was not confirmed. It is sent when the next writer uses the same spool."""
        with self._changed:
            readings = [reading for reading in (*self._sending, *self._waiting) if reading.time_ns]
            undated = len(self._sending) + len(self._waiting) - len(readings)
            self._sending = []
            self._waiting.clear()
            self._waiting_bytes = 0
            self._put_into_spool(readings)
            lost = undated + (len(readings) if self._spool is None else len(self._waiting))
            if lost:
                log.error("%d readings are lost: the cluster did not take them in time", lost)
            self._waiting.clear()
            self._changed.notify_all()

    def _complain(self, subject: str, text: str) -> None:
        """Log each subject at most once a minute: an outage may be long."""
        if time.monotonic() >= self._next_complaint_s.get(subject, 0.0):
            self._next_complaint_s[subject] = time.monotonic() + 60
            log.warning("%s", text)


_open_writers: set[Writer] = set()
_terminated_by: list[int] = []


@atexit.register
def _close_all() -> None:
    for writer in list(_open_writers):
        writer.close()


def _close_on_terminate() -> None:
    """Close the writers at SIGTERM, which systemd sends at each stop. A program's own handler is left alone."""
    if (
        threading.current_thread() is threading.main_thread()
        and signal.getsignal(signal.SIGTERM) == signal.SIG_DFL
    ):
        signal.signal(signal.SIGTERM, _terminate)


def _terminate(number: int, _frame: FrameType | None) -> None:
    _terminated_by.append(number)
    for writer in list(_open_writers):
        # If the signal interrupted a writer's `close` in this thread, that call continues and ends the process.
        if not writer.is_closed:
            writer.close(timeout_s=0)
    _end_if_terminated()


def _end_if_terminated() -> None:
    if _terminated_by and not _open_writers:
        signal.signal(_terminated_by[0], signal.SIG_DFL)
        os.kill(os.getpid(), _terminated_by[0])


class _Node:
    """One node's web port."""

    def __init__(self, text: str, token: str) -> None:
        self.name = text
        self._fingerprint = _fingerprint(token)
        parts = urlsplit(text if "://" in text else f"//{text}")
        if not parts.hostname or parts.scheme not in ("", "http", "https"):
            raise ValueError(f"{text!r} is no node: HOST, HOST:PORT or http://HOST:PORT")
        self._host = parts.hostname
        self._port = parts.port or WEB_PORT
        self._is_encrypted = parts.scheme == "https" or (not parts.scheme and bool(self._fingerprint))
        if self._is_encrypted and not self._fingerprint:
            raise ValueError(
                "an encrypted cluster wants a token: `sudo raftberry token create NAME --write 'SENSOR/*'`"
            )
        self._headers = {"Content-Type": "text/plain; charset=utf-8"}
        if token:
            self._headers["Authorization"] = f"Bearer {token}"
        self._context: ssl.SSLContext | None = None
        self._connection: http.client.HTTPConnection | None = None

    def post(self, body: bytes) -> None:
        """Store a body of lines. Raise _Unreachable, _TooLarge, _Refused or _Forbidden."""
        status, text = self._exchange(body)
        if 200 <= status < 300:
            return
        if status == 400:
            raise _Refused(text)
        if status == 413:
            raise _TooLarge(text)
        if status == 403 and _OUTSIDE_OF_SCOPE.search(text):
            raise _Forbidden(text)
        # This includes a token that is revoked or may write nothing: the readings are kept until it is replaced.
        raise _Unreachable(f"{status} {text}")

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
                    raise _Unreachable(str(error) or type(error).__name__) from error
        raise AssertionError("the loop ends with an answer or an error")

    def _connect(self) -> http.client.HTTPConnection:
        if not self._is_encrypted:
            return http.client.HTTPConnection(self._host, self._port, timeout=RESPONSE_TIMEOUT_S)
        if self._context is None:
            self._context = self._trusting()
        return _EncryptedConnection(self._host, self._port, self._context)

    def _trusting(self) -> ssl.SSLContext:
        """Fetch the cluster's CA, and trust it only if the token names it. Nothing else is sent before."""
        anyone = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        anyone.check_hostname = False
        anyone.verify_mode = ssl.CERT_NONE
        connection = _EncryptedConnection(self._host, self._port, anyone)
        try:
            connection.request("GET", "/ca.pem")
            response = connection.getresponse()
            pem = response.read(64 << 10).decode("ascii", "replace")
        finally:
            connection.close()
        try:
            found = hashlib.sha256(ssl.PEM_cert_to_DER_cert(pem)).digest()[: len(self._fingerprint)]
        except ValueError as error:
            raise _Unreachable(f"it gives no CA: {response.status}") from error
        if found != self._fingerprint:
            raise _Unreachable("it belongs to another cluster than the token, or somebody is in between")
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.load_verify_locations(cadata=pem)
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
    """Lines in an SQLite file, oldest first. At most SPOOL_BYTES_MAX.

    Held lines have negative ids. They are not counted or sent until the spool is opened again, and are lost first.
    """

    def __init__(self, path: str) -> None:
        self._path = path
        self._lock = threading.Lock()
        try:
            os.makedirs(os.path.dirname(path), exist_ok=True)
            self._open_or_replace()
        except (OSError, sqlite3.OperationalError) as error:
            raise sqlite3.OperationalError(
                f"the spool {path} cannot be opened: {error}. Name a file in a folder that this user may write"
            ) from error

    def __str__(self) -> str:
        return self._path

    def _open_or_replace(self) -> None:
        try:
            self._open()
        except sqlite3.DatabaseError as error:
            if isinstance(error, sqlite3.OperationalError):
                raise
            aside = f"{self._path}.damaged-{time.time_ns()}"
            os.replace(self._path, aside)
            log.error("the spool is damaged (%s): it is now %s, and a new one begins", error, aside)
            self._open()

    def _open(self) -> None:
        self._database = sqlite3.connect(
            self._path, timeout=10, check_same_thread=False, isolation_level=None
        )
        self._database.execute("PRAGMA auto_vacuum = FULL")
        self._database.execute(
            "CREATE TABLE IF NOT EXISTS readings (id INTEGER PRIMARY KEY AUTOINCREMENT, line BLOB NOT NULL)"
        )
        if self._database.execute("SELECT 1 FROM readings WHERE id < 0").fetchone():
            self._database.executescript(
                "BEGIN IMMEDIATE; INSERT INTO readings (line) SELECT line FROM readings WHERE id < 0 ORDER BY id DESC;"
                "DELETE FROM readings WHERE id < 0; COMMIT"
            )
        row = self._database.execute(
            "SELECT count(*), coalesce(sum(length(line)), 0) FROM readings"
        ).fetchone()
        self.count: int = row[0]
        self._bytes: int = row[1]

    def add(self, lines: Iterable[bytes], *, is_held: bool = False) -> None:
        """Store lines, durable when this returns."""
        rows = [(line,) for line in lines]
        size = sum(len(row[0]) for row in rows)
        number = "(SELECT min(coalesce(min(id), 0), 0) - 1 FROM readings)" if is_held else "NULL"
        with self._lock:
            self._database.execute("BEGIN IMMEDIATE")
            try:
                self._database.executemany(f"INSERT INTO readings (id, line) VALUES ({number}, ?)", rows)
                lost, lost_held, lost_bytes = self._drop_oldest(self._bytes + size - SPOOL_BYTES_MAX)
                self._database.execute("COMMIT")
            except BaseException:
                if self._database.in_transaction:
                    self._database.execute("ROLLBACK")
                raise
            self.count += (0 if is_held else len(rows)) - lost
            self._bytes += size - lost_bytes
        if lost:
            log.error("the spool is full: %d of the oldest readings are lost", lost)
        if lost_held:
            log.error("the spool is full: %d readings that the token may not write are lost", lost_held)

    def first(self, count: int) -> tuple[int, list[bytes]]:
        """Return the oldest lines and the id of the last of them."""
        with self._lock:
            rows = self._database.execute(
                "SELECT id, line FROM readings WHERE id > 0 ORDER BY id LIMIT ?", (count,)
            ).fetchall()
        return (rows[-1][0] if rows else 0), [bytes(row[1]) for row in rows]

    def remove(self, last: int) -> None:
        """Remove the lines up to that id."""
        with self._lock:
            row = self._database.execute(
                "SELECT count(*), coalesce(sum(length(line)), 0) FROM readings WHERE id BETWEEN 1 AND ?",
                (last,),
            ).fetchone()
            self._database.execute("DELETE FROM readings WHERE id BETWEEN 1 AND ?", (last,))
            self.count -= row[0]
            self._bytes -= row[1]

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


def _series_of(line: bytes) -> bytes:
    """Return a line up to its value. A text may hold any character, so the names are read from the beginning."""
    found = _NAMES.match(line)
    return found[0] if found else line


def _is_reading(value: Any) -> bool:
    return value is not None and not (isinstance(value, float) and math.isnan(value))


def _number(value: Number) -> str:
    """Return a number as line protocol writes it."""
    if isinstance(value, bool):
        return "1" if value else "0"
    if isinstance(value, int):
        return f"{value}i"
    # Accept any number that converts to a float, such as numpy's, but no text.
    if isinstance(value, (str, bytes)):
        raise ValueError(f"{value!r} is no number to store; write_text stores text")
    if not math.isfinite(value):
        raise ValueError(f"{value!r} is no number to store")
    return repr(float(value))


def _quoted(text: str) -> str:
    """Return a text as line protocol writes it."""
    if not isinstance(text, str):
        raise ValueError(f"{text!r} is no text to store; write stores numbers")
    if (size_bytes := len(text.encode())) > TEXT_BYTES_MAX:
        raise ValueError(f"a text of {size_bytes} bytes is too long; it may have {TEXT_BYTES_MAX}")
    return '"' + _escaped(text, '"\\') + '"'


def _stem(sensor: str, metric: str, text: str) -> bytes:
    """Return a line of InfluxDB's line protocol without its time. text: the value, as the line has it."""
    for what, name in (("sensor", sensor), ("metric", metric)):
        if not isinstance(name, str) or not name or _has_controls(name) or name.endswith("\\"):
            raise ValueError(f"a {what} cannot be called {name!r}")
    if metric.startswith("#"):
        # A line that begins with # would be a comment. This spelling gives the same series.
        if sensor.startswith("#"):
            raise ValueError("a sensor and its metric cannot both begin with #")
        return f"{_escaped(sensor, ', ')} {_escaped(metric, ',= ')}={text}".encode()
    return f"{_escaped(metric, ', ')},sensor={_escaped(sensor, ',= ')} value={text}".encode()


def _has_controls(name: str) -> bool:
    return any(unicodedata.category(letter) == "Cc" for letter in name)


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
