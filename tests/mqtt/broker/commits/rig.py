"""A committer on a real state."""

from __future__ import annotations

from appliance import limits
from appliance.errors import Overloaded
from appliance.ingest.left_out import LeftOut
from appliance.mqtt.broker.commits.committer import Committer
from appliance.replication.space.needs import needs_space
from appliance.state import StateOptions
from raftberry.internal.v1 import command_pb2
from raftberry.internal.v1.broker_pb2 import BrokerChange
from tests.state.broker import changes as c


class Rig:
    """A committer, its state and its clock."""

    def __init__(self, options: StateOptions | None = None, waiting_bytes_max: int = 32 * limits.MIB) -> None:
        self.node = c.serving_cluster(options)
        self.now_ns = 1
        self.wake_count = 0
        self.left_out = LeftOut()
        self.is_disk_full = False
        self.committer = Committer(
            lambda: self.node.state,
            self,
            epoch=1,
            writer=5,
            wake=self._wake,
            left_out=self.left_out,
            waiting_bytes_max=waiting_bytes_max,
        )

    def monotonic_ns(self) -> int:
        return self.now_ns

    wall_ns = monotonic_ns

    def _wake(self) -> None:
        self.wake_count += 1

    def take_when_due(self) -> command_pb2.Operation:
        for _ in range(2):
            due_ns = self.committer.due_ns
            assert due_ns is not None
            self.now_ns = max(self.now_ns, due_ns)
            if operation := self.committer.take():
                return operation
        raise AssertionError("no operation came when it was due")

    def commit(self, operation: command_pb2.Operation) -> None:
        if self.is_disk_full and needs_space(operation):
            self.committer.finish(Overloaded("the disk is full"))
        else:
            (result,) = self.node.apply(operation).results
            self.committer.finish(result.error or result)

    def drain(self) -> list[command_pb2.Operation]:
        operations = []
        while not self.committer.is_idle:
            operations.append(self.take_when_due())
            self.commit(operations[-1])
            assert len(operations) < 500
        assert self.committer.waiting_bytes == 0
        return operations

    def contents(self) -> list[BrokerChange]:
        return c.contents_of(self.node.state.broker)

    def latest(self) -> list[tuple[str, object]]:
        return [(each.sensor, each.value) for each in self.node.state.latest("", "", include_text=True)]
