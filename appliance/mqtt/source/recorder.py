"""Stores the readings of messages from the user's broker.

Invariant: when `record` returns, each value is on disk on a majority or counted as left out. Values are written in
the order of arrival. Loop thread only.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from appliance.ingest.left_out import MQTT, LeftOut
from appliance.ingest.named_rows import NamedRows
from appliance.ingest.readings import Row
from appliance.mqtt.converter import Converter
from appliance.mqtt.message import Message, Steps
from appliance.node.budget import Budget
from appliance.node.membership.new_cluster import NewCluster
from appliance.node.runtime import Node

PENDING_VALUES_MAX: Final = 1_000
"""The number of values at which they are stored, even in the middle of a batch."""


class SourceRecorder:
    """Turns messages into stored readings."""

    def __init__(self, node: Node, left_out: LeftOut, converter: Converter) -> None:
        self._node = node
        self._left_out = left_out
        self.converter = converter
        self._new_cluster = NewCluster()
        self._named_rows = NamedRows()

    async def record(self, messages: Sequence[Message]) -> None:
        """Store the values of messages. Raises NotApplied if the node's clock is not set."""
        await self._new_cluster.wait_for_level(self._node)
        self.converter.note_all_stored()
        rows: list[Row] = []
        with Budget() as budget:
            for message in messages:
                # The converter would give up on a message, which the source can keep until the clock is set.
                self._node.wall_ns()
                if message.retain:
                    # A source sets this flag only on what it repeats for a new subscription.
                    self.converter.discovery.hear(message.topic, message.payload)
                else:
                    rows += await run_steps(self.converter.convert(message), budget)
                if len(rows) >= PENDING_VALUES_MAX:
                    await self._store(rows)
                    rows = []
                await budget.pause()
        await self._store(rows)

    async def _store(self, rows: list[Row]) -> None:
        self._left_out.add_losses(MQTT, await self._named_rows.store(self._node, rows))
        self.converter.note_all_stored()


async def run_steps(steps: Steps[list[Row]], budget: Budget) -> list[Row]:
    try:
        while True:
            await (next(steps) or budget.pause())
    except StopIteration as end:
        rows: list[Row] = end.value
        return rows
