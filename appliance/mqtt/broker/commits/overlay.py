"""A merged view of the retained messages: the applied state, overlaid by the uncommitted log and then by the spool.

Invariant: the overlay only reads. Nothing of the uncommitted log is applied, checkpointed or proposed again, and it
vanishes when that log is truncated. Loop thread only.
"""

from __future__ import annotations

from collections.abc import Iterator

from appliance.ingest.spool.records import stamp_here
from appliance.ingest.spool.spool import Spool
from appliance.replication.core import NodeCore
from appliance.replication.serving.uncommitted import uncommitted_operations
from appliance.state.broker import records
from appliance.state.broker.stamps import END_OF_EPOCH, Stamp, retained_topic
from raftberry.internal.v1.broker_pb2 import BrokerChange, MqttMessage
from raftberry.internal.v1.command_pb2 import ChangeBroker
from raftberry.internal.v1.settings_pb2 import ServingNode


class RetainedOverlay:
    def __init__(self, core: NodeCore, spool: Spool, *, is_named: bool) -> None:
        """Build the view, with the uncommitted log unless `is_named`.

        is_named: the log names this node to serve, so it has applied all earlier operations of the broker.
        """
        self._core = core
        self._spool = spool
        self._tail_end = core.log.last
        self._tail: dict[str, tuple[BrokerChange, Stamp]] = {}
        self.stamp = Stamp(core.state.settings.epoch, core.state.broker.sequence)
        """The last operation of the broker that this node knew when it began to serve, or the end of its own epoch."""

        if not is_named:
            named = self._read_tail()
            was_this_node = named.member_id == core.me.member_id and named.boot_count < core.boot_count
            # A naming at the end of the log is certain only if an operation of its epoch follows.
            if was_this_node and named.epoch == self.stamp.epoch:
                # Only an earlier boot of this node wrote in that epoch, also what this node's log lacks.
                self.stamp = Stamp(named.epoch, END_OF_EPOCH)
        spooled = spool.contents.highest_stamps.items() if spool.contents.retained else ()
        self.stamp = max([self.stamp, *(stamp_here(core, *each) for each in spooled)])

    def version(self) -> object:
        """Return a token that changes when retained messages change other than by this node's sessions.

        Also drop the uncommitted part of the view once that part of the log is applied or truncated.
        """
        state = self._core.state
        if self._tail:
            is_applied = state.position.index >= self._tail_end.index
            if is_applied or not self._core.log.holds(self._tail_end):
                self._tail = {}
        return id(state.broker), state.broker.merged_retained_count, bool(self._tail)

    def covered_topics(self) -> list[str]:
        """Return the topics whose message may differ from that of the applied state."""
        return [*self._tail, *self._spool.contents.retained]

    def stored_topics(self) -> Iterator[str]:
        """Yield the topics that have a retained message in the applied state. The caller may pause in between."""
        table = self._core.state.broker
        for key in list(table.retained.sizes):
            if record := table.records.values.get(key):
                yield records.decode(MqttMessage, key, record).topic

    def message(self, topic: str) -> MqttMessage | None:
        """Return the retained message that a topic will have once log and spool are committed, or None."""
        table = self._core.state.broker
        key = records.retained_key(topic)
        change, stamp = self._tail.get(topic, (None, table.stamps.of(key)))
        spooled = self._spool.contents.retained.get(topic)
        if spooled is not None and stamp <= stamp_here(self._core, spooled.cluster_id, spooled.stamp):
            change = spooled.change
        if change is not None:
            return change.set_retained if change.HasField("set_retained") else None
        record = table.records.values.get(key)
        return None if record is None else records.decode(MqttMessage, key, record)

    def _read_tail(self) -> ServingNode:
        """Collect the retained changes of the uncommitted log, and return the last serving node that it names.

        Skip repeated operations and past epochs.
        """
        named = self._core.state.settings.serving
        epoch = self.stamp.epoch
        for operation in uncommitted_operations(self._core.log, self._core.state.position.index):
            change = operation.change_broker
            if operation.change_settings.name_serving.epoch == epoch + 1:
                named = operation.change_settings.name_serving
                epoch += 1
            elif change.epoch >= max(epoch, 1) and change.sequence == self.stamp.sequence + 1:
                epoch = change.epoch
                self.stamp = Stamp(change.epoch, change.sequence)
                self._take(change)
        return named

    def _take(self, operation: ChangeBroker) -> None:
        for change in operation.changes:
            if (topic := retained_topic(change)) is not None:
                self._tail[topic] = change, self.stamp
