"""Keeps the list of members up to date, for a client and for a lock.

A client polls, on the connection that sends the readings. A stream would always be a call in progress, during which
an old gRPC cannot fork. A connection of its own would halve the number of sensors that a node takes.
"""

from __future__ import annotations

import random
import threading
import time
from contextlib import suppress
from itertools import chain
from typing import Any, Final

from raftberry_client import PROMPT, ClusterTime, Column, Haste
from raftberry_grpc import errors, failures, forks
from raftberry_grpc.connection import SLOW_CONNECT_TIMEOUT_S, Connection
from raftberry_grpc.credentials import ClientCredentials
from raftberry_grpc.endpoints import UNIX_PREFIX
from raftberry_grpc.members import Members
from raftberry_grpc.messages import GET_LOCK_TOKEN, LIST_ENDPOINTS
from raftberry_grpc.refusals import Refusals
from raftberry_grpc.sending import GrpcTransport

POLL_S: Final = 5.0
"""The shortest interval. A node with hundreds of sensors asks for a longer one."""

REFUSED_POLL_S: Final = 60.0
"""The interval while the token is revoked."""

LOCK_POLL_S: Final = 60.0
"""The interval of a lock. Each of its polls makes a new connection."""

SEARCHES: Final = 3
SEARCH_PAUSE_S: Final = 1.0
"""How often a lock looks for a second node before it is refused. One that is just starting gets some seconds."""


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

    def cluster_time(self) -> ClusterTime | None:
        self._is_send_waiting = True
        with self._using_connection:
            self._is_send_waiting = False
            return super().cluster_time()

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
            _, listed = _fetch(connection, LIST_ENDPOINTS.request(), haste)
            self._members.replace(listed.endpoints)
            self._poll_s, self._is_refused = max(POLL_S, listed.poll_interval_ms / 1_000), False
        except errors.RaftberryError as error:
            # The program's own calls report what is wrong.
            self._is_refused = isinstance(error, failures.NotServed) and not connection.is_aborted
        finally:
            self._asking.release()


class LockNodes:
    """Leads the connections of a lock to all members, so that it outlasts the node that it was given."""

    def __init__(self, key: str, connections: list[Connection], *, may_learn: bool) -> None:
        """Take over the credentials and the members of these connections, which are alike and have not been used."""
        self._key = key
        self._may_learn = may_learn
        self._template = first = connections[0]
        # The socket asks for no token, so one that comes with it alone may lack the right to this key.
        self._keeps_token = bool(first.credentials.token) and len(first.endpoints) > 1
        self._credentials = ClientCredentials(first.credentials.token, first.credentials.authority_pem)
        self._members = first.members or Members(first.endpoints, "", None)
        for connection in connections:
            connection.credentials, connection.members = self._credentials, self._members

    def find(self, connection: Connection) -> None:
        """Learn the members. Raises as a call does, and NotServed if one node's failure would cost the lock."""
        for search in range(SEARCHES):
            time.sleep(SEARCH_PAUSE_S if search else 0)
            try:
                listed = self._learn(connection)
            except failures.Unanswered:
                # A borrowed channel may have broken while it was idle.
                listed = self._learn(connection)
            # Fewer voters stop with any of them. Of several given nodes, some may be down now.
            if len(listed.voter_ids) < 3 or len(connection.endpoints) > 1:
                return
            if _reaches_any(connection, set(listed.voter_ids) - {listed.member_id}):
                return
        raise failures.NotServed(
            f"the lock {self._key} would be lost with the node {connection.preferred}, as it can use no other one: "
            "nothing was changed; name all nodes as this machine reaches them, as in "
            "RAFTBERRY_ENDPOINTS=pi-1.local,pi-2.local,pi-3.local or in `nodes` of a Client, and set "
            "RAFTBERRY_TOKEN if they ask for one"
        )

    def follow(self, has_ended: threading.Event) -> None:
        """Keep members and token up to date until the lock has ended. It may be held for years."""
        while not has_ended.wait(LOCK_POLL_S) and not self._template.is_aborted:
            connection = self._template.clone()
            with forks.background_call(cancel=connection.abort), connection, suppress(errors.RaftberryError):
                self._learn(connection)

    def _learn(self, connection: Connection) -> Any:
        address, listed = _fetch(connection, LIST_ENDPOINTS.request(with_ids=True), PROMPT)
        credentials = self._credentials
        if address.startswith(UNIX_PREFIX) and not self._keeps_token:
            request = GET_LOCK_TOKEN.request(key=self._key)
            issued = connection.call_at(address, GET_LOCK_TOKEN, request, timeout_s=SLOW_CONNECT_TIMEOUT_S)
            # The CA comes first, so that no other thread sends the token in plain text.
            credentials.authority_pem = issued.authority_pem
            credentials.token = issued.token
        # Without encryption, a token would go to whatever has a member's address by now.
        if self._may_learn and (
            not credentials.token or all(map(credentials.is_encrypted, listed.endpoints))
        ):
            self._members.replace(listed.endpoints)
        return listed


def _reaches_any(connection: Connection, member_ids: set[int]) -> bool:
    """Return whether one of these members answers this connection's calls."""
    request = LIST_ENDPOINTS.request(with_ids=True)
    # A round would also dial the members that have no channel yet.
    for address in chain(connection.other_addresses(), connection.round(Refusals())):
        with suppress(errors.RaftberryError), connection.watching(address):
            listed = connection.call_at(address, LIST_ENDPOINTS, request, timeout_s=SLOW_CONNECT_TIMEOUT_S)
            if listed.member_id in member_ids:
                connection.cancel_attempts()
                return True
    return False


def _fetch(connection: Connection, request: Any, haste: Haste) -> tuple[str, Any]:
    """Return the address of the first node that has a list, and its response.

    It takes a single round, because readings may be waiting.
    """
    refusals = Refusals()
    for address in connection.round(refusals):
        try:
            with connection.watching(address, haste):
                response = connection.call_at(
                    address, LIST_ENDPOINTS, request, timeout_s=SLOW_CONNECT_TIMEOUT_S
                )
        except errors.RaftberryError as error:
            if not refusals.add(error) or refusals.is_final:
                raise
        else:
            connection.note_success(address)
            return address, response
    raise refusals.most_informative()
