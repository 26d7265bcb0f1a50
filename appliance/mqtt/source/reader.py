"""The user's MQTT broker: the leader reads it. The cluster's setting names it, or else the configuration.

Loop thread only.
"""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Final

from msgspec import Struct

from appliance.ingest.left_out import LeftOut
from appliance.model import ClusterId, Role, hex_id
from appliance.mqtt.converter import MessageConverter
from appliance.mqtt.discovery.configs import discovery_filters
from appliance.mqtt.messages.topics import Filters
from appliance.mqtt.source.connection import SourceConnection
from appliance.mqtt.source.session import SourceSession
from appliance.mqtt.source.subscriber import SourceRecorder, Subscriber
from appliance.node.runtime import Node
from appliance.replication.core import NodeCore
from appliance.replication.status import Problem
from appliance.state.settings.table import SettingsTable
from appliance.util.mqtt_address import BrokerAddress, parse_broker
from raftberry.v1 import reading_pb2

URL: Final = "mqtt.url"
TOPICS: Final = "mqtt.topics"


class SourceSettings(Struct, frozen=True):
    broker: BrokerAddress
    topics: tuple[str, ...]


def hash_settings(configured: SourceSettings | None, cluster_id: ClusterId) -> dict[str, bytes]:
    """Return hashes of the settings that all nodes must share, by name. They do not reveal the password."""
    topics = "\n".join(sorted(configured.topics if configured else ())).encode()
    found = {URL: b"", TOPICS: hashlib.sha256(topics).digest()}
    if configured:
        broker = configured.broker
        login = repr((broker.host, broker.port, broker.is_encrypted, broker.user, broker.password)).encode()
        # Slow on purpose: a plain hash would let others try many passwords.
        found[URL] = hashlib.scrypt(login, salt=hex_id(cluster_id).encode(), n=2**14, r=8, p=1, dklen=32)
    return found


def source_of(configured: SourceSettings | None, settings: SettingsTable) -> SourceSettings | None:
    """Return the user's broker: that of the cluster's setting, else that of the configuration, else None."""
    if (source := settings.source) is not None:
        return SourceSettings(parse_broker(source.url, ca_pem=source.ca), source.topics)
    return configured


class SourceConnector:
    """Opens the connections to the user's broker. They read discovery messages too, where the broker allows it."""

    def __init__(self, source: SourceSettings, client_id: str, discovery_prefix: str = "") -> None:
        self._source = source
        self._client_id = client_id
        self._discovery_filters = discovery_filters(discovery_prefix)
        self._last: SourceConnection | None = None

    def connect(self) -> SourceConnection:
        source = self._source
        was_thrown_out = self._last is not None and self._last.awaits_optional_topics
        missing = [
            topic_filter
            for topic_filter in self._discovery_filters
            if not Filters(source.topics).matching(topic_filter)
        ]
        self._last = SourceConnection(
            source.broker, self._client_id, source.topics, optional_topics=() if was_thrown_out else missing
        )
        return self._last


class SourceReader:
    """Reads the user's broker while this node leads, and follows changes of the setting."""

    def __init__(
        self,
        configured: SourceSettings | None,
        core: NodeCore,
        node: Node,
        left_out: LeftOut,
        session: SourceSession,
    ) -> None:
        self._session = session
        self._configured = configured
        self._core = core
        self._node = node
        self._left_out = left_out
        self._changed = asyncio.Event()
        self._is_finished = False
        self._source: SourceSettings | None = None
        self._discovery_prefix = ""
        self._client_id = ""
        self._tasks: list[asyncio.Task[None]] = []
        self.subscriber: Subscriber | None = None

    @asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        self._node.other_problems.append(self._describe)
        self._node.serving.listeners.append(self._changed.set)
        self._begin()
        following = asyncio.create_task(self._follow(), name="mqtt source")
        try:
            yield
        finally:
            following.cancel()
            await asyncio.wait([following])
            await self._end()

    async def finish(self) -> None:
        """Store the messages that were received, and read no more. Call it before the node stops."""
        self._is_finished = True
        if self.subscriber is not None:
            await self.subscriber.finish()

    async def _follow(self) -> None:
        while True:
            await self._changed.wait()
            self._changed.clear()
            settings = self._node.state.settings
            has_new_source = source_of(self._configured, settings) != self._source
            has_new_session = self._session.client_id() != self._client_id
            if has_new_source or has_new_session or settings.discovery_prefix != self._discovery_prefix:
                if self.subscriber is not None:
                    await self.subscriber.finish()
                await self._end()
                self._begin()

    def _begin(self) -> None:
        source = self._source = source_of(self._configured, self._node.state.settings)
        self._discovery_prefix = self._node.state.settings.discovery_prefix
        self._client_id = self._session.client_id()
        if source is None or self._is_finished:
            return
        node = self._node
        converter = MessageConverter(node, self._left_out, source.topics)
        self.subscriber = Subscriber(
            node,
            SourceRecorder(node, self._left_out, converter),
            host=source.broker.address,
            connect=SourceConnector(source, self._client_id, self._discovery_prefix).connect,
            is_leading=lambda: self._core.role is Role.LEADER and node.has_quorum(),
            confirm=lambda: self._confirm(source.broker),
            acknowledge_delay_s=self._session.acknowledge_delay_s,
            on_ended=self._session.note_ended,
        )
        self._tasks = [
            asyncio.create_task(self.subscriber.run(), name="mqtt"),
            asyncio.create_task(converter.discovery.run(), name="mqtt discovery"),
        ]

    async def _confirm(self, broker: BrokerAddress) -> None:
        """Confirm the leadership and the session before a connection. Raises RaftberryError."""
        await asyncio.sleep(self._session.connect_delay_s())
        await self._node.read_barrier(reading_pb2.CONSISTENCY_LINEARIZABLE, deadline_ns=None)
        await self._session.yield_if_in_use(broker)
        if self.subscriber is not None and self._session.client_id() != self._client_id:
            # It must not connect under the old id. `_follow` starts the next one.
            await self.subscriber.finish()

    async def _end(self) -> None:
        ended, self.subscriber = self.subscriber, None
        for task in self._tasks:
            task.cancel()
        if self._tasks:
            await asyncio.wait(self._tasks)
            self._tasks = []
        if ended is not None:
            ended.forget_connection()

    def _describe(self) -> list[Problem]:
        problems = [] if self._node.state.settings.source else describe_settings(self._core)
        if self.subscriber is not None:
            problems.append(Problem("source_not_reached", self.subscriber.describe()))
            problems += self._session.problems()
            problems += self.subscriber.recorder.converter.problems()
        return problems


def describe_settings(core: NodeCore) -> list[Problem]:
    """Return a status problem if another node's configured MQTT source differs from the leader's."""
    leader = core.engine.leader
    if leader is None:
        return []
    settings = core.membership.shared_settings
    hashes = {
        member: (settings.hash_of(member, URL), settings.hash_of(member, TOPICS)) for member in core.members
    }
    hashes[core.me.member_id] = core.me.shared_settings[URL], core.me.shared_settings[TOPICS]
    url, topics = hashes.get(leader, (None, None))
    others = [member for member, own in hashes.items() if own[0] and own != (url, topics)]
    if url is None or not others:
        return []
    names = ", ".join(sorted(map(core.contacts.name_of, others)))
    leader_name = core.leader_name()
    if url:
        text = (
            f"mqtt: the settings on {names} differ from those of the leader {leader_name}, which alone reads"
        )
        return [Problem("source_settings_differ", text, node=leader_name)]
    text = f"mqtt: a broker is set on {names}, but not on the leader {leader_name}: no message is stored"
    return [Problem("source_not_on_leader", text, node=leader_name)]
