"""The two ways of a message: a source's recorder and the broker, each on a node in memory."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from typing import Any

from appliance.devices.descriptions import Descriptions
from appliance.ingest.left_out import LeftOut
from appliance.mqtt.broker.commits.committer import CommitCounts
from appliance.mqtt.broker.server.period import Period
from appliance.mqtt.broker.sessions.counts import BrokerCounts
from appliance.mqtt.broker.sessions.rights import Rights
from appliance.mqtt.converter import MessageConverter
from appliance.mqtt.message import Publication
from appliance.mqtt.source.subscriber import SourceRecorder
from appliance.state.settings.operations import set_broker
from raftberry.internal.v1.descriptions_pb2 import SeriesFeed
from raftberry.internal.v1.settings_pb2 import BrokerSwitches
from tests.ingest.spool.memory import memory_spool
from tests.memory_node import MemoryNode, memory_node, until
from tests.system.browser.discovered_house import payload_of


@asynccontextmanager
async def ticking_node(**options):
    """Run a node whose wall clock starts at NOW_NS and runs, as the times of arrival do."""
    async with memory_node(**options) as node:
        started_ns = time.monotonic_ns()
        node.clock.is_running = True
        node.clock.wall_ns = lambda: node.clock.now_ns + time.monotonic_ns() - started_ns
        yield node


def predate_feeds(node):
    """Make the series of a node like those of a store from before the table of feeds."""
    feeds = node.state.descriptions.feeds
    for sensor, metric in list(feeds.topics):
        feeds.put(SeriesFeed(sensor=sensor, metric=metric))
    feeds.begin(node.state._tables.series.next_ref)


async def values_of(node, sensor, metric, **options):
    return list((await node.readings(sensor, metric, **options)).values())


def received(packet_id: int, qos: int, topic: str, payload: bytes, **fields: Any) -> Publication:
    """Return a message that arrives now."""
    return Publication(
        topic, payload, qos, packet_id=packet_id, **{"arrived_ns": time.monotonic_ns(), **fields}
    )


def recorder_for(
    node: MemoryNode, left_out: LeftOut, topics: Sequence[str] | None, **options: int
) -> SourceRecorder:
    return SourceRecorder(node, left_out, MessageConverter(node, left_out, topics, **options))


class House:
    """Devices whose messages reach a node. Without topics, it stores what a broker without filters does."""

    def __init__(self, node, topics=None):
        self.node = node
        self._topics = topics
        self.move()

    def move(self):
        """Forget all that the state does not hold, as when another node begins to serve."""
        self.left_out = LeftOut()
        self._recorder = recorder_for(self.node, self.left_out, self._topics)
        self.converter = self._recorder.converter
        self.discovery = self.converter.discovery

    async def send(self, *messages, user=""):
        """Send topics with their content in one burst. Return whether they gave a reading, when all is stored."""
        before = self.node.state.reading_count
        await self._recorder.record(
            [received(0, 0, topic, payload_of(content), limited_user=user) for topic, content in messages]
        )
        await self.discovery.store_waiting()
        await asyncio.gather(*(task for task in asyncio.all_tasks() if task.get_name() == "mqtt feeds"))
        return self.node.state.reading_count > before

    def describe(self, sensor, metric):
        return Descriptions(self.node.state).describe(sensor, metric)

    @property
    def problems(self):
        return {problem.code: problem.text for problem in self.converter.problems()}

    def write_count(self, kind):
        return sum(each.HasField(kind) for each in self.node.operations)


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
