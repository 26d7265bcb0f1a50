"""Stores the readings of messages from the user's broker.

Invariant: when `record` returns, each value is on disk on a majority or counted as left out. Values are written in
the order of arrival. Loop thread only.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Final

from appliance.errors import InvalidArgument, NotApplied, OutcomeUnknown
from appliance.ingest.appender import Appender
from appliance.ingest.interfaces import IngestNode
from appliance.ingest.left_out import REFUSED, LeftOut
from appliance.ingest.named_rows import NamedRows
from appliance.mqtt.converter import RETRY_S, Converter, Row
from appliance.mqtt.messages.reader import SOURCE
from appliance.mqtt.source.inbox import Arrival
from appliance.node.budget import Budget
from appliance.node.membership.new_cluster import NewCluster

STORE_NS: Final = 4_000_000_000

PENDING_VALUES_MAX: Final = 1_000
"""The number of values at which they are stored, even in the middle of a batch."""


class Recorder:
    """Turns messages into stored readings."""

    def __init__(self, node: IngestNode, left_out: LeftOut, converter: Converter) -> None:
        self._node = node
        self._left_out = left_out
        self.converter = converter
        self._new_cluster = NewCluster()
        self._named_rows = NamedRows()

    async def record(self, arrivals: Sequence[Arrival]) -> None:
        """Store the values of messages. Raises NotApplied if the node's clock is not set."""
        await self._new_cluster.wait_for_level(self._node)
        self.converter.note_all_stored()
        rows: list[Row] = []
        with Budget() as budget:
            for arrival in arrivals:
                rows += await self.converter.convert(arrival, budget)
                if len(rows) >= PENDING_VALUES_MAX:
                    await self.store(rows)
                    self.converter.note_all_stored()
                    rows = []
                await budget.pause()
        await self.store(rows)
        self.converter.note_all_stored()

    async def store(self, rows: list[Row]) -> None:
        """Store the values. Return when all are on disk on a majority, or counted as left out."""
        while rows:
            appender = Appender(self._node, STORE_NS)
            try:
                await appender.append(*self._named_rows.readings_of(rows))
            except InvalidArgument as error:
                if len({series for series, _, _ in rows}) == 1:
                    self._left_out.add(SOURCE, REFUSED, len(rows), error.message)
                    return
                # One invalid series must not cost the others.
                for half in (rows[: len(rows) // 2], rows[len(rows) // 2 :]):
                    await asyncio.sleep(0)
                    await self.store(half)
                return
            except (NotApplied, OutcomeUnknown):
                await asyncio.sleep(RETRY_S)
            else:
                self._left_out.add_losses(SOURCE, appender.losses)
                return
