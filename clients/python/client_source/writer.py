"""`Writer`, which is all that a program needs of this file."""

from __future__ import annotations

import enum
import os
import sqlite3
from collections.abc import Mapping, Sequence
from typing import Any, Union

from client_source.columns import TEXT, Key
from client_source.http_node import HttpNode
from client_source.http_transport import HttpTransport, user_agent
from client_source.outbox import Outbox, OutboxState
from client_source.process_hooks import hooks
from client_source.reports import Reports, log
from client_source.series import Number, checked_text, is_reading, kind_of, series_of
from client_source.spool import Spool, open_shared
from client_source.spool_directory import AnySpool, SpoolDirectory
from client_source.spool_folders import DefaultFolder, is_dev_cluster, spool_address

__all__ = ["Writer"]


class Default(enum.Enum):
    SPOOL = "a folder in the state directory"


SpoolArgument = Union[str, "os.PathLike[str]", Default, None]


class Writer:
    """Sends readings to a cluster in the background.

    nodes: `HOST`, `HOST:PORT` of the web port, or `http://HOST:PORT`. Any of them will do; name all.
    token: as `raftberry token create` prints it. Empty for a cluster without tokens.
    spool: a file for readings that the cluster has not confirmed within 5 s, and for those left at the end. By default
    they go to the state directory of the service or the user. None keeps them in memory.

    Thread-safe. A reading's time never changes, so a reading that is sent twice counts once.
    """

    def __init__(
        self, nodes: str | Sequence[str], token: str = "", spool: SpoolArgument = Default.SPOOL
    ) -> None:
        self._names = [nodes] if isinstance(nodes, str) else list(nodes)
        if not self._names:
            raise ValueError("name at least one node of the cluster")
        self._token = token
        self._reports_flushed = 0
        self._outbox = self._start(spool)

    def write(self, sensor: str, metrics: Mapping[str, Number] | None = None, **more: Number) -> None:
        """Take readings of a sensor and return at once.

        `write("pi", {"cpu load": 0.3})` is for metrics whose names are not Python identifiers. A value of None or
        NaN is left out. Raises ValueError, and then takes none of them.
        """
        values = {**(metrics or {}), **more}
        self.take(
            [
                ((series_of(sensor, name), kind_of(value)), value)
                for name, value in values.items()
                if is_reading(value)
            ]
        )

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
                if is_reading(text)
            ]
        )

    def take(self, values: Sequence[tuple[Key, Any]], time_ns: int | None = None) -> None:
        """Queue valid values with one time, by default that of this call."""
        if self._outbox.state is OutboxState.INHERITED:
            self._restart()
        self._outbox.take(values, time_ns)

    def __enter__(self) -> Writer:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    @property
    def waiting(self) -> int:
        """Number of readings that are not yet on disk on a majority of the nodes."""
        return self._outbox.backlog.waiting

    @property
    def is_closed(self) -> bool:
        return self._outbox.state is not OutboxState.OPEN

    def flush(self, timeout_s: float = 10.0) -> bool:
        """Wait until every reading so far is on disk on a majority.

        Return False after timeout_s, or if readings were refused or lost since the last flush that ended in time.
        """
        if not self._outbox.delivery.flush(timeout_s):
            return False
        before, self._reports_flushed = self._reports_flushed, self._outbox.reports.count
        return before == self._reports_flushed

    def close(self, timeout_s: float = 5.0) -> None:
        """Send waiting readings for at most timeout_s. The rest goes to the spool, or is dropped with a log line."""
        self._outbox.close(timeout_s)

    def _start(self, spool: SpoolArgument) -> Outbox:
        reports, self._reports_flushed = Reports(log), 0
        agent = user_agent(len(self._names))
        nodes = [HttpNode(name, self._token, agent) for name in self._names]
        opened: AnySpool | None = None
        if spool is Default.SPOOL:
            addresses = [node.address for node in nodes]
            folder = DefaultFolder(
                [spool_address(*address) for address in addresses],
                self._token,
                lambda: any(is_dev_cluster(*address) for address in addresses),
            )
            opened = SpoolDirectory(folder)
        elif spool:
            opened = open_shared(spool)
        return Outbox(self, HttpTransport(nodes, reports), opened, reports)

    def _restart(self) -> None:
        """Give a forked child its own threads and connections. Writers can share a spool."""
        with hooks.restart_lock:
            if self._outbox.state is not OutboxState.INHERITED:
                return
            spool = self._outbox.backlog.spool
            path = spool.path if isinstance(spool, Spool) else None
            try:
                self._outbox = self._start(Default.SPOOL if isinstance(spool, SpoolDirectory) else path)
            except sqlite3.OperationalError as error:
                # After a fork during a transaction, the child's SQLite takes the file as locked for ever.
                log.warning("this forked process continues without a spool: %s", error)
                self._outbox = self._start(None)
