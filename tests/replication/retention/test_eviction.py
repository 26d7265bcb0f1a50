"""The rounds in which a leader chooses the oldest readings, whatever it finds."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from appliance.replication.isolated_jobs import IsolatedJobs
from appliance.replication.options import NodeOptions
from appliance.replication.retention import eviction
from appliance.replication.space.retention_work import RetentionWork
from tests.replication.harness import FakeClock, ManualWorkers
from tests.replication.space.small_disks import space_of

SECOND = 10**9
DROPS = SimpleNamespace(drops=["drop"], before=86_400 * SECOND)
NOTHING = SimpleNamespace(drops=[], waits_for_roll_up=True)


class Leader:
    """A node that must free a quarter of its store. Each survey takes two steps."""

    def __init__(self, monkeypatch):
        self.node = Mock(clock=FakeClock(), workers=ManualWorkers())
        self.node.isolated_jobs = IsolatedJobs(self.node.scheduler, self.node.workers, pytest.fail)
        self.node.state.begin_survey = lambda: Mock(capture_some=Mock(side_effect=[False, True]))
        self.space = SimpleNamespace(bytes_to_drop=1, state=space_of(NodeOptions(), 4))
        self.work = RetentionWork()
        self.wake = Mock()
        self.eviction = eviction.Eviction(self.node, self.space, self.work, self.wake)
        self.choose = Mock(return_value=DROPS)
        monkeypatch.setattr(eviction, "choose_oldest", self.choose)

    def run_round(self, meanwhile=lambda: None):
        for _ in range(3):
            assert self.eviction.is_due()
            self.eviction.step()
        meanwhile()
        self.node.workers.run()


@pytest.fixture
def leader(monkeypatch):
    return Leader(monkeypatch)


def test_a_round_chooses_once_for_the_asked_share_and_tells_the_owner(leader, caplog):
    leader.run_round()
    assert [call.kwargs["share"] for call in leader.choose.mock_calls] == [0.25]
    assert (leader.work.evicted_drops, leader.wake.call_count) == (["drop"], 2)
    assert caplog.messages == ["dropping the oldest readings to free space: before=1970-01-02T00:00:00Z"]
    assert leader.node.events.record.call_args.kwargs == {"before_unix_nano": DROPS.before}
    leader.eviction.cancel()
    assert leader.work.evicted_drops == []


@pytest.mark.parametrize("is_cancelled", [False, True])
def test_a_round_drops_nothing_if_space_has_returned_or_another_node_leads(leader, is_cancelled):
    leader.run_round(
        leader.eviction.cancel if is_cancelled else lambda: vars(leader.space).update(bytes_to_drop=0)
    )
    assert (leader.work.evicted_drops, leader.eviction.is_due()) == ([], is_cancelled)


def test_the_pause_after_a_round_without_drops_doubles_up_to_ten_minutes_and_a_drop_resets_it(leader):
    for pauses_s in ((1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 600, 600), (1,)):
        leader.choose.return_value = NOTHING
        for pause_s in pauses_s:
            leader.run_round()
            leader.node.clock.now_ns += pause_s * SECOND - 1
            assert not leader.eviction.is_due()
            leader.node.clock.now_ns += 1
        assert leader.work.refusal_reason == "no reading may be dropped before it is rolled up"
        leader.choose.return_value = DROPS
        leader.run_round()
        assert leader.work.refusal_reason == ""
