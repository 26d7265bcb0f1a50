"""A member that returns, and needs a snapshot."""

from __future__ import annotations

import random
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from appliance.consensus import snapshot_chunks
from appliance.model import MemberId
from appliance.replication.options import NodeOptions
from appliance.replication.space import log_sizes
from appliance.state.alarms.operations import set_alarm_target
from raftberry.internal.v1 import peer_pb2
from tests.alarms.clusters import MINUTE_MS, PHONE, SECOND_MS, isolate, submit
from tests.replication.harness import RARE_HEARTBEATS, Cluster, cluster, put

CHUNK_BYTES = 1_000
OPTIONS = NodeOptions(watch_keep_bytes=0, checkpoint_bytes_min=10_000, journal_bytes_max=20_000)


class Return:
    """A member that has missed about 100 kB. Its link loses the chunks from `reach_bytes` on."""

    def __init__(self, made: Cluster) -> None:
        self.made = made
        self.leader = made.elect(MINUTE_MS).core
        self.machine = made.followers[0]
        self.member = self.machine.member.member_id
        self.reach_bytes = 50_000
        self._rng = random.Random(1)
        submit(made, set_alarm_target(PHONE))
        made.run_for(15 * SECOND_MS)
        isolate(made, self.machine)
        self.write(50)
        made.loses = self._loses

    def _loses(self, _sender: MemberId, _receiver: MemberId, frame: peer_pb2.Frame) -> bool:
        return bool(frame.snapshot_chunk.data) and frame.snapshot_chunk.offset >= self.reach_bytes

    def write(self, count: int) -> None:
        """Write 2 kB to each of so many keys, the same ones each time."""
        for number in range(count):
            submit(self.made, put(f"k{number}", self._rng.randbytes(2_000)))

    def connect(self) -> None:
        self.made.connect()
        self.made.run_for(8 * SECOND_MS)

    def finish(self) -> None:
        self.reach_bytes = 1 << 40
        self.made.connect()
        self.made.run_for(25 * SECOND_MS)
        assert self.machine.core.state.position == self.made.leader.core.state.position

    def offsets(self) -> list[int]:
        return [frame.snapshot_chunk.offset for *_, frame in self.made.sent if frame.snapshot_chunk.data]


@contextmanager
def returning(options: NodeOptions = OPTIONS) -> Iterator[Return]:
    with (
        pytest.MonkeyPatch.context() as patch,
        cluster(options=options, consensus=RARE_HEARTBEATS) as made,
    ):
        patch.setattr(log_sizes, "BUCKET_BYTES", 2_000)
        patch.setattr(snapshot_chunks, "SNAPSHOT_CHUNK_BYTES", CHUNK_BYTES)
        yield Return(made)
