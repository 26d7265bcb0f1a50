"""Joins the cluster's broker to the rules by which MQTT messages become readings.

Invariant: each message is answered once and in its order, with or without a majority. Only a clock that is not set
makes it wait, briefly. Loop thread only.
"""

from __future__ import annotations

import asyncio
import time
from collections import deque
from collections.abc import Callable, Sequence
from typing import Final

from appliance.daemon.mqtt import make_converter
from appliance.errors import NotApplied
from appliance.ingest.left_out import REFUSED, TEXT, UNREADABLE, LeftOut
from appliance.mqtt.broker.sessions.message import Message
from appliance.mqtt.converter import RETRY_S, Row
from appliance.mqtt.discovery.keeper import Discovery
from appliance.mqtt.messages.reader import SOURCE
from appliance.mqtt.recorder import PENDING_VALUES_MAX, Recorder
from appliance.mqtt.source.inbox import Arrival
from appliance.node.budget import Budget
from appliance.node.runtime import Node
from appliance.node.status.status import Problem

CLOCK_WAIT_NS: Final = 5_000_000_000
"""The time for which a message waits for this node's clock. Longer waits would hold up the publishers."""

Done = Callable[[Sequence[Row] | None], None]


class BrokerReadings:
    """The readings of one period of serving."""

    def __init__(self, node: Node, left_out: LeftOut) -> None:
        self._node = node
        self._left_out = left_out
        self._waiting: deque[tuple[Arrival, Done]] = deque()
        self._arrived = asyncio.Event()
        self._topics: tuple[str, ...] | None = None
        self._discovery = Discovery(node, left_out)
        self._converter = make_converter(node, left_out, (), self._discovery)

    def read(self, message: Message, done: Done) -> None:
        # Packet ids belong to one client each, so they cannot tell which message is repeated.
        arrival = Arrival(
            0, 0, message.topic, message.payload, is_repeated=message.is_repeated, sender=message.sender
        )
        self._waiting.append((arrival, done))
        self._arrived.set()

    async def run(self) -> None:
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._discovery.run(), name="broker discovery")
            await self._discover_retained()
            await self._read_all()

    async def _read_all(self) -> None:
        while True:
            with Budget() as budget:
                await self._follow_topics()
                while self._waiting and self._topics == self._wanted_topics():
                    arrival, done = self._waiting.popleft()
                    done(await self._rows_of(arrival, budget))
                    await budget.pause()
            if not self._waiting:
                self._arrived.clear()
                await self._arrived.wait()

    def mark(self) -> None:
        self._converter.mark()
        if self._topics != self._wanted_topics():
            self._arrived.set()

    def count_left_out(self, count: int, is_text: bool, reason: str) -> None:
        self._left_out.add(SOURCE, TEXT if is_text else REFUSED, count, reason)

    async def store(self, rows: Sequence[Row]) -> None:
        recorder = Recorder(self._node, self._left_out, self._converter)
        for start in range(0, len(rows), PENDING_VALUES_MAX):
            await recorder.store(list(rows[start : start + PENDING_VALUES_MAX]))

    def problems(self) -> list[Problem]:
        return self._converter.problems()

    def _wanted_topics(self) -> tuple[str, ...]:
        """Return the filters of the setting. `broker off` removes them, but what waits then was meant for them."""
        switches = self._node.state.settings.broker
        return switches.topics if switches.is_on or self._topics is None else self._topics

    async def _follow_topics(self) -> None:
        topics = self._wanted_topics()
        if topics == self._topics:
            return
        self._topics = topics
        self._converter = make_converter(self._node, self._left_out, topics or None, self._discovery)
        if topics:
            await self._converter.silent.start(self._node.state.series_names(include_text=True))

    async def _discover_retained(self) -> None:
        """Read the discovery messages that were published before this node served."""
        with Budget() as budget:
            for change in self._node.state.broker.contents():
                if change.HasField("set_retained"):
                    self._discovery.hear(change.set_retained.topic, change.set_retained.payload)
                await budget.pause()

    async def _rows_of(self, arrival: Arrival, budget: Budget) -> list[Row]:
        while True:
            try:
                return await self._converter.convert(arrival, budget)
            except NotApplied as error:
                if time.monotonic_ns() - arrival.monotonic_ns > CLOCK_WAIT_NS:
                    self._left_out.add(SOURCE, UNREADABLE, 1, f"{arrival.topic}: {error.message}")
                    return []
                await asyncio.sleep(RETRY_S)
