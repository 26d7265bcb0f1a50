"""Reads the user's MQTT broker on the leader: stores the readings of messages, then acknowledges these.

Invariant: a message is acknowledged when its values are on disk on a majority. Values that can never be stored are
counted instead. Only a leader that a majority has just confirmed connects, so that two nodes never compete for the
one queue that the broker keeps. Loop thread only.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections import OrderedDict
from collections.abc import Awaitable, Callable, Iterable
from typing import Final, Protocol

from paho.mqtt.client import topic_matches_sub

from appliance import limits
from appliance.errors import InvalidArgument, NotApplied, OutcomeUnknown, RaftberryError
from appliance.intake import port
from appliance.intake.left_out import REFUSED, TEXT, UNREADABLE, LeftOut
from appliance.intake.mqtt.connection import Connection
from appliance.intake.mqtt.inbox import Arrival
from appliance.intake.mqtt.messages import MessageRefused, read_message
from appliance.intake.operations import Columns
from appliance.intake.storing import SetAside, store
from appliance.retry_delay import RetryDelay
from appliance.spelling import kept_name
from appliance.state.retention import Retention

log = logging.getLogger(__name__)

SOURCE: Final = "mqtt"
LOOK_EVERY_S: Final = 0.25
STORE_NS: Final = 4_000_000_000
RETRY_S_MIN: Final = 1.0
RETRY_S_MAX: Final = 30.0
PROBLEM_AFTER_S: Final = 60.0
SAME_MOMENT_NS: Final = 1_000_000
"""A clock that is behind the last time by more than this was set back."""

REMEMBERED_MAX: Final = 10_000
"""The number of arrival times that are kept. It is far below 65,535, after which the broker uses a message id again."""

RESERVED_SHARE: Final = 10
"""MQTT never creates the last tenth of the series. Else any client that may publish could use up the limit for
all."""


class State(port.State, Protocol):
    @property
    def series_count(self) -> int: ...
    @property
    def retention(self) -> Retention: ...


class Node(port.Node, Protocol):
    @property
    def state(self) -> State: ...


class ArrivalTimes:
    """The time at which each message was first received.

    A message that is sent again keeps that time, so it counts once.
    """

    def __init__(self) -> None:
        self._known: OrderedDict[int, tuple[int, int]] = OrderedDict()
        self._last_ns = 0

    def time_of(self, arrival: Arrival, now_ns: int) -> int:
        content = hash((arrival.topic, arrival.payload))
        known = self._known.pop(arrival.mid, None)
        if known is not None and arrival.is_repeated and known[0] == content:
            time_ns = known[1]
        else:
            # Two readings of a series need different times, else the second would replace the first.
            is_taken = 0 <= self._last_ns - now_ns < SAME_MOMENT_NS
            time_ns = self._last_ns = self._last_ns + 1 if is_taken else now_ns
        if arrival.qos:
            self._known[arrival.mid] = content, time_ns
            if len(self._known) > REMEMBERED_MAX:
                self._known.popitem(last=False)
        return time_ns


class Subscriber:
    """Reads one broker while this node is the leader."""

    def __init__(
        self,
        node: Node,
        left_out: LeftOut,
        *,
        host: str,
        connect: Callable[[], Connection],
        is_leading: Callable[[], bool],
        confirm: Callable[[], Awaitable[object]],
        topics: Iterable[str],
        is_own: Callable[[Arrival], bool] = lambda _: False,
        series_max: int = limits.SERIES_MAX,
    ) -> None:
        """Take the connections to the node and to the broker.

        `confirm` asks a majority whether this node leads, and raises RaftberryError if it does not. `topics` are the
        configured filters. `is_own` returns whether the cluster itself published a message, which then holds no
        readings.
        """
        self._node = node
        self._left_out = left_out
        self._host = host
        self._connect = connect
        self._is_leading = is_leading
        self._confirm = confirm
        self._topics = tuple(topics)
        self._is_own = is_own
        self._series_max = series_max
        self._times = ArrivalTimes()
        self._problem = ""
        self._cut_since_s: float | None = None
        self.connection: Connection | None = None
        self.message_count = 0

    @property
    def is_connected(self) -> bool:
        return self.connection is not None and self.connection.connected.is_set()

    def describe(self) -> str:
        """Return the problem for the node's status.

        Empty if there is none, or none for longer than PROBLEM_AFTER_S.
        """
        since_s = self._cut_since_s
        if since_s is None or time.monotonic() - since_s < PROBLEM_AFTER_S:
            return ""
        return f"mqtt: {self._host}: {self._problem}; messages wait at the broker"

    async def run(self) -> None:
        """Connect whenever this node leads. This never returns."""
        delay_s = RetryDelay(RETRY_S_MIN, RETRY_S_MAX)
        while True:
            if not self._is_leading():
                self._times = ArrivalTimes()
                self._cut_since_s = None
                delay_s.reset()
                await asyncio.sleep(LOOK_EVERY_S)
                continue
            if self._cut_since_s is None:
                self._cut_since_s = time.monotonic()
            try:
                await self._confirm()
                self._node.wall_ns()
            except RaftberryError as error:
                self._note_problem(error.message)
            else:
                # `confirm` succeeds on a follower too, because it asks the new leader.
                if self._is_leading() and await self._read():
                    delay_s.reset()
            pause_s = delay_s.take()
            await asyncio.sleep(pause_s if self._is_leading() else 0)

    async def _read(self) -> bool:
        """Read until the connection ends or this node no longer leads. Return whether it was connected."""
        connection = self.connection = self._connect()
        storing = asyncio.create_task(self._store_all(connection), name="mqtt")
        was_connected = False
        try:
            while self._is_leading() and not storing.done():
                await asyncio.wait([storing], timeout=LOOK_EVERY_S)
                if connection.connected.is_set() and not was_connected:
                    was_connected = True
                    self._cut_since_s = None
                    self._problem = ""
                    log.info("reading from the MQTT broker host=%s", self._host)
            if storing.done() and (error := storing.exception()):
                self._note_problem(str(error) or repr(error))
                return False
            if connection.ended.done():
                self._note_problem(connection.ended.result())
        finally:
            self.connection = None
            connection.close()
            storing.cancel()
            await asyncio.wait([storing])
        return was_connected

    def _note_problem(self, problem: str) -> None:
        """Log a problem once, not at each attempt."""
        if problem != self._problem:
            log.warning("no connection to the MQTT broker host=%s reason=%s", self._host, problem)
        self._problem = problem

    async def _store_all(self, connection: Connection) -> None:
        while arrivals := await connection.take():
            now_ns = self._node.wall_ns
            timed = [(arrival, self._times.time_of(arrival, now_ns())) for arrival in arrivals]
            await self._store(self._columns(timed))
            self.message_count += len(arrivals)
            connection.acknowledge(arrivals)

    async def _store(self, columns: Columns) -> None:
        """Store the values. Return when all are on disk on a majority, or counted as left out."""
        while columns:
            set_aside = SetAside()
            try:
                await store(self._node, columns, set_aside, deadline_ns=time.monotonic_ns() + STORE_NS)
            except InvalidArgument as error:
                if len(columns) > 1:
                    for series, column in columns.items():
                        await self._store({series: column})
                else:
                    self._left_out.add(SOURCE, REFUSED, 1, error.message)
                return
            except (NotApplied, OutcomeUnknown):
                await asyncio.sleep(LOOK_EVERY_S)
            else:
                self._left_out.add(SOURCE, REFUSED, set_aside.count, set_aside.reason)
                return

    def _is_read(self, topic: str) -> bool:
        """Return whether a topic is configured. The broker also sends those that were configured earlier.

        A message without a topic passes: `read_message` refuses it, and it is counted.
        """
        return not topic or any(topic_matches_sub(each, topic) for each in self._topics)

    def _columns(self, timed: list[tuple[Arrival, int]]) -> Columns:
        """Return the values of messages by series. Count those that cannot be stored."""
        columns: Columns = {}
        counted = self._node.state.series_count - self._node.state.retention.exempt_series_count
        series_left = self._series_max - self._series_max // RESERVED_SHARE - counted
        for arrival, time_ns in timed:
            if arrival.is_retained or not self._is_read(arrival.topic) or self._is_own(arrival):
                continue
            try:
                found = read_message(arrival.topic, arrival.payload, time_ns)
            except MessageRefused as error:
                self._left_out.add(SOURCE, UNREADABLE, 1, str(error))
                continue
            self._left_out.add(SOURCE, TEXT, found.text_count, found.first_text)
            for spelled, value in found.values:
                series = kept_name(self._node.state.keeps_spelling, *spelled)
                if series not in columns:
                    if self._node.state.find_series(*series) is None:
                        if series_left <= 0:
                            reason = f"{series[0]}/{series[1]}: the last tenth of all series is not for MQTT"
                            self._left_out.add(SOURCE, REFUSED, 1, reason)
                            continue
                        series_left -= 1
                    columns[series] = ([], [])
                times, values = columns[series]
                times.append(found.time_ns or time_ns)
                values.append(value)
        return columns
