"""The scheduler, and the jobs that it runs for a heartbeat and for a write."""

from collections import Counter

import pytest

from appliance.errors import NoLeader
from appliance.replication.scheduler import NEVER, SLACK_NS, Event, Priority, Scheduler
from appliance.state import OperationResult
from appliance.state.operations import put_key
from tests.replication.harness import MILLISECOND_NS, FakeClock, cluster
from tests.simulation.failure import CheckFailed


class Bench:
    def __init__(self):
        self.clock = FakeClock()
        self.request_count = 0
        self.ran = []
        self.scheduler = Scheduler(self.clock, self._request)

    def _request(self):
        self.request_count += 1

    def add(self, name, priority=Priority.BACKGROUND, *, on=(), then=lambda: None):
        def step():
            self.ran.append(name)
            then()

        job = self.scheduler.add(step, priority, on=on)
        self.run()
        return job

    def run(self, after_ns=0):
        self.clock.now_ns += after_ns
        self.ran = []
        self.scheduler.run()
        return self.ran


@pytest.fixture
def bench():
    return Bench()


def test_woken_jobs_run_once_by_priority_and_request_one_run(bench):
    jobs = [bench.add("b"), bench.add("journal", Priority.JOURNAL), bench.add("raft", Priority.CONSENSUS)]
    bench.request_count = 0
    for job in jobs * 2:
        job.wake()
    assert bench.request_count == 1
    assert bench.run() == ["raft", "journal", "b"]
    assert (bench.run(), bench.request_count, bench.scheduler.next_run_ns) == ([], 1, NEVER)


def test_a_later_job_runs_in_the_same_run_and_background_work_in_the_next(bench):
    bench.add("b", on=[Event.APPLIED])
    bench.add("writes", Priority.WRITES, on=[Event.APPLIED])
    raft = bench.add("raft", Priority.CONSENSUS, then=lambda: bench.scheduler.emit(Event.APPLIED))
    bench.run()
    raft.wake()
    bench.request_count = 0
    assert (bench.run(), bench.request_count) == (["raft", "writes"], 1)
    assert bench.run() == ["b"]


def test_background_work_is_not_starved_by_a_job_that_is_always_woken(bench):
    background = bench.add("b")
    busy = bench.add("raft", Priority.CONSENSUS)
    busy.step = busy.wake
    busy.wake()
    background.wake()
    assert bench.run() == ["b"]


def test_wake_on_waits_for_one_event(bench):
    bench.add("b").wake_on(Event.APPLIED)
    for expected in (["b"], []):
        bench.scheduler.emit(Event.APPLIED)
        assert bench.run() == expected


def test_the_earliest_timer_counts_and_only_an_earlier_one_requests_a_run(bench):
    job, now_ns = bench.add("b"), bench.clock.now_ns
    bench.request_count = 0
    job.wake_at(now_ns + 20)
    assert (bench.run(), bench.request_count) == ([], 1)
    job.wake_at(now_ns + 30)
    assert (bench.scheduler.next_run_ns, bench.request_count) == (now_ns + 20, 1)
    assert (bench.run(19), bench.run(1), bench.run(10)) == ([], ["b"], [])


def test_a_timer_with_slack_uses_a_run_that_happens_anyway(bench):
    bench.add("b").poll_in(100)
    bench.run(99)
    assert bench.scheduler.next_run_ns == bench.clock.now_ns + 1 + SLACK_NS
    assert not bench.scheduler.is_worth_a_run()
    bench.clock.now_ns += 1
    assert bench.scheduler.is_worth_a_run()
    assert bench.run() == ["b"]


def test_a_postponed_timer_is_moved_shortly_before_it_would_fire(bench):
    job, now_ns = bench.add("raft", Priority.CONSENSUS), bench.clock.now_ns
    job.reschedule(now_ns + SLACK_NS + 1)
    bench.run()
    job.reschedule(now_ns + 5 * SLACK_NS)
    assert not bench.scheduler.is_worth_a_run()
    bench.clock.now_ns += 1
    assert bench.scheduler.is_worth_a_run()
    assert (bench.run(), bench.scheduler.next_run_ns) == ([], now_ns + 5 * SLACK_NS)


def test_a_timer_of_the_loop_that_fires_early_runs_its_job(bench):
    bench.add("b").wake_at(bench.clock.now_ns + MILLISECOND_NS)
    bench.run()
    bench.scheduler.run(bench.scheduler.next_run_ns)
    assert bench.ran == ["b"]


def test_the_survivor_of_a_stop_runs_although_an_error_broke_off_its_run(bench):
    failing, other, survivor = (
        bench.add("raft", Priority.CONSENSUS),
        bench.add("other"),
        bench.add("survivor"),
    )
    failing.step = lambda: 1 / 0
    bench.scheduler.wake_all()
    with pytest.raises(ZeroDivisionError):
        bench.run()
    survivor.outlives_stop = True
    bench.scheduler.stop()
    assert bench.run() == ["survivor"]
    bench.request_count = 0
    assert (bench.run(), bench.request_count) == ([], 0)
    other.wake()
    assert bench.run() == []


def count_jobs(machine):
    """Return a counter of the jobs that a machine runs from now on. The check for missed wake-ups would add to it."""
    machine.wakeups.run = lambda: None
    counts = Counter()
    for job in machine.core.scheduler.jobs:

        def counted(step=job.step):
            counts[step.__qualname__] += 1
            step()

        job.step = counted
    return counts


def frames(made):
    return Counter(frame.WhichOneof("kind") for *_, frame in made.sent if not frame.HasField("clock_sample"))


def test_an_idle_follower_notes_heartbeats_without_a_tick_and_answers_every_second_one():
    with cluster() as made:
        leader = made.elect()
        of_leader, of_follower = count_jobs(leader), count_jobs(made.followers[0])
        made.sent.clear()
        made.run_for(20 * 151)
        assert frames(made) == {"heartbeat": 40, "heartbeat_reply": 20}
        assert of_follower.keys() == {"CatchUp._sample", "ClockExchange._step", "NodeProblems._step"}
        assert of_leader.keys() - of_follower.keys() == {
            "NodeCore._tick",
            "LeadershipTransfer._transfer_if_unfit",
        }
        assert of_leader["LeadershipTransfer._transfer_if_unfit"] <= 3
        assert of_leader["NodeCore._tick"] == 20
        ages_ns = [made.clock.now_ns - one.core.engine.confirmed_ns() for one in made.machines.values()]
        assert max(ages_ns) < leader.core.consensus_options.election_timeout_min_ns


def test_a_lone_write_runs_only_its_own_steps_and_the_next_heartbeat_announces_it():
    with cluster(options=None) as made:
        leader, outcomes = made.elect(), []
        follower = made.followers[0]
        of_leader, of_follower = count_jobs(leader), count_jobs(follower)
        made.sent.clear()
        leader.core.submit(put_key("k", b"v"), made.clock.now_ns + 10**10, outcomes.append)
        made.settle()
        assert len(outcomes) == 1
        assert frames(made) == {"append_entries": 2, "append_entries_reply": 2}
        assert of_follower == {"CommitPipeline._flush": 1}
        assert of_leader == {
            "WritePath._step": 2,
            "CommitPipeline._flush": 1,
            "NodeCore._tick": 1,
            "KeyExpiry._step": 1,
        }
        made.run_for(152)
        assert follower.core.state.key("k") is not None


def test_writes_through_a_follower_keep_its_confirmation_within_the_election_timeout():
    with cluster() as made:
        made.elect()
        core, ages_ns = made.followers[0].core, []
        for pause_ms in range(100, 700, 37):
            core.submit(put_key("k", b"v"), made.clock.now_ns + 10**10, lambda _: None)
            for elapsed_ms in range(0, pause_ms, 10):
                made.leader.workers.is_stalled = elapsed_ms < 100
                made.run_for(10)
                ages_ns.append(made.clock.now_ns - core.engine.confirmed_ns())
        assert max(ages_ns) < core.consensus_options.election_timeout_min_ns


def test_a_write_is_sent_although_the_one_that_opened_its_window_has_expired():
    with cluster() as made:
        leader, outcomes = made.elect(), []
        core = leader.core
        leader.wakeups.run = lambda: None  # its runs out of turn would close the window
        for _ in range(10):
            core.submit(put_key("k", b"v"), made.clock.now_ns + 10**10, lambda _: None)
        made.settle()
        core.submit(put_key("k", b"v"), made.clock.now_ns + MILLISECOND_NS, outcomes.append)
        made.settle()
        leader.workers.is_stalled = True
        core.log.trim_to(2)
        made.run_for(2)
        leader.workers.is_stalled = False
        made.settle()
        core.submit(put_key("k", b"v"), made.clock.now_ns + 10**10, outcomes.append)
        made.run_for(5)
        assert [type(outcome) for outcome in outcomes] == [NoLeader, OperationResult]


def test_an_election_that_a_stalled_disk_has_delayed_begins_when_the_disk_answers():
    with cluster() as made:
        made.elect()
        follower = made.followers[0]
        follower.workers.is_stalled = True
        follower.core.log.trim_to(2)
        made.run_for(600)
        made.loses = lambda *_: True
        made.run_for(1_100)
        before = follower.core.events.counts["started_pre_vote"]
        follower.workers.is_stalled = False
        made.settle()
        assert follower.core.events.counts["started_pre_vote"] == before + 1


def test_the_first_watcher_on_a_follower_gets_the_last_write_without_a_heartbeat():
    with cluster() as made:
        leader, follower = made.elect(), made.followers[0]
        leader.core.submit(put_key("k", b"v"), made.clock.now_ns + 10**10, lambda _: None)
        made.settle()
        assert follower.core.state.key("k") is None
        follower.core.set_watchers(has_watchers=True)
        made.settle()
        assert follower.core.state.key("k") is not None


def test_a_follower_that_has_timed_out_follows_an_idle_leader_again_at_its_first_heartbeat():
    with cluster() as made:
        leader = made.elect()
        deaf = made.followers[0]
        made.loses = lambda _, to, __: to == deaf.member.member_id
        made.run_for(1_200)
        assert deaf.core.engine.leader is None
        made.loses = lambda *_: False
        made.run_for(152)
        assert deaf.core.engine.leader == leader.member.member_id


@pytest.mark.parametrize("event", [Event.KEYS, Event.APPLIED, Event.CONFIRMED, Event.STORAGE])
def test_an_event_that_wakes_nobody_is_found(event, monkeypatch):
    emit = Scheduler.emit
    monkeypatch.setattr(Scheduler, "emit", lambda self, other: other is event or emit(self, other))
    with cluster() as made, pytest.raises(CheckFailed, match="missed_wakeup"):  # noqa: PT012
        core = made.elect().core
        core.submit(put_key("k", b"v", ttl_seconds=1), made.clock.now_ns + 10**10, lambda _: None)
        core.checkpoint(lambda _: None)
        made.run_for(2_000)


@pytest.mark.parametrize(
    "skip",
    [
        lambda engine, member: engine.begin_snapshot_for(member),
        lambda engine, member: engine._flow.refused(member, engine.commit_index),
    ],
    ids=["snapshot", "paused"],
)
def test_a_follower_that_replication_begins_to_skip_gets_a_heartbeat_at_once(skip):
    with cluster() as made:
        leader, follower = made.elect(), made.followers[0]
        made.run_for(10)
        skip(leader.core.engine, follower.core.me.member_id)
        made.run_for(2)
        assert (
            follower.core.heard_ns[leader.core.me.member_id]
            >= follower.core.clock.monotonic_ns() - 2 * MILLISECOND_NS
        )


def test_heartbeats_that_come_early_do_not_postpone_the_confirmation_of_the_leader():
    with cluster() as made:
        engine = made.elect().core.engine
        engine.begin_snapshot_for(made.followers[0].core.me.member_id)
        for _ in range(20):
            engine._reads.send_heartbeats()
            made.run_for(100)
        assert made.clock.now_ns - engine.confirmed_ns() <= 400 * MILLISECOND_NS


def test_a_vote_that_a_full_send_queue_refuses_is_sent_again_within_a_heartbeat():
    with cluster() as made:
        leader, (candidate, voter) = made.elect(), made.followers
        made.refuses = lambda _sender, _receiver, frame: frame.HasField("vote")
        leader.core.membership.leadership_transfer.begin(candidate.core.me.name)
        made.run_for(20)
        assert voter.core.engine._promises.is_blocked
        made.refuses = lambda *_: False
        made.run_for(200)
        assert made.leader is candidate
