"""The two ways of a message: a source's recorder, on a fake node whose clock runs, and the broker."""

from __future__ import annotations

import time
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from types import SimpleNamespace
from typing import Any

import numpy as np

from appliance import features
from appliance.ingest.left_out import LeftOut
from appliance.mqtt.broker.commits.committer import CommitCounts
from appliance.mqtt.broker.server.period import Period
from appliance.mqtt.broker.sessions.counts import BrokerCounts
from appliance.mqtt.broker.sessions.rights import Rights
from appliance.mqtt.converter import MessageConverter
from appliance.mqtt.message import Publication
from appliance.mqtt.source.subscriber import SourceRecorder
from appliance.state.settings.operations import set_broker
from appliance.state.settings.values import BrokerSwitches
from appliance.tsdb.query.spec import QuerySpec
from tests.ingest import fake_node
from tests.ingest.spool.memory import memory_spool
from tests.memory_node import MemoryNode, until


class FakeNode(fake_node.FakeNode):
    """A fake node whose clock starts at NOW_NS."""

    def __init__(self, level: int = features.LEVEL) -> None:
        super().__init__(level=level)
        self._started_ns = time.monotonic_ns()

    def wall_ns(self) -> int:
        return super().wall_ns() + time.monotonic_ns() - self._started_ns

    async def query(self, spec: QuerySpec) -> AsyncIterator[list[SimpleNamespace]]:
        async def chunks() -> AsyncIterator[list[SimpleNamespace]]:
            readings = self.readings(spec.sensor, spec.metric, is_text=spec.include_text)
            yield [SimpleNamespace(values=np.array([value for at, value in readings if at == spec.start]))]

        return chunks()


def received(packet_id: int, qos: int, topic: str, payload: bytes, **fields: Any) -> Publication:
    """Return a message that arrives now."""
    return Publication(
        topic, payload, qos, packet_id=packet_id, **{"arrived_ns": time.monotonic_ns(), **fields}
    )


def recorder_for(
    node: FakeNode, left_out: LeftOut, topics: Sequence[str] | None, **options: int
) -> SourceRecorder:
    return SourceRecorder(node, left_out, MessageConverter(node, left_out, topics, **options))


@asynccontextmanager
async def serving(
    node: MemoryNode, left_out: LeftOut, topics: tuple[str, ...], rights_of=Rights
) -> AsyncIterator[Period]:
    """Run the broker, without its ports."""
    await node.commit(set_broker(BrokerSwitches(is_on=True, topics=topics)))
    await until(lambda: node.serving.duty.epoch)
    period = Period(
        node.core,
        node,
        memory_spool(node.clock),
        left_out,
        epoch=node.serving.duty.epoch,
        rights_of=rights_of,
        counts=BrokerCounts(),
        commit_counts=CommitCounts(),
    )
    yield period
    await period.end()
