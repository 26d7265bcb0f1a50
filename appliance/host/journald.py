"""Sends log lines to journald with structured fields, or to stderr as text.

Invariant: a line reads the same in both. Each `key=value` in it is also a field RAFTBERRY_KEY, and the text before
the first pair is RAFTBERRY_EVENT, so that `journalctl RAFTBERRY_TERM=7` finds a term. daemon/serve.py calls this
before anything is logged.
"""

from __future__ import annotations

import logging
import os
import re
import sys
from collections import deque
from collections.abc import Callable, Mapping
from typing import Final

try:
    from systemd import journal
except ImportError:
    # Without the extra `systemd`, journald still gets each line through stderr, but not its fields.
    journal = None

STREAM_VARIABLE: Final = "JOURNAL_STREAM"
TEXT_FORMAT: Final = "%(asctime)s %(levelname)s %(name)s %(message)s"
FIELDS_MAX: Final = 32
"""The most pairs that become fields. journald accepts more, but a line with more pairs than this has a bug."""

RECENT_LINES: Final = 2_000
"""The log lines in a support bundle. More would reach further back, but the owner is asked to read them first."""

RECENT_LINE_LENGTH_MAX: Final = 4_000
"""It bounds their memory, and is enough for a traceback."""

_PAIR: Final = re.compile(r'(?:^| )([a-z][a-z0-9_]{0,40})=("(?:[^"\\]|\\.)*"|\S+)')
_SYSLOG_PRIORITIES: Final = (
    (logging.DEBUG, 7),
    (logging.INFO, 6),
    (logging.WARNING, 4),
    (logging.ERROR, 3),
    (logging.CRITICAL, 2),
)

Send = Callable[..., object]


class JournalHandler(logging.Handler):
    """Writes each log record as one journal entry. journald is local and buffers, so sending does not wait for a
    disk."""

    def __init__(self, send: Send) -> None:
        super().__init__()
        self._send = send

    def emit(self, record: logging.LogRecord) -> None:
        try:
            self._send(self.format(record), **fields_of(record))
        except Exception:  # noqa: BLE001 - logging's own rule: a log line never fails its caller
            self.handleError(record)


class RecentLog(logging.Handler):
    """Keeps the last lines in memory, because the service's user may not read the system log."""

    def __init__(self) -> None:
        super().__init__()
        self.setFormatter(logging.Formatter(TEXT_FORMAT))
        self._lines: deque[str] = deque(maxlen=RECENT_LINES)

    def emit(self, record: logging.LogRecord) -> None:
        try:
            self._lines.append(self.format(record)[:RECENT_LINE_LENGTH_MAX])
        except Exception:  # noqa: BLE001 - logging's own rule: a log line never fails its caller
            self.handleError(record)

    def text(self) -> str:
        return "\n".join([*self._lines, ""])


recent_log: Final = RecentLog()


def fields_of(record: logging.LogRecord) -> dict[str, str | int]:
    """Return the journal's fields of a record, except for MESSAGE."""
    message = record.getMessage()
    fields: dict[str, str | int] = {
        "PRIORITY": str(syslog_priority(record.levelno)),
        "SYSLOG_IDENTIFIER": "raftberry",
        "LOGGER": record.name,
        "THREAD_NAME": record.threadName or "",
        "CODE_FILE": record.pathname,
        "CODE_LINE": record.lineno,
        "CODE_FUNC": record.funcName or "",
    }
    pairs = list(_PAIR.finditer(message))[:FIELDS_MAX]
    if pairs:
        fields["RAFTBERRY_EVENT"] = message[: pairs[0].start()].rstrip(" :")
    fields.update({f"RAFTBERRY_{pair[1].upper()}": pair[2] for pair in pairs})
    return fields


def syslog_priority(level: int) -> int:
    """Return the syslog priority of a log level, from 7 (debug) to 2 (critical), as in sd-daemon(3)."""
    return next((priority for bound, priority in _SYSLOG_PRIORITIES if level <= bound), 2)


def configure_logging(level: str, environment: Mapping[str, str] = os.environ) -> None:
    """Send the process's log lines to journald if stderr is connected to it, else to stderr."""
    if journal is not None and is_journal(environment, sys.stderr.fileno()):
        handler: logging.Handler = JournalHandler(journal.send)
        handler.setFormatter(logging.Formatter("%(message)s"))
    else:
        handler = logging.StreamHandler()
        handler.setFormatter(logging.Formatter(TEXT_FORMAT))
    logging.basicConfig(level=level.upper(), handlers=[handler, recent_log])
    # gRPC logs every connection that a client resets, as if it were an error of this program.
    logging.getLogger("grpc").setLevel(logging.WARNING)


def set_log_level(level: str) -> None:
    """Set the log level after the configuration was read again."""
    logging.getLogger().setLevel(level.upper())


def is_journal(environment: Mapping[str, str], descriptor: int) -> bool:
    """Return whether systemd connected this descriptor to the journal (JOURNAL_STREAM in systemd.exec(5))."""
    device, _, inode = environment.get(STREAM_VARIABLE, "").partition(":")
    if not (device.isdecimal() and inode.isdecimal()):
        return False
    try:
        found = os.fstat(descriptor)
    except OSError:
        return False
    return (found.st_dev, found.st_ino) == (int(device), int(inode))
