"""The status names a member that is behind, estimates the time left, and warns if no other node may stop."""

from __future__ import annotations

from collections import deque

import pytest

from appliance.consensus.overtaking import is_overtaking
from appliance.model import MemberId
from appliance.node.status.catch_up_problems import catch_up_problems, catch_up_status
from appliance.replication.core import NodeCore
from appliance.replication.status import CatchUpStatus
from appliance.state.membership import AddLearner
from raftberry.internal.v1 import peer_pb2
from tests.alarms.clusters import SECOND_MS, isolate, submit
from tests.memory_node import memory_cluster
from tests.replication.harness import Cluster, cluster, put
from tests.replication.snapshots.returns import CHUNK_BYTES, returning

pytestmark = pytest.mark.slow

WARNING = "no other node may stop"


def said(core: NodeCore) -> str:
    return "\n".join(problem.text for problem in catch_up_problems(core))


class SlowLane:
    """The live lane from the leader to a follower. It queues all frames, and delivers only a few."""

    def __init__(self, made: Cluster) -> None:
        self._made = made
        self._ends = made.leader.member.member_id, made.followers[0].member.member_id
        self._queue: deque[bytes] = deque()
        made.loses = self._holds

    def _holds(self, sender: MemberId, receiver: MemberId, frame: peer_pb2.Frame) -> bool:
        if (sender, receiver) != self._ends or is_overtaking(frame):
            return False
        self._queue.append(frame.SerializeToString())
        return True

    def trickle(self, duration_s: int) -> None:
        for _ in range(2 * duration_s):
            submit(self._made, put())
            self._made.frames.append((*self._ends, self._queue.popleft()))
            self._made.run_for(SECOND_MS // 2)

    def heal(self) -> None:
        self._made.loses = lambda *_: False
        self._made.frames.extend((*self._ends, data) for data in self._queue)
        self._made.run_for(2 * SECOND_MS)


@pytest.mark.parametrize("is_link_lost", [False, True])
def test_a_follower_that_gets_only_old_commit_indexes_says_that_it_is_behind(is_link_lost: bool) -> None:
    with cluster() as made:
        made.elect()
        slow, quick = made.followers
        lane = SlowLane(made)
        lane.trickle(8)
        assert not said(slow.core)
        lane.trickle(12)
        assert slow.core.engine.applied_index == slow.core.log.last_index
        assert said(slow.core).startswith("this node is catching up")
        assert WARNING in said(slow.core)
        assert not said(quick.core)
        if is_link_lost:
            isolate(made, slow)
        else:
            lane.heal()
        assert not said(slow.core)


def test_the_time_left_of_a_snapshot_includes_the_log_after_it() -> None:
    with returning() as back:
        back.connect()
        back.write(50)
        for _ in range(8):
            back.reach_bytes += 2 * CHUNK_BYTES
            back.made.run_for(10 * SECOND_MS)
        transfer = back.leader.snapshots.sender.progress_of(back.member)
        missing_bytes = transfer.total_bytes - transfer.stored_bytes + 50 * 2_000
        status = catch_up_status(back.leader, back.member)
        assert status.seconds_left == pytest.approx(missing_bytes / 200, rel=0.25)


@pytest.mark.parametrize(
    ("voter_count", "behind", "absent", "is_warned"),
    [
        (3, 3, None, True),
        (5, 5, None, False),
        (5, 5, 4, True),
        (3, 9, None, False),
        (3, 9, 3, True),
        (2, 9, None, True),
    ],
)
async def test_other_nodes_may_stop_while_a_majority_of_current_voters_would_remain(
    monkeypatch: pytest.MonkeyPatch, voter_count: int, behind: int, absent: int | None, is_warned: bool
) -> None:
    async with memory_cluster(voter_count) as (node, *_):
        await node.change_members(AddLearner(MemberId(9), "node-9", "node-9:7441"), deadline_ns=None)
        if absent is not None:
            node.core.on_down(MemberId(absent))
        lags = {MemberId(behind): CatchUpStatus(progressing=True, percent=9)}
        monkeypatch.setattr(node.core.membership.catch_up, "status_of", lags.get)
        assert said(node.core).startswith(f"node-{behind} is catching up")
        assert (WARNING in said(node.core)) == is_warned
