"""Keeps a client's list of members up to date.

It polls, on the connection that sends the readings. A stream would always be a call in progress, during which an old
gRPC cannot fork. A connection of its own would halve the number of sensors that a node takes.
"""

from __future__ import annotations

import random
import threading
from typing import Final

from raftberry_client import Column
from raftberry_grpc import errors, failures, forks
from raftberry_grpc.connection import SLOW_CONNECT_TIMEOUT_S, Connection
from raftberry_grpc.members import Members
from raftberry_grpc.messages import LIST_ENDPOINTS
from raftberry_grpc.refusals import Refusals
from raftberry_grpc.sending import GrpcTransport
from raftberry_grpc.watchdog import PROMPT, Haste

POLL_S: Final = 5.0
"""The shortest interval. A node with hundreds of sensors asks for a longer one."""

REFUSED_POLL_S: Final = 60.0
"""The interval while the token is revoked."""


class DiscoveringTransport(GrpcTransport):
    """Sends readings, and asks for the members between them."""

    def __init__(self, connection: Connection, members: Members) -> None:
        super().__init__(connection)
        self._members = members
        self._using_connection = threading.Lock()
        self._asking = threading.Lock()
        self._is_closed = False
        self._wake_poller = threading.Event()
        self._has_polled = threading.Event()
        self._is_first_poll_due = False
        self._has_asked = False
        self._poll_s = POLL_S
        self._is_refused = False
        self._is_send_waiting = False
        threading.Thread(target=self._run_poller, name="raftberry-members", daemon=True).start()

    def send(self, request: list[Column]) -> None:
        self._is_send_waiting = True
        with self._using_connection:
            self._is_send_waiting = False
            super().send(request)
            if not self._has_asked:
                # The confirmation must not wait for the list.
                self._has_asked = self._is_first_poll_due = True
                self._has_polled.clear()
                self._wake_poller.set()

    def finish(self, timeout_s: float) -> None:
        # A cron job needs the list for its next run.
        if self._is_first_poll_due:
            self._has_polled.wait(min(timeout_s, SLOW_CONNECT_TIMEOUT_S))

    def close(self) -> None:
        self._is_closed = True
        self._wake_poller.set()
        super().close()

    def ask_once(self, connection: Connection) -> None:
        """Get the first list, on a connection that has just worked. A cron job ends before the first poll."""
        if not self._has_asked:
            self._has_asked = True
            self._ask(connection, PROMPT)

    def _run_poller(self) -> None:
        while not self._is_closed:
            interval_s = REFUSED_POLL_S if self._is_refused else self._poll_s
            # After a power cut, all sensors start together.
            if self._wake_poller.wait(interval_s * random.uniform(0.8, 1.0)):
                self._wake_poller.clear()
            with self._using_connection:
                if self._members.is_wanted and not self._is_closed:
                    self._poll()
                self._has_polled.set()

    def _poll(self) -> None:
        connection = self._connection
        with forks.background_call(cancel=connection.abort):
            # A late poll of an idle sensor is worth no traffic.
            self._ask(connection, Haste(is_awaiting=lambda: self._is_send_waiting))
            connection.cancel_attempts()
        if connection.is_aborted:
            self._connection = connection.clone()
            # Checked afterwards, because `close` may still have seen the old connection.
            if self._is_closed:
                self._connection.abort()

    def _ask(self, connection: Connection, haste: Haste) -> None:
        if not self._asking.acquire(blocking=False):
            return
        try:
            endpoints, interval_s = _fetch(connection, haste)
            self._members.replace(endpoints)
            self._poll_s, self._is_refused = max(POLL_S, interval_s), False
        except errors.RaftberryError as error:
            # The program's own calls report what is wrong.
            self._is_refused = isinstance(error, failures.NotServed) and not connection.is_aborted
        finally:
            self._asking.release()


def _fetch(connection: Connection, haste: Haste) -> tuple[list[str], float]:
    """Return the list of the first node that has one, and the seconds until that node wants the next poll.

    It takes a single round, because readings may be waiting.
    """
    refusals = Refusals()
    for address in connection.round(refusals):
        try:
            with connection.watching(address, haste):
                response = connection.call_at(
                    address, LIST_ENDPOINTS, LIST_ENDPOINTS.request(), timeout_s=SLOW_CONNECT_TIMEOUT_S
                )
        except errors.RaftberryError as error:
            if not refusals.add(error) or refusals.is_final:
                raise
        else:
            connection.note_success(address)
            return list(response.endpoints), response.poll_interval_ms / 1_000
    raise refusals.most_informative()
